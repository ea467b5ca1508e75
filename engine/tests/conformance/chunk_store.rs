//! A conformance test that checks the chunk store's guarantees on any disk and index.
//!
//! This crate runs it with the production implementations, and the simulator with simulated ones.
//!
//! The test panics if a guarantee is broken. It does not include power failures, because these need
//! a disk that can lose writes.
//!
//! This crate and the simulator include this file with `#[path]`, so it uses only public items.

use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, DISK_PIECE_BYTES};
use dfs_core::model::encryption::{EncryptionKey, WrappedKey};
use dfs_core::model::token::StoreKey;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::{
    BlobId, BlobNumber, ChunkId, ChunkIndex, ClusterId, Epoch, GroupIndex, NodeId,
};
use dfs_core::wire::chunk::HeldChunk;
use dfs_engine::chunk_store::{
    BeginWrite, ChunkStore, ChunkWriter, OpenStore, StoreError, StoreSettings,
};
use dfs_engine::disk::Disk;
use dfs_engine::key_value::KeyValue;
use dfs_engine::report_outbox::ReportOutbox;
use dfs_transport::cipher::DataKeyOwner;
use dfs_transport::world::{Entropy, Scope};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The resources for opening a chunk store in a test.
pub struct Place {
    /// Owner of the store's threads and tasks. Must live at least as long as the store.
    pub scope: Scope,
    /// The data directory of the chunk store.
    pub disk: Arc<dyn Disk>,
    /// The key-value store for the index of chunks.
    pub index: Arc<dyn KeyValue>,
    /// Source of random numbers for the chunk store.
    pub entropy: Entropy,
    /// Whether the store belongs to an encrypted cluster. It is then unlocked when it opens.
    pub is_encrypted: bool,
}

/// The data that a test's next chunk store starts with.
///
/// The previous store is already closed and dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialData {
    /// An empty data directory and an empty index.
    Fresh,
    /// The data directory and the index of the previous store.
    Same,
    /// The data directory of the previous store, and an empty index.
    WithoutIndex,
}

/// The wrapping key of the encrypted cluster that the stores join.
pub const WRAPPING_KEY: EncryptionKey = EncryptionKey([6; 32]);

/// Maximum bytes that one read returns.
const READ_BYTES_MAX: u32 = DISK_PIECE_BYTES as u32;
/// Maximum size of a segment in bytes. Small, so that a few chunks fill several segments.
const SEGMENT_BYTES: u64 = 3 * 1024 * 1024;
/// Maximum time from dropping a store until its background tasks have ended.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(60);

/// Chunk sizes in bytes at which the behaviour of the store changes.
const SIZES: [u32; 15] = [
    1,
    // With header and trailer, the first size just fits into a page, and the second does not.
    4096 - 128 - 112,
    4096 - 128 - 111,
    4096,
    // The largest payload directly after its header, and the smallest that starts on its own page.
    60 * 1024,
    60 * 1024 + 1,
    BLOCK_BYTES - 1,
    BLOCK_BYTES,
    BLOCK_BYTES + 1,
    // The amount that a writer buffers, and that one read returns.
    DISK_PIECE_BYTES as u32,
    DISK_PIECE_BYTES as u32 + 1,
    // Just below and above the size of two full reads.
    2 * READ_BYTES_MAX - 1,
    2 * READ_BYTES_MAX + 1,
    2 * 1024 * 1024,
    // Larger than a segment.
    4 * 1024 * 1024 + 17,
];

