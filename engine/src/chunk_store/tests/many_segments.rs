//! Tests that checkpoints, compaction and deletions touch few of a store's segments at a time.

use super::deletion::remove_empty_segments;
use super::machine::Machine;
use crate::chunk_store::compaction::{StuckSegments, compact_next};
use crate::chunk_store::conformance::{chunk, get, open_with, put};
use crate::chunk_store::deletion::{BlobDeletion, SEGMENTS_AT_ONCE};
use crate::chunk_store::record::PAGE_BYTES;
use crate::chunk_store::segment::{DIRECTORY, Segments};
use crate::chunk_store::{ChunkStore, StoreSettings};
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;

/// Opens a store, and writes `count` chunks into a segment each. A blob has four chunks.
async fn open_and_write(machine: &Machine, world: &World, count: u64) -> ChunkStore {
    let settings =
        StoreSettings { reserve_bytes: Some(0), segment_bytes: PAGE_BYTES, disk_class: None };
    let store = open_with(machine.place(world), settings).await.unwrap();
    for number in 0..count {
        put(&store, chunk(number), Epoch(1), b"data").await.unwrap();
    }
    store
}

fn segments(machine: &Machine) -> Vec<u32> {
    Segments::numbers(&*machine.disk()).unwrap()
}

/// Returns true if a segment was opened, or the segments were listed, since the last call.
fn has_visited_segments(machine: &Machine) -> bool {
    machine.take_visited_paths().iter().any(|path| path.starts_with(DIRECTORY))
}

#[tokio::test]
async fn a_checkpoint_removes_empty_segments_without_a_search() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open_and_write(&machine, &world, 10).await;
    store.delete(vec![chunk(4).blob]).await.unwrap();

    machine.take_visited_paths();
    remove_empty_segments(&store).await;
    assert!(!has_visited_segments(&machine));
    assert_eq!(segments(&machine), [0, 1, 2, 3, 8, 9]);
    assert!(store.stored.shrunk_segments.lock().is_empty(), "no further checkpoint is due");
}

#[tokio::test]
async fn segments_that_became_empty_before_a_power_cut_are_removed_after_it() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open_and_write(&machine, &world, 5).await;
    store.delete(vec![chunk(0).blob]).await.unwrap();

    drop(store);
    let crash_seed = 1;
    machine.crash(crash_seed);

    let store = open_and_write(&machine, &world, 0).await;
    remove_empty_segments(&store).await;
    assert_eq!(segments(&machine), [4]);
    assert_eq!(get(&store, chunk(4), Epoch(1)).await.unwrap(), b"data");
}

#[tokio::test]
async fn a_segment_with_open_holes_is_removed_once_they_are_closed() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open_and_write(&machine, &world, 5).await;

    machine.refuse_deallocations(true);
    store.delete(vec![chunk(0).blob]).await.unwrap_err();
    remove_empty_segments(&store).await;
    assert_eq!(segments(&machine), [0, 1, 2, 3, 4]);

    machine.refuse_deallocations(false);
    store.delete(vec![chunk(0).blob]).await.unwrap();
    remove_empty_segments(&store).await;
    assert_eq!(segments(&machine), [4]);
}

#[tokio::test]
async fn compaction_opens_each_segment_only_in_its_first_search() {
    let world = World::production("test");
    let machine = Machine::new();
    // Write more segments than the store keeps open.
    let store = open_and_write(&machine, &world, 300).await;
    machine.take_visited_paths();

    for is_first in [true, false] {
        assert_eq!(compact_next(&store.workers, &mut StuckSegments::new()).await, Ok(false));
        assert_eq!(has_visited_segments(&machine), is_first);
    }
}

#[tokio::test]
async fn blobs_and_single_chunks_are_deleted_from_a_few_segments_at_a_time() {
    const CHUNKS: u64 = 4 * SEGMENTS_AT_ONCE as u64;

    let world = World::production("test");
    let store = open_and_write(&Machine::new(), &world, CHUNKS).await;

    let blobs = (0..CHUNKS).step_by(4).map(|number| chunk(number).blob).collect();
    let batch = BlobDeletion::new(blobs).next(&store.stored).unwrap();
    assert_eq!(batch.keys().count(), SEGMENTS_AT_ONCE);
    drop(batch);

    let chunks = store.list(None, CHUNKS as usize).await.unwrap();
    let mut claim = store.claim(chunks.iter().map(|chunk| chunk.key).collect()).await.unwrap();
    let first_batch = claim.delete_batch(&store.stored).unwrap();
    assert_eq!(first_batch.chunks, SEGMENTS_AT_ONCE as u64);

    assert_eq!(store.delete_claimed(claim).await.unwrap().chunks, CHUNKS - first_batch.chunks);
    assert_eq!(store.load().chunk_count, 0);
}
