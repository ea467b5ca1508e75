//! Keeps the inodes that the kernel is likely to use again, in bounded memory.
//!
//! The mount never asks the kernel to forget a name, because that would detach the working
//! directories and mount points below it. So the kernel may know inodes that this cache has
//! evicted. Inode numbers are the cluster's ids, so the mount can fetch such an inode again.

use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_client::InodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A cache of inodes that evicts the least recently used ones.
pub struct InodeCache {
    cached: BTreeMap<InodeId, CachedInode>,
    /// The sum of [`CachedInode::bytes`].
    bytes: usize,
    /// The memory limit for idle inodes.
    bytes_max: usize,
    /// Eviction starts when `bytes` exceeds this threshold.
    ///
    /// It stays above the size of the inodes in use, so that they do not cause a scan on every
    /// insertion.
    eviction_threshold: usize,
    /// A logical clock that advances with each use of an inode.
    uses: u64,
}

struct CachedInode {
    inode: Arc<Inode>,
    /// How many replies have given the inode to the kernel since it entered the cache.
    lookups: u64,
    /// The estimated memory of the inode.
    bytes: usize,
    /// The value of [`InodeCache::uses`] when the inode was last used.
    last_use: u64,
}

impl CachedInode {
    /// Returns true if the inode may be evicted.
    ///
    /// A directory that was removed must stay, because only the mount knows its generation.
    fn can_drop(&self) -> bool {
        let is_used =
            Arc::strong_count(&self.inode) > 1 || self.inode.number() == InodeNumber::ROOT;
        !is_used && self.inode.state.lock().links().removals() == 0
    }
}

impl InodeCache {
    pub fn new(bytes_max: usize) -> InodeCache {
        InodeCache {
            cached: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            eviction_threshold: bytes_max,
            uses: 0,
        }
    }

    pub fn get(&mut self, id: InodeId) -> Option<Arc<Inode>> {
        let cached = self.cached.get_mut(&id)?;
        self.uses += 1;
        cached.last_use = self.uses;
        Some(Arc::clone(&cached.inode))
    }

    /// Caches an inode, and adds `lookups` to the kernel's reference count for it.
    pub fn remember(&mut self, inode: &Arc<Inode>, lookups: u64) {
        let earlier_lookups = self.cached.get(&inode.id).map_or(0, |cached| cached.lookups);
        self.uses += 1;
        let lookups = earlier_lookups + lookups;
        let bytes = inode.bytes();

        let entry = CachedInode { inode: Arc::clone(inode), lookups, bytes, last_use: self.uses };
        let old_entry = self.cached.insert(inode.id, entry);
        self.bytes = self.bytes + bytes - old_entry.map_or(0, |cached| cached.bytes);

        if self.bytes > self.eviction_threshold {
            self.trim();
        }
    }

    /// Subtracts `lookups` from the kernel's reference count, and evicts the inode at zero.
    pub fn forget(&mut self, id: InodeId, lookups: u64) {
        let Some(cached) = self.cached.get_mut(&id) else { return };
        cached.lookups = cached.lookups.saturating_sub(lookups);

        if cached.lookups == 0 && cached.inode.number() != InodeNumber::ROOT {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: InodeId) {
        self.bytes -= self.cached.remove(&id).map_or(0, |cached| cached.bytes);
        // Lower the eviction threshold as the cache shrinks, so that at most `bytes_max` can be
        // added before the next trim.
        self.eviction_threshold = self.eviction_threshold.min(self.bytes + self.bytes_max);
    }

    /// Evicts the least recently used inodes, until a quarter of the limit is free.
    fn trim(&mut self) {
        let mut idle_inodes: Vec<&CachedInode> =
            self.cached.values().filter(|cached| cached.can_drop()).collect();
        idle_inodes.sort_unstable_by_key(|cached| std::cmp::Reverse(cached.last_use));

        // Going from the newest to the oldest, keep idle inodes up to the target size, and evict
        // the rest.
        let target_bytes = self.bytes_max / 4 * 3;
        let mut idle_bytes = 0;
        let mut victims = Vec::new();
        for cached in idle_inodes {
            idle_bytes += cached.bytes;
            if idle_bytes > target_bytes {
                cached.inode.handle_evicted();
                victims.push(cached.inode.id);
            }
        }

        for id in victims {
            self.remove(id);
        }
        self.eviction_threshold = self.bytes + self.bytes_max / 4;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inode::LiveInodes;
    use crate::limit::INODE_OVERHEAD_BYTES;
    use crate::state::{InodeState, Lifecycle};
    use dfs_core::types::time::FileTime;
    use tokio::time::Instant;

    #[test]
    fn only_idle_inodes_are_dropped_and_the_oldest_first() {
        // The cache has space for eight idle inodes. Each is added with one kernel reference.
        let live = LiveInodes::new(InodeId(1), None, crate::settings::NumberWidth::Bits64, 0);
        let mut cache = InodeCache::new(8 * INODE_OVERHEAD_BYTES);
        let directory = |id| {
            live.create(InodeState::new(
                InodeId(id),
                Lifecycle::Directory,
                FileTime(1).into(),
                Instant::now(),
            ))
        };

        // Inodes 1 (the root), 2 (in use) and 3 (a removed directory) must never be evicted.
        let open = directory(2);
        let removed = directory(3);
        removed.state.lock().handle_unlinked(Instant::now());

        for inode in [directory(1), Arc::clone(&open), removed, directory(4)] {
            cache.remember(&inode, 1);
        }

        // Overflow the cache. Inode 4 stays because it is used in each round.
        for id in 5..1000 {
            cache.remember(&directory(id), 1);
            assert!(cache.get(InodeId(4)).is_some() && cache.cached.len() <= 12);
        }

        // Of the idle inodes 5, 980 and 998, only the most recent one is still cached.
        let stays = [1, 2, 3, 5, 980, 998]
            .map(|id| cache.get(InodeId(id)).and(live.get(InodeId(id))).is_some());
        assert_eq!(stays, [true, true, true, false, false, true]);
    }
}
