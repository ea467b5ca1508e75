//! The limits of notifications and of the audit log.

/// Maximum number of targets.
pub const TARGETS_MAX: usize = 64;
/// Maximum size of a target's settings, including its URL and its authorities, in bytes.
pub const TARGET_BYTES_MAX: usize = 12 * 1024;
/// Maximum number of events in one request to a target.
pub const TARGET_BATCH_MAX: u16 = 100;
/// Maximum number of directories that notify one target.
pub const TARGET_DIRECTORIES_MAX: usize = 1000;
/// Maximum number of directories in which one user has set notifications. Each has a feed.
pub const USER_NOTIFYING_DIRECTORIES_MAX: u64 = 32;
/// Maximum number of notifications on one directory. Amazon S3 has the same limit.
pub const NOTIFICATIONS_MAX: usize = 100;
/// Maximum size of a notification, including its filters, in bytes.
pub const NOTIFICATION_BYTES_MAX: usize = 2048;
/// Maximum number of changes that one read turns into events.
pub const DELIVERY_PAGE_MAX: usize = 256;
/// Maximum size of a command that the audit log describes, in bytes. It only names a larger one.
pub const AUDITED_COMMAND_BYTES_MAX: usize = 2048;
/// Maximum number of refusals that wait in memory while the audit log cannot be written.
pub const AUDITED_REFUSALS_MAX: usize = 4096;
