//! Sets of chunks within a group of up to 16 chunks.

use crate::limit::CHUNKS_PER_GROUP;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A set of chunks of one group. Bit *i* stands for the chunk at position *i* of the group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChunkMask(pub u16);

impl ChunkMask {
    /// The set without any chunk.
    pub const EMPTY: ChunkMask = ChunkMask(0);

    /// Returns the set with only the chunk at `slot`, which must be below [`CHUNKS_PER_GROUP`].
    #[must_use]
    pub fn of(slot: u32) -> ChunkMask {
        assert!(slot < CHUNKS_PER_GROUP, "a slot lies within its group");
        ChunkMask(1 << slot)
    }

    /// Returns true if the set contains the chunk at position `slot` of the group.
    #[must_use]
    pub fn has(self, slot: u32) -> bool {
        slot < CHUNKS_PER_GROUP && self.0 & (1 << slot) != 0
    }

    /// Returns the chunks that are in this set, in `other` or in both.
    #[must_use]
    pub fn union(self, other: ChunkMask) -> ChunkMask {
        ChunkMask(self.0 | other.0)
    }

    /// Returns the chunks of this set that are not in `other`.
    #[must_use]
    pub fn without(self, other: ChunkMask) -> ChunkMask {
        ChunkMask(self.0 & !other.0)
    }

    /// Returns true if the set contains no chunk.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the number of chunks in the set.
    #[must_use]
    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns the positions of the chunks in the set, in ascending order.
    pub fn slots(self) -> impl Iterator<Item = u32> {
        (0..CHUNKS_PER_GROUP).filter(move |slot| self.has(*slot))
    }
}

impl fmt::Debug for ChunkMask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkMask({:016b})", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mask_is_a_set_of_slots() {
        let mask = ChunkMask::of(0).union(ChunkMask::of(15));
        assert_eq!(mask.slots().collect::<Vec<_>>(), [0, 15]);
        assert_eq!(mask.count(), 2);
        assert!(!mask.has(16));
        assert_eq!(mask.without(ChunkMask::of(0)), ChunkMask::of(15));
        assert!(mask.without(mask).is_empty());
    }
}
