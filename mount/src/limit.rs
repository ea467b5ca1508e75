//! The limits of a mount. Together they keep its memory below 256 MiB.

use std::time::Duration;

const MIB: usize = 1024 * 1024;

/// For how long attributes and listed names are used without asking the cluster.
pub const CACHE_TIME: Duration = Duration::from_secs(1);
/// Maximum size of a read or write of the kernel, in bytes.
pub const REQUEST_BYTES_MAX: usize = MIB;
/// Bytes of all reads that are being served. The same again for writes.
pub const REQUESTS_BYTES_MAX: usize = 8 * MIB;
/// Written bytes in memory. Further ones go to temporary files.
pub const DIRTY_BYTES_MAX: usize = 24 * MIB;
/// The memory of a write besides its bytes.
pub const WRITE_OVERHEAD_BYTES: usize = 256;
/// Separate changed ranges of all files. Beyond this, files are stored before they are closed.
pub const DIRTY_RANGES_MAX: usize = 128 * 1024;
/// A file that is written in order starts its upload at this size, in bytes.
pub const STREAM_BYTES_MIN: u64 = 4 * MIB as u64;
/// Files that are uploaded while they are written.
pub const STREAMS_MAX: usize = 2;
/// Chunks that one transfer moves at once. It has two more in memory.
pub const PARALLEL: usize = 3;
/// Bytes in memory of all uploads that `fsync` and `close` have started.
pub const STORING_BYTES_MAX: usize = 24 * MIB;
/// Bytes that are read ahead for all files.
pub const READ_AHEAD_BYTES_MAX: usize = 44 * MIB;
/// The memory of the files and directories that the kernel knows. Beyond this, it is asked to forget some.
pub const INODES_BYTES_MAX: usize = 32 * MIB;
/// The memory of a file or directory besides its names and its extended attributes.
pub const INODE_OVERHEAD_BYTES: usize = 1024;
/// The memory of one name of an inode besides its text.
pub const NAME_OVERHEAD_BYTES: usize = 768;
/// Processes whose removals are grouped into operations. Beyond this, the operation that was idle longest ends.
pub const OPERATIONS_MAX: usize = 1024;
/// An operation ends after this time without a removal, because another process may have its process id by then.
pub const OPERATION_IDLE_MAX: Duration = Duration::from_secs(60);
/// Threads whose process ids are cached.
pub const THREADS_MAX: usize = 1024;
/// Extents of all open files that stay in memory.
pub const CACHED_EXTENTS_MAX: u64 = 64 * 1024;
/// Entries that all open directories request at once.
pub const LISTED_ENTRIES_MAX: usize = 8 * 1024;
/// Bytes that are written to one temporary file before they are stored.
pub const SPILLED_BYTES_MAX: u64 = 1024 * MIB as u64;
/// Changes are stored after this time, also if the file stays open.
pub const PENDING_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// A new content that gets this many bytes in that time can wait longer. So a long copy is not published in parts.
pub const PROGRESS_BYTES: u64 = 64 * MIB as u64;

const _: () = assert!(PENDING_TIME_MAX.as_secs() * 1000 < dfs_core::limit::DISPLACED_KEPT_MS, "drafts do not expire");
