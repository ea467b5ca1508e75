//! The options of a mount.

use dfs_client::FileName;
use std::path::PathBuf;
use std::time::Duration;

/// The options of a mount.
#[derive(Clone, Debug)]
pub struct MountSettings {
    /// What `mount` and `df` show as the device.
    pub source: String,
    /// The directory of the cluster to mount; absent for its root.
    pub prefix: Option<FileName>,
    /// If true, all changes fail with `EROFS`.
    pub is_read_only: bool,
    /// If true, other users can use the mount, as far as permissions allow.
    pub allows_others: bool,
    /// If true, all files seem to belong to the user of this process, and only grants decide what is allowed. Otherwise the kernel
    /// also enforces owners, modes and access control lists.
    pub is_personal: bool,
    /// Tells operators whose locks those of this mount are, such as its host and its mount point.
    pub label: String,
    /// If true, a file that is created with `O_EXCL` is stored with its first content, like any other. If another client has
    /// created it too, only its `close` fails.
    pub defers_exclusive_creates: bool,
    /// If true, programs cannot be started from the mount.
    pub refuses_programs: bool,
    /// The directory for written bytes that do not fit in memory.
    pub temporary_directory: PathBuf,
    /// The memory for files and directories that are not in use, in bytes.
    pub inode_cache_bytes: usize,
    /// For how long a change is retried while other clients change the same file first.
    pub timeout: Duration,
}
