//! Limits and times of [journals](crate::journal).

use super::{LEAF_BYTES, SMALL_FILE_BYTES_MAX};
use std::time::Duration;

/// The number of blob numbers in a journal's range. The last one is never used.
pub const JOURNAL_NUMBERS: u64 = 8192;
/// Maximum size of all records of one journal, in bytes. No quota counts them.
pub const JOURNAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Maximum number of one user's journals, including ended ones whose records wait for a backup.
pub const USER_JOURNALS_MAX: u64 = 256;
/// Maximum number of journals that one storage node receives at once.
pub const NODE_JOURNALS_MAX: usize = 128;

/// Maximum number of a file's bytes in one record.
pub const RECORD_DATA_BYTES_MAX: u32 = 256 * 1024;
/// Maximum number of ranges in one record.
pub const RECORD_RANGES_MAX: usize = 64;
/// Maximum size of a record's signed descriptor, in bytes.
pub const DESCRIPTOR_BYTES_MAX: usize = 3584;

/// Maximum number of records on one revision. One log entry replays them all.
pub const UNFOLDED_RECORDS_MAX: u32 = 256;
/// Maximum number of ranges in those records.
pub const UNFOLDED_RANGES_MAX: usize = 2048;
/// Maximum number of a file's bytes in those records. A replay can exceed a quota by about this.
pub const UNFOLDED_BYTES_MAX: u64 = 768 * 1024;

/// How long a mount may take to open its streams after the grant.
pub const JOURNAL_OPENING_TIME: Duration = Duration::from_secs(10);
/// A mount commits the file instead if a record takes longer than this.
pub const RECORD_WAIT_MAX: Duration = Duration::from_millis(500);
/// The leader replays a journal this long after its recall. That loses nothing, so it can be early.
pub const JOURNAL_RETURN_MAX: Duration = Duration::from_secs(2);
/// The leader recalls a journal of this age, so that its records can be deleted.
pub const JOURNAL_AGE_MAX: Duration = Duration::from_secs(60);
/// How long a command that withdraws a right waits for the journals that this closes.
pub const WITHDRAWAL_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the result of a replay is kept for a mount that has not fetched it.
pub const REPLAY_RESULT_KEPT: Duration = Duration::from_secs(3600);

const _: () = assert!(
    UNFOLDED_BYTES_MAX + RECORD_DATA_BYTES_MAX as u64 <= SMALL_FILE_BYTES_MAX as u64,
    "a fold is a small file, and takes one log entry"
);
const _: () = assert!(DESCRIPTOR_BYTES_MAX <= LEAF_BYTES as usize, "a descriptor is one leaf");
const _: () = assert!(
    UNFOLDED_RECORDS_MAX as usize * (DESCRIPTOR_BYTES_MAX + 128) < super::MESSAGE_BYTES_MAX,
    "one reply has the descriptors of a replay"
);
