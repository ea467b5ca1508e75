//! Verifies stored chunks.

use crate::storage::storage_node::StorageNode;
use dfs_core::checksum::{ChunkHasher, Digest};
use dfs_core::id::{ChunkId, Epoch};
use dfs_core::refusal::Refusal;
use dfs_core::wire::membership::Receipt;
use dfs_engine::chunk_store::RecordKey;
use std::time::Duration;
use tokio::time::sleep;

/// Number of times that [`read_from_disk`] tries to read a chunk that the disk cannot read, with a pause after each.
const READS_MAX: usize = 3;
/// Pause after each of these attempts in [`read_back_from_disk`].
const PAUSE: Duration = Duration::from_millis(500);

/// Reads the whole chunk from the disk of this node and returns its checksum, which equals `expected`.
///
/// # Errors
/// [`Refusal::ChunkMissing`] if the chunk is not stored here, [`Refusal::ChunkDamaged`] if its checksum is not
/// `expected`, or an error of the chunk store.
pub async fn read_back(node: &StorageNode, chunk: ChunkId, epoch: Epoch, expected: Digest) -> Result<Digest, Refusal> {
    is_expected(chunk, read_whole(node, RecordKey { chunk, epoch }).await?, expected)
}

/// The same as [`read_back`], but reads from the disk, as [`read_from_disk`] does.
///
/// # Errors
/// The errors of both.
pub async fn read_back_from_disk(node: &StorageNode, key: RecordKey, expected: Digest) -> Result<Digest, Refusal> {
    is_expected(key.chunk, read_from_disk(node, key, None, PAUSE).await?, expected)
}

/// Returns the checksum of a stored copy if it is the expected one.
fn is_expected(chunk: ChunkId, found: Digest, expected: Digest) -> Result<Digest, Refusal> {
    if found == expected {
        return Ok(expected);
    }
    tracing::error!(%chunk, %expected, %found, "a stored copy has a wrong checksum");
    Err(Refusal::ChunkDamaged)
}

/// Reads a whole chunk from the disk, not from the cache of the operating system. Checks it against the checksums that are
/// stored with it, and returns its checksum. If the chunk counted as damaged, reports that it is intact.
///
/// If the disk cannot read the chunk several times, with a `pause` after each, the node reads another chunk: `readable`,
/// or the last or the first one in the store, or else the identity of the store. If this works, the chunk counts as damaged and is reported.
/// Otherwise, the whole disk may be away for a moment.
///
/// # Errors
/// [`Refusal::ChunkMissing`], [`Refusal::ChunkDamaged`], [`Refusal::ChunkUnreadable`], or another error of the chunk
/// store.
pub async fn read_from_disk(
    node: &StorageNode,
    key: RecordKey,
    readable: Option<RecordKey>,
    pause: Duration,
) -> Result<Digest, Refusal> {
    let read = async |key| {
        let _ = node.store.drop_cached(key).await;
        let read_back = read_whole(node, key).await?;
        if node.store.found_intact(&key) {
            tracing::warn!(chunk = %key, "a copy that was damaged can be read again");
            node.reports.add(Receipt::of_intact(key.chunk, key.epoch, read_back).into());
        }
        Ok(read_back)
    };
    for _ in 0..READS_MAX {
        match read(key).await {
            Err(Refusal::ChunkUnreadable) => sleep(pause).await,
            outcome => return outcome,
        }
    }
    let first = node.store.list(None, 2).await?.into_iter().map(|chunk| chunk.key);
    let others = readable.into_iter().chain(node.store.last().await?).chain(first).filter(|other| *other != key);
    let others = Vec::from_iter(others.take(2));
    let mut is_disk_readable = others.is_empty() && node.store.can_read_identity().await?;
    for other in others {
        is_disk_readable = is_disk_readable || read(other).await.is_ok();
    }
    if !is_disk_readable {
        return Err(Refusal::ChunkUnreadable);
    }
    // The disk may have been away until now.
    match read(key).await {
        Err(Refusal::ChunkUnreadable) => {}
        outcome => return outcome,
    }
    tracing::warn!(chunk = %key, "the disk cannot read a chunk, which counts as damaged now");
    let _ = node.store.give_up(key).await;
    Err(Refusal::ChunkDamaged)
}

/// Reads a whole chunk, checks it against the checksums that are stored with it, and returns its checksum.
async fn read_whole(node: &StorageNode, key: RecordKey) -> Result<Digest, Refusal> {
    let reader = node.store.read_cold(key.chunk, key.epoch).await?;
    let mut hasher = ChunkHasher::new();
    while hasher.length() < reader.sums().length {
        hasher.update(&reader.read(hasher.length(), u32::MAX).await?);
    }
    let found = hasher.finish();
    if found != *reader.sums() {
        reader.found_damaged().await;
        tracing::error!(%key, "a stored copy does not match its checksum");
        return Err(Refusal::ChunkDamaged);
    }
    node.store.count_check();
    Ok(found.checksum())
}
