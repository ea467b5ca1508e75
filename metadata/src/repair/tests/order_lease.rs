//! Leases keep the planner from repeating an order that is still in progress.

use super::*;
use dfs_core::limit::{ORDER_AVOID_MS, ORDER_LEASE_MS, REPAIR_COPIES_MAX};

const LEASE: Duration = Duration::from_millis(ORDER_LEASE_MS);

/// The planner's state after it has issued one copy order.
struct PendingCopy {
    /// The groups, each with the time at which it began to need repair.
    groups: Vec<(GroupFacts, Duration)>,
    nodes: KnownNodes,
    leases: OrderLeases,
    /// The node that receives the order.
    source: NodeId,
    order: OrderTask,
}

/// Plans the repair of a chunk that has lost its replica on the dead node 3.
fn pending_copy() -> PendingCopy {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive(), alive()]);
    let groups = vec![group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])])];
    let mut leases = OrderLeases::default();
    let (source, order) = plan_for(&groups, &nodes, &mut leases).orders.remove(0);
    PendingCopy { groups, nodes, leases, source, order }
}

#[test]
fn copies_in_progress_are_not_planned_again() {
    // The fixture has already planned one copy, and holds its lease in `leases`.
    let PendingCopy { groups, nodes, mut leases, .. } = pending_copy();
    let plan = plan_for(&groups, &nodes, &mut leases);
    assert_eq!((plan.orders.len(), reasons(&plan)), (0, vec![WaitReason::UnderWay]));
    assert_eq!(leases.copies(), 1);
}

#[test]
fn an_order_that_times_out_is_planned_again() {
    let PendingCopy { groups, nodes, mut leases, source, order } = pending_copy();

    // The order was planned at `HOUR`. Sending it just before its lease ends renews the lease.
    // `expire` returns the number of leases that ended.
    let handed_out_at = HOUR + LEASE.checked_sub(Duration::from_millis(1)).unwrap();
    assert_eq!(leases.expire(&nodes, handed_out_at), 0);
    assert!(
        leases.hand_out(source, &order, handed_out_at),
        "its time begins when it is handed out"
    );

    assert_eq!(leases.expire(&nodes, HOUR + LEASE), 0);
    assert_eq!(leases.expire(&nodes, handed_out_at + LEASE), 1);
    assert!(
        !leases.hand_out(source, &order, handed_out_at + LEASE),
        "what is out of time is not handed out"
    );

    // The same order now goes to another source node.
    let second_plan = plan_for(&groups, &nodes, &mut leases);
    assert_eq!(second_plan.orders[0].1, order, "as before: the copy may be there");
    assert_ne!(second_plan.orders[0].0, source, "it did not arrive from there");
}

/// After a copy order's source dies, the leader assumes for one lease period that it still runs.
#[test]
fn copies_that_ended_without_a_result_may_still_run() {
    let PendingCopy { mut nodes, mut leases, source, .. } = pending_copy();
    nodes.get_mut(&source).unwrap().health = Health::Dead;
    assert_eq!(leases.expire(&nodes, HOUR), 1);
    assert_eq!(leases.copies(), 0);
    assert!(leases.copies_may_run(HOUR), "a silent node may still work");
    assert!(!leases.copies_may_run(HOUR + LEASE));

    // An earlier leader's orders may run for up to two lease periods.
    leases.expect_unknown_copies(HOUR);
    assert!(leases.copies_may_run(HOUR + LEASE));
    assert!(!leases.copies_may_run(HOUR + 2 * LEASE));
}

#[test]
fn an_order_is_planned_again_if_its_source_dies_or_a_node_restarts() {
    // The fixture has planned one copy. Each event below must end that order's lease.
    let PendingCopy { groups, nodes, leases, source, order } = pending_copy();
    let target =
        copies(&RepairPlan { orders: vec![(source, order)], held_back: vec![] })[0].order.target;
    let mut with_dead_source = nodes.clone();
    with_dead_source.get_mut(&source).unwrap().health = Health::Dead;
    let after_restart = |node| {
        let mut nodes = nodes.clone();
        nodes.get_mut(&node).unwrap().incarnation = Incarnation(2);
        nodes
    };

    for nodes in [with_dead_source, after_restart(target), after_restart(source)] {
        let mut leases = leases.clone();
        assert_eq!(leases.expire(&nodes, HOUR), 1);
        assert!(!copies(&plan_for(&groups, &nodes, &mut leases)).is_empty());
    }
}

