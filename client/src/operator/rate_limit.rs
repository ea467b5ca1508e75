//! Parses bandwidth limits, such as `1.5MiB`.

use std::num::NonZeroU64;
use std::str::FromStr;

/// The lowest limit, in bytes per second. Below it, keep-alive packets outweigh the data.
const RATE_MIN: f64 = 1024.0;

/// Bytes per second, written as for rsync and rclone. `0` and `off` mean no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit(pub Option<NonZeroU64>);

/// Why a text is not a valid rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRate {
    /// The text has no number, or an unknown unit.
    #[error("specify bytes per second with K, M or G, such as 500K or 1.5MiB, or 0 for no limit")]
    Malformed,
    /// The rate is below 1 KiB per second.
    #[error("the lowest limit is 1KiB; 0 means no limit")]
    TooLow,
}

impl FromStr for RateLimit {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<RateLimit, InvalidRate> {
        if text == "off" {
            return Ok(RateLimit(None));
        }

        let text = text.trim_suffix("/s");
        let unit_start = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
        let (number, unit) = text.split_at(unit_start);
        let number: f64 = number.parse().map_err(|_| InvalidRate::Malformed)?;

        // A number without a unit is in KiB, as in rsync. `Mb` is rejected, because it may mean
        // megabits.
        let unit_bytes: u32 = match unit.trim_start() {
            "B" => 1,
            "" | "k" | "K" | "Ki" | "KiB" => 1 << 10,
            "m" | "M" | "Mi" | "MiB" => 1 << 20,
            "g" | "G" | "Gi" | "GiB" => 1 << 30,
            "kB" | "KB" => 1_000,
            "MB" => 1_000_000,
            "GB" => 1_000_000_000,
            _ => return Err(InvalidRate::Malformed),
        };

        let rate = number * f64::from(unit_bytes);
        if rate > 0.0 && rate < RATE_MIN {
            return Err(InvalidRate::TooLow);
        }
        Ok(RateLimit(NonZeroU64::new(rate as u64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_written_as_for_rsync_and_rclone() {
        // Returns the parsed limit in bytes per second, or 0 for no limit.
        let rate =
            |text: &str| text.parse::<RateLimit>().map(|limit| limit.0.map_or(0, NonZeroU64::get));
        for (text, bytes) in [
            ("500", 512_000),
            ("500k", 512_000),
            ("1.5M", 3 << 19),
            ("10 MiB/s", 10 << 20),
            ("2MB", 2_000_000),
        ] {
            assert_eq!(rate(text), Ok(bytes), "{text}");
        }

        assert_eq!(
            [rate("0"), rate("off"), rate("0.1B")],
            [Ok(0), Ok(0), Err(InvalidRate::TooLow)]
        );
        for wrong in ["", "fast", "-1M", "1e3", "1..2M", "10Mbit", "10Mb", "inf"] {
            assert_eq!(rate(wrong), Err(InvalidRate::Malformed), "{wrong}");
        }
    }
}
