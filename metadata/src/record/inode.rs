//! The records of files and directories. An inode keeps its id when its names or contents change.

use super::{MarkedDirectories, Marks, TrashKey, VersionRecord};
use dfs_core::format::{Added, FormatLevel};
use dfs_core::limit::RESERVED_INODES;
use dfs_core::model::{EntryKind, ExtendedAttributes, FileAttributes};
use dfs_core::placement::class::ClassPreference;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};

/// The record of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeRecord {
    /// The type, times, permissions and owner.
    pub attributes: FileAttributes,
    /// When the inode was created (birth time). It never changes.
    pub created: FileTime,
    /// When this record last changed (ctime).
    pub changed: FileTime,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
    /// Whether the inode is in the tree, in the trash, or kept for another reason.
    pub place: InodePlace,
    /// The fields that are specific to a file or to a directory.
    pub body: InodeBody,
    /// When a move, link or restore last gave the inode a name. Absent if it has its original name.
    pub named: Option<NameTime>,
    /// Present while the file's writer has not finished it.
    pub unfinished: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<UnfinishedFile>>,
}

/// The state of a file that is still being written, or whose writer has died.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedFile {
    /// The old version that S3 serves in the meantime. Without one, S3 does not show the file.
    pub served: Option<CommitNumber>,
}

/// When an inode got a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameTime {
    /// The moment in cluster time.
    pub since: ClusterTime,
    /// The moment by the caller's clock.
    pub at: FileTime,
    /// The number of the next commit at that moment, which orders the name among a feed's events.
    pub next_commit: Added<{ FormatLevel::RELEASE_0_5.0 }, CommitNumber>,
}

/// The location of an inode, inside or outside of the directory tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InodePlace {
    /// The inode is the root directory.
    Root,
    /// The inode has at least one name.
    Linked {
        /// One of the inode's names. The `LINKS` table has the others.
        first: Link,
        /// Number of names.
        count: u32,
    },
    /// The inode has no name, and is deleted when this trash item expires.
    Trash(TrashKey),
    /// The inode's trash item has expired, but a session still has the inode open or locked. It
    /// counts against these directories' quotas.
    Held(MarkedDirectories),
    /// The inode is an older version of an S3 object, or a part of a multipart upload. It counts
    /// against these directories' quotas.
    Kept(MarkedDirectories),
}

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The directory.
    pub directory: InodeId,
    /// The name within the directory, without a slash.
    pub component: NameBytes,
}

/// The part of an inode that is specific to a file or to a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InodeBody {
    /// A file of any type, with its current version and its requested redundancy.
    File(VersionRecord, Redundancy),
    /// A directory.
    Directory(DirectoryState),
}

/// A directory's settings, and a summary of its entries that avoids scanning them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryState {
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// Number of entries that are directories.
    pub subdirectories: u64,
    /// Upper bound for the length of the longest path below the directory, in bytes. It never
    /// decreases. It shows whether a move could make a name too long.
    pub longest: u16,
    /// Upper bound for the number of components in any path below the directory. It never
    /// decreases.
    pub deepest: u16,
    /// False if the directory was only created as a parent, and can disappear with its last entry.
    pub is_kept: bool,
    /// The redundancy of new files below the directory. If absent, it is inherited from the parent.
    pub redundancy: Option<Redundancy>,
    /// The disks for the data below the directory. If absent, it is inherited from the parent.
    pub class: Option<ClassPreference>,
    /// Whether the directory is a bucket, or has grants, a quota or snapshots. Each implies
    /// `is_kept`.
    pub marks: Marks,
}

/// The inode that a directory entry points to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryTarget {
    /// A file of any type.
    File(InodeId),
    /// A directory.
    Directory(InodeId),
}

/// A block of [`RESERVED_INODES`] inode ids that a client can assign to new files.
///
/// The record's key is the first id of the block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeReservation {
    /// One bit for each id, which is set when it is used.
    pub used: [u64; RESERVED_INODES as usize / 64],
}

