//! Replicas that are surplus, missing from a disk, or not yet recorded in the metadata.

use super::receipts::{copied_receipt, copy, holders, record, verified_receipt};
use super::*;
use dfs_core::wire::membership::{
    CheckInventory, CheckedInventory, CopyOrder, CopyReason, DroppedCopies, InventoryRecord,
    LateReport, OrderMark, Receipt,
};

/// Returns the inventory record of a chunk that was written in the first epoch.
fn record_of(blob: BlobNumber, index: u32) -> InventoryRecord {
    InventoryRecord { chunk: chunk_id(blob, ChunkIndex(index)), epoch: Epoch(1) }
}

/// Checks a node's complete inventory, while only the nodes in `alive` are alive.
fn inventory(
    machine: &Machine,
    node: u64,
    alive: &[u64],
    records: Vec<InventoryRecord>,
) -> CheckedInventory {
    let alive = ids(alive).into_iter().collect();
    let request = CheckInventory { after: None, records, is_last: true };
    check_inventory(&machine.state, NodeId(node), OtherCopies::on(&alive), &request).unwrap()
}

/// Asks for permission to delete a node's replicas, while only the nodes in `alive` are alive.
fn drop_copies(
    machine: &mut Machine,
    node: u64,
    alive: &[u64],
    records: Vec<InventoryRecord>,
) -> DroppedCopies {
    let incarnation = super::node(&machine.state, NodeId(node)).unwrap().unwrap().incarnation;
    let alive = ids(alive).into_iter().collect();
    machine
        .apply(UncountCopies {
            node: NodeId(node),
            incarnation,
            records,
            alive,
            is_one_per_host: false,
        })
        .unwrap()
}

/// Returns a cluster whose only chunk has replicas on all four nodes. Only node 2's replica is
/// unverified.
fn with_surplus() -> (Machine, BlobNumber) {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    copy(&mut machine, blob, 0, 3, 1);
    copy(&mut machine, blob, 0, 4, 1);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 1), (2, 1, 0), (3, 1, 1), (4, 1, 1)]);
    (machine, blob)
}

#[test]
fn a_copy_can_be_deleted_only_if_enough_others_are_verified_on_live_nodes() {
    let (mut machine, blob) = with_surplus();
    let chunk = vec![record_of(blob, 0)];

    // Nodes 1 to 4 hold the chunk, and only node 2's replica is unverified. The results list
    // positions in `chunk`, so `[0]` means that the replica may be deleted.
    for (node, alive, is_surplus) in
        [(2, &[1, 3, 4][..], true), (2, &[1, 2, 3], false), (4, &[1, 2, 3], false)]
    {
        let positions = if is_surplus { vec![0] } else { vec![] };
        assert_eq!(
            inventory(&machine, node, alive, chunk.clone()).surplus,
            positions,
            "node {node}, alive: {alive:?}"
        );
        let mut fork = machine.clone();
        assert_eq!(drop_copies(&mut fork, node, alive, chunk.clone()).dropped, positions);
    }

    assert_eq!(
        drop_copies(&mut machine, 2, &[1, 3, 4], chunk.clone()),
        DroppedCopies { dropped: vec![0], drops: 1 }
    );
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 1), (3, 1, 1), (4, 1, 1)]);

    // The remaining three replicas are all needed.
    for node in [1, 3, 4] {
        assert_eq!(drop_copies(&mut machine, node, &[1, 2, 3, 4], chunk.clone()).dropped, [0; 0]);
    }

    // Nothing is dropped for an unknown chunk index, epoch or blob.
    let unknown_records =
        [(blob, 1, 1), (blob, 0, 2), (BlobNumber(blob.0 + 1), 0, 1)].map(|(blob, index, epoch)| {
            InventoryRecord { chunk: chunk_id(blob, ChunkIndex(index)), epoch: Epoch(epoch) }
        });
    assert_eq!(drop_copies(&mut machine, 2, &[1, 3, 4], unknown_records.to_vec()).dropped, [0; 0]);
}

