//! Verifies stored chunks.

use super::on_disk;
use crate::storage::storage_node::StorageNode;
use bytes::Bytes;
use dfs_core::limit::DISK_WAIT_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::{ChunkHasher, Digest};
use dfs_core::types::id::ChunkId;
use dfs_core::wire::membership::Receipt;
use dfs_engine::chunk_store::{ChunkCheck, ChunkReader, PageCache, RecordKey, StoreError};
use dfs_transport::connection::PeerConnection;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// How many times [`read_from_disk`] tries an unreadable chunk before it tests the disk.
const READS_MAX: usize = 3;
/// The pause after each failed read of a verification.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How many other chunks [`read_from_disk`] tries, to test whether the disk works.
const TEST_CHUNKS_MAX: usize = 2;
/// How many chunks one blocking job opens. An HDD seeks to that many within a second.
const OPENS_PER_JOB: usize = 64;
/// How long a verification may go without reading a piece. It covers all retries.
const VERIFY_WITHIN: Duration = Duration::from_secs(60);
/// After this many chunks in a row for which the whole disk seemed to fail, the rest are not tried.
const DISK_FAILURES_MAX: usize = 2;

/// A local replica, with the checksum that the metadata records for it.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedReplica {
    /// The chunk and its epoch.
    pub key: RecordKey,
    /// The checksum of the chunk.
    pub checksum: Digest,
}

/// Why [`read_replicas`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPurpose {
    /// To send the replicas to another node. Only then is their data returned.
    Send,
    /// To check replicas that were just written.
    ReadBack,
    /// To check what is on the disk, like [`read_from_disk`].
    Verify,
}

/// Tracks whether the disk delivers the pieces of one replica.
struct ReadProgress<'a> {
    has_advanced: AtomicBool,
    waiting_peer: Option<&'a PeerConnection>,
}

impl ReadProgress<'_> {
    fn record_piece(&self) {
        self.has_advanced.store(true, Ordering::Relaxed);
        if let Some(peer) = self.waiting_peer {
            peer.record_progress();
        }
    }

    /// Runs `read`. Returns `None` after a whole `period` without a piece.
    async fn unless_silent<T>(
        &self,
        node: &StorageNode,
        period: Duration,
        read: impl Future<Output = T>,
    ) -> Option<T> {
        let mut read = pin!(read);
        loop {
            let outcome = node.scope.timeout(period, read.as_mut()).await.ok();
            if outcome.is_some() || !self.has_advanced.swap(false, Ordering::Relaxed) {
                return outcome;
            }
        }
    }
}

/// Reads whole local replicas, and checks that each has its expected checksum.
///
/// Returns an outcome for each replica: its data, or [`Refusal::ChunkMissing`],
/// [`Refusal::ChunkDamaged`], [`Refusal::ChunkUnreadable`] or another error of the chunk store.
///
/// A slow disk may take any time, as long as it delivers. Each piece that it reads counts as
/// progress on the connection of `waiting_peer`, which then does not give up.
pub async fn read_replicas(
    node: &StorageNode,
    replicas: &[ExpectedReplica],
    purpose: ReadPurpose,
    waiting_peer: Option<&PeerConnection>,
) -> Vec<Result<Vec<Bytes>, Refusal>> {
    let (cache, time_limit) = if purpose == ReadPurpose::Verify {
        (PageCache::Evict, VERIFY_WITHIN)
    } else {
        (PageCache::Use, Duration::from_millis(DISK_WAIT_MS))
    };

    let mut outcomes = Vec::with_capacity(replicas.len());
    let mut disk_failures = 0;
    for part in replicas.chunks(OPENS_PER_JOB) {
        // If the job times out, as a bad sector can make it do, open the replicas one by one.
        let keys = part.iter().map(|replica| replica.key).collect();
        let checks = on_disk(node, node.store.begin_checks(keys, cache)).await;
        let mut checks = checks.unwrap_or_default().into_iter();

        for replica in part {
            let progress = ReadProgress { has_advanced: AtomicBool::new(false), waiting_peer };
            let read = read_replica(node, *replica, checks.next(), purpose, &progress);
            let outcome = progress.unless_silent(node, time_limit, read).await;

            // A verification fails with this error only after it has tested the whole disk.
            let has_disk_failed = outcome.is_none()
                || (purpose == ReadPurpose::Verify
                    && matches!(outcome, Some(Err(Refusal::ChunkUnreadable))));
            disk_failures = if has_disk_failed { disk_failures + 1 } else { 0 };
            outcomes.push(outcome.unwrap_or(Err(Refusal::ChunkUnreadable)));

            if disk_failures == DISK_FAILURES_MAX {
                // Do not call the untried chunks of a copy unreadable. The leader would order them
                // again behind the same bad ones, and so never copy them.
                let refusal = match purpose {
                    ReadPurpose::Send => Refusal::DeadlineExceeded,
                    ReadPurpose::ReadBack | ReadPurpose::Verify => Refusal::ChunkUnreadable,
                };
                outcomes.resize(replicas.len(), Err(refusal));
                return outcomes;
            }
        }
    }
    outcomes
}

