//! Tests with damaged disks, whose bytes differ from what was written.

use super::IS_ENCRYPTED;
use super::machine::Machine;
use crate::chunk_store::conformance::{Place, chunk, content, get, open, open_with, put, try_open};
use crate::chunk_store::segment::path;
use crate::chunk_store::{
    BeginWrite, ChunkStore, StoreError, StoreSettings, forget_index_damage, is_index_damaged,
};
use crate::key_value::{Batch, Durability, KeyValue, KeyValueError, KeyValueView, Pair, Pairs};
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{BlobId, ChunkId, Epoch, GroupIndex};
use dfs_core::wire::membership::Report;
use dfs_transport::world::World;
use std::io::IoSlice;
use std::ops::Bound;
use std::sync::Arc;

/// Opens a store and writes the chunks 0 to 3, of which only chunk 2 is large.
///
/// In the first segment, the record of chunk 0 starts at byte 0, and that of chunk 2 at 12,288.
async fn store_with_four_chunks(machine: &Machine, world: &World) -> ChunkStore {
    let store = open(machine.place(world)).await;
    for (number, size) in [(0, 5000), (1, 3000), (2, 150_000), (3, 10)] {
        put(&store, chunk(number), Epoch(1), &content(number, size)).await.unwrap();
    }
    store
}

#[tokio::test]
async fn a_flipped_bit_is_never_served() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;

    let mut refusals = 0;
    // Flip bits throughout the small and the large record, given by their ranges in the segment.
    for (number, size, start, end) in [(0, 5000, 0, 8192), (2, 150_000, 12_288, 12_288 + 155_648)] {
        for offset in (start..end).step_by(if number == 0 { 7 } else { 401 }) {
            let flip = || machine.with_file(&path(0), |bytes| bytes[offset] ^= 1 << (offset % 8));
            flip();
            match get(&store, chunk(number), Epoch(1)).await {
                // A flip in unused bytes, such as padding, is harmless.
                Ok(bytes) => assert!(bytes == content(number, size), "byte {offset}"),
                Err(StoreError::Damaged) => refusals += 1,
                Err(error) => panic!("byte {offset}: {error}"),
            }
            flip();
        }
    }

    assert!(refusals > 800, "{refusals} reads were refused");
    assert!(!store.is_failed());
}

/// Rebuilding the index skips a damaged record, and still finds all the records after it.
#[tokio::test]
async fn a_lost_index_finds_everything_behind_what_is_damaged() {
    let world = World::production("test");
    // Offsets in the header, the payload and the trailer of the first and the third record.
    for (offset, lost_chunk) in [
        (0, 0),
        (50, 0),
        (1000, 0),
        (5200, 0),
        (12_288 + 3, 2),
        (30_000, 2),
        (12_288 + 4096 + 150_050, 2),
    ] {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        let store = store_with_four_chunks(&machine, &world).await;
        store.close().await;

        machine.with_file(&path(0), |bytes| bytes[offset] ^= 4);
        machine.lose_index();
        let store = open(machine.place(&world)).await;

        for number in 0..4 {
            let read = get(&store, chunk(number), Epoch(1)).await;
            if number == lost_chunk {
                assert_eq!(read.err(), Some(StoreError::Missing), "byte {offset}");
            } else {
                assert!(read.is_ok(), "byte {offset} cost chunk {number}");
            }
        }
        assert_eq!(store.load().chunk_count, 3);
        assert_eq!(take_reports(&store), [(chunk(lost_chunk), Epoch(1))], "byte {offset}");

        put(&store, chunk(lost_chunk), Epoch(1), b"anew").await.unwrap();
        assert!(!store.is_damaged(chunk(lost_chunk), Epoch(1)), "byte {offset}");
    }
}

