//! What a kernel and the [`FileSystem`](crate::FileSystem) pass to each other.

use dfs_core::range::FileSpan;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileOwner, LockKind, LockMode};
use std::ops::Range;
use std::time::Duration;

/// The id of a file or directory in the cluster, or 1 for the mounted directory. It is valid from the reply that names it until
/// the kernel forgets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InodeNumber(pub u64);

impl InodeNumber {
    /// The mounted directory. It is always valid.
    pub const ROOT: InodeNumber = InodeNumber(1);
}

/// The number of an open file or an open directory. It is valid until it is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandleNumber(pub u64);

/// The type of an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
    /// A named pipe.
    Fifo,
    /// The name of a socket.
    Socket,
    /// A character device.
    CharacterDevice,
    /// A block device.
    BlockDevice,
}

/// The program that makes a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct Caller {
    /// The id of its process. Its removals are one operation in the trash, until it creates or writes something. Its changes
    /// depend on its locks.
    pub process: u32,
    /// The id of its thread, or zero if that is not known.
    pub thread: u32,
    /// True if a write, a truncation or a change of attributes must clear the set-user-ID and set-group-ID bits.
    pub clears_set_id: bool,
    /// The permissions that new files and directories do not get, unless their directory has a default access control list.
    pub umask: u32,
}

/// What stat(2) shows of an inode, including the changes that are not stored yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// The inode.
    pub number: InodeNumber,
    /// Rises when a directory is removed. The kernel never uses that inode again, so one that is restored must look like another.
    pub generation: u64,
    /// Its type.
    pub kind: FileKind,
    /// Its length in bytes.
    pub size: u64,
    /// The bytes that are not in holes.
    pub stored_bytes: u64,
    /// The time of its last modification.
    pub modified: FileTime,
    /// The access time that a program has set, or else the time of the last modification.
    pub accessed: FileTime,
    /// The time of its last change of any kind (ctime).
    pub changed: FileTime,
    /// The lowest twelve bits of its mode.
    pub mode: u16,
    /// The number of its names. For a directory, two more than the number of its subdirectories.
    pub links: u32,
    /// The number of a device (`st_rdev`); zero for other types.
    pub device: u64,
    /// For how long the kernel may use these attributes without asking again.
    pub valid: Duration,
    /// Its user and group.
    pub owner: FileOwner,
}

/// The inode that has a name. The kernel must [forget](crate::FileSystem::forget) it once for each entry that it has received.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The attributes of the inode.
    pub attributes: Attributes,
    /// For how long the kernel may use the attributes without asking again.
    pub attributes_valid: Duration,
    /// For how long the kernel may use the name without asking again.
    pub name_valid: Duration,
}

/// An open file.
#[derive(Clone, Copy, Debug)]
pub struct Opened {
    /// The handle for later requests.
    pub handle: HandleNumber,
    /// True if writes must bypass the kernel's cache.
    pub is_direct: bool,
    /// False if the kernel must drop its cached pages of the file.
    pub keeps_cache: bool,
}

/// A request of flock(2) or fcntl_locking(2).
#[derive(Clone, Debug)]
pub struct LockRequest {
    /// The family of the lock.
    pub kind: LockKind,
    /// Identifies the process, or the open file description, that owns the lock.
    pub owner: u64,
    /// The new mode; absent to unlock.
    pub mode: Option<LockMode>,
    /// The offsets, within [`Lock::WHOLE_FILE`](dfs_core::wire::metadata::Lock::WHOLE_FILE).
    pub range: Range<u64>,
    /// True if the program waits while there is a conflict.
    pub waits: bool,
}

/// The processes of a machine. They inherit locks with descriptors.
pub trait ProcessTree: Send + Sync {
    /// Returns the parent of a process, its parent, and so on.
    fn ancestors(&self, process: u32) -> Vec<u32>;

    /// Returns false if a process certainly has no descriptor of a file.
    fn has_open(&self, process: u32, inode: InodeNumber) -> bool;

    /// Returns true if a process certainly has a descriptor now that can write to the file with this number and name. May block.
    fn can_write(&self, process: u32, inode: InodeNumber, name: &[u8]) -> bool;
}

/// The changes of chmod(2), chown(2), truncate(2) or utimensat(2). Absent fields stay as they are.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttributeRequest {
    /// The mode.
    pub mode: Option<u32>,
    /// The id of the user.
    pub user: Option<u32>,
    /// The id of the group.
    pub group: Option<u32>,
    /// The length in bytes.
    pub size: Option<u64>,
    /// The time of the last modification.
    pub modified: Option<NewTime>,
    /// The time of the last access.
    pub accessed: Option<NewTime>,
    /// The open file through which the program makes the change.
    pub handle: Option<HandleNumber>,
}

/// A time that a program sets.
#[derive(Clone, Copy, Debug)]
pub enum NewTime {
    /// The present time.
    Now,
    /// This time.
    At(FileTime),
}

/// Where written bytes come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A system call on a file with these flags of open(2).
    Call(i32),
    /// A changed page of a mapping.
    Mapping,
}

/// What statfs(2) shows. The bytes are those that fit into files with the cluster's number of copies.
#[derive(Clone, Copy, Debug)]
pub struct SpaceUse {
    /// The used and the free bytes.
    pub total_bytes: u64,
    /// The free bytes.
    pub free_bytes: u64,
    /// The number of files below the quota, or in the cluster.
    pub files: u64,
    /// The number of files that quotas still allow; absent if none limits them.
    pub free_files: Option<u64>,
}

/// The caches of a kernel. The calls may block until other requests have ended, so they run on a worker thread.
///
/// The kernel must ask for expired attributes before it reads from its cache, and drop its pages if the size or the time of the
/// last modification has changed.
pub trait KernelCache: Send + Sync {
    /// Drops the cached attributes of an inode.
    fn drop_attributes(&self, inode: InodeNumber);

    /// Drops the cached bytes and attributes of an inode.
    fn drop_content(&self, inode: InodeNumber);

    /// Drops the cached pages that have these bytes. Pages that a mapping has changed are written first.
    fn drop_pages(&self, inode: InodeNumber, span: FileSpan);
}
