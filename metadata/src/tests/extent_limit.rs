//! Files with many extents: the limits per range, per page and per log entry.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::{
    COMMIT_EXTENTS_MAX, DELETE_GRACE_MIN_MS, DISPLACED_KEPT_MS, EDITED_FILE_BYTES_MAX,
    EXTENTS_PAGE_MAX, FREED_EXTENTS_PER_ENTRY_MAX, RANGE_BYTES, RANGE_EXTENTS_CROWDED,
    RANGE_EXTENTS_MAX,
};
use dfs_core::types::range::FileSpan;

/// Returns a cluster with a file that has `count` extents of one byte, `distance` bytes apart.
fn with_extents(count: u64, distance: u64) -> (Machine, FileInfo) {
    let mut machine = Machine::with_nodes(3);
    let file = machine.upload("a", 0);
    let commit = machine.stage(scatter(&file, (0..count).map(|number| number * distance)));
    let file = machine.once(commit).unwrap().file;
    (machine, file)
}

#[test]
fn a_full_range_takes_no_more_extents_until_it_is_merged() {
    let (mut machine, file) = with_extents(RANGE_EXTENTS_MAX, 1);
    let range_full = Refusal::TooManyExtents { span: (0..RANGE_BYTES).into() };
    assert_eq!(machine.send(append("a", 1)), Err(range_full));

    let file = machine.send(write(&file, 5..6)).expect("an extent takes the place of another one");
    let file =
        machine.send(write(&file, RANGE_BYTES..RANGE_BYTES + 1)).expect("other ranges have space");

    // Merging ten extents into one lets the first range take a new extent.
    machine.send(merge_of(&file, 0..10)).unwrap();
    machine.send(write(&file, RANGE_EXTENTS_MAX..RANGE_EXTENTS_MAX + 1)).unwrap();
}

/// Only the commit that takes a file range to `RANGE_EXTENTS_CROWDED` extents reports that it needs
/// a merge.
#[test]
fn one_commit_reports_that_a_range_has_become_crowded() {
    let (mut machine, _) = with_extents(RANGE_EXTENTS_CROWDED - 2, 1);
    let crowded_ranges = [(); 3].map(|()| {
        let commit = machine.stage(append("a", 1));
        machine.once(commit).unwrap().crowded
    });
    assert_eq!(crowded_ranges, [vec![], vec![FileSpan::from(0..RANGE_BYTES)], vec![]]);
}

#[test]
fn a_write_and_a_read_cost_the_same_in_a_file_with_many_extents() {
    // Count the keys that one write and two reads touch, with 10 and with 20,000 extents.
    let costs = [10, 20_000].map(|count| {
        let (mut machine, file) = with_extents(count, RANGE_BYTES / 100);
        let commit = machine.stage(write(&file, 0..2));

        machine.state.touched.set(0);
        let edited_file = machine.once(commit).unwrap().file;
        for revision in [file.revision(), edited_file.revision()] {
            let page =
                list_extents(&machine.state, &ListExtents { revision, span: (0..4096).into() })
                    .unwrap();
            assert_eq!((page.extents.len(), page.end), (1, 4096));
        }
        machine.state.touched.get()
    });

    assert_eq!(costs[0], costs[1]);
}

#[test]
fn an_extent_or_a_hole_over_many_ranges_takes_few_rows() {
    let mut machine = Machine::checked();
    super::budget::upload_groups(&mut machine, "a", 40, &[1, 2, 3]);
    let original = machine.stat("a").unwrap();

    // Write the last possible byte, then punch out everything but the first and the last byte.
    let sparse =
        machine.send(write(&original, EDITED_FILE_BYTES_MAX - 1..EDITED_FILE_BYTES_MAX)).unwrap();
    let punched = machine.send(punch(&sparse, 1..EDITED_FILE_BYTES_MAX - 1)).unwrap();
    assert_eq!((punched.extents, punched.data_bytes), (2, 2));
    assert_eq!(
        [EXTENTS.number(), RANGES.number(), DISPLACED.number()]
            .map(|table| machine.row_count(table)),
        [2, 2, 1]
    );

    // The original revision is still readable, from the single row for overwritten extents.
    let span = FileSpan { offset: 7 * RANGE_BYTES, length: 9 };
    let page =
        list_extents(&machine.state, &ListExtents { revision: original.revision(), span }).unwrap();
    assert_eq!(
        Vec::from_iter(page.extents.iter().map(|extent| (extent.span(), extent.from))),
        [(span, span.offset)]
    );
}

