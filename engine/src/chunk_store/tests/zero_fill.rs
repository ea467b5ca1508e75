//! Tests what lies ahead of the tail: written zeros, preallocated space, and old bytes.

use super::machine::Machine;
use crate::chunk_store::conformance::{chunk, content, get, open_with, put};
use crate::chunk_store::record::{Layout, PAGE_BYTES};
use crate::chunk_store::segment::path;
use crate::chunk_store::tail::{ZERO_FILL_BYTES, ZEROS_AHEAD_BYTES_MAX};
use crate::chunk_store::{BeginWrite, ChunkStore, StoreError, StoreSettings};
use bytes::Bytes;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const MIB: u64 = 1024 * 1024;
/// The length of a chunk whose record takes [`RECORD_BYTES`].
const SMALL: u32 = 60 * 1024;
const RECORD_BYTES: u64 = 64 * 1024;
/// This many syncs of one small chunk earn a fill.
const CHUNKS_PER_FILL: u64 = ZERO_FILL_BYTES / 2 / RECORD_BYTES;

/// Opens the store with segments of this size, and no reserved space.
async fn start(machine: &Machine, world: &World, segment_bytes: u64) -> ChunkStore {
    try_start(machine, world, segment_bytes).await.unwrap()
}

async fn try_start(
    machine: &Machine,
    world: &World,
    segment_bytes: u64,
) -> Result<ChunkStore, StoreError> {
    let settings = StoreSettings { reserve_bytes: Some(0), segment_bytes, disk_class: None };
    open_with(machine.place(world), settings).await
}

/// Writes a small chunk, and waits for the fill that it may have caused.
async fn put_small(store: &ChunkStore, number: u64) -> Result<(), StoreError> {
    let result = put(store, chunk(number), Epoch(1), &content(number, SMALL)).await;
    store.workers.writes.run(|| ()).await.unwrap();
    result
}

async fn put_all(store: &ChunkStore, numbers: Range<u64>) {
    for number in numbers {
        put_small(store, number).await.unwrap();
    }
}

async fn assert_intact(store: &ChunkStore, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        let bytes = get(store, chunk(number), Epoch(1)).await;
        assert!(bytes == Ok(content(number, SMALL)), "chunk {number}: {:?}", bytes.err());
    }
}

async fn save_checkpoint(store: &ChunkStore) {
    let stored = store.stored.clone();
    let _ = store.workers.flushes.run(move || stored.save_checkpoint()).await;
}

/// Returns the free space for uploads, after a new query of the file system.
fn measure_free_bytes(store: &ChunkStore, hours_from_now: u64) -> u64 {
    let later = Instant::now() + Duration::from_secs(3600 * hours_from_now);
    store.stored.allocator.refresh_space(later, false);
    store.load().available_bytes
}

#[tokio::test]
async fn small_syncs_earn_zeros_up_to_a_few_mib_ahead() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 16 * MIB).await;

    put_all(&store, 0..CHUNKS_PER_FILL - 1).await;
    assert_eq!(machine.zero_bytes_written(), 0);
    put_small(&store, CHUNKS_PER_FILL - 1).await.unwrap();
    assert_eq!(machine.zero_bytes_written(), ZERO_FILL_BYTES);

    // The zeros begin after the first records, and no byte is filled twice.
    put_all(&store, CHUNKS_PER_FILL..100).await;
    let zeros_end = CHUNKS_PER_FILL * RECORD_BYTES + machine.zero_bytes_written();
    let ahead_bytes = zeros_end - 100 * RECORD_BYTES;
    assert!((3 * MIB..=ZEROS_AHEAD_BYTES_MAX).contains(&ahead_bytes), "{ahead_bytes}");
    assert_intact(&store, 0..100).await;

    store.close().await;
    assert_eq!(machine.with_file(&path(0), |bytes| bytes.len() as u64), 100 * RECORD_BYTES);
}

