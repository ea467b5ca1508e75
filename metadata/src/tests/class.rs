//! Classes of disks: their inheritance, their change in pages, and the count of misplaced bytes.

use super::*;
use crate::replica::census::find_census_error;
use dfs_core::limit::CLASS_ROWS_MAX;
use dfs_core::model::{AppliedClass, ApplyClass, SetClass};
use dfs_core::placement::class::{ClassPreference, DiskClass};

/// Registers a storage node with a disk of `class`.
pub fn join_with(machine: &mut Machine, node: u64, host: &str, class: DiskClass) {
    let location =
        dfs_core::placement::location::Location { host: host.into(), ..Default::default() };
    let command = RegisterNode {
        node: NodeId(node),
        boot: BootId(machine.log.len() as u128 + 1000),
        store: StoreId(node.into()),
        address: ([10, 0, 0, 1], 7000).into(),
        location,
        class,
        build: Default::default(),
    };
    machine.apply(command).unwrap();
}

/// Returns a cluster in which node 2 is an HDD, and nodes 1 and 3 are SSDs.
fn mixed_cluster() -> Machine {
    let mut machine = Machine::checked();
    join_with(&mut machine, 2, "", DiskClass::Hdd);
    machine
}

fn set(machine: &mut Machine, directory: &str, class: Option<ClassPreference>) -> ClassPreference {
    machine.once(SetClass { target: by_name(directory), class }).unwrap()
}

fn apply_to(machine: &mut Machine, names: &[&str]) -> AppliedClass {
    let files = names.iter().map(|name| path(name)).collect();
    machine.apply(ApplyClass { files, ..ApplyClass::default() }).unwrap()
}

fn class_of(machine: &Machine, blob: BlobNumber) -> DiskClass {
    BLOBS.referred(&machine.state, blob).unwrap().class()
}

/// Returns the bytes on SSDs and on HDDs that belong on the other class.
fn wrong_bytes(machine: &Machine) -> Option<[u64; 2]> {
    assert_eq!(find_census_error(&machine.state).unwrap(), None);
    CensusView::open(&machine.state).unwrap().wrong_class_bytes().unwrap()
}

#[test]
fn an_upload_is_placed_by_its_size_unless_its_directory_has_a_class() {
    let mut machine = mixed_cluster();
    machine.make_directory(1, "fast").unwrap();
    set(&mut machine, "fast", Some(ClassPreference::Ssd));

    for (name, size_hint, expected) in [
        ("a", Some(1 << 20), DiskClass::Ssd),
        ("a", Some((1 << 20) + 1), DiskClass::Hdd),
        ("a", None, DiskClass::Hdd),
        ("fast/new/a", None, DiskClass::Ssd),
    ] {
        let request = CreateBlob { size_hint, ..create_request(1, name) };
        let need = crate::creation_state(&machine.access(), &request).unwrap();
        assert!(
            matches!(need, PlacementNeed::Needed(need) if need.class == expected),
            "{request:?}"
        );
    }
}

#[test]
fn a_commit_takes_the_class_of_its_directory_and_a_move_or_copy_keeps_it() {
    let mut machine = mixed_cluster();
    machine.make_directory(1, "slow/own").unwrap();
    set(&mut machine, "slow", Some(ClassPreference::Hdd));
    set(&mut machine, "slow/own", Some(ClassPreference::Auto));

    // Each upload is opened under a name in the root, and committed elsewhere.
    let file = machine.upload("slow/a", 1);
    let own_blob = machine.upload_blob("slow/own/a", 1);
    machine.send(copy_of(&file, "copy", Expect::Absent)).unwrap();
    machine.once(move_of("slow/a", "moved")).unwrap();
    assert_eq!(class_of(&machine, file.blob.unwrap()), DiskClass::Hdd);
    assert_eq!(class_of(&machine, own_blob), DiskClass::Ssd);

    // The last request wins for a shared blob. Missing files are skipped.
    assert_eq!(set(&mut machine, "slow/own", None), ClassPreference::Hdd);
    let applied = apply_to(&mut machine, &["gone", "slow/own/a", "copy", "moved"]);
    assert_eq!((applied.files, applied.changed_bytes), (4, 2 * u64::from(CHUNK)));
    assert_eq!(class_of(&machine, file.blob.unwrap()), DiskClass::Ssd);
    assert_eq!(class_of(&machine, own_blob), DiskClass::Hdd);

    assert_eq!(apply_to(&mut machine, &["slow/own/a", "copy"]).changed_bytes, 0);
    assert_eq!(counters(&machine.state).unwrap().class_changes, 1);
}

#[test]
fn a_file_with_many_blobs_changes_its_class_in_pages() {
    let mut machine = Machine::with_nodes(3);
    join_with(&mut machine, 2, "", DiskClass::Hdd);
    let mut file = machine.send(new_file("d/a", Expect::Absent, 10)).unwrap();
    for number in 1..CLASS_ROWS_MAX {
        let offset = number * dfs_core::limit::RANGE_BYTES;
        file = machine.send(write(&file, offset..offset + 10)).unwrap();
    }
    set(&mut machine, "d", Some(ClassPreference::Hdd));

    // Each blob costs a row and a group, so a request changes half of them.
    let first = apply_to(&mut machine, &["d/a"]);
    let request = ApplyClass { files: vec![path("d/a")], first_blob: first.next_blob };
    let second = machine.apply(request).unwrap();
    assert_eq!([first.files, second.files], [0, 1]);
    assert_eq!([first.changed_bytes, second.changed_bytes], [5 * CLASS_ROWS_MAX; 2]);
}

#[test]
fn a_class_needs_such_disks_and_a_directory() {
    let mut machine = Machine::checked();
    machine.upload("d/a", 1);

    let request = |name, class| SetClass { target: by_name(name), class: Some(class) };
    assert_eq!(
        machine.once(request("d", ClassPreference::Hdd)),
        Err(Refusal::NoSuchDisks(DiskClass::Hdd))
    );
    assert_eq!(machine.once(request("d/a", ClassPreference::Ssd)), Err(Refusal::NotDirectory));
}

/// Each file has replicas on the SSD 1 and the HDD 2.
#[test]
fn the_bytes_on_the_wrong_class_are_counted_once_the_cluster_has_both() {
    let mut machine = Machine::checked();
    machine.send(new_file("d/short", Expect::Absent, 100)).unwrap();
    assert_eq!(wrong_bytes(&machine), None);

    join_with(&mut machine, 2, "", DiskClass::Hdd);
    machine.upload("full", 16);
    assert_eq!(wrong_bytes(&machine), Some([0, 100 + (1 << 20)]));

    set(&mut machine, "d", Some(ClassPreference::Hdd));
    apply_to(&mut machine, &["d/short"]);
    assert_eq!(wrong_bytes(&machine), Some([100, 1 << 20]));

    machine.remove("d/short");
    machine.remove("full");
    machine.now += delete_grace_ms();
    machine.reclaim_all();
    assert_eq!(wrong_bytes(&machine), Some([0, 0]));
}