#[tokio::test]
async fn a_segment_that_is_cut_short_costs_only_what_is_cut() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;

    // Cut the segment in the middle of chunk 2. Chunks 0 and 1 stay intact.
    machine.with_file(&path(0), |bytes| bytes.truncate(50_000));
    assert_eq!(get(&store, chunk(2), Epoch(1)).await.err(), Some(StoreError::Damaged));
    assert!(get(&store, chunk(1), Epoch(1)).await.is_ok());
    store.close().await;

    // The index refers to missing data, so it is rebuilt.
    machine.with_file(&path(0), |bytes| bytes.truncate(50_000));
    let store = open(machine.place(&world)).await;
    assert_eq!(get(&store, chunk(2), Epoch(1)).await.err(), Some(StoreError::Missing));
    assert!(get(&store, chunk(1), Epoch(1)).await.is_ok());
    assert_eq!(store.load().chunk_count, 2);
}

/// In a copy of a running node's directory, the index can be newer than the last segment.
#[tokio::test]
async fn a_start_finds_the_records_that_a_segment_of_full_length_lacks() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    store_with_four_chunks(&machine, &world).await.close().await;
    open(machine.place(&world)).await.close().await;

    // The segment was copied in the middle of chunk 2.
    machine.with_file(&path(0), |bytes| bytes[50_000..].fill(0));

    let store = open(machine.place(&world)).await;
    let records = store.list(None, 9).await.unwrap();
    let losses: Vec<bool> = records.iter().map(|record| record.is_lost).collect();
    assert_eq!(losses, [false, false, true, true]);
}

/// At startup, the store marks the records of a missing or truncated segment as lost.
#[tokio::test]
async fn a_start_finds_the_records_of_a_missing_or_shortened_segment() {
    let world = World::production("test");
    // Remove the segment with the chunks 0 to 3, or truncate it in the middle of chunk 2.
    for (length, lost_chunks) in [(None, &[0, 1, 2, 3][..]), (Some(50_000), &[2, 3])] {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        store_with_four_chunks(&machine, &world).await.close().await;

        let store = open(machine.place(&world)).await;
        assert!(!store.may_have_lost_chunks());
        put(&store, chunk(4), Epoch(1), b"in the next segment").await.unwrap();
        store.close().await;

        let original_segment = machine.with_file(&path(0), |bytes| bytes.clone());
        match length {
            Some(length) => machine.with_file(&path(0), |bytes| bytes.truncate(length)),
            None => machine.disk().remove(&path(0)).unwrap(),
        }

        let store = open(machine.place(&world)).await;
        let lost_records =
            store.list(None, 9).await.unwrap().into_iter().filter(|stored| stored.is_lost);
        assert!(
            lost_records.map(|stored| stored.key.chunk).eq(lost_chunks.iter().copied().map(chunk)),
            "{length:?}"
        );
        assert!(store.may_have_lost_chunks());

        // A lost chunk can be written again.
        put(&store, chunk(3), Epoch(1), &content(3, 10)).await.unwrap();
        assert_eq!(get(&store, chunk(3), Epoch(1)).await.unwrap(), content(3, 10));
        store.close().await;

        // Restore the segment.
        machine
            .disk()
            .open_or_create(&path(0))
            .unwrap()
            .write_at(0, &[IoSlice::new(&original_segment)])
            .unwrap();
        let store = open(machine.place(&world)).await;
        assert!(!store.may_have_lost_chunks(), "the file is back");
        assert_eq!(get(&store, chunk(2), Epoch(1)).await.unwrap(), content(2, 150_000));
    }
}

#[tokio::test]
async fn a_segment_that_returns_after_the_index_was_rebuilt_is_used() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    store_with_four_chunks(&machine, &world).await.close().await;
    let store = open(machine.place(&world)).await;
    put(&store, chunk(4), Epoch(1), b"in the next segment").await.unwrap();
    store.close().await;

    // Rebuild the index while the first segment, which has chunk 2, is missing.
    machine.disk().rename(&path(0), "away").unwrap();
    machine.lose_index();
    open(machine.place(&world)).await.close().await;

    machine.disk().rename("away", &path(0)).unwrap();
    let store = open(machine.place(&world)).await;
    assert_eq!(get(&store, chunk(2), Epoch(1)).await.unwrap(), content(2, 150_000));
}

