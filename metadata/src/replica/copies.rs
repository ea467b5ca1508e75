//! Lists all recorded replicas, for tools that compare the metadata with the storage nodes.

use crate::blob::generation::StoreGenerations;
use crate::state::{BLOBS, GROUPS};
use crate::table::{StateError, StateReader};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, Epoch, GroupIndex, NodeId};

/// A recorded chunk and its replicas. Its blob may be open, committed or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownChunk {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The storage nodes that have a replica in their current data directory.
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

/// Returns the recorded chunks of up to `limit` groups after `after`, ordered by blob and group.
pub fn known_chunks(
    view: &dyn StateReader,
    after: Option<(BlobNumber, GroupIndex)>,
    limit: usize,
) -> Result<KnownPage, StateError> {
    let mut generations = StoreGenerations::default();
    let mut page = KnownPage::default();
    let mut previous_blob: Option<BlobId> = None;

    for ((number, index), group) in GROUPS.range(..).after_key(after).rows(view, limit)? {
        // Read a blob's record only once for all its groups.
        let blob = match previous_blob {
            Some(blob) if blob.number == number => blob,
            _ => BLOBS.referred(view, number)?.id(number),
        };
        previous_blob = Some(blob);

        // Leave out replicas in data directories that have since been replaced.
        let mut current_holders = Vec::new();
        for holder in group.holders() {
            if generations.counts(view, holder)? {
                current_holders.push(holder);
            }
        }

        for slot in group.known().slots() {
            let placement =
                group.placement_of(slot).ok_or_else(|| GROUPS.damaged((number, index)))?;
            page.chunks.push(KnownChunk {
                chunk: ChunkId { blob, index: index.chunk(slot) },
                epoch: placement.epoch,
                checksum: group.checksum(slot).ok_or_else(|| GROUPS.damaged((number, index)))?,
                holders: current_holders
                    .iter()
                    .filter(|holder| holder.held.has(slot))
                    .map(|holder| holder.node)
                    .collect(),
            });
        }
        page.last = Some((number, index));
    }

    Ok(page)
}
