//! Requests about committed files.

use super::{ExtendedAttributes, FileOwner, Lineage, Replace, Revision};
use crate::checksum::Digest;
use crate::id::{BlobId, Epoch, FileId, GroupIndex, NodeId};
use crate::mask::ChunkMask;
use crate::name::FileName;
use crate::time::{FileTime, WallTime};
use crate::token::Token;
use crate::unit::ChunkSize;
use crate::wire::NodeAddress;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};

/// The metadata of a committed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// The id of this file version.
    pub file: FileId,
    /// The name of the file.
    pub name: FileName,
    /// The size of the file in bytes.
    pub size: u64,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The number of copies that each chunk should have.
    pub replication: u8,
    /// The attributes of the source file.
    pub attributes: FileAttributes,
    /// Number of extents, if the bytes of the file were not uploaded at once; otherwise zero. [`ListExtents`] returns
    /// them.
    pub extents: u32,
    /// The size of the uploads that this version keeps stored, in bytes. Overwritten bytes count, and holes do not.
    pub stored_bytes: u64,
    /// How this version relates to earlier ones.
    pub lineage: Lineage,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
}

impl FileInfo {
    /// Returns the id of the bytes that this metadata describes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision { file: self.file, extents: self.extents, size: self.size, last_edit: self.lineage.last_edit }
    }

    /// Returns the id of the first version of the file. It stays the same when the file is edited or moved.
    #[must_use]
    pub fn origin(&self) -> FileId {
        self.lineage.origin.unwrap_or(self.file)
    }
}

/// The attributes of a source file, which downloads restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileAttributes {
    /// The modification time of the source file.
    pub modified: FileTime,
    /// The permissions of the source file. Absent if there was no source file.
    pub mode: Option<FileMode>,
    /// True if the source is a symbolic link. The content of the file is then the target of the link.
    pub is_link: bool,
    /// The owner. Absent unless a mount has set it.
    pub owner: Option<FileOwner>,
}

/// The permissions of a file or directory for its owner, its group and others, and the sticky bit: the lowest ten bits of
/// its mode. The other bits, such as set-user-ID, are never stored, because they would let one user run programs as
/// another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "u32")]
pub struct FileMode(u32);

impl From<u32> for FileMode {
    fn from(mode: u32) -> FileMode {
        FileMode(mode & 0o1777)
    }
}

impl From<FileMode> for u32 {
    fn from(mode: FileMode) -> u32 {
        mode.0
    }
}

impl Display for FileMode {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:04o}", self.0)
    }
}

impl From<WallTime> for FileAttributes {
    /// Returns the attributes of content that has no source file and was written at this time.
    fn from(written: WallTime) -> FileAttributes {
        FileAttributes { modified: written.into(), mode: None, is_link: false, owner: None }
    }
}

/// Identifies a file in a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileTarget {
    /// The file that currently has this name.
    Name(FileName),
    /// The file version with this id.
    Id(FileId),
}

/// Requests the metadata of a committed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatFile {
    /// The name or the id of the file.
    pub target: FileTarget,
}

/// Requests the extents of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListExtents {
    /// The id of the file version.
    pub file: FileId,
    /// [`FileInfo::extents`] of the revision to read; absent for the current one.
    pub extents: Option<u32>,
}

/// The extents of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentList {
    /// The extents in file order, without what was overwritten. Bytes outside of them are zero.
    pub extents: Vec<Extent>,
}

/// Consecutive bytes of a file that were uploaded together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// Offset of the first byte in the file.
    pub offset: u64,
    /// The file version for which the bytes were uploaded.
    pub content: FileId,
    /// Number of bytes that were uploaded for that version. The file may have only a part of them.
    pub content_size: u64,
    /// The size of each chunk of that content, except the last one.
    pub chunk_size: ChunkSize,
    /// Offset of the first byte in that content.
    pub from: u64,
    /// Number of bytes.
    pub length: u64,
}

/// Creates a file with the bytes of another one, without transferring them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyFile {
    /// The file to copy.
    pub from: FileTarget,
    /// The name of the copy.
    pub to: FileName,
    /// Whether the copy can replace an existing file: [`Replace::Never`] or [`Replace::Any`].
    pub replace: Replace,
}

/// Asks which storage nodes have the chunks of a file, for consecutive groups of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocateGroups {
    /// The id of the file version.
    pub file: FileId,
    /// The content whose chunks are requested: `file` itself, or one of its extents' [`Extent::content`].
    pub content: FileId,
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
    /// The content that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its file, from zero.
    pub group: GroupIndex,
    /// The current epoch of the group. It increases when other storage nodes are assigned.
    pub epoch: Epoch,
    /// The chunks of the group, in file order.
    pub chunks: Vec<ChunkLocation>,
    /// The storage nodes that have copies of these chunks.
    pub holders: Vec<GroupHolder>,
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

/// Deletes a committed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteFile {
    /// The name or the id of the file to delete.
    pub target: FileTarget,
}

/// Deletes several committed files that were listed. Returns the ids of those that it has deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteFiles {
    /// A file is deleted only if its name still begins with this text. This protects files that were moved in the meantime.
    pub prefix: String,
    /// The ids of the files, at most [`DELETED_FILES_MAX`](crate::limit::DELETED_FILES_MAX).
    pub files: Vec<FileId>,
}

/// Moves a file or a directory to another name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveName {
    /// The current name of the file or directory.
    pub from: FileName,
    /// The new name of the file or directory.
    pub to: FileName,
    /// If true, a file can replace a file, and a directory can replace an empty directory.
    pub replaces: bool,
}

/// The result of moving a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovedName {
    /// A file was moved. This is the metadata of the file with its new name.
    File(FileInfo),
    /// A directory was moved.
    Directory,
}

/// Looks up a file in order to read it. Saves [`LocateGroups`] for files with a single group of chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFile {
    /// The file to read.
    pub target: FileTarget,
}

/// The reply to [`OpenFile`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedFile {
    /// The metadata of the file.
    pub file: FileInfo,
    /// The locations of all chunks of the file. Empty if the file has extents or more than one group.
    pub locations: GroupPage,
}
