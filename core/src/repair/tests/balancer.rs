//! Moves end, spread the copies, and never lose one.

use super::*;
use crate::disk_errors::DiskErrors;
use crate::settings::ClusterSettings;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn in_zones(zones: &[u64]) -> KnownNodes {
    let node =
        |(host, zone): (u64, &u64)| (NodeId(host), NodeFacts { domains: Domains([*zone, *zone, host]), ..alive() });
    (1..).zip(zones).map(node).collect()
}

/// Makes and deletes copies as the balancer orders, until it stops. Returns false if it does not.
fn balance(groups: &mut [GroupFacts], nodes: &mut KnownNodes) -> bool {
    let settings = ClusterSettings { rebalance_min_mib: 0, ..ClusterSettings::default() };
    let mut balancer = Balancer::default();
    (1..1000).map(Duration::from_secs).any(|now| {
        for (node, facts) in nodes.iter_mut() {
            facts.chunk_bytes = (groups.iter().filter(|group| group.chunks[0].is_on(*node)).count() as u64) << 22;
            facts.available_bytes = (1 << 40) - facts.chunk_bytes;
        }
        let (view, mut leases) =
            (ClusterView { nodes, listened: true, now, time: ClusterTime(0) }, OrderLeases::default());
        balancer.observe(nodes, &settings, &leases, now);
        let orders = balancer.plan((groups, None), &view, &mut leases);
        for group in groups.iter_mut() {
            let chunk = &mut group.chunks[0];
            let made = orders.iter().map(|(_, order)| order.key()).filter(|(id, ..)| *id == chunk.chunk);
            chunk.copies.extend(made.map(|(.., copy)| on(copy.unwrap().target.0)));
            chunk.copies.iter_mut().for_each(|copy| copy.verified = true);
            balancer.choose_surplus(group, &view);
            group.chunks[0].copies.retain(|copy| balancer.hand_out(copy.node).is_empty());
        }
        balancer.summary().state == BalanceState::Balanced
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn moves_end_with_spread_copies_and_balanced_zones(zones in prop::collection::vec(0..4_u64, 4..9)) {
        let mut nodes = in_zones(&zones);
        let blob = |blob| group(blob, vec![chunk(blob, 0, &[on(1), on(2), on(3)])]).0;
        let mut groups: Vec<GroupFacts> = (1..=40).map(blob).collect();
        prop_assert!(balance(&mut groups, &mut nodes));
        for copies in groups.iter().map(|group| &group.chunks[0].copies) {
            let used: BTreeSet<u64> = copies.iter().map(|copy| nodes[&copy.node].domains.0[0]).collect();
            prop_assert_eq!((copies.len(), used.len()), (3, BTreeSet::from_iter(&zones).len().min(3)));
        }
        for (a, b) in nodes.values().flat_map(|a| nodes.values().map(move |b| (a, b))) {
            let is_near = a.chunk_bytes / 10 * 9 <= b.chunk_bytes + (8 << 20);
            prop_assert!(is_near || a.domains.0[0] != b.domains.0[0], "{a:?} {b:?}");
        }
    }
}

/// Returns the MiB that start to move in the first second after `added` empty disks have joined twelve with 1 TiB each, and the estimate.
fn first_second(added: u64) -> (u64, Option<BalanceLeft>) {
    let disk = |node: u64| {
        let chunk_bytes = if node <= 12 { 1 << 40 } else { 0 };
        let facts = NodeFacts { chunk_bytes, available_bytes: (2 << 40) - chunk_bytes, ..alive() };
        (NodeId(node), NodeFacts { domains: Domains([0, 0, node]), ..facts })
    };
    let nodes: KnownNodes = (1..=12 + added).map(disk).collect();
    let blob = |blob: u64| group(blob, vec![chunk(blob, 0, &[0, 1, 2].map(|next| on((blob + next) % 12 + 1)))]).0;
    let groups: Vec<GroupFacts> = (1..=200).map(blob).collect();
    let (settings, now) =
        (ClusterSettings { rebalance_mib_per_s: 16, ..ClusterSettings::default() }, Duration::from_secs(1));
    let (mut balancer, mut leases) = (Balancer::default(), OrderLeases::default());
    balancer.observe(&nodes, &settings, &leases, now);
    balancer.plan(
        (&groups, None),
        &ClusterView { nodes: &nodes, listened: true, now, time: ClusterTime(0) },
        &mut leases,
    );
    (balancer.summary().bytes >> 20, balancer.left(now))
}

#[test]
fn each_disk_has_its_own_budget_and_the_estimate_follows_it() {
    let ((one, _), (four, left)) = (first_second(1), first_second(4));
    assert_eq!((one, four), (16, 64));
    // Each new disk gets 768 GiB at 16 MiB/s.
    assert_eq!(left.map(|left| (left.bytes.div_ceil(1 << 30), left.time.as_secs() / 60)), Some((3072, 819)));
}

#[test]
fn the_last_copy_in_a_zone_is_not_surplus() {
    let mut nodes = in_zones(&[1, 1, 2, 3]);
    nodes.entry(NodeId(4)).and_modify(|fullest| fullest.chunk_bytes = 1 << 30);
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };
    for (verified, deleted) in [(false, [0, 0, 0, 0]), (true, [0, 1, 0, 0])] {
        let (mut balancer, copies) = (Balancer::default(), [1, 2, 3, 4].map(|node| CopyFacts { verified, ..on(node) }));
        balancer.choose_surplus(&group(1, vec![chunk(1, 0, &copies)]).0, &view);
        assert_eq!(copies.map(|copy| balancer.hand_out(copy.node).len()), deleted);
    }
}

#[test]
fn the_worst_chunk_is_explained() {
    let mut nodes = in_zones(&[1, 2, 3, 1, 3]);
    nodes.entry(NodeId(5)).and_modify(|full| full.takes_chunks = false);
    let view = ClusterView { nodes: &nodes, listened: true, now: HOUR, time: ClusterTime(0) };
    let (group, _) = group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)]), chunk(1, 1, &[on(1), on(2)])]);
    let told = explain(&[group], &view, &OrderLeases::default(), &RepairBacklog::default()).unwrap();
    assert_eq!((told.chunk, told.waits), (chunk_id(1, 1), Some(WaitReason::LeftToPrimary)));
    let others =
        [(NodeVerdict::Free, NodeId(3)), (NodeVerdict::SameDomain, NodeId(4)), (NodeVerdict::NoSpace, NodeId(5))];
    assert_eq!(told.nodes[2..], others);
}

#[test]
fn a_failing_disk_is_drained_alone_and_only_if_there_is_space() {
    let drained = |facts: &[NodeFacts], reports: &[(u64, u32)]| {
        let mut errors = DiskErrors::default();
        reports.iter().for_each(|(reported, hours)| errors.record(NodeId(1), *reported, HOUR * *hours));
        errors.node_to_drain(&nodes(facts), &ClusterSettings::default()).is_some()
    };
    let growing = [(0, 0), (60, 1), (120, 2)];
    assert!(drained(&[alive(); 4], &growing));
    assert!(!drained(&[alive(); 4], &[(0, 0), (60, 1), (120, 30)]), "not within a day");
    assert!(!drained(&[alive(); 3], &growing));
    assert!(!drained(&[NodeFacts { chunk_bytes: 2 << 40, ..alive() }; 4], &growing));
    assert!(!drained(
        &[alive(), alive(), alive(), alive(), NodeFacts { mode: NodeMode::Draining, ..alive() }],
        &growing
    ));
}
