//! Tests when the planner tries to salvage a chunk whose replicas are damaged.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn damaged_on(node: u64) -> CopyFacts {
    CopyFacts { counts: false, bad: Some(BadCopy::Checked), ..on(node) }
}

/// Plans the repair of a chunk with three damaged replicas, and lets each order fail.
fn attempt(nodes: &KnownNodes, leases: &mut OrderLeases, now: Duration) -> RepairPlan {
    leases.begin_round();
    leases.expire(nodes, now);
    let groups = [group(1, vec![chunk(1, 0, &[1, 2, 3].map(damaged_on))])];
    let view = ClusterView { nodes, listened: true, now, time: ClusterTime(0) };
    let plan = crate::repair::plan(&groups, &view, leases);

    for (node, task) in &plan.orders {
        let (chunk, epoch, copy) = task.key();
        let mark = OrderMark { term: 1, index: 1 };
        let outcome = OrderOutcome::SourceUnreadable;
        leases.settle(*node, &Receipt { mark, chunk, epoch, copy, outcome }, now);
    }
    plan
}

#[test]
fn a_salvage_starts_at_once_although_all_nodes_reported_damage() {
    let nodes = nodes(&[alive(); 3]);
    let mut leases = OrderLeases::default();
    for node in nodes.keys() {
        leases.settle(*node, &Receipt::of_damage(chunk_id(1, 0), Epoch(1)), HOUR);
    }

    let plan = attempt(&nodes, &mut leases, HOUR);
    let [(_, OrderTask::Rebuild { sources, .. })] = &plan.orders[..] else { panic!("{plan:?}") };
    assert_eq!(sources.shards[0].holders.len(), 3);
    assert_eq!(plan.held_back[0].why, WaitReason::UnderWay);
}

#[test]
fn a_failed_salvage_is_reported_and_seldom_repeated_unless_a_source_changes() {
    let mut nodes = nodes(&[alive(); 3]);
    let mut leases = OrderLeases::default();

    let mut attempt_minutes = Vec::new();
    for minute in 0..48 * 60 {
        let plan = attempt(&nodes, &mut leases, minute * MINUTE);
        if plan.orders.is_empty() {
            assert_eq!(plan.held_back[0].why, WaitReason::LastCopyBad);
        } else {
            attempt_minutes.push(minute);
        }
    }
    assert_eq!(attempt_minutes, [0, 2, 18, 146, 1170, 2610]);

    nodes.get_mut(&NodeId(2)).unwrap().incarnation = Incarnation(2);
    assert_eq!(attempt(&nodes, &mut leases, 48 * HOUR).orders.len(), 1);
}

#[test]
fn a_deleted_file_is_salvaged_while_its_intact_replica_is_on_a_dead_node() {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead)]);
    let mut groups = [group(1, vec![chunk(1, 0, &[damaged_on(1), damaged_on(2), on(3)])])];
    groups[0].0.purpose = FileStatus::Removed;

    let plan = plan_for(&groups, &nodes, &mut OrderLeases::default());
    assert!(matches!(plan.orders[..], [(_, OrderTask::Rebuild { .. })]), "{plan:?}");
}