/// Reads and checks one replica. `check` is the result of opening it, unless that timed out.
async fn read_replica(
    node: &StorageNode,
    ExpectedReplica { key, checksum }: ExpectedReplica,
    check: Option<Result<ChunkCheck, StoreError>>,
    purpose: ReadPurpose,
    progress: &ReadProgress<'_>,
) -> Result<Vec<Bytes>, Refusal> {
    let mut pieces = Vec::new();
    let keep = |piece: Bytes| {
        progress.record_piece();
        pieces.extend((purpose == ReadPurpose::Send).then_some(piece));
    };

    let actual_checksum = if purpose == ReadPurpose::Verify {
        let first_outcome = match check {
            Some(check) => finish_check(node, key, check, keep).await,
            None => Err(Refusal::ChunkUnreadable),
        };
        match first_outcome {
            Err(Refusal::ChunkUnreadable) => {
                Box::pin(read_from_disk(node, key, None, RETRY_PAUSE)).await?
            }
            outcome => outcome?,
        }
    } else {
        let reader = match check {
            Some(check) => check?.reader,
            None => node.store.read_cold(key.chunk, key.epoch).await?,
        };
        read_whole(node, key, &reader, keep).await?
    };

    require_checksum(key.chunk, actual_checksum, checksum)?;
    Ok(pieces)
}

/// Checks a chunk that the disk failed to read for a rebuild, and reports it if the error lasts.
///
/// Otherwise the leader would count the replica, and repeat the rebuild until the next scrub.
pub async fn check_unreadable(node: &StorageNode, key: RecordKey) {
    if !node.store.is_damaged(key.chunk, key.epoch) {
        let _ = on_disk(node, read_from_disk(node, key, None, RETRY_PAUSE)).await;
    }
}

/// Logs the damage and fails, unless `actual` equals `expected`.
fn require_checksum(chunk: ChunkId, actual: Digest, expected: Digest) -> Result<(), Refusal> {
    if actual == expected {
        return Ok(());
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
        let check = node.store.begin_checks(vec![key], PageCache::Evict).await?.pop();
        finish_check(node, key, check.expect("each key has an outcome"), drop).await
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
    is_disk_readable.ok_or(Refusal::ChunkUnreadable)?;

    // Try the chunk one last time, because the disk may have come back online just before the test.
    match read(key).await {
        Err(Refusal::ChunkUnreadable) => {}
        outcome => return outcome,
    }

    tracing::warn!(chunk = %key, "the disk cannot read a chunk; marking it as damaged");
    let _ = node.store.mark_unreadable(key).await;
    Err(Refusal::ChunkDamaged)
}

/// Verifies a chunk that was opened from the disk, and returns its checksum.
async fn finish_check(
    node: &StorageNode,
    key: RecordKey,
    check: Result<ChunkCheck, StoreError>,
    keep: impl FnMut(Bytes),
) -> Result<Digest, Refusal> {
    let ChunkCheck { reader, has_intact_header } = check?;
    let checksum = read_whole(node, key, &reader, keep).await?;

    // `found_intact` clears the chunk's damage mark, and returns true if it had one.
    if node.store.found_intact(&key) {
        tracing::warn!(chunk = %key, "a copy that was damaged can be read again");
        node.reports.add(Receipt::of_intact(key.chunk, key.epoch, checksum).into());
    }
    if !has_intact_header {
        repair_header(node, key, &reader).await;
    }
    Ok(checksum)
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
///
/// Passes each piece to `keep`, before the chunk is verified.
async fn read_whole(
    node: &StorageNode,
    key: RecordKey,
    reader: &ChunkReader,
    mut keep: impl FnMut(Bytes),
) -> Result<Digest, Refusal> {
    let mut hasher = ChunkHasher::new();
    while hasher.length() < reader.sums().length {
        // Read the next piece. `u32::MAX` as the end means up to the end of the chunk.
        let piece = reader.read(hasher.length(), u32::MAX).await?;
        hasher.update(&piece);
        keep(piece);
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
