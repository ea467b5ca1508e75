//! Temporary replicas: a second replica on one host, made while another host is dead or full.

use super::*;

/// Returns three hosts with the nodes 1 to 3, 4 to 6, and 7 to 9. The last host is dead.
///
/// `change` receives each node's id and default state, and returns the state to use.
fn hosts(change: impl Fn(u64, NodeFacts) -> NodeFacts) -> KnownNodes {
    let node = |node: u64| {
        let health = if node > 6 { Health::Dead } else { Health::Alive };
        (
            NodeId(node),
            change(
                node,
                NodeFacts { domains: Domains([0, 0, node.div_ceil(3)]), health, ..alive() },
            ),
        )
    };
    (1..=9).map(node).collect()
}

/// Plans the repair of a chunk on the nodes `holders` that has needed repair for `wait_time`.
///
/// Returns the hosts that get a new replica, and the reasons why other replicas must wait.
fn plan_repair(
    nodes: &KnownNodes,
    holders: &[u64],
    wait_time: Duration,
) -> (Vec<u64>, Vec<WaitReason>) {
    let replicas: Vec<_> = holders.iter().copied().map(on).collect();
    let (group, _) = group(1, vec![chunk(1, 0, &replicas)]);
    let plan = plan_for(&[(group, HOUR - wait_time)], nodes, &mut OrderLeases::default());

    let target_hosts = copies(&plan).iter().map(|copy| copy.order.target.0.div_ceil(3)).collect();
    (target_hosts, reasons(&plan))
}

#[test]
fn a_second_copy_on_a_host_is_made_late_and_only_with_plenty_of_space() {
    // Hosts 1 to 3 have three nodes each, and host 3 (nodes 7 to 9) is dead. `plan_repair` takes
    // the nodes with a replica and the time waited. It returns the target hosts and the reasons to
    // wait.
    let empty = hosts(|_, facts| facts);
    assert_eq!(plan_repair(&empty, &[1, 4, 7], HOUR / 60), (vec![], vec![WaitReason::HostAwaited]));
    assert_eq!(plan_repair(&empty, &[1, 4, 7], HOUR).0.len(), 1);

    let half_full = hosts(|_, facts| NodeFacts { chunk_bytes: facts.available_bytes, ..facts });
    assert_eq!(plan_repair(&half_full, &[1, 4, 7], HOUR), (vec![], vec![WaitReason::HostsTooFull]));
    assert_eq!(
        plan_repair(&half_full, &[1, 2, 7], Duration::ZERO),
        (vec![2], vec![]),
        "another host does not wait"
    );
}

#[test]
fn a_single_copy_gets_a_second_one_on_its_host_at_once() {
    // Only host 1 (nodes 1 to 3) is alive.
    let one_left =
        hosts(
            |node, facts| {
                if node > 3 { NodeFacts { health: Health::Dead, ..facts } } else { facts }
            },
        );

    // Of the replicas on nodes 1, 4 and 7, one is left. Host 1 gets a second, and the third waits.
    assert_eq!(
        plan_repair(&one_left, &[1, 4, 7], Duration::ZERO),
        (vec![1], vec![WaitReason::HostAwaited])
    );
}

#[test]
fn a_drain_does_not_bring_all_copies_onto_one_host() {
    // Host 1 has nodes 1 to 3. Host 2 (nodes 4 to 6) is draining, and host 3 (7 to 9) is dead.
    let draining = hosts(|node, facts| match node {
        4..=6 => NodeFacts { mode: NodeMode::Draining, ..facts },
        _ => facts,
    });

    // Host 1 gets a second replica, but never a third. Each slice lists the nodes with a replica.
    assert_eq!(plan_repair(&draining, &[1, 4, 7], HOUR), (vec![1], vec![WaitReason::NoTarget]));
    assert_eq!(plan_repair(&draining, &[1, 2, 4], HOUR), (vec![], vec![WaitReason::NoTarget]));
}

#[test]
fn the_only_copy_on_a_second_host_is_not_surplus_even_if_it_is_unreachable() {
    // Nodes 1 to 3 share a host, and node 4 is on another.
    let nodes = hosts(|node, facts| NodeFacts { is_reachable: node != 4, ..facts });
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };
    let mut balancer = Balancer::default();
    let copies = [1, 2, 3, 4].map(|node| CopyFacts { verified: true, ..on(node) });

    // One of the four replicas is surplus. Node 3 is told to delete its replica, not node 4.
    balancer.choose_surplus(&group(1, vec![chunk(1, 0, &copies)]).0, &view);
    assert_eq!(copies.map(|copy| balancer.hand_out(copy.node).len()), [0, 0, 1, 0]);
}

#[test]
fn the_replicas_of_a_dead_zone_leave_space_for_uploads() {
    // Each node is a host of its own, and three nodes make a zone.
    let zones = |percent: u64| {
        hosts(|node, facts| NodeFacts {
            domains: Domains([node.div_ceil(3), node.div_ceil(3), node]),
            chunk_bytes: percent << 30,
            available_bytes: (100 - percent) << 30,
            ..facts
        })
    };

    assert_eq!(plan_repair(&zones(70), &[1, 4, 7], Duration::ZERO).0.len(), 1);
    assert_eq!(plan_repair(&zones(80), &[1, 4, 7], HOUR), (vec![], vec![WaitReason::HostsTooFull]));
}
