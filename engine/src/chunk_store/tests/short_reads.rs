//! Tests reads of some leaves of a block: their cost, and what happens to a cached record.

use super::IS_ENCRYPTED;
use super::damage::take_reports;
use super::deletion::remove_empty_segments;
use super::machine::Machine;
use crate::chunk_store::compaction::{StuckSegments, compact_next};
use crate::chunk_store::conformance::{chunk, content, get, open_with, put};
use crate::chunk_store::leaf_cache::HASHED_BYTES;
use crate::chunk_store::record::PAGE_BYTES;
use crate::chunk_store::segment::path;
use crate::chunk_store::{ChunkLeaves, ChunkStore, RecordKey, StoreError, StoreSettings};
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;
use futures_util::FutureExt;
use std::sync::Arc;

/// The size of chunk 0, which has two whole blocks and a short one.
const SIZE: u32 = 150_000;
/// The offset of chunk 0's payload in the first segment.
const PAYLOAD_OFFSET: usize = PAGE_BYTES as usize;
/// A leaf in the second block.
const LEAF: u32 = 20;

fn key(number: u64) -> RecordKey {
    RecordKey { chunk: chunk(number), epoch: Epoch(1) }
}

async fn open(machine: &Machine, world: &World, disk_class: DiskClass) -> ChunkStore {
    let settings = StoreSettings {
        reserve_bytes: Some(0),
        segment_bytes: 512 * 1024,
        disk_class: Some(disk_class),
    };
    open_with(machine.place(world), settings).await.unwrap()
}

/// Returns a store with chunk 0, of which [`LEAF`] was read once.
async fn store_with_cached_block(world: &World) -> (Machine, ChunkStore) {
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    machine.set_page_cache(true);
    let store = open(&machine, world, DiskClass::Ssd).await;
    put(&store, chunk(0), Epoch(1), &content(0, SIZE)).await.unwrap();

    read_leaf(&store, LEAF).await.unwrap();
    assert!(store.stored.leaf_cache.get(&key(0)).is_some());
    (machine, store)
}

/// Reads a leaf of chunk 0, and verifies it against the chunk's block digests, as a client does.
async fn read_leaf(store: &ChunkStore, leaf: u32) -> Result<Vec<u8>, StoreError> {
    let offset = leaf * LEAF_BYTES;
    let (reader, leaves) = store.read_range(key(0), offset..offset + LEAF_BYTES).await?;
    assert!(reader.sums().are_leaves_at(offset, &leaves.bytes, &leaves.siblings));
    Ok(leaves.bytes.into())
}

#[tokio::test]
async fn a_block_is_hashed_once_and_later_reads_fetch_only_their_leaf() {
    let world = World::production("test");
    HASHED_BYTES.set(0);
    let (machine, store) = store_with_cached_block(&world).await;
    assert_eq!(HASHED_BYTES.take(), BLOCK_BYTES as usize);
    machine.take_bytes_read();

    // An encrypted block is read whole, because it has one tag. No read includes the trailer.
    let expected_bytes = u64::from(if IS_ENCRYPTED { BLOCK_BYTES } else { LEAF_BYTES });
    for leaf in 16..32 {
        read_leaf(&store, leaf).now_or_never().expect("no other thread is needed").unwrap();
        assert_eq!((machine.take_bytes_read(), HASHED_BYTES.take()), (expected_bytes, 0));
    }

    // Without the page cache, a worker reads the block, but does not hash it either.
    machine.set_page_cache(false);
    let (reader, _) = store.read_range(key(0), 0..BLOCK_BYTES).await.unwrap();
    reader.read_leaves(LEAF * LEAF_BYTES..LEAF * LEAF_BYTES + 1).await.unwrap();
    assert_eq!(HASHED_BYTES.take(), 0);
}

/// After a restart no index entry is in memory, so only the leaf cache can spare the worker.
#[tokio::test]
async fn an_old_chunk_is_read_again_without_another_thread_and_keeps_no_file_open() {
    let world = World::production("test");
    let (machine, store) = store_with_cached_block(&world).await;
    store.close().await;
    assert_eq!(read_leaf(&store, LEAF).await, Err(StoreError::Stopping));
    drop(store);

    let store = open(&machine, &world, DiskClass::Ssd).await;
    let segment = store.stored.segments.get(0).unwrap();
    let owners = Arc::strong_count(&segment);
    read_leaf(&store, LEAF).await.unwrap();

    machine.take_visited_paths();
    read_leaf(&store, LEAF + 1).now_or_never().expect("no other thread is needed").unwrap();
    assert!(!machine.take_visited_paths().contains(&path(0)));
    assert_eq!(Arc::strong_count(&segment), owners);
}