#[test]
fn storage_nodes_are_read_again_whenever_they_have_changed() {
    let (mut machine, blob) = with_surplus();
    // Change the nodes' records three times: a deleted replica, a restart, and a new store.
    drop_copies(&mut machine, 2, &[1, 3, 4], vec![record_of(blob, 0)]);
    machine.register(3, 50, 3).unwrap();
    machine.register(4, 51, 777).unwrap();

    // Replay the log, and refresh the cached nodes only when an entry has changed them.
    let mut state = Memory::default();
    let mut nodes = StorageNodes::default();
    let mut reads = 0;
    for entry in &machine.log {
        let changes = apply(&state, entry).unwrap();
        let mut overlay = StateOverlay::new(&state);
        overlay.add(changes).unwrap();
        if StorageNodes::have_changed(&overlay) {
            nodes = StorageNodes::read(&overlay).unwrap();
            reads += 1;
        }

        let changes = overlay.into_changes();
        state.write(changes);
        assert_eq!(nodes, StorageNodes::read(&state).unwrap(), "{entry}");
    }

    assert_eq!(reads, 8, "the first entry, six registrations, and one permission to delete copies");
}

#[test]
fn a_deleted_copy_is_not_counted_again_by_late_messages() {
    let (mut machine, blob) = with_surplus();
    drop_copies(&mut machine, 2, &[1, 3, 4], vec![record_of(blob, 0)]);

    // Node 2 has deleted its replica. Three delayed messages still say that it has one.
    let report = LateReport {
        chunk: chunk_id(blob, ChunkIndex(0)),
        epoch: Epoch(1),
        length: CHUNK,
        checksum: checksum(0, 0),
        holders: ids(&[1, 2, 3]),
    };
    machine
        .apply(RecordCopies {
            reporter: NodeId(1),
            incarnation: Incarnation(1),
            reports: vec![report],
        })
        .unwrap();
    let old_receipt = copied_receipt(blob, 0, 2, 1, None);
    record(&mut machine, 1, vec![old_receipt.clone()]);
    record(&mut machine, 2, vec![verified_receipt(blob, 0)]);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 1), (3, 1, 1), (4, 1, 1)]);

    // An order that was issued after the deletion does count.
    let copy = old_receipt.copy.map(|copy| CopyOrder { drops: 1, ..copy });
    record(&mut machine, 1, vec![Receipt { copy, ..old_receipt }]);
    assert_eq!(holders(&machine, blob).len(), 4, "it was copied again since");
}

#[test]
fn a_chunk_of_an_open_upload_has_no_surplus_copies() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");
    // Give the chunk verified replicas on all four nodes, which is one more than it needs.
    let reports = vec![report(0, 1, vec![chunk(0, CHUNK, 0, &[1, 2, 3])])];
    machine.allocate(AllocateGroup { reports, ..allocate_request(blob, 1, 0, 1) }, &[]).unwrap();
    copy(&mut machine, blob, 0, 4, 1);
    record(&mut machine, 2, vec![verified_receipt(blob, 0)]);
    record(&mut machine, 3, vec![verified_receipt(blob, 0)]);

    let chunk = vec![record_of(blob, 0)];
    assert_eq!(inventory(&machine, 1, &[2, 3, 4], chunk.clone()), CheckedInventory::default());
    assert_eq!(drop_copies(&mut machine, 1, &[2, 3, 4], chunk.clone()).dropped, [0; 0]);

    // After the commit, node 1 may delete its replica.
    machine.commit(finished_upload(blob, 1, u64::from(CHUNK), vec![])).unwrap();
    assert_eq!(drop_copies(&mut machine, 1, &[2, 3, 4], chunk).dropped, [0]);
}

/// A replica on node 3 that the metadata does not list is recorded once the node has verified it.
#[test]
fn a_copy_that_does_not_count_is_read_back_and_counts_then() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    assert_eq!(
        inventory(&machine, 1, &[1, 2, 3], vec![record_of(blob, 0)]),
        CheckedInventory::default()
    );

    let verdict = inventory(&machine, 3, &[1, 2, 3], vec![record_of(blob, 0)]);
    assert_eq!(verdict, CheckedInventory { unverified: vec![0], ..CheckedInventory::default() });

    let receipt = copied_receipt(blob, 0, 3, 1, None);
    let copy = receipt.copy.map(|copy| CopyOrder { reason: CopyReason::Found, ..copy });
    let receipt = Receipt { mark: OrderMark::NONE, copy, ..receipt };
    record(&mut machine, 3, vec![receipt.clone()]);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 0), (2, 1, 0), (3, 1, 1)]);

    record(&mut machine, 3, vec![receipt]);
    assert_eq!(counters(&machine.state).unwrap().copies_made, 0, "nothing was copied");
    assert_eq!(
        receipts(&machine.state, None, 9).unwrap().len(),
        1,
        "the second receipt changes nothing"
    );
}