/// An old revision still lists its original extents, over several pages, after later edits.
#[test]
fn the_pages_of_a_revision_have_its_extents_whatever_was_changed_since() {
    let count = 3 * EXTENTS_PAGE_MAX as u64;
    let distance = RANGE_BYTES / 700;
    let (mut machine, first) = with_extents(count, distance);
    let extents = machine.all_extents(first.revision()).unwrap();
    assert!(
        extents.iter().map(|extent| extent.offset).eq((0..count).map(|number| number * distance))
    );

    let dense = machine.send(scatter(&first, (0..count).map(|number| 2 * number))).unwrap();
    let punched = machine.send(punch(&dense, RANGE_BYTES / 2..4 * RANGE_BYTES)).unwrap();
    machine.send(Commit { size: 0, ..write(&punched, 0..0) }).unwrap();

    assert_eq!(machine.all_extents(first.revision()), Ok(extents));
    consistency::check(&machine.state);
}

#[test]
fn a_blob_that_is_overwritten_piece_by_piece_is_freed_without_a_merge() {
    let (mut machine, mut file) = with_100_byte_file_a();
    // Five writes of 20 bytes cover the original blob, so only their five blobs remain in the end.
    for start in (0..100).step_by(20) {
        file = machine.send(write(&file, start..start + 20)).unwrap();
    }
    assert_eq!((file.data_bytes, file.stored_bytes), (100, 100));

    machine.wait(DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(machine.row_count(BLOBS.number()), 5);
}

/// A truncation that would remove too many extents is refused with a byte range to punch out first.
#[test]
fn a_commit_that_overwrites_too_many_extents_names_those_to_remove_first() {
    // In four commits, build a file with four more extents than one commit may touch.
    let count = COMMIT_EXTENTS_MAX as u64 / 4 + 1;
    let distance = RANGE_BYTES / 1000;
    let (mut machine, mut file) = with_extents(count, distance);
    for part in 1..4 {
        let commit = machine.stage(scatter(
            &file,
            (part * count..(part + 1) * count).map(|number| number * distance),
        ));
        file = machine.once(commit).unwrap().file;
    }

    let span = (0..(COMMIT_EXTENTS_MAX as u64 - 1) * distance + 1).into();
    assert_eq!(
        machine.once(Commit { size: 0, ..write(&file, 0..0) }),
        Err(Refusal::TooManyExtents { span })
    );
    assert_eq!(machine.once(copy_of(&file, "b", Expect::Any)), Err(Refusal::TooLarge));
    assert_eq!(machine.once(punch(&file, span.range())).unwrap().file.extents, 4);
}

/// Freeing a file with many extents takes several log entries. Once its current extents start to
/// go, it cannot be restored.
#[test]
fn many_extents_are_removed_by_several_entries_and_cannot_be_restored_meanwhile() {
    let (mut machine, file) = with_extents(3 * FREED_EXTENTS_PER_ENTRY_MAX as u64, 2);
    let file = machine.send(punch(&file, 0..3 * FREED_EXTENTS_PER_ENTRY_MAX as u64)).unwrap();
    machine.remove("a");
    machine.wait(DELETE_GRACE_MIN_MS);

    let rows = |machine: &Machine| {
        machine.row_count(EXTENTS.number()) + machine.row_count(DISPLACED.number())
    };
    // The first entry removes overwritten extents. The second one frees the file early.
    for (command, remaining_batches) in [(ReclaimSpace::default(), 2), (machine.freeing_early(), 1)]
    {
        assert!(machine.by_id(file.inode).is_ok());
        machine.apply(command).unwrap();
        assert_eq!(rows(&machine), remaining_batches * FREED_EXTENTS_PER_ENTRY_MAX);
        consistency::check(&machine.state);
    }

    assert_eq!((machine.by_id(file.inode), machine.trash()), (Err(Refusal::NotFound), vec![]));
    assert!(machine.link(file.inode, "a").is_err());

    machine.reclaim_all();
    assert_eq!(
        (rows(&machine), machine.row_count(BLOBS.number()), machine.row_count(TRASH.number())),
        (0, 0, 0)
    );
}
