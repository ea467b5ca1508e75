//! Describes files and directories, as the results of changes and of queries.

use super::{ExtendedAttributes, FileAttributes};
use crate::format::Added;
use crate::id::{BlobNumber, CommitNumber, InodeId, Revision};
use crate::name::{FileName, NameBytes};
use crate::time::FileTime;
use crate::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// The metadata of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// The identity of the file.
    pub inode: InodeId,
    /// The name in the request, or below the start directory of a listing. For a request with an id, a whole name that the file
    /// has, or had last.
    pub name: FileName,
    /// The last change of its bytes.
    pub commit: CommitNumber,
    /// The size of the file in bytes.
    pub size: u64,
    /// The chunk size of the upload that created this version.
    pub chunk_size: ChunkSize,
    /// The number of copies that each chunk should have.
    pub replication: u8,
    /// The type, times, permissions and owner.
    pub attributes: FileAttributes,
    /// When anything about the inode changed last (ctime). It rises with every change, and cannot be set.
    pub changed: FileTime,
    /// Number of names; zero in the trash.
    pub links: u32,
    /// The blob, if it is the whole file.
    pub blob: Option<BlobNumber>,
    /// Otherwise the number of extents, which a reader has to list. Without both, all bytes are zero.
    pub extents: u32,
    /// The number of bytes outside of holes.
    pub data_bytes: u64,
    /// The size of the blobs that have these bytes. It includes their parts that were overwritten.
    pub stored_bytes: u64,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
}

impl FileInfo {
    /// Returns the id of the bytes that this metadata describes.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision { inode: self.inode, commit: self.commit }
    }
}

/// A file or directory in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListEntry {
    /// A file.
    File(FileInfo),
    /// A directory.
    Directory(DirectoryInfo),
}

/// The metadata of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryInfo {
    /// The identity of the directory.
    pub inode: InodeId,
    /// The directory that contains it. That of the root is the root, and so is that of a directory in the trash.
    pub parent: InodeId,
    /// The name of the directory as in [`FileInfo::name`], without a slash at the end.
    pub name: FileName,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// Number of directories among these entries.
    pub subdirectories: u64,
    /// False if the directory exists only because of its entries, and disappears with the last one.
    pub is_kept: bool,
    /// The times, permissions and owner. The modification time rises when an entry is added or removed.
    pub attributes: FileAttributes,
    /// When anything about the inode changed last (ctime).
    pub changed: FileTime,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
    /// The number of the snapshot that it is in, if any. [`CommitNumber::NOW`] for the directory that has the snapshots of a root.
    pub snapshot: Added<2, Option<CommitNumber>>,
}

impl DirectoryInfo {
    /// Like [`ListEntry::in_snapshot`] for the directory that contains this one.
    #[must_use]
    pub fn parent_in_snapshot(&self) -> Option<Revision> {
        let commit = self.snapshot.filter(|_| self.parent.is_in_snapshots())?;
        Some(Revision {
            inode: self.parent,
            commit: if self.parent == self.inode { CommitNumber::NOW } else { commit },
        })
    }
}

impl ListEntry {
    /// Returns its id together with the number of its snapshot, if it is in one.
    #[must_use]
    pub fn in_snapshot(&self) -> Option<Revision> {
        match self {
            ListEntry::File(file) => file.inode.is_in_snapshots().then(|| file.revision()),
            ListEntry::Directory(directory) => {
                directory.snapshot.map(|commit| Revision { inode: directory.inode, commit })
            }
        }
    }

    /// Returns the type, times, permissions and owner.
    #[must_use]
    pub fn attributes(&self) -> FileAttributes {
        match self {
            ListEntry::File(file) => file.attributes,
            ListEntry::Directory(directory) => directory.attributes,
        }
    }

    /// Returns the extended attributes.
    #[must_use]
    pub fn extended(&self) -> &ExtendedAttributes {
        let (ListEntry::File(FileInfo { extended, .. }) | ListEntry::Directory(DirectoryInfo { extended, .. })) = self;
        extended
    }

    /// Returns the identity of the file or directory.
    #[must_use]
    pub fn inode(&self) -> InodeId {
        match self {
            ListEntry::File(info) => info.inode,
            ListEntry::Directory(info) => info.inode,
        }
    }

    /// Returns the size of the name and the extended attributes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            ListEntry::File(info) => info.name.as_bytes().len() + info.extended.bytes(),
            ListEntry::Directory(info) => info.name.as_bytes().len() + 1 + info.extended.bytes(),
        }
    }

    /// Returns the whole name of the file or directory. The name of a directory ends with a slash.
    #[must_use]
    pub fn text(&self) -> NameBytes {
        match self {
            ListEntry::File(info) => (&info.name).into(),
            ListEntry::Directory(info) => info.name.prefix(),
        }
    }
}
