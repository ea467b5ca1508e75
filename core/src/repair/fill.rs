//! How full a storage node is.

use super::NodeFacts;

/// Nothing moves to a node that is at least this full, in percent of the fill of the node that has the copy.
const BALANCED_PERCENT: u128 = 90;

/// The bytes of a node's chunks, and the room that it has for chunks in total.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fill {
    pub used: u64,
    pub room: u64,
}

impl Fill {
    pub fn of(node: &NodeFacts) -> Fill {
        Fill { used: node.chunk_bytes, room: node.chunk_bytes.saturating_add(node.available_bytes) }
    }

    /// Returns the used part of the room, in units of 2^-64.
    pub fn part(self) -> u128 {
        (u128::from(self.used) << 64) / u128::from(self.room.max(self.used).max(1))
    }

    /// Returns true if `other` is clearly emptier, and would not be fuller if `bytes` moved to it.
    pub fn can_give(self, other: Fill, bytes: u64) -> bool {
        let given = Fill { used: self.used.saturating_sub(bytes), ..self };
        let taken = Fill { used: other.used.saturating_add(bytes), ..other };
        other.part() * 100 < self.part() * BALANCED_PERCENT && taken.part() <= given.part()
    }
}

/// Returns about how many bytes a chunk of `length` bytes takes on a disk, with its header and checksums.
pub(super) fn space(length: u32) -> u64 {
    (u64::from(length) + 512).next_multiple_of(4096)
}