/// A finished copy keeps its lease until the next round, so stale metadata cannot repeat it.
#[test]
fn a_recorded_copy_is_in_progress_until_the_state_is_read_again() {
    let PendingCopy { groups, nodes, mut leases, source, order } = pending_copy();
    let success = receipt(&order, OrderOutcome::Done { read_back: Digest::of(b"") });

    // `settle` returns the bytes copied, and ignores a duplicate receipt.
    assert_eq!(leases.settle(source, &success, HOUR), Some(4 << 20));
    assert_eq!(leases.settle(source, &success, HOUR), None, "told twice, made once");
    assert_eq!(
        reasons(&plan_for(&groups, &nodes, &mut leases)),
        [WaitReason::UnderWay],
        "these facts are older"
    );

    // The next round releases the lease. A duplicate order may still run for one lease period.
    assert!(leases.begin_round());
    assert!(leases.copies_may_run(HOUR), "the node may have got the order twice");
    assert!(!leases.copies_may_run(HOUR + LEASE));
    assert_eq!((leases.copies(), leases.busy(source)), (0, Default::default()));

    // Once the state shows the new replica, the planner has nothing left to do.
    let target = success.copy.unwrap().target;
    let repaired = [group(1, vec![chunk(1, 0, &[on(1), on(2), on(target.0)])])];
    assert_eq!(plan_for(&repaired, &nodes, &mut leases), RepairPlan::default());
}

#[test]
fn a_verification_is_planned_again_if_its_node_restarts() {
    let mut nodes = nodes(&[alive(), alive()]);
    // Only node 1's replica is verified, so the planner orders node 2 to verify its own.
    let groups = [group(1, vec![chunk(1, 0, &[CopyFacts { verified: true, ..on(1) }, on(2)])])];
    let mut leases = OrderLeases::default();
    assert_eq!(verifies(&plan_for(&groups, &nodes, &mut leases)), [(2, chunk_id(1, 0))]);
    assert_eq!(leases.expire(&nodes, HOUR), 0);

    // Node 2 restarts. `expire` now ends one lease, which leaves the node without work.
    nodes.get_mut(&NodeId(2)).unwrap().incarnation = Incarnation(2);
    assert_eq!((leases.expire(&nodes, HOUR), leases.busy(NodeId(2))), (1, Default::default()));
    assert_eq!(verifies(&plan_for(&groups, &nodes, &mut leases)), [(2, chunk_id(1, 0))]);
}

#[test]
fn a_source_whose_copy_did_not_arrive_is_the_last_choice() {
    // The fixture's copy order fails, so the next plan uses the chunk's other replica as the
    // source.
    let PendingCopy { groups, nodes, mut leases, source, order } = pending_copy();
    leases.settle(source, &receipt(&order, OrderOutcome::TargetFailed), HOUR);
    assert!(leases.begin_round());
    let (second_source, task) = plan_for(&groups, &nodes, &mut leases).orders.remove(0);
    assert_ne!(second_source, source, "it may be the source that reaches nobody");

    // When the second source fails too, the planner returns to the first.
    let mut later_nodes = nodes.clone();
    later_nodes.get_mut(&second_source).unwrap().health = Health::Suspect;
    later_nodes.insert(NodeId(6), alive());
    leases.settle(second_source, &receipt(&task, OrderOutcome::SourceUnreadable), HOUR);
    assert!(leases.begin_round());
    assert_eq!(copies(&plan_for(&groups, &later_nodes, &mut leases))[0].source, source);

    // After `ORDER_AVOID_MS`, the first source's failure is forgotten.
    leases.expire(&nodes, HOUR + Duration::from_millis(ORDER_AVOID_MS));
    assert!(!leases.is_doubted(chunk_id(1, 0), source, HOUR));
}

