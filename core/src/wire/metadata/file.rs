//! Requests about files.

use super::{FileTarget, ListEntry, Rights};
use crate::checksum::Digest;
use crate::erasure::{CodingStage, GroupShape, Holder, margin};
use crate::id::ChunkIndex;
use crate::id::{BlobId, BlobNumber, Epoch, GroupIndex, InodeId, NodeId, Revision};
use crate::mask::ChunkMask;
use crate::range::FileSpan;
use crate::token::Token;
use crate::unit::ChunkSize;
use crate::wire::NodeAddress;
use serde::{Deserialize, Serialize};

/// Requests the metadata of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatFile {
    /// The name or the id of the file.
    pub target: FileTarget,
}

/// Reads the number of copies of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowReplication {
    /// The file or directory.
    pub target: FileTarget,
}

/// Requests the first extents that a revision has in a span. After a merge there are others, with the same bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListExtents {
    /// It can be read for at least [`DISPLACED_KEPT_MS`](crate::limit::DISPLACED_KEPT_MS) after the next change, unless it is purged.
    pub revision: Revision,
    /// It may reach beyond the end of the file.
    pub span: FileSpan,
}

/// One page of the extents of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentList {
    /// At most [`EXTENTS_PAGE_MAX`](crate::limit::EXTENTS_PAGE_MAX) extents in file order, cut to the span. Bytes outside of them
    /// are zero.
    pub extents: Vec<Extent>,
    /// The offset at which the page ends. If that is before the end of the span, more extents may follow, even after an empty page.
    pub end: u64,
}

/// Consecutive bytes of a file that were uploaded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// Offset of the first byte in the file.
    pub offset: u64,
    /// The blob that has the bytes.
    pub blob: BlobNumber,
    /// The size of the blob in bytes. The file may have only a part of them.
    pub blob_size: u64,
    /// The size of each chunk of the blob, except the last one.
    pub chunk_size: ChunkSize,
    /// Offset of the first byte in the blob.
    pub from: u64,
    /// Number of bytes.
    pub length: u64,
}

impl Extent {
    /// Returns the position of the bytes in the file.
    #[must_use]
    pub fn span(&self) -> FileSpan {
        FileSpan { offset: self.offset, length: self.length }
    }
}

/// Asks which storage nodes have the chunks of a blob, for consecutive groups of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateGroups {
    /// The file that is read.
    pub inode: InodeId,
    /// A blob that a version of the file uses. If none that can be read does any more, the reader lists the extents again.
    pub blob: BlobNumber,
    /// The first group to return. A group has up to 16 consecutive chunks.
    pub first: GroupIndex,
    /// Maximum number of groups on the page, up to [`LOCATE_PAGE_MAX`](crate::limit::LOCATE_PAGE_MAX).
    pub limit: u32,
}

/// The storage nodes that have the chunks of consecutive groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPage {
    /// The groups in file order, starting with the requested one.
    pub groups: Vec<GroupLocations>,
    /// The addresses of all storage nodes that have copies of these groups.
    pub addresses: Vec<NodeAddress>,
    /// The token to read from each node in `addresses`, in the same order.
    pub tokens: Vec<Token>,
}

/// The storage nodes that have the chunks of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLocations {
    /// The blob that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The current epoch of the group. It increases when other storage nodes are assigned.
    pub epoch: Epoch,
    /// The chunks of the group, in file order.
    pub chunks: Vec<ChunkLocation>,
    /// The storage nodes that have copies of these chunks.
    pub holders: Vec<GroupHolder>,
    /// The parity of these chunks, if they have any.
    pub parity: crate::format::Added<2, Option<ParityLocations>>,
}

/// The storage nodes that have the parity chunks of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParityLocations {
    /// How far the coding of the group has come. Readers use the parity in each stage.
    pub stage: CodingStage,
    /// The sizes of the shards.
    pub shape: GroupShape,
    /// The epoch of the parity chunks.
    pub epoch: Epoch,
    /// The parity chunks, in their order.
    pub chunks: Vec<ChunkLocation>,
    /// The storage nodes that have copies of them.
    pub holders: Vec<GroupHolder>,
}

