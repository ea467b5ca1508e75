//! Reports about where the chunks of a file are.

use super::file::FileReport;
use dfs_core::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::GroupLocations;
use serde::Serialize;

/// A file with the groups of its blobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StatReport {
    /// The file.
    #[serde(flatten)]
    pub file: FileReport,
    /// The groups. This is the last field, so that those of a large file can be printed as they arrive.
    pub groups: Vec<GroupReport>,
}

/// Up to 16 consecutive chunks that are placed on the same storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GroupReport {
    /// The blob that has the chunks.
    pub blob: BlobNumber,
    /// The index of the group in the blob.
    pub group: GroupIndex,
    /// Increases each time the group is moved to other nodes.
    pub epoch: Epoch,
    /// The chunks, in their order.
    pub chunks: Vec<ChunkReport>,
}

impl GroupReport {
    /// Describes a group of a blob that has `blob_size` bytes.
    #[must_use]
    pub fn new(group: &GroupLocations, blob_size: u64, chunk_size: ChunkSize) -> GroupReport {
        let chunks = (0_u32..).zip(&group.chunks).map(|(slot, chunk)| {
            let (index, holders) = (group.group.chunk(slot), group.holders.iter());
            ChunkReport {
                chunk: index,
                epoch: chunk.epoch,
                size_bytes: chunk_size.chunk_length(blob_size, u64::from(index.0)),
                checksum: chunk.checksum.to_string(),
                holders: holders.clone().filter(|holder| holder.held.has(slot)).map(|holder| holder.node).collect(),
                verified: holders.filter(|holder| holder.verified.has(slot)).map(|holder| holder.node).collect(),
            }
        });
        GroupReport { blob: group.blob.number, group: group.group, epoch: group.epoch, chunks: chunks.collect() }
    }
}

/// A chunk and its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ChunkReport {
    /// The index of the chunk in its blob.
    pub chunk: ChunkIndex,
    /// The epoch of the group in which the chunk was written.
    pub epoch: Epoch,
    /// The size of the chunk.
    pub size_bytes: u32,
    /// The checksum in hexadecimal.
    pub checksum: String,
    /// The storage nodes that have a replica.
    pub holders: Vec<NodeId>,
    /// The holders that have read their replica back and checked it since they started.
    pub verified: Vec<NodeId>,
}
