//! Identifies states by 64 bits, as TLC does (Yu, Manolios and Lamport, CHARME 1999).

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = WordHasher(0);
    value.hash(&mut hasher);
    hasher.finish()
}

/// A part that states share until one of them changes it. It is hashed once for each change.
#[derive(Clone)]
pub struct Shared<T> {
    value: Rc<T>,
    fingerprint: u64,
}

impl<T: Clone + Hash> Shared<T> {
    pub fn new(value: T) -> Shared<T> {
        Shared { fingerprint: fingerprint(&value), value: Rc::new(value) }
    }

    pub fn update<R>(&mut self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(Rc::make_mut(&mut self.value));
        self.fingerprint = fingerprint(&self.value);
        result
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.fingerprint);
    }
}

/// Mixes each word like SplitMix64. Without optimisation, SipHash would take most of the time.
struct WordHasher(u64);

impl Hasher for WordHasher {
    fn write_u64(&mut self, word: u64) {
        let mut bits = (self.0 ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.0 = bits ^ (bits >> 31);
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while let [byte, rest @ ..] = bytes {
            self.write_u64(u64::from(*byte));
            bytes = rest;
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
