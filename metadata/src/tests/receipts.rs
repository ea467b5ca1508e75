//! How the receipts of repair orders change the recorded replicas.

use super::super::record::Counters;
use super::group_index::scan;
use super::*;
use crate::repair::{BadCopy, RecordedNeed, ScanRange};
use dfs_core::limit::{COMMAND_BYTES_MAX, RECEIPTS_KEPT_MAX, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::model::{CopyChange, ReceiptRecord};
use dfs_core::wire::membership::{CopyOrder, CopyReason, OrderMark, OrderOutcome, Receipt};

/// Returns the receipt for copying a chunk with content 0 to the node `target`.
///
/// `incarnation` is that of the target, and `replaces` names the node whose replica the new one
/// replaces.
pub fn copied_receipt(
    blob: BlobNumber,
    index: u32,
    target: u64,
    incarnation: u64,
    replaces: Option<u64>,
) -> Receipt {
    let copy = CopyOrder {
        target: NodeId(target),
        incarnation: Incarnation(incarnation),
        drops: 0,
        replaces: replaces.map(NodeId),
        reason: CopyReason::NodeDead,
    };
    let outcome = OrderOutcome::Done { read_back: checksum(index, 0) };
    Receipt { copy: Some(copy), outcome, ..verified_receipt(blob, index) }
}

/// Returns the receipt with which a node confirms that its own replica is intact.
pub fn verified_receipt(blob: BlobNumber, index: u32) -> Receipt {
    let chunk = chunk_id(blob, ChunkIndex(index));
    let outcome = OrderOutcome::Done { read_back: checksum(index, 0) };
    Receipt { mark: OrderMark { term: 1, index: 1 }, chunk, epoch: Epoch(1), copy: None, outcome }
}

/// Records receipts from the current incarnation of the node `reporter`.
pub fn record(machine: &mut Machine, reporter: u64, receipts: Vec<Receipt>) {
    let reporter = NodeId(reporter);
    let incarnation = node(&machine.state, reporter).unwrap().unwrap().incarnation;
    machine.apply(RecordReceipts { reporter, incarnation, receipts }).unwrap();
}

/// Records that node 1 copied a chunk to `target`, and that the target verified its replica.
pub fn copy(machine: &mut Machine, blob: BlobNumber, index: u32, target: u64, incarnation: u64) {
    record(machine, 1, vec![copied_receipt(blob, index, target, incarnation, None)]);
    record(machine, target, vec![verified_receipt(blob, index)]);
}

fn counters(machine: &Machine) -> Counters {
    super::counters(&machine.state).unwrap()
}

/// Lists the holders of a blob's first group as `(node, mask of held chunks, mask of verified
/// chunks)`.
pub fn holders(machine: &Machine, blob: BlobNumber) -> Vec<(u64, u16, u16)> {
    let summarize = |holder: &dfs_core::wire::metadata::GroupHolder| {
        (holder.node.0, holder.held.0, holder.verified.0)
    };
    machine.locate(blob)[0].holders.iter().map(summarize).collect()
}

#[test]
fn a_copy_replaces_a_dead_nodes_copy_in_one_entry() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 2);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0), (2, 0b11, 0)]);

    // Node 1 copies chunk 1, and then chunk 0, to node 4, in place of node 2's replicas.
    machine.now = 5;
    record(&mut machine, 1, vec![copied_receipt(blob, 1, 4, 1, Some(2))]);
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0b10), (2, 0b01, 0), (4, 0b10, 0)]);

    record(&mut machine, 1, vec![copied_receipt(blob, 0, 4, 1, Some(2))]);
    assert_eq!(
        holders(&machine, blob),
        [(1, 0b11, 0b11), (4, 0b11, 0)],
        "only its own node can verify a copy"
    );
    assert_eq!(
        scan(&machine, ScanRange::OnNode(NodeId(2)), 9),
        [],
        "nothing of it is on node 2 any more"
    );

    let records = receipts(&machine.state, None, 9).unwrap();
    let read_back = checksum(1, 0);
    let change = CopyChange::Made {
        target: NodeId(4),
        replaced: Some(NodeId(2)),
        reason: CopyReason::NodeDead,
        read_back,
    };
    let expected = ReceiptRecord {
        at: ClusterTime(5),
        chunk: chunk_id(blob, ChunkIndex(1)),
        epoch: Epoch(1),
        source: NodeId(1),
        change,
    };
    assert_eq!(records[0], (0, expected));
    assert_eq!(receipts(&machine.state, Some(0), 9).unwrap().len(), 1);
    assert_eq!((counters(&machine).copies_made, counters(&machine).receipts_passed_over), (2, 0));
}