#[tokio::test]
async fn large_chunks_earn_no_zeros_even_with_small_ones_between_them() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 16 * MIB).await;

    for number in 0..3 * CHUNKS_PER_FILL {
        put(&store, chunk(100 + number), Epoch(1), &content(number, 200_000)).await.unwrap();
        put_small(&store, number).await.unwrap();
    }
    assert_eq!(machine.zero_bytes_written(), 0);
}

#[tokio::test]
async fn a_fill_spares_a_region_whose_write_is_unfinished() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 8 * MIB).await;

    // A slow writer has the last region, and has written its first piece, when the fill is due.
    put_all(&store, 0..CHUNKS_PER_FILL).await;
    let bytes = Bytes::from(content(50, 1 << 20));
    let Ok(BeginWrite::Write(mut writer)) = store.begin_write(chunk(50), Epoch(1), 1 << 20).await
    else {
        panic!("the chunk is new")
    };
    writer.write(bytes.slice(..600_000)).await.unwrap();
    let stored = store.stored.clone();
    store.workers.writes.run(move || stored.allocator.tail.lock().fill()).await.unwrap().unwrap();
    assert_eq!(machine.zero_bytes_written(), 2 * ZERO_FILL_BYTES);

    writer.write(bytes.slice(600_000..)).await.unwrap();
    writer.finish(&ChunkSums::of(&bytes)).await.unwrap();
    assert!(get(&store, chunk(50), Epoch(1)).await.unwrap() == bytes);
}

#[tokio::test]
async fn a_region_that_is_requested_during_a_fill_is_not_overwritten() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 2 * MIB).await;
    let barrier = machine.hold_next_zeros();
    let meet_fill = async || {
        let barrier = barrier.clone();
        world.scope.blocking(move || barrier.wait()).await.unwrap();
    };

    // The write that earns the fill is acknowledged without it.
    for number in 0..CHUNKS_PER_FILL {
        put(&store, chunk(number), Epoch(1), &content(number, SMALL)).await.unwrap();
    }
    meet_fill().await;

    // Release the zeros once the next write waits for its region, or has wrongly overtaken them.
    let release = async {
        while store.workers.starting_writes.value() == 0
            && store.load().chunk_count == CHUNKS_PER_FILL
        {
            sleep(Duration::from_millis(1)).await;
        }
        meet_fill().await;
    };
    let race = async { tokio::join!(put_small(&store, CHUNKS_PER_FILL), release) };
    timeout(Duration::from_secs(60), race).await.unwrap().0.unwrap();

    assert_intact(&store, 0..=CHUNKS_PER_FILL).await;
}

#[tokio::test]
async fn a_fill_that_fails_harms_nothing() {
    let world = World::production("test");
    for inject in [Machine::fail_zeros, Machine::refuse_zeros] {
        let machine = Machine::new();
        inject(&machine);
        let store = start(&machine, &world, 2 * MIB).await;

        put_all(&store, 0..2 * CHUNKS_PER_FILL + 1).await;
        assert_eq!(machine.zero_bytes_written(), 2 * ZERO_FILL_BYTES, "there are no retries");
        assert!(!store.is_failed() && !store.load().refuses_chunks);

        drop(store);
        let crash_seed = 1;
        machine.crash(crash_seed);
        assert_intact(&start(&machine, &world, 2 * MIB).await, 0..2 * CHUNKS_PER_FILL + 1).await;
    }
}

/// What the store acknowledged before the power failed.
struct Acknowledged {
    /// The chunks below this number were stored.
    chunk_count: u64,
    /// True if the blob with the chunks 0 to 3 was deleted.
    deletion: bool,
}

/// The number of chunks in [`write_series`]. They fill more than one segment of 1 MiB.
const SERIES_CHUNKS: u64 = 17;

