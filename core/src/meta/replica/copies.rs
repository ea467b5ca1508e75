//! The recorded copies of all chunks, for tools that compare the metadata with the data on storage nodes.

use crate::checksum::Digest;
use crate::id::{BlobId, BlobNumber, ChunkId, Epoch, GroupIndex, NodeId};
use crate::meta::blob::generation::StoreGenerations;
use crate::meta::state::{BLOBS, GROUPS};
use crate::meta::table::{StateError, StateReader};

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
    pub last: Option<(BlobNumber, GroupIndex)>,
}

/// Returns the recorded chunks of up to `limit` groups, ordered by file and group. If `after` is given, starts after
/// this group.
pub fn known_chunks(
    view: &dyn StateReader,
    after: Option<(BlobNumber, GroupIndex)>,
    limit: usize,
) -> Result<KnownPage, StateError> {
    let mut generations = StoreGenerations::default();
    let mut page = KnownPage::default();
    let mut last: Option<BlobId> = None;
    for ((number, index), group) in GROUPS.range(..).after_key(after).rows(view, limit)? {
        let blob = match last.filter(|last| last.number == number) {
            Some(blob) => blob,
            None => BLOBS.referred(view, number)?.id(number),
        };
        last = Some(blob);
        let mut counted = Vec::new();
        for holder in group.holders() {
            counted.extend(generations.counts(view, holder)?.then_some(holder));
        }
        for slot in group.known().slots() {
            let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((number, index)))?;
            page.chunks.push(KnownChunk {
                chunk: ChunkId { blob, index: index.chunk(slot) },
                epoch: placement.epoch,
                checksum: group.checksum(slot).ok_or_else(|| GROUPS.damaged((number, index)))?,
                holders: counted.iter().filter(|holder| holder.held.has(slot)).map(|holder| holder.node).collect(),
            });
        }
        page.last = Some((number, index));
    }
    Ok(page)
}
