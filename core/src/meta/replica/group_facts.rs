//! Reads groups of chunks for the repair planner.

use crate::id::{BlobNumber, ChunkId, ChunkIndex, GroupIndex};
use crate::limit::COUNTED_GROUPS_MAX;
use crate::meta::blob::generation::StoreGenerations;
use crate::meta::inode::need::BlobNeeds;
use crate::meta::record::{BlobRecord, GroupRecord, NodeCopies};
use crate::meta::state::{BLOBS, GROUPS};
use crate::meta::table::{StateError, StateReader};
use crate::repair::{BadCopy, ChunkFacts, CodingFacts, CopyFacts, GroupFacts, GroupId, ParityFacts};
use crate::wire::metadata::ExplainChunks;

/// Reads these groups for the repair planner. Groups that no longer exist are left out.
pub fn group_facts(view: &dyn StateReader, places: &[GroupId]) -> Result<Vec<GroupFacts>, StateError> {
    let mut generations = StoreGenerations::default();
    let mut needs = BlobNeeds::read(view)?;
    let (mut facts, mut known) = (Vec::new(), None);
    for (number, index) in places {
        let Some(group) = GROUPS.get(view, (*number, *index))? else { continue };
        let Some(record) = BLOBS.get(view, *number)? else { continue };
        let chunks = chunks_of(view, (*number, &record), (*index, &group), &mut generations)?;
        let parity = match *group.coding {
            None => record.coded_shape(*index).map_or(ParityFacts::Unsuitable, ParityFacts::Possible),
            Some(coding) => {
                let index = if index.is_parity() { index.data() } else { index.parity() };
                let other = GROUPS.referred(view, (*number, index))?;
                let others = chunks_of(view, (*number, &record), (index, &other), &mut generations)?;
                let facts = CodingFacts::new(coding, generations.spread_limit(view)?, index, [&chunks, &others]);
                ParityFacts::Present(facts.ok_or_else(|| GROUPS.damaged((*number, index)))?.into())
            }
        };
        // All groups of a blob have the same status, and it may take long to find.
        let need = match known.filter(|(known, _)| known == number) {
            Some((_, found)) => found,
            None => needs.of(view, *number, &record)?,
        };
        known = Some((*number, need));
        facts.push(GroupFacts {
            blob: *number,
            group: *index,
            replication: need.copies,
            purpose: need.status,
            chunks,
            parity,
        });
    }
    Ok(facts)
}

fn chunks_of(
    view: &dyn StateReader,
    (number, record): (BlobNumber, &BlobRecord),
    (index, group): (GroupIndex, &GroupRecord),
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
            length: group.coding.map_or_else(|| record.chunk_length(chunk), |it| it.shape.chunk_length(chunk)),
            copies: copies(view, group.holders(), slot, generations)?,
        });
    }
    Ok(chunks)
}

/// Reads the first [`COUNTED_GROUPS_MAX`] groups of a range of chunks, without other chunks. Also returns where to continue.
pub fn chunk_facts(
    view: &dyn StateReader,
    range: &ExplainChunks,
) -> Result<(Vec<GroupFacts>, Option<ChunkIndex>), StateError> {
    let mut indexes = (range.first.group().0..=range.last.group().0).map(GroupIndex);
    let places: Vec<GroupId> = indexes.by_ref().take(COUNTED_GROUPS_MAX).map(|index| (range.blob, index)).collect();
    let mut groups = group_facts(view, &places)?;
    for group in &mut groups {
        group.chunks.retain(|chunk| (range.first..=range.last).contains(&chunk.chunk.index));
    }
    let next = indexes.next().filter(|_| groups.len() == places.len());
    Ok((groups, next.map(|index| index.chunk(0))))
}

/// Returns the recorded copies of the chunk at position `slot` of a group.
fn copies(
    view: &dyn StateReader,
    holders: &[NodeCopies],
    slot: u32,
    generations: &mut StoreGenerations,
) -> Result<Vec<CopyFacts>, StateError> {
    let mut copies = Vec::new();
    for holder in holders.iter().filter(|holder| holder.recorded().has(slot)) {
        let verified = generations.verified(view, holder)?;
        let (is_bad, is_checked) = (holder.bad.has(slot), verified.is_some_and(|verified| verified.has(slot)));
        copies.push(CopyFacts {
            node: holder.node,
            counts: verified.is_some() && !is_bad,
            verified: is_checked && !is_bad,
            bad: (verified.is_some() && is_bad).then_some(if is_checked {
                BadCopy::Checked
            } else {
                BadCopy::Unchecked
            }),
        });
    }
    Ok(copies)
}
