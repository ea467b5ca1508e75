//! Reads groups of chunks for the repair planner.

use super::copy_limit::CopyLimit;
use super::error::StateError;
use super::extent;
use super::generation::StoreGenerations;
use super::group::NodeCopies;
use super::record::{FileRecord, FileState};
use super::removal::RemovalGrace;
use super::tables::{FILES, GROUPS};
use super::time;
use super::view::StateReader;
use crate::id::{ChunkId, ChunkIndex, FileId, GroupIndex};
use crate::limit::COUNTED_GROUPS_MAX;
use crate::repair::{BadCopy, ChunkFacts, CopyFacts, FileStatus, GroupFacts, GroupId};
use crate::wire::metadata::ExplainChunks;

/// Reads these groups for the repair planner. Groups that no longer exist are left out.
pub fn group_facts(view: &dyn StateReader, places: &[GroupId]) -> Result<Vec<GroupFacts>, StateError> {
    let grace = RemovalGrace::read(view, time(view)?)?;
    let mut generations = StoreGenerations::default();
    let mut limit = CopyLimit::read(view)?;
    let (mut facts, mut known) = (Vec::new(), None);
    for (file, index) in places {
        let Some(group) = GROUPS.get(view, (*file, *index))? else { continue };
        let Some(record) = FILES.get(view, *file)? else { continue };
        let mut chunks = Vec::new();
        for slot in group.known().slots() {
            let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((*file, *index)))?;
            let chunk = index.chunk(slot);
            chunks.push(ChunkFacts {
                chunk: ChunkId { blob: record.blob(*file), index: chunk },
                epoch: placement.epoch,
                checksum: group.checksum(slot).ok_or_else(|| GROUPS.damaged((*file, *index)))?,
                length: record.chunk_length(chunk),
                copies: copies(view, group.holders(), slot, &mut generations)?,
            });
        }
        // All groups of a file have the same status, and it may take long to find.
        let (purpose, replication) = match known.filter(|(known, _)| known == file) {
            Some((_, found)) => found,
            None => (status(view, *file, &record, &grace)?, limit.copies(view, *file, &record)?),
        };
        known = Some((*file, (purpose, replication)));
        facts.push(GroupFacts { file: *file, group: *index, replication, purpose, chunks });
    }
    Ok(facts)
}

/// Reads the first [`COUNTED_GROUPS_MAX`] groups of a range of chunks, without other chunks. Also returns where to continue.
pub fn chunk_facts(
    view: &dyn StateReader,
    range: &ExplainChunks,
) -> Result<(Vec<GroupFacts>, Option<ChunkIndex>), StateError> {
    let mut indexes = (range.first.group().0..=range.last.group().0).map(GroupIndex);
    let places: Vec<GroupId> = indexes.by_ref().take(COUNTED_GROUPS_MAX).map(|index| (range.content, index)).collect();
    let mut groups = group_facts(view, &places)?;
    for group in &mut groups {
        group.chunks.retain(|chunk| (range.first..=range.last).contains(&chunk.chunk.index));
    }
    let next = indexes.next().filter(|_| groups.len() == places.len());
    Ok((groups, next.map(|index| index.chunk(0))))
}

/// Returns the status of a file version for repair.
fn status(
    view: &dyn StateReader,
    file: FileId,
    record: &FileRecord,
    grace: &RemovalGrace,
) -> Result<FileStatus, StateError> {
    match &record.state {
        FileState::Open(open) => Ok(FileStatus::Upload { progress: open.progress }),
        FileState::Committed(_) => Ok(FileStatus::Visible),
        _ => match extent::status_by_use(view, file, grace)? {
            FileStatus::Gone if grace.readable_size(record).is_some() => Ok(FileStatus::Removed),
            by_use => Ok(by_use),
        },
    }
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
