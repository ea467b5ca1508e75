//! The space that only the trash keeps is known at once, whatever shares its blobs.

use super::*;
use dfs_core::limit::RECOUNTED_USES_PER_ENTRY;

/// Returns the size of the deleted data before replication.
fn reclaimable(machine: &Machine) -> u64 {
    reclaimable_bytes(&machine.state, 0).unwrap() / 3
}

#[test]
fn a_deleted_file_is_reclaimable_until_it_is_restored_or_a_node_deletes_it() {
    let mut machine = Machine::checked();
    let file = machine.store("a", 100).unwrap();
    machine.remove("a");
    assert_eq!(reclaimable(&machine), 100);
    machine.link(file.inode, "a").unwrap();
    assert_eq!(reclaimable(&machine), 0);

    machine.remove("a");
    machine.wait(delete_grace_ms());
    machine.apply(ReclaimSpace::default()).unwrap();
    assert_eq!(reclaimable(&machine), 100);
    assert_eq!(reclaimable_bytes(&machine.state, 1).unwrap(), 0);
}

#[test]
fn a_blob_is_reclaimable_only_after_its_last_copy_link_and_session() {
    let mut machine = Machine::checked();
    let file = machine.store("a", 100).unwrap();
    machine.link(file.inode, "link").unwrap();
    machine.send(copy_of(&file, "copy", Expect::Any)).unwrap();
    for name in ["copy", "a", "link"] {
        assert_eq!(reclaimable(&machine), 0, "before {name} is removed");
        machine.remove(name);
    }
    assert_eq!(reclaimable(&machine), 100);

    let session = machine.once(OpenSession { label: String::new() }).unwrap();
    let claim = SetClaim { session, inode: file.inode, number: 1, locks: Some(Vec::new()) };
    machine.apply(claim).unwrap();
    assert_eq!(reclaimable(&machine), 0);
    machine.apply(EndSession { session }).unwrap();
    assert_eq!(reclaimable(&machine), 100);
}

#[test]
fn replaced_versions_and_fully_overwritten_blobs_are_reclaimable() {
    let mut machine = Machine::checked();
    let file = machine.store("a", 100).unwrap();
    let file = machine.send(rewrite(&file, 60)).unwrap();
    let file = machine.send(write(&file, 0..30)).unwrap();
    assert_eq!(reclaimable(&machine), 100);

    machine.send(write(&file, 30..60)).unwrap();
    assert_eq!(reclaimable(&machine), 160);
}

#[test]
fn the_blobs_of_a_snapshot_are_reclaimable_only_after_its_deletion() {
    let mut machine = Machine::checked();
    machine.store("d/whole", 100).unwrap();
    machine.store("d/edited", 20).unwrap();
    machine.send(append("d/edited", 10)).unwrap();
    machine.take_snapshot("d", "s").unwrap();
    machine.send(append("d/edited", 5)).unwrap();

    machine.remove("d/whole");
    machine.remove("d/edited");
    assert_eq!(reclaimable(&machine), 5);

    machine.change_snapshot("d", "s", SnapshotAction::Delete).unwrap();
    machine.reclaim_all();
    assert_eq!(reclaimable(&machine), 135);
}

#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn later_entries_count_the_rest_of_a_file_with_very_many_blobs() {
    let mut machine = Machine::with_nodes(3);
    let batch = RECOUNTED_USES_PER_ENTRY as u64;
    let mut file = machine.store("a", 1).unwrap();
    // Spread the bytes, because each range of a file has a limit for its extents.
    for offset in (1..=batch).map(|number| number << 24) {
        file = machine.send(write(&file, offset..offset + 1)).unwrap();
    }

    machine.remove("a");
    assert_eq!(reclaimable(&machine), batch);
    machine.reclaim_all();
    assert_eq!(reclaimable(&machine), batch + 1);
}
