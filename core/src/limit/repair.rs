//! The limits and time-outs of repair, and of the detection of failed storage nodes.

/// Maximum number of receipts or chunk groups that repair reads from the state at once.
pub const REPAIR_PAGE_MAX: usize = 256;
/// Maximum number of groups whose replicas one request counts.
pub const COUNTED_GROUPS_MAX: usize = 64;
/// Maximum number of file names that are reported for one under-replicated blob.
pub const NAMES_PER_CONTENT_MAX: usize = 8;
/// Maximum number of blobs that the list of under-replicated files covers.
pub const DEGRADED_BLOBS_MAX: usize = 64;
/// Maximum number of files that are named as the reason why a drain waits.
pub const DRAIN_FILES_NAMED_MAX: usize = 20;

/// Maximum number of groups in the leader's repair backlog.
///
/// The next scan finds the groups that did not fit.
pub const REPAIR_BACKLOG_MAX: usize = 16_384;
/// Maximum number of groups in the repair backlog that only need verification.
///
/// The rest of the backlog is reserved for groups with missing replicas.
pub const REPAIR_BACKLOG_VERIFIES_MAX: usize = REPAIR_BACKLOG_MAX / 2;
/// Number of groups with unreadable chunks that the repair backlog never evicts.
pub const REPAIR_BACKLOG_UNREADABLE_MIN: usize = DEGRADED_BLOBS_MAX;

/// If two health checks are further apart than this, the leader assumes that it was paused itself.
///
/// It may have missed heartbeats, so the gap does not count as the nodes' silence. If the setting
/// `suspect_after_ms` is shorter, it applies instead.
pub const LEADER_HELD_UP_MS: u64 = 5_000;
/// Lower bound for the gap between health checks that the leader treats as its own pause.
///
/// It must exceed the regular interval of one second between health checks.
pub const LEADER_HELD_UP_MIN_MS: u64 = 2_000;

/// Pause between scans of the indexes of groups that may lack replicas, in milliseconds.
pub const SWEEP_PAUSE_MS: u64 = 10_000;
/// Pause between two pages of the audit, in milliseconds.
///
/// The audit scans all groups to find missing index entries. With pages of [`REPAIR_PAGE_MAX`]
/// groups, auditing 10 million chunks in full groups takes about 3.5 hours.
pub const AUDIT_PAUSE_MS: u64 = 5_000;

/// Number of groups in one page of a recount of the census. Part of the format.
pub const CENSUS_PAGE_GROUPS: usize = 512;
/// Maximum number of groups that one request reads to find the chunks at risk.
pub const ASSESSED_GROUPS_MAX: usize = 2048;

/// Maximum number of replicas that repair creates at once in the whole cluster.
pub const REPAIR_COPIES_MAX: usize = 4096;
/// Maximum number of chunks in one order.
pub const ORDER_CHUNKS_MAX: usize = 256;
/// Maximum total size of the chunks in one order, in bytes. A larger chunk gets its own order.
pub const ORDER_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum number of chunks in one node's unfinished repair orders.
///
/// The limit applies separately to sending, receiving and verifying replicas. With two full orders,
/// a node can work on one while the receipt of the other is logged.
pub const REPAIR_COPIES_PER_NODE_MAX: usize = 2 * ORDER_CHUNKS_MAX;
/// A host with clients gets no routine work while its unfinished orders have this many chunks.
pub const REPAIR_COPIES_PER_THROTTLED_HOST_MAX: usize = 2 * ORDER_CHUNKS_MAX;
/// Maximum total size of one node's unfinished repair orders, in bytes.
///
/// The limit applies separately to sending, receiving and verifying replicas. One transfer and a
/// few verifications are always allowed.
pub const REPAIR_BYTES_PER_NODE_MAX: u64 = 64 * 1024 * 1024;
/// Number of pending verifications that a node may always have, whatever their size.
pub const REPAIR_VERIFIES_PER_NODE_MIN: usize = 8;

/// Time after which a storage node abandons an order that it has not started.
pub const ORDER_WITHIN_MS: u64 = 60_000;
/// Time that the leader waits for a repair order's result before planning it again.
///
/// Heartbeats renew the lease while the transfer is running.
pub const ORDER_LEASE_MS: u64 = 75_000;
/// Time after which an unanswered repair order is sent again, in case it was lost.
pub const ORDER_HAND_OUT_AGAIN_MS: u64 = 10_000;
/// Maximum number of times that the leader sends the same repair order.
pub const ORDER_HAND_OUTS_MAX: u32 = 3;
/// Time for which repair avoids a node for a chunk that it failed to store or read.
pub const ORDER_AVOID_MS: u64 = 60_000;