/// Tests all guarantees of a chunk store. `make` provides the resources for each store.
///
/// # Panics
/// The store breaks a guarantee.
pub async fn run(mut make: impl FnMut(InitialData) -> Place) {
    let place = make(InitialData::Fresh);
    let scope = place.scope.clone();
    let (store, index) = open_watched(place).await;
    a_new_store_is_empty(&store);
    chunks_of_any_size_are_read_as_they_were_written(&store).await;
    a_record_is_never_replaced(&store).await;
    a_chunk_has_one_writer_at_a_time(&store).await;
    an_abandoned_write_leaves_nothing(&store).await;
    what_does_not_fit_is_refused(&store).await;
    writers_do_not_mix(&store, scope).await;
    reads_return_the_requested_range(&store).await;
    held_chunks_of_a_group_are_listed(&store).await;
    a_store_belongs_to_one_cluster(&store).await;

    // A reopened store has the same identity and chunks. The steps above joined cluster 5, and
    // stored one chunk for each of the `SIZES`.
    let id = store.id();
    let load = store.load();
    let assert_unchanged = |store: ChunkStore| async move {
        assert_eq!(store.id(), id);
        assert_eq!(store.cluster(), Some(ClusterId(5).into()));
        let current_load = store.load();
        assert_eq!(
            (current_load.chunk_count, current_load.chunk_bytes),
            (load.chunk_count, load.chunk_bytes)
        );
        for (number, size) in (0_u64..).zip(SIZES) {
            assert_eq!(get(&store, chunk(number), Epoch(1)).await.unwrap(), content(number, size));
        }
        held_chunks_of_a_group_are_listed(&store).await;
        store
    };
    close(store, index).await;
    let (store, index) = open_watched(make(InitialData::Same)).await;
    let store = assert_unchanged(store).await;

    // Add one more chunk, with a number that no test above uses.
    put(&store, chunk(90), Epoch(1), &content(90, 5000)).await.unwrap();
    let load = store.load();
    close(store, index).await;

    // A store without its index rebuilds the index from the segments.
    let (store, index) = open_watched(make(InitialData::WithoutIndex)).await;
    assert_eq!(store.load().chunk_count, load.chunk_count);
    assert_eq!(get(&store, chunk(90), Epoch(1)).await.unwrap(), content(90, 5000));
    a_held_chunk_is_not_written_again(&store).await;
    close(store, index).await;
}

/// Returns a different chunk id for each number. Four consecutive numbers belong to the same file.
#[must_use]
pub fn chunk(number: u64) -> ChunkId {
    let blob = BlobId { number: BlobNumber(number / 4 + 1), random: 7 };
    ChunkId { blob, index: ChunkIndex((number % 4) as u32) }
}

/// Returns `length` pseudorandom bytes. Equal seeds give equal bytes.
#[must_use]
pub fn content(seed: u64, length: u32) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut bytes = vec![0; (length as usize).next_multiple_of(8)];

    for word in bytes.as_chunks_mut().0 {
        // xorshift64 (Marsaglia, 2003).
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        *word = state.to_le_bytes();
    }

    bytes.truncate(length as usize);
    bytes
}

/// Opens a chunk store with small segments and no reserved disk space.
///
/// # Panics
/// The store cannot be opened.
pub async fn open(place: Place) -> ChunkStore {
    try_open(place).await.expect("the store opens")
}

/// Opens a chunk store with small segments and no reserved disk space.
///
/// # Errors
/// The errors of [`ChunkStore::open`].
pub async fn try_open(place: Place) -> Result<ChunkStore, StoreError> {
    open_with(
        place,
        StoreSettings { reserve_bytes: Some(0), segment_bytes: SEGMENT_BYTES, disk_class: None },
    )
    .await
}

/// Opens a chunk store with the given settings.
///
/// # Errors
/// The errors of [`ChunkStore::open`].
pub async fn open_with(place: Place, settings: StoreSettings) -> Result<ChunkStore, StoreError> {
    let Place { scope, disk, index, entropy, is_encrypted } = place;
    let reports = ReportOutbox::default();
    let key_entropy = entropy.clone();
    let store =
        ChunkStore::open(OpenStore { scope: &scope, disk, index, entropy, reports, settings })
            .await?;

    if is_encrypted {
        let wrapped_key = new_data_key(&store, &key_entropy);
        store.join(ClusterId(5).into(), StoreKey([1; 32]), Some(wrapped_key)).await?;
        store.unlock(data_key(&store));
    }
    Ok(store)
}

fn data_key_owner(store: &ChunkStore) -> DataKeyOwner {
    DataKeyOwner { cluster: ClusterId(5), node: NodeId(1), store: store.id() }
}

/// Draws and wraps a data key for `store`, as the leader does.
#[must_use]
pub fn new_data_key(store: &ChunkStore, entropy: &Entropy) -> WrappedKey {
    data_key_owner(store).new_data_key(&WRAPPING_KEY, entropy)
}

/// Unwraps the data key of `store`, as the leader does.
///
/// # Panics
/// The store is not encrypted.
#[must_use]
pub fn data_key(store: &ChunkStore) -> EncryptionKey {
    let wrapped_key = store.wrapped_key().expect("the store is encrypted");
    data_key_owner(store)
        .unwrap_key(&WRAPPING_KEY, wrapped_key)
        .expect("the key is the store's own")
}

