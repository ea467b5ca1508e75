//! Reads groups of chunks for the repair planner.

use crate::blob::generation::StoreGenerations;
use crate::inode::need::BlobNeeds;
use crate::record::{BlobRecord, GroupRecord, NodeCopies};
use crate::repair::{BadCopy, ChunkFacts, CodingFacts, CopyFacts, GroupFacts, ParityFacts};
use crate::state::{BLOBS, GROUPS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::COUNTED_GROUPS_MAX;
use dfs_core::types::id::{BlobNumber, ChunkId, ChunkIndex, GroupId, GroupIndex};
use dfs_core::wire::metadata::ExplainChunks;

/// Reads these groups for the repair planner. Groups that no longer exist are left out.
pub fn group_facts(
    view: &dyn StateReader,
    group_ids: &[GroupId],
) -> Result<Vec<GroupFacts>, StateError> {
    let mut generations = StoreGenerations::default();
    let mut needs = BlobNeeds::read(view)?;
    let mut facts = Vec::new();
    let mut cached_need = None;

    for (number, index) in group_ids {
        let Some(group) = GROUPS.get(view, (*number, *index))? else { continue };
        let Some(record) = BLOBS.get(view, *number)? else { continue };
        let chunks = chunks_of(view, *number, &record, *index, &group, &mut generations)?;

        let parity = match group.coding {
            None => {
                record.coded_shape(*index).map_or(ParityFacts::Unsuitable, ParityFacts::Possible)
            }
            Some(coding) => {
                // Stripes span a data group and its parity group, so read the other group too.
                let index = if index.is_parity() { index.data() } else { index.parity() };
                let partner_group = GROUPS.referred(view, (*number, index))?;
                let partner_chunks =
                    chunks_of(view, *number, &record, index, &partner_group, &mut generations)?;
                let facts = CodingFacts::new(
                    coding,
                    generations.spread_limit(view)?,
                    index,
                    &chunks,
                    &partner_chunks,
                );
                ParityFacts::Present(facts.ok_or_else(|| GROUPS.damaged((*number, index)))?.into())
            }
        };

        // Reuse the blob's status and replica count for its consecutive groups, because they can be
        // slow to compute.
        let need = match cached_need {
            Some((blob, need)) if blob == *number => need,
            _ => needs.of(view, *number, &record)?,
        };
        cached_need = Some((*number, need));

        facts.push(GroupFacts {
            blob: *number,
            group: *index,
            replication: need.copies,
            class: record.class(),
            purpose: need.status,
            file: need.file,
            chunks,
            parity,
        });
    }

    Ok(facts)
}

/// Describes each reported chunk of a group.
fn chunks_of(
    view: &dyn StateReader,
    number: BlobNumber,
    record: &BlobRecord,
    index: GroupIndex,
    group: &GroupRecord,
    generations: &mut StoreGenerations,
) -> Result<Vec<ChunkFacts>, StateError> {
    let mut chunks = Vec::new();
    for slot in group.known().slots() {
        let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((number, index)))?;
        let chunk = index.chunk(slot);
        chunks.push(ChunkFacts {
            chunk: ChunkId { blob: record.id(number), index: chunk },
            epoch: placement.epoch,
            checksum: group.checksum(slot).ok_or_else(|| GROUPS.damaged((number, index)))?,
            length: match group.coding {
                Some(coding) => coding.shape.chunk_length(chunk),
                None => record.chunk_length(chunk),
            },
            copies: copies(view, group.holders(), slot, generations)?,
        });
    }
    Ok(chunks)
}

/// Reads a range of chunks, from at most [`COUNTED_GROUPS_MAX`] groups.
///
/// Returns the groups, trimmed to the range, and the chunk at which the next page starts.
pub fn chunk_facts(
    view: &dyn StateReader,
    range: &ExplainChunks,
) -> Result<(Vec<GroupFacts>, Option<ChunkIndex>), StateError> {
    let mut indexes = (range.first.group().0..=range.last.group().0).map(GroupIndex);
    let group_ids: Vec<GroupId> =
        indexes.by_ref().take(COUNTED_GROUPS_MAX).map(|index| (range.blob, index)).collect();

    let mut groups = group_facts(view, &group_ids)?;
    for group in &mut groups {
        group.chunks.retain(|chunk| (range.first..=range.last).contains(&chunk.chunk.index));
    }

    // A missing group ends the listing.
    let next = if groups.len() == group_ids.len() { indexes.next() } else { None };
    Ok((groups, next.map(|index| index.chunk(0))))
}

/// Returns the recorded replicas of the chunk at position `slot` of a group.
fn copies(
    view: &dyn StateReader,
    holders: &[NodeCopies],
    slot: u32,
    generations: &mut StoreGenerations,
) -> Result<Vec<CopyFacts>, StateError> {
    let mut replicas = Vec::new();
    for holder in holders.iter().filter(|holder| holder.recorded().has(slot)) {
        // This is `None` if the node has replaced the data directory that held the replica.
        let verified_chunks = generations.verified(view, holder)?;
        let is_on_current_store = verified_chunks.is_some();
        let is_bad = holder.bad.has(slot);
        let is_checked = verified_chunks.is_some_and(|verified_chunks| verified_chunks.has(slot));

        let bad_state = if is_checked { BadCopy::Checked } else { BadCopy::Unchecked };
        replicas.push(CopyFacts {
            node: holder.node,
            counts: is_on_current_store && !is_bad,
            verified: is_checked && !is_bad,
            bad: if is_on_current_store && is_bad { Some(bad_state) } else { None },
        });
    }
    Ok(replicas)
}