/// Pause after the first failed attempt to salvage a chunk from damaged replicas, in milliseconds.
///
/// It exceeds [`ORDER_AVOID_MS`], so that the next attempt can use all nodes.
pub const SALVAGE_PAUSE_MIN_MS: u64 = 2 * 60 * 1000;
/// Longest pause between attempts to salvage a chunk, in milliseconds.
pub const SALVAGE_PAUSE_MAX_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of chunks with a running or failed salvage. Further chunks have to wait.
pub const SALVAGES_TRACKED_MAX: usize = REPAIR_BACKLOG_MAX * super::CHUNKS_PER_GROUP as usize;

/// Time that a new chunk's primary gets to create missing replicas before repair does.
pub const PENDING_COPY_LEASE_MS: u64 = 30_000;
/// Time after a small blob's commit for which a late replica does not count as missing.
///
/// It covers two heartbeats at the default interval.
pub const LATE_REPLICA_WAIT_MS: u64 = 8_000;
/// Maximum number of blobs whose late replicas the leader awaits.
pub const AWAITED_BLOBS_MAX: usize = 65_536;
/// Maximum number of reports of late replicas that the leader keeps until their commits arrive.
pub const EARLY_REPORTS_MAX: usize = 4096;
/// Time that repair waits for a host before creating a temporary replica, in milliseconds.
///
/// A temporary replica shares a host with another. The delay is longer than a reboot.
pub const TEMPORARY_REPLICA_DELAY_MS: u64 = 30 * 60 * 1000;
/// A temporary replica that can wait goes only to a disk that is at most this full, in percent.
pub const TEMPORARY_FILL_PERCENT: u64 = 50;
/// No temporary replica fills a disk beyond this percentage. The rest is left for uploads.
pub const TEMPORARY_FILL_PERCENT_MAX: u64 = 75;
/// Time without progress after which repair completes an open upload's replicas.
///
/// Replicas that existed and were lost are repaired without this delay.
pub const UPLOAD_QUIET_MS: u64 = 60_000;
/// Time-out for a commit that waits for a repair making no progress, in milliseconds.
pub const COMMIT_WAIT_MS: u64 = 10 * 60 * 1000;
/// Pause between two tries of a commit that waits for repair, in milliseconds.
pub const COMMIT_PAUSE_MS: u64 = 2_000;

/// Maximum number of replicas that a storage node queues for sending or verification.
///
/// Repair later finds the replicas that did not fit.
pub const COPIES_QUEUED_MAX: usize = 65_536;
/// Maximum number of orders that a storage node works on at once.
///
/// It works on as many queued replicas of uploads. Forwarding during a write does not count.
pub const COPIES_AT_ONCE_MAX: usize = 4;

/// Maximum number of health changes that the leader remembers for each storage node.
pub const HEALTH_HISTORY_MAX: usize = 16;

/// Maximum number of groups whose stage of erasure coding one log entry changes.
pub const CODING_STEPS_MAX: usize = 64;
/// Maximum size of the shards of unfinished conversions to erasure coding, in bytes per disk.
pub const CONVERSION_BYTES_PER_DISK_MAX: u64 = 32 << 30;
/// Time after which a conversion whose shards do not fit is abandoned, in seconds.
pub const CONVERSION_STALL_S: u32 = 10 * 60;
/// Maximum number of groups whose parity one storage node is ordered to compute at once.
pub const ENCODINGS_PER_NODE_MAX: usize = 64;
/// A storage node gets further orders to compute parity while it has less data than this to encode.
pub const ENCODING_BYTES_PER_NODE_MAX: u64 = 128 << 20;
/// Time after which an order to compute parity no longer counts as in progress, in milliseconds.
pub const ENCODING_LEASE_MS: u64 = 3 * 60 * 1000;
/// Maximum age of backups of the metadata while erasure coding waits for one, in milliseconds.
pub const CODING_BACKUP_AGE_MS: u64 = 30 * 1000;
/// Number of blobs that one request of `erasure status` reads.
pub const SURVEYED_BLOBS_MAX: usize = 1024;