/// The chunk has four recorded replicas on live nodes. An inventory marks none as surplus, since
/// the leader picks one.
#[test]
fn an_inventory_leaves_the_choice_among_counted_copies_to_the_leader() {
    let (machine, blob) = with_surplus();
    assert_eq!(
        inventory(&machine, 2, &[1, 2, 3, 4], vec![record_of(blob, 0)]),
        CheckedInventory::default()
    );
}

#[test]
fn copies_that_are_not_on_the_disk_are_found() {
    let mut machine = Machine::with_nodes(3);
    let blobs = ["a", "b", "c"].map(|name| machine.upload_blob(name, 3));
    let all_records: Vec<_> =
        blobs.iter().flat_map(|blob| (0..3).map(|index| record_of(*blob, index))).collect();

    // The arguments and the result name chunks by their positions in `all_records`.
    let missing = |node: u64,
                   after: Option<usize>,
                   on_disk: &[usize],
                   is_last: bool|
     -> Vec<usize> {
        let records = on_disk.iter().map(|position| all_records[*position]).collect();
        let request =
            CheckInventory { after: after.map(|position| all_records[position]), records, is_last };
        let verdict = check_inventory(
            &machine.state,
            NodeId(node),
            OtherCopies::on(&BTreeSet::new()),
            &request,
        )
        .unwrap();
        verdict.missing.iter().map(|record| all_records.binary_search(record).unwrap()).collect()
    };

    assert_eq!(missing(1, None, &[0, 1, 2, 3, 4, 5, 6, 7, 8], true), [0; 0]);
    assert_eq!(missing(1, None, &[0, 2, 3, 5, 6, 7], true), [1, 4, 8]);
    assert_eq!(
        missing(1, None, &[0, 2, 3, 5], false),
        [1, 4],
        "the node has not listed the others yet"
    );
    assert_eq!(missing(1, Some(3), &[5, 7], true), [4, 6, 8]);
    assert_eq!(missing(1, Some(8), &[], true), [0; 0]);
    assert_eq!(missing(1, None, &[], true), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(missing(3, None, &[], true), [0; 0], "no copy is recorded there");

    // Node 1 returns with a new store.
    machine.register(1, 60, 777).unwrap();
    let request = CheckInventory { after: None, records: vec![], is_last: true };
    let verdict =
        check_inventory(&machine.state, NodeId(1), OtherCopies::on(&BTreeSet::new()), &request)
            .unwrap();
    assert_eq!(verdict.missing, [], "copies in another data directory do not count anyway");
}

/// Sets the replication factor of the file `a`.
fn set_copies(machine: &mut Machine, copies: u8) {
    machine.once(SetReplication { target: by_name("a"), copies: Some(copies) }).unwrap();
}

/// After a file's replication is lowered, no replica may be deleted until a remaining one is
/// verified again.
#[test]
fn a_file_that_needs_fewer_copies_loses_none_before_they_are_read_again() {
    let (mut machine, blob) = with_surplus();
    set_copies(&mut machine, 1);
    // Node 2 asks to delete its replica. `dropped` lists the positions of the permitted records.
    assert_eq!(drop_copies(&mut machine, 2, &[1, 3, 4], vec![record_of(blob, 0)]).dropped, [0; 0]);

    record(&mut machine, 1, vec![verified_receipt(blob, 0)]);
    assert_eq!(drop_copies(&mut machine, 2, &[1, 3, 4], vec![record_of(blob, 0)]).dropped, [0]);
}

#[test]
fn bytes_that_are_being_appended_get_the_new_number_of_copies() {
    let (mut machine, _) = with_surplus();
    // Open an append with three replicas, and raise the file to four before the commit.
    let tail = machine.create(append_request(99, "a"), &[1, 2, 3]).unwrap().blob;

    set_copies(&mut machine, 4);
    machine
        .commit(finished_upload(tail, 99, 1, vec![report(0, 1, vec![chunk(0, 1, 0, &[1, 2, 3])])]))
        .unwrap();

    let group = [(tail, GroupIndex(0))];
    assert_eq!(group_facts(&machine.state, &group).unwrap()[0].replication, 4);
    assert_eq!(unindexed_groups(&machine.state, &group).unwrap(), []);
}
