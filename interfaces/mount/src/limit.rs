//! The limits of a mount.
//!
//! | memory for | MiB at most |
//! |---|---:|
//! | cached metadata, by default | 56 |
//! | names and replies that the kernel may have | 10 |
//! | cached blocks and locations | 32 |
//! | cached extents of edited files | 28 |
//! | deferred changes | 16 |
//! | merges after scattered writes | 64 |
//! | file data in transit | the setting `buffer_bytes` |
//!
//! Read requests and write-backs each have an eighth of `buffer_bytes`, and at least 8 MiB. The
//! rest is one pool. Streams divide half of it, and dirty bytes may take a third.

use dfs_core::limit::backoff::Backoff;
use dfs_core::limit::{DEFERRED_BYTES_MAX, DEFERRED_CHANGES_MAX};
use dfs_core::wire::metadata::QuotaAmount;
use std::ops::RangeInclusive;
use std::time::Duration;

const MIB: usize = 1024 * 1024;

/// How long attributes and listed names are cached.
pub const CACHE_TIME: Duration = Duration::from_secs(1);
/// Maximum size of a read or write request from the kernel, in bytes.
pub const REQUEST_BYTES_MAX: usize = MIB;
/// Valid sizes of the memory for file data in transit. One stream needs 64 MiB for its full speed.
pub const BUFFER_BYTES: RangeInclusive<u64> = 32 << 20..=64 << 30;
/// Maximum total size of one file's reads in flight, in bytes.
///
/// This keeps an unavailable file from using up the memory for all reads.
pub const FILE_READS_BYTES_MAX: usize = 4 * MIB;
/// Estimated memory for the bookkeeping of one write, in bytes.
pub const WRITE_OVERHEAD_BYTES: usize = 256;
/// Maximum number of dirty ranges in all files. Beyond it, files are stored early.
pub const DIRTY_RANGES_MAX: usize = 128 * 1024;
/// A sequentially written file starts a streaming upload after this many bytes.
pub const STREAM_BYTES_MIN: u64 = 4 * MIB as u64;
/// Minimum size in bytes for which copy_file_range(2) shares the source's data.
///
/// The kernel copies smaller ranges by reading and writing them, which avoids an extra commit and
/// extent.
pub const SHARED_BYTES_MIN: u64 = 64 * 1024;
/// Maximum number of bytes that one copy_file_range(2) call copies.
///
/// It fits the 32-bit count that older kernels expect, and lets the next copy start at a round offset.
pub const COPIED_BYTES_MAX: u32 = (4096 - 64) * MIB as u32;
/// Number of data bytes after which a copy_file_range(2) call that cannot share them returns.
pub const SPARSE_COPY_BYTES_MAX: u64 = 64 * MIB as u64;
/// Maximum number of bytes that such a call reads and writes at once.
pub const SPARSE_READ_BYTES: u64 = MIB as u64;
/// Number of chunks that one transfer has in flight, if its share of the memory allows that.
pub const PARALLEL: usize = 4;
/// Valid totals of the `MetadataMemory`.
pub const INODE_CACHE_BYTES: RangeInclusive<usize> = MIB / 16..=2048 * MIB;
/// Estimated memory of an inode, excluding its names and extended attributes.
pub const INODE_OVERHEAD_BYTES: usize = 1024;
/// Estimated memory for remembering the revision of an evicted file's pages.
pub const PAGE_RECORD_BYTES: usize = 36;
/// Estimated memory of a cached name, excluding its text.
pub const NAME_OVERHEAD_BYTES: usize = 768;
/// Maximum number of processes whose removals are grouped for `undelete` at the same time.
pub const OPERATIONS_MAX: usize = 1024;
/// A process's group of removals ends after this idle time, because its id may have been reused.
pub const OPERATION_IDLE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of threads in the process cache, and in each table of recent requests.
pub const THREADS_MAX: usize = 1024;
/// Linux is assumed not to use up all process ids within this time.
pub const PROCESS_ID_CYCLE_MIN: Duration = Duration::from_secs(10);
/// Maximum number of a process's ancestors that are searched for inherited locks.
pub const ANCESTORS_MAX: usize = 64;
/// Maximum number of lock requests that wait at the leader. Further ones queue locally.
pub const REMOTE_WAITS_MAX: usize = 16;
/// Minimum delay between two requests that wait for the same lock.
pub const LOCK_BACKOFF: Backoff = Backoff::new(5, 500);
/// How long a non-blocking `flock` waits for another machine to unlock a closed file.
pub const FLOCK_RELEASE_TIME: Duration = Duration::from_millis(250);
/// A file's claim is cached after this many unlocks without a pause of [`CLAIM_IDLE_TIME`].
pub const UNLOCKS_BEFORE_CACHING: u32 = 4;
/// A cached claim is returned after this time without a lock or an unlock.
pub const CLAIM_IDLE_TIME: Duration = Duration::from_secs(2);
/// How long a file's claim is not cached after a conflict with another machine.
pub const CLAIM_CONTENTION_TIME: Duration = Duration::from_secs(10);
/// Maximum number of ranges in a cached claim, and of the locks that programs hold under it.
pub const CACHED_LOCKS_MAX: usize = 64;
/// Maximum number of files whose recent locks are counted.
pub const RECENTLY_LOCKED_FILES_MAX: usize = 4096;
/// Delay before a file's locks are sent to the cluster again after a failure.
pub const SETTLE_BACKOFF: Backoff = Backoff::new(200, 10_000);
/// Maximum number of sessions tried for one lock. An idle session may have ended unnoticed.
pub const SESSION_TRIES_MAX: usize = 3;
/// How often the mount asks which of its open files have lost their last name.
pub const OPEN_FILES_CHECK_INTERVAL: Duration = Duration::from_secs(20);
const _: () =
    assert!(2 * OPEN_FILES_CHECK_INTERVAL.as_secs() * 1000 < dfs_core::limit::PURGE_DELAY_MS);
