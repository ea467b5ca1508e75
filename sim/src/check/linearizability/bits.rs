//! Sets of small numbers, stored as bits.

const BITS: usize = u64::BITS as usize;

/// A set of numbers that are smaller than a fixed bound.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BitSet(Box<[u64]>);

impl BitSet {
    /// Creates an empty set for numbers below `bound`.
    pub(super) fn new(bound: usize) -> BitSet {
        BitSet(vec![0; bound.div_ceil(BITS)].into())
    }

    pub(super) fn has(&self, number: usize) -> bool {
        (self.0[number / BITS] >> (number % BITS)) & 1 == 1
    }

    pub(super) fn add(&mut self, number: usize) {
        self.0[number / BITS] |= 1 << (number % BITS);
    }

    /// True if `other` contains all numbers of this set. Both sets must have the same bound.
    pub(super) fn is_subset(&self, other: &BitSet) -> bool {
        self.0.iter().zip(&other.0).all(|(mine, theirs)| mine & !theirs == 0)
    }
}