impl GroupLocations {
    /// Returns the parity as a group of its own.
    #[must_use]
    pub fn parity_group(&self) -> Option<GroupLocations> {
        let ParityLocations { epoch, chunks, holders, .. } = self.parity.0.clone()?;
        Some(GroupLocations {
            blob: self.blob,
            group: self.group.parity(),
            epoch,
            chunks,
            holders,
            parity: None.into(),
        })
    }

    /// Returns the copies of the data chunks, and then those of the parity chunks.
    pub fn all_holders(&self) -> impl Iterator<Item = &GroupHolder> {
        self.holders.iter().chain(self.parity.iter().flat_map(|parity| &parity.holders))
    }

    /// Returns the holders of the parity group if `chunk` is a parity chunk, and otherwise those of the data group.
    #[must_use]
    pub fn holders_beside(&self, chunk: ChunkIndex) -> &[GroupHolder] {
        self.parity.as_ref().filter(|_| chunk.group().is_parity()).map_or(&self.holders, |parity| &parity.holders)
    }

    /// Returns the number of plain copies that would survive as many lost disks as this data chunk does with its parity.
    /// A copy counts only if `counts` is true for its chunk and its node. Zero means that the chunk cannot be read.
    pub fn worth_in_copies(&self, chunk: ChunkIndex, counts: impl Fn(ChunkIndex, NodeId) -> bool) -> u32 {
        let holders = |chunk: ChunkIndex| {
            let held = self
                .holders_beside(chunk)
                .iter()
                .filter(|it| it.worth_trying().has(chunk.slot()) && counts(chunk, it.node));
            Vec::from_iter(held.map(|it| Holder { node: it.node, domains: Default::default() }))
        };
        let margin = match self.parity.as_ref().map(|parity| parity.shape.stripe_of(chunk)) {
            Some((stripe, shard)) => {
                margin(&Vec::from_iter(stripe.shards().map(|it| holders(stripe.chunk(it)))), shard)
            }
            None => margin(&[holders(chunk)], 0),
        };
        margin.map_or(0, |margin| margin.disks + 1)
    }
}

/// What a client needs to read a chunk and to check its data. The storage nodes are listed for the whole group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkLocation {
    /// The epoch in which the chunk was written. A request to read the chunk must have the same epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
}

/// The copies of a group's chunks on one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHolder {
    /// The storage node that has the copies.
    pub node: NodeId,
    /// The chunks of which the node has a copy.
    pub held: ChunkMask,
    /// The chunks whose last copy was on the node, and is damaged or missing. None of them is in `held`.
    pub bad: ChunkMask,
    /// The chunks whose copies the node has read back and checked since its process started.
    pub verified: ChunkMask,
}

impl GroupHolder {
    /// Returns the chunks that readers try on the node. Parts of a bad copy may be intact, or its disk may have recovered.
    #[must_use]
    pub fn worth_trying(&self) -> ChunkMask {
        self.held.union(self.bad)
    }
}

/// Looks up a file or directory in order to read it. Saves [`LocateGroups`] for files with a single group of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenEntry {
    /// What to read.
    pub target: FileTarget,
}

/// The reply to [`OpenEntry`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedEntry {
    /// The file or directory, if there is one.
    pub entry: Option<ListEntry>,
    /// The rights of the caller, as in [`FoundEntry`](super::FoundEntry).
    pub rights: Rights,
    /// As in [`FoundEntry`](super::FoundEntry).
    pub is_sealed: bool,
    /// As in [`FoundEntry`](super::FoundEntry).
    pub is_read_only: crate::format::Added<2, bool>,
    /// The locations of all chunks of a file. Empty if it has extents or more than one group, or if the caller may not read it.
    pub locations: GroupPage,
}
