//! Listing the trash, and restoring its items.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::DISPLACED_KEPT_MS;
use dfs_core::model::{IfNotEmpty, TrashParent};

/// Lists the inodes in the trash below a prefix, in pages of `limit` items.
fn inodes(machine: &Machine, prefix: &str, limit: u32) -> Vec<InodeId> {
    machine.deleted(prefix, limit).iter().map(|item| item.entry.inode()).collect()
}

#[test]
fn a_deleted_file_can_be_restored_for_a_while_with_its_identity() {
    let mut machine = Machine::checked();
    let file = machine.upload("a/b", 2);
    let other = machine.upload("a/bc", 0);
    let parent = TrashParent { inode: machine.inode("a"), is_private: false };
    machine.now = 1_000;
    machine.operation = OperationId(7);
    let entry = ListEntry::File(machine.remove("a/b"));
    machine.remove("a/bc");
    machine.now += 400;

    let request = ListDeleted { prefix: "a/b".into(), whole_name: true, after: None, limit: 9 };
    let page = crate::list_deleted(&machine.access(), timestamp(machine.now), &request).unwrap();
    let operation = OperationId(7);
    let reason = RemovalReason::Deleted;
    let left_ms = delete_grace_ms() - 400;
    assert_eq!(
        page.files,
        [DeletedFile {
            parents: vec![parent],
            written_ms: Some(1400),
            entry,
            operation,
            number: 0,
            reason,
            removed_ms: 400,
            left_ms,
            certain_ms: None,
            by: Some(Initiator { user: ADMIN.to_owned(), key: None, uid: None }).into()
        }]
    );

    let restored = FileInfo { changed: file_time(1_400), ..file.clone() };
    assert_eq!(machine.link(file.inode, "a/b"), Ok(ListEntry::File(restored)));
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(
        (inodes(&machine, "", 9), machine.totals()),
        (vec![other.inode], [1, file.size, 0, 3])
    );

    // Delete `a/b` again, and wait until the grace period of the first two deletions ends.
    machine.remove("a/b");
    machine.wait(delete_grace_ms() - 400);
    assert_eq!(inodes(&machine, "a/b", 9), [file.inode], "its grace period has begun again");
    assert_eq!(machine.link(other.inode, "a/bc"), Err(Refusal::NotFound));

    machine.reclaim_all();
    assert!(machine.link(file.inode, "elsewhere").is_ok());
    assert_eq!(machine.row_count(TRASH.number()), 0);
}

#[test]
fn removed_files_are_listed_by_name_and_the_latest_first() {
    let mut machine = Machine::checked();
    let mut remove = |text: &str| {
        machine.upload(text, 0);
        machine.now += 1;
        machine.remove(text).inode
    };
    let [b, first, nested, second, longer] = ["b", "a", "a/c", "a", "ab"].map(&mut remove);

    for limit in 1..6 {
        assert_eq!(inodes(&machine, "", limit), [second, first, nested, longer, b]);
        assert_eq!(inodes(&machine, "a/", limit), [nested]);
    }

    // An older file replaces a newer one, and is then deleted in the same millisecond.
    let [old, new] = ["old", "c"].map(|text| machine.upload(text, 0).inode);
    machine.once(MoveName { replaces: true, ..move_of("old", "c") }).unwrap();
    machine.remove("c");
    assert_eq!(inodes(&machine, "c", 9), [old, new]);
}

#[test]
fn each_removal_records_its_operation() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "p").unwrap();
    let [_, _, database] = ["p/journal", "p/config", "p/db"].map(|text| machine.upload(text, 1));

    machine.operation = OperationId(1);
    machine.remove("p/journal");

    machine.operation = OperationId(2);
    machine.send(new_file("p/config", Expect::Any, 1)).unwrap();
    machine.send(rewrite(&database, 1)).unwrap();

    machine.operation = OperationId(3);
    let files =
        ["p/config", "p/db"].map(|text| DeleteFile { path: path(text), expected: None }).to_vec();
    machine.once(DeleteFiles { files }).unwrap();
    machine.remove_directory(2, "p", IfNotEmpty::Fail).unwrap();

    let mut items = machine.deleted("p/", 2);
    items.sort_by_key(|item| item.number);
    let texts = items
        .iter()
        .map(|item| format!("{} {} {}", item.operation, item.entry.text(), item.reason));
    let expected = [
        "1 p/journal deleted",
        "2 p/config replaced",
        "2 p/db overwritten",
        "3 p/config deleted",
        "3 p/db deleted",
        "3 p/ deleted",
    ];
    assert_eq!(texts.collect::<Vec<_>>(), expected);
}

