//! How full a storage node is.

use super::NodeFacts;
use dfs_core::placement::class::FreeShare;

/// Two nodes count as balanced if the emptier one's fill is at least this percentage of the fuller
/// one's.
const BALANCED_PERCENT: u128 = 90;
/// The approximate size of a stored chunk's header and checksums.
const RECORD_OVERHEAD_BYTES: u64 = 512;
/// The unit in which a disk allocates space.
const DISK_BLOCK_BYTES: u64 = 4096;

/// The disk usage of a storage node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fill {
    /// The bytes that the node's chunks occupy.
    pub used: u64,
    /// The bytes available for chunks in total, used or free.
    pub capacity: u64,
}

impl Fill {
    pub fn of(node: &NodeFacts) -> Fill {
        Fill {
            used: node.chunk_bytes,
            capacity: node.chunk_bytes.saturating_add(node.available_bytes),
        }
    }

    /// Returns the used and the free bytes.
    pub fn free_share(self) -> FreeShare {
        FreeShare { used_bytes: self.used, free_bytes: self.capacity.saturating_sub(self.used) }
    }

    /// Returns the used fraction of the capacity, in units of 2^-64.
    pub fn fraction(self) -> u128 {
        (u128::from(self.used) << 64) / u128::from(self.capacity.max(self.used).max(1))
    }

    /// Returns true if `target` is clearly emptier, and moving `bytes` to it would not overshoot.
    pub fn can_give(self, target: Fill, bytes: u64) -> bool {
        let is_clearly_emptier = target.fraction() * 100 < self.fraction() * BALANCED_PERCENT;
        let source_after = Fill { used: self.used.saturating_sub(bytes), ..self };
        let target_after = Fill { used: target.used.saturating_add(bytes), ..target };
        is_clearly_emptier && target_after.fraction() <= source_after.fraction()
    }
}

/// Estimates the disk space for a chunk of `length` bytes, with its header and checksums.
pub(super) fn size_on_disk(length: u32) -> u64 {
    (u64::from(length) + RECORD_OVERHEAD_BYTES).next_multiple_of(DISK_BLOCK_BYTES)
}
