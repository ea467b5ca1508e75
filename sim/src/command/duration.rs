//! Parses durations on the command line: `90`, `90s`, `2m`, `1.5h`.

use std::time::Duration;

/// The largest value of `--hours`.
const HOURS_MAX: f64 = 10_000.0;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration; examples are 90, 90s, 2m and 1.5h")]
pub(super) struct InvalidDuration(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a number of hours; it must be above 0 and at most 10000")]
pub(super) struct InvalidHours(String);

/// Parses a duration. A number without a unit means seconds.
pub(super) fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let invalid = || InvalidDuration(text.to_owned());
    let (number, unit_s) = match text.as_bytes().last() {
        Some(b's') => (&text[..text.len() - 1], 1.0),
        Some(b'm') => (&text[..text.len() - 1], 60.0),
        Some(b'h') => (&text[..text.len() - 1], 3600.0),
        _ => (text, 1.0),
    };

    let number: f64 = number.parse().map_err(|_| invalid())?;
    Duration::try_from_secs_f64(number * unit_s).map_err(|_| invalid())
}

/// Parses the value of `--hours`.
pub(super) fn parse_hours(text: &str) -> Result<f64, InvalidHours> {
    match text.parse::<f64>() {
        Ok(hours) if hours > 0.0 && hours <= HOURS_MAX => Ok(hours),
        _ => Err(InvalidHours(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit_or_are_in_seconds() {
        let seconds = |text: &str| parse(text).map(|duration| duration.as_secs_f64());
        assert_eq!(
            [seconds("90"), seconds("90s"), seconds("2m"), seconds("1.5h")],
            [Ok(90.0), Ok(90.0), Ok(120.0), Ok(5400.0)]
        );
        for wrong in ["", "s", "-1", "soon", "1d", "nan", "1e99", "inf"] {
            assert_eq!(seconds(wrong), Err(InvalidDuration(wrong.to_owned())));
        }

        assert_eq!(parse_hours("0.5"), Ok(0.5));
        for wrong in ["0", "-1", "nan", "inf", "x", "10001"] {
            assert!(parse_hours(wrong).is_err(), "{wrong}");
        }
    }
}
