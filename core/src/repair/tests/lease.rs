//! Work in progress is not planned again until it ends.

use super::*;
use crate::limit::{ORDER_AVOID_MS, ORDER_LEASE_MS, REPAIR_COPIES_MAX};

const LEASE: Duration = Duration::from_millis(ORDER_LEASE_MS);

/// A group of chunks, and the time when it was first found to need repair.
type Seen = (GroupFacts, Duration);

/// Returns a group with a lost copy, the nodes and leases, and the order that replaces the copy.
fn ordered() -> (Vec<Seen>, KnownNodes, OrderLeases, (NodeId, OrderTask)) {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive(), alive()]);
    let groups = vec![group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])])];
    let mut leases = OrderLeases::default();
    let order = plan_for(&groups, &nodes, &mut leases).orders.remove(0);
    (groups, nodes, leases, order)
}

#[test]
fn copies_in_progress_are_not_planned_again() {
    let (groups, nodes, mut leases, _) = ordered();
    let plan = plan_for(&groups, &nodes, &mut leases);
    assert_eq!((plan.orders.len(), reasons(&plan)), (0, vec![WaitReason::UnderWay]));
    assert_eq!(leases.copies(), 1);
}

#[test]
fn an_order_that_times_out_is_planned_again() {
    let (groups, nodes, mut leases, (source, order)) = ordered();
    let before = HOUR + LEASE.checked_sub(Duration::from_millis(1)).unwrap();
    assert_eq!(leases.expire(&nodes, before), 0);
    assert!(leases.hand_out(source, &order, before), "its time begins when it is handed out");
    assert_eq!(leases.expire(&nodes, HOUR + LEASE), 0);
    assert_eq!(leases.expire(&nodes, before + LEASE), 1);
    assert!(!leases.hand_out(source, &order, before + LEASE), "what is out of time is not handed out");
    let again = plan_for(&groups, &nodes, &mut leases);
    assert_eq!(again.orders[0].1, order, "as before: the copy may be there");
    assert_ne!(again.orders[0].0, source, "it did not arrive from there");
}

#[test]
fn copies_that_ended_without_a_result_may_still_run() {
    let (_, mut nodes, mut leases, (source, _)) = ordered();
    nodes.get_mut(&source).unwrap().health = Health::Dead;
    assert_eq!(leases.expire(&nodes, HOUR), 1);
    assert_eq!(leases.copies(), 0);
    assert!(leases.copies_may_run(HOUR), "a silent node may still work");
    assert!(!leases.copies_may_run(HOUR + LEASE));
    leases.expect_unknown_copies(HOUR);
    assert!(leases.copies_may_run(HOUR + LEASE));
    assert!(!leases.copies_may_run(HOUR + 2 * LEASE));
}

#[test]
fn an_order_is_planned_again_if_its_source_dies_or_a_node_restarts() {
    let (groups, nodes, leases, (source, order)) = ordered();
    let target = copies(&RepairPlan { orders: vec![(source, order)], held_back: vec![] })[0].2.target;
    let mut dead = nodes.clone();
    dead.get_mut(&source).unwrap().health = Health::Dead;
    let anew = |node| {
        let mut nodes = nodes.clone();
        nodes.get_mut(&node).unwrap().incarnation = Incarnation(2);
        nodes
    };
    for nodes in [dead, anew(target), anew(source)] {
        let mut leases = leases.clone();
        assert_eq!(leases.expire(&nodes, HOUR), 1);
        assert!(!copies(&plan_for(&groups, &nodes, &mut leases)).is_empty());
    }
}

#[test]
fn a_recorded_copy_is_in_progress_until_the_state_is_read_again() {
    let (groups, nodes, mut leases, (source, order)) = ordered();
    let done = receipt(&order, OrderOutcome::Done { read_back: Digest::of(b"") });
    assert_eq!(leases.settle(source, &done, HOUR), Some(4 << 20));
    assert_eq!(leases.settle(source, &done, HOUR), None, "told twice, made once");
    assert_eq!(reasons(&plan_for(&groups, &nodes, &mut leases)), [WaitReason::UnderWay], "these facts are older");
    assert!(leases.begin_round());
    assert!(leases.copies_may_run(HOUR), "the node may have got the order twice");
    assert!(!leases.copies_may_run(HOUR + LEASE));
    assert_eq!((leases.copies(), leases.busy(source)), (0, Default::default()));
    // The state now has the copy: nothing is missing and no workload is left.
    let target = done.copy.unwrap().target;
    let repaired = [group(1, vec![chunk(1, 0, &[on(1), on(2), on(target.0)])])];
    assert_eq!(plan_for(&repaired, &nodes, &mut leases), RepairPlan::default());
}

