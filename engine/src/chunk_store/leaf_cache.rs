//! Caches the leaf digests of blocks that were read in part, and the trailers of their records.
//!
//! A reader that wants some leaves of a block needs the digests of the others, which are not
//! stored. With this cache, the node hashes such a block once. It also keeps a CRC of each leaf, so
//! that a later read of a plain record checks its leaves without the rest of the block.
//!
//! A record leaves the cache before its space is freed, and when it is found damaged.
//!
//! Deliberately absent: payload, so every read checks bytes from the file; and open files, so an
//! entry keeps neither a descriptor nor disk space.

use super::index::{IndexedRecord, Location};
use super::record::RecordKey;
use super::sealed::OpenTrailer;
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES};
use dfs_core::types::checksum::{Digest, block_count, crc32c, leaf_digests};
use dfs_transport::lock::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::{Cache, DefaultLifecycle};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Maximum memory of the cache, in bytes.
const CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// Memory for a record apart from its blocks, in bytes. An encrypted record's key takes the most.
const RECORD_MEMORY_BYTES: u64 = 1536;
/// Memory for the sums of a block's leaves, and for its part of the trailer, in bytes.
const BLOCK_MEMORY_BYTES: u64 = 704;

/// The leaf cache of one chunk store.
pub struct LeafCache(Mutex<CachedRecords>);

struct CachedRecords {
    records: Cache<RecordKey, Arc<CachedRecord>, RecordMemory, FixedHasher>,
    generation: CacheGeneration,
}

/// Eviction depends on the hashes of keys, so a random seed would make simulations differ.
type FixedHasher = BuildHasherDefault<DefaultHasher>;

/// Counts the removals from a [`LeafCache`].
///
/// A reader takes it before it looks up its record. If it changes, that record may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheGeneration(u64);

/// What is needed to read a record without the index and without reading its trailer.
pub struct CachedRecord {
    pub location: Location,
    pub trailer: Arc<OpenTrailer>,
    blocks: Box<[OnceLock<LeafSums>]>,
}

/// The digest and the CRC32C of each leaf of one block.
pub struct LeafSums {
    digests: Vec<Digest>,
    crcs: Vec<u32>,
}

/// Weighs a record as if all its blocks were hashed, so that its weight never changes.
struct RecordMemory;

impl Weighter<RecordKey, Arc<CachedRecord>> for RecordMemory {
    fn weight(&self, _key: &RecordKey, record: &Arc<CachedRecord>) -> u64 {
        RECORD_MEMORY_BYTES + BLOCK_MEMORY_BYTES * record.blocks.len() as u64
    }
}

impl Default for LeafCache {
    fn default() -> LeafCache {
        let records =
            Cache::with(CACHE_BYTES, RecordMemory, FixedHasher::new(), DefaultLifecycle::default());
        LeafCache(Mutex::new(CachedRecords { records, generation: CacheGeneration(0) }))
    }
}

impl LeafCache {
    pub fn generation(&self) -> CacheGeneration {
        self.0.lock().generation
    }

    pub fn get(&self, key: &RecordKey) -> Option<Arc<CachedRecord>> {
        self.0.lock().records.get(key).cloned()
    }

    /// Returns the entry of a record that was opened in `generation`, or else a new one.
    ///
    /// The cache keeps the new entry only if nothing was removed since then.
    pub fn get_or_insert(
        &self,
        IndexedRecord { key, location }: IndexedRecord,
        trailer: &Arc<OpenTrailer>,
        generation: CacheGeneration,
    ) -> Arc<CachedRecord> {
        let mut cache = self.0.lock();
        if let Some(record) = cache.records.get(&key).filter(|record| record.location == location) {
            return record.clone();
        }

        let blocks = (0..block_count(location.layout.payload_length)).map(|_| OnceLock::new());
        let record =
            Arc::new(CachedRecord { location, trailer: trailer.clone(), blocks: blocks.collect() });
        if cache.generation == generation {
            cache.records.insert(key, record.clone());
        }
        record
    }

