//! Requests about files.

use super::{FileTarget, ListEntry, Rights};
use crate::model::token::Token;
use crate::placement::class::DiskClass;
use crate::placement::erasure::{CodingStage, GroupShape, Holder, margin};
use crate::types::checksum::Digest;
use crate::types::id::{
    BlobId, BlobNumber, ChunkIndex, Epoch, GroupIndex, InodeId, NodeId, Revision,
};
use crate::types::mask::ChunkMask;
use crate::types::range::FileSpan;
use crate::types::unit::ChunkSize;
use crate::wire::NodeAddress;
use serde::{Deserialize, Serialize};

/// Requests the metadata of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatFile {
    /// The name or the id of the file.
    pub target: FileTarget,
}

/// Reads the number of replicas of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowReplication {
    /// The file or directory.
    pub target: FileTarget,
}

/// Reads the class of disks that a directory has or inherits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowClass {
    /// The directory.
    pub target: FileTarget,
}

/// Requests the first page of a revision's extents within a span.
///
/// After a merge, the same revision has different extents with the same bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListExtents {
    /// The revision to read.
    ///
    /// It stays readable for at least [`DISPLACED_KEPT_MS`](crate::limit::DISPLACED_KEPT_MS) after
    /// the file's next change, unless it is purged.
    pub revision: Revision,
    /// The byte range to list. It may extend beyond the end of the file.
    pub span: FileSpan,
}

/// One page of the extents of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentList {
    /// The extents in file order, trimmed to the span. Gaps between them read as zeros.
    ///
    /// There are at most [`EXTENTS_PAGE_MAX`](crate::limit::EXTENTS_PAGE_MAX).
    pub extents: Vec<Extent>,
    /// The file offset at which the page ends.
    ///
    /// If it is before the end of the span, more extents may follow, even after an empty page.
    pub end: u64,
}

/// Consecutive bytes of a file that were uploaded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// Offset of the first byte in the file.
    pub offset: u64,
    /// The blob that has the bytes.
    pub blob: BlobNumber,
    /// The size of the whole blob in bytes. The file may use only a part of it.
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
    /// The blob to locate.
    ///
    /// If no readable version of the file uses this blob any more, the reader has to list the
    /// extents again.
    pub blob: BlobNumber,
    /// The first group to return. A group has up to 16 consecutive chunks.
    pub first: GroupIndex,
    /// Maximum number of groups on the page, up to
    /// [`LOCATE_PAGE_MAX`](crate::limit::LOCATE_PAGE_MAX).
    pub limit: u32,
}

/// Locates the first group of each of several blobs, like [`LocateGroups`].
///
/// The reply omits the blobs that are gone or may not be read. It can omit those in snapshots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateBlobs {
    /// At most [`LOCATE_BLOBS_MAX`](crate::limit::LOCATE_BLOBS_MAX) blobs.
    pub blobs: Vec<FileBlob>,
}

/// A blob, and the file through which it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileBlob {
    /// The file whose rights apply.
    pub inode: InodeId,
    /// A blob that a readable version of the file uses.
    pub blob: BlobNumber,
}

/// An item of the reply to [`LocateBlobs`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocatedBlob {
    /// The blob, as in the request.
    pub blob: FileBlob,
    /// The locations of its first group.
    pub locations: GroupPage,
}

/// The storage nodes that have the chunks of consecutive groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPage {
    /// The groups in file order, starting with the requested one.
    pub groups: Vec<GroupLocations>,
    /// The addresses of all storage nodes that have replicas of these groups.
    pub addresses: Vec<NodeAddress>,
    /// A read token for each node in `addresses`, in the same order.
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
    /// The storage nodes that have replicas of these chunks.
    pub holders: Vec<GroupHolder>,
    /// The parity of these chunks, if they have any.
    pub parity: Option<ParityLocations>,
}

/// The storage nodes that have the parity chunks of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParityLocations {
    /// The stage of the group's conversion. Readers can use the parity at any stage.
    pub stage: CodingStage,
    /// The sizes of the shards.
    pub shape: GroupShape,
    /// The epoch of the parity chunks.
    pub epoch: Epoch,
    /// The parity chunks, in their order.
    pub chunks: Vec<ChunkLocation>,
    /// The storage nodes that hold the parity chunks.
    pub holders: Vec<GroupHolder>,
}

impl GroupLocations {
    /// Removes the checksums, for a caller who may read only parts of the blob.
    ///
    /// With a checksum and the rest of a chunk, a reader could test guesses at its hidden bytes.
    pub fn conceal(&mut self) {
        let parity = self.parity.iter_mut().flat_map(|parity| &mut parity.chunks);
        for chunk in self.chunks.iter_mut().chain(parity) {
            chunk.checksum = Digest::UNKNOWN;
        }
    }

