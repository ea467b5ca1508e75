//! Checks that a merge changes only where a file's bytes are stored.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::{DISPLACED_BYTES_PER_BACKUP, DISPLACED_KEPT_MS};

/// Returns a cluster with a file of 100 bytes that was edited twice, and so uses three blobs.
fn with_edited_file() -> (Machine, FileInfo) {
    let (mut machine, file) = with_100_byte_file_a();
    let file = machine.send(write(&file, 10..20)).unwrap();
    let file = machine.send(write(&file, 30..40)).unwrap();
    machine.now += 1000;
    (machine, file)
}

fn next_blob(machine: &Machine) -> BlobNumber {
    counters(&machine.state).unwrap().next_blob
}

#[test]
fn a_merge_keeps_the_revision_and_the_times() {
    let (mut machine, file) = with_edited_file();
    let root = machine.find(&FileTarget::Inode(InodeId::ROOT));
    let blob = next_blob(&machine);

    let merged_file = machine.send(merge_of(&file, 0..100)).unwrap();
    assert_eq!(merged_file, FileInfo { extents: 1, merges: 1, stored_bytes: 100, ..file.clone() });
    assert_eq!(machine.extents(file.revision()), Ok(vec![(blob, 0, 100)]));
    assert_eq!((machine.find(&FileTarget::Inode(InodeId::ROOT)), machine.trash()), (root, vec![]));
    assert!(
        machine.send(write(&file, 0..1)).is_ok(),
        "a writer that expects the revision does not notice"
    );
}