#[test]
fn a_repeated_receipt_counts_once_and_removes_no_other_copy() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    // The chunk is on nodes 1 and 2, and is copied to node 4.
    record(&mut machine, 1, vec![copied_receipt(blob, 0, 4, 1, None)]);
    let before = machine.locate(blob);

    // Repeat the receipt twice, the second time asking to drop node 2's replica.
    record(
        &mut machine,
        1,
        vec![copied_receipt(blob, 0, 4, 1, None), copied_receipt(blob, 0, 4, 1, Some(2))],
    );
    assert_eq!(
        machine.locate(blob),
        before,
        "three copies are wanted and there: the named one stays"
    );
    // One copy was counted, and both repeats were ignored.
    assert_eq!((counters(&machine).copies_made, counters(&machine).receipts_passed_over), (1, 2));
    assert_eq!(receipts(&machine.state, None, 9).unwrap().len(), 1);
}

#[test]
fn obsolete_receipts_are_ignored() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    // Node 4 restarts, so its incarnation 1 is obsolete.
    machine.register(4, 50, 4).unwrap();
    let rows_before =
        machine.state.pairs.iter().filter(|(key, _)| key[0] != COUNTERS.number()).count();

    // `copied_receipt` takes the chunk index, the target node and the target's incarnation.
    let valid_receipt = copied_receipt(blob, 0, 3, 1, None);
    let wrong_checksum = OrderOutcome::Done { read_back: checksum(0, 7) };
    for (why, receipt) in [
        ("an older epoch", Receipt { epoch: Epoch(9), ..valid_receipt.clone() }),
        ("other bytes", Receipt { outcome: wrong_checksum, ..valid_receipt.clone() }),
        ("a target that has started anew since", copied_receipt(blob, 0, 4, 1, None)),
        ("a target that never was", copied_receipt(blob, 0, 9, 1, None)),
        ("a chunk that never was", copied_receipt(blob, 5, 3, 1, None)),
        ("a file that never was", copied_receipt(BlobNumber(77), 0, 3, 1, None)),
        (
            "a target that failed",
            Receipt { outcome: OrderOutcome::TargetFailed, ..valid_receipt.clone() },
        ),
        (
            "a target with other bytes",
            Receipt { outcome: OrderOutcome::TargetConflicts, ..valid_receipt.clone() },
        ),
        (
            "a source whose disk fails",
            Receipt { outcome: OrderOutcome::SourceUnreadable, ..valid_receipt.clone() },
        ),
    ] {
        let passed_over = counters(&machine).receipts_passed_over;
        record(&mut machine, 1, vec![receipt]);
        // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
        assert_eq!(holders(&machine, blob), [(1, 1, 0), (2, 1, 0)], "{why}");
        assert_eq!(counters(&machine).receipts_passed_over, passed_over + 1, "{why}");
    }
    assert_eq!(
        machine.state.pairs.iter().filter(|(key, _)| key[0] != COUNTERS.number()).count(),
        rows_before
    );

    record(&mut machine, 1, vec![valid_receipt]);
    assert_eq!(holders(&machine, blob), [(1, 1, 1), (2, 1, 0), (3, 1, 0)]);
}

#[test]
fn receipts_of_an_old_incarnation_or_an_unknown_node_are_refused() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    // Node 1 restarts, so its incarnation 1 is obsolete.
    machine.register(1, 50, 1).unwrap();
    let command_from = |reporter, receipts| RecordReceipts {
        reporter: NodeId(reporter),
        incarnation: Incarnation(1),
        receipts,
    };

    assert_eq!(
        machine.apply(command_from(1, vec![copied_receipt(blob, 0, 3, 1, None)])),
        Err(Refusal::StaleIncarnation)
    );
    assert_eq!(machine.apply(command_from(9, vec![])), Err(Refusal::StaleIncarnation));

    let too_many = vec![copied_receipt(blob, 0, 3, 1, None); REPORTS_PER_HEARTBEAT_MAX + 1];
    assert_eq!(machine.apply(command_from(2, too_many)), Err(Refusal::Malformed));
}

