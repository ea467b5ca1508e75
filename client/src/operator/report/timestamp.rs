//! Formats and parses the timestamps in reports.

use dfs_core::types::time::{FileTime, WallTime};
use time::format_description::well_known::Rfc3339;
use time::formatting::Formattable;
use time::{Date, Month, OffsetDateTime, Time};

/// Formats a time in UTC as in RFC 3339, such as `2026-11-22T08:36:05.123Z`.
#[must_use]
pub fn rfc3339(time: impl Into<FileTime>) -> String {
    format_utc(time, &Rfc3339)
}

/// Formats a time in UTC.
pub(crate) fn format_utc(
    time: impl Into<FileTime>,
    format: &(impl Formattable + ?Sized),
) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.into().0));
    time.ok().and_then(|time| time.format(format).ok()).unwrap_or_default()
}

/// Parses a date or a time in UTC, and drops fractions of a second.
///
/// Accepts forms such as `2026-11-22`, `2026-11-22 08:36` and `2026-11-22T08:36:05.123Z`.
#[must_use]
pub fn parse_utc(text: &str) -> Option<WallTime> {
    let text = text.trim_suffix('Z');
    let (date, time_of_day) = text.split_once(['T', ' ']).unwrap_or((text, "0:0"));
    let date_time = parse_date(date)?.with_time(parse_time_of_day(time_of_day)?);

    let seconds = u64::try_from(date_time.assume_utc().unix_timestamp()).ok()?;
    Some(WallTime(seconds * 1000))
}

/// Parses a date such as `2026-11-22`.
fn parse_date(text: &str) -> Option<Date> {
    let parts: Vec<&str> = text.split('-').collect();
    let [year, month, day] = parts[..] else { return None };

    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()
}

/// Parses a time such as `08:36` or `08:36:05.123`.
fn parse_time_of_day(text: &str) -> Option<Time> {
    // The fraction of a second is dropped, but it must be a number.
    let (text, fraction) = text.split_once('.').unwrap_or((text, "0"));
    fraction.parse::<u64>().ok()?;

    let parts = text.split(':').map(|part| part.parse().ok()).collect::<Option<Vec<u8>>>()?;
    match parts[..] {
        [hour, minute] => Time::from_hms(hour, minute, 0).ok(),
        [hour, minute, second] => Time::from_hms(hour, minute, second).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_times_are_read_in_utc() {
        let times = ["2026-11-22", "2026-11-22 08:36", "2026-11-22T08:36:05.123Z"].map(parse_utc);
        assert_eq!(
            times,
            [1_795_305_600_000, 1_795_336_560_000, 1_795_336_565_000].map(|ms| Some(WallTime(ms)))
        );

        // Rejected: incomplete or impossible values, other time zones, and dates before 1970.
        for text in [
            "",
            "2026-11",
            "2026-02-30",
            "2026-11-22 25:00",
            "2026-11-22T08:36:05+01:00",
            "1969-01-01",
        ] {
            assert_eq!(parse_utc(text), None, "{text}");
        }
    }
}
