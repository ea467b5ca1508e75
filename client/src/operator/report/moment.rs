//! Formats and parses times and durations. Times are in UTC.

use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::{format_utc, parse_utc};
use dfs_core::advice;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::time::{FileTime, WallTime, whole_milliseconds};
use dfs_core::types::unit::{InvalidTime, Milliseconds};
use std::time::Duration;
use time::macros::format_description;
use tokio::time::Instant;

pub use dfs_core::types::unit::{span, span_ms};

/// Formats a time in UTC for people, such as `2026-11-22 08:36:05`.
pub fn utc(time: impl Into<FileTime>) -> String {
    format_utc(time, format_description!("[year]-[month]-[day] [hour]:[minute]:[second]"))
}

/// Parses a duration of at least one millisecond, such as `500ms`, `30s` or `2min`.
pub fn parse_span(text: &str) -> Result<Duration, InvalidSpan> {
    match text.parse()? {
        Milliseconds(0) => Err(InvalidSpan::Zero),
        Milliseconds(milliseconds) => Ok(Duration::from_millis(milliseconds)),
    }
}

/// Why a text is not a valid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSpan {
    /// The text cannot be parsed as a duration.
    #[error(transparent)]
    Time(#[from] InvalidTime),
    /// The duration is zero.
    #[error("it must be at least 1ms")]
    Zero,
}

/// Returns how long a certificate remains valid. Zero if it has expired.
pub fn remaining(not_after: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(not_after.0.saturating_sub(now.0))
}

/// An absolute or relative time from the command line.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    /// A point in time.
    At(WallTime),
    /// A time before now.
    Ago(Duration),
}

/// Parses a time in UTC or an age.
///
/// # Errors
/// The text is neither a time nor an age.
pub fn parse_moment(text: &str) -> Result<Moment, &'static str> {
    let moment = parse_utc(text).map(Moment::At).or_else(|| parse_span(text).ok().map(Moment::Ago));
    moment.ok_or(
        "specify a time in UTC, such as 2026-11-22 or \"2026-11-22 08:30\", or an age, such as 12h",
    )
}

impl Moment {
    /// Returns this moment by the leader's clock, which dates the events in a cluster.
    ///
    /// # Errors
    /// The leader does not respond, or the moment is in the future. The hint then names `option`,
    /// the argument that it came from.
    pub async fn resolve(self, client: &Client, option: &'static str) -> Result<WallTime, Failure> {
        let start = Instant::now();
        let now = client.joining().probe(Vec::new()).await?.time;

        match self {
            // Count the age from the start, because the reply may have waited for an election.
            Moment::Ago(age) => {
                let age = age.saturating_add(start.elapsed());
                Ok(WallTime(now.0.saturating_sub(whole_milliseconds(age))))
            }
            Moment::At(time) if time <= now => Ok(time),
            Moment::At(time) => {
                Err(Failure::usage(format_args!("{} UTC is in the future", utc(time))).hint(
                    advice!(
                        "specify {:#} in UTC, where the time is now {}",
                        ShellCommand::new(option),
                        utc(now)
                    ),
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::report::rfc3339;
    use dfs_core::types::time::WallTime;

    #[test]
    fn times_are_shown_in_utc() {
        let time = WallTime(1_795_336_565_123);
        assert_eq!(utc(time), "2026-11-22 08:36:05");
        assert_eq!(rfc3339(time), "2026-11-22T08:36:05.123Z");
        assert_eq!(rfc3339(FileTime(-157_766_399_999_999_999)), "1965-01-01T00:00:00.000000001Z");
        assert_eq!(utc(WallTime(u64::MAX)), "2262-04-11 23:47:16", "the latest time");
    }

    #[test]
    fn spans_are_shown_in_the_unit_that_fits() {
        let shown = [850, 12_345, 250_000, 7_500_000, 273_600_000].map(span_ms);
        assert_eq!(shown, ["850 ms", "12.3 s", "4 min 10 s", "2 h 5 min", "3 d 4 h"]);
        assert_eq!([60_000, 3_600_000, 86_400_000].map(span_ms), ["1 min", "1 h", "1 d"]);
    }

    #[test]
    fn spans_are_read_with_their_unit() {
        assert_eq!(parse_span("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_span("30 s"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_span("2min"), Ok(Duration::from_secs(120)));

        for text in ["", "3", "s", "0s", "-1s", "1.5s", "3 sec", "99999999999999999999s"] {
            assert!(parse_span(text).is_err(), "{text}");
        }
    }
}
