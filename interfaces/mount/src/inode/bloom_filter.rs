//! Remembers the names that the mount has forgotten, but for which the kernel may have entries.
//!
//! This is a Bloom filter, so its memory is fixed and it never misses a name. It reports one in
//! twenty other names too once it holds a million, which only makes a lookup more cautious.

use crate::entry_name::EntryName;
use crate::limit::FORGOTTEN_NAMES_BYTES;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A set of names that only grows. It allocates its memory with the first name.
#[derive(Default)]
pub struct ForgottenNames(Vec<u8>);

impl ForgottenNames {
    pub fn insert(&mut self, name: &EntryName) {
        self.0.resize(FORGOTTEN_NAMES_BYTES, 0);
        for bit in bits_of(name) {
            self.0[bit / 8] |= 1 << (bit % 8);
        }
    }

    pub fn may_contain(&self, name: &EntryName) -> bool {
        let is_set = |bit: usize| self.0[bit / 8] & (1 << (bit % 8)) != 0;
        !self.0.is_empty() && bits_of(name).into_iter().all(is_set)
    }
}

fn bits_of(name: &EntryName) -> [usize; 2] {
    let mut hasher = DefaultHasher::new();
    name.directory.0.hash(&mut hasher);
    name.name.hash(&mut hasher);

    let hash = hasher.finish();
    [hash as u32, (hash >> 32) as u32].map(|half| half as usize % (8 * FORGOTTEN_NAMES_BYTES))
}
