//! Mounts a cluster as a directory with FUSE. `docs/reference/posix.md` says what programs can rely
//! on.
//!
//! A request passes these modules from top to bottom. Each imports only those below it.
//!
//! | module | owns |
//! |---|---|
//! | `fuse` | the connection to Linux: one thread reads its requests, and starts a task for each |
//! | `file_system` | the [`FileSystem`], with one method for each request, and the root's attributes during an outage |
//! | `volume` | the wiring, the supervision of the background loops, and their timer |
//! | `locks` | the session, claims and fences |
//! | `reading` | reads and read-ahead, and when an inode's cached state is refreshed |
//! | `writing` | dirty ranges, buffers, stores, merges and deferred changes |
//! | `names` | the inodes in memory, listings, and each thread's last lookups |
//! | `kernel` | file handles, and the invalidation of the kernel's caches |
//! | `context` | the settings, and the client with its leases and its queue |
//! | `inode` | one inode's two locks, and the table that finds it by id and by name |
//! | `state` | one inode's state, and the pure functions that decide on it |
//!
//! What concerns one inode is in its `InodeState`: its attributes, its open revision, its pending
//! changes, and what the kernel has cached of it. Any module above may call that type's methods.
//! Its mutex is not reentrant, and is never held across a wait.
//!
//! All tasks run on one thread, so what they do between two waits is atomic. A task holds one
//! inode's write lock at a time. A signal can cancel an operation at any wait. The simulator calls
//! the [`FileSystem`] in place of `fuse`.
//!
//! Every request to the cluster names an inode, or one name in a directory, by id. Under a read
//! lease, the client's cache answers in place of the cluster. Under a delegation, the client's
//! queue does so for changes: see `writing/deferral.rs`.
//!
//! Deliberately absent: full paths. The cluster learns that a file is open only if it is locked or
//! has no name.

// Proving that the futures of requests are `Send` exceeds the default depth.
#![recursion_limit = "256"]

mod context;
mod entry_name;
mod error;
mod file_system;
mod fuse;
mod inode;
mod interface;
mod job;
mod kernel;
mod limit;
mod locks;
mod names;
mod reading;
mod settings;
mod state;
mod volume;
mod writing;

pub use dfs_core::wire::metadata::DelegationMode;
pub use error::MountError;
pub use file_system::{DirectoryPage, FileSystem};
pub use fuse::Mount;
pub use interface::{
    AttributeRequest, Attributes, Caller, CloseKind, Entry, FileClose, FileKind, HandleNumber,
    Heirs, InodeNumber, KernelCache, LockRequest, NewTime, Opened, ProcessTree, SpaceUse,
    SystemCall, WriteOrigin,
};
pub use kernel::OPENS_TARGET;
pub use limit::{BLOCK_CACHE_BYTES, BUFFER_BYTES, CACHE_TIME, INODE_CACHE_BYTES};
pub use rustix::io::Errno;
pub use settings::{MountSettings, NumberWidth};
pub use writing::WrittenBytes;
