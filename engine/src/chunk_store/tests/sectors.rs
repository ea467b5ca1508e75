//! Tests with sectors that the disk cannot read, and with a disk that is away.

use super::damage::take_reports;
use super::deletion::tidy;
use super::machine::Machine;
use crate::chunk_store::conformance::{chunk, content, get, open, put, try_open};
use crate::chunk_store::record::{HEADER_BYTES, Layout, PAGE_BYTES, RecordKey};
use crate::chunk_store::segment::path;
use crate::chunk_store::{BeginWrite, ChunkStore, StoreError};
use bytes::Bytes;
use dfs_core::id::Epoch;
use dfs_transport::world::World;
use std::ops::Range;

/// Sizes of the chunks in bytes.
const SIZES: [u32; 4] = [5000, 3000, 150_000, 10];

/// Returns a machine with a record for each size, whose process was killed. The next start scans all records.
async fn killed(world: &World) -> Machine {
    let machine = Machine::new();
    let store = open(machine.place(world)).await;
    for (number, size) in (0..).zip(SIZES) {
        put(&store, chunk(number), Epoch(1), &content(number, size)).await.unwrap();
    }
    drop(store);
    machine.restart();
    machine
}

/// Returns the offset of the record with this number.
fn start_of(number: usize) -> usize {
    SIZES[..number].iter().map(|size| Layout::of(*size).record_length as usize).sum()
}

/// Returns the number of the record that has its header, payload or trailer in this range.
fn hit_record(range: &Range<usize>) -> Option<usize> {
    (0..SIZES.len()).find(|number| {
        let (start, layout) = (start_of(*number), Layout::of(SIZES[*number]));
        let content = layout.payload_offset as usize..layout.trailer_offset() as usize + layout.trailer_bytes();
        let overlaps = |part: Range<usize>| start + part.start < range.end && range.start < start + part.end;
        overlaps(0..HEADER_BYTES) || overlaps(content)
    })
}

/// Checks that all chunks except this one can be read.
async fn check_all_but(store: &ChunkStore, lost: Option<usize>, what: &str) {
    for (number, size) in (0..).zip(SIZES) {
        if lost != Some(number as usize) {
            assert!(get(store, chunk(number), Epoch(1)).await == Ok(content(number, size)), "{what} cost {number}");
        }
    }
}

#[tokio::test]
async fn an_unreadable_sector_costs_one_record_and_never_the_store() {
    let world = World::production("test");
    let killed = killed(&world).await;
    let is_boring = |at: &usize| (24_576..160_000).contains(at) && !at.is_multiple_of(65_536);
    // With and without page cache, an unreadable sector affects a page or only itself.
    for (bytes, loses_index) in [(512, false), (512, true), (4096, false), (4096, true)] {
        for at in (0..start_of(4)).step_by(bytes).filter(|at| !is_boring(at)) {
            let what = format!("{bytes} bytes at {at}, index lost: {loses_index}");
            let machine = killed.duplicate();
            if loses_index {
                machine.lose_index();
            }
            machine.break_range(&path(0), at..at + bytes);
            let store = open(machine.place(&world)).await;
            assert!(machine.failed_reads() <= 6, "each of them can take seconds: {what}");
            let hit = hit_record(&(at..at + bytes));
            check_all_but(&store, hit, &what).await;
            // A record is unknown if neither the index nor its header nor its trailer says which chunk it contains.
            let is_unknown = |number: &usize| {
                loses_index && start_of(*number) == at && Layout::of(SIZES[*number]).trailer_offset() < PAGE_BYTES
            };
            let known = hit.filter(|number| !is_unknown(number));
            let reported: Vec<_> = known.iter().map(|number| (chunk(*number as u64), Epoch(1))).collect();
            assert_eq!(take_reports(&store), reported, "{what}");

            // Nothing was freed that the disk can read later.
            let readable = machine.duplicate();
            readable.restart();
            readable.fix_disk();
            readable.lose_index();
            check_all_but(&open(readable.place(&world)).await, None, &what).await;

            if let Some(number) = hit {
                put(&store, chunk(number as u64), Epoch(1), &content(number as u64, SIZES[number])).await.unwrap();
            }
            drop(store);
            machine.restart();
            let store = open(machine.place(&world)).await;
            check_all_but(&store, None, &what).await;
            assert_eq!((store.load().chunk_count, take_reports(&store)), (4, Vec::new()), "{what}");
        }
    }
}