#[test]
fn copies_are_verified_until_their_node_restarts() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 2);

    record(&mut machine, 2, vec![verified_receipt(blob, 0), verified_receipt(blob, 1)]);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0), (2, 0b11, 0b11)]);

    // Node 2 restarts with the same store.
    machine.register(2, 50, 2).unwrap();
    assert_eq!(
        holders(&machine, blob),
        [(1, 0b11, 0), (2, 0b11, 0)],
        "the copies stay, what was checked lapses"
    );

    record(&mut machine, 2, vec![verified_receipt(blob, 1)]);
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0), (2, 0b11, 0b10)]);

    record(&mut machine, 3, vec![verified_receipt(blob, 1)]);
    assert_eq!(holders(&machine, blob).len(), 2, "who holds nothing verifies nothing");
    assert_eq!(
        receipts(&machine.state, None, 9).unwrap(),
        [],
        "where the chunk is has not changed"
    );
}

#[test]
fn damaged_replicas_stay_recorded_until_the_chunk_has_a_new_one() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);

    for node in [1, 2] {
        record(
            &mut machine,
            node,
            vec![Receipt::of_damage(chunk_id(blob, ChunkIndex(0)), Epoch(1))],
        );
    }
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 0, 0), (2, 0, 0)]);

    // Node 1 salvages the chunk for node 2. Its own replica is still damaged.
    record(&mut machine, 1, vec![copied_receipt(blob, 0, 2, 1, None)]);
    assert_eq!(holders(&machine, blob), [(2, 1, 0)]);
}

#[test]
fn a_missing_replica_is_kept_only_if_it_is_the_last() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    let damaged = |outcome| Receipt { outcome, ..verified_receipt(blob, 0) };

    // The chunk is on nodes 1 and 2. `record` takes the reporting node.
    record(&mut machine, 3, vec![damaged(OrderOutcome::SourceDamaged)]);
    assert_eq!(holders(&machine, blob).len(), 2, "it had none");

    record(&mut machine, 2, vec![damaged(OrderOutcome::SourceMissing)]);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 0)]);

    record(&mut machine, 1, vec![verified_receipt(blob, 0)]);
    assert_eq!(holders(&machine, blob), [(1, 1, 1)]);

    record(&mut machine, 1, vec![damaged(OrderOutcome::SourceMissing)]);
    assert_eq!(holders(&machine, blob), [(1, 0, 0)], "it stays, but does not count");
    assert_eq!(machine.locate(blob)[0].holders[0].bad.0, 1);

    let records: Vec<_> = receipts(&machine.state, None, 9).unwrap();
    assert_eq!(
        records.iter().map(|(_, record)| &record.change).collect::<Vec<_>>(),
        [&CopyChange::Missing; 2]
    );
}

#[test]
fn a_bad_copy_is_checked_once_after_each_start_and_counts_again_if_it_is_intact() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    // Returns each replica as (node, whether it counts, its state if it is bad).
    let copies = |machine: &Machine| {
        let groups = group_facts(&machine.state, &[(blob, GroupIndex(0))]).unwrap();
        groups[0].chunks[0]
            .copies
            .iter()
            .map(|copy| (copy.node.0, copy.counts, copy.bad))
            .collect::<Vec<_>>()
    };
    let damage_receipt = Receipt::of_damage(chunk_id(blob, ChunkIndex(0)), Epoch(1));

    // Node 2's replica is missing. Node 1's is damaged, and is kept and marked as bad.
    record(&mut machine, 2, vec![Receipt::of_missing(damage_receipt.chunk, Epoch(1))]);
    record(&mut machine, 1, vec![damage_receipt.clone()]);
    assert_eq!(copies(&machine), [(1, false, Some(BadCopy::Unchecked))]);
    assert_eq!(scan(&machine, ScanRange::Needing(RecordedNeed::Copies), 9).len(), 1);

    // The node checks the replica on the leader's order, and confirms the damage.
    record(
        &mut machine,
        1,
        vec![
            Receipt { outcome: damage_receipt.outcome, ..verified_receipt(blob, 0) },
            damage_receipt.clone(),
        ],
    );
    assert_eq!(copies(&machine), [(1, false, Some(BadCopy::Checked))]);

    // The node restarts.
    machine.register(1, 50, 1).unwrap();
    assert_eq!(copies(&machine), [(1, false, Some(BadCopy::Unchecked))]);

    record(&mut machine, 1, vec![verified_receipt(blob, 0)]);
    assert_eq!(copies(&machine), [(1, true, None)]);

    record(&mut machine, 1, vec![damage_receipt]);
    record(&mut machine, 2, vec![copied_receipt(blob, 0, 2, 1, None)]);
    assert_eq!(copies(&machine), [(2, true, None)], "a better copy takes its place");
}

