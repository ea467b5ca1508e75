//! Tests with unreadable sectors, and with an offline disk.

use super::IS_ENCRYPTED;
use super::damage::take_reports;
use super::deletion::remove_empty_segments;
use super::machine::Machine;
use crate::chunk_store::conformance::{chunk, content, get, open, put, try_open};
use crate::chunk_store::record::{HEADER_BYTES, Layout, PAGE_BYTES, RecordKey};
use crate::chunk_store::segment::path;
use crate::chunk_store::{BeginWrite, ChunkStore, StoreError};
use bytes::Bytes;
use dfs_core::types::id::Epoch;
use dfs_transport::world::World;
use std::ops::Range;

/// Sizes of the chunks in bytes.
const SIZES: [u32; 4] = [5000, 3000, 150_000, 10];

/// Returns a machine whose process was killed after writing one record of each size.
///
/// The next start scans all records.
async fn killed(world: &World) -> Machine {
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = open(machine.place(world)).await;
    for (number, size) in (0..).zip(SIZES) {
        put(&store, chunk(number), Epoch(1), &content(number, size)).await.unwrap();
    }

    drop(store);
    machine.restart();
    machine
}

fn layout_of(length: u32) -> Layout {
    Layout::new(length, IS_ENCRYPTED)
}

/// Returns the offset of the record with this number.
fn start_of(number: usize) -> usize {
    SIZES[..number].iter().map(|size| layout_of(*size).record_length as usize).sum()
}

/// Returns the number of the record whose header, payload or trailer overlaps `range`.
fn hit_record(range: &Range<usize>) -> Option<usize> {
    (0..SIZES.len()).find(|number| {
        let start = start_of(*number);
        let layout = layout_of(SIZES[*number]);
        let content = layout.payload_offset as usize
            ..layout.trailer_offset() as usize + layout.trailer_bytes();
        let overlaps =
            |part: Range<usize>| start + part.start < range.end && range.start < start + part.end;
        overlaps(0..HEADER_BYTES) || overlaps(content)
    })
}

/// Checks that all chunks except `lost_chunk` can be read. `case` names the case on failure.
async fn check_all_but(store: &ChunkStore, lost_chunk: Option<usize>, case: &str) {
    for (number, size) in (0..).zip(SIZES) {
        if lost_chunk != Some(number as usize) {
            assert!(
                get(store, chunk(number), Epoch(1)).await == Ok(content(number, size)),
                "{case} cost {number}"
            );
        }
    }
}

#[tokio::test]
async fn an_unreadable_sector_costs_one_record_and_never_the_store() {
    let world = World::production("test");
    let original = killed(&world).await;

    // Skip most of the large record's payload.
    let is_boring =
        |offset: &usize| (24_576..160_000).contains(offset) && !offset.is_multiple_of(65_536);

    // A bad sector makes only itself unreadable, or a whole page if reads use the page cache.
    for (bytes, loses_index) in [(512, false), (512, true), (4096, false), (4096, true)] {
        for offset in (0..start_of(4)).step_by(bytes).filter(|offset| !is_boring(offset)) {
            let case = format!("{bytes} bytes at {offset}, index lost: {loses_index}");
            let machine = original.duplicate();
            if loses_index {
                machine.lose_index();
            }
            machine.break_range(&path(0), offset..offset + bytes);

            let store = open(machine.place(&world)).await;
            assert!(machine.failed_reads() <= 6, "each of them can take seconds: {case}");
            let affected_record = hit_record(&(offset..offset + bytes));
            check_all_but(&store, affected_record, &case).await;

            // A record is unknown if neither the index nor its header nor its trailer says which
            // chunk it contains.
            let is_unknown = |number: &usize| {
                loses_index
                    && start_of(*number) == offset
                    && layout_of(SIZES[*number]).trailer_offset() < PAGE_BYTES
            };
            let known_record = affected_record.filter(|number| !is_unknown(number));
            let expected_reports: Vec<_> =
                known_record.iter().map(|number| (chunk(*number as u64), Epoch(1))).collect();
            assert_eq!(take_reports(&store), expected_reports, "{case}");

            // The store did not free the unreadable record, so it returns once the disk can read it
            // again.
            let repaired_machine = machine.duplicate();
            repaired_machine.restart();
            repaired_machine.fix_disk();
            repaired_machine.lose_index();
            check_all_but(&open(repaired_machine.place(&world)).await, None, &case).await;

            // On the disk that is still defective, rewriting the chunk repairs the store.
            if let Some(number) = affected_record {
                put(&store, chunk(number as u64), Epoch(1), &content(number as u64, SIZES[number]))
                    .await
                    .unwrap();
            }
            drop(store);
            machine.restart();
            let store = open(machine.place(&world)).await;
            check_all_but(&store, None, &case).await;
            assert_eq!((store.load().chunk_count, take_reports(&store)), (4, Vec::new()), "{case}");
        }
    }
}

/// A segment whose only remaining record is unreadable is kept, because the disk may recover.
#[tokio::test]
async fn a_segment_stays_while_the_disk_cannot_read_one_of_its_records() {
    let world = World::production("test");
    let start = start_of(2);
    let layout = layout_of(SIZES[2]);

    // Break a sector in chunk 2's header, at two places in its payload, or in its trailer.
    for offset in [0, layout.payload_offset as usize, 90_000, layout.trailer_offset() as usize] {
        let machine = killed(&world).await;
        machine.lose_index();
        machine.break_range(&path(0), start + offset..start + offset + 512);
        let store = open(machine.place(&world)).await;

        let other_records =
            [0, 1, 3].map(|number| RecordKey { chunk: chunk(number), epoch: Epoch(1) });
        assert_eq!(store.delete_records(other_records.to_vec()).await.unwrap().chunks, 3);
        remove_empty_segments(&store).await;

        drop(store);
        machine.restart();
        machine.fix_disk();
        machine.lose_index();
        let store = open(machine.place(&world)).await;
        assert!(
            get(&store, chunk(2), Epoch(1)).await == Ok(content(2, SIZES[2])),
            "it is lost: {offset}"
        );
    }
}

