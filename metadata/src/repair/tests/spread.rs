//! The leader finds chunks whose replicas are all on one host, and copies them to another host.

use super::*;
use dfs_core::wire::membership::CopyReason;

/// Returns one live node for each entry of `hosts`, on that host.
fn on_hosts(hosts: &[u64]) -> KnownNodes {
    nodes(
        &hosts
            .iter()
            .map(|host| NodeFacts { domains: Domains([0, 0, *host]), ..alive() })
            .collect::<Vec<_>>(),
    )
}

/// Returns a group of one chunk with replicas on nodes 1, 2 and 3.
fn on_first_nodes(blob: u64) -> (GroupFacts, Duration) {
    group(blob, vec![chunk(blob, 0, &[on(1), on(2), on(3)])])
}

/// A chunk is "confined" if all its replicas are on one host although another host could take one.
///
/// `is_confined` takes the replication factor, and `on_hosts` lists the hosts of nodes 1 to 4.
#[test]
fn a_chunk_is_confined_only_if_it_asks_for_several_copies_and_another_host_stays() {
    let chunk = chunk(1, 0, &[on(1), on(2), on(3)]);
    assert!(
        chunk.is_confined(3, &on_hosts(&[1, 1, 1, 2]))
            && chunk.is_confined(2, &on_hosts(&[1, 1, 1, 2]))
    );
    assert!(
        !chunk.is_confined(3, &on_hosts(&[1, 1, 1, 1]))
            && !chunk.is_confined(3, &on_hosts(&[1, 1, 2, 3]))
    );
    assert!(!chunk.is_confined(1, &on_hosts(&[1, 1, 1, 2])));

    // The other host does not count if its only node, node 4, is draining.
    for (node, is_confined) in [(3, true), (4, false)] {
        let mut nodes = on_hosts(&[1, 1, 1, 2]);
        nodes.entry(NodeId(node)).and_modify(|node| node.mode = NodeMode::Draining);
        assert_eq!(chunk.is_confined(3, &nodes), is_confined, "node {node} is draining");
    }
}

/// A chunk with all replicas on one host is copied to another, but single replicas come first.
#[test]
fn a_confined_chunk_gets_one_copy_on_another_host_after_chunks_with_their_last_copy() {
    // Nodes 1 to 4 share a host, which has all three replicas of blob 1. Blob 2 is only on node 5.
    let nodes = on_hosts(&[1, 1, 1, 1, 2]);
    let mut leases = OrderLeases::default();
    let groups = [(on_first_nodes(1).0, HOUR), group(2, vec![chunk(2, 0, &[on(5)])])];

    // Blob 2 gets two new replicas, and then blob 1 gets one on the other host.
    let orders = copies(&plan_for(&groups, &nodes, &mut leases));
    assert_eq!(orders.iter().map(|copy| copy.chunk.blob.number.0).collect::<Vec<_>>(), [2, 2, 1]);
    let CopyOrder { target, replaces, reason, .. } = orders[2].order;
    assert_eq!((target, replaces, reason), (NodeId(5), None, CopyReason::Misplaced));

    let second_plan = plan_for(&groups[..1], &nodes, &mut leases);
    assert_eq!((copies(&second_plan), reasons(&second_plan)), (vec![], vec![WaitReason::UnderWay]));
}

/// A chunk with all replicas on one host stays there while the other host's only node is full.
#[test]
fn a_confined_chunk_waits_while_the_other_host_is_full() {
    // Nodes 1 to 4 are on host 1, and node 5 is on host 2. The replicas are on nodes 1 to 3.
    let mut nodes = on_hosts(&[1, 1, 1, 1, 2]);
    nodes.entry(NodeId(5)).and_modify(|full| full.takes_chunks = false);
    let plan = plan_for(&[on_first_nodes(1)], &nodes, &mut OrderLeases::default());
    assert_eq!((copies(&plan), reasons(&plan)), (vec![], vec![WaitReason::NoTarget]));
}
