//! Tests the chunk store in a real directory, and on a simulated machine whose power can fail.

mod clean_stop;
mod damage;
mod deletion;
mod encrypted;
mod formats;
mod fuzz;
mod long_reads;
pub(crate) mod machine;
mod many_segments;
mod power;
mod sectors;
mod short_reads;
mod zero_fill;

use super::conformance::{self, InitialData, Place, chunk, content, get, put, try_open};
use super::{BeginWrite, StoreError, segment};
use crate::disk::Disk;
use crate::disk::directory::DirectoryDisk;
use crate::key_value::KeyValueStores;
use crate::key_value::fjall::FjallStores;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;
use futures_util::FutureExt;
use machine::Machine;
use rustix::io::ReadWriteFlags;
use std::io::{IoSlice, IoSliceMut};
use std::sync::Arc;
use std::time::Duration;

/// Whether the tests of power cuts and damage use encrypted stores. [`encrypted`] repeats them.
const IS_ENCRYPTED: bool = false;

/// Returns the resources for a store in a real directory, with its index on a simulated machine.
fn place_in(directory: &std::path::Path, index: &Machine, world: &World) -> Place {
    let disk = Arc::new(DirectoryDisk::open(directory).unwrap());
    Place { disk, ..index.place(world) }
}

/// Runs the conformance suite with real segment files and a simulated index.
#[tokio::test]
async fn a_store_in_a_real_directory_keeps_its_guarantees() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let index = Machine::new();

    conformance::run(|initial_data| {
        if initial_data == InitialData::WithoutIndex {
            index.lose_index();
        }
        place_in(directory.path(), &index, &world)
    })
    .await;
}

/// Runs the conformance suite with real segment files and the Fjall index.
#[tokio::test]
async fn a_store_with_the_production_index_keeps_its_guarantees() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let stores = FjallStores::new(&directory.path().join("index"));

    conformance::run(|initial_data| {
        if initial_data == InitialData::WithoutIndex {
            stores.remove("chunks").unwrap();
        }
        let disk = Arc::new(DirectoryDisk::open(&directory.path().join("data")).unwrap());
        let scope = world.scope.clone();
        let entropy = world.entropy.clone();
        Place { scope, disk, index: stores.open("chunks").unwrap(), entropy, is_encrypted: false }
    })
    .await;
}

/// Runs the conformance suite with a simulated disk and index.
#[tokio::test]
async fn a_store_on_a_machine_keeps_its_guarantees() {
    let world = World::production("test");
    let machine = Machine::new();

    conformance::run(|initial_data| {
        if initial_data == InitialData::WithoutIndex {
            machine.lose_index();
        }
        machine.place(&world)
    })
    .await;
}

/// `begin_write` can allocate space for a new chunk at once, without waiting for a worker thread.
#[tokio::test]
async fn a_new_chunk_gets_its_region_without_another_thread() {
    let world = World::production("test");
    let store = conformance::open(Machine::new().place(&world)).await;

    // Try many times, because some writes need a thread to query the free space.
    for number in (0..200).step_by(2) {
        put(&store, chunk(number), Epoch(1), &[1; 100]).await.unwrap();
        // A chunk that is already stored is reported as `Held`. The next chunk is new.
        assert!(matches!(
            store.begin_write(chunk(number), Epoch(1), 100).await,
            Ok(BeginWrite::Held { .. })
        ));
        if let Some(outcome) = store.begin_write(chunk(number + 1), Epoch(1), 100).now_or_never() {
            return assert!(matches!(outcome, Ok(BeginWrite::Write(_))));
        }
    }

    panic!("each write has waited for a thread");
}