    /// Removes a record. If it was deleted or replaced, the index must already show that.
    pub fn remove(&self, key: &RecordKey) {
        let mut cache = self.0.lock();
        cache.generation.0 += 1;
        cache.records.remove(key);
    }

    /// Removes all records.
    pub fn clear(&self) {
        let mut cache = self.0.lock();
        cache.generation.0 += 1;
        cache.records.clear();
    }
}

impl CachedRecord {
    /// Returns the sums of the block at the chunk offset `from`, if that block was hashed.
    pub fn sums(&self, from: u32) -> Option<&LeafSums> {
        self.blocks.get((from / BLOCK_BYTES) as usize)?.get()
    }

    /// Returns the sums of the verified `block` at the chunk offset `from`. Hashes it only once.
    pub fn hash_block(&self, from: u32, block: &[u8]) -> &LeafSums {
        self.blocks[(from / BLOCK_BYTES) as usize].get_or_init(|| {
            #[cfg(test)]
            HASHED_BYTES.set(HASHED_BYTES.get() + block.len());

            let crcs = block.chunks(LEAF_BYTES as usize).map(crc32c).collect();
            LeafSums { digests: leaf_digests(block).collect(), crcs }
        })
    }
}

impl LeafSums {
    /// Returns the digests of the leaves outside `part`, a range of bytes in the block.
    pub fn siblings(&self, part: &Range<usize>) -> impl Iterator<Item = Digest> {
        let before = &self.digests[..part.start / LEAF_BYTES as usize];
        let after = &self.digests[part.end.div_ceil(LEAF_BYTES as usize)..];
        before.iter().chain(after).copied()
    }

    /// Returns true if `leaves`, which begin at the offset `start` in the block, match their CRCs.
    pub fn has_crcs(&self, start: usize, leaves: &[u8]) -> bool {
        let first = start / LEAF_BYTES as usize;
        let leaves = leaves.chunks(LEAF_BYTES as usize);
        let crcs = &self.crcs[first..first + leaves.len()];
        leaves.map(crc32c).eq(crcs.iter().copied())
    }
}

#[cfg(test)]
thread_local! {
    /// Number of bytes that this thread has hashed.
    pub static HASHED_BYTES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk_store::conformance::chunk;
    use crate::chunk_store::record::{Layout, Position, StoredChecksum, Trailer};
    use dfs_core::types::checksum::ChunkSums;
    use dfs_core::types::id::Epoch;

    #[test]
    fn a_full_cache_stays_within_its_memory_and_evicts_the_same_records_in_every_run() {
        const CHUNK_BYTES: u32 = 4 * 1024 * 1024;
        const RECORDS: u64 = 2000;
        let key = |number| RecordKey { chunk: chunk(number), epoch: Epoch(1) };

        // The cache does not look into the trailer, so all records share one.
        let sums = ChunkSums::of(b"x");
        let checksum = sums.checksum();
        let trailer = Trailer { key: key(0), sequence: 0, sums, checksum }.encode();
        let trailer = Arc::new(OpenTrailer::decode(&trailer, &Layout::of(1), None).unwrap());
        let location = Location {
            position: Position { segment: 0, offset: 0 },
            layout: Layout::of(CHUNK_BYTES),
            sequence: 0,
            checksum: StoredChecksum::Plain(checksum),
        };

        let run = || -> Vec<u64> {
            let cache = LeafCache::default();
            for number in (0..10 * RECORDS).map(|step| step * step / 1009 % RECORDS) {
                let record = IndexedRecord { key: key(number), location };
                cache.get_or_insert(record, &trailer, cache.generation());
            }
            (0..RECORDS).filter(|number| cache.get(&key(*number)).is_some()).collect()
        };

        let kept = run();
        let leaf_count = kept.len() * (CHUNK_BYTES / LEAF_BYTES) as usize;
        let sum_bytes = (leaf_count * (size_of::<Digest>() + size_of::<u32>())) as u64;
        assert!((CACHE_BYTES / 2..CACHE_BYTES).contains(&sum_bytes), "{sum_bytes}");
        assert_eq!(run(), kept);
    }
}
