//! Keeps the inodes that the kernel is likely to use again, in bounded memory.
//!
//! The kernel is never asked to forget a name: it would also cut off the working directories and mount points below it. So it may
//! know more inodes than the mount. Its numbers are the ids of the cluster, which has everything that is dropped here.

use crate::inode::Inode;
use crate::interface::InodeNumber;
use dfs_client::InodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct InodeCache {
    cached: BTreeMap<InodeId, CachedInode>,
    /// The sum of [`CachedInode::bytes`].
    bytes: usize,
    /// The limit for the inodes that are not in use.
    bytes_max: usize,
    /// Inodes are dropped when `bytes` exceeds this. It leaves room besides those in use, so that they are rarely searched.
    bytes_trimmed_at: usize,
    /// The number of uses of all inodes.
    uses: u64,
}

struct CachedInode {
    inode: Arc<Inode>,
    /// How many replies have given the inode to the kernel since it entered the cache.
    lookups: u64,
    /// The estimated memory of the inode.
    bytes: usize,
    /// [`InodeCache::uses`] at its last use.
    last_use: u64,
}

impl CachedInode {
    /// Returns false if the inode is in use, or the cluster could not restore its generation.
    fn can_drop(&self) -> bool {
        let is_used = Arc::strong_count(&self.inode) > 1 || self.inode.number() == InodeNumber::ROOT;
        !is_used && self.inode.state.lock().links().removals() == 0
    }
}

impl InodeCache {
    pub fn new(bytes_max: usize) -> InodeCache {
        InodeCache { cached: BTreeMap::new(), bytes: 0, bytes_max, bytes_trimmed_at: bytes_max, uses: 0 }
    }

    pub fn get(&mut self, id: InodeId) -> Option<Arc<Inode>> {
        let cached = self.cached.get_mut(&id)?;
        self.uses += 1;
        cached.last_use = self.uses;
        Some(Arc::clone(&cached.inode))
    }

    /// Keeps an inode, and counts this many replies that give it to the kernel.
    pub fn remember(&mut self, inode: &Arc<Inode>, lookups: u64) {
        let known = self.cached.get(&inode.id).map_or(0, |known| known.lookups);
        self.uses += 1;
        let lookups = known + lookups;
        let bytes = inode.bytes();
        let old =
            self.cached.insert(inode.id, CachedInode { inode: Arc::clone(inode), lookups, bytes, last_use: self.uses });
        self.bytes = self.bytes + bytes - old.map_or(0, |old| old.bytes);
        if self.bytes > self.bytes_trimmed_at {
            self.trim();
        }
    }

    pub fn forget(&mut self, id: InodeId, lookups: u64) {
        let Some(cached) = self.cached.get_mut(&id) else { return };
        cached.lookups = cached.lookups.saturating_sub(lookups);
        if cached.lookups == 0 && cached.inode.number() != InodeNumber::ROOT {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: InodeId) {
        self.bytes -= self.cached.remove(&id).map_or(0, |cached| cached.bytes);
        self.bytes_trimmed_at = self.bytes_trimmed_at.min(self.bytes + self.bytes_max);
    }

    /// Drops the inodes that were not used for the longest time, until a quarter of the limit is free.
    fn trim(&mut self) {
        let mut idle: Vec<&CachedInode> = self.cached.values().filter(|cached| cached.can_drop()).collect();
        idle.sort_unstable_by_key(|cached| std::cmp::Reverse(cached.last_use));
        let mut bytes = 0;
        let surplus = idle.into_iter().skip_while(|cached| {
            bytes += cached.bytes;
            bytes <= self.bytes_max / 4 * 3
        });
        let surplus: Vec<InodeId> = surplus.map(|cached| cached.inode.id).collect();
        surplus.into_iter().for_each(|id| self.remove(id));
        self.bytes_trimmed_at = self.bytes + self.bytes_max / 4;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inode::LiveInodes;
    use crate::limit::INODE_OVERHEAD_BYTES;
    use crate::state::{InodeState, Lifecycle};
    use dfs_core::time::FileTime;
    use tokio::time::Instant;

    #[test]
    fn only_idle_inodes_are_dropped_and_the_oldest_first() {
        let live = LiveInodes::new(InodeId(1), Default::default());
        let mut cache = InodeCache::new(8 * INODE_OVERHEAD_BYTES);
        let directory =
            |id| live.create(InodeState::new(InodeId(id), Lifecycle::Directory, FileTime(1).into(), Instant::now()));
        let open = directory(2);
        let removed = directory(3);
        removed.state.lock().handle_unlinked(Instant::now());
        for inode in [directory(1), Arc::clone(&open), removed, directory(4)] {
            cache.remember(&inode, 1);
        }
        for id in 5..1000 {
            cache.remember(&directory(id), 1);
            assert!(cache.get(InodeId(4)).is_some() && cache.cached.len() <= 12);
        }
        let stays = [1, 2, 3, 5, 980, 998].map(|id| cache.get(InodeId(id)).and(live.get(InodeId(id))).is_some());
        assert_eq!(stays, [true, true, true, false, false, true]);
    }
}
