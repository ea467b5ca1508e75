//! The limits of a mount. Together they keep its memory below 256 MiB.

use dfs_core::backoff::Backoff;
use dfs_core::wire::metadata::QuotaAmount;
use std::ops::RangeInclusive;
use std::time::Duration;

const MIB: usize = 1024 * 1024;

/// For how long attributes and listed names are used without asking the cluster.
pub const CACHE_TIME: Duration = Duration::from_secs(1);
/// Maximum size of a read or write of the kernel, in bytes.
pub const REQUEST_BYTES_MAX: usize = MIB;
/// Bytes of all reads that are being served. The same again for writes; further ones wait in temporary files.
pub const REQUESTS_BYTES_MAX: usize = 8 * MIB;
/// Bytes of the reads of one file that are being served. So a file that cannot be read leaves memory to others.
pub const FILE_READS_BYTES_MAX: usize = REQUESTS_BYTES_MAX / 2;
/// Written bytes in memory. Further ones go to temporary files.
pub const DIRTY_BYTES_MAX: usize = 24 * MIB;
/// The memory of a write besides its bytes.
pub const WRITE_OVERHEAD_BYTES: usize = 256;
/// Separate changed ranges of all files. Beyond this, files are stored before they are closed.
pub const DIRTY_RANGES_MAX: usize = 128 * 1024;
/// A file that is written in order starts its upload at this size, in bytes.
pub const STREAM_BYTES_MIN: u64 = 4 * MIB as u64;
/// The kernel copies fewer bytes than this itself. They share one commit with other writes, and need no extent of their own.
pub const SHARED_BYTES_MIN: u64 = 64 * 1024;
/// Maximum size of one copy, in bytes. The reply to the kernel has 32 bits, and the next copy starts at a round offset.
pub const COPIED_BYTES_MAX: u32 = (4096 - 64) * MIB as u32;
/// Chunks that one transfer moves at once.
pub const PARALLEL: usize = 3;
/// Chunks that a long sequential read or write moves at once. It uses the first of these numbers for which there is memory.
pub const PARALLEL_IN_ORDER: [usize; 2] = [PARALLEL + 1, PARALLEL];
/// Chunks in memory of the files that are uploaded while they are written.
pub const STREAM_CHUNKS_MAX: usize = chunks_in_memory(PARALLEL_IN_ORDER[0]) + chunks_in_memory(PARALLEL_IN_ORDER[1]);
/// Bytes in memory of all other uploads. While one is stalled, the rest is enough for another that moves one chunk at a time.
pub const STORING_BYTES_MAX: usize =
    (chunks_in_memory(PARALLEL) + chunks_in_memory(1)) * dfs_core::limit::CHUNK_BYTES_DEFAULT as usize;