#[test]
fn a_merge_keeps_the_edits_since_its_base() {
    let (mut machine, base) = with_edited_file();
    let blob = next_blob(&machine);
    let merge = machine.stage(merge_of(&base, 0..100));

    // Edit the file while the merge is being uploaded.
    let after_write = machine.send(write(&base, 5..15)).unwrap();
    let after_truncation = machine.send(Commit { size: 50, ..write(&after_write, 0..0) }).unwrap();
    let after_growth = machine.send(write(&after_truncation, 110..120)).unwrap();
    let revisions = [&base, &after_write, &after_truncation, &after_growth];
    let origins_before = revisions.map(|file| machine.byte_origins(file).unwrap());

    let merged_file = machine.once(merge).unwrap().file;
    assert_eq!(
        (merged_file.revision(), merged_file.size, merged_file.changed),
        (after_growth.revision(), 120, after_growth.changed)
    );
    assert_eq!(revisions.map(|file| machine.byte_origins(file).unwrap())[..3], origins_before[..3]);

    // Bytes from older blobs move to the merge's blob, while the later edits stay where they are.
    let origin_after_merge = |(origin, offset): (Option<(BlobNumber, u64)>, u64)| {
        origin.map(|origin| if origin.0 < blob { (blob, offset) } else { origin })
    };
    machine.wait(DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(
        machine.byte_origins(&after_growth),
        Ok(origins_before[3].iter().copied().zip(0..).map(origin_after_merge).collect())
    );
    assert_eq!(machine.row_count(BLOBS.number()), 3, "the merged blobs are freed");
}

/// If the merged range was overwritten during the upload, the merge has no effect and its blob is
/// freed.
#[test]
fn a_merge_that_comes_too_late_for_all_its_bytes_changes_nothing_and_is_freed() {
    let (mut machine, base) = with_edited_file();
    let merge = machine.stage(merge_of(&base, 10..20));
    let punched = machine.send(punch(&base, 0..50)).unwrap();
    assert_eq!(machine.once(merge).unwrap().file, FileInfo { merges: 1, ..punched });

    machine.wait(DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(machine.row_count(BLOBS.number()), 1);
}

#[test]
fn a_merge_of_a_range_keeps_the_other_extents_and_holes() {
    let (mut machine, file) = with_edited_file();
    let hole = vec![EditedRange::hole((60..70).into())];
    let file = machine.send(Commit { ranges: hole, ..write(&file, 0..0) }).unwrap();
    let first = BlobNumber(1);
    let blob = next_blob(&machine);

    machine.send(merge_of(&file, 10..40)).unwrap();
    // Each extent is (blob, offset in the blob, length).
    let expected = vec![(first, 0, 10), (blob, 0, 30), (first, 40, 20), (first, 70, 30)];
    assert_eq!(machine.extents(file.revision()), Ok(expected));
}

/// A merge is refused if the revision that it read has expired, or if the whole file was rewritten.
#[test]
fn a_merge_is_refused_if_its_base_is_no_part_of_the_current_version() {
    let (mut machine, base) = with_edited_file();
    let next_revision = machine.send(write(&base, 0..1)).unwrap();

    let mut after_merge = machine.clone();
    after_merge.send(merge_of(&next_revision, 0..100)).unwrap();
    assert!(
        after_merge.send(merge_of(&next_revision, 0..50)).is_ok(),
        "two clients can merge the same revision"
    );
    assert!(after_merge.send(merge_of(&base, 0..100)).is_ok());

    // `base` was overwritten, so it expires after `DISPLACED_KEPT_MS`.
    after_merge.wait(DISPLACED_KEPT_MS);
    assert_eq!(after_merge.send(merge_of(&base, 0..100)), Err(Refusal::Replaced));

    machine.send(rewrite(&next_revision, 100)).unwrap();
    assert_eq!(machine.send(merge_of(&next_revision, 0..100)), Err(Refusal::Replaced));
}

#[test]
fn many_merges_without_an_edit_do_not_hide_an_earlier_revision() {
    let (mut machine, first) = with_edited_file();
    let bytes = machine.byte_origins(&first);
    let second = machine.send(write(&first, 0..1)).unwrap();

    for _ in 0..40 {
        machine.send(merge_of(&second, 0..100)).unwrap();
        assert_eq!(machine.byte_origins(&first), bytes);
    }
}

/// Freed blobs are deleted only after a metadata backup, so freeing many overwritten bytes requests
/// one early.
#[test]
fn much_displaced_data_asks_for_a_backup_when_it_is_freed() {
    let (mut machine, file) = with_100_byte_file_a();
    // Start 200 bytes below the amount that triggers a backup.
    let initial_bytes = DISPLACED_BYTES_PER_BACKUP.start() - 200;
    let totals =
        inspect::Counters { displaced_bytes: initial_bytes, ..counters(&machine.state).unwrap() };
    machine.tamper(|state| COUNTERS.put(state, (), &totals));

    // Waits and reclaims space. Returns the overwritten bytes freed so far, and the number of freed
    // blobs that need an early backup.
    let counters_after = |machine: &mut Machine, milliseconds| {
        machine.wait(milliseconds);
        machine.reclaim_all();
        let totals = counters(&machine.state).unwrap();
        (totals.displaced_bytes, totals.urgent_before)
    };

    machine.upload("deleted", 1);
    machine.remove("deleted");
    assert_eq!(
        counters_after(&mut machine, delete_grace_ms()),
        (initial_bytes, 0),
        "deleted files do not count"
    );

    machine.send(merge_of(&file, 0..10)).unwrap();
    assert_eq!(
        counters_after(&mut machine, DISPLACED_KEPT_MS),
        (initial_bytes, 0),
        "the file still uses the first blob"
    );

    // A full merge frees the original blob (100 bytes) and the first merge's blob (10 bytes).
    machine.send(merge_of(&file, 0..100)).unwrap();
    assert_eq!(counters_after(&mut machine, DISPLACED_KEPT_MS), (initial_bytes + 110, 0));

    machine.send(merge_of(&file, 0..100)).unwrap();
    assert_eq!(
        counters_after(&mut machine, DISPLACED_KEPT_MS - 1),
        (initial_bytes + 110, 0),
        "readers keep their bytes"
    );
    assert_eq!(counters_after(&mut machine, 1), (0, 4), "all four freed blobs are urgent");
}