/// Writes a whole chunk in pieces of different sizes, and returns when it is durable.
///
/// Panics if the chunk is already stored with other content.
///
/// # Errors
/// The errors of the chunk store.
pub async fn put(
    store: &ChunkStore,
    chunk: ChunkId,
    epoch: Epoch,
    bytes: &[u8],
) -> Result<(), StoreError> {
    let sums = ChunkSums::of(bytes);
    let mut writer = match store.begin_write(chunk, epoch, sums.length).await? {
        BeginWrite::Write(writer) => writer,
        BeginWrite::Held { checksum, .. } => {
            assert_eq!(checksum, sums.checksum(), "other bytes are held for {chunk}");
            return Ok(());
        }
    };

    // Use odd piece sizes, so that the pieces do not line up with the store's blocks.
    let bytes = Bytes::copy_from_slice(bytes);
    let mut offset = 0;
    while offset < bytes.len() {
        let end = (offset + 100_001).min(bytes.len());
        let middle = offset + (end - offset) / 3;
        writer.write(bytes.slice(offset..middle)).await?;
        writer.write(bytes.slice(middle..end)).await?;
        offset = end;
    }

    writer.finish(&sums).await
}

/// Reads a whole chunk. Panics if the bytes do not match the SHA-256 checksums that are stored with
/// the chunk.
///
/// # Errors
/// The errors of the chunk store.
pub async fn get(store: &ChunkStore, chunk: ChunkId, epoch: Epoch) -> Result<Vec<u8>, StoreError> {
    let reader = store.read(chunk, epoch).await?;
    let mut bytes = Vec::new();
    while bytes.len() < reader.sums().length as usize {
        bytes.extend_from_slice(&reader.read(bytes.len() as u32, u32::MAX).await?);
    }

    assert_eq!(
        &ChunkSums::of(&bytes),
        reader.sums(),
        "the sums of {chunk} are not those of its bytes"
    );
    Ok(bytes)
}

/// A store's index, and the number of its owners other than the store.
struct WatchedIndex {
    index: Arc<dyn KeyValue>,
    other_owners: usize,
}

/// Opens a chunk store, and returns it with the index that [`close`] waits for.
async fn open_watched(place: Place) -> (ChunkStore, WatchedIndex) {
    // The clone takes the place of the reference that moves into the store.
    let other_owners = Arc::strong_count(&place.index);
    let index = place.index.clone();
    (open(place).await, WatchedIndex { index, other_owners })
}