/// Bytes that are read ahead for all files.
pub const READ_AHEAD_BYTES_MAX: usize = 44 * MIB;
/// The memory of cached files and directories that are not in use. The sum of 256 MiB allows for 32 MiB.
pub const INODE_CACHE_BYTES: RangeInclusive<usize> = MIB / 16..=2048 * MIB;
/// The memory of a file or directory besides its names and its extended attributes.
pub const INODE_OVERHEAD_BYTES: usize = 1024;
/// The memory of one name of an inode besides its text.
pub const NAME_OVERHEAD_BYTES: usize = 768;
/// Processes whose removals are grouped into operations. Beyond this, the operation that was idle longest ends.
pub const OPERATIONS_MAX: usize = 1024;
/// An operation ends after this time without a removal, because another process may have its process id by then.
pub const OPERATION_IDLE_MAX: Duration = Duration::from_secs(60);
/// Threads whose process ids are cached, and threads whose walks through directories are tracked.
pub const THREADS_MAX: usize = 1024;
/// Generations of processes through which an inherited lock is traced.
pub const ANCESTORS_MAX: usize = 64;
/// Requests for locks of other machines that wait at the leader. Further ones take turns.
pub const REMOTE_WAITS_MAX: usize = 16;
/// The time between two such requests for one lock, at least.
pub const LOCK_BACKOFF: Backoff = Backoff::new(5, 500);
/// For how long an `flock` that must not wait gives another machine to release the lock of a closed file.
pub const FLOCK_RELEASE_TIME: Duration = Duration::from_millis(250);
/// The pauses after a claim could not be sent.
pub const SETTLE_BACKOFF: Backoff = Backoff::new(200, 10_000);
/// Sessions in which one lock is tried. The first one may have ended while it was idle.
pub const SESSION_TRIES_MAX: usize = 3;
/// How often the mount asks which of its open files have lost their last name.
pub const OPEN_FILES_CHECK_INTERVAL: Duration = Duration::from_secs(20);
const _: () = assert!(2 * OPEN_FILES_CHECK_INTERVAL.as_secs() * 1000 < dfs_core::limit::PURGE_DELAY_MS);
/// A thread that removes one file after the other gets a listing of the next names after this many removals. Until as
/// many more, it gets another one only if the last one has expired.
pub const REMOVALS_PER_LISTING: usize = 32;
/// Entries of that listing.
pub const LISTED_AHEAD_ENTRIES: u32 = 256;
/// For how long the mount polls for the next request after a lookup or a read of an extended attribute.
pub const POLLING_TIME: Duration = Duration::from_micros(50);
/// After a poll that found no request, the mount skips this many polls.
pub const POLLING_PAUSE_REQUESTS: u32 = 16;
/// Files whose locations are kept from their lookup until their reads.
pub const LOCATED_FILES_MAX: usize = 256;
/// How much longer the pause between two rounds over all open files is for each of them.
pub const ROUND_PAUSE_PER_FILE: Duration = Duration::from_micros(100);
/// Extents of all open files that stay in memory.
pub const CACHED_EXTENTS_MAX: usize = 64 * 1024;
/// Files that are merged at once. Each merge has up to eight chunks in memory.
pub const MERGES_MAX: usize = 2;
/// Files that wait for a merge. Further ones have to wait for their next commit.
pub const MERGES_WAITING_MAX: usize = 16 * 1024;
/// A merge is given up when it has failed this often.
pub const MERGE_TRIES_MAX: u32 = 6;
/// Waits between these tries: 5 s at first, a minute at most.
pub const MERGE_BACKOFF: Backoff = Backoff::new(5_000, 60_000);
/// For how long a mount that ends waits for its merges.
pub const MERGES_WAIT_MAX: Duration = Duration::from_secs(10);
/// For how long a failed mount waits for the kernel to write the changed pages of mappings.
pub const MAPPINGS_WAIT_MAX: Duration = Duration::from_secs(10);
/// Entries that all open directories request at once.
pub const LISTED_ENTRIES_MAX: usize = 8 * 1024;
/// The names that were listed last, in bytes. A listing can continue after one of them even if it is gone.
pub const RECENT_POSITIONS_BYTES_MAX: usize = 4 << 20;
/// Bytes that are written to one temporary file before they are stored.
pub const SPILLED_BYTES_MAX: u64 = 1024 * MIB as u64;
/// Changes are stored after this time, also if the file stays open.
pub const STORE_DELAY: Duration = Duration::from_secs(5);
/// How much later a store begins if it would interrupt a fast stream or an append.
pub const STORE_POSTPONEMENT: Duration = Duration::from_secs(1);
/// A stream is fast if it writes this many bytes in that time.
pub const FAST_BYTES_MIN: u64 = 4 * MIB as u64;
/// A fast stream is stored after this time.
pub const FAST_STEP_MAX: Duration = Duration::from_secs(30);
/// Waits between the tries to store the changes of a file.
pub const STORE_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// Changes are dropped if their stores have failed for this long.
pub const KEPT_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// Closed files whose changes wait for a retry. Beyond this, a failed retry drops them.
pub const KEPT_FILES_MAX: usize = 1024;
/// Files that have lost changes, and whose next `fsync` has to report that. Beyond this, the oldest file is forgotten.
pub const UNREPORTED_LOSSES_MAX: usize = 64 * 1024;
/// For how long writes fail after the metadata was full. A retry renews or ends that within this time.
pub const METADATA_FULL_TIME: Duration = Duration::from_secs(30);
/// How often a running upload checks whether the cluster is full.
pub const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A quota with less room than this counts as nearly full. All files in such quotas are counted together.
pub const SCARCE_SPACE: QuotaAmount = QuotaAmount { bytes: 1024 * MIB as u64, files: 1024 };
/// For how long a write waits for the cluster to report its room. After that, the write is accepted.
pub const SPACE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Changed open files that are brought up to date at the same time.
pub const UPDATED_FILES_MAX: usize = 16;

/// Series of inode numbers for snapshots. Beyond this, the mount forgets the series in which it has no inode.
pub const SERIES_MAX: usize = 64 * 1024;

/// Returns the number of chunks in the memory of a transfer that moves `parallel` chunks at once.
pub const fn chunks_in_memory(parallel: usize) -> usize {
    parallel + 2
}
