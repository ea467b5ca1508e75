//! The metadata of files and directories, as commands and queries return it.

use super::{ExtendedAttributes, FileAttributes};
use crate::format::{Added, FormatLevel};
use crate::types::id::{BlobNumber, CommitNumber, InodeId, Revision};
use crate::types::name::{FileName, NameBytes};
use crate::types::time::FileTime;
use crate::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// The metadata of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    /// The identity of the file.
    pub inode: InodeId,
    /// The file's path, as given in the request or relative to a listing's start directory.
    ///
    /// For a request by inode id, this is one of the file's full paths, or its last one if it was
    /// deleted.
    pub name: FileName,
    /// The commit that last changed the file's contents.
    pub commit: CommitNumber,
    /// The size of the file in bytes.
    pub size: u64,
    /// The chunk size of the upload that created this version.
    pub chunk_size: ChunkSize,
    /// The number of replicas that each chunk should have.
    pub replication: u8,
    /// The type, times, permissions and owner.
    pub attributes: FileAttributes,
    /// When the inode was created (birth time).
    pub created: FileTime,
    /// When the inode last changed (ctime). It increases with every change, and cannot be set.
    pub changed: FileTime,
    /// Number of names; zero in the trash.
    pub links: u32,
    /// The file's blob, if the file consists of exactly one whole blob.
    pub blob: Option<BlobNumber>,
    /// The number of extents that a reader must list if there is no `blob`.
    ///
    /// A file with neither a blob nor extents reads as zeros.
    pub extents: u32,
    /// The number of merges of this version. A merge changes the extents, but not the revision.
    pub merges: u32,
    /// The number of bytes outside of holes.
    pub data_bytes: u64,
    /// The total size of the blobs that the file uses, including their overwritten parts.
    pub stored_bytes: u64,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
    /// True if the file's writer has not [finished](super::Commit::is_unfinished) it.
    pub is_unfinished: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

impl FileInfo {
    /// Returns the revision that this metadata describes.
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
    /// The parent directory. For the root and for a directory in the trash, this is the root.
    pub parent: InodeId,
    /// The directory's path without a trailing slash, as requested or relative to the listing.
    pub name: FileName,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// Number of directories among these entries.
    pub subdirectories: u64,
    /// False if the directory exists only because of its entries, and disappears with the last one.
    pub is_kept: bool,
    /// The times, permissions and owner.
    ///
    /// The modification time rises when an entry is added or removed.
    pub attributes: FileAttributes,
    /// When the inode was created (birth time). Zero for the root.
    pub created: FileTime,
    /// When the inode last changed (ctime).
    pub changed: FileTime,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
    /// The number of the snapshot that contains the directory, if any.
    ///
    /// The value is [`CommitNumber::NOW`] for the virtual `.snapshots` directory itself.
    pub snapshot: Option<CommitNumber>,
    /// The kinds of settings that a directory in a snapshot had. Empty for a live directory.
    pub past_settings: Vec<DirectorySetting>,
}

/// A kind of setting of a directory. A restore does not bring it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectorySetting {
    /// The rights of users and groups.
    Grants,
    /// The directory's own quota, or its part in a user's quota.
    Quota,
    /// The settings of a bucket.
    Bucket,
    /// The number of replicas of new files.
    Replication,
    /// The class of disks.
    Class,
}

impl DirectoryInfo {
    /// Returns the parent directory's inode id and snapshot number, if it is in a snapshot.
    #[must_use]
    pub fn parent_in_snapshot(&self) -> Option<Revision> {
        let snapshot = self.snapshot?;
        if !self.parent.is_in_snapshots() {
            return None;
        }

        // A snapshot's top directory has the same inode id as its parent, the virtual `.snapshots`
        // directory. The number `NOW` identifies that parent.
        let commit = if self.parent == self.inode { CommitNumber::NOW } else { snapshot };
        Some(Revision { inode: self.parent, commit })
    }
}

impl ListEntry {
    /// Returns the entry's inode id and snapshot number, if the entry is in a snapshot.
    ///
    /// Snapshots share their numbering with commits, so the pair is returned as a `Revision`.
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
        let (ListEntry::File(FileInfo { extended, .. })
        | ListEntry::Directory(DirectoryInfo { extended, .. })) = self;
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
            // A directory's name has one more byte, for the trailing slash.
            ListEntry::Directory(info) => info.name.as_bytes().len() + 1 + info.extended.bytes(),
        }
    }

    /// Returns the entry's name, with a trailing slash for a directory.
    #[must_use]
    pub fn text(&self) -> NameBytes {
        match self {
            ListEntry::File(info) => (&info.name).into(),
            ListEntry::Directory(info) => info.name.prefix(),
        }
    }
}

/// Whether a name belongs to a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A directory.
    Directory,
    /// Anything else, including symbolic links and special files.
    File,
}