/// Closes the store, checks that it refuses requests, and waits until it releases its index.
async fn close(store: ChunkStore, WatchedIndex { index, other_owners }: WatchedIndex) {
    store.close().await;
    assert_eq!(store.read(chunk(0), Epoch(1)).await.err(), Some(StoreError::Stopping));
    assert_eq!(store.begin_write(chunk(0), Epoch(7), 1).await.err(), Some(StoreError::Stopping));

    // Closing a second time must be harmless.
    store.close().await;

    // A busy background task keeps the index open until it notices that the store was dropped.
    drop(store);

    let release = async {
        while Arc::strong_count(&index) > other_owners {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(RELEASE_TIME_MAX, release).await.expect("a dropped store releases its index");
}

/// Tries to begin a write, and returns the stored checksum if the store already has the chunk.
async fn held(store: &ChunkStore, chunk: ChunkId, epoch: Epoch, length: u32) -> Option<Digest> {
    match store.begin_write(chunk, epoch, length).await {
        Ok(BeginWrite::Held { checksum, .. }) => Some(checksum),
        _ => None,
    }
}

/// Begins to write a new chunk in epoch 1. Panics if the store refuses, or has the chunk.
async fn writer(store: &ChunkStore, chunk: ChunkId, length: u32) -> ChunkWriter {
    match store.begin_write(chunk, Epoch(1), length).await {
        Ok(BeginWrite::Write(writer)) => writer,
        Ok(BeginWrite::Held { .. }) => panic!("{chunk} is held"),
        Err(error) => panic!("{chunk} cannot be written: {error}"),
    }
}

fn a_new_store_is_empty(store: &ChunkStore) {
    let load = store.load();
    assert_eq!((load.chunk_count, load.chunk_bytes, load.writes, load.reads), (0, 0, 0, 0));
    assert!(
        load.capacity_bytes >= load.available_bytes
            && load.available_bytes > 0
            && !load.refuses_chunks
    );
    assert_eq!(store.cluster().is_some(), store.wrapped_key().is_some());
    assert!(!store.is_failed());
}

async fn chunks_of_any_size_are_read_as_they_were_written(store: &ChunkStore) {
    for (number, size) in (0_u64..).zip(SIZES) {
        assert_eq!(get(store, chunk(number), Epoch(1)).await.err(), Some(StoreError::Missing));
        put(store, chunk(number), Epoch(1), &content(number, size)).await.unwrap();
        assert_eq!(
            get(store, chunk(number), Epoch(1)).await.unwrap(),
            content(number, size),
            "{size} bytes"
        );
    }

    // Each record adds less than 12 KiB for its header, trailer and padding.
    let load = store.load();
    assert_eq!(load.chunk_count, SIZES.len() as u64);
    let bytes: u64 = SIZES.iter().map(|size| u64::from(*size)).sum();
    assert!((bytes..bytes + 12 * 1024 * load.chunk_count).contains(&load.chunk_bytes));
    assert_eq!((load.writes, load.reads), (0, 0));
}

/// A second write of a stored chunk returns the stored checksum instead of overwriting it.
async fn a_record_is_never_replaced(store: &ChunkStore) {
    // Two different payloads of 70,000 bytes for chunk 20.
    let first = content(20, 70_000);
    let other = content(21, 70_000);
    put(store, chunk(20), Epoch(1), &first).await.unwrap();
    assert_eq!(
        held(store, chunk(20), Epoch(1), 70_000).await,
        Some(ChunkSums::of(&first).checksum())
    );

    // The announced length does not matter if the chunk is already stored.
    assert_eq!(held(store, chunk(20), Epoch(1), 1).await, Some(ChunkSums::of(&first).checksum()));

    // The same chunk with another epoch is another record.
    put(store, chunk(20), Epoch(2), &other).await.unwrap();
    assert_eq!(get(store, chunk(20), Epoch(1)).await.unwrap(), first);
    assert_eq!(get(store, chunk(20), Epoch(2)).await.unwrap(), other);
}

async fn a_chunk_has_one_writer_at_a_time(store: &ChunkStore) {
    // Begin a 10-byte write of chunk 24, and leave it open.
    let first = writer(store, chunk(24), 10).await;
    assert_eq!(
        store.begin_write(chunk(24), Epoch(1), 10).await.err(),
        Some(StoreError::WriteInProgress)
    );
    assert_eq!(store.load().writes, 1);

    // Once the first writer is dropped, the chunk can be written.
    drop(first);
    put(store, chunk(24), Epoch(1), &[7; 10]).await.unwrap();
}

async fn an_abandoned_write_leaves_nothing(store: &ChunkStore) {
    let count_before = store.load().chunk_count;
    let bytes = content(28, 600_000);

    // Begin to write chunk 28, and drop the writer unfinished after none, some or all of the
    // payload.
    for written_bytes in [0, 1000, 300_000, 600_000] {
        let mut writer = writer(store, chunk(28), 600_000).await;
        writer.write(Bytes::copy_from_slice(&bytes[..written_bytes])).await.unwrap();
        drop(writer);
        assert_eq!(get(store, chunk(28), Epoch(1)).await.err(), Some(StoreError::Missing));
    }

    assert_eq!(store.load().chunk_count, count_before);
    put(store, chunk(28), Epoch(1), &bytes).await.unwrap();
    assert_eq!(get(store, chunk(28), Epoch(1)).await.unwrap(), bytes);
}

/// A write fails if its length is invalid, or if the payload or checksums do not match that length.
async fn what_does_not_fit_is_refused(store: &ChunkStore) {
    let count_before = store.load().chunk_count;
    for length in [0, u32::MAX] {
        assert_eq!(
            store.begin_write(chunk(32), Epoch(1), length).await.err(),
            Some(StoreError::WrongLength)
        );
    }

    let bytes = content(32, 1000);
    let sums = ChunkSums::of(&bytes);
    let payload = Bytes::copy_from_slice(&bytes);

    // Announce 999 and then 1,001 bytes for the payload of 1,000 bytes.
    let mut too_many = writer(store, chunk(32), 999).await;
    assert_eq!(too_many.write(payload.clone()).await, Err(StoreError::WrongLength));
    assert_eq!(too_many.finish(&sums).await, Err(StoreError::WrongLength));

    let mut too_few = writer(store, chunk(32), 1001).await;
    too_few.write(payload.clone()).await.unwrap();
    assert_eq!(
        too_few.finish(&ChunkSums { length: 1001, ..sums.clone() }).await,
        Err(StoreError::WrongLength)
    );

    // The length is right, but the block checksums are missing.
    let mut other_sums = writer(store, chunk(32), 1000).await;
    other_sums.write(payload.clone()).await.unwrap();
    assert_eq!(
        other_sums.finish(&ChunkSums { crcs: vec![], ..sums }).await,
        Err(StoreError::BadSums)
    );

    assert_eq!(get(store, chunk(32), Epoch(1)).await.err(), Some(StoreError::Missing));
    assert_eq!(store.load().chunk_count, count_before);
}

/// Sixteen chunks of different sizes are written concurrently, and each reads back intact.
async fn writers_do_not_mix(store: &ChunkStore, store_scope: Scope) {
    let scope = Scope::current().unwrap_or(store_scope);

    // Chunk numbers 40 to 55 are still unused. Each chunk is about 30 KB larger than the last.
    let tasks: Vec<_> = (40..56)
        .map(|number| {
            let store = store.clone();
            let size = 1 + (number as u32 - 40) * 30_011;
            scope.spawn_request(async move {
                put(&store, chunk(number), Epoch(1), &content(number, size)).await
            })
        })
        .collect();
    for task in tasks {
        task.await.expect("the task ends").unwrap();
    }

    for number in 40..56 {
        let size = 1 + (number as u32 - 40) * 30_011;
        assert_eq!(get(store, chunk(number), Epoch(1)).await.unwrap(), content(number, size));
    }
}

async fn reads_return_the_requested_range(store: &ChunkStore) {
    // Read the largest chunk that an earlier step wrote. It has just over 64 blocks.
    let number = SIZES.len() as u64 - 1;
    let size = SIZES[SIZES.len() - 1];
    let bytes = content(number, size);
    let reader = store.read(chunk(number), Epoch(1)).await.unwrap();
    assert_eq!(store.load().reads, 1);

    let last_block = size / BLOCK_BYTES * BLOCK_BYTES;

    // The ranges are in blocks. A read stops at the chunk's end or after `READ_BYTES_MAX`.
    for (from, end) in [
        (0, 1),
        (1, 4),
        (5, 50),
        (5, u32::MAX / BLOCK_BYTES),
        (last_block / BLOCK_BYTES, 99),
        (7, 7),
    ] {
        let from = from * BLOCK_BYTES;
        let end = end * BLOCK_BYTES;
        let expected = &bytes[from as usize..end.min(size).min(from + READ_BYTES_MAX) as usize];
        assert_eq!(reader.read(from, end).await.unwrap(), expected, "{from} to {end}");
    }

    // The end of a read is rounded up to a whole block, and a read beyond the chunk is empty.
    assert_eq!(
        reader.read(BLOCK_BYTES, BLOCK_BYTES + 1).await.unwrap().len(),
        BLOCK_BYTES as usize,
        "whole blocks"
    );
    assert!(reader.read(last_block + BLOCK_BYTES, u32::MAX).await.unwrap().is_empty());
}

/// `ChunkStore::held` lists only the fully written chunks of the given blob, group and epoch.
async fn held_chunks_of_a_group_are_listed(store: &ChunkStore) {
    // An earlier step wrote chunks 12 to 14 in epoch 1. They are in group 0 of the same blob.
    let blob = chunk(12).blob;
    let expected: Vec<HeldChunk> = (12..15)
        .map(|number| {
            let length = SIZES[number as usize];
            let checksum = ChunkSums::of(&content(number, length)).checksum();
            HeldChunk { index: chunk(number).index, length, checksum }
        })
        .collect();

    // A chunk that is still being written is not listed.
    let unfinished = writer(store, ChunkId { blob, index: ChunkIndex(9) }, 10).await;
    assert_eq!(store.held(blob, GroupIndex(0), Epoch(1)).await.unwrap(), expected);

    // The whole blob id must match, including its random part.
    let guessed_blob = BlobId { random: blob.random + 1, ..blob };
    assert_eq!(store.held(guessed_blob, GroupIndex(0), Epoch(1)).await.unwrap(), []);
    drop(unfinished);

    // Other groups and epochs of the blob are empty.
    for (group, epoch) in [(1, 1), (0, 2), (u32::MAX, 1)] {
        assert_eq!(store.held(blob, GroupIndex(group), Epoch(epoch)).await.unwrap(), []);
    }
}

async fn a_store_belongs_to_one_cluster(store: &ChunkStore) {
    let join = |cluster, key| store.join(ClusterId(cluster).into(), StoreKey([key; 32]), None);

    // Rejoining cluster 5 with a new key is allowed, but joining cluster 6 is not.
    join(5, 1).await.unwrap();
    join(5, 2).await.unwrap();

    assert_eq!(join(6, 3).await, Err(StoreError::WrongCluster));
    assert_eq!(
        (store.cluster(), store.key()),
        (Some(ClusterId(5).into()), Some(StoreKey([2; 32])))
    );
}

/// Writing chunk 90, which the caller has already stored, returns its stored checksum.
async fn a_held_chunk_is_not_written_again(store: &ChunkStore) {
    let bytes = content(90, 5000);
    assert_eq!(
        held(store, chunk(90), Epoch(1), 5000).await,
        Some(ChunkSums::of(&bytes).checksum())
    );
}