/// Maximum number of a file's former names that the mount remembers.
pub const FORMER_NAMES_MAX: usize = 8;
/// Memory of each Bloom filter: that of forgotten names, and that of unhandled replies.
pub const BLOOM_FILTER_BYTES: usize = MIB;
/// Maximum memory for the names that the kernel may use without a lookup.
pub const CACHED_NAMES_BYTES_MAX: usize = 8 * MIB;
/// Estimated memory of such a name, excluding its text.
pub const CACHED_NAME_OVERHEAD_BYTES: usize = 176;
/// Maximum number of such names of one inode.
pub const CACHED_NAMES_PER_INODE: usize = 4;
/// How long the mount tries to find out which system call a thread is making.
///
/// `/proc` shows that only once the thread sleeps, so a busy machine must first let it run again.
pub const SYSTEM_CALL_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two such tries, while the thread is not waiting for its reply yet.
pub const SYSTEM_CALL_PAUSE: Duration = Duration::from_millis(1);
/// How long a rename may take from using a cached old name until its lookup of the new one.
pub const RENAME_LOOKUP_DELAY_MAX: Duration = Duration::from_secs(5);
/// Maximum number of trees that a mount remembers as listable. It then gives no partial listings.
pub const LISTABLE_TREES_MAX: usize = 64 * 1024;
/// How long the kernel may cache a file's attributes.
pub const KERNEL_ATTRIBUTES_TIME: Duration = Duration::from_millis(100);
/// The machine was paused if its date has advanced this much more than its running time.
pub const PAUSE_MIN: Duration = Duration::from_millis(250);
/// A file is contended if another machine changed it, and several threads used it, in this time.
pub const CONTENTION_TIME: Duration = Duration::from_secs(10);
/// How long the mount busy-polls for the next request after a lookup or a `getxattr`.
pub const POLLING_TIME: Duration = Duration::from_micros(50);
/// After a poll that found no request, the mount skips this many polls.
pub const POLLING_PAUSE_REQUESTS: u32 = 16;
/// Memory for the blocks of recent short reads and writes, in bytes.
pub const BLOCK_CACHE_BYTES: usize = 24 * MIB;
/// Memory for the locations of chunks, in bytes.
pub const LOCATION_CACHE_BYTES: usize = 8 * MIB;
/// Number of a directory's files that are located or prefetched ahead of a read.
pub const PREFETCH_WINDOW_FILES: usize = 64;
/// Number of directories in which reads are counted, to decide on prefetches.
pub const READ_DIRECTORIES_MAX: usize = 256;
/// Each open file adds this much to the pause between two rounds of a background loop.
pub const ROUND_PAUSE_PER_FILE: Duration = Duration::from_micros(100);
/// Maximum number of concurrent extent merges. Each has up to eight chunks in memory.
pub const MERGES_MAX: usize = 2;
/// Maximum number of queued merges. A file that does not fit waits for its next commit.
pub const MERGES_WAITING_MAX: usize = 16 * 1024;
/// A merge is abandoned after this many failures.
pub const MERGE_TRIES_MAX: u32 = 6;
/// Delay before a failed merge is retried: 5 s at first, a minute at most.
pub const MERGE_BACKOFF: Backoff = Backoff::new(5_000, 60_000);
/// How long a stopping mount waits for its merges.
pub const MERGES_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a failed mount waits for the kernel to write back dirty mapped pages.
pub const MAPPINGS_WAIT_MAX: Duration = Duration::from_secs(10);
/// Total page size of directory listings, in entries. All open directories share it.
pub const LISTED_ENTRIES_MAX: usize = 8 * 1024;
/// Maximum memory for recently listed names, in bytes.
///
/// A listing can resume after such a name even if it was removed.
pub const RECENT_POSITIONS_BYTES_MAX: usize = 4 << 20;
/// A file is stored once this many bytes were written to its temporary file.
pub const SPILLED_BYTES_MAX: u64 = 1024 * MIB as u64;
/// Changes are stored after this time, even if the file stays open.
pub const STORE_DELAY: Duration = Duration::from_secs(5);
/// How often the mtimes of files with unstored writes are advanced in the cluster.
///
/// Writes that are stored within this time cause no such request.
pub const TOUCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a mount that stops tries to report its last closed files.
pub const LAST_REPORT_WAIT: Duration = Duration::from_secs(2);
/// The shortest time between two reports of closed files.
pub const OPEN_FILE_REPORT_PAUSE: Duration = Duration::from_millis(10);
/// How long a write-back is postponed if it would interrupt a fast sequential writer or an append.
pub const STORE_POSTPONEMENT: Duration = Duration::from_secs(1);
/// A stream counts as fast if it writes this many bytes per [`STORE_POSTPONEMENT`].
pub const FAST_BYTES_MIN: u64 = 4 * MIB as u64;
/// Maximum time for which a fast sequential writer's write-back is postponed.
pub const FAST_STEP_MAX: Duration = Duration::from_secs(30);
/// Maximum time for which a file's writes wait, after a removal had to store the earlier ones.
pub const WRITE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Delay before a failed write-back is retried.
pub const STORE_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// Changes of this age never overwrite another client's. It allows for a store during an election.
pub const LATE_CHANGE_AGE: Duration = STORE_DELAY.saturating_mul(3);
/// Changes are dropped if their write-backs have failed for this long.
pub const KEPT_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// Maximum number of closed files that await a write-back retry. Beyond it, failed writes are lost.
pub const KEPT_FILES_MAX: usize = 1024;
/// Maximum number of files whose next `fsync` must report lost changes.
///
/// Beyond it, the oldest file is forgotten.
pub const UNREPORTED_LOSSES_MAX: usize = 64 * 1024;
/// Maximum number of directories whose dropped changes `fsync` must still report.
///
/// Further ones count as changes in the mounted directory.
pub const UNREPORTED_DIRECTORIES_MAX: usize = 4096;
/// How long the mount tries to record an event about a stopped queue.
pub const STOP_REPORT_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long writes fail after the cluster reported that its metadata is full.
///
/// The failed write-back is retried within this time, which renews or clears the condition.
pub const METADATA_FULL_TIME: Duration = Duration::from_secs(30);
/// A quota with less free space than this counts as nearly full.
///
/// The mount adds up the pending changes of all files under such quotas.
pub const SCARCE_SPACE: QuotaAmount = QuotaAmount { bytes: 1024 * MIB as u64, files: 1024 };
/// Changes are deferred only while this much is free: twice what the queue can hold.
pub const AMPLE_SPACE: QuotaAmount =
    QuotaAmount { bytes: 2 * DEFERRED_BYTES_MAX, files: 2 * DEFERRED_CHANGES_MAX as u64 };
