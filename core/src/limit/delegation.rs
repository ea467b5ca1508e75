//! Limits and times of [delegations](crate::lease::delegation), and of the changes that mounts defer.

use super::READ_LEASE_TERM_AT_LEADER;
use std::time::Duration;

/// A mount asks for delegations after this many changes without a [rest](BURST_REST).
pub const BURST_CHANGES: u32 = 16;
/// A mount returns its delegation after this long without a change.
pub const BURST_REST: Duration = Duration::from_secs(1);

/// The leader revokes a delegation this long after its recall.
pub const DELEGATION_RETURN_MAX: Duration = Duration::from_secs(5);
/// The same for a mount that writes back, which has more to store.
pub const WRITE_BACK_RETURN_MAX: Duration = Duration::from_secs(25);
/// A delegation that is returned within this time does not count towards a ban.
pub const PROMPT_RETURN: Duration = Duration::from_secs(2);
/// At most this much of one wait counts towards a ban, so that a single crash bans nobody.
pub const CHARGED_RETURN_MAX: Duration = Duration::from_secs(4);
/// A directory is not delegated for this long after somebody had to wait for it.
pub const DIRECTORY_BAR_TIME: Duration = Duration::from_secs(10);
/// The same for a whole tree. It only has to last until the waiting request has run again.
pub const TREE_BAR_TIME: Duration = Duration::from_secs(2);
/// How long a leader keeps a revoked delegation, under which its mount may still store changes.
pub const REVOKED_DELEGATION_KEPT: Duration = Duration::from_secs(3600);
/// No delegation is granted while the storage nodes have space for fewer bytes of files.
pub const AMPLE_SPACE_BYTES: u64 = 64 * DEFERRED_BYTES_MAX;

/// Maximum number of directories in one delegation. One log entry releases all of them.
pub const DELEGATED_DIRECTORIES_MAX: usize = 1024;
/// Maximum number of directories that one batch asks for.
pub const REQUESTED_DIRECTORIES_MAX: usize = 16;
/// Maximum number of changes in one log entry.
pub const BATCH_CHANGES_MAX: usize = 128;
/// A batch applies no further change once it has written this many rows.
pub const BATCH_ROWS_MAX: usize = 8 * 1024;
/// A batch applies no further change once its results have this many bytes.
pub const BATCH_RESULTS_BYTES_MAX: usize = 128 * 1024;

/// Maximum number of delegations, including revoked ones.
pub const DELEGATIONS_MAX: u32 = 1024;
/// The same for one user.
pub const USER_DELEGATIONS_MAX: usize = 256;
/// Maximum number of delegations in one page of their listing.
pub const DELEGATIONS_PAGE_MAX: usize = 128;
/// Maximum number of one delegation's directories, together with their ancestors.
pub const INDEXED_DIRECTORIES_MAX: u32 = 4096;
/// Maximum number of names that a revoked delegation records. One log entry deletes all of them.
pub const USED_NAMES_MAX: u32 = 8192;
/// A directory with this many revoked delegations is not delegated, because each records its names.
pub const DIRECTORY_REVOCATIONS_MAX: usize = 16;
/// A directory is delegated only while each quota above it has this many bytes left.
pub const DELEGATION_FREE_BYTES_MIN: u64 = 32 * 1024 * 1024;
/// The same for the number of files.
pub const DELEGATION_FREE_FILES_MIN: u64 = 1024;
/// Maximum length of the reason in the event about a stopped queue, in characters.
pub const STOP_REASON_CHARS_MAX: usize = 256;

/// How long a mount that writes back collects changes for one log entry.
pub const WRITE_BACK_DELAY: Duration = Duration::from_millis(20);
/// How long the creation of a file otherwise waits for its `close`.
pub const CREATION_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of deferred changes in one mount, after folding.
pub const DEFERRED_CHANGES_MAX: usize = 512;
/// Maximum size of the content of one mount's deferred changes, in bytes.
pub const DEFERRED_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// A mount queues at most as much for upload as its link has lately carried in this time.
pub const QUEUE_DRAIN_TIME: Duration = Duration::from_secs(2);
/// It may always queue this many bytes for upload. They take a second at 1 Mbit/s.
pub const QUEUED_UPLOAD_BYTES_MIN: u64 = 128 * 1024;
/// A stopped write-back queue resumes this long after the first call that has reported the stop.
pub const STOP_AFTER_REPORT: Duration = Duration::from_secs(5);

const _: () = assert!(
    DELEGATION_FREE_BYTES_MIN >= 2 * DEFERRED_BYTES_MAX
        && DELEGATION_FREE_FILES_MIN >= 2 * DEFERRED_CHANGES_MAX as u64,
    "a quota has space for the batch in flight, and for a full queue behind it"
);
const _: () = assert!(
    READ_LEASE_TERM_AT_LEADER.as_millis() < DELEGATION_RETURN_MAX.as_millis(),
    "a holder that hears nothing stops deferring before its delegation is revoked"
);
const _: () = assert!(
    2 * QUEUE_DRAIN_TIME.as_millis() < DELEGATION_RETURN_MAX.as_millis(),
    "a full queue is stored before its delegation is revoked, even at half the speed"
);
const _: () = assert!(CHARGED_RETURN_MAX.as_millis() < super::MOUNT_DELAY_MAX.as_millis());
const _: () = assert!(
    2 * WRITE_BACK_RETURN_MAX.as_millis() < super::METADATA_WORK_MS as u128,
    "one attempt of a request outlasts a revocation"
);
