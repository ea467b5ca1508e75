//! Reports about where the chunks of a file are.

use super::file::FileReport;
use dfs_core::types::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::GroupLocations;
use schemars::JsonSchema;
use serde::Serialize;

/// A file with the groups of its blobs.
///
/// `groups` is the last field, so that a large file's groups can be printed as they arrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StatReport {
    /// The file.
    #[serde(flatten)]
    pub file: FileReport,
    /// The groups of chunks. A group is up to 16 consecutive chunks that are stored on the same
    /// nodes.
    pub groups: Vec<GroupReport>,
}

/// Up to 16 consecutive chunks that are placed on the same storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GroupReport {
    /// The blob that contains the chunks.
    ///
    /// A blob is the bytes of one upload. Copies of a file share blobs, and appends and edits add
    /// new ones.
    #[schemars(with = "u64")]
    pub blob: BlobNumber,
    /// The index of the group in the blob.
    #[schemars(with = "u64")]
    pub group: GroupIndex,
    /// Increases each time the group is moved to other nodes.
    #[schemars(with = "u64")]
    pub epoch: Epoch,
    /// The chunks, in order.
    pub chunks: Vec<ChunkReport>,
    /// `building`, `coded` or `leaving` if the group has parity; otherwise `copies`.
    pub stage: &'static str,
    /// The parity chunks: two for every four chunks.
    pub parity: Vec<ChunkReport>,
}

impl GroupReport {
    /// Describes a group of a blob that has `blob_size` bytes.
    #[must_use]
    pub fn new(group: &GroupLocations, blob_size: u64, chunk_size: ChunkSize) -> GroupReport {
        let chunks =
            chunk_reports(group, |index| chunk_size.chunk_length(blob_size, index.0.into()));
        // Only an erasure-coded group has parity chunks.
        let parity_chunks = match (group.parity.as_ref(), group.parity_group()) {
            (Some(parity), Some(parity_group)) => {
                chunk_reports(&parity_group, |index| parity.shape.chunk_length(index))
            }
            _ => Vec::new(),
        };

        GroupReport {
            blob: group.blob.number,
            group: group.group,
            epoch: group.epoch,
            chunks,
            stage: group.parity.as_ref().map_or("copies", |parity| parity.stage.word()),
            parity: parity_chunks,
        }
    }
}

/// Describes each chunk of a group. `length` returns a chunk's length in bytes.
fn chunk_reports(group: &GroupLocations, length: impl Fn(ChunkIndex) -> u32) -> Vec<ChunkReport> {
    // A slot is a chunk's position in the group. Each holder (a storage node) has one set of the
    // slots that it stores, and one of those that it has verified.
    let chunks = (0_u32..).zip(&group.chunks).map(|(slot, chunk)| {
        let index = group.group.chunk(slot);
        let holders = group.holders.iter();
        ChunkReport {
            chunk: index,
            epoch: chunk.epoch,
            size_bytes: length(index),
            checksum: chunk.checksum.to_string(),
            holders: holders
                .clone()
                .filter(|holder| holder.held.has(slot))
                .map(|holder| holder.node)
                .collect(),
            verified: holders
                .filter(|holder| holder.verified.has(slot))
                .map(|holder| holder.node)
                .collect(),
        }
    });
    chunks.collect()
}

/// A chunk and its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ChunkReport {
    /// The index of the chunk in its blob. A chunk is named `BLOB:CHUNK`, such as `12:0`.
    #[schemars(with = "u64")]
    pub chunk: ChunkIndex,
    /// The group's epoch at the time when the chunk was written.
    #[schemars(with = "u64")]
    pub epoch: Epoch,
    /// The size of the chunk.
    pub size_bytes: u32,
    /// The checksum in hexadecimal.
    pub checksum: String,
    /// The ids of the storage nodes that have a replica.
    #[schemars(with = "Vec<u64>")]
    pub holders: Vec<NodeId>,
    /// The holders that have read their replica back and checked it since they started.
    #[schemars(with = "Vec<u64>")]
    pub verified: Vec<NodeId>,
}
