//! Caches the verified blocks of blobs.
//!
//! A blob never changes, and its number is never reused within one history of the metadata, even if
//! its upload is aborted. So a block needs no invalidation.
//!
//! An isolated short read fetches only its leaves, and leaves an empty *placeholder* for its block.
//! A later read that finds the placeholder is a neighbour, and fetches the whole block. A
//! placeholder counts as a whole block, so it lasts exactly as long as the block would have.

use super::table::{CacheTable, ENTRY_BYTES, Purpose};
use crate::files::transfer::download::target::ReadTarget;
use bytes::Bytes;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::id::{BlobNumber, ChunkIndex, History};
use dfs_core::types::range::ChunkSpan;

/// A read of more bytes than this always fetches whole blocks.
const SHORT_READ_BYTES_MAX: u32 = BLOCK_BYTES / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BlockKey {
    /// Two recoveries from one backup can give the same number to different blobs.
    history: Option<History>,
    blob: BlobNumber,
    chunk: ChunkIndex,
    /// The block's offset in its chunk, in bytes.
    offset: u32,
}

impl BlockKey {
    /// Returns the keys of the blocks that contain `target`, in order.
    fn all_of(history: Option<History>, target: ReadTarget) -> Vec<BlockKey> {
        let span = target.blocks();
        let offsets = (span.offset..span.offset + span.length).step_by(BLOCK_BYTES as usize);
        offsets
            .map(|offset| BlockKey { history, blob: target.blob, chunk: target.index, offset })
            .collect()
    }
}

/// The most recently used blocks.
pub(in crate::files::transfer::download) struct BlockCache(CacheTable<BlockKey, Bytes>);

impl BlockCache {
    /// Creates a cache with the memory for `blocks` full blocks. More short ones fit.
    ///
    /// Prefetching stops once twice that number of blocks, mostly short ones, has gone unused.
    pub fn new(blocks: usize) -> BlockCache {
        BlockCache(CacheTable::new(blocks * (BLOCK_BYTES as usize + ENTRY_BYTES), 2 * blocks))
    }

    /// Reads `target`. Calls `fetch` for the blocks that are neither cached nor being fetched.
    ///
    /// For an isolated short read, it calls `fetch` with `target` itself.
    pub async fn read<E, F: Future<Output = Result<Bytes, E>>>(
        &self,
        history: Option<History>,
        target: ReadTarget,
        fetch: impl FnOnce(ReadTarget) -> F,
    ) -> Result<Bytes, E> {
        let keys = BlockKey::all_of(history, target);
        if self.is_isolated(&keys, target.part) {
            for key in keys {
                self.0.insert(key, Bytes::new(), BLOCK_BYTES as usize, Purpose::Demand);
            }
            return Box::pin(fetch(target)).await;
        }

        self.0.await_fetch(&keys).await;
        let mut blocks: Vec<Bytes> =
            keys.iter().map(|key| self.0.get(*key).unwrap_or_default()).collect();

        // Fetch from the first missing block to the last one, in one request.
        if let Some(first) = blocks.iter().position(Bytes::is_empty) {
            let last = blocks.iter().rposition(Bytes::is_empty).unwrap_or(first);
            let new_blocks = self.fill(&keys[first..=last], target, Purpose::Demand, fetch).await?;
            blocks.splice(first..=last, new_blocks);
        }

        let start = (target.part.offset % BLOCK_BYTES) as usize;
        Ok(join(blocks).slice(start..start + target.part.length as usize))
    }

    /// Returns true if `part`, which is in the blocks `keys`, is short and has no recent neighbour.
    fn is_isolated(&self, keys: &[BlockKey], part: ChunkSpan) -> bool {
        // A sequential reader begins at the start of a chunk, or continues from the previous byte.
        let Some(previous_byte) = part.offset.checked_sub(1) else { return false };
        let previous = BlockKey { offset: previous_byte / BLOCK_BYTES * BLOCK_BYTES, ..keys[0] };

        part.length <= SHORT_READ_BYTES_MAX
            && !keys.iter().chain([&previous]).any(|key| self.0.expects(*key, |_| true))
    }

    /// Caches the blocks of `target`, unless a reader has got there first.
    pub async fn prefetch<E, F: Future<Output = Result<Bytes, E>>>(
        &self,
        history: Option<History>,
        target: ReadTarget,
        fetch: impl FnOnce(ReadTarget) -> F,
    ) -> Result<(), E> {
        let keys = BlockKey::all_of(history, target);
        if !keys.iter().any(|key| self.0.expects(*key, |_| true)) {
            self.fill(&keys, target, Purpose::Prefetch, fetch).await?;
        }
        Ok(())
    }

    /// Caches the whole content of a blob that has one chunk.
    pub fn insert_blob(&self, history: Option<History>, blob: BlobNumber, content: &[u8]) {
        let first = BlockKey { history, blob, chunk: ChunkIndex(0), offset: 0 };
        self.insert(first, content, Purpose::Demand);
    }

    /// Returns true if a blob's first block is cached or being fetched.
    pub fn expects_blob(&self, history: Option<History>, blob: BlobNumber) -> bool {
        self.0.expects(BlockKey { history, blob, chunk: ChunkIndex(0), offset: 0 }, |_| true)
    }

