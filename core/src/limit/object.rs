//! The limits of buckets, objects and access keys. Where Amazon S3 has the same limit, this is its
//! value.

use std::ops::RangeInclusive;

/// The length of the name of a bucket, in bytes.
pub const BUCKET_NAME_BYTES: RangeInclusive<usize> = 3..=63;
/// Maximum size of the lifecycle rules, CORS rules, tags and policy of a bucket together, in bytes.
pub const BUCKET_SETTINGS_BYTES_MAX: usize = 128 * 1024;
/// Maximum number of lifecycle rules of a bucket.
pub const LIFECYCLE_RULES_MAX: usize = 1000;
/// Maximum number of grants that a bucket policy translates to.
pub const POLICY_GRANTS_MAX: usize = 64;

/// Maximum number of parts of a multipart upload.
pub const PARTS_MAX: u16 = 10_000;
/// Minimum size of each part except the last one, in bytes.
pub const PART_BYTES_MIN: u64 = 5 * 1024 * 1024;
/// A multipart upload that gets no part for this many days is aborted.
pub const MULTIPART_IDLE_DAYS: u32 = 7;
/// Maximum number of parts that one log entry frees, and of multipart uploads that it aborts.
pub const FREED_PARTS_PER_ENTRY_MAX: usize = 256;

/// Maximum number of non-object rows that an object listing skips for one page.
pub const PASSED_KEYS_MAX: usize = 4096;
/// Maximum number of versions and uploads that are checked against S3 lifecycle rules in one step.
pub const LIFECYCLE_PAGE_MAX: u32 = 200;
/// Shortest pause between two passes that apply the S3 lifecycle rules, in milliseconds.
pub const LIFECYCLE_PAUSE_MS: u64 = 10 * 60 * 1000;
/// Longest pause between two such passes, in milliseconds. It applies to very large buckets.
pub const LIFECYCLE_PAUSE_MAX_MS: u64 = 12 * 60 * 60 * 1000;

/// The length of the id of an access key, in bytes.
pub const ACCESS_KEY_ID_BYTES: RangeInclusive<usize> = 3..=128;
/// The length of the secret of an access key, in bytes.
pub const ACCESS_SECRET_BYTES: RangeInclusive<usize> = 8..=128;
/// Maximum number of access keys of one user.
pub const ACCESS_KEYS_PER_USER_MAX: usize = 100;
/// Maximum age of an S3 gateway's write request when it reaches the leader, in milliseconds.
///
/// The age counts from when the gateway last saw that its client was still waiting.
pub const AWAITED_CHANGE_AGE_MAX_MS: u64 = 5 * 1000;
/// Maximum number of removed buckets whose names stay reserved for one owner.
///
/// Beyond it, the oldest name becomes free.
pub const FORMER_BUCKETS_PER_OWNER_MAX: u64 = 10_000;
/// Maximum number of users who accept one bucket. An administrator can confirm it for all others.
pub const BUCKET_ACCEPTANCES_MAX: usize = 256;
/// Maximum number of buckets with an open mode that the cluster's status names.
pub const NAMED_OPEN_BUCKETS_MAX: usize = 20;

/// Maximum number of listings and batch deletions that a gateway sends at once for one user.
pub const GATEWAY_BULK_REQUESTS_PER_USER_MAX: usize = 8;
/// Maximum number of other changes that a gateway sends to the leader at once for one user.
pub const GATEWAY_WRITES_PER_USER_MAX: usize = 128;
/// Maximum number of other queries that a gateway sends to the leader at once for one user.
pub const GATEWAY_READS_PER_USER_MAX: usize = 64;
/// Maximum number of listings and batch deletions that the leader runs at once for one S3 user.
pub const LEADER_BULK_REQUESTS_PER_USER_MAX: usize = super::METADATA_SCANS_MAX / 2;
/// A gateway is overloaded once it has kept refusing requests for this long, in milliseconds.
pub const OVERLOAD_AFTER_MS: u64 = 10_000;
/// A gateway's overload ends after this time without a refusal, in milliseconds.
pub const OVERLOAD_QUIET_MS: u64 = 30_000;