#[tokio::test]
async fn an_unreadable_sector_before_the_checkpoint_does_not_matter_to_a_start() {
    let world = World::production("test");
    let machine = killed(&world).await;
    open(machine.place(&world)).await.close().await;

    // Closing wrote a checkpoint. Now break the header and the payload of chunk 0.
    machine.break_range(&path(0), 0..512);
    machine.break_range(&path(0), 1024..1536);
    let store = open(machine.place(&world)).await;
    assert_eq!(take_reports(&store), []);
    check_all_but(&store, Some(0), "a sector").await;
    assert!(matches!(get(&store, chunk(0), Epoch(1)).await, Err(StoreError::Unreadable(_))));
}

#[tokio::test]
async fn a_record_after_a_hole_is_found_if_only_its_header_can_be_read() {
    let world = World::production("test");
    let machine = Machine::with_encryption(IS_ENCRYPTED);
    let store = open(machine.place(&world)).await;

    // An unfinished write leaves a hole before the two records.
    let Ok(BeginWrite::Write(mut writer)) = store.begin_write(chunk(9), Epoch(1), 600_000).await
    else {
        panic!()
    };
    writer.write(Bytes::from(vec![5; 10])).await.unwrap();
    put(&store, chunk(0), Epoch(1), &content(0, 3000)).await.unwrap();
    put(&store, chunk(1), Epoch(1), &content(1, 5000)).await.unwrap();

    drop((writer, store));
    machine.restart();
    machine.lose_index();

    // Break a sector in the payload of chunk 0, which directly follows the hole.
    let start = layout_of(600_000).record_length as usize;
    machine.break_range(&path(0), start + 1024..start + 1536);

    let store = open(machine.place(&world)).await;
    assert_eq!(take_reports(&store), [(chunk(0), Epoch(1))]);
    assert_eq!(get(&store, chunk(1), Epoch(1)).await, Ok(content(1, 5000)));
}

#[tokio::test]
async fn a_store_opens_with_either_copy_of_its_identity() {
    let world = World::production("test");
    for (first, second) in [("STORE", "STORE.copy"), ("STORE.copy", "STORE")] {
        let machine = killed(&world).await;
        let id = open(machine.place(&world)).await.id();

        // Each start rewrites the copy that it could not read, so the other copy may break next.
        for path in [first, second, first] {
            machine.restart();
            machine.break_range(path, 0..512);
            let store = open(machine.place(&world)).await;
            assert_eq!(store.id(), id);
            check_all_but(&store, None, path).await;
        }

        // With both copies unreadable, the store does not open until the disk recovers.
        machine.restart();
        machine.break_range(first, 0..512);
        machine.break_range(second, 0..512);
        let error = try_open(machine.place(&world)).await.err().unwrap();
        assert_eq!(error, StoreError::IdentityUnreadable);
        assert!(error.to_string().contains("the file STORE at byte 0"), "{error}");

        machine.restart();
        machine.fix_disk();
        assert_eq!(open(machine.place(&world)).await.id(), id);
    }
}

/// If the disk goes offline at any read during startup, opening fails but no data is lost.
#[tokio::test]
async fn a_disk_that_is_away_ends_the_start_and_costs_nothing() {
    let world = World::production("test");
    let killed = killed(&world).await;

    // The segment of a closed store has no unused space at its end.
    let closed = killed.duplicate();
    open(closed.place(&world)).await.close().await;
    closed.lose_index();

    let segment = |machine: &Machine| machine.with_file(&path(0), |bytes| bytes.clone());
    for original in [killed, closed] {
        for reads in 0.. {
            let machine = original.duplicate();
            machine.lose_disk_after(reads);
            let Some(error) = try_open(machine.place(&world)).await.err() else {
                assert!(reads > 10, "the start reads each record");
                break;
            };

            let place = if reads == 0 {
                "the file STORE at byte 0"
            } else {
                "the file segments/00000000.seg at byte "
            };
            assert!(error.to_string().contains(place), "{error}");
            assert!(segment(&machine) == segment(&original));

            machine.restart();
            machine.fix_disk();
            let store = open(machine.place(&world)).await;
            check_all_but(&store, None, "a disk that was away").await;
            assert_eq!(take_reports(&store), []);
        }
    }
}

#[tokio::test]
async fn a_start_does_not_skip_more_than_a_few_sectors() {
    let world = World::production("test");
    let machine = killed(&world).await;
    let store = open(machine.place(&world)).await;
    put(&store, chunk(4), Epoch(1), &content(4, 2 << 20)).await.unwrap();
    drop(store);
    machine.restart();
    let second_machine = machine.duplicate();

    // The start fails if more than 1 MiB is unreadable.
    machine.break_range(&path(1), 0..(1 << 20) + 4096);
    let error = try_open(machine.place(&world)).await.err().unwrap();
    assert!(
        matches!(error, StoreError::SegmentUnreadable(position) if position.segment == 1),
        "{error}"
    );

    // It still skips exactly 1 MiB.
    second_machine.break_range(&path(1), 0..1 << 20);
    check_all_but(&open(second_machine.place(&world)).await, None, "a part of a segment").await;
}
