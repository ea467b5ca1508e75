//! The balancer terminates, spreads replicas over failure domains, and never loses a replica.

use super::*;
use crate::repair::disk_errors::DiskErrors;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::time::WallTime;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// Returns one node for each entry of `zones`, in that zone and on its own host.
fn in_zones(zones: &[u64]) -> KnownNodes {
    let node = |(host, zone): (u64, &u64)| {
        (NodeId(host), NodeFacts { domains: Domains([*zone, *zone, host]), ..alive() })
    };
    (1..).zip(zones).map(node).collect()
}

/// Lets the balancer read one page of the blobs 1, 2, and so on. Returns `None` if it wants none.
pub(super) fn search(
    balancer: &mut Balancer,
    groups: &[GroupFacts],
    view: &ClusterView<'_>,
    leases: &mut OrderLeases,
) -> Option<Vec<(NodeId, OrderTask)>> {
    balancer.update_search(view);
    balancer.note(BlobNumber(groups.len() as u64 + 1), view.now);

    let range = balancer.next_page()?;
    let groups = groups.iter().filter(|group| range.contains(&group.id())).cloned().collect();
    let page = SearchPage { range, groups, open_blobs: Vec::new(), rows: 1 };
    Some(balancer.plan(&page, view, leases))
}

#[test]
fn a_cluster_that_cannot_be_balanced_is_searched_again_only_after_a_change() {
    // The first zone has one node, which is much fuller than the others.
    let mut nodes = in_zones(&[1, 2, 3, 3]);
    nodes.entry(NodeId(1)).and_modify(|node| node.chunk_bytes = 1 << 39);
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])]).0];

    let count_pages = |balancer: &mut Balancer, nodes: &KnownNodes, day: u32| {
        let hours = (24 * day..24 * (day + 1)).map(|hour| hour * HOUR);
        let pages = hours.filter_map(|now| {
            let view = ClusterView { nodes, listened: true, now, time: ClusterTime(0) };
            let mut leases = OrderLeases::default();
            balancer.observe(nodes, &ClusterSettings::default(), &leases, now);
            search(balancer, &groups, &view, &mut leases)
        });
        pages.count()
    };

    let mut balancer = Balancer::default();
    assert_eq!(count_pages(&mut balancer, &nodes, 1), 1);

    let mut successor = Balancer::default();
    successor.resume(Some(balancer.checkpoint().record().clone()), HOUR, WallTime(0));
    assert_eq!(count_pages(&mut successor, &nodes, 2), 0);

    nodes.entry(NodeId(1)).and_modify(|node| node.chunk_bytes *= 2);
    assert_eq!(count_pages(&mut successor, &nodes, 3), 1);
}

/// Runs the balancer once per simulated second, and carries out its orders immediately.
///
/// Returns false if the cluster does not become balanced.
fn balance(groups: &mut [GroupFacts], nodes: &mut KnownNodes) -> bool {
    let settings = ClusterSettings { rebalance_min_mib: 0, ..ClusterSettings::default() };
    let mut balancer = Balancer::default();

    for now in (1..1000).map(Duration::from_secs) {
        // Update the disk usage. Each group has one chunk of 4 MiB.
        for (node, facts) in nodes.iter_mut() {
            let replicas =
                groups.iter().filter(|group| group.chunks[0].is_on(*node)).count() as u64;
            facts.chunk_bytes = replicas * (4 << 20);
            facts.available_bytes = (1 << 40) - facts.chunk_bytes;
        }

        let view = ClusterView { nodes, listened: true, now, time: ClusterTime(0) };
        let mut leases = OrderLeases::default();
        balancer.observe(nodes, &settings, &leases, now);
        let orders = search(&mut balancer, groups, &view, &mut leases).unwrap_or_default();

        // Create and verify the new replicas, and then delete the surplus ones.
        for group in groups.iter_mut() {
            let chunk = &mut group.chunks[0];
            let chunk_orders =
                orders.iter().map(|(_, order)| order.key()).filter(|(id, ..)| *id == chunk.chunk);
            chunk.copies.extend(chunk_orders.map(|(.., copy)| on(copy.unwrap().target.0)));
            for copy in &mut chunk.copies {
                copy.verified = true;
            }
            balancer.choose_surplus(group, &view);
            // `hand_out` returns the replicas that a node must delete.
            group.chunks[0].copies.retain(|copy| balancer.hand_out(copy.node).is_empty());
        }

        if balancer.summary().state == BalanceState::Balanced {
            return true;
        }
    }
    false
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn moves_end_with_spread_copies_and_balanced_zones(zones in prop::collection::vec(0..4_u64, 4..9)) {
        let mut nodes = in_zones(&zones);
        // All 40 chunks start with replicas on nodes 1, 2 and 3.
        // `group` also returns a time, which the balancer does not need.
        let blob = |blob| group(blob, vec![chunk(blob, 0, &[on(1), on(2), on(3)])]).0;
        let mut groups: Vec<GroupFacts> = (1..=40).map(blob).collect();

        prop_assert!(balance(&mut groups, &mut nodes));

        // Each chunk has three replicas, in as many zones as possible.
        for copies in groups.iter().map(|group| &group.chunks[0].copies) {
            let used_zones: BTreeSet<u64> = copies.iter().map(|copy| nodes[&copy.node].domains.0[0]).collect();
            prop_assert_eq!((copies.len(), used_zones.len()), (3, BTreeSet::from_iter(&zones).len().min(3)));
        }

        // Nodes in the same zone differ by at most 10% plus two chunks.
        for (a, b) in nodes.values().flat_map(|a| nodes.values().map(move |b| (a, b))) {
            let is_near = a.chunk_bytes / 10 * 9 <= b.chunk_bytes + (8 << 20);
            prop_assert!(is_near || a.domains.0[0] != b.domains.0[0], "{a:?} {b:?}");
        }
    }
}