    /// Returns how many more blocks may be prefetched.
    pub fn credit(&self) -> usize {
        self.0.credit()
    }

    /// Fetches, caches and returns consecutive blocks of the chunk of `target`.
    async fn fill<E, F: Future<Output = Result<Bytes, E>>>(
        &self,
        keys: &[BlockKey],
        target: ReadTarget,
        purpose: Purpose,
        fetch: impl FnOnce(ReadTarget) -> F,
    ) -> Result<Vec<Bytes>, E> {
        let offset = keys[0].offset;
        let length = (keys.len() as u32 * BLOCK_BYTES).min(target.chunk_length - offset);
        let part = ChunkSpan { offset, length, ..target.part };

        let _fetch = self.0.begin_fetch(keys.to_vec(), purpose);
        let bytes = Box::pin(fetch(ReadTarget { part, ..target })).await?;
        Ok(self.insert(keys[0], &bytes, purpose))
    }

    /// Splits `bytes` into blocks from `key` on. Caches and returns them.
    fn insert(&self, mut key: BlockKey, bytes: &[u8], purpose: Purpose) -> Vec<Bytes> {
        // Copy each block, because a slice would keep its whole buffer in memory.
        let blocks: Vec<Bytes> =
            bytes.chunks(BLOCK_BYTES as usize).map(Bytes::copy_from_slice).collect();
        for block in &blocks {
            self.0.insert(key, block.clone(), block.len(), purpose);
            key.offset += BLOCK_BYTES;
        }
        blocks
    }
}

/// Concatenates pieces. A single piece is not copied.
pub(super) fn join(mut pieces: Vec<Bytes>) -> Bytes {
    if pieces.len() == 1 { pieces.swap_remove(0) } else { pieces.concat().into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::InodeId;
    use std::ops::Range;

    const CHUNK_LENGTH: u32 = 200_000;

    fn content(range: Range<u32>) -> Bytes {
        range.map(|offset| (offset % 251) as u8).collect()
    }

    /// Reads and checks a range. Returns the range that was fetched for it.
    async fn read(cache: &BlockCache, history: u64, range: Range<u32>) -> Option<Range<u32>> {
        let target = ReadTarget {
            inode: InodeId(2),
            blob: BlobNumber(1),
            index: ChunkIndex(0),
            chunk_length: CHUNK_LENGTH,
            part: ChunkSpan { index: 0, offset: range.start, length: range.end - range.start },
        };

        let mut fetched_range = None;
        let fetch = |ReadTarget { part, .. }: ReadTarget| {
            let range = part.offset..part.offset + part.length;
            fetched_range = Some(range.clone());
            async move {
                tokio::task::yield_now().await;
                Ok::<_, ()>(content(range))
            }
        };
        assert!(cache.read(Some(History(history)), target, fetch).await == Ok(content(range)));
        fetched_range
    }

    #[tokio::test]
    async fn only_missing_blocks_are_fetched_and_only_once() {
        let cache = BlockCache::new(4);
        let fetches = tokio::join!(biased; read(&cache, 0, 0..9), read(&cache, 0, 70..90));
        assert_eq!(fetches, (Some(0..BLOCK_BYTES), None));

        assert_eq!(read(&cache, 0, 9..199_000).await, Some(BLOCK_BYTES..CHUNK_LENGTH));
        assert_eq!(read(&cache, 0, 70_000..CHUNK_LENGTH).await, None);
    }

    #[tokio::test]
    async fn written_blocks_are_used_until_a_recovery() {
        let cache = BlockCache::new(4);
        cache.insert_blob(Some(History(0)), BlobNumber(1), &content(0..CHUNK_LENGTH));

        assert_eq!(read(&cache, 0, 5..CHUNK_LENGTH).await, None);
        assert_eq!(read(&cache, 1, 0..9).await, Some(0..BLOCK_BYTES));
    }

    #[tokio::test]
    async fn an_isolated_read_fetches_only_its_range_and_a_neighbour_fetches_the_block() {
        let cache = BlockCache::new(4);
        let block = |number: u32| Some(number * BLOCK_BYTES..(number + 1) * BLOCK_BYTES);

        // Of three concurrent reads in a block, the second one fetches it for the third.
        let fetches = tokio::join!(
            biased;
            read(&cache, 0, 70_000..74_000),
            read(&cache, 0, 90_000..94_000),
            read(&cache, 0, 80_000..84_000)
        );
        assert_eq!(fetches, (Some(70_000..74_000), block(1), None));

        // A read that continues into the next block is a neighbour too.
        assert_eq!(read(&cache, 0, 2 * BLOCK_BYTES..2 * BLOCK_BYTES + 9).await, block(2));
        assert_eq!(read(&cache, 0, 199_000..199_009).await, Some(199_000..199_009));
    }

    #[tokio::test]
    async fn a_read_is_no_neighbour_of_one_whose_block_would_have_been_evicted() {
        let cache = BlockCache::new(1);
        for range in [5..9, 70_000..70_009, 15..19] {
            assert_eq!(read(&cache, 0, range.clone()).await, Some(range));
        }
    }
}
