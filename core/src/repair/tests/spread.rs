//! The leader finds chunks whose replicas are all on one host, and copies them to another host.

use super::*;
use crate::wire::membership::CopyReason;

/// Returns one live node for each entry of `hosts`, on that host.
fn on_hosts(hosts: &[u64]) -> KnownNodes {
    nodes(
        &hosts
            .iter()
            .map(|host| NodeFacts { domains: Domains([0, 0, *host]), ..alive() })
            .collect::<Vec<_>>(),
    )
}

/// Returns a layout with one node for each entry of `hosts`, on that host. No node is leaving.
fn layout(hosts: &[u64], write_domains_max: u64) -> HostLayout {
    HostLayout::new(
        on_hosts(hosts).iter().map(|(node, facts)| (*node, facts.domains, true)),
        write_domains_max,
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

/// Only some layout changes require a search for chunks with all replicas on one host.
#[test]
fn only_some_changes_of_the_hosts_can_confine_chunks() {
    // Each list gives every node's host. The 8 is `write_domains_max`.
    let needs_search =
        |before: &[u64], after: &[u64]| layout(after, 8).may_have_confined(&layout(before, 8));
    assert!(needs_search(&[], &[1, 1, 2]), "a new leader knows nothing");
    assert!(needs_search(&[1, 1], &[1, 1, 2]) && needs_search(&[1, 1, 2, 3], &[1, 1, 1, 3]));
    assert!(
        !needs_search(&[], &[1, 2, 3])
            && !needs_search(&[], &[1, 1, 1])
            && !needs_search(&[1, 1, 2], &[1, 1, 2, 3, 3])
    );

    // Raising `write_domains_max` from 1 also requires a search.
    assert!(layout(&[1, 1, 2], 8).may_have_confined(&layout(&[1, 1, 2], 1)));
}

/// After a second host joins, replicas count as spread over hosts only once a full search finds no
/// chunk that is confined to one host.
#[test]
fn the_spread_is_checked_only_after_a_whole_search_has_found_nothing() {
    let mut schedule = ScanSchedule::default();
    let backlog = RepairBacklog::default();
    // A layout takes each node's host, and `write_domains_max`.
    let two_hosts = layout(&[1, 1, 1, 2], 8);

    schedule.observe_layout(layout(&[1, 1, 1], 8));
    assert!(schedule.spread(&layout(&[1, 1, 1], 8), &backlog).is_checked);
    assert!(
        !schedule.spread(&two_hosts, &backlog).is_checked,
        "the second host is not observed yet"
    );

    schedule.observe_layout(two_hosts.clone());
    let group = on_first_nodes(1).0;
    let page = GroupScan { range: ScanRange::Confined, after: None, number: 0 };

    // The first search finds a group with all replicas on one host. The test leaves it out of the
    // repair backlog, so another search is due at once.
    schedule.note(&group, &assess(&group, &on_hosts(&[1, 1, 1, 2])));
    schedule.read(&page, None, HOUR);
    assert!(!schedule.spread(&two_hosts, &backlog).is_checked && schedule.hurry_confined(&backlog));

    // The second search finds nothing.
    schedule.read(&page, None, HOUR);
    assert!(schedule.spread(&two_hosts, &backlog).is_checked && !schedule.hurry_confined(&backlog));
}