#[tokio::test]
async fn a_segment_stays_while_the_disk_cannot_read_one_of_its_records() {
    let world = World::production("test");
    let (start, layout) = (start_of(2), Layout::of(SIZES[2]));
    for at in [0, layout.payload_offset as usize, 90_000, layout.trailer_offset() as usize] {
        let machine = killed(&world).await;
        machine.lose_index();
        machine.break_range(&path(0), start + at..start + at + 512);
        let store = open(machine.place(&world)).await;
        let others = [0, 1, 3].map(|number| RecordKey { chunk: chunk(number), epoch: Epoch(1) });
        assert_eq!(store.delete_records(others.to_vec()).await.unwrap().0, 3);
        tidy(&store).await;
        drop(store);
        machine.restart();
        machine.fix_disk();
        machine.lose_index();
        let store = open(machine.place(&world)).await;
        assert!(get(&store, chunk(2), Epoch(1)).await == Ok(content(2, SIZES[2])), "it is lost: {at}");
    }
}

#[tokio::test]
async fn an_unreadable_sector_before_the_checkpoint_does_not_matter_to_a_start() {
    let world = World::production("test");
    let machine = killed(&world).await;
    open(machine.place(&world)).await.close().await;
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
    let machine = Machine::new();
    let store = open(machine.place(&world)).await;
    let Ok(BeginWrite::Write(mut writer)) = store.begin_write(chunk(9), Epoch(1), 600_000).await else { panic!() };
    writer.write(Bytes::from(vec![5; 10])).await.unwrap();
    put(&store, chunk(0), Epoch(1), &content(0, 3000)).await.unwrap();
    put(&store, chunk(1), Epoch(1), &content(1, 5000)).await.unwrap();
    drop((writer, store));
    machine.restart();
    machine.lose_index();
    let start = Layout::of(600_000).record_length as usize;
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
        // Each start writes again what the one before could not read.
        for path in [first, second, first] {
            machine.restart();
            machine.break_range(path, 0..512);
            let store = open(machine.place(&world)).await;
            assert_eq!(store.id(), id);
            check_all_but(&store, None, path).await;
        }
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

#[tokio::test]
async fn a_disk_that_is_away_ends_the_start_and_costs_nothing() {
    let world = World::production("test");
    let killed = killed(&world).await;
    // The segment of a closed store has no unused space at its end.
    let closed = killed.duplicate();
    open(closed.place(&world)).await.close().await;
    closed.lose_index();
    let segment = |machine: &Machine| machine.with_file(&path(0), |bytes| bytes.clone());
    for before in [killed, closed] {
        for reads in 0.. {
            let machine = before.duplicate();
            machine.lose_disk_after(reads);
            let Some(error) = try_open(machine.place(&world)).await.err() else {
                assert!(reads > 10, "the start reads each record");
                break;
            };
            let place = if reads == 0 { "the file STORE at byte 0" } else { "the file segments/00000000.seg at byte " };
            assert!(error.to_string().contains(place), "{error}");
            assert!(segment(&machine) == segment(&before));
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
    let before = machine.duplicate();
    machine.break_range(&path(1), 0..(1 << 20) + 4096);
    let error = try_open(machine.place(&world)).await.err().unwrap();
    assert!(matches!(error, StoreError::SegmentUnreadable(position) if position.segment == 1), "{error}");
    before.break_range(&path(1), 0..1 << 20);
    check_all_but(&open(before.place(&world)).await, None, "a part of a segment").await;
}
