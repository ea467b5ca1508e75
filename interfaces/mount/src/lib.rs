//! Mounts a cluster as a directory with FUSE. `docs/reference/mount.md` says what programs can rely
//! on.
//!
//! A request passes these modules from top to bottom. Each imports only those below it.
//!
//! | module | owns |
//! |---|---|
//! | `fuse` | the connection to Linux: one thread reads its requests, and starts a task for each |
//! | `file_system` | the [`FileSystem`], with one method for each request; the simulator calls it too |
//! | `volume` | the wiring, the supervision of the background loops, and their timer |
//! | `locks` | the session, claims and fences |
//! | `reading` | open revisions, extents and read-ahead |
//! | `writing` | dirty ranges, buffers, stores, merges and deferred changes |
//! | `names` | the inodes in memory, lookups, listings and attributes |
//! | `kernel` | file handles, and what the kernel may still have cached |
//! | `context` | the settings, and the client with its leases and its queue |
//! | `inode` | one inode's two locks, and the table that finds it by id and by name |
//! | `state` | one inode's state, and the pure functions that decide on it |
//!
//! All tasks run on one thread, so what they do between two waits is atomic. A task locks one inode
//! at a time. A signal can cancel an operation at any wait.
//!
//! Every request to the cluster names an inode, or one name in a directory, by id. Under a read
//! lease, the client's cache answers in place of the cluster. Under a delegation, the client's
//! queue does so for changes: see `writing/deferral.rs`.
//!
//! Deliberately absent: full paths. The cluster learns that a file is open only if it is locked or
//! has no name.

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
    AttributeRequest, Attributes, Caller, Entry, FileKind, HandleNumber, InodeNumber, KernelCache,
    LockRequest, NewTime, Opened, ProcessTree, SpaceUse, WriteOrigin,
};
pub use limit::{BLOCK_CACHE_BYTES, CACHE_TIME, INODE_CACHE_BYTES};
pub use rustix::io::Errno;
pub use settings::{MountSettings, NumberWidth};
pub use writing::WrittenBytes;
