//! Tests which chunks the inventory allows a storage node to delete.

use super::*;
use dfs_core::wire::membership::{CheckInventory, CheckWrites, CheckedInventory, InventoryRecord};

/// Checks a chunk on the disk of node 2.
fn check(machine: &Machine, record: InventoryRecord) -> CheckedInventory {
    let request = CheckInventory { after: None, records: vec![record], is_last: false };
    check_inventory(&machine.state, NodeId(2), OtherCopies::on(&BTreeSet::new()), &request).unwrap()
}

/// Returns one character for each chunk, which is given as (blob, index, epoch).
///
/// `-` means that the node can delete the chunk, `+` that it keeps it, and `?` that the id is
/// unknown.
fn judge(machine: &Machine, chunks: &[(BlobNumber, u32, u32)]) -> String {
    let judge = |(blob, index, epoch): &(BlobNumber, u32, u32)| {
        let record =
            InventoryRecord { chunk: chunk_id(*blob, ChunkIndex(*index)), epoch: Epoch(*epoch) };
        let verdict = check(machine, record);
        match (verdict.garbage.len(), verdict.unknown.len()) {
            (0, 0) => '+',
            (1, 0) => '-',
            (0, 1) => '?',
            other => panic!("{other:?}"),
        }
    };

    chunks.iter().map(judge).collect()
}

#[test]
fn chunks_that_no_file_can_use_are_found() {
    let mut machine = Machine::with_nodes(4);
    let reports = |epoch, chunks: &[u32]| {
        vec![report(
            0,
            epoch,
            chunks.iter().map(|index| chunk(*index, CHUNK, 0, &[2, 3])).collect(),
        )]
    };

    let blob = machine.create(create_request(1, "a"), &[1, 2, 3]).unwrap().blob;
    // Each (blob, index, epoch) gets a verdict: `+` keep, `-` delete, `?` unknown.
    assert_eq!(
        judge(&machine, &[(blob, 0, 1), (blob, 0, 2), (blob, 16, 1)]),
        "+++",
        "they may be reported later"
    );

    // Report chunk 0 in epoch 1, and place the group again in epoch 2.
    let second_placement =
        AllocateGroup { reports: reports(1, &[0]), ..allocate_request(blob, 1, 0, 2) };
    machine.allocate(second_placement, &[2, 3, 4]).unwrap();
    let stored_chunks = [(blob, 0, 1), (blob, 0, 2), (blob, 1, 1), (blob, 1, 2), (blob, 1, 3)];
    assert_eq!(
        judge(&machine, &stored_chunks),
        "++-++",
        "only the second chunk of the first epoch is left over"
    );

    machine.commit(finished_upload(blob, 1, u64::from(2 * CHUNK), reports(2, &[1]))).unwrap();
    assert_eq!(judge(&machine, &stored_chunks), "+--+-");
    assert_eq!(judge(&machine, &[(blob, 16, 1), (BlobNumber(blob.0 + 1), 0, 1)]), "-?");

    machine.delete(1, "a").unwrap();
    machine.now += delete_grace_ms();
    machine.apply(ReclaimSpace::default()).unwrap();
    assert_eq!(judge(&machine, &stored_chunks), "+++++", "they are listed as freed");

    // Once the freed blob is released for deletion, all its chunks are garbage.
    machine.apply(ReclaimSpace { deleted_before: 1, ..ReclaimSpace::default() }).unwrap();
    assert_eq!(judge(&machine, &stored_chunks), "-----");
}

