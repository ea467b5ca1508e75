//! Caches the verified block digests of chunks, so that a short read need not fetch them again.
//!
//! The key is the chunk's checksum in the metadata, and the digests have been checked against it.
//! So an entry is right for every replica, epoch and user, and needs no invalidation.

use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory of the cache. It covers 14 GiB of chunks of the default size.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Estimated memory of an entry without its digests, in bytes.
const ENTRY_BYTES: usize = 256;

/// The block digests of the chunks of which a client has read parts.
#[derive(Debug, Default)]
pub(crate) struct DigestCache(Mutex<CachedDigests>);

#[derive(Debug, Default)]
struct CachedDigests {
    chunks: BTreeMap<Digest, Arc<ChunkSums>>,
    bytes: usize,
}

impl DigestCache {
    /// Returns the block digests of the chunk with this checksum.
    pub(crate) fn get(&self, checksum: Digest) -> Option<Arc<ChunkSums>> {
        self.0.lock().chunks.get(&checksum).cloned()
    }

    /// Adds block digests that match `checksum`, and evicts others to make space.
    pub(crate) fn insert(&self, checksum: Digest, sums: Arc<ChunkSums>) {
        let memory = |sums: &ChunkSums| ENTRY_BYTES + size_of_val(&sums.digests[..]);
        let CachedDigests { chunks, bytes } = &mut *self.0.lock();
        if chunks.contains_key(&checksum) {
            return;
        }

        // Evict the entries after the new one. Keys are hashes, so this is random replacement.
        *bytes += memory(&sums);
        while *bytes > BYTES_MAX
            && let Some((&key, evicted)) = chunks.range(checksum..).chain(&*chunks).next()
        {
            *bytes -= memory(evicted);
            chunks.remove(&key);
        }
        chunks.insert(checksum, sums);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_keeps_most_new_entries() {
        let cache = DigestCache::default();
        let digests = vec![Digest::UNKNOWN; 1024];
        let sums = Arc::new(ChunkSums { length: 64 << 20, crcs: Vec::new(), digests });
        let checksum = |number: u32| Digest::of(&number.to_le_bytes());

        for number in (0..2000).flat_map(|number| [number, number]) {
            cache.insert(checksum(number), Arc::clone(&sums));
        }

        assert_eq!(cache.0.lock().chunks.len(), BYTES_MAX / (ENTRY_BYTES + 32 * 1024));
        let hits = (1980..2000).filter_map(|number| cache.get(checksum(number))).count();
        assert!(hits >= 15, "{hits}");
    }
}
