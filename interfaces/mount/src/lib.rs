//! Mounts a cluster as a directory with FUSE. `docs/reference/mount.md` says what programs can rely
//! on.
//!
//! The [`FileSystem`] has one method for each kernel request. It does not depend on FUSE, so the
//! simulator can call it too. It delegates to `volume`, which talks to the cluster. The modules
//! `dirty`, `state`, `claims` and `lock_table` contain the rules, and do not use the network.
//!
//! A [`Mount`] connects it to Linux: one thread reads the requests of the kernel, and starts a task
//! for each. `volume/supervision.rs` says what happens when a task panics.
//!
//! Every request to the cluster names an inode, or one name in a directory, by id. Under a read
//! lease, the client's cache answers in place of the cluster. Under a delegation, the client's
//! queue does so for changes: see `volume/deferral.rs`.
//!
//! Deliberately absent: full paths. The cluster learns that a file is open only if it is locked or
//! has no name.

mod claim_cache;
mod claims;
mod directory_reads;
mod dirty;
mod error;
mod failed_stores;
mod file_system;
mod handle_table;
mod inode;
mod inode_cache;
mod interface;
mod job;
mod kernel;
mod known_space;
mod limit;
mod lock_table;
mod merge_queue;
mod mount_point;
mod names;
mod operation;
mod ownership;
mod page_records;
mod part_source;
mod past_id;
mod permissions;
mod position;
mod queue_losses;
mod rescue;
mod reserved_ids;
mod session;
mod settings;
mod signal;
mod small_numbers;
mod state;
mod transfer_memory;
mod unverified_files;
mod volume;
mod walk;
mod write_buffer;
mod written_bytes;

pub use dfs_core::wire::metadata::DelegationMode;
pub use error::MountError;
pub use file_system::{DirectoryPage, FileSystem};
pub use interface::{
    AttributeRequest, Attributes, Caller, Entry, FileKind, HandleNumber, InodeNumber, KernelCache,
    LockRequest, NewTime, Opened, ProcessTree, SpaceUse, WriteOrigin,
};
pub use kernel::Mount;
pub use limit::{BLOCK_CACHE_BYTES, CACHE_TIME, INODE_CACHE_BYTES};
pub use rustix::io::Errno;
pub use settings::{MountSettings, NumberWidth};
pub use written_bytes::WrittenBytes;
