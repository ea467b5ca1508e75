//! Verifies stored chunks.

use super::on_disk;
use crate::storage::storage_node::StorageNode;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::{ChunkHasher, Digest};
use dfs_core::types::id::{ChunkId, Epoch};
use dfs_core::wire::membership::Receipt;
use dfs_engine::chunk_store::{ChunkCheck, ChunkReader, RecordKey, StoreError};
use std::time::Duration;
use tokio::time::sleep;

/// How many times [`read_from_disk`] tries an unreadable chunk before it tests the disk.
const READS_MAX: usize = 3;
/// The pause after each failed read in [`read_back_from_disk`].
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How many other chunks [`read_from_disk`] tries, to test whether the disk works.
const TEST_CHUNKS_MAX: usize = 2;

/// Reads a whole local chunk, checks that its checksum is `expected`, and returns the checksum.
///
/// # Errors
/// [`Refusal::ChunkMissing`] if the chunk is not stored here, [`Refusal::ChunkDamaged`] if its
/// checksum is not `expected`, or an error of the chunk store.
pub async fn read_back(
    node: &StorageNode,
    chunk: ChunkId,
    epoch: Epoch,
    expected: Digest,
) -> Result<Digest, Refusal> {
    let reader = node.store.read_cold(chunk, epoch).await?;
    let checksum = read_whole(node, RecordKey { chunk, epoch }, &reader).await?;
    require_checksum(chunk, checksum, expected)
}

/// Reads a whole local chunk from disk, checks that its checksum is `expected`, and returns it.
///
/// Bypasses the page cache, and retries failed reads.
///
/// # Errors
/// Fails if the chunk is missing, damaged or unreadable, or if the chunk store has failed.
pub async fn read_back_from_disk(
    node: &StorageNode,
    key: RecordKey,
    expected: Digest,
) -> Result<Digest, Refusal> {
    let checksum = read_from_disk(node, key, None, RETRY_PAUSE).await?;
    require_checksum(key.chunk, checksum, expected)
}

/// Checks a chunk that the disk failed to read for a rebuild, and reports it if the error lasts.
///
/// Otherwise the leader would count the replica, and repeat the rebuild until the next scrub.
pub async fn check_unreadable(node: &StorageNode, key: RecordKey) {
    if !node.store.is_damaged(key.chunk, key.epoch) {
        let _ = on_disk(node, read_from_disk(node, key, None, RETRY_PAUSE)).await;
    }
}

/// Returns the checksum if `actual` equals `expected`. Otherwise logs the damage and fails.
fn require_checksum(chunk: ChunkId, actual: Digest, expected: Digest) -> Result<Digest, Refusal> {
    if actual == expected {
        return Ok(expected);
    }

    tracing::error!(%chunk, %expected, found = %actual, "a stored copy has the wrong checksum");
    Err(Refusal::ChunkDamaged)
}

/// Reads and verifies a whole chunk, bypassing the page cache, and returns its checksum.
///
/// If the chunk was marked as damaged but is intact, this reports it to the leader as intact.
///
/// A failed read is retried a few times, with a `pause` after each. If all attempts fail, the node
/// tests the disk by reading other data, starting with the chunk `last_readable`. It marks and
/// reports the chunk as damaged only if that test succeeds, because otherwise the whole disk may be
/// briefly offline.
///
/// # Errors
/// [`Refusal::ChunkMissing`], [`Refusal::ChunkDamaged`], [`Refusal::ChunkUnreadable`], or another
/// error of the chunk store.
pub async fn read_from_disk(
    node: &StorageNode,
    key: RecordKey,
    last_readable: Option<RecordKey>,
    pause: Duration,
) -> Result<Digest, Refusal> {
    let read = async |key| {
        let _ = node.store.drop_cached(key).await;
        let ChunkCheck { reader, has_intact_header } = node.store.begin_check(key).await?;
        let checksum = read_whole(node, key, &reader).await?;

        // `found_intact` clears the chunk's damage mark, and returns true if it had one.
        if node.store.found_intact(&key) {
            tracing::warn!(chunk = %key, "a copy that was damaged can be read again");
            node.reports.add(Receipt::of_intact(key.chunk, key.epoch, checksum).into());
        }
        if !has_intact_header {
            repair_header(node, key, &reader).await;
        }
        Ok(checksum)
    };

    for _ in 0..READS_MAX {
        match read(key).await {
            Err(Refusal::ChunkUnreadable) => sleep(pause).await,
            outcome => return outcome,
        }
    }

    // Test the disk by reading other chunks. If there are none, read the store's identity record.
    let first_keys =
        node.store.list(None, TEST_CHUNKS_MAX).await?.into_iter().map(|chunk| chunk.key);
    let last_key = node.store.last().await?;
    let candidates = last_readable.into_iter().chain(last_key).chain(first_keys);
    let test_keys: Vec<_> =
        candidates.filter(|candidate| *candidate != key).take(TEST_CHUNKS_MAX).collect();

    let mut is_disk_readable = test_keys.is_empty() && node.store.can_read_identity().await?;
    for test_key in test_keys {
        // A disk that returns damaged bytes is online too.
        if matches!(read(test_key).await, Ok(_) | Err(Refusal::ChunkDamaged)) {
            is_disk_readable = true;
            break;
        }
    }
    if !is_disk_readable {
        return Err(Refusal::ChunkUnreadable);
    }

    // Try the chunk one last time, because the disk may have come back online just before the test.
    match read(key).await {
        Err(Refusal::ChunkUnreadable) => {}
        outcome => return outcome,
    }

    tracing::warn!(chunk = %key, "the disk cannot read a chunk; marking it as damaged");
    let _ = node.store.mark_unreadable(key).await;
    Err(Refusal::ChunkDamaged)
}

/// Rewrites a chunk whose payload is intact, but whose record has a damaged header.
///
/// The replica keeps counting even if that fails, because it is readable and may be the last one.
async fn repair_header(node: &StorageNode, key: RecordKey, reader: &ChunkReader) {
    match node.store.rewrite(reader).await {
        Ok(()) => tracing::warn!(chunk = %key, "rewrote a chunk whose header was damaged"),
        // The header only looked damaged, because the record was being deleted or replaced.
        Err(StoreError::Missing) => {}
        Err(error) => tracing::warn!(
            chunk = %key,
            %error,
            "cannot rewrite a chunk whose header is damaged; the next scrub will try again"
        ),
    }
}

/// Reads a whole chunk, verifies it against its stored checksums, and returns its checksum.
async fn read_whole(
    node: &StorageNode,
    key: RecordKey,
    reader: &ChunkReader,
) -> Result<Digest, Refusal> {
    let mut hasher = ChunkHasher::new();
    while hasher.length() < reader.sums().length {
        // Read the next piece. `u32::MAX` as the end means up to the end of the chunk.
        hasher.update(&reader.read(hasher.length(), u32::MAX).await?);
    }

    let actual_sums = hasher.finish();
    if actual_sums != *reader.sums() {
        reader.found_damaged().await;
        tracing::error!(%key, "a stored copy does not match its checksum");
        return Err(Refusal::ChunkDamaged);
    }

    node.store.count_check();
    Ok(actual_sums.checksum())
}