/// Writes small chunks. Between them, abandons a write, punches a hole and saves a checkpoint.
async fn write_series(store: &ChunkStore) -> Acknowledged {
    let mut acknowledged = Acknowledged { chunk_count: 0, deletion: false };
    while acknowledged.chunk_count < SERIES_CHUNKS
        && put_small(store, acknowledged.chunk_count).await.is_ok()
    {
        acknowledged.chunk_count += 1;
        match acknowledged.chunk_count {
            5 => drop(store.begin_write(chunk(50), Epoch(1), SMALL).await),
            8 => save_checkpoint(store).await,
            9 => acknowledged.deletion = store.delete(vec![chunk(0).blob]).await.is_ok(),
            _ => {}
        }
    }
    acknowledged
}

/// Checks that acknowledged changes have survived, and that other chunks are intact or absent.
async fn check(store: &ChunkStore, acknowledged: &Acknowledged) {
    for number in (0..SERIES_CHUNKS).chain([50]) {
        let is_deleted = number < 4 && acknowledged.deletion;
        let may_be_deleted = number < 4 && acknowledged.chunk_count >= 9;

        match get(store, chunk(number), Epoch(1)).await {
            Ok(bytes) => assert!(!is_deleted && bytes == content(number, SMALL), "chunk {number}"),
            Err(StoreError::Missing) if may_be_deleted || number >= acknowledged.chunk_count => {}
            Err(error) => panic!("chunk {number}: {error}"),
        }
    }
}

#[tokio::test]
async fn acknowledged_chunks_survive_torn_and_reordered_zeros_at_any_step() {
    let world = World::production("test");
    for cut in 1_u64.. {
        let machine = Machine::new();
        let store = start(&machine, &world, MIB).await;
        machine.cut_after(cut);
        let acknowledged = write_series(&store).await;
        let lost_power = !machine.has_power();
        drop(store);

        for seed in 0..4 {
            let machine = machine.duplicate();
            match seed {
                // Only the process is killed, and the power fails during its recovery.
                0 => {
                    machine.restart();
                    machine.cut_after(1 + cut % 11);
                    drop(try_start(&machine, &world, MIB).await);
                }
                // Zeros reach the disk after the record that was written over them.
                1 | 2 => machine.reverse_unsynced(),
                _ => {}
            }
            machine.crash(cut * 16 + seed);
            if seed >= 2 {
                machine.lose_index();
            }

            check(&start(&machine, &world, MIB).await, &acknowledged).await;
        }

        // Stop once the series completes before the cut: every step has then been tested.
        if !lost_power {
            assert_eq!(acknowledged.chunk_count, SERIES_CHUNKS);
            assert!(machine.zero_bytes_written() > ZERO_FILL_BYTES);
            return;
        }
    }
}

#[tokio::test]
async fn a_start_scans_only_beyond_the_checkpoint_and_frees_the_zeros() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 4 * MIB).await;
    put_all(&store, 0..48).await;

    // A checkpoint becomes durable with the next one.
    save_checkpoint(&store).await;
    save_checkpoint(&store).await;
    drop(store);
    let crash_seed = 1;
    machine.crash(crash_seed);

    machine.take_bytes_read();
    let store = start(&machine, &world, 4 * MIB).await;
    assert!(machine.take_bytes_read() < MIB + RECORD_BYTES, "3 of the 4 MiB are not read");
    assert_eq!(machine.with_file(&path(0), |bytes| bytes.len() as u64), 48 * RECORD_BYTES);
    assert_intact(&store, 0..48).await;
}

/// Stores and deletes the chunks 0 to 3, and returns their records as they were in segment 0.
async fn deleted_records(machine: &Machine, store: &ChunkStore) -> Vec<u8> {
    put_all(store, 0..4).await;
    let image = machine.with_file(&path(0), |bytes| bytes[..4 * RECORD_BYTES as usize].to_vec());
    store.delete(vec![chunk(0).blob]).await.unwrap();
    image
}

/// Restarts with and without the index, and checks that only the chunks 4 to 7 exist.
async fn assert_nothing_returns(machine: &Machine, world: &World) {
    for has_index in [true, false] {
        let machine = machine.duplicate();
        let crash_seed = 1;
        machine.crash(crash_seed);
        if !has_index {
            machine.lose_index();
        }

        let store = start(&machine, world, 2 * MIB).await;
        for number in 0..4 {
            assert_eq!(get(&store, chunk(number), Epoch(1)).await, Err(StoreError::Missing));
        }
        assert_intact(&store, 4..8).await;
    }
}