/// After a recovery, chunks that the backup does not account for are kept until `DiscardChunks`.
#[test]
fn chunks_of_another_history_are_kept() {
    let mut machine = Machine::with_nodes(3);
    let open = machine.open(1, "open");
    let mut lost = machine.clone();
    let lost = lost.upload_blob("lost", 1);
    super::recovery::recover(&mut machine, 1_800_000_000);
    let new = machine.upload_blob("new", 1);
    // Each (blob, index, epoch) gets a verdict: `+` keep, `-` delete, `?` unknown.
    assert_eq!(judge(&machine, &[(open, 0, 1), (lost, 0, 1), (new, 0, 1), (new, 0, 2)]), "??+-");

    // A blob with the same number but another random part is unknown too.
    let other = BlobId { number: new, random: RANDOM - 1 };
    let record =
        InventoryRecord { chunk: ChunkId { blob: other, index: ChunkIndex(0) }, epoch: Epoch(1) };
    assert_eq!(check(&machine, record).unknown, [0]);

    // `DiscardChunks` must name the current history. It turns the unknown chunks into garbage.
    let history = cluster(&machine.state).unwrap().unwrap().0.history;
    let discard = |history, offline: &[NodeId]| DiscardChunks {
        history,
        offline: offline.iter().copied().collect(),
        abandoned: Vec::new(),
    };
    assert_eq!(machine.apply(discard(Default::default(), &[])), Err(Refusal::OldHistory));

    // An offline node keeps its chunks. The closed upload stays on all nodes.
    assert_eq!(machine.apply(discard(history, &[NodeId(2)])), Ok(false));
    assert_eq!(judge(&machine, &[(open, 0, 1), (lost, 0, 1)]), "??");
    assert_eq!(check(&machine, record).unknown, [0]);
    assert_eq!(machine.apply(discard(history, &[NodeId(1)])), Ok(false));
    assert_eq!(judge(&machine, &[(open, 0, 1)]), "?");
    assert_eq!(check(&machine, record).garbage, [0]);

    assert_eq!(machine.apply(discard(history, &[])), Ok(false));
    machine.apply(ReclaimSpace::default()).unwrap();
    machine.apply(ReclaimSpace { deleted_before: u64::MAX, ..ReclaimSpace::default() }).unwrap();
    assert_eq!(judge(&machine, &[(open, 0, 1), (lost, 0, 1), (new, 0, 1)]), "--+");
    assert_eq!(check(&machine, record).garbage, [0]);
}

/// A chunk that a node wrote stays undecided until a file uses it, or it can never be used.
#[test]
fn a_node_asks_about_a_write_until_a_file_uses_it_or_none_can() {
    let mut machine = Machine::with_nodes(3);
    let [committed, aborted] = [1, 2].map(|nonce| machine.open(nonce, "a"));
    let small = machine.apply(ReserveIds { random: 1 }).unwrap().ids.start;
    let record = |(blob, index)| InventoryRecord {
        chunk: chunk_id(blob, ChunkIndex(index)),
        epoch: Epoch(1),
    };
    let records =
        [(committed, 0), (committed, 1), (aborted, 0), (small, 0), (small, 1)].map(record).to_vec();

    // Returns the positions in `records` of the chunks to delete, and of those to ask about again.
    let ask = |machine: &Machine, deleted_before| {
        let request = CheckWrites { records: records.clone(), deleted_before };
        let verdict = check_writes(&machine.state, NodeId(2), &request).unwrap();
        (verdict.left_over, verdict.undecided)
    };
    // A small blob has only one chunk, so record 4 can never be used.
    assert_eq!(ask(&machine, 0), (vec![4], vec![0, 1, 2, 3]));

    machine
        .commit(finished_upload(committed, 1, 9, vec![report(0, 1, vec![chunk(0, 9, 0, &[2, 3])])]))
        .unwrap();
    machine.apply(AbortUpload { blob: aborted, nonce: None }).unwrap();
    assert_eq!(
        counters(&machine.state).unwrap().urgent_before,
        1,
        "aborting in turn must not fill the disks"
    );
    // The aborted blob is the first freed one, so it may be deleted once `deleted_before` is 1.
    assert_eq!(ask(&machine, 0), (vec![1, 4], vec![2, 3]), "a backup may still need a freed blob");
    assert_eq!(ask(&machine, 1), (vec![1, 2, 4], vec![3]));
}
