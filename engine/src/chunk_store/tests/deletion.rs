//! Tests deletions, also with power failures at every step.

use super::machine::Machine;
use crate::chunk_store::compaction::{StuckSegments, compact_next};
use crate::chunk_store::conformance::{chunk, content, get, open, open_with, put};
use crate::chunk_store::record::PAGE_BYTES;
use crate::chunk_store::segment::path;
use crate::chunk_store::{BeginWrite, ChunkStore, DeletionCounts, StoreError, StoreSettings};
use dfs_core::model::ScanKind;
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch};
use dfs_metadata::repair::scan::ScanRecord;
use dfs_transport::world::World;

/// Sizes of the chunks in bytes. The first four belong to one blob, and the others to the next one.
const SIZES: [u32; 6] = [100, 150_000, 5000, 300_000, 70_000, 1];

/// Opens the store on `machine`, with small segments and no reserved space.
async fn restart(machine: &Machine, world: &World) -> Result<ChunkStore, StoreError> {
    let settings =
        StoreSettings { reserve_bytes: Some(0), segment_bytes: 512 * 1024, disk_class: None };
    open_with(machine.place(world), settings).await
}

async fn put_all(store: &ChunkStore) {
    for (number, size) in (0..).zip(SIZES) {
        put(store, chunk(number), Epoch(1), &content(number, size)).await.unwrap();
    }
}

/// Saves enough checkpoints for the store to remove its empty segments. Ignores failures.
pub async fn remove_empty_segments(store: &ChunkStore) {
    for _ in 0..3 {
        let stored = store.stored.clone();
        let _ = store.workers.flushes.run(move || stored.save_checkpoint()).await;
    }
}

/// Returns the total size of all segment pages that contain a non-zero byte.
fn bytes_in_segments(machine: &Machine) -> u64 {
    let disk = machine.disk();
    let used_pages = |name: &String| {
        machine.with_file(&format!("segments/{name}"), |bytes| {
            bytes
                .chunks(PAGE_BYTES as usize)
                .filter(|page| page.iter().any(|byte| *byte != 0))
                .count() as u64
        })
    };
    disk.list("segments").unwrap().iter().map(used_pages).sum::<u64>() * PAGE_BYTES
}