#[tokio::test]
async fn every_range_has_the_right_leaves_and_siblings_with_and_without_the_cache() {
    let world = World::production("test");
    for (disk_class, size) in [
        (DiskClass::Ssd, 9000),
        (DiskClass::Ssd, BLOCK_BYTES),
        (DiskClass::Ssd, 700_001),
        (DiskClass::Hdd, 700_001),
    ] {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        machine.set_page_cache(true);
        let store = open(&machine, &world, disk_class).await;
        let bytes = content(0, size);
        let sums = ChunkSums::of(&bytes);
        put(&store, chunk(0), Epoch(1), &bytes).await.unwrap();

        // Later ranges find the blocks that earlier ones have cached.
        let starts = [0, 5000, 61_440, 65_536, 70_000, size - 1].into_iter();
        for start in starts.filter(|start| *start < size) {
            for length in [1, 4096, 8192, 65_536, 600_000, u32::MAX] {
                let end = start.saturating_add(length);
                let leaf_start = start / LEAF_BYTES * LEAF_BYTES;
                let leaf_end = end.min(size).next_multiple_of(LEAF_BYTES).min(size);

                let (reader, first) = store.read_range(key(0), start..end).await.unwrap();
                let mut leaves = first.bytes.to_vec();
                let mut siblings = first.siblings;
                if leaves.len() < (leaf_start..leaf_end).len() {
                    let rest = leaf_start + leaves.len() as u32..end;
                    let second = reader.read_leaves(rest).await.unwrap();
                    leaves.extend_from_slice(&second.bytes);
                    siblings.extend(second.siblings);
                }

                assert!(leaves == bytes[leaf_start as usize..leaf_end as usize], "{start}..{end}");
                assert!(sums.are_leaves_at(leaf_start, &leaves, &siblings), "{start}..{end}");
            }
        }

        let past_end = size.next_multiple_of(LEAF_BYTES);
        for range in [4096..4096, past_end..past_end + 1, u32::MAX..u32::MAX] {
            assert_eq!(store.read_range(key(0), range).await.unwrap().1, ChunkLeaves::default());
        }
    }
}

#[tokio::test]
async fn a_leaf_that_is_damaged_after_caching_is_reported_and_can_be_repaired() {
    let world = World::production("test");
    let (machine, store) = store_with_cached_block(&world).await;
    let offset = PAYLOAD_OFFSET + (LEAF * LEAF_BYTES) as usize;

    machine.break_range(&path(0), offset..offset + 512);
    assert!(matches!(read_leaf(&store, LEAF).await, Err(StoreError::Unreadable(_))));
    machine.fix_disk();

    machine.with_file(&path(0), |bytes| bytes[offset + 9] ^= 1);
    assert_eq!(read_leaf(&store, LEAF).await, Err(StoreError::Damaged));
    assert_eq!(take_reports(&store), [(chunk(0), Epoch(1))]);

    // An intact block puts the damaged record back into the cache, until it is replaced.
    read_leaf(&store, 0).await.unwrap();
    put(&store, chunk(0), Epoch(1), &content(0, SIZE)).await.unwrap();
    assert!(store.stored.leaf_cache.get(&key(0)).is_none());
    read_leaf(&store, LEAF).await.unwrap();
    assert_eq!(take_reports(&store), []);
}

/// A repeated read does not touch the trailer or the other leaves, but a whole read does.
#[tokio::test]
async fn the_cache_hides_no_damage_from_a_whole_read() {
    let world = World::production("test");
    for offset in [BLOCK_BYTES + 9, SIZE + 50] {
        let (machine, store) = store_with_cached_block(&world).await;
        machine.with_file(&path(0), |bytes| bytes[PAYLOAD_OFFSET + offset as usize] ^= 1);

        assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Damaged));
        assert_eq!(take_reports(&store), [(chunk(0), Epoch(1))]);
        assert_eq!(read_leaf(&store, LEAF).await, Err(StoreError::Damaged));
    }
}

/// The file system cannot punch holes, so the deleted payload stays intact on the disk.
#[tokio::test]
async fn a_deleted_record_leaves_the_cache_and_a_slow_reader_does_not_bring_it_back() {
    let world = World::production("test");
    let (machine, store) = store_with_cached_block(&world).await;
    machine.keep_holes();
    let slow_reader = store.read(chunk(0), Epoch(1)).await.unwrap();

    store.delete(vec![chunk(0).blob]).await.unwrap();
    assert_eq!(read_leaf(&store, LEAF).await, Err(StoreError::Missing));
    slow_reader.read_leaves(LEAF * LEAF_BYTES..LEAF * LEAF_BYTES + 1).await.unwrap();
    assert_eq!(read_leaf(&store, LEAF).await, Err(StoreError::Missing));

    let new_bytes = content(1, SIZE);
    put(&store, chunk(0), Epoch(1), &new_bytes).await.unwrap();
    let leaf = read_leaf(&store, LEAF).await.unwrap();
    assert!(leaf == new_bytes[(LEAF * LEAF_BYTES) as usize..][..LEAF_BYTES as usize]);
}

#[tokio::test]
async fn compaction_moves_a_cached_record_and_removes_its_segment() {
    let world = World::production("test");
    let (machine, store) = store_with_cached_block(&world).await;
    machine.keep_holes();

    // Chunk 4 fills most of the first segment, and chunk 8 begins the second.
    for number in [4, 8] {
        put(&store, chunk(number), Epoch(1), &content(number, 300_000)).await.unwrap();
    }
    store.delete(vec![chunk(4).blob]).await.unwrap();
    assert!(store.stored.leaf_cache.get(&key(0)).is_some());

    assert_eq!(compact_next(&store.workers, &mut StuckSegments::new()).await, Ok(true));
    assert!(store.stored.leaf_cache.get(&key(0)).is_none());
    remove_empty_segments(&store).await;
    assert!(machine.disk().open(&path(0)).is_err());
    read_leaf(&store, LEAF).await.unwrap();
}
