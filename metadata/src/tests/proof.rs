//! The proofs with which storage nodes confirm their replicas.

use super::receipts::{copied_receipt, record, verified_receipt};
use super::*;
use dfs_core::model::token::CopyProof;
use dfs_core::wire::membership::{LateReport, OrderOutcome, Receipt};

/// Returns a node's proof for a chunk with content 0. Assumes that its store id equals its node id.
fn proof(node: u64, blob: BlobNumber, index: u32) -> CopyProof {
    let key = SECRET.key(NodeId(node), StoreId(node.into()));
    key.prove(chunk_id(blob, ChunkIndex(index)), Epoch(1), checksum(index, 0), CHUNK)
}

fn nodes(machine: &Machine) -> StorageNodes {
    StorageNodes::read(&machine.state).unwrap()
}

#[test]
fn clients_can_report_only_copies_that_their_nodes_have_confirmed() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.open(1, "a");
    // Checks a client's report that chunk 3 is on nodes 1 and 2. Each node must have signed a
    // proof.
    let check_proofs = |machine: &Machine, epoch, proofs: Vec<CopyProof>| {
        let chunk = ChunkReport { proofs, ..chunk(3, CHUNK, 0, &[1, 2]) };
        query(check_reports(
            &machine.state,
            &nodes(machine),
            blob,
            vec![report(0, epoch, vec![chunk])],
        ))
    };

    let valid_proofs = vec![proof(1, blob, 3), proof(2, blob, 3)];
    let result = check_proofs(&machine, 1, valid_proofs.clone()).unwrap();
    assert_eq!(
        result,
        [report(0, 1, vec![chunk(3, CHUNK, 0, &[1, 2])])],
        "the log needs no proofs"
    );

    for (why, invalid_proofs) in [
        ("no proofs", vec![]),
        ("one proof", vec![valid_proofs[0]]),
        ("the order of the nodes", vec![valid_proofs[1], valid_proofs[0]]),
        ("another chunk", vec![valid_proofs[0], proof(2, blob, 4)]),
        ("an invented proof", vec![valid_proofs[0], CopyProof::default()]),
    ] {
        assert_eq!(check_proofs(&machine, 1, invalid_proofs), Err(Refusal::BadReport), "{why}");
    }

    // The proofs also cover the chunk's length, so the client cannot report it as one byte.
    let wrong_length = vec![report(
        0,
        1,
        vec![ChunkReport { proofs: valid_proofs.clone(), ..chunk(3, 1, 0, &[1, 2]) }],
    )];
    let result = query(check_reports(&machine.state, &nodes(&machine), blob, wrong_length));
    assert_eq!(result, Err(Refusal::BadReport), "a quota would count one byte");
    assert_eq!(
        check_proofs(&machine, 2, valid_proofs.clone()),
        Err(Refusal::StaleEpoch { current: Epoch(1) })
    );

    // Node 2 returns with a new store.
    machine.register(2, 50, 777).unwrap();
    assert!(
        check_proofs(&machine, 1, valid_proofs).is_ok(),
        "the copy is lost, and does not count"
    );
}

#[test]
fn primaries_can_report_only_copies_that_their_nodes_have_confirmed() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    let late = |holders: &[u64]| LateReport {
        chunk: chunk_id(blob, ChunkIndex(0)),
        epoch: Epoch(1),
        length: CHUNK,
        checksum: checksum(0, 0),
        holders: ids(holders),
    };
    let proofs = |nodes: &[u64]| nodes.iter().map(|node| proof(*node, blob, 0)).collect::<Vec<_>>();

    // Only the first report is valid. The others have a wrong proof, a node outside the placement,
    // or a wrong epoch.
    let reports = vec![
        (late(&[1, 3]), proofs(&[1, 3])),
        (late(&[1, 3]), proofs(&[1, 2])),
        (late(&[1, 4]), proofs(&[1, 4])),
        (LateReport { epoch: Epoch(2), ..late(&[1, 3]) }, proofs(&[1, 3])),
    ];

    assert_eq!(
        confirmed_copies(&machine.state, &nodes(&machine), reports).unwrap(),
        [late(&[1, 3])]
    );
}

#[test]
fn a_repaired_copy_counts_only_if_its_node_has_confirmed_it() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    // Chunk 0 was copied to node 3, so another reporter needs node 3's proof.
    let copy_receipt = copied_receipt(blob, 0, 3, 1, None);
    // Returns the outcome that the leader accepts for a receipt from node `reporter`.
    let outcome = |receipt: &Receipt, reporter, proof| {
        let checked = confirmed_receipts(
            &machine.state,
            &nodes(&machine),
            NodeId(reporter),
            vec![(receipt.clone(), proof)],
        );
        checked.unwrap()[0].outcome
    };

    assert_eq!(outcome(&copy_receipt, 1, proof(3, blob, 0)), copy_receipt.outcome);
    assert_eq!(outcome(&copy_receipt, 1, proof(1, blob, 0)), OrderOutcome::TargetFailed);
    assert_eq!(outcome(&copy_receipt, 1, CopyProof::default()), OrderOutcome::TargetFailed);
    assert_eq!(
        outcome(&copy_receipt, 3, CopyProof::default()),
        copy_receipt.outcome,
        "the node has found its own copy"
    );
    // A node needs no proof to verify its own replica.
    assert_eq!(outcome(&verified_receipt(blob, 0), 1, CopyProof::default()), copy_receipt.outcome);
}

/// A node's report of a missing replica is accepted only if the metadata records that replica.
#[test]
fn only_recorded_copies_can_be_missing() {
    let mut machine = Machine::with_nodes(3);
    // The blob has only chunk 0, in epoch 1, on nodes 1 and 2.
    let blob = machine.upload_blob("a", 1);
    let missing = |blob, index, epoch| Receipt {
        epoch: Epoch(epoch),
        ..Receipt::of_missing(chunk_id(blob, ChunkIndex(index)), Epoch(1))
    };
    let is_accepted = |machine: &Machine, reporter, receipt| {
        let receipts = vec![(receipt, CopyProof::default())];
        !confirmed_receipts(&machine.state, &nodes(machine), NodeId(reporter), receipts)
            .unwrap()
            .is_empty()
    };

    assert!(is_accepted(&machine, 2, missing(blob, 0, 1)));

    // No replica is recorded for another node, chunk, epoch or blob.
    for (reporter, receipt) in [
        (3, missing(blob, 0, 1)),
        (2, missing(blob, 1, 1)),
        (2, missing(blob, 0, 2)),
        (2, missing(BlobNumber(blob.0 + 1), 0, 1)),
    ] {
        assert!(!is_accepted(&machine, reporter, receipt.clone()), "{reporter}: {receipt:?}");
    }

    record(&mut machine, 2, vec![verified_receipt(blob, 0)]);
    assert!(!is_accepted(&machine, 2, missing(blob, 0, 1)), "the node has read it back since");
}
