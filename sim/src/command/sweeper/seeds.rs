//! Ranges of seeds, and the selection of seeds that are run twice.

use std::str::FromStr;

/// A range of consecutive seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeedRange {
    first: u64,
    /// The last seed of the range. `None` if the range has no end.
    last: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSeeds {
    #[error("{0:?} is not a range of seeds; examples are 0..500, 0..=499 and 0..")]
    NotARange(String),
    #[error("the range {0:?} is empty")]
    Empty(String),
}

impl SeedRange {
    /// Returns the range that starts with `first` and has no end.
    pub fn from(first: u64) -> SeedRange {
        SeedRange { first, last: None }
    }

    /// Returns the number of seeds, or `None` if the range has no end.
    pub fn count(&self) -> Option<u64> {
        self.last.map(|last| (last - self.first).saturating_add(1))
    }

    /// True if `seed` is in the range.
    pub fn contains(&self, seed: u64) -> bool {
        seed >= self.first && self.last.is_none_or(|last| seed <= last)
    }

    /// Returns the seeds in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> + use<> {
        self.first..=self.last.unwrap_or(u64::MAX)
    }
}

impl FromStr for SeedRange {
    type Err = InvalidSeeds;

    fn from_str(text: &str) -> Result<SeedRange, InvalidSeeds> {
        let invalid = || InvalidSeeds::NotARange(text.to_owned());
        let number = |text: &str| text.parse::<u64>().map_err(|_| invalid());
        let (first, end) = text.split_once("..").ok_or_else(invalid)?;
        let first = number(first)?;

        if end.is_empty() {
            return Ok(SeedRange::from(first));
        }

        let empty = || InvalidSeeds::Empty(text.to_owned());
        let last = match end.strip_prefix('=') {
            Some(last) => number(last)?,
            None => number(end)?.checked_sub(1).ok_or_else(empty)?,
        };

        if last < first { Err(empty()) } else { Ok(SeedRange { first, last: Some(last) }) }
    }
}

/// True if `seed` must run twice. Selects `percent` percent of all seeds, spread evenly.
pub fn is_repeated(seed: u64, percent: u8) -> bool {
    // `n * percent / 100` of the first `n` seeds are repeated. Select a seed if it raises that
    // count.
    let repeats_below = |seed: u128| seed * u128::from(percent) / 100;
    repeats_below(u128::from(seed) + 1) > repeats_below(u128::from(seed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_the_syntax_of_rust() {
        let seeds = |text: &str| {
            text.parse::<SeedRange>().map(|range| range.iter().take(4).collect::<Vec<_>>())
        };
        assert_eq!(seeds("3..5"), Ok(vec![3, 4]));
        assert_eq!(seeds("3..=5"), Ok(vec![3, 4, 5]));
        assert_eq!(seeds("3.."), Ok(vec![3, 4, 5, 6]));
        assert_eq!(seeds(&format!("0..={}", u64::MAX)).unwrap().len(), 4);

        for empty in ["3..3", "5..3", "0..0", "5..=4"] {
            assert_eq!(seeds(empty), Err(InvalidSeeds::Empty(empty.to_owned())));
        }
        for wrong in ["", "3", "..3", "a..b", "-1..3"] {
            assert_eq!(seeds(wrong), Err(InvalidSeeds::NotARange(wrong.to_owned())));
        }

        assert_eq!("3..5".parse::<SeedRange>().unwrap().count(), Some(2));
    }

    #[test]
    fn the_given_percentage_of_seeds_is_repeated() {
        let repeated =
            |percent| (0..100).filter(|seed| is_repeated(*seed, percent)).collect::<Vec<_>>();
        assert_eq!(repeated(10), [9, 19, 29, 39, 49, 59, 69, 79, 89, 99]);
        assert_eq!((repeated(0).len(), repeated(33).len(), repeated(100).len()), (0, 33, 100));
        assert!(is_repeated(u64::MAX, 100));
    }
}