/// Runs the balancer's first second after empty disks join twelve disks that store 1 TiB each.
///
/// Returns the MiB that start to move, and the estimate of the remaining work.
fn first_second(new_disks: u64) -> (u64, Option<BalanceLeft>) {
    let disk = |node: u64| {
        let chunk_bytes = if node <= 12 { 1 << 40 } else { 0 };
        let facts = NodeFacts { chunk_bytes, available_bytes: (2 << 40) - chunk_bytes, ..alive() };
        (NodeId(node), NodeFacts { domains: Domains([0, 0, node]), ..facts })
    };
    let nodes: KnownNodes = (1..=12 + new_disks).map(disk).collect();
    // Each blob is one chunk, with replicas on three consecutive old disks.
    let blob = |blob: u64| {
        group(blob, vec![chunk(blob, 0, &[0, 1, 2].map(|next| on((blob + next) % 12 + 1)))]).0
    };
    let groups: Vec<GroupFacts> = (1..=200).map(blob).collect();

    let settings = ClusterSettings { rebalance_mib_per_s: 16, ..ClusterSettings::default() };
    let now = Duration::from_secs(1);
    let mut balancer = Balancer::default();
    let mut leases = OrderLeases::default();
    balancer.observe(&nodes, &settings, &leases, now);
    let view = ClusterView { nodes: &nodes, listened: true, now, time: ClusterTime(0) };
    search(&mut balancer, &groups, &view, &mut leases);

    (balancer.summary().bytes >> 20, balancer.left(now))
}

/// Each new disk receives 16 MiB/s, so four new disks rebalance four times as fast as one.
#[test]
fn each_disk_has_its_own_budget_and_the_estimate_follows_it() {
    // `first_second` takes the number of empty disks that join twelve disks with 1 TiB each. It
    // returns the MiB that start to move, and an estimate of the remaining work.
    let (mib_with_one, _) = first_second(1);
    let (mib_with_four, estimate) = first_second(4);
    assert_eq!((mib_with_one, mib_with_four), (16, 64));

    // Each of the four disks gets 768 GiB, 3,072 GiB in all. At 16 MiB/s, that takes 819 minutes.
    assert_eq!(
        estimate.map(|estimate| (estimate.bytes.div_ceil(1 << 30), estimate.time.as_secs() / 60)),
        Some((3072, 819))
    );
}

/// A chunk has four replicas and needs three. Nodes 1 and 2 share a zone, so node 2 deletes its
/// replica, although node 4 is fuller.
#[test]
fn the_last_copy_in_a_zone_is_not_surplus() {
    let mut nodes = in_zones(&[1, 1, 2, 3]);
    nodes.entry(NodeId(4)).and_modify(|fullest| fullest.chunk_bytes = 1 << 30);
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };

    // `deleted` has one count per node. Nothing is deleted until the replicas are verified.
    for (verified, deleted) in [(false, [0, 0, 0, 0]), (true, [0, 1, 0, 0])] {
        let mut balancer = Balancer::default();
        let copies = [1, 2, 3, 4].map(|node| CopyFacts { verified, ..on(node) });
        balancer.choose_surplus(&group(1, vec![chunk(1, 0, &copies)]).0, &view);
        assert_eq!(copies.map(|copy| balancer.hand_out(copy.node).len()), deleted);
    }
}

/// `explain` picks the chunk with the fewest replicas, and says which nodes could take another.
#[test]
fn the_worst_chunk_is_explained() {
    // Node 4 shares a zone with node 1, and node 5 is full.
    let mut nodes = in_zones(&[1, 2, 3, 1, 3]);
    nodes.entry(NodeId(5)).and_modify(|full| full.takes_chunks = false);
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };
    let (group, _) =
        group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)]), chunk(1, 1, &[on(1), on(2)])]);

    let explanation =
        explain(&[group], &view, &OrderLeases::default(), &RepairBacklog::default()).unwrap();
    assert_eq!(
        (explanation.chunk, explanation.waits),
        (chunk_id(1, 1), Some(WaitReason::LeftToPrimary))
    );
    let others = [
        (NodeVerdict::Free, NodeId(3)),
        (NodeVerdict::SameDomain, NodeId(4)),
        (NodeVerdict::NoSpace, NodeId(5)),
    ];
    assert_eq!(explanation.nodes[2..], others);
}

#[test]
fn a_failing_disk_is_drained_alone_and_only_if_there_is_space() {
    // Each report is node 1's total number of disk errors, and the hour at which it arrives.
    let is_drained = |facts: &[NodeFacts], reports: &[(u64, u32)]| {
        let mut errors = DiskErrors::default();
        for (error_count, hours) in reports {
            errors.record(NodeId(1), *error_count, HOUR * *hours);
        }
        errors.node_to_drain(&nodes(facts), &ClusterSettings::default()).is_some()
    };

    let rising_errors = [(0, 0), (60, 1), (120, 2)];
    assert!(is_drained(&[alive(); 4], &rising_errors));
    assert!(!is_drained(&[alive(); 4], &[(0, 0), (60, 1), (120, 30)]), "not within a day");

    // No drain starts if too few nodes would remain, if they lack space, or during another drain.
    assert!(!is_drained(&[alive(); 3], &rising_errors));
    assert!(!is_drained(&[NodeFacts { chunk_bytes: 2 << 40, ..alive() }; 4], &rising_errors));
    assert!(!is_drained(
        &[alive(), alive(), alive(), alive(), NodeFacts { mode: NodeMode::Draining, ..alive() }],
        &rising_errors
    ));
}