#[test]
fn an_overwritten_version_is_listed_and_a_copy_restores_it() {
    let (mut machine, first) = with_100_byte_file_a();
    let old = machine.send(write(&first, 0..10)).unwrap();
    let bytes = machine.byte_origins(&old);
    // Overwrite the 100-byte version with an empty one, and that with a 7-byte one.
    let empty = machine.send(rewrite(&old, 0)).unwrap();
    let new = machine.send(rewrite(&empty, 7)).unwrap();
    assert_eq!(
        (new.inode, machine.trash()),
        (old.inode, vec!["a overwritten".to_owned()]),
        "not the empty one"
    );

    machine.wait(delete_grace_ms() - 1);
    machine.reclaim_all();
    let trashed_version = machine.deleted_files().remove(0);
    assert_eq!(
        (trashed_version.revision(), trashed_version.size, trashed_version.links),
        (old.revision(), 100, 0)
    );
    assert_eq!(
        query(stat(&machine.state, &FileTarget::Revision(old.revision()))),
        Ok(trashed_version.clone())
    );

    let restored_file = machine.send(copy_of(&trashed_version, "b", Expect::Absent)).unwrap();
    machine.wait(1);
    machine.reclaim_all();
    assert_eq!((machine.byte_origins(&old), machine.trash()), (Err(Refusal::NotFound), vec![]));
    assert_eq!((machine.byte_origins(&restored_file), machine.stat("a")), (bytes, Ok(new)));
}

#[test]
fn both_names_of_a_file_can_be_restored_in_any_order() {
    for order in [["a", "d/b"], ["d/b", "a"]] {
        let (mut machine, file) = with_100_byte_file_a();
        machine.link(file.inode, "d/b").unwrap();
        machine.remove("a");
        machine.remove("d/b");
        assert_eq!(machine.trash(), ["a deleted", "d/b deleted"]);

        machine.link(file.inode, order[0]).unwrap();
        assert_eq!(machine.trash(), [format!("{} deleted", order[1])]);

        // The file survives when its other name expires in the trash.
        let mut fork = machine.clone();
        fork.wait(delete_grace_ms());
        fork.reclaim_all();
        assert!(fork.byte_origins(&file).is_ok());

        machine.link(file.inode, order[1]).unwrap();
        assert_eq!((machine.stat("a").unwrap().links, machine.row_count(TRASH.number())), (2, 0));
    }
}

#[test]
fn a_removed_directory_comes_back_with_its_identity_and_attributes() {
    let mut machine = Machine::checked();
    let file = machine.upload("p/d/a", 1).inode;
    let mode = Some(FileMode::from(0o1700));
    let directory = machine
        .set_attributes("p/d", AttributeChange { mode, ..AttributeChange::default() })
        .inode();

    // With `true`, the directory is removed as soon as its last entry is deleted.
    machine.remove_directory(1, "p/d", IfNotEmpty::Defer).unwrap();
    machine.remove("p/d/a");
    assert_eq!(machine.trash(), ["p/d/ deleted", "p/d/a deleted"], "p had nothing worth keeping");
    assert_eq!(machine.find(&FileTarget::Inode(directory)), Ok(None));

    // After the grace period, the directory cannot be restored.
    let mut fork = machine.clone();
    fork.wait(delete_grace_ms());
    assert_eq!(fork.link(directory, "p/d"), Err(Refusal::NotFound));
    fork.reclaim_all();
    assert_eq!(fork.row_count(INODES.number()), 1);

    // It cannot replace a file or be restored into itself.
    machine.upload("taken", 0);
    let replace = MakeLink { inode: directory, path: path("taken"), replaces: true };
    assert_eq!(machine.once(replace), Err(Refusal::NameExists));
    let link_into_itself = MakeLink {
        inode: directory,
        path: FilePath::in_directory(directory, name("d")),
        replaces: false,
    };
    assert_eq!(machine.once(link_into_itself), Err(Refusal::DirectoryGone));

    machine.link(directory, "p/d").unwrap();
    let restored = machine.directory("p/d");
    assert_eq!((restored.inode, restored.attributes.mode, restored.entries), (directory, mode, 0));
    assert_eq!(machine.link(directory, "again"), Err(Refusal::LinkToDirectory));

    machine.link(file, "p/d/a").unwrap();
    assert_eq!(machine.names(), ["p/d/", "p/d/a", "taken"]);
    assert_eq!(machine.row_count(TRASH.number()), 0);
}

#[test]
fn a_nameless_file_stays_if_it_gets_a_name_in_time() {
    let mut machine = Machine::checked();
    let linked_file = machine.send(nameless_file(5)).unwrap();
    let expired_file = machine.send(nameless_file(5)).unwrap();

    machine.wait(DISPLACED_KEPT_MS - 1);
    machine.link(linked_file.inode, "a").unwrap();

    machine.wait(1);
    assert_eq!(machine.link(expired_file.inode, "b"), Err(Refusal::NotFound));

    machine.reclaim_all();
    assert!(machine.byte_origins(&linked_file).is_ok());
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!((machine.totals(), machine.row_count(BLOBS.number())), ([1, 5, 0, 3], 1));
}
