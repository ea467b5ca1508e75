//! Sizes and times as users write them, such as `4MiB` and `30s`, and the chunk size of a file.

use crate::limit::{BLOCK_BYTES, CHUNK_BYTES_DEFAULT, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};
use serde::{Deserialize, Serialize};
use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A number of bytes.
///
/// Parsed from text such as `4096`, `64KiB` or `1.5 TB`, and displayed with at most one decimal.
/// As in GNU coreutils, `TB` is a power of 1000, while `T` and `TiB` are powers of 1024.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ByteCount(pub u64);

/// Error: the text is not a number of bytes such as `4MiB`. Contains the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size; write a number and a unit, such as 4MiB, 500G or 1.5TB")]
pub struct InvalidByteCount(String);

/// The name and size in bytes of each displayed unit, largest first.
const UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

impl fmt::Display for ByteCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, size) = UNITS.into_iter().find(|(_, size)| self.0 >= *size).unwrap_or(("B", 1));
        if self.0.is_multiple_of(size) {
            return write!(f, "{} {unit}", self.0 / size);
        }

        // Tenths are rounded down, so that a size is never shown as larger than it is.
        let tenths = u128::from(self.0) * 10 / u128::from(size);
        write!(f, "{}.{} {unit}", tenths / 10, tenths % 10)
    }
}

impl FromStr for ByteCount {
    type Err = InvalidByteCount;

    fn from_str(text: &str) -> Result<Self, InvalidByteCount> {
        parse_size(text).map(ByteCount).ok_or_else(|| InvalidByteCount(text.to_owned()))
    }
}

/// Parses a decimal number with an optional unit. Rounds down to whole bytes.
fn parse_size(text: &str) -> Option<u64> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = text.split_at(length);
    let unit_bytes = parse_size_unit(unit.trim())?;

    // A fraction of a byte means that the user forgot the unit.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if unit_bytes == 1 && !fraction.is_empty() {
        return None;
    }

    // Calculate with integers, because floating point would round large sizes.
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(unit_bytes)? / scale).ok()
}

/// Returns the number of bytes in a unit, whose name may be in either case.
fn parse_size_unit(name: &str) -> Option<u128> {
    let name = name.to_ascii_lowercase();
    if name.is_empty() || name == "b" {
        return Some(1);
    }

    let (prefix, suffix) = name.split_at_checked(1)?;
    let exponent = u32::try_from("kmgtp".find(prefix)? + 1).ok()?;
    match suffix {
        "" | "i" | "ib" => Some(1024_u128.pow(exponent)),
        "b" => Some(1000_u128.pow(exponent)),
        _ => None,
    }
}

/// Parses a whole number followed by a time unit. Returns milliseconds.
fn parse_time(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let (_, size) = TIMES.iter().find(|(name, _)| *name == unit.trim())?;
    number.parse::<u64>().ok()?.checked_mul(*size)
}

/// A time span in milliseconds.
///
/// Parsed from a whole number with `ms`, `s`, `min`, `h` or `d`, and displayed without rounding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Milliseconds(pub u64);

/// Error: the text is not a time span such as `30s`. Contains the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a time; write a whole number with ms, s, min, h or d, such as 500ms, 30s or 2min"
)]
pub struct InvalidTime(String);

/// The name and length in milliseconds of each time unit, longest first.
const TIMES: [(&str, u64); 6] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

impl fmt::Display for Milliseconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let divides_evenly =
            |(_, size): &(&str, u64)| self.0 >= *size && self.0.is_multiple_of(*size);
        // Use the largest unit that divides the time evenly. Skip days, because users expect
        // `24 h`.
        let (unit, size) = TIMES.into_iter().skip(1).find(divides_evenly).unwrap_or(("ms", 1));
        write!(f, "{} {unit}", self.0 / size)
    }
}

impl FromStr for Milliseconds {
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        parse_time(text).map(Milliseconds).ok_or_else(|| InvalidTime(text.to_owned()))
    }
}

