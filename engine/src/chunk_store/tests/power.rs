//! Tests power failures during each operation of a series of writes.

use super::IS_ENCRYPTED;
use super::machine::Machine;
use crate::chunk_store::conformance::{chunk, content, get, open, open_with, put};
use crate::chunk_store::{BeginWrite, ChunkStore, StoreError, StoreSettings};
use bytes::Bytes;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;

/// Chunk sizes in bytes, from tiny to several blocks. Together they exceed one segment.
const SIZES: [u32; 9] = [100, 5000, 70_000, 300_000, 61_440, 140_000, 65_536, 1, 550_000];

fn bytes(number: usize) -> Vec<u8> {
    content(number as u64, SIZES[number])
}

/// Opens a store whose segments hold two or three chunks each.
async fn restart(machine: &Machine, world: &World) -> Result<ChunkStore, StoreError> {
    let settings =
        StoreSettings { reserve_bytes: Some(0), segment_bytes: 512 * 1024, disk_class: None };
    open_with(machine.place(world), settings).await
}

/// Writes all chunks, three at a time, and returns which ones the store acknowledged.
///
/// Each round also abandons a write and saves a checkpoint.
async fn write_series(store: &ChunkStore, world: &World) -> [bool; SIZES.len()] {
    let mut acknowledged = [false; SIZES.len()];
    for first in (0..SIZES.len()).step_by(3) {
        // Abandon a write shortly before its end.
        if let Ok(BeginWrite::Write(mut writer)) =
            store.begin_write(chunk(50), Epoch(1), 600_000).await
        {
            let _ = writer.write(Bytes::from(vec![5; 590_000])).await;
        }

        let tasks = [first, first + 1, first + 2].map(|number| {
            let store = store.clone();
            world.scope.spawn_request(async move {
                put(&store, chunk(number as u64), Epoch(1), &bytes(number)).await
            })
        });

        // Save a checkpoint while the three writes run.
        let stored = store.stored.clone();
        let _ = store.workers.flushes.run(move || stored.save_checkpoint()).await;
        for (number, task) in (first..).zip(tasks) {
            acknowledged[number] = task.await.expect("the task ends").is_ok();
        }
    }

    acknowledged
}

/// Checks that acknowledged chunks are intact, and that all others are intact or absent.
async fn check(store: &ChunkStore, acknowledged: &[bool]) {
    for (number, acknowledged) in acknowledged.iter().enumerate() {
        match get(store, chunk(number as u64), Epoch(1)).await {
            Ok(stored_bytes) => {
                assert!(stored_bytes == bytes(number), "chunk {number} has other bytes")
            }
            Err(StoreError::Missing) if !acknowledged => {}
            Err(error) => panic!("chunk {number}, acknowledged: {acknowledged}: {error}"),
        }
    }

    // The abandoned write must never appear.
    assert_eq!(get(store, chunk(50), Epoch(1)).await.err(), Some(StoreError::Missing));
}

#[tokio::test]
async fn an_acknowledged_chunk_survives_a_power_cut_at_any_step() {
    let world = World::production("test");
    for cut in 1_u64.. {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        machine.cut_after(cut);
        let acknowledged = match restart(&machine, &world).await {
            Ok(store) => {
                let acknowledged = write_series(&store, &world).await;
                // In half of the runs, the store is closed if there is still power.
                if cut.is_multiple_of(2) {
                    store.close().await;
                }
                acknowledged
            }
            Err(_) => [false; SIZES.len()],
        };
        let lost_power = !machine.has_power();

        // Recover from the same cut in five ways. Each seed loses different unsynced writes.
        for seed in 0..5 {
            let machine = machine.duplicate();
            if seed == 4 {
                // Only the process is killed. Its writes are in the page cache, but not durable.
                machine.restart();
            } else {
                machine.crash(cut * 16 + seed);
            }
            if seed == 1 {
                machine.lose_index();
            }
            if seed == 2 || seed == 3 {
                // The power fails again during recovery.
                machine.cut_after(1 + cut * seed % 11);
                drop(restart(&machine, &world).await);
                machine.crash(cut * 16 + seed + 4);
            }

            let store = restart(&machine, &world).await.unwrap();
            check(&store, &acknowledged).await;

            // All chunks can be written again, and then survive another crash.
            for number in 0..SIZES.len() {
                put(&store, chunk(number as u64), Epoch(1), &bytes(number)).await.unwrap();
            }
            let load = store.load();

            drop(store);
            machine.crash(cut * 16 + seed + 8);
            machine.lose_index();
            let store = restart(&machine, &world).await.unwrap();
            check(&store, &[true; SIZES.len()]).await;
            assert_eq!(store.load().chunk_count, load.chunk_count);
            assert_eq!(store.load().chunk_bytes, load.chunk_bytes);
            assert_eq!(load.chunk_count, SIZES.len() as u64);
        }

        // Stop once the series completes before the cut: every step has then been tested.
        if !lost_power {
            assert_eq!(acknowledged, [true; SIZES.len()]);
            assert!(cut > 40, "the series has many steps");
            return;
        }
    }
}

