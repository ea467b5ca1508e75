//! Files with several names.

use super::super::record::{InodePlace, InodeRecord};
use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::LINKS_MAX;

#[test]
fn all_names_of_a_file_have_the_same_inode_and_bytes() {
    let (mut machine, file) = with_100_byte_file_a();
    let Ok(ListEntry::File(link_info)) = machine.link(file.inode, "d/b") else { panic!("a file") };
    assert_eq!(
        (link_info.name.to_string().as_str(), link_info.revision(), link_info.links),
        ("d/b", file.revision(), 2)
    );

    machine.link(file.inode, "d/c").unwrap();
    let grown_file = machine.send(append("d/c", 5)).unwrap();
    for text in ["a", "d/b", "d/c"] {
        assert_eq!(
            machine.stat(text),
            Ok(FileInfo { name: name(text), links: 3, ..grown_file.clone() })
        );
    }
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [1, 105, 0, 3], "totals count inodes");
}

/// A file with hard links moves to the trash only when its last name is removed.
#[test]
fn only_the_last_name_takes_its_file_to_the_trash() {
    for order in [["a", "b", "d/c"], ["d/c", "b", "a"], ["b", "a", "d/c"]] {
        let (mut machine, file) = with_100_byte_file_a();
        machine.link(file.inode, "b").unwrap();
        machine.link(file.inode, "d/c").unwrap();

        for (text, links) in order.into_iter().zip([2, 1, 0]) {
            machine.wait(delete_grace_ms());
            machine.reclaim_all();
            // The totals are [files, bytes, open uploads, storage nodes].
            assert_eq!(machine.totals(), [1, 100, 0, 3]);
            assert!(machine.names().contains(&machine.by_id(file.inode).unwrap().name.to_string()));
            assert_eq!(machine.remove(text).links, links);
        }
        assert_eq!(
            (machine.totals(), counters(&machine.state).unwrap().removed_bytes),
            ([0, 0, 0, 3], 100)
        );

        machine.wait(delete_grace_ms() - 1);
        machine.reclaim_all();
        assert!(machine.byte_origins(&file).is_ok());

        machine.wait(1);
        machine.reclaim_all();
        assert_eq!(machine.row_count(BLOBS.number()), 0);
    }
}

#[test]
fn an_overwrite_of_one_name_leaves_the_others_and_keeps_mode_and_owner() {
    let (mut machine, file) = with_100_byte_file_a();
    let mode = Some(FileMode::from(0o4600));
    let owner = Some(FileOwner { user: 7, group: 8 });
    machine.set_attributes("a", AttributeChange { mode, owner, ..AttributeChange::default() });
    machine.link(file.inode, "b").unwrap();

    let new = machine.send(new_file("a", Expect::Revision(file.revision()), 5)).unwrap();
    assert_ne!(new.inode, file.inode);
    // The new file inherits the owner and the mode, but not the setuid bit.
    assert_eq!(
        (new.links, new.attributes.mode, new.attributes.owner),
        (1, Some(0o600.into()), owner)
    );

    let old = machine.stat("b").unwrap();
    assert_eq!((old.revision(), old.links, old.attributes.mode), (file.revision(), 1, mode));
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(
        (machine.totals(), machine.trash()),
        ([2, 105, 0, 3], vec!["a replaced".to_owned()])
    );

    let attributes = AttributeChange { mode: Some(0o644.into()), ..AttributeChange::default() };
    let new_attributes =
        machine.send(Commit { attributes, ..new_file("a", Expect::Any, 5) }).unwrap().attributes;
    assert_eq!(
        (new_attributes.mode, new_attributes.owner),
        (attributes.mode, owner),
        "a mode that the commit sets comes first"
    );
}

#[test]
fn each_name_of_a_file_can_be_moved() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.link(file.inode, "d/b").unwrap();
    for (request, (from, to)) in (1..).zip([("d/b", "e/c"), ("a", "e/a"), ("e", "f")]) {
        machine.rename(request, from, to).unwrap();
    }

    let listing_before = machine.list("", None, 9);
    machine.once(MoveName { replaces: true, ..move_of("f/a", "f/c") }).unwrap();
    assert_eq!(
        machine.list("", None, 9),
        listing_before,
        "a move to another name of the file changes nothing"
    );

    machine.remove("f/a");
    assert_eq!(machine.by_id(file.inode).unwrap().name, name("f/c"));
}

#[test]
fn a_link_replaces_a_file_only_on_request() {
    let (mut machine, file) = with_100_byte_file_a();
    let other = machine.upload("d/b", 1);
    for (text, refusal) in
        [("a", Refusal::NameExists), ("d/b", Refusal::NameExists), ("a/b", Refusal::NameConflict)]
    {
        assert_eq!(machine.link(file.inode, text), Err(refusal), "{text}");
    }

    let mut replace = |text| {
        machine.once(MakeLink { inode: file.inode, path: path(text), replaces: true }).map(drop)
    };
    // A directory cannot be replaced. Replacing `d/b` a second time changes nothing.
    assert_eq!(["d", "d/b", "d/b"].map(&mut replace), [Err(Refusal::NameConflict), Ok(()), Ok(())]);
    assert_eq!([file.inode, other.inode].map(|inode| machine.by_id(inode).unwrap().links), [2, 0]);
}

#[test]
fn a_directory_and_an_unknown_inode_get_no_link() {
    let mut machine = Machine::checked();
    let directory = machine.make_directory(1, "d").unwrap().inode;
    assert_eq!(machine.link(directory, "e"), Err(Refusal::LinkToDirectory));
    assert_eq!(machine.link(InodeId::ROOT, "e"), Err(Refusal::LinkToDirectory));
    assert_eq!(machine.link(InodeId(99), "e"), Err(Refusal::NotFound));
}

#[test]
fn a_file_has_a_limited_number_of_names() {
    let mut machine = Machine::with_nodes(3);
    let inode = machine.upload("a", 0).inode;
    // Pretend that the file is one name below the limit.
    let record = INODES.referred(&machine.state, inode).unwrap();
    let place =
        InodePlace::Linked { first: record.first_link().unwrap().clone(), count: LINKS_MAX - 1 };
    machine.tamper(|state| INODES.put(state, inode, &InodeRecord { place, ..record }));

    assert!(machine.link(inode, "b").is_ok());
    assert_eq!(machine.link(inode, "c"), Err(Refusal::TooManyLinks));
}
