//! The trash of a directory that is moved.

use super::*;
use dfs_core::limit::{FREED_VERSIONS_PER_ENTRY_MAX, PURGE_PASSED_MAX};
use dfs_core::model::IfNotEmpty;

/// Leaves a file in the trash, and its directory in the tree.
fn delete_new(machine: &mut Machine, text: &str) -> InodeId {
    let directory = path(text.rsplit_once('/').unwrap().0);
    let attributes = START.into();
    machine.once(MakeDirectory { path: directory, attributes, is_exclusive: false }).unwrap();
    machine.upload(text, 0);
    machine.remove(text).inode
}

fn listed(machine: &Machine, prefix: &str) -> Vec<String> {
    machine.deleted(prefix, 1).iter().map(|item| item.entry.text().to_string()).collect()
}

#[test]
fn a_purge_takes_the_trash_of_a_directory_that_came_and_leaves_that_of_one_that_went() {
    let mut machine = Machine::checked();
    delete_new(&mut machine, "other/in/sub/a");
    let kept = delete_new(&mut machine, "top/out/b");
    machine.once(move_of("other/in", "top/came")).unwrap();
    machine.once(move_of("top/out", "went")).unwrap();

    let [item] = &machine.deleted("top/", 9)[..] else { panic!("{:?}", machine.trash()) };
    let parents: Vec<_> = item.parents.iter().map(|parent| parent.inode).collect();
    assert_eq!(parents, ["top", "top/came", "top/came/sub"].map(|text| machine.inode(text)));

    assert_eq!(machine.purge("top/").files, 1);
    assert_eq!(machine.trash(), ["went/b deleted"]);
    assert_eq!(machine.by_id(kept).unwrap().name, name("went/b"));
}

#[test]
fn only_the_trash_of_the_directory_itself_follows_it_also_when_it_is_restored_elsewhere() {
    let mut machine = Machine::checked();
    delete_new(&mut machine, "d/first");
    let first = machine.inode("d");
    machine.remove_directory(1, "d", IfNotEmpty::Fail).unwrap();
    delete_new(&mut machine, "d/second");

    machine.once(move_of("d", "e")).unwrap();
    assert_eq!(listed(&machine, ""), ["d/", "d/first", "e/second"]);
    machine.link(first, "f").unwrap();
    assert_eq!(listed(&machine, ""), ["e/second", "f/first"]);
}

#[test]
fn a_large_trash_follows_in_batches_and_only_its_readers_wait() {
    let mut machine = Machine::with_nodes(3);
    let count = 2 * FREED_VERSIONS_PER_ENTRY_MAX + 1;
    for number in 0..count {
        delete_new(&mut machine, &format!("a/d/{number}"));
    }
    delete_new(&mut machine, "other/file");

    for (from, to) in [("a", "b"), ("b/d", "c"), ("other", "small")] {
        machine.once(move_of(from, to)).unwrap();
    }
    assert_eq!(listed(&machine, "small/"), ["small/file"]);
    for prefix in ["", "a/d/1", "b/", "c/"] {
        let purge = Purge { prefix: prefix.into(), whole_name: false, after: None };
        assert_eq!(machine.once(purge), Err(Refusal::TrashMoving), "{prefix}");
    }

    machine.reclaim_all();
    consistency::check(&machine.state);
    assert_eq!((machine.deleted("c/", 999).len(), machine.trash().len()), (count, count + 1));
}

#[test]
fn a_move_gives_and_takes_no_rights_on_the_trash() {
    let mut machine = Machine::checked();
    machine.share("alice", "alice", "all");
    machine.share("bob", "bob", "all");
    machine.share("alice", "both", "all");
    machine.share("bob", "both", "all");
    let file = delete_new(&mut machine, "alice/d/secret");
    machine.once(move_of("alice/d", "bob/e")).unwrap();

    let listed_for =
        |machine: &mut Machine, user| machine.as_user(user, |machine| listed(machine, ""));
    assert_eq!(listed_for(&mut machine, "alice"), ["alice/d/secret"]);
    assert_eq!(listed_for(&mut machine, "bob"), [""; 0]);
    assert_eq!(listed_for(&mut machine, "both"), ["bob/e/secret"]);
    assert_eq!(machine.by_id(file).unwrap().name, name("alice/d/secret"));

    let purged_by = |user, prefix| machine.clone().as_user(user, |fork| fork.purge(prefix).files);
    assert_eq!([purged_by(ADMIN, "alice/"), purged_by(ADMIN, "bob/")], [0, 1]);
    assert_eq!(purged_by("bob", "bob/"), 0);

    machine.once(move_of("bob/e", "alice/d")).unwrap();
    assert_eq!(machine.row_count(REMOVED.number()), 1);
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn a_purge_passes_any_number_of_items_that_have_moved_out() {
    let mut machine = Machine::with_nodes(3);
    machine.share("alice", "alice", "all");
    machine.make_directory(1, "alice/d").unwrap();
    for _ in 0..=PURGE_PASSED_MAX {
        machine.upload("alice/d/file", 0);
        machine.remove("alice/d/file");
    }
    delete_new(&mut machine, "alice/z");
    machine.once(move_of("alice/d", "d")).unwrap();
    machine.reclaim_all();

    // The first pass purges the file, and the second one finds nothing.
    let mut after = None;
    let replies = [(); 4].map(|()| {
        let request = Purge { prefix: "alice/".into(), whole_name: false, after: after.take() };
        let purged = machine.once(request).unwrap();
        after = purged.next;
        (purged.files, purged.more)
    });
    assert_eq!(replies, [(0, true), (1, true), (0, true), (0, false)]);
}

#[test]
fn at_level_4_the_trash_keeps_its_paths() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 3);
    delete_new(&mut machine, "d/a");
    machine.once(move_of("d", "e")).unwrap();
    assert_eq!(machine.trash(), ["d/a deleted"]);
}

#[test]
fn a_full_queue_delays_only_the_moves_that_need_it() {
    use crate::inode::trash_move::QUEUED_MOVES_MAX;

    let mut machine = Machine::with_nodes(3);
    for number in 0..=FREED_VERSIONS_PER_ENTRY_MAX {
        delete_new(&mut machine, &format!("d0/{number}"));
    }
    delete_new(&mut machine, "other/file");

    let step = |number: usize| move_of(&format!("d{number}"), &format!("d{}", number + 1));
    for number in 0..QUEUED_MOVES_MAX {
        machine.once(step(number)).unwrap();
    }
    assert_eq!(machine.once(step(QUEUED_MOVES_MAX)), Err(Refusal::TrashMoving));
    machine.once(move_of("other", "small")).unwrap();
    assert_eq!(listed(&machine, "small/"), ["small/file"]);
}