#[test]
fn a_verification_is_planned_again_if_its_node_restarts() {
    let mut nodes = nodes(&[alive(), alive()]);
    let groups = [group(1, vec![chunk(1, 0, &[CopyFacts { verified: true, ..on(1) }, on(2)])])];
    let mut leases = OrderLeases::default();
    assert_eq!(verifies(&plan_for(&groups, &nodes, &mut leases)), [(2, chunk_id(1, 0))]);
    assert_eq!(leases.expire(&nodes, HOUR), 0);
    nodes.get_mut(&NodeId(2)).unwrap().incarnation = Incarnation(2);
    assert_eq!((leases.expire(&nodes, HOUR), leases.busy(NodeId(2))), (1, Default::default()));
    assert_eq!(verifies(&plan_for(&groups, &nodes, &mut leases)), [(2, chunk_id(1, 0))]);
}

#[test]
fn a_source_whose_copy_did_not_arrive_is_the_last_choice() {
    let (groups, nodes, mut leases, (source, order)) = ordered();
    leases.settle(source, &receipt(&order, OrderOutcome::TargetFailed), HOUR);
    assert!(leases.begin_round());
    let (next, task) = plan_for(&groups, &nodes, &mut leases).orders.remove(0);
    assert_ne!(next, source, "it may be the source that reaches nobody");
    let mut only = nodes.clone();
    only.get_mut(&next).unwrap().health = Health::Suspect;
    only.insert(NodeId(6), alive());
    leases.settle(next, &receipt(&task, OrderOutcome::SourceUnreadable), HOUR);
    assert!(leases.begin_round());
    assert_eq!(copies(&plan_for(&groups, &only, &mut leases))[0].0, source.0);
    leases.expire(&nodes, HOUR + Duration::from_millis(ORDER_AVOID_MS));
    assert!(!leases.is_doubted(chunk_id(1, 0), source, HOUR));
}

#[test]
fn finished_copies_make_space_for_the_next_round() {
    let nodes = nodes(&[alive(); 64]);
    let mut leases = OrderLeases::default();
    let mut orders = Vec::new();
    for blob in 1.. {
        let holder = on(blob % 64 + 1);
        let chunks = (0..16).map(|index| ChunkFacts { length: 1, ..chunk(blob, index, &[holder]) }).collect();
        let plan = plan_for(&[group(blob, chunks)], &nodes, &mut leases);
        let is_full = reasons(&plan).contains(&WaitReason::ClusterBusy);
        orders.extend(plan.orders);
        if is_full {
            break;
        }
    }
    assert_eq!((orders.len(), leases.copies()), (REPAIR_COPIES_MAX, REPAIR_COPIES_MAX));
    assert!(!leases.begin_round(), "all are under way");
    for (source, order) in &orders {
        let done = receipt(order, OrderOutcome::Done { read_back: Digest::of(b"") });
        assert_eq!(leases.settle(*source, &done, HOUR), Some(1));
    }
    assert!(leases.begin_round(), "all are made");
    assert_eq!(leases.copies(), 0);
}

#[test]
fn a_recorded_copy_is_not_also_counted_as_in_progress() {
    let (_, nodes, mut leases, (_, order)) = ordered();
    let target = receipt(&order, OrderOutcome::TargetFailed).copy.unwrap().target;
    let dead = with_health(Health::Dead);
    let (mut two, _) = (nodes.clone(), ());
    two.insert(NodeId(2), dead);
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2), on(target.0)])])];
    assert_eq!(copies(&plan_for(&groups, &two, &mut leases)).len(), 1);
}

#[test]
fn a_target_that_failed_is_avoided_for_a_while() {
    let (groups, nodes, mut leases, (source, order)) = ordered();
    let failed = receipt(&order, OrderOutcome::TargetFailed);
    assert_eq!(leases.settle(source, &failed, HOUR), None);
    assert!(leases.begin_round());
    let next = plan_for(&groups, &nodes, &mut leases);
    assert_ne!(copies(&next)[0].2.target, failed.copy.unwrap().target, "the other node takes it");
    // A source that cannot read its copy is avoided too.
    let (groups, nodes, mut leases, (source, order)) = ordered();
    leases.settle(source, &receipt(&order, OrderOutcome::SourceDamaged), HOUR);
    assert!(leases.begin_round());
    let next = plan_for(&groups, &nodes, &mut leases);
    assert_ne!(copies(&next)[0].0, source.0);
    leases.expire(&nodes, HOUR + Duration::from_millis(ORDER_AVOID_MS));
    assert!(!leases.is_avoided(chunk_id(1, 0), source, HOUR));
}
