//! The recorded copies of all chunks, for tools that compare the metadata with the data on storage nodes.

use super::error::StateError;
use super::generation::StoreGenerations;
use super::tables::{FILES, GROUPS};
use super::view::StateReader;
use crate::checksum::Digest;
use crate::id::{BlobId, ChunkId, Epoch, FileId, GroupIndex, NodeId};

/// A recorded chunk and its copies. The file may be an open upload, committed or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The storage nodes that have a copy in their current data directory.
    pub holders: Vec<NodeId>,
}

/// One page of recorded chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPage {
    /// The chunks of all groups on this page.
    pub chunks: Vec<KnownChunk>,
    /// The last group on this page; absent if the page is empty.
    pub last: Option<(FileId, GroupIndex)>,
}

/// Returns the recorded chunks of up to `limit` groups, ordered by file and group. If `after` is given, starts after
/// this group.
pub fn known_chunks(
    view: &dyn StateReader,
    after: Option<(FileId, GroupIndex)>,
    limit: usize,
) -> Result<KnownPage, StateError> {
    let mut generations = StoreGenerations::default();
    let mut page = KnownPage::default();
    let mut last: Option<BlobId> = None;
    for ((file, index), group) in GROUPS.range(..).after_key(after).rows(view, limit)? {
        let blob = match last.filter(|last| last.file == file) {
            Some(blob) => blob,
            None => FILES.referred(view, file)?.blob(file),
        };
        last = Some(blob);
        let mut counted = Vec::new();
        for holder in group.holders() {
            counted.extend(generations.counts(view, holder)?.then_some(holder));
        }
        for slot in group.known().slots() {
            let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((file, index)))?;
            page.chunks.push(KnownChunk {
                chunk: ChunkId { blob, index: index.chunk(slot) },
                epoch: placement.epoch,
                checksum: group.checksum(slot).ok_or_else(|| GROUPS.damaged((file, index)))?,
                holders: counted.iter().filter(|holder| holder.held.has(slot)).map(|holder| holder.node).collect(),
            });
        }
        page.last = Some((file, index));
    }
    Ok(page)
}
