//! The usage totals of directory trees, and the cost of maintaining and reading them.

use super::super::inode::usage;
use super::super::record::TreeUsage;
use super::super::tree::recount::check_usage;
use super::super::tree::usage::{list_quotas, list_usage, show_usage, write_limits};
use super::quota::bytes;
use super::*;
use dfs_core::limit::{BLOCK_BYTES, LIST_PAGE_MAX, RECOUNTED_ENTRIES_MAX};

/// Returns the usage totals of the tree below a directory.
fn sums(machine: &Machine, text: &str) -> TreeUsage {
    usage::of_tree(&machine.state, machine.inode(text)).unwrap()
}

#[test]
fn a_directory_knows_the_sums_over_its_tree() {
    let mut machine = Machine::checked();
    let file = machine.store("a/b/file", 100).unwrap();
    machine.send(Commit { size: 1000, ..write(&file, 0..10) }).unwrap();
    machine.link(file.inode, "a/c/link").unwrap();
    machine.set_quota("a/d", bytes(1));

    // The file uses blobs of 100 and 10 bytes, and its bytes count only at its first name. `marked`
    // counts the directory with the quota.
    let expected = TreeUsage {
        unused_bytes: 10,
        files: 2,
        directories: 3,
        marked: 1,
        linked: 2,
        bytes: 1000,
        stored_bytes: 110,
    };
    assert_eq!((sums(&machine, "a"), sums(&machine, "a/c")), (expected, TreeUsage::FURTHER_LINK));

    machine.remove("a/b/file");
    assert_eq!(sums(&machine, "a"), TreeUsage { files: 1, directories: 2, linked: 0, ..expected });
}

#[test]
fn a_quota_a_move_and_a_write_cost_the_same_however_large_the_tree_is() {
    let deep = "1/2/3/4/5/6/7/8/9/10";
    // Returns the number of keys that each of the three operations touches in a tree of `files`
    // files.
    let costs = |files: u32| {
        let mut machine = Machine::with_nodes(3);
        for number in 0..files {
            machine.store(&format!("tree/{deep}/{number:04}"), 0).unwrap();
        }
        machine.set_quota("target", bytes(9));

        let steps: [&dyn Fn(&mut Machine); 3] = [
            &|machine| machine.set_quota("tree", bytes(9)),
            &|machine| {
                drop(
                    machine
                        .once(new_file(&format!("tree/{deep}/next"), Expect::Absent, 0))
                        .unwrap(),
                )
            },
            &|machine| drop(machine.once(move_of("tree", "target/tree")).unwrap()),
        ];
        steps.map(|step| {
            machine.state.touched.set(0);
            step(&mut machine);
            machine.state.touched.get()
        })
    };

    let small_tree_costs = costs(1);
    assert_eq!(small_tree_costs, costs(1000));
    assert!(small_tree_costs.iter().all(|keys| *keys <= 80), "{small_tree_costs:?}");
}

#[test]
fn du_reads_no_files_and_lists_directories_in_pages() {
    let mut machine = Machine::with_nodes(3);
    for number in 0..=LIST_PAGE_MAX {
        machine.store(&format!("top/{number}/file"), 0).unwrap();
        machine.store(&format!("flat/{number}"), 0).unwrap();
    }
    machine.set_quota("top/7", bytes(9));

    let list = |machine: &Machine, text, after| {
        query(list_usage(&machine.state, &ListUsage { directory: machine.inode(text), after }))
            .unwrap()
    };
    let first = list(&machine, "top", None);
    let rest = list(&machine, "top", first.directories.last().map(|(_, usage)| usage.inode));
    assert_eq!(
        (first.more, first.directories.len() + rest.directories.len(), rest.more),
        (true, LIST_PAGE_MAX + 1, false)
    );
    assert_eq!((&first.directories[7].0, first.directories[7].1.quota), (&"7".into(), bytes(9)));

    machine.state.touched.set(0);
    let reply = query(show_usage(&machine.state, &ShowUsage { target: by_name("flat") })).unwrap();
    assert_eq!(
        (reply.usage.files, list(&machine, "flat", None).directories),
        (LIST_PAGE_MAX as u64 + 1, vec![])
    );
    assert!(machine.state.touched.get() < 20, "{:?}", machine.state.touched);
}