#[test]
fn finished_copies_make_space_for_the_next_round() {
    let nodes = nodes(&[alive(); 96]);
    let mut leases = OrderLeases::default();
    let mut orders = Vec::new();

    // Plan copies until the cluster-wide limit is reached.
    for blob in 1.. {
        let holder = on(blob % 96 + 1);
        let chunks = (0..16)
            .map(|index| ChunkFacts { length: 1, ..chunk(blob, index, &[holder]) })
            .collect();
        let plan = plan_for(&[group(blob, chunks)], &nodes, &mut leases);
        let is_full = reasons(&plan).contains(&WaitReason::ClusterBusy);
        orders.extend(plan.orders);
        if is_full {
            break;
        }
    }
    assert_eq!((orders.len(), leases.copies()), (REPAIR_COPIES_MAX, REPAIR_COPIES_MAX));
    assert!(!leases.begin_round(), "all are under way");

    // Finish all copies, of one byte each. `begin_round` then reports that more can be planned.
    for (source, order) in &orders {
        let done = receipt(order, OrderOutcome::Done { read_back: Digest::of(b"") });
        assert_eq!(leases.settle(*source, &done, HOUR), Some(1));
    }
    assert!(leases.begin_round(), "all are made");
    assert_eq!(leases.copies(), 0);
}

#[test]
fn a_recorded_copy_is_not_also_counted_as_in_progress() {
    let PendingCopy { mut nodes, mut leases, order, .. } = pending_copy();
    // The receipt is built only to look up the order's target.
    let target = receipt(&order, OrderOutcome::TargetFailed).copy.unwrap().target;

    // The new replica is recorded while its lease still runs, and node 2 dies. Two live replicas
    // remain, so one more copy is needed.
    nodes.insert(NodeId(2), with_health(Health::Dead));
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2), on(target.0)])])];
    assert_eq!(copies(&plan_for(&groups, &nodes, &mut leases)).len(), 1);
}

#[test]
fn a_node_that_lacks_a_chunk_is_not_read_from_but_can_receive_it() {
    let PendingCopy { mut leases, source, order, .. } = pending_copy();
    let chunk = chunk_id(1, 0);
    let read_back = dfs_core::types::checksum::Digest([0; 32]);
    let copied = receipt(&order, OrderOutcome::Done { read_back });
    let target = copied.copy.unwrap().target;

    // The target was asked to verify a replica of its former disk.
    let missing = Receipt { copy: None, outcome: OrderOutcome::SourceMissing, ..copied };
    let mut idle_leases = OrderLeases::default();
    idle_leases.settle(target, &missing, HOUR);
    assert!(!idle_leases.may_read(chunk, target, HOUR));
    assert_eq!(idle_leases.unfit_targets(chunk, HOUR).count(), 0);

    leases.settle(target, &missing, HOUR);
    leases.settle(source, &copied, HOUR);
    assert!(leases.may_read(chunk, target, HOUR), "it has the chunk now");
}

#[test]
fn a_target_that_failed_is_avoided_for_a_while() {
    // The fixture's copy order fails at its target. `settle` returns `None`: no bytes were copied.
    let PendingCopy { groups, nodes, mut leases, source, order } = pending_copy();
    let failure = receipt(&order, OrderOutcome::TargetFailed);
    assert_eq!(leases.settle(source, &failure, HOUR), None);
    assert!(leases.begin_round());
    let next_plan = plan_for(&groups, &nodes, &mut leases);
    assert_ne!(
        copies(&next_plan)[0].order.target,
        failure.copy.unwrap().target,
        "the other node takes it"
    );

    // A source with a damaged replica is avoided too.
    let PendingCopy { groups, nodes, mut leases, source, order } = pending_copy();
    leases.settle(source, &receipt(&order, OrderOutcome::SourceDamaged), HOUR);
    assert!(leases.begin_round());
    let next_plan = plan_for(&groups, &nodes, &mut leases);
    assert_ne!(copies(&next_plan)[0].source, source);

    // After `ORDER_AVOID_MS`, the failure is forgotten.
    leases.expire(&nodes, HOUR + Duration::from_millis(ORDER_AVOID_MS));
    assert!(!leases.is_avoided(chunk_id(1, 0), source, HOUR));
}
