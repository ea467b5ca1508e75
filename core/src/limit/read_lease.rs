//! The limits of [read leases](crate::lease::read_lease).

use std::time::Duration;

/// How long a holder may use its leases after it has sent a renewal.
pub const READ_LEASE_TERM: Duration = Duration::from_secs(3);
/// How long the leader counts that term. The extra tenth covers clocks that run at different rates.
pub const READ_LEASE_TERM_AT_LEADER: Duration = Duration::from_millis(3300);
/// How long the leader delays its reply to a renewal at most if there are no recalls.
pub const LEASE_RENEWAL_WAIT: Duration = Duration::from_secs(1);
/// The leader sends such replies together, at this interval.
pub const RENEWAL_BATCH_INTERVAL: Duration = Duration::from_millis(250);
/// Number of holders that one user can start at once, as after an election.
pub const HOLDER_STARTS_BURST: u32 = 4096;
/// Beyond that, a user can start one holder in this time. Each start costs a log entry.
pub const HOLDER_START_INTERVAL: Duration = Duration::from_millis(50);

/// A lease that is recalled twice within this time is busy for the same time, and is not granted.
pub const BUSY_LEASE_TIME: Duration = Duration::from_secs(10);
/// A busy lease on content is granted after all once nothing under it has changed for this time.
pub const QUIET_LEASE_TIME: Duration = Duration::from_secs(1);
/// A recall that is acknowledged within this time does not count towards a ban.
pub const PROMPT_ACKNOWLEDGEMENT: Duration = Duration::from_millis(250);
/// A mount gets no leases for a while once its late recalls have taken this long in total.
pub const MOUNT_DELAY_MAX: Duration = Duration::from_secs(5);
/// The same limit for all live mounts of a user. Overlapping delays count once.
pub const USER_DELAY_MAX: Duration = Duration::from_secs(12);
/// A delay is forgotten after this many times its length.
pub const DELAY_MEMORY_FACTOR: u32 = 20;
/// How long a mount or user that has reached its limit gets no leases.
pub const LEASE_BAN_TIME: Duration = Duration::from_secs(120);

/// Maximum number of holders in a cluster. One user can have half of those that others leave free.
pub const LEASE_HOLDERS_MAX: usize = 8 * 1024;
/// Maximum number of concurrent requests that renew sessions, or renew or end leases.
///
/// One user can have half.
pub const LEASE_RENEWALS_MAX: usize = 2 * LEASE_HOLDERS_MAX;
/// Maximum number of such requests that a follower forwards at once. One user can have half.
///
/// They share a connection with Raft, and must leave half of its streams free.
pub const FORWARDED_RENEWALS_MAX: usize = 256;
/// Maximum number of one holder's leases. Beyond it, the leader recalls the oldest.
///
/// A directory usually takes two: one for its content, and one for its name.
pub const HOLDER_LEASES_MAX: usize = 64 * 1024;
/// Maximum number of one user's leases.
pub const USER_LEASES_MAX: usize = 512 * 1024;
/// Maximum number of all leases, and of the leased inodes together with their ancestors.
pub const LEASES_MAX: usize = 1024 * 1024;
/// Maximum number of recalls in a reply. A holder with more pending ones drops all its leases.
pub const LISTED_RECALLS_MAX: usize = 4096;
/// Number of recent invalidations that are remembered. A read that crosses more is not cached.
pub const LEASE_JOURNAL_MAX: usize = 4096;
/// Maximum number of cached items that a holder can announce for one change.
pub const INTENT_ITEMS_MAX: usize = 8 * super::BATCH_CHANGES_MAX;
/// Maximum number of items that the leader records for all running changes of one holder.
pub const HOLDER_INTENT_ITEMS_MAX: usize = 8 * INTENT_ITEMS_MAX;

/// Maximum number of requests that wait for holders. One user can have half.
///
/// They do not count towards [`METADATA_REQUESTS_MAX`](super::METADATA_REQUESTS_MAX).
pub const WAITING_REQUESTS_MAX: usize = 2048;
/// The same limit for one connection, whose other streams must stay free for a holder's requests.
pub const CONNECTION_WAITERS_MAX: usize = 192;
/// The same limit for the smaller connection on which a follower forwards requests.
pub const FORWARDED_WAITERS_MAX: usize = 64;

/// How long the kernel may use a directory's name, or a file's name from a listing.
pub const KERNEL_NAME_TIME: Duration = Duration::from_millis(100);
/// How much later the kernel may expire such a name: two ticks of its slowest clock.
pub const KERNEL_TIMER_SLACK: Duration = Duration::from_millis(20);
/// How long a recall waits for such names if the kernel is not known to have received them.
pub const KERNEL_LEASE_MAX: Duration = Duration::from_millis(700);
/// For this long after its recall, the wait for a directory's name does not count towards a ban.
pub const NAME_EXPIRY_MAX: Duration = KERNEL_LEASE_MAX.saturating_add(PROMPT_ACKNOWLEDGEMENT);
/// How long a holder leases no names of files after a recall had to wait for some.
pub const KERNEL_LEASE_PAUSE: Duration = Duration::from_secs(3);

/// The second miss in a directory with at most this many entries lists it; in a walk, the first.
pub const SMALL_DIRECTORY_ENTRIES: u64 = 256;
/// In a larger directory, this many misses list its next page.
pub const MISSES_PER_PAGE: u32 = 32;
/// Maximum number of entries that one reply lists ahead of a program.
pub const LISTED_AHEAD_MAX: u32 = 1000;
/// A reply gets no further facts once they have this many bytes.
pub const LEASE_FACTS_BYTES_MAX: usize = 384 * 1024;
/// Maximum number of rows that one reply reads to find subdirectories, hard links and ancestors.
pub const LEASE_SEARCH_ROWS_MAX: usize = 8 * 1024;
/// A directory is part of a tree walk for this long after it, or one below it, was listed.
pub const WALK_PAUSE_MAX: Duration = Duration::from_secs(2);

const _: () = {
    assert!(LEASE_FACTS_BYTES_MAX + 2 * super::LIST_PAGE_BYTES_MAX < super::MESSAGE_BYTES_MAX);
    assert!(READ_LEASE_TERM_AT_LEADER.as_millis() * 10 == READ_LEASE_TERM.as_millis() * 11);
    assert!(
        2 * LEASE_RENEWAL_WAIT.as_millis() + KERNEL_LEASE_MAX.as_millis()
            < READ_LEASE_TERM.as_millis(),
        "a healthy holder can always lease names to the kernel"
    );
    assert!(
        KERNEL_NAME_TIME.as_millis() + KERNEL_TIMER_SLACK.as_millis()
            < PROMPT_ACKNOWLEDGEMENT.as_millis(),
        "confirmed kernel leases alone never lead to a ban"
    );
    assert!(READ_LEASE_TERM_AT_LEADER.as_millis() < MOUNT_DELAY_MAX.as_millis());
    assert!(
        4 * INTENT_ITEMS_MAX <= LEASE_JOURNAL_MAX && 4 * INTENT_ITEMS_MAX <= LISTED_RECALLS_MAX,
        "several batches fit, even if each of their items has another lease"
    );
    assert!(HOLDER_LEASES_MAX <= USER_LEASES_MAX && USER_LEASES_MAX < LEASES_MAX);
};