/// A file system can expose a block's old content if it commits a fill that the disk then loses.
#[tokio::test]
async fn old_blocks_in_place_of_zeros_do_not_pass_for_records() {
    let world = World::production("test");

    // The old blocks turn up later in their own segment, or at their own offset in the next one.
    for (number, offset) in [(0, 8 * RECORD_BYTES as usize), (1, 0)] {
        let machine = Machine::new();
        let store = start(&machine, &world, 2 * MIB).await;
        let image = deleted_records(&machine, &store).await;
        put_all(&store, 4..8).await;

        if number == 1 {
            store.stored.allocator.tail.lock().end_segment();
            put_small(&store, 8).await.unwrap();
        }
        drop(store);

        machine.with_file(&path(number), |bytes| {
            bytes[offset..offset + image.len()].copy_from_slice(&image);
        });
        assert_nothing_returns(&machine, &world).await;
    }
}

#[tokio::test]
async fn a_segment_image_in_a_torn_chunk_does_not_pass_for_records() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = start(&machine, &world, 2 * MIB).await;
    let image = deleted_records(&machine, &store).await;
    put_all(&store, 4..8).await;

    // The payload starts on a page, so the scan looks at the headers in it.
    assert_eq!(u64::from(Layout::of(image.len() as u32).payload_offset), PAGE_BYTES);
    put(&store, chunk(50), Epoch(1), &image).await.unwrap();
    drop(store);

    // The page with the chunk's own header still has the zeros of the fill.
    machine.with_file(&path(0), |bytes| {
        bytes[8 * RECORD_BYTES as usize..][..PAGE_BYTES as usize].fill(0);
    });
    assert_nothing_returns(&machine, &world).await;
}

#[tokio::test]
async fn a_copy_on_write_file_system_gets_neither_zeros_nor_preallocation() {
    let world = World::production("test");
    let machine = Machine::new();
    machine.copy_on_write();
    let store = start(&machine, &world, MIB).await;

    let acknowledged = write_series(&store).await;
    assert_eq!(acknowledged.chunk_count, SERIES_CHUNKS);
    assert_eq!((machine.zero_bytes_written(), machine.allocations()), (0, 0));

    drop(store);
    let crash_seed = 1;
    machine.crash(crash_seed);
    check(&start(&machine, &world, MIB).await, &acknowledged).await;
}

#[tokio::test]
async fn without_preallocation_only_unfinished_writes_reduce_the_free_space() {
    let world = World::production("test");
    let machine = Machine::new();
    machine.copy_on_write();
    let store = start(&machine, &world, 2 * MIB).await;

    let writer = store.begin_write(chunk(0), Epoch(1), SMALL).await.unwrap();
    let file_system_bytes = machine.disk().space().unwrap().available_bytes;
    assert_eq!(measure_free_bytes(&store, 1), file_system_bytes - RECORD_BYTES);

    drop(writer);
    assert_eq!(measure_free_bytes(&store, 2), file_system_bytes);
}

#[tokio::test]
async fn preallocation_leaves_the_reserve_free() {
    let world = World::production("test");
    let machine = Machine::new();
    machine.set_capacity(66 * MIB);
    let reserve = 64 * MIB;
    let settings = StoreSettings { reserve_bytes: Some(reserve), ..StoreSettings::default() };
    let store = open_with(machine.place(&world), settings).await.unwrap();

    let mut chunk_count = 0;
    while put_small(&store, chunk_count).await.is_ok() {
        chunk_count += 1;
        assert!(machine.disk().space().unwrap().available_bytes >= reserve);
    }
    assert_eq!(chunk_count, 2 * MIB / RECORD_BYTES - 1, "chunks get all the other space");
}