#[tokio::test]
async fn a_chunk_that_looks_like_records_is_not_taken_for_them() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;

    // Store a copy of the segment as a chunk. The headers in the copy then lie on page boundaries,
    // like real headers.
    let mut copy = machine.with_file(&path(0), |bytes| bytes.clone());
    copy.truncate(256 * 1024);
    put(&store, chunk(8), Epoch(1), &copy).await.unwrap();
    store.close().await;
    let chunk_count = store.load().chunk_count;
    drop(store);

    // Damage the real header, so that the recovery searches the chunk's payload for the next
    // record.
    let outer_header = machine.with_file(&path(0), |bytes| {
        let headers = (0..bytes.len())
            .step_by(4096)
            .filter(|offset| bytes[*offset..].starts_with(b"DFS-REC\n"));
        let outer_header = headers.clone().nth(4).expect("the fifth record");
        let hidden = if IS_ENCRYPTED { 4 } else { 0 };
        assert_eq!(headers.count(), 9 - hidden, "four records, the chunk's own, and four in it");
        bytes[outer_header] ^= 1;
        outer_header
    });
    assert!(outer_header > 0);

    machine.lose_index();
    let store = open(machine.place(&world)).await;
    assert_eq!(store.load().chunk_count, chunk_count - 1);
    for (number, size) in [(0, 5000), (1, 3000), (2, 150_000), (3, 10)] {
        assert_eq!(get(&store, chunk(number), Epoch(1)).await.unwrap(), content(number, size));
    }
}

#[tokio::test]
async fn the_index_of_another_store_is_not_used() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let other_machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;
    store.close().await;

    let other_store = open(other_machine.place(&world)).await;
    put(&other_store, chunk(9), Epoch(1), &[9; 90]).await.unwrap();
    other_store.close().await;

    let mut place = machine.place(&world);
    place.index = other_machine.place(&world).index;
    let store = open(place).await;
    assert_eq!(store.load().chunk_count, 4);
    assert_eq!(get(&store, chunk(9), Epoch(1)).await.err(), Some(StoreError::Missing));
    assert!(get(&store, chunk(2), Epoch(1)).await.is_ok());
}

/// An index whose reads all fail.
struct DamagedIndex(Arc<dyn KeyValue>);

impl KeyValueView for DamagedIndex {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, KeyValueError> {
        Err(KeyValueError::Damaged("a block has a wrong checksum".into()))
    }

    /// Always fails, with the same injected error as `get`.
    fn scan(&self, _: Bound<&[u8]>, _: Bound<&[u8]>, _: usize) -> Result<Pairs, KeyValueError> {
        self.get(&[]).map(|_| Pairs::new())
    }

    /// Always fails, with the same injected error as `get`.
    fn last(&self, _: Bound<&[u8]>, _: Bound<&[u8]>) -> Result<Option<Pair>, KeyValueError> {
        self.get(&[]).map(|_| None)
    }
}

impl KeyValue for DamagedIndex {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), KeyValueError> {
        self.0.commit(batch, durability)
    }

    fn persist(&self) -> Result<(), KeyValueError> {
        self.0.persist()
    }

    fn snapshot(&self) -> Arc<dyn KeyValueView> {
        self.0.snapshot()
    }
}

/// Index damage, found at startup or later, is recorded on the disk for the next start.
#[tokio::test]
async fn a_damaged_index_is_noted_for_the_next_start() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;
    store.close().await;
    assert!(!is_index_damaged(&*machine.disk()).unwrap());

    let place = machine.place(&world);
    let index = Arc::new(DamagedIndex(place.index.clone()));
    assert_eq!(try_open(Place { index, ..place }).await.err(), Some(StoreError::IndexDamaged));
    assert!(is_index_damaged(&*machine.disk()).unwrap());

    // Clear the note, and report damage while the store is running.
    forget_index_damage(&*machine.disk()).unwrap();
    let store = open(machine.place(&world)).await;
    store
        .stored
        .health
        .fail(&KeyValueError::Damaged("a block has a wrong checksum".into()), "read the index");
    assert!(is_index_damaged(&*machine.disk()).unwrap());
}

