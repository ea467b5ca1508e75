//! Remembers any number of keys in fixed memory.
//!
//! The filter never misses a key. It reports one in twenty other keys too once it holds a million,
//! so use it only where such a report makes the mount more cautious.

use crate::limit::BLOOM_FILTER_BYTES;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A set that only grows. It allocates its memory with the first key.
#[derive(Default)]
pub struct BloomFilter(Vec<u8>);

impl BloomFilter {
    pub fn insert(&mut self, key: &impl Hash) {
        self.0.resize(BLOOM_FILTER_BYTES, 0);
        for bit in bits_of(key) {
            self.0[bit / 8] |= 1 << (bit % 8);
        }
    }

    pub fn may_contain(&self, key: &impl Hash) -> bool {
        let is_set = |bit: usize| self.0[bit / 8] & (1 << (bit % 8)) != 0;
        !self.0.is_empty() && bits_of(key).into_iter().all(is_set)
    }
}

fn bits_of(key: &impl Hash) -> [usize; 2] {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);

    let hash = hasher.finish();
    [hash as u32, (hash >> 32) as u32].map(|half| half as usize % (8 * BLOOM_FILTER_BYTES))
}