#[tokio::test]
async fn a_process_that_is_killed_loses_nothing() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = open(machine.place(&world)).await;
    let acknowledged = write_series(&store, &world).await;
    assert_eq!(acknowledged, [true; SIZES.len()]);

    drop(store);
    machine.restart();
    check(&open(machine.place(&world)).await, &acknowledged).await;
}

#[tokio::test]
async fn a_failed_fdatasync_poisons_the_store() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = open(machine.place(&world)).await;
    put(&store, chunk(0), Epoch(1), &bytes(0)).await.unwrap();

    machine.fail_syncs();
    let first = bytes(1);
    let second = bytes(2);
    let (first_result, second_result) = tokio::join!(
        put(&store, chunk(1), Epoch(1), &first),
        put(&store, chunk(2), Epoch(1), &second)
    );
    assert_eq!((first_result, second_result), (Err(StoreError::Failed), Err(StoreError::Failed)));
    assert!(store.is_failed() && store.load().refuses_chunks);
    store.failed().await;

    // The failed store refuses writes, but still serves reads.
    assert_eq!(put(&store, chunk(3), Epoch(1), &bytes(3)).await, Err(StoreError::Failed));
    assert_eq!(get(&store, chunk(0), Epoch(1)).await.unwrap(), bytes(0));
    store.close().await;
    drop(store);

    // The next process finds the writes in the page cache, but they never reached the disk.
    machine.restart();
    let store = open(machine.place(&world)).await;
    for number in [1, 2] {
        assert_eq!(get(&store, chunk(number), Epoch(1)).await.err(), Some(StoreError::Missing));
    }
    put(&store, chunk(1), Epoch(1), &bytes(1)).await.unwrap();

    drop(store);
    let crash_seed = 3;
    machine.crash(crash_seed);
    let store = open(machine.place(&world)).await;
    assert_eq!(get(&store, chunk(0), Epoch(1)).await.unwrap(), bytes(0));
    assert_eq!(get(&store, chunk(1), Epoch(1)).await.unwrap(), bytes(1));
}

#[tokio::test]
async fn a_full_disk_refuses_and_loses_nothing() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    machine.set_capacity(4 << 20);
    let store = open(machine.place(&world)).await;

    let mut chunk_count = 0;
    let refusal = loop {
        match put(&store, chunk(chunk_count), Epoch(1), &content(chunk_count, 700_000)).await {
            Ok(()) => chunk_count += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refusal, StoreError::Full);
    assert!((4..6).contains(&chunk_count), "{chunk_count} chunks fit");
    assert!(store.load().refuses_chunks && !store.is_failed());

    // A small chunk may still fit. If a write finds the disk full, only this write fails.
    put(&store, chunk(90), Epoch(1), &[1; 100]).await.unwrap();
    machine.refuse_writes(true);
    assert_eq!(put(&store, chunk(91), Epoch(1), &[1; 100]).await, Err(StoreError::Full));
    machine.refuse_writes(false);
    put(&store, chunk(91), Epoch(1), &[1; 100]).await.unwrap();

    for number in 0..chunk_count {
        assert_eq!(get(&store, chunk(number), Epoch(1)).await.unwrap(), content(number, 700_000));
    }
}

#[tokio::test]
async fn chunks_leave_the_reserve_free() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    // The default reserve is at least 1 GiB, and the machine's disk is not larger.
    let store = open_with(machine.place(&world), StoreSettings::default()).await.unwrap();
    assert_eq!(put(&store, chunk(0), Epoch(1), &[1]).await, Err(StoreError::Full));
    assert_eq!((store.load().available_bytes, store.load().refuses_chunks), (0, true));
    store.close().await;

    // Leave only 6 MiB outside the reserve.
    let reserve = (1 << 30) - (6 << 20);
    let settings = StoreSettings { reserve_bytes: Some(reserve), ..StoreSettings::default() };
    let store = open_with(machine.place(&world), settings).await.unwrap();
    put(&store, chunk(0), Epoch(1), &content(0, 1 << 20)).await.unwrap();
    put(&store, chunk(1), Epoch(1), &content(1, 3 << 20)).await.unwrap();
    assert_eq!(put(&store, chunk(2), Epoch(1), &content(2, 3 << 20)).await, Err(StoreError::Full));
    assert!(store.load().available_bytes < 2 << 20);
}

#[tokio::test]
async fn ordered_replicas_may_use_half_of_the_reserve() {
    use crate::chunk_store::WritePurpose::{Order, Upload};

    // The disk has 1 GiB, which is 6 MiB more than half of the reserve.
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let reserve = (2 << 30) - (12 << 20);
    let settings = StoreSettings { reserve_bytes: Some(reserve), ..StoreSettings::default() };
    let store = open_with(machine.place(&world), settings).await.unwrap();
    assert!((5 << 20..=6 << 20).contains(&store.working_bytes()));

    let begin = |purpose, length| store.begin_write_for(purpose, chunk(0), Epoch(1), length);
    assert_eq!(begin(Upload, 1).await.err(), Some(StoreError::Full));
    assert_eq!(begin(Order, 7 << 20).await.err(), Some(StoreError::Full));
    assert_eq!(begin(Order, 1 << 20).await.err(), None);
}