impl DirectoryState {
    /// Returns true if the directory has its own redundancy or class.
    pub fn has_storage_settings(&self) -> bool {
        self.redundancy.is_some() || self.class.is_some()
    }

    /// Returns true if both directories have the same redundancy and class of their own.
    pub fn has_storage_settings_of(&self, other: &DirectoryState) -> bool {
        self.redundancy == other.redundancy && self.class == other.class
    }
}

impl InodeRecord {
    /// Returns the current version of a file, or `None` for a directory.
    pub fn version(&self) -> Option<&VersionRecord> {
        if let InodeBody::File(version, _) = &self.body { Some(version) } else { None }
    }

    /// Returns the old version that S3 serves in place of an unfinished file, unless it is deleted.
    pub fn served_version(&self) -> Option<CommitNumber> {
        let is_object = matches!(self.place, InodePlace::Linked { .. } | InodePlace::Kept(_));
        self.unfinished.filter(|_| is_object)?.served
    }

    /// Returns true for an unfinished file that S3 does not show at all.
    pub fn is_withheld(&self) -> bool {
        self.unfinished.is_some() && self.served_version().is_none()
    }

    /// Returns true if no listing shows the inode: neither a directory's, nor that of the trash.
    pub fn is_nameless(&self) -> bool {
        match self.place {
            InodePlace::Trash(key) => key.retention == super::Retention::Brief,
            InodePlace::Held(_) => true,
            InodePlace::Root | InodePlace::Linked { .. } | InodePlace::Kept(_) => false,
        }
    }

    /// Returns a file's requested redundancy, or `None` for a directory.
    pub fn redundancy(&self) -> Option<Redundancy> {
        if let InodeBody::File(_, redundancy) = self.body { Some(redundancy) } else { None }
    }

    /// Returns the size of the blobs that a file uses, in bytes. Zero for a directory.
    pub fn stored_bytes(&self) -> u64 {
        self.version().map_or(0, |version| version.totals().stored_bytes)
    }

    /// Returns how many bytes of a file's blobs no longer hold its data, because of edits.
    pub fn unused_bytes(&self) -> u64 {
        let totals = self.version().map_or_default(VersionRecord::totals);
        totals.stored_bytes.saturating_sub(totals.data_bytes)
    }

    /// Returns true for a bucket, and for a directory with grants, a quota or snapshots.
    pub fn is_marked(&self) -> bool {
        self.directory().is_some_and(|state| state.marks.any())
    }

    /// Returns the state of a directory, or `None` for a file.
    pub fn directory(&self) -> Option<DirectoryState> {
        if let InodeBody::Directory(state) = self.body { Some(state) } else { None }
    }

    /// Returns the first name, unless the inode is the root or has no name.
    pub fn first_link(&self) -> Option<&Link> {
        if let InodePlace::Linked { first, .. } = &self.place { Some(first) } else { None }
    }

    /// Returns the number of names.
    pub fn links(&self) -> u32 {
        match self.place {
            InodePlace::Root => 1,
            InodePlace::Linked { count, .. } => count,
            InodePlace::Trash(_) | InodePlace::Held(_) | InodePlace::Kept(_) => 0,
        }
    }

    /// Sets the ctime to `now`. The ctime always increases, even if the caller's clock is behind.
    pub fn touch(&mut self, now: FileTime) {
        self.changed = self.changed.next_change(now);
    }
}

impl EntryTarget {
    /// Returns whether the name belongs to a directory or to a file.
    pub fn kind(self) -> EntryKind {
        if matches!(self, EntryTarget::Directory(_)) {
            EntryKind::Directory
        } else {
            EntryKind::File
        }
    }

    /// Returns the inode that the entry points to.
    pub fn inode(self) -> InodeId {
        let (EntryTarget::File(inode) | EntryTarget::Directory(inode)) = self;
        inode
    }
}