/// Returns the damaged records that the store has reported, and removes the reports.
pub fn take_reports(store: &ChunkStore) -> Vec<(ChunkId, Epoch)> {
    let reports = store.stored.damaged.reports.batch(|_| false);
    store.stored.damaged.reports.acknowledge(u32::MAX);

    let damaged_record = |report| match report {
        Report::Damaged { chunk, epoch } => (chunk, epoch),
        other => panic!("a chunk store does not report {other:?}"),
    };
    reports.into_iter().map(damaged_record).collect()
}

/// Returns how many chunks of a blob's first group the store reports as stored.
async fn stored_chunk_count(store: &ChunkStore, blob: BlobId) -> usize {
    store.held(blob, GroupIndex(0), Epoch(1)).await.unwrap().len()
}

/// A damaged record can be rewritten, but only with its original bytes.
#[tokio::test]
async fn a_damaged_record_is_written_again_from_the_same_bytes_alone() {
    let world = World::production("test");
    // Offsets in the small chunk, its trailer, the large chunk's first and last block, and its
    // trailer.
    for (number, offset) in [
        (0, 1000),
        (0, 5200),
        (2, 30_000),
        (2, 12_288 + 4096 + 149_000),
        (2, 12_288 + 4096 + 150_050),
    ] {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        let store = store_with_four_chunks(&machine, &world).await;
        let damaged_chunk = chunk(number);
        let size = if number == 0 { 5000 } else { 150_000 };
        let initial_load = store.load();
        let initial_count = stored_chunk_count(&store, damaged_chunk.blob).await;

        machine.with_file(&path(0), |bytes| bytes[offset] ^= 4);
        // The damage has not been detected yet.
        assert_eq!(stored_chunk_count(&store, damaged_chunk.blob).await, initial_count);
        assert_eq!(get(&store, damaged_chunk, Epoch(1)).await.err(), Some(StoreError::Damaged));
        assert_eq!(stored_chunk_count(&store, damaged_chunk.blob).await, initial_count - 1);

        // The damage is reported only once, even if the chunk is read several times.
        assert_eq!(take_reports(&store), [(damaged_chunk, Epoch(1))]);
        assert!(store.is_damaged(damaged_chunk, Epoch(1)));
        assert_eq!(get(&store, damaged_chunk, Epoch(1)).await.err(), Some(StoreError::Damaged));
        assert_eq!(take_reports(&store), []);

        // Other bytes cannot replace the damaged record.
        let longer_write = store.begin_write(damaged_chunk, Epoch(1), size + 1).await;
        assert!(
            matches!(longer_write, Ok(BeginWrite::Held { .. })),
            "another length is another chunk"
        );
        let other_bytes = content(99, size);
        assert_eq!(
            put(&store, damaged_chunk, Epoch(1), &other_bytes).await,
            Err(StoreError::OtherBytes)
        );
        assert_eq!(get(&store, damaged_chunk, Epoch(1)).await.err(), Some(StoreError::Damaged));

        // The original bytes repair it.
        put(&store, damaged_chunk, Epoch(1), &content(number, size)).await.unwrap();
        assert_eq!(get(&store, damaged_chunk, Epoch(1)).await.unwrap(), content(number, size));
        assert_eq!(stored_chunk_count(&store, damaged_chunk.blob).await, initial_count);
        assert_eq!(take_reports(&store), []);
        assert!(!store.is_damaged(damaged_chunk, Epoch(1)));

        let repeated_write = store.begin_write(damaged_chunk, Epoch(1), size).await;
        assert!(
            matches!(repeated_write, Ok(BeginWrite::Held { checksum: sum, .. }) if sum == ChunkSums::of(&content(number, size)).checksum())
        );
        let load = store.load();
        assert_eq!(
            (load.chunk_count, load.chunk_bytes),
            (initial_load.chunk_count, initial_load.chunk_bytes)
        );

        // The repair survives a restart, with or without the index.
        store.close().await;
        for loses_index in [false, true] {
            if loses_index {
                machine.lose_index();
            }
            let store = open(machine.place(&world)).await;
            assert_eq!(
                get(&store, damaged_chunk, Epoch(1)).await.unwrap(),
                content(number, size),
                "byte {offset}"
            );
            assert_eq!(store.load().chunk_count, initial_load.chunk_count);
            assert_eq!(store.load().chunk_bytes, initial_load.chunk_bytes);
            store.close().await;
        }
    }
}