    /// Returns true if a node has a replica of a data or parity chunk, without known damage.
    #[must_use]
    pub fn is_held(&self, chunk: ChunkIndex, node: NodeId) -> bool {
        let holders = self.holders_beside(chunk);
        holders.iter().any(|holder| holder.node == node && holder.held.has(chunk.slot()))
    }

    /// Returns true if reads of this group need a [permit](super::PermitRead).
    ///
    /// The tokens that come with it allow only checks.
    #[must_use]
    pub fn is_concealed(&self) -> bool {
        self.chunks.iter().any(|chunk| chunk.checksum == Digest::UNKNOWN)
    }

    /// Returns the locations of this group's parity chunks as a separate group, if it has parity.
    #[must_use]
    pub fn parity_group(&self) -> Option<GroupLocations> {
        let ParityLocations { epoch, chunks, holders, .. } = self.parity.clone()?;
        Some(GroupLocations {
            blob: self.blob,
            group: self.group.parity(),
            epoch,
            chunks,
            holders,
            parity: None,
        })
    }

    /// Returns the holders of the data chunks, followed by the holders of the parity chunks.
    pub fn all_holders(&self) -> impl Iterator<Item = &GroupHolder> {
        self.holders.iter().chain(self.parity.iter().flat_map(|parity| &parity.holders))
    }

    /// Returns the holders of the group that contains `chunk`: the data group or its parity group.
    #[must_use]
    pub fn holders_beside(&self, chunk: ChunkIndex) -> &[GroupHolder] {
        match self.parity.as_ref() {
            Some(parity) if chunk.group().is_parity() => &parity.holders,
            _ => &self.holders,
        }
    }

    /// Returns the redundancy of a data chunk, including its parity, as a number of replicas.
    ///
    /// That many plain replicas would survive the same number of disk failures. Zero means that the
    /// chunk cannot be read. A replica is considered only if `counts` is true for its chunk and
    /// node.
    pub fn worth_in_copies(
        &self,
        chunk: ChunkIndex,
        counts: impl Fn(ChunkIndex, NodeId) -> bool,
    ) -> u32 {
        // Failure domains do not matter here, because only the margin in disks is used.
        let holders_of = |chunk: ChunkIndex| -> Vec<Holder> {
            self.holders_beside(chunk)
                .iter()
                .filter(|holder| {
                    holder.worth_trying().has(chunk.slot()) && counts(chunk, holder.node)
                })
                .map(|holder| Holder { node: holder.node, domains: Default::default() })
                .collect()
        };

        // `margin` tells how many failures the shard at an index survives. A chunk without parity
        // is treated as a stripe with a single shard.
        let margin = match self.parity.as_ref() {
            Some(parity) => {
                let (stripe, index) = parity.shape.stripe_of(chunk);
                let holders: Vec<_> =
                    stripe.shards().map(|shard| holders_of(stripe.chunk(shard))).collect();
                margin(&holders, index)
            }
            None => margin(&[holders_of(chunk)], 0),
        };
        // Surviving the loss of n disks is equivalent to having n + 1 replicas.
        margin.map_or(0, |margin| margin.disks + 1)
    }
}

/// The epoch and checksum that a client needs to read and verify a chunk.
///
/// [`GroupLocations`] lists the storage nodes once for the whole group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkLocation {
    /// The epoch in which the chunk was written. A request to read the chunk must have the same
    /// epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
}

/// The replicas of a group's chunks on one storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHolder {
    /// The storage node that has the replicas.
    pub node: NodeId,
    /// The class of the node's disk. Readers try SSDs first.
    pub class: DiskClass,
    /// The chunks of which the node has a replica.
    pub held: ChunkMask,
    /// The chunks whose replica on the node is damaged or missing. None of them is in `held`.
    pub bad: ChunkMask,
    /// The chunks whose replicas the node has verified since its process started.
    pub verified: ChunkMask,
}

impl GroupHolder {
    /// Returns the chunks that a reader should try to read from this node.
    ///
    /// This includes bad replicas: parts of them may be intact, or the disk may have recovered.
    #[must_use]
    pub fn worth_trying(&self) -> ChunkMask {
        self.held.union(self.bad)
    }
}

/// Looks up a file or directory in order to read it.
///
/// For a file with a single group of chunks, the reply makes [`LocateGroups`] unnecessary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenEntry {
    /// The file or directory to read.
    pub target: FileTarget,
}

/// The reply to [`OpenEntry`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedEntry {
    /// The file or directory, if there is one.
    pub entry: Option<ListEntry>,
    /// The caller's rights on the entry, or the rights that would apply if the name existed.
    pub rights: Rights,
    /// True if the name is in a bucket with versioning, where files cannot be edited or moved.
    pub is_sealed: bool,
    /// True if the name is in a mirror's read-only directory.
    pub is_read_only: bool,
    /// The locations of all chunks of the file.
    ///
    /// Empty if the file has extents or more than one group, or if the caller may not read it.
    pub locations: GroupPage,
}
