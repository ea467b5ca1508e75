//! Purging, which ends the grace period of items in the trash early.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::{FREED_VERSIONS_PER_ENTRY_MAX, NAME_BYTES_MAX, PURGE_DELAY_MS};
use dfs_core::model::IfNotEmpty;

#[test]
fn a_purged_file_is_freed_a_minute_after_its_removal() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.wait(5_000);
    machine.remove("a");
    machine.wait(10_000);

    assert_eq!(machine.purge("a"), Purged { files: 1, bytes: 100, ..Purged::default() });
    assert_eq!((machine.trash(), machine.link(file.inode, "a")), (vec![], Err(Refusal::NotFound)));
    assert_eq!(machine.purge("a"), Purged::default());

    // The delay counts from the removal. Stop one millisecond before it ends.
    machine.wait(PURGE_DELAY_MS - 10_001);
    machine.reclaim_all();
    assert!(machine.byte_origins(&file).is_ok(), "a mount may still have it open");

    machine.wait(1);
    assert_eq!(machine.byte_origins(&file), Err(Refusal::NotFound));
    assert_eq!(machine.locate_in(file.inode, file.blob.unwrap()), Err(Refusal::NotFound));
    assert_eq!(machine.apply(ReclaimSpace::default()), Ok(true));
    // The 100 bytes have left the trash, and their one blob is queued for urgent deletion.
    let totals = counters(&machine.state).unwrap();
    assert_eq!((totals.removed_bytes, totals.freed_bytes, totals.urgent_before), (0, 100, 1));
}

#[test]
fn a_file_that_was_removed_earlier_can_be_purged_after_a_later_one() {
    let mut machine = Machine::checked();
    for text in ["early", "late"] {
        machine.upload(text, 1);
        machine.remove(text);
        machine.wait(PURGE_DELAY_MS);
    }

    for (text, remaining_blobs) in [("late", 1), ("early", 0)] {
        machine.purge(text);
        machine.reclaim_all();
        assert_eq!(machine.row_count(BLOBS.number()), remaining_blobs);
    }
}

#[test]
fn a_purge_selects_by_prefix_or_by_whole_name() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "d").unwrap();
    for text in ["a", "a", "ab", "d/e", "d0"] {
        machine.upload(text, 1);
        machine.remove(text);
    }
    machine.remove_directory(2, "d", IfNotEmpty::Fail).unwrap();
    let live_file = machine.upload("a", 1);

    assert_eq!(
        machine.once(Purge { prefix: "a".into(), whole_name: true, after: None }).unwrap().files,
        2
    );
    assert_eq!(machine.purge("d/").files, 1, "directories do not count");
    assert_eq!(machine.trash(), ["ab deleted", "d0 deleted"]);
    assert_eq!(machine.purge("").files, 2);

    let too_long =
        Purge { prefix: "a".repeat(NAME_BYTES_MAX + 2).into(), whole_name: false, after: None };
    assert_eq!(machine.once(too_long), Err(Refusal::Malformed));

    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    // Only two inodes remain: the root, and the new file `a`.
    assert_eq!((machine.stat("a"), machine.row_count(INODES.number())), (Ok(live_file), 2));
}

/// Purging a file also frees its old versions and the bytes that edits overwrote.
#[test]
fn a_purged_file_takes_its_displaced_and_overwritten_versions_along() {
    let (mut machine, file) = with_100_byte_file_a();
    let file = machine.send(rewrite(&file, 50)).unwrap();
    let file = machine.send(write(&file, 0..10)).unwrap();
    machine.send(merge_of(&file, 0..20)).unwrap();
    machine.remove("a");

    // The old version has 100 bytes. After the merge, the current one uses blobs of 50 and 20
    // bytes.
    assert_eq!(machine.purge("a"), Purged { files: 2, bytes: 170, ..Purged::default() });
    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    assert_eq!(machine.bytes_of(&[BLOBS.number(), DISPLACED.number()]), 0);

    machine.wait(dfs_core::limit::DISPLACED_KEPT_MS);
    machine.reclaim_all();
    assert_eq!(machine.bytes_of(&[CHANGES.number(), TRASH.number()]), 0);
}