/// The free space is the smallest under any quota. A capacity below one block is never reduced.
#[test]
fn space_is_that_of_the_nearest_quota_and_free_is_the_least_of_all() {
    let mut machine = Machine::with_quota(Quota { bytes: Some(100), files: Some(10) });
    machine.set_quota("q/inner", bytes(80));
    machine.store("q/a", 50).unwrap();
    machine
        .create(CreateBlob { size_hint: Some(10), ..create_request(1, "q/inner/b") }, &[1, 2])
        .unwrap();

    let quotas =
        query(write_limits(&machine.state, machine.inode("q/inner"))).unwrap().unwrap().quotas;
    let cluster = Space {
        total_bytes: 9999,
        free_bytes: 999,
        files: 77,
        free_files: None,
        are_nodes_full: false,
        nodes: None,
        is_partial: false,
    };
    assert_eq!(cluster.within(&[]), cluster);
    // `q` has 40 bytes left, after 50 stored and 10 reserved. That is less than the 70 of
    // `q/inner`.
    assert_eq!(
        cluster.within(&quotas),
        Space { total_bytes: 80, free_bytes: 40, files: 3, free_files: Some(7), ..cluster }
    );

    let page = list_quotas(&machine.state, &ListQuotas { after: None }, |_| Ok(true)).unwrap();
    assert_eq!(Vec::from_iter(page.quotas.iter().map(QuotaInfo::percent)), [60, 12]);
}

#[test]
fn quota_that_cannot_be_provided_is_not_counted_as_used() {
    let mut machine = Machine::with_quota(bytes(1_000_000));
    machine.set_quota("q/inner", bytes(5_000_000));
    machine.store("q/a", 50).unwrap();
    machine.store("q/inner/b", 10).unwrap();

    let total_and_free = |directory: &str, free_bytes: u64| {
        let limits =
            query(write_limits(&machine.state, machine.inode(directory))).unwrap().unwrap();
        let nodes = NodesSpace { total_bytes: 9_000_000, free_bytes };
        let space = Space::partial(0).within(&limits.quotas).with_nodes(nodes);
        (space.total_bytes, space.free_bytes)
    };

    assert_eq!(total_and_free("q", 8_000_000), (1_000_000, 999_940));
    assert_eq!(total_and_free("q", 200_000), (200_060, 200_000));
    assert_eq!(total_and_free("q/inner", 8_000_000), (999_950, 999_940));
    assert_eq!(total_and_free("q/inner", 200_000), (200_010, 200_000));

    // A nearly empty directory of a full cluster still has a size.
    assert_eq!(total_and_free("q", 0), (u64::from(BLOCK_BYTES), 0));
}

#[test]
fn fsck_finds_wrong_sums_and_no_others_while_directories_change() {
    let mut machine = Machine::with_nodes(3);
    for number in 0..RECOUNTED_ENTRIES_MAX {
        machine.store(&format!("large/{number}"), 0).unwrap();
    }
    let file = machine.store("small/a", 5).unwrap();
    machine.link(file.inode, "b").unwrap();
    let empty = machine.make_directory(1, "small/empty").unwrap().inode;

    // The check takes two pages, and the tree may change between them.
    let check = |machine: &mut Machine, between_pages: fn(&mut Machine)| {
        let first = check_usage(&machine.state, &CheckUsage { from: None }).unwrap();
        between_pages(machine);
        let second =
            check_usage(&machine.state, &CheckUsage { from: Some(first.next.unwrap()) }).unwrap();
        assert_eq!(second.next, None);
        BTreeSet::from_iter([first.wrong, second.wrong].concat())
    };
    assert_eq!(check(&mut machine, |_| ()), BTreeSet::new());
    assert_eq!(
        check(&mut machine, |machine| drop(machine.once(move_of("large/0", "large/z")))),
        BTreeSet::new()
    );

    // Corrupt the totals of two directories. Their parents' totals then no longer add up either.
    let large = machine.inode("large");
    let small = machine.inode("small");
    let wrong_usage = sums(&machine, "large") + TreeUsage::FURTHER_LINK;
    machine.tamper(|state| {
        for directory in [large, empty] {
            USAGE.put(state, directory, &wrong_usage);
        }
    });
    assert_eq!(check(&mut machine, |_| ()), [InodeId::ROOT, large, small, empty].into());
}
