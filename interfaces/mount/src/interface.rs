//! The types that a kernel and the [`FileSystem`](crate::FileSystem) exchange.

use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileOwner, LockKind, LockMode};
use std::ops::Range;
use std::time::Duration;

/// The id of a file or directory in the cluster, or 1 for the mounted directory.
///
/// It is valid from the reply that returns it until the kernel forgets it.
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
    /// The process id.
    ///
    /// The mount uses it to group removals into one operation in the trash, and to fence a process
    /// that has lost a lock.
    pub process: u32,
    /// The thread id, or zero if it is unknown.
    pub thread: u32,
    /// The user id with which the kernel checks permissions.
    pub user: u32,
    /// The id of the primary group.
    pub group: u32,
    /// True if the caller's changes to a file must clear its set-ID bits.
    pub clears_set_id: bool,
    /// The umask. It is ignored in a directory with a default access control list.
    pub umask: u32,
}

/// An inode's attributes for stat(2), including the changes that are not stored yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// The inode number.
    pub number: InodeNumber,
    /// A counter that increases when a directory is removed.
    ///
    /// The kernel never reuses a removed directory's inode, so a restored directory must look like
    /// a new one.
    pub generation: u64,
    /// The file type.
    pub kind: FileKind,
    /// The size in bytes.
    pub size: u64,
    /// The number of bytes outside holes.
    pub stored_bytes: u64,
    /// The birth time. The cluster's root has none.
    pub created: Option<FileTime>,
    /// The modification time (mtime).
    pub modified: FileTime,
    /// The access time that a program has set, or else the time of the last modification.
    pub accessed: FileTime,
    /// The time of the last change of any kind (ctime).
    pub changed: FileTime,
    /// The permission, set-ID and sticky bits.
    pub mode: u16,
    /// The number of hard links. For a directory, the number of subdirectories plus two.
    pub links: u32,
    /// The number of a device (`st_rdev`); zero for other types.
    pub device: u64,
    /// How long the kernel may cache these attributes.
    pub valid: Duration,
    /// The owning user and group.
    pub owner: FileOwner,
}

/// A directory entry, as returned by a lookup, a listing or a creation.
///
/// Each entry gives the kernel one reference to the inode, which it must later
/// [forget](crate::FileSystem::forget).
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The attributes of the inode.
    pub attributes: Attributes,
    /// How long the kernel may cache the attributes.
    pub attributes_valid: Duration,
    /// How long the kernel may cache the name.
    pub name_valid: Duration,
}

/// An open file.
#[derive(Clone, Copy, Debug)]
pub struct Opened {
    /// The handle for later requests.
    pub handle: HandleNumber,
    /// True if reads and writes must bypass the kernel's cache.
    pub is_direct: bool,
    /// False if the kernel must drop its cached pages of the file.
    pub keeps_cache: bool,
}

/// A request of flock(2) or fcntl_locking(2).
#[derive(Clone, Debug)]
pub struct LockRequest {
    /// Whether this is an `flock` or a record lock.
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

/// A `close` of a file that a program is writing.
#[derive(Clone, Copy, Debug)]
pub struct FileClose {
    /// The file.
    pub inode: InodeNumber,
    /// The process that opened it, or zero if that is unknown.
    pub opener: u32,
    /// The thread that closes it, or zero if that is unknown.
    pub closer: u32,
    /// The process that has last written through the handle, or zero.
    pub last_writer: u32,
    /// The processes that can have inherited the handle.
    pub heirs: Heirs,
    /// True if the file has no bytes.
    pub is_empty: bool,
    /// True if a program may go on writing through a mapping.
    pub may_be_mapped: bool,
}

/// The processes that can have inherited a handle.
#[derive(Clone, Copy, Debug)]
pub enum Heirs {
    /// They cannot be found.
    Unknown,
    /// Those whose ids Linux has assigned after this one.
    After(u32),
    /// Any process.
    All,
}

/// What a `close` means for the file that a program is writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseKind {
    /// The program has finished the file.
    Last,
    /// The program or a child can still write to the file, through a descriptor or a mapping.
    Duplicate,
    /// Like `Duplicate`, but a signal has ended the child that was writing the file.
    WriterKilled,
    /// A signal has ended the program, and Linux closes its files.
    Killed,
}