/// Reserved inode ids are not used after this time. The cluster may have expired them.
pub const RESERVED_IDS_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum number of files whose space from fallocate(2) is remembered.
pub const ALLOCATIONS_MAX: usize = 4096;
/// How long a write waits to learn the free space. After a timeout, it is accepted.
pub const SPACE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of open files that are refreshed or stored concurrently for one call.
pub const UPDATED_FILES_MAX: usize = 16;
/// Maximum number of open files for which one periodic check asks for a lease.
pub const REGAINED_LEASES_MAX: usize = 64;

/// Maximum number of inode id ranges reserved for snapshots. Beyond it, unused ones are forgotten.
pub const SERIES_MAX: usize = 64 * 1024;

/// How the memory for cached metadata is divided.
pub struct MetadataMemory {
    /// For names and attributes under leases: about 350 bytes for each file.
    pub lease_bytes: usize,
    /// For the revisions of the kernel's pages.
    pub page_record_bytes: usize,
    /// For idle inodes. They are large, and a lease restores them without a request.
    pub inode_bytes: usize,
}

impl MetadataMemory {
    pub fn divide(total_bytes: usize, uses_leases: bool) -> MetadataMemory {
        let lease_bytes = if uses_leases { total_bytes / 3 * 2 } else { 0 };
        let page_record_bytes = total_bytes / 12;

        // Exceed a tiny total, because an inode must survive from its lookup until its use.
        let inode_bytes = (total_bytes - lease_bytes - page_record_bytes).max(total_bytes.min(MIB));
        MetadataMemory { lease_bytes, page_record_bytes, inode_bytes }
    }
}

/// A file gets a journal after this many small syncs within a second.
pub const JOURNAL_SYNCS_MIN: u32 = 8;
/// The records of a journal are folded this often.
pub const FOLD_INTERVAL: Duration = Duration::from_secs(1);
/// A journal is returned after this long without a sync.
pub const JOURNAL_IDLE_TIME: Duration = Duration::from_secs(3);
/// A file asks for no journal for this long after one was declined, recalled or broken.
pub const JOURNAL_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of a mount's journals.
pub const JOURNALS_MAX: usize = 32;
