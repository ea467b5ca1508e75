//! The records of files and directories. An inode keeps its id for life, whatever happens to its names and its bytes.

use super::{MarkedDirectories, Marks, TrashKey, VersionRecord};
use crate::format::Added;
use crate::id::InodeId;
use crate::limit::RESERVED_INODES;
use crate::model::{ExtendedAttributes, FileAttributes};
use crate::name::NameBytes;
use crate::quorum::Redundancy;
use crate::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};

/// The record of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeRecord {
    /// The type, times, permissions and owner.
    pub attributes: FileAttributes,
    /// When anything in this record changed last (ctime).
    pub changed: FileTime,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
    /// Where the inode is.
    pub place: InodePlace,
    /// What only a file has, or only a directory.
    pub body: InodeBody,
    /// When it last got a name by a move, a link or a restore. Absent if it has the name that it was created with.
    pub named: Added<2, Option<NameTime>>,
}

/// When an inode got a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameTime {
    /// In cluster time.
    pub since: ClusterTime,
    /// By the clock of the caller.
    pub at: FileTime,
}

/// Where an inode is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InodePlace {
    /// It is the root directory.
    Root,
    /// It has at least one name.
    Linked {
        /// One of its names. The others are in the table of links.
        first: Link,
        /// Number of names.
        count: u32,
    },
    /// It has no name, and is removed with this item of the trash.
    Trash(TrashKey),
    /// Its item of the trash has expired, but a session claims it. It belongs to the marked directories of that item.
    Held(MarkedDirectories),
    /// It is an older version of an object, or a part of a multipart upload. It belongs to these marked directories.
    Kept(MarkedDirectories),
}

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The directory.
    pub directory: InodeId,
    /// The name in it, without a slash.
    pub component: NameBytes,
}

/// What only a file has, or only a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InodeBody {
    /// The current version of a file of any type, and the redundancy that was asked for it.
    File(VersionRecord, Redundancy),
    /// A directory.
    Directory(DirectoryState),
}

/// What a directory knows about its entries, so that nothing has to scan them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryState {
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// Number of directories among them.
    pub subdirectories: u64,
    /// Upper bound for the length of the longest path below the directory, in bytes. It never decreases. It shows whether a move
    /// could make a name too long.
    pub longest: u16,
    /// The same for the number of components.
    pub deepest: u16,
    /// False if the directory was only created as a parent, and can disappear with its last entry.
    pub is_kept: bool,
    /// The redundancy of new files below the directory; absent for that of its parent.
    pub redundancy: Option<Redundancy>,
    /// Why the directory is marked, if it is. It is then also kept.
    pub marks: Marks,
}

/// What has a name in a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryTarget {
    /// A file of any type.
    File(InodeId),
    /// A directory.
    Directory(InodeId),
}

/// Inode ids that a client can give to new files: [`RESERVED_INODES`], from the key of this record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeReservation {
    /// One bit for each id, which is set when it is used.
    pub used: [u64; RESERVED_INODES as usize / 64],
}

impl InodeRecord {
    /// Returns the current version of a file, or `None` for a directory.
    pub fn version(&self) -> Option<&VersionRecord> {
        if let InodeBody::File(version, _) = &self.body { Some(version) } else { None }
    }

    /// Returns the redundancy that a file asks for, or `None` for a directory.
    pub fn redundancy(&self) -> Option<Redundancy> {
        if let InodeBody::File(_, redundancy) = self.body { Some(redundancy) } else { None }
    }

    /// Returns the size of the blobs that a file uses, in bytes. Zero for a directory.
    pub fn stored_bytes(&self) -> u64 {
        self.version().map_or(0, |version| version.totals().stored_bytes)
    }

    /// Returns the part of [`InodeRecord::stored_bytes`] that quotas do not count as data.
    pub fn unused_bytes(&self) -> u64 {
        self.version().and_then(|version| *version.totals().unused_bytes).unwrap_or(0)
    }

    /// Returns true if this is a marked directory.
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

    /// Records a change at the time `now` of its caller. The ctime rises even if the clock of the caller is behind.
    pub fn touch(&mut self, now: FileTime) {
        self.changed = now.max(FileTime(self.changed.0.saturating_add(1)));
    }
}

impl EntryTarget {
    /// Returns the inode that has the name.
    pub fn inode(self) -> InodeId {
        let (EntryTarget::File(inode) | EntryTarget::Directory(inode)) = self;
        inode
    }
}
