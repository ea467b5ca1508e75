//! Times on the command line: in UTC, or as an age.

use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::{parse_span, utc};
use dfs_client::report::parse_utc;
use dfs_core::time::WallTime;
use std::time::Duration;

/// A time that an operator gives.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    At(WallTime),
    Ago(Duration),
}

pub fn parse_moment(text: &str) -> Result<Moment, &'static str> {
    let moment = parse_utc(text).map(Moment::At).or_else(|| parse_span(text).ok().map(Moment::Ago));
    moment.ok_or("give a time in UTC, such as 2026-11-22 or \"2026-11-22 08:30\", or an age, such as 12h")
}

impl Moment {
    /// Returns how long before `now` this is. Fails if it is later. `option` has given it.
    pub fn age(self, now: WallTime, option: &str) -> Result<Duration, Failure> {
        match self {
            Moment::Ago(age) => Ok(age),
            Moment::At(time) if time <= now => Ok(Duration::from_millis(now.0 - time.0)),
            Moment::At(time) => {
                Err(Failure::new(FailureKind::Usage, format_args!("{} UTC is in the future", utc(time)))
                    .hint(format_args!("give {option} in UTC; it is {} there", utc(now))))
            }
        }
    }
}
