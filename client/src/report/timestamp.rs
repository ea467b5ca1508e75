//! The form of times in reports.

use dfs_core::time::FileTime;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Formats a time in UTC as in RFC 3339, such as `2026-11-22T08:36:05.123Z`.
#[must_use]
pub fn rfc3339(time: impl Into<FileTime>) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.into().0));
    time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}
