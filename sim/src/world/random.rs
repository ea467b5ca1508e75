//! Seeded random numbers: everything that is random in a simulation follows from one number.
//!
//! Each part of the simulation gets its own [`Seed`], derived from a label. When one part draws
//! more numbers than before, the others still draw the same ones.

use super::nonce::UsedNonces;
use dfs_transport::world::EntropySource;
use parking_lot::Mutex;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use sha2::{Digest, Sha256};
use std::ops::RangeInclusive;

/// Number of parts that make up a probability of 1. Probabilities are given in parts per million.
const PARTS: u64 = 1_000_000;

/// The seed of a stream of random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed([u8; 32]);

impl Seed {
    /// Creates the seed from which all other seeds of a simulation are derived.
    pub fn new(number: u64) -> Seed {
        Seed(Sha256::digest(number.to_le_bytes()).into())
    }

    /// Derives the seed for a part of the simulation. Seeds with different labels are independent.
    pub fn fork(&self, label: &str) -> Seed {
        Seed(Sha256::new().chain_update(self.0).chain_update(label).finalize().into())
    }

    /// Returns the random number stream of this seed, from its start.
    pub fn random(&self) -> Random {
        Random(ChaCha8Rng::from_seed(self.0))
    }
}

/// A stream of random numbers that is determined by its seed.
#[derive(Clone, Debug)]
pub struct Random(ChaCha8Rng);

impl Random {
    /// Returns a random 64-bit number.
    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number in `range`. The bias of the modulo is far too small to matter here.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        assert!(!range.is_empty(), "cannot draw a number from an empty range");
        match (range.end() - range.start()).checked_add(1) {
            Some(size) => range.start() + self.number() % size,
            // The range covers all of `u64`.
            None => self.number(),
        }
    }

    /// Returns true with a probability of `ppm` parts per million. Draws no number if `ppm` is
    /// zero.
    pub fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.number() % PARTS < u64::from(ppm)
    }

    /// Returns a random number below `count`, which must not be zero.
    pub fn index(&mut self, count: usize) -> usize {
        self.within(0..=count as u64 - 1) as usize
    }

    /// Returns a random item, if there is one.
    pub fn pick<'i, T>(&mut self, items: &'i [T]) -> Option<&'i T> {
        if items.is_empty() { None } else { Some(&items[self.index(items.len())]) }
    }

    /// Returns a new stream, seeded with the next number from this one.
    pub fn fork(&mut self) -> Random {
        Seed::new(self.number()).random()
    }

    /// Fills `bytes` with random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }
}

/// Gives a simulated node seeded random bytes instead of the operating system's.
#[derive(Debug)]
pub struct SeededEntropy {
    random: Mutex<Random>,
    nonces: UsedNonces,
}

impl SeededEntropy {
    /// Creates a source of random bytes from `seed`, which records its node's nonces in `nonces`.
    pub fn new(seed: Seed, nonces: UsedNonces) -> SeededEntropy {
        SeededEntropy { random: Mutex::new(seed.random()), nonces }
    }
}

impl EntropySource for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.random.lock().fill(bytes);
    }

    fn observe_nonce(&self, key: &[u8; 32], number: u32) {
        self.nonces.add(key, number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_labels_give_equal_streams() {
        let draw = |label: &str| Seed::new(7).fork(label).random().number();
        assert_eq!(draw("a"), draw("a"));
        assert_ne!(draw("a"), draw("b"));
        assert_ne!(draw("a"), Seed::new(8).fork("a").random().number());
    }

    #[test]
    fn draws_stay_within_their_range() {
        let mut random = Seed::new(1).random();
        let numbers: Vec<u64> = (0..1000).map(|_| random.within(3..=5)).collect();
        assert!(
            numbers.iter().all(|number| (3..=5).contains(number))
                && numbers.contains(&3)
                && numbers.contains(&5)
        );
        assert!(!(0..1000).any(|_| random.chance(0)));
        assert!((0..1000).all(|_| random.chance(1_000_000)));
        // The size of the full range does not fit in a `u64`, which must not cause a panic.
        random.within(0..=u64::MAX);
    }
}