#[test]
fn a_purge_leaves_what_other_names_and_files_use() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.link(file.inode, "link").unwrap();
    let original = machine.upload("ab", 1);
    let copy = machine.send(copy_of(&original, "copy", Expect::Absent)).unwrap();
    let old = machine.upload("ac", 1);
    let new = machine.send(rewrite(&old, 1)).unwrap();
    machine.remove("a");
    machine.remove("ab");

    // The prefix `a` purges the file `ab` and the old version of `ac`. The file `a` lives on as
    // `link`.
    assert_eq!(machine.purge("a").files, 2);
    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();

    let readable =
        [&file, &copy, &new, &original, &old].map(|file| machine.byte_origins(file).is_ok());
    assert_eq!(
        (readable, machine.row_count(BLOBS.number())),
        ([true, true, true, false, false], 3)
    );
}

#[test]
fn a_file_is_purged_with_its_last_name() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.link(file.inode, "b").unwrap();
    machine.remove("a");
    machine.remove("b");

    // Purging the name that was removed first leaves the file in the trash.
    let mut fork = machine.clone();
    assert_eq!((fork.purge("a").files, fork.trash()), (0, vec!["b deleted".to_owned()]));
    assert_eq!((machine.purge("b").files, machine.trash()), (1, vec![]));

    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    assert_eq!((machine.trash(), machine.link(file.inode, "a")), (vec![], Err(Refusal::NotFound)));

    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(machine.bytes_of(&[BLOBS.number(), TRASH.number()]), 0);
}

#[test]
fn many_files_are_purged_in_pages() {
    let page = FREED_VERSIONS_PER_ENTRY_MAX as u64;
    // Each case lists the results of successive purges as (files purged, more remain).
    for (count, expected) in
        [(page, vec![(page, false)]), (2 * page + 1, vec![(page, true), (page, true), (1, false)])]
    {
        let mut machine = Machine::with_nodes(3);
        for number in 0..count {
            machine.upload(&format!("d/{number}"), 0);
            machine.remove(&format!("d/{number}"));
        }

        for expected in expected {
            let Purged { files, more, .. } = machine.purge("d/");
            assert_eq!((files, more), expected);
        }

        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
        assert_eq!(machine.row_count(INODES.number()), 1);
        consistency::check(&machine.state);
    }
}

/// Purging many files also frees the earlier versions that were kept only for their readers.
#[test]
fn a_page_of_files_is_purged_with_all_their_displaced_versions() {
    let mut machine = Machine::with_nodes(3);
    for number in 0..FREED_VERSIONS_PER_ENTRY_MAX {
        let mut file = machine.upload(&number.to_string(), 1);
        for _ in 0..2 {
            file =
                machine.send(Commit { base: Some(file.revision()), ..rewrite(&file, 1) }).unwrap();
        }
        machine.remove(&number.to_string());
    }

    let mut files = 0;
    let mut more = true;
    while more {
        let purged = machine.purge("");
        files += purged.files;
        more = purged.more;
    }

    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    assert_eq!(
        (files, machine.row_count(BLOBS.number())),
        (FREED_VERSIONS_PER_ENTRY_MAX as u64, 0)
    );
    consistency::check(&machine.state);
}

/// Only an administrator may purge files that were deleted less than `purge_after_ms` ago.
#[test]
fn only_an_administrator_purges_what_is_too_young() {
    let mut machine = Machine::checked();
    machine.once(ChangeSettings { changes: vec!["purge_after_ms=1m".parse().unwrap()] }).unwrap();
    machine.grant("/", super::access::user("alice"), "all").unwrap();
    for text in ["a", "b"] {
        machine.upload(text, 1);
        machine.remove(text);
    }

    let early_purge = machine.as_user("alice", |machine| {
        machine.once(Purge { prefix: "a".into(), whole_name: false, after: None })
    });
    assert_eq!(
        (early_purge, machine.purge("b").files),
        (Err(Refusal::TooYoungToPurge { after_ms: 60_000 }), 1)
    );

    machine.wait(60_000);
    assert_eq!(machine.as_user("alice", |machine| machine.purge("a")).files, 1);
}
