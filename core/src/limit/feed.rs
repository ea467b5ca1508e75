//! The limits of the feed of changes.

use std::time::Duration;

/// Maximum number of a user's lasting watches, and of its temporary ones.
pub const WATCHES_MAX: usize = 64;
/// Maximum length of a watched directory's path, in bytes.
pub const WATCHED_PATH_BYTES_MAX: usize = 4096;
/// How long a temporary watch lasts. A reader's request renews it after half of this time.
pub const WATCH_LEASE: Duration = Duration::from_secs(5 * 60);
/// All feeds together may be this many times as large as one. Beyond that, they get equal shares.
pub const FULL_FEEDS_MAX: u64 = 8;
/// Maximum number of events that one change, or one step of expiry, drops from a feed.
pub const DROPPED_EVENTS_MAX: usize = 256;
/// How long the leader waits for an event before it returns an empty page.
pub const FEED_WAIT: Duration = Duration::from_secs(2);

/// How often a mount reports the files that its programs keep open for writing.
pub const OPEN_FILE_REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// Maximum number of files in one such report.
pub const REPORTED_FILES_MAX: usize = 256;
/// A file without a commit or a report for this long counts as interrupted.
pub const WRITER_SILENCE_MAX: Duration = Duration::from_secs(90);
/// The shortest time between two events that say that a file is still being written.
pub const WRITING_EVENT_INTERVAL: Duration = Duration::from_secs(60);