#[test]
fn a_node_that_lost_its_store_can_get_its_copy_back() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 2);

    // Node 2 returns with a new store.
    machine.register(2, 51, 777).unwrap();
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0)]);

    // Chunk 0 is copied back to node 2, and chunk 1 to node 3. Both replace node 2's lost replicas.
    record(
        &mut machine,
        1,
        vec![copied_receipt(blob, 0, 2, 2, Some(2)), copied_receipt(blob, 1, 3, 1, Some(2))],
    );
    assert_eq!(holders(&machine, blob), [(1, 0b11, 0b11), (2, 0b01, 0), (3, 0b10, 0)]);
}

#[test]
fn copies_that_replace_each_other_both_count() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    copy(&mut machine, blob, 0, 3, 1);
    // Nodes 2 and 3 return with empty stores.
    machine.register(2, 51, 777).unwrap();
    machine.register(3, 51, 778).unwrap();
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(holders(&machine, blob), [(1, 1, 1)], "both stores went");

    // Each new replica replaces the other node's lost one.
    let replacement = |target, replaced| {
        let made = copied_receipt(blob, 0, target, 2, Some(replaced));
        let copy = made.copy.map(|copy| CopyOrder { reason: CopyReason::StoreLost, ..copy });
        Receipt { copy, ..made }
    };

    record(&mut machine, 1, vec![replacement(3, 2), replacement(2, 3)]);
    assert_eq!(holders(&machine, blob), [(1, 1, 1), (3, 1, 0), (2, 1, 0)]);

    // The first copy already superseded node 3's lost replica, so the second replaced nothing.
    let replaced = |receipt: &ReceiptRecord| match receipt.change {
        CopyChange::Made { replaced, .. } => replaced,
        _ => panic!("{receipt:?}"),
    };
    let records = receipts(&machine.state, None, 9).unwrap();
    assert_eq!(
        records[1..].iter().map(|(_, receipt)| replaced(receipt)).collect::<Vec<_>>(),
        [Some(NodeId(2)), None]
    );
}

#[test]
fn the_newest_receipts_are_kept() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    // Record receipt 0, and skip ahead so that the next receipt pushes it out of the queue.
    record(&mut machine, 1, vec![copied_receipt(blob, 0, 3, 1, None)]);
    machine.tamper(|state| RECEIPTS.skip_to(state, RECEIPTS_KEPT_MAX).unwrap());
    assert!(RECEIPTS.referred(&machine.state, 0).is_ok());

    record(&mut machine, 1, vec![copied_receipt(blob, 0, 4, 1, Some(2))]);
    assert!(RECEIPTS.referred(&machine.state, 0).is_err());
    let numbers: Vec<u64> =
        receipts(&machine.state, None, 9).unwrap().iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, [RECEIPTS_KEPT_MAX]);
}

#[test]
fn a_few_requests_search_all_receipts() {
    let mut machine = Machine::with_nodes(4);
    let blob = machine.upload_blob("a", 1);
    record(&mut machine, 1, vec![copied_receipt(blob, 0, 3, 1, None)]);
    machine.tamper(|state| RECEIPTS.skip_to(state, RECEIPTS_KEPT_MAX - 1).unwrap());
    record(&mut machine, 1, vec![copied_receipt(blob, 0, 4, 1, Some(2))]);

    let mut match_counts = Vec::new();
    let mut cursor = Some(u64::MAX);
    while let Some(before) = cursor {
        let request = FindReceipts { filter: ReceiptFilter::Node(NodeId(1)), before };
        let reply = find_receipts(&machine.state, &request).unwrap();
        match_counts.push(reply.receipts.len());
        cursor = reply.before;
    }

    assert_eq!(match_counts, [1, 0, 0, 0, 1]);
}

#[test]
fn an_entry_full_of_receipts_fits_the_log() {
    let receipt = copied_receipt(BlobNumber(u64::MAX), 15, u64::MAX, u64::MAX, Some(u64::MAX));
    let mark = OrderMark { term: u64::MAX, index: u64::MAX };
    let receipt = Receipt { mark, epoch: Epoch(u32::MAX), ..receipt };
    let receipts = vec![receipt; REPORTS_PER_HEARTBEAT_MAX];
    let command =
        RecordReceipts { reporter: NodeId(u64::MAX), incarnation: Incarnation(1), receipts };
    let entry = Entry::new(ClusterTime(u64::MAX), Default::default(), Caller::Cluster, command);

    assert!(wire::encode(&entry).len() < COMMAND_BYTES_MAX);
}