#[tokio::test]
async fn deleted_chunks_stay_deleted_and_free_their_space_whenever_the_power_fails() {
    let world = World::production("test");
    // With `keeps_holes`, the file system does not free the space of punched holes.
    for keeps_holes in [false, true] {
        for cut in 1_u64.. {
            let machine = Machine::new();
            if keeps_holes {
                machine.keep_holes();
            }
            let store = restart(&machine, &world).await.unwrap();
            put_all(&store).await;

            // Delete the blob with the chunks 0 to 3, with a power cut after `cut` disk operations.
            machine.cut_after(cut);
            let is_deleted = store.delete(vec![chunk(0).blob]).await.is_ok();
            remove_empty_segments(&store).await;
            let lost_power = !machine.has_power();
            drop(store);

            // Recover from the same cut in six ways. Each seed loses different unsynced writes.
            for seed in 0..6 {
                let machine = machine.duplicate();
                machine.crash(cut * 16 + seed);
                if seed == 1 {
                    machine.lose_index();
                }
                if seed > 3 {
                    // The power fails again during recovery.
                    machine.cut_after(1 + cut * seed % 7);
                    drop(restart(&machine, &world).await);
                    machine.crash(cut * 16 + seed + 6);
                }

                // Chunks 4 and 5 must survive. Chunks 0 to 3 may survive only if the deletion
                // failed.
                let store = restart(&machine, &world).await.unwrap();
                for (number, size) in (0..).zip(SIZES) {
                    match get(&store, chunk(number), Epoch(1)).await {
                        Ok(bytes) => {
                            assert!(bytes == content(number, size));
                            assert!(
                                number > 3 || !is_deleted,
                                "chunk {number} is back: {cut}, {seed}, {keeps_holes}"
                            );
                        }
                        Err(error) => {
                            assert!(number < 4 && error == StoreError::Missing, "{number}: {error}")
                        }
                    }
                }

                // If hole punching works and the index survived, no space may have leaked.
                if !keeps_holes && seed != 1 {
                    assert_eq!(
                        bytes_in_segments(&machine),
                        store.load().chunk_bytes,
                        "cut {cut}, seed {seed}"
                    );
                }

                store.delete(vec![chunk(0).blob, chunk(4).blob]).await.unwrap();
                assert_eq!((store.load().chunk_count, store.load().chunk_bytes), (0, 0));
                put_all(&store).await;
            }

            // Stop once the deletion completes before the cut: every step has then been tested.
            if !lost_power {
                assert!(is_deleted && cut > 5);
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_segment_without_chunks_is_removed() {
    let world = World::production("test");
    // With `keeps_holes`, the file system cannot free parts of a file.
    for keeps_holes in [false, true] {
        let machine = Machine::new();
        if keeps_holes {
            machine.keep_holes();
        }
        let files = || machine.disk().list("segments").unwrap();
        let store = restart(&machine, &world).await.unwrap();
        put_all(&store).await;
        assert_eq!(files(), ["00000000.seg", "00000001.seg"]);

        // The blob of chunk 0 fills the first segment, and the blob of chunk 4 is in the second.
        store.delete(vec![chunk(0).blob]).await.unwrap();
        remove_empty_segments(&store).await;
        assert_eq!(files(), ["00000001.seg"]);

        store.delete(vec![chunk(4).blob]).await.unwrap();
        remove_empty_segments(&store).await;
        assert_eq!(files(), [""; 0]);

        // Segments that contain chunks stay, also after a restart.
        put_all(&store).await;
        drop(store);
        machine.restart();
        let store = restart(&machine, &world).await.unwrap();
        remove_empty_segments(&store).await;
        assert_eq!(files(), ["00000002.seg", "00000003.seg"]);
        assert_eq!(get(&store, chunk(3), Epoch(1)).await.unwrap(), content(3, SIZES[3]));
    }
}

/// If punching holes frees no space, compaction moves the live chunks. A power cut loses none.
#[tokio::test]
async fn where_holes_keep_their_space_the_other_chunks_move_and_survive_power_failures() {
    let world = World::production("test");
    // Keep every fifth blob. A blob has four chunks.
    let is_kept = |number: u64| (number / 4).is_multiple_of(5);
    for cut in 1_u64.. {
        let machine = Machine::new();
        machine.keep_holes();
        let store = restart(&machine, &world).await.unwrap();
        for number in 0..80 {
            put(&store, chunk(number), Epoch(1), &content(number, 20_000)).await.unwrap();
        }
        let segments = || machine.disk().list("segments").unwrap().len();
        assert_eq!(segments(), 4);

        let deleted_blobs =
            (0..80).step_by(4).filter(|number| !is_kept(*number)).map(|number| chunk(number).blob);
        store.delete(deleted_blobs.collect()).await.unwrap();

        // Compact until no work is left, or until the power fails after `cut * 3` disk operations.
        machine.cut_after(cut * 3);
        let mut stuck = StuckSegments::new();
        while let Ok(true) = compact_next(&store.workers, &mut stuck).await {}
        remove_empty_segments(&store).await;
        let lost_power = !machine.has_power();
        if !lost_power {
            assert_eq!(segments(), 1, "the last one");
        }
        drop(store);

        for seed in 0..3 {
            let machine = machine.duplicate();
            machine.crash(cut * 4 + seed);
            if seed == 1 {
                machine.lose_index();
            }

            let store = restart(&machine, &world).await.unwrap();
            for number in 0..80 {
                let expected = if is_kept(number) {
                    Ok(content(number, 20_000))
                } else {
                    Err(StoreError::Missing)
                };
                assert!(
                    get(&store, chunk(number), Epoch(1)).await == expected,
                    "{number}: {cut}, {seed}"
                );
            }
            assert_eq!(store.load().chunk_count, 16);
        }

        // Stop once the compaction completes before the cut.
        if !lost_power {
            assert!(cut > 5);
            break;
        }
    }
}

#[tokio::test]
async fn a_segment_is_emptied_only_if_all_its_chunks_can_move() {
    let world = World::production("test");
    let machine = Machine::new();
    machine.keep_holes();
    let store = restart(&machine, &world).await.unwrap();
    for number in 0..30 {
        put(&store, chunk(number), Epoch(1), &content(number, 20_000)).await.unwrap();
    }

    // Delete most chunks of the first segment, and damage one of the remaining ones.
    store.delete((2..7).map(|blob| chunk(4 * blob).blob).collect()).await.unwrap();
    machine.with_file(&path(0), |bytes| bytes[10_000] ^= 1);

    drop(store);
    machine.restart();
    let store = restart(&machine, &world).await.unwrap();

    // The restarted store has to probe the file system to learn that holes free no space.
    assert!(!store.stored.segments.keeps_holes());
    store.stored.segments.probe_holes().unwrap();
    assert!(store.stored.segments.keeps_holes());

    let mut stuck = StuckSegments::new();
    let compact_and_list = async |stuck: &mut StuckSegments| {
        while compact_next(&store.workers, stuck).await.unwrap() {}
        remove_empty_segments(&store).await;
        machine.disk().list("segments").unwrap()
    };

    // The damaged chunk cannot move, so segment 0 stays until that chunk is rewritten.
    assert_eq!(compact_and_list(&mut stuck).await, ["00000000.seg", "00000002.seg"]);
    assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Damaged));

    put(&store, chunk(0), Epoch(1), &content(0, 20_000)).await.unwrap();
    assert_eq!(compact_and_list(&mut stuck).await, ["00000002.seg"]);
    for number in (0..8).chain(28..30) {
        assert!(get(&store, chunk(number), Epoch(1)).await == Ok(content(number, 20_000)));
    }
}

#[tokio::test]
async fn a_blob_is_deleted_with_all_its_chunks_and_epochs_and_no_others() {
    let world = World::production("test");
    let store = open(Machine::new().place(&world)).await;
    let blob = BlobId { number: BlobNumber(5), random: 7 };
    let id = |index| ChunkId { blob, index: ChunkIndex(index) };
    for index in 0..600 {
        put(&store, id(index), Epoch(1 + index % 2), &[1; 10]).await.unwrap();
    }

    // These ids sort directly before and after the blob's, to catch a range that is too wide.
    let neighbours = [(4, u64::MAX), (5, 6), (5, 8), (6, 0)]
        .map(|(number, random)| BlobId { number: BlobNumber(number), random });
    for blob in neighbours {
        put(&store, ChunkId { blob, ..id(0) }, Epoch(1), &[2; 10]).await.unwrap();
    }

    let absent_blob = BlobId { number: BlobNumber(1), random: 1 };
    assert_eq!(
        store.delete(vec![absent_blob, blob]).await,
        Ok(DeletionCounts { chunks: 600, bytes: 600 * PAGE_BYTES })
    );
    assert_eq!(store.load().chunk_count, 4);
    for blob in neighbours {
        assert!(get(&store, ChunkId { blob, ..id(0) }, Epoch(1)).await.is_ok());
    }
}

#[tokio::test]
async fn single_chunks_are_listed_and_deleted() {
    let world = World::production("test");
    let store = open(Machine::new().place(&world)).await;
    put_all(&store).await;
    put(&store, chunk(1), Epoch(2), b"rewritten").await.unwrap();

    // List all records, in pages of three.
    let mut records = Vec::new();
    let mut cursor = None;
    while let Some(last) = store.list(cursor, 3).await.unwrap().last().map(|last| last.key) {
        records.extend(store.list(cursor, 3).await.unwrap());
        cursor = Some(last);
    }

    let chunks = records.len() as u64;
    let bytes = records.iter().map(|chunk| chunk.bytes).sum();
    assert_eq!((store.load().chunk_count, store.load().chunk_bytes), (chunks, bytes));

    // Deleting chunk 1 of the first epoch leaves its rewritten version.
    let old_keys = records
        .iter()
        .map(|chunk| chunk.key)
        .filter(|key| key.chunk == chunk(1) && key.epoch == Epoch(1));
    assert_eq!(store.delete_records(old_keys.collect()).await.unwrap().chunks, 1);
    assert_eq!(get(&store, chunk(1), Epoch(1)).await, Err(StoreError::Missing));
    assert_eq!(get(&store, chunk(1), Epoch(2)).await.unwrap(), b"rewritten");

    // The store also saves how far scrubbing has come.
    let record = ScanRecord { cursor: Some(vec![7]), ..ScanRecord::default() };
    store.save_scan_record(ScanKind::Scrub, record.clone()).await.unwrap();
    assert_eq!(store.scan_record(ScanKind::Scrub).await, Ok(Some(record)));
    assert_eq!(store.scan_record(ScanKind::Inventory).await, Ok(None));
}

/// A running write blocks its blob's deletion. A reader of a deleted chunk reports no damage.
#[tokio::test]
async fn a_chunk_is_not_deleted_while_it_is_written_and_not_damaged_once_it_is_deleted() {
    let world = World::production("test");
    let store = open(Machine::new().place(&world)).await;
    put_all(&store).await;

    let Ok(BeginWrite::Write(writer)) = store.begin_write(chunk(0), Epoch(2), 9).await else {
        panic!("it is free")
    };
    assert_eq!(
        store.delete(vec![chunk(4).blob, chunk(0).blob]).await,
        Err(StoreError::WriteInProgress)
    );
    assert_eq!(store.load().chunk_count, 6);
    drop(writer);

    // Chunks 0 and 3 belong to the same blob.
    let reader = store.read(chunk(3), Epoch(1)).await.unwrap();
    store.delete(vec![chunk(0).blob]).await.unwrap();
    assert_eq!(reader.read(0, 300_000).await, Err(StoreError::Missing));
    assert!(!store.is_damaged(chunk(3), Epoch(1)));
    put(&store, chunk(3), Epoch(1), b"new").await.unwrap();
}

/// If punching holes fails, only the first deletion reports it. A later one frees the space.
#[tokio::test]
async fn space_that_cannot_be_freed_delays_a_deletion_once() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open(machine.place(&world)).await;
    put_all(&store).await;

    machine.refuse_deallocations(true);
    assert!(matches!(store.delete(vec![chunk(0).blob]).await, Err(StoreError::WriteFailed(_))));
    assert_eq!(store.delete(vec![chunk(0).blob]).await.unwrap().chunks, 0);
    assert!(bytes_in_segments(&machine) > store.load().chunk_bytes);
    assert_eq!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Missing));

    drop(store);
    machine.restart();
    let store = open(machine.place(&world)).await;
    assert_eq!(
        get(&store, chunk(0), Epoch(1)).await,
        Err(StoreError::Missing),
        "it does not come back"
    );
    assert_eq!(store.load().chunk_count, 2);

    machine.refuse_deallocations(false);
    store.delete(vec![chunk(0).blob]).await.unwrap();
    assert_eq!(bytes_in_segments(&machine), store.load().chunk_bytes);
}