#[tokio::test]
async fn a_new_small_chunk_is_read_without_another_thread_unless_it_is_damaged() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let store = conformance::open(place_in(directory.path(), &Machine::new(), &world)).await;
    put(&store, chunk(0), Epoch(1), &[1; 4000]).await.unwrap();
    let file = DirectoryDisk::open(directory.path()).unwrap().open(&segment::path(0)).unwrap();

    // Some file systems cannot read without waiting.
    let plain_file = std::fs::File::open(directory.path().join(segment::path(0))).unwrap();
    if rustix::io::preadv2(
        plain_file,
        &mut [IoSliceMut::new(&mut [0; 4096])],
        0,
        ReadWriteFlags::NOWAIT,
    )
    .is_ok()
    {
        assert_eq!(get(&store, chunk(0), Epoch(1)).now_or_never(), Some(Ok(vec![1; 4000])));
    }

    // Corrupt a byte of the chunk's payload.
    file.write_at(2000, &[IoSlice::new(&[2])]).unwrap();
    assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Damaged));
    assert!(store.is_damaged(chunk(0), Epoch(1)));
}

#[tokio::test]
async fn a_data_directory_belongs_to_one_process() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let store = conformance::open(place_in(directory.path(), &Machine::new(), &world)).await;

    let second = try_open(place_in(directory.path(), &Machine::new(), &world)).await;
    assert_eq!(second.err(), Some(StoreError::Locked));

    store.close().await;
    conformance::open(place_in(directory.path(), &Machine::new(), &world)).await;
}

/// A store whose identity file `STORE` is damaged or missing does not open or change its segments.
#[tokio::test]
async fn segments_without_an_identity_are_left_alone() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = conformance::open(machine.place(&world)).await;
    put(&store, chunk(0), Epoch(1), &[1; 100]).await.unwrap();
    store.close().await;

    let damaged = machine.duplicate();
    for path in ["STORE", "STORE.copy"] {
        damaged.with_file(path, |bytes| bytes[20] ^= 1);
    }
    assert_eq!(try_open(damaged.place(&world)).await.err(), Some(StoreError::IdentityLost));

    let segment = machine.with_file(&segment::path(0), |bytes| bytes.clone());
    machine.remove_file("STORE");
    let with_copy = conformance::open(machine.duplicate().place(&world)).await;
    assert_eq!(with_copy.load().chunk_count, 1);

    machine.remove_file("STORE.copy");
    assert_eq!(try_open(machine.place(&world)).await.err(), Some(StoreError::IdentityLost));
    assert_eq!(machine.with_file(&segment::path(0), |bytes| bytes.clone()), segment);
}

/// After a crash, recovery does not read the chunks that the last checkpoint covers.
#[tokio::test]
async fn a_start_reads_little_of_what_was_saved() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = conformance::open(machine.place(&world)).await;
    for number in 0..4 {
        put(&store, chunk(number), Epoch(1), &content(number, 1 << 20)).await.unwrap();
    }

    // Pause only after the writes. A paused clock runs ahead of the worker threads, so their writes
    // would seem to hang.
    tokio::time::pause();
    // A checkpoint is written within ten seconds. While the store is idle, the paused clock
    // advances by itself.
    for _ in 0..1000 {
        if store.stored.unsaved_bytes.load(std::sync::atomic::Ordering::Acquire) == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.scope.blocking(|| ()).await.unwrap();
    }
    assert_eq!(
        store.stored.unsaved_bytes.load(std::sync::atomic::Ordering::Acquire),
        0,
        "a checkpoint was written"
    );

    // Save another checkpoint, because the first one may not include the last chunk.
    let stored = store.stored.clone();
    store.workers.flushes.run(move || stored.save_checkpoint()).await.unwrap().unwrap();

    drop(store);
    let crash_seed = 1;
    machine.crash(crash_seed);

    // Reset the counter, so that it counts only the reads of the recovery.
    machine.take_bytes_read();
    let store = conformance::open(machine.place(&world)).await;
    assert!(machine.take_bytes_read() < 3 << 20, "only what was allocated and not used is read");

    assert_eq!(store.load().chunk_count, 4);
    for number in 0..4 {
        assert_eq!(get(&store, chunk(number), Epoch(1)).await.unwrap(), content(number, 1 << 20));
    }
}
