//! The form of times in reports.

use dfs_core::time::{FileTime, WallTime};
use time::format_description::well_known::Rfc3339;
use time::{Date, OffsetDateTime};

/// Formats a time in UTC as in RFC 3339, such as `2026-11-22T08:36:05.123Z`.
#[must_use]
pub fn rfc3339(time: impl Into<FileTime>) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.into().0));
    time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

/// Parses a day or a time in UTC, such as `2026-11-22`, `2026-11-22 08:36` or `2026-11-22T08:36:05.123Z`. Drops parts of a second.
#[must_use]
pub fn parse_utc(text: &str) -> Option<WallTime> {
    let text = text.strip_suffix('Z').unwrap_or(text);
    let (day, clock) = text.split_once(['T', ' ']).unwrap_or((text, "0:0"));
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    fraction.parse::<u64>().ok()?;
    let [year, month, day] = day.split('-').collect::<Vec<_>>()[..] else { return None };
    let day =
        Date::from_calendar_date(year.parse().ok()?, month.parse::<u8>().ok()?.try_into().ok()?, day.parse().ok()?);
    let time = match clock.split(':').map(|part| part.parse().ok()).collect::<Option<Vec<u8>>>()?[..] {
        [hour, minute] => day.ok()?.with_hms(hour, minute, 0),
        [hour, minute, second] => day.ok()?.with_hms(hour, minute, second),
        _ => return None,
    };
    Some(WallTime(u64::try_from(time.ok()?.assume_utc().unix_timestamp()).ok()? * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_times_are_read_in_utc() {
        let read = ["2026-11-22", "2026-11-22 08:36", "2026-11-22T08:36:05.123Z"].map(parse_utc);
        assert_eq!(read, [1_795_305_600_000, 1_795_336_560_000, 1_795_336_565_000].map(|ms| Some(WallTime(ms))));
        for text in ["", "2026-11", "2026-02-30", "2026-11-22 25:00", "2026-11-22T08:36:05+01:00", "1969-01-01"] {
            assert_eq!(parse_utc(text), None, "{text}");
        }
    }
}