/// A reader that still has the old, damaged record open cannot mark its replacement as damaged.
#[tokio::test]
async fn a_slow_reader_of_what_was_damaged_says_nothing_of_the_record_in_its_place() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = store_with_four_chunks(&machine, &world).await;
    let slow_reader = store.read(chunk(2), Epoch(1)).await.unwrap();

    // Damage the payload of chunk 2.
    machine.with_file(&path(0), |bytes| bytes[30_000] ^= 4);
    assert_eq!(get(&store, chunk(2), Epoch(1)).await.err(), Some(StoreError::Damaged));
    assert_eq!(take_reports(&store), [(chunk(2), Epoch(1))]);

    // Repair the chunk. The old reader still sees the damage, but the store ignores its report.
    put(&store, chunk(2), Epoch(1), &content(2, 150_000)).await.unwrap();
    assert_eq!(slow_reader.read(0, 150_000).await.err(), Some(StoreError::Damaged));
    slow_reader.found_damaged().await;
    assert_eq!(take_reports(&store), []);
    assert!(matches!(
        store.begin_write(chunk(2), Epoch(1), 150_000).await,
        Ok(BeginWrite::Held { .. })
    ));
}

#[tokio::test]
async fn a_record_that_was_written_again_survives_a_power_cut_at_any_step() {
    let world = World::production("test");
    let settings =
        StoreSettings { reserve_bytes: Some(0), segment_bytes: 256 * 1024, disk_class: None };
    let mut refusals = 0;

    for cut in 1_u64.. {
        let machine = Machine::with_encryption(IS_ENCRYPTED);
        let store = store_with_four_chunks(&machine, &world).await;
        store.close().await;
        drop(store);
        // Damage the payload of chunk 2.
        machine.with_file(&path(0), |bytes| bytes[30_000] ^= 4);

        // Rewrite the chunk, with a power cut after `cut` disk operations.
        machine.cut_after(cut);
        let mut acknowledged = false;
        if let Ok(store) = open_with(machine.place(&world), settings).await
            && get(&store, chunk(2), Epoch(1)).await.is_err()
        {
            acknowledged = put(&store, chunk(2), Epoch(1), &content(2, 150_000)).await.is_ok();
        }
        let lost_power = !machine.has_power();

        // Each seed selects other unflushed writes to survive the crash.
        for seed in 0..4 {
            let machine = machine.duplicate();
            machine.crash(cut * 16 + seed);
            if seed == 1 {
                machine.lose_index();
            }

            let store = open_with(machine.place(&world), settings).await.unwrap();
            match get(&store, chunk(2), Epoch(1)).await {
                Ok(bytes) => assert!(bytes == content(2, 150_000)),
                Err(StoreError::Damaged | StoreError::Missing) if !acknowledged => refusals += 1,
                Err(error) => panic!("acknowledged: {acknowledged}: {error}"),
            }

            put(&store, chunk(2), Epoch(1), &content(2, 150_000)).await.unwrap();
            assert_eq!(store.load().chunk_count, 4);
            for (number, size) in [(0, 5000), (1, 3000), (2, 150_000), (3, 10)] {
                assert_eq!(
                    get(&store, chunk(number), Epoch(1)).await.unwrap(),
                    content(number, size)
                );
            }
        }

        // Stop once the write completes before the cut: every step has then been tested.
        if !lost_power {
            assert!(acknowledged && refusals > 0 && cut > 5);
            return;
        }
    }
}
