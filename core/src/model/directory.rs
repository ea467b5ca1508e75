//! Changes that add, move and remove the entries of directories.

use super::{FileAttributes, FileInfo, FilePath};
use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use serde::{Deserialize, Serialize};
use strum::Display;

/// Creates an explicit directory, which stays even when it is empty.
///
/// If the directory exists, replaces its attributes. A request without permissions leaves an
/// existing explicit directory unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MakeDirectory {
    /// The name of the directory, without a slash at the end.
    pub path: FilePath,
    /// The modification time and the permissions of the directory.
    pub attributes: FileAttributes,
    /// If true, the request is refused if the directory exists.
    pub is_exclusive: bool,
}

/// Moves a directory to the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveDirectory {
    /// The name of the directory, without a slash at the end.
    pub path: FilePath,
    /// If true, a non-empty directory is removed later, together with its last entry.
    ///
    /// If false, the request is refused for a non-empty directory.
    pub when_empty: bool,
    /// If set, the request fails with `NotFound` unless the path leads to this inode.
    pub expected: Option<InodeId>,
}

/// Removes one name of a file. A file that loses its last name moves to the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteFile {
    /// The name to remove.
    pub path: FilePath,
    /// If set, the request fails with `NotFound` unless the path leads to this inode.
    pub expected: Option<InodeId>,
}

/// Removes several names, and returns for each whether it still existed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteFiles {
    /// The names to remove, at most [`DELETED_FILES_MAX`](crate::limit::DELETED_FILES_MAX).
    pub files: Vec<DeleteFile>,
}

/// Creates a hard link, or restores an inode from the trash with its id unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MakeLink {
    /// The file, or a directory in the trash.
    pub inode: InodeId,
    /// The new name.
    pub path: FilePath,
    /// If true, the file replaces an existing file at `path`.
    pub replaces: bool,
}

/// Moves a file or a directory to another name.
///
/// As in rename(2), nothing changes if both names are links to the same file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveName {
    /// The current name of the file or directory.
    pub from: FilePath,
    /// The new name of the file or directory.
    pub to: FilePath,
    /// If true, a file can replace a file, and a directory can replace an empty directory.
    pub replaces: bool,
    /// If set, the request fails with `NotFound` unless `from` leads to this inode.
    pub expected: Option<InodeId>,
}

/// The result of moving a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "most moves are of files")]
pub enum MovedName {
    /// A file was moved. This is the metadata of the file with its new name.
    File(FileInfo),
    /// A directory was moved.
    Directory,
}

/// Swaps two files or directories, like rename(2) with `RENAME_EXCHANGE`.
///
/// Returns the entry at each path after the swap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExchangeNames {
    /// The paths to swap. Both must exist, and neither may be below the other.
    ///
    /// Nothing changes if they are links to the same file.
    pub paths: [FilePath; 2],
    /// If set, the request fails with `NotFound` unless the paths lead to these inodes.
    pub expected: Option<[InodeId; 2]>,
}

/// Why something is in the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
#[strum(serialize_all = "lowercase")]
pub enum RemovalReason {
    /// The name was removed.
    Deleted,
    /// Another file took the name.
    Replaced,
    /// The file kept its name, but its whole contents were replaced.
    Overwritten,
}

/// Ends the grace period of the trash items with matching names.
///
/// One request purges a limited number of items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purge {
    /// Selects the items whose former path starts with this prefix.
    pub prefix: NameBytes,
    /// If true, the former path must equal `prefix`.
    pub whole_name: bool,
    /// The cursor from the previous reply, if any.
    pub after: Option<Vec<u8>>,
}

/// The result of [`Purge`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Purged {
    /// Number of purged files and versions.
    pub files: u64,
    /// Their total size in bytes. Bytes that other files use too are not freed.
    pub bytes: u64,
    /// True if items remain, so the client must repeat the request with a new request key.
    pub more: bool,
    /// The cursor for that request, which saves it from stepping over the purged items.
    pub next: Option<Vec<u8>>,
}

/// What happens to a directory that still has entries when it is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfNotEmpty {
    /// The directory is removed together with its last entry.
    Defer,
    /// The request fails.
    Fail,
}

/// What happens if the new name of a link or a move is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    /// The existing file is replaced.
    Replace,
    /// The request fails.
    Fail,
}