#[tokio::test]
async fn chunks_are_deleted_on_a_full_disk_if_the_index_has_space() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open(machine.place(&world)).await;
    put_all(&store).await;

    // A deletion must write to the index. A 1 MiB disk has no space for that, but a 6 MiB disk has.
    machine.set_capacity(1 << 20);
    assert_eq!(store.delete(vec![chunk(0).blob]).await, Err(StoreError::Full));
    assert!(get(&store, chunk(0), Epoch(1)).await.is_ok() && !store.is_failed());

    machine.set_capacity(6 << 20);
    assert_eq!(store.delete(vec![chunk(0).blob]).await.unwrap().chunks, 4);
}

#[tokio::test]
async fn the_number_of_a_lost_segment_is_not_used_again() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open(machine.place(&world)).await;
    put(&store, chunk(0), Epoch(1), &content(0, 5000)).await.unwrap();

    drop(store);
    machine.restart();
    machine.remove_file(&path(0));
    let store = open(machine.place(&world)).await;

    // If the new segment reused the lost one's number, deleting chunk 0 would erase chunk 4.
    put(&store, chunk(4), Epoch(1), &content(4, 5000)).await.unwrap();
    store.delete(vec![chunk(0).blob]).await.unwrap();
    assert_eq!(get(&store, chunk(4), Epoch(1)).await.unwrap(), content(4, 5000));
}

#[tokio::test]
async fn a_damaged_record_that_was_replaced_frees_its_space() {
    let world = World::production("test");
    let machine = Machine::new();
    let store = open(machine.place(&world)).await;
    put_all(&store).await;

    // Damage the payload of chunk 1.
    machine.with_file(&path(0), |bytes| bytes[30_000] ^= 4);
    assert_eq!(get(&store, chunk(1), Epoch(1)).await, Err(StoreError::Damaged));

    put(&store, chunk(1), Epoch(1), &content(1, SIZES[1])).await.unwrap();
    assert_eq!(bytes_in_segments(&machine), store.load().chunk_bytes);
}