/// Formats a duration in a suitable unit: `850 ms`, `12.3 s`, `4 min 10 s`, `2 h 5 min`, `3 d 4 h`.
#[must_use]
pub fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let two_units = |major: u64, major_unit: &str, minor: u64, minor_unit: &str| match minor {
        0 => format!("{major} {major_unit}"),
        _ => format!("{major} {major_unit} {minor} {minor_unit}"),
    };

    match seconds {
        0 => format!("{} ms", duration.as_millis()),
        1..=59 => format!("{}.{} s", seconds, duration.subsec_millis() / 100),
        60..=3599 => two_units(seconds / 60, "min", seconds % 60, "s"),
        3600..=86_399 => two_units(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => two_units(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// Formats a duration that is given in milliseconds, such as `12.3 s`.
#[must_use]
pub fn span_ms(milliseconds: u64) -> String {
    span(Duration::from_millis(milliseconds))
}

/// The size of each chunk of a file except the last one: a multiple of 64 KiB, from 64 KiB to
/// 64 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "BlockCount", into = "BlockCount")]
pub struct ChunkSize(u32);

/// The serialised form of a chunk size: its number of blocks. The default size fits into one byte.
#[derive(Serialize, Deserialize)]
struct BlockCount(u32);

impl From<ChunkSize> for BlockCount {
    fn from(size: ChunkSize) -> BlockCount {
        BlockCount(size.0 / BLOCK_BYTES)
    }
}

impl TryFrom<BlockCount> for ChunkSize {
    type Error = InvalidChunkSize;

    fn try_from(blocks: BlockCount) -> Result<ChunkSize, InvalidChunkSize> {
        ChunkSize::try_from(u64::from(blocks.0) * u64::from(BLOCK_BYTES))
    }
}

/// Error: the number of bytes is not a valid chunk size. Contains the number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is not a chunk size; choose a multiple of 64 KiB from 64 KiB to 64 MiB",
    ByteCount(*.0)
)]
pub struct InvalidChunkSize(u64);

impl ChunkSize {
    /// Returns the chunk size in bytes.
    #[must_use]
    pub fn bytes(self) -> u32 {
        self.0
    }

    /// Returns the number of chunks in a file of `size` bytes. An empty file has no chunks.
    #[must_use]
    pub fn chunk_count(self, size: u64) -> u64 {
        size.div_ceil(u64::from(self.0))
    }

    /// Returns the length of chunk `index` in a file of `size` bytes, or zero past the file's end.
    #[must_use]
    pub fn chunk_length(self, size: u64, index: u64) -> u32 {
        let start = index.saturating_mul(u64::from(self.0));
        u32::try_from(size.saturating_sub(start).min(u64::from(self.0))).unwrap_or(self.0)
    }
}

impl Default for ChunkSize {
    fn default() -> Self {
        ChunkSize(CHUNK_BYTES_DEFAULT)
    }
}

impl TryFrom<u64> for ChunkSize {
    type Error = InvalidChunkSize;

    fn try_from(bytes: u64) -> Result<Self, InvalidChunkSize> {
        let valid_sizes = u64::from(CHUNK_BYTES_MIN)..=u64::from(CHUNK_BYTES_MAX);
        match u32::try_from(bytes) {
            Ok(size) if valid_sizes.contains(&bytes) && size % BLOCK_BYTES == 0 => {
                Ok(ChunkSize(size))
            }
            _ => Err(InvalidChunkSize(bytes)),
        }
    }
}

impl TryFrom<u32> for ChunkSize {
    type Error = InvalidChunkSize;

    fn try_from(bytes: u32) -> Result<Self, InvalidChunkSize> {
        ChunkSize::try_from(u64::from(bytes))
    }
}

impl From<ChunkSize> for u32 {
    fn from(size: ChunkSize) -> u32 {
        size.0
    }
}

/// Formats a number with its noun, such as `1 copy` or `3 copies`.
#[must_use]
pub fn count(number: u64, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}

/// Formats a list with `conjunction` before its last item, such as `a, b or c`.
#[must_use]
pub fn join_list<S: Borrow<str>>(items: &[S], conjunction: &str) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => {
            let last: &str = last.borrow();
            format!("{} {conjunction} {last}", others.join(", "))
        }
        _ => items.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_its_conjunction_before_the_last_item() {
        let items = ["a", "b", "c"];
        let lists = [0, 1, 2, 3].map(|length: usize| join_list(&items[..length], "or"));
        assert_eq!(lists, ["", "a", "a or b", "a, b or c"]);
    }

    #[test]
    fn sizes_are_parsed_as_users_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("64KiB", 65536),
            ("4 MiB", 4 << 20),
            ("1TiB", 1 << 40),
            ("1T", 1 << 40),
            ("1TB", 1_000_000_000_000),
            ("2Pi", 2 << 50),
            ("4 mib", 4 << 20),
            ("1.5GiB", 3 << 29),
            ("0.1kB", 100),
        ] {
            assert_eq!(text.parse(), Ok(ByteCount(bytes)), "{text}");
        }

        for text in [
            "",
            "-1",
            "4 Mbit",
            "1.5",
            "1.2.3G",
            ".G",
            "1é",
            "99999999999999999999",
            "16777216TiB",
            "MiB",
        ] {
            assert!(text.parse::<ByteCount>().is_err(), "{text}");
        }

        assert_eq!(ByteCount(1536).to_string(), "1.5 KiB");
        assert_eq!(ByteCount(4 << 20).to_string(), "4 MiB");
        assert_eq!(ByteCount(0).to_string(), "0 B");
    }

    #[test]
    fn chunk_sizes_outside_64_kib_to_64_mib_are_refused() {
        for bytes in [0_u64, 1024, 65535, 65537, 128 << 20, u64::MAX] {
            assert!(ChunkSize::try_from(bytes).is_err(), "{bytes}");
        }
        for bytes in [65536_u64, 4 << 20, 64 << 20] {
            assert!(ChunkSize::try_from(bytes).is_ok(), "{bytes}");
        }
    }

    #[test]
    fn a_file_has_no_empty_last_chunk() {
        let size = ChunkSize::try_from(65536_u64).unwrap();
        for (file_size, count, last_chunk_length) in
            [(0, 0, 0), (1, 1, 1), (65535, 1, 65535), (65536, 1, 65536), (65537, 2, 1)]
        {
            assert_eq!(size.chunk_count(file_size), count);
            if count > 0 {
                assert_eq!(size.chunk_length(file_size, count - 1), last_chunk_length);
            }
            assert_eq!(size.chunk_length(file_size, count), 0);
        }
    }
}