/// Inspects the local processes, which can inherit locks through file descriptors.
pub trait ProcessTree: Send + Sync {
    /// Returns the parent of a process, its parent, and so on.
    fn ancestors(&self, process: u32) -> Vec<u32>;

    /// Returns a thread's supplementary groups, or `None` if it does not run as `user` any more.
    fn groups(&self, thread: u32, user: u32) -> Option<Vec<u32>>;

    /// Returns true if a process has a file open, or if that cannot be determined.
    fn has_open(&self, process: u32, inode: InodeNumber) -> bool;

    /// Returns the process id that Linux has assigned last, if that is known.
    fn newest_id(&self) -> Option<u32>;

    /// Returns what a running `close` means for its file, or `None` if that cannot be determined.
    ///
    /// The call may block.
    fn classify_close(&self, close: FileClose) -> Option<CloseKind>;

    /// Returns true if a signal has ended a thread, which is closing its files. This can block.
    fn is_being_killed(&self, _thread: u32) -> bool {
        false
    }

    /// Returns the system call in which a thread waits, or `None` while the thread is running.
    ///
    /// The call may block.
    fn system_call(&self, thread: u32) -> Option<SystemCall>;
}

/// The kind of system call that has caused a request. FUSE does not report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SystemCall {
    /// rename(2), or one of its variants.
    Rename,
    /// ftruncate(2).
    Truncate,
    /// A call that writes to a file, or submits writes.
    Write,
    /// No rename. In a 32-bit program, it can be a truncation or a write.
    Other,
    /// Any call, or none.
    Unknown,
}

impl SystemCall {
    pub(crate) fn may_be_rename(self) -> bool {
        matches!(self, SystemCall::Rename | SystemCall::Unknown)
    }
}

/// The changes that chmod(2), chown(2), truncate(2) or utimensat(2) requests.
///
/// An attribute whose field is `None` stays unchanged.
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

impl AttributeRequest {
    /// Returns true if any program with a writable handle may make this change.
    pub(crate) fn is_open_to_writers(&self) -> bool {
        let is_explicit = |time| matches!(time, Some(NewTime::At(_)));
        let sets_time = is_explicit(self.modified) || is_explicit(self.accessed);
        let sets_permissions = self.mode.or(self.user).or(self.group).is_some();
        let truncates_path = self.size.is_some() && self.handle.is_none();
        !(sets_time || sets_permissions || truncates_path)
    }
}

/// A time that a program sets.
#[derive(Clone, Copy, Debug)]
pub enum NewTime {
    /// The current time.
    Now,
    /// An explicit time.
    At(FileTime),
}

/// Where written bytes come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A system call on a file with these flags of open(2).
    Call(i32),
    /// A dirty page of a memory-mapped file.
    Mapping,
}

/// The result of statfs(2). Byte counts refer to file content, before replication.
#[derive(Clone, Copy, Debug)]
pub struct SpaceUse {
    /// The sum of the used and the free bytes.
    pub total_bytes: u64,
    /// The free bytes.
    pub free_bytes: u64,
    /// The number of files below the quota, or in the cluster.
    pub files: u64,
    /// The number of files that quotas still allow; absent if none limits them.
    pub free_files: Option<u64>,
}

/// Invalidates the kernel's caches.
///
/// The calls may block until other requests have ended, so they run on a worker thread.
///
/// The mount expects the kernel to refresh expired attributes before a cached read, and to drop a
/// file's pages if its size or mtime has changed.
pub trait KernelCache: Send + Sync {
    /// Returns true if a handle that bypasses the cache still allows shared mappings.
    fn can_map_direct_files(&self) -> bool;

    /// Drops the cached attributes of an inode.
    fn drop_attributes(&self, inode: InodeNumber);

    /// Drops the cached bytes and attributes of an inode.
    fn drop_content(&self, inode: InodeNumber);

    /// Drops the cached pages in a range. The kernel writes dirty pages back first.
    fn drop_pages(&self, inode: InodeNumber, span: FileSpan);

    /// Caches one byte of a file, and raises the cached size to include it.
    fn store_byte(&self, inode: InodeNumber, offset: u64, byte: u8);
}
