//! The options of a mount.

use dfs_client::FileName;
use dfs_core::wire::metadata::DelegationMode;
use std::path::PathBuf;
use std::time::Duration;

/// The options of a mount.
#[derive(Clone, Debug)]
pub struct MountSettings {
    /// The device name that `mount` and `df` show.
    pub source: String,
    /// The directory of the cluster to mount; absent for its root.
    pub prefix: Option<FileName>,
    /// If true, all changes fail with `EROFS`.
    pub is_read_only: bool,
    /// If true, other users can use the mount, as far as permissions allow.
    pub allows_others: bool,
    /// If true, all files appear to belong to the mount's user, and only grants control access.
    ///
    /// Otherwise the kernel also enforces owners, modes and access control lists.
    pub is_personal: bool,
    /// Identifies the mount in lists of locks, for example by its host and mount point.
    pub label: String,
    /// Which changes the mount defers in delegated directories; absent to ask for no delegations.
    pub delegations: Option<DelegationMode>,
    /// Where the files of a stopped queue or of a failed retry are saved; absent to drop them.
    ///
    /// Each rescue creates a private subdirectory. It must not be below the mount point.
    pub rescue_directory: Option<PathBuf>,
    /// If true, the kernel treats each file as if it was opened with `O_SYNC`.
    pub is_synchronous: bool,
    /// If true, programs cannot be started from the mount.
    pub refuses_programs: bool,
    /// If true, programs cannot create `.snapshots` in the root, which would prevent snapshots.
    pub reserves_snapshots_name: bool,
    /// The size of inode numbers and of positions in directories.
    pub number_width: NumberWidth,
    /// The directory for written bytes that do not fit in memory.
    pub temporary_directory: PathBuf,
    /// The memory for cached names and attributes, in bytes.
    pub inode_cache_bytes: usize,
    /// The memory for file data in transit, in bytes. It must be in [`crate::BUFFER_BYTES`].
    pub buffer_bytes: usize,
    /// The memory for cached blocks of files, in bytes.
    pub block_cache_bytes: usize,
    /// If true, the mount caches metadata under read leases, as far as the cluster grants them.
    pub uses_leases: bool,
    /// How long a commit is retried when it conflicts with other clients' changes.
    pub timeout: Duration,
}

/// The size of the inode numbers and the directory positions that programs see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberWidth {
    /// For 32-bit programs without large-file support. The numbers can differ between mounts.
    Bits32,
    /// The numbers are the same in every mount.
    Bits64,
}
