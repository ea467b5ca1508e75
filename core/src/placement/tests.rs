//! Choosing the storage nodes for a group of chunks.

use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const GIB: u64 = 1 << 30;

/// Returns a healthy, idle node with this much free space.
fn candidate(node: u64, available_gib: u64) -> PlacementCandidate {
    PlacementCandidate {
        class: None,
        chunk_bytes: 0,
        domains: Default::default(),
        node: NodeId(node),
        available_bytes: available_gib * GIB,
        writes: 0,
        fresh: true,
        slow: false,
    }
}

/// Chooses up to `replication` nodes, and at least `quorum_size`, in a cluster with one host.
fn choose(
    candidates: &[PlacementCandidate],
    replication: usize,
    quorum_size: usize,
    excluded: &[NodeId],
    seed: u64,
) -> Result<Vec<NodeId>, NoQuorum> {
    let quorum = WriteQuorum::anywhere(quorum_size.try_into().unwrap());
    let goal = PlacementGoal {
        class: Default::default(),
        replication: replication.try_into().unwrap(),
        quorum,
        hosts: 1,
    };
    super::choose(candidates, goal, excluded, seed)
}

/// Returns how often each node is chosen in `rounds` choices.
fn tally(candidates: &[PlacementCandidate], replication: usize, rounds: u64) -> BTreeMap<u64, u64> {
    let mut tally = BTreeMap::new();
    for seed in 0..rounds {
        for node in choose(candidates, replication, 1, &[], seed).unwrap() {
            *tally.entry(node.0).or_default() += 1;
        }
    }
    tally
}

/// Asserts that `actual` is within 10% of `expected`.
fn assert_about(actual: u64, expected: u64) {
    assert!(actual.abs_diff(expected) * 10 <= expected, "{actual} is not about {expected}");
}

#[test]
fn a_much_fuller_one_of_two_hosts_gets_only_one_of_three_replicas() {
    let replicas_on_second_host = |available_gib| {
        let candidates =
            [(1, 100), (2, 100), (3, available_gib), (4, available_gib)].map(|(node, gib)| {
                PlacementCandidate { domains: Domains([0, 0, node / 3]), ..candidate(node, gib) }
            });
        let tally = tally(&candidates, 3, 1_000);
        tally[&3] + tally[&4]
    };

    assert_eq!(replicas_on_second_host(50), 1_000);
    assert_about(replicas_on_second_host(100), 1_500);
}

#[test]
fn equal_nodes_are_chosen_equally_often() {
    let candidates: Vec<_> = (1..=6).map(|node| candidate(node, 100)).collect();
    // Each of 10,000 placements takes three of the six nodes.
    let tally = tally(&candidates, 3, 10_000);
    assert_eq!(tally.len(), 6);
    for count in tally.values() {
        assert_about(*count, 5_000);
    }

    // A node also comes first in a sixth of the placements.
    let firsts =
        (0..6_000).filter(|seed| choose(&candidates, 3, 2, &[], *seed).unwrap()[0] == NodeId(4));
    assert_about(firsts.count() as u64, 1_000);
}

#[test]
fn nodes_with_free_space_and_few_writes_are_chosen_more_often() {
    let busy = PlacementCandidate { writes: 3, ..candidate(3, 400) };
    let tally = tally(&[candidate(1, 100), candidate(2, 300), busy], 1, 10_000);

    // The weights are 100, 300, and 400 / (1 + 3 writes).
    assert_about(tally[&1], 2_000);
    assert_about(tally[&2], 6_000);
    assert_about(tally[&3], 2_000);
}

#[test]
fn a_node_without_a_recent_heartbeat_is_chosen_only_if_others_are_too_few() {
    let unknown =
        |node| PlacementCandidate { available_bytes: 0, fresh: false, ..candidate(node, 0) };
    let candidates = [unknown(1), candidate(2, 1), unknown(3), candidate(4, 1)];

    for seed in 0..100 {
        // Three replicas need one of the silent nodes, which comes last. Two replicas need none.
        let nodes = choose(&candidates, 3, 2, &[], seed).unwrap();
        assert!(
            nodes[..2].contains(&NodeId(2)) && nodes[..2].contains(&NodeId(4)) && nodes.len() == 3
        );
        assert!(
            choose(&candidates, 2, 2, &[], seed)
                .unwrap()
                .iter()
                .all(|node| [2, 4].contains(&node.0))
        );
    }
}

#[test]
fn an_excluded_node_is_taken_only_for_the_quorum() {
    let candidates: Vec<_> = (1..=3).map(|node| candidate(node, 10)).collect();
    let replication = 3;
    let quorum_size = 2;
    for seed in 0..100 {
        let nodes = choose(&candidates, replication, quorum_size, &[NodeId(1)], seed).unwrap();
        assert!(nodes.len() == 2 && !nodes.contains(&NodeId(1)), "two are enough: {nodes:?}");

        let nodes =
            choose(&candidates, replication, quorum_size, &[NodeId(1), NodeId(2)], seed).unwrap();
        assert!(nodes.len() == 2 && nodes[0] == NodeId(3), "the others come first: {nodes:?}");
    }
}

#[test]
fn too_few_candidates_are_refused() {
    // `choose` takes the candidates, the replica count, the quorum size, the excluded nodes and a
    // seed.
    assert_eq!(
        choose(&[candidate(1, 1)], 3, 2, &[], 0),
        Err(NoQuorum::TooFewNodes { needed: 2, available: 1 })
    );
    assert_eq!(choose(&[], 0, 0, &[], 0), Ok(vec![]));
}

#[test]
fn a_placement_spans_the_hosts_of_the_quorum_or_is_refused() {
    // Nodes 1 and 2 share one host, and nodes 3 and 4 another.
    let on_host = |node: u64| PlacementCandidate {
        domains: Domains([0, 0, node.div_ceil(2)]),
        ..candidate(node, 9)
    };
    let all_nodes = [1, 2, 3, 4].map(on_host);

    // Places three replicas in a cluster of `hosts` hosts. Returns the number of chosen nodes, and
    // the number of their hosts.
    let hosts = |candidates: &[PlacementCandidate], hosts: usize, excluded: &[u64], seed| {
        let goal = PlacementGoal {
            class: Default::default(),
            replication: 3,
            quorum: WriteQuorum::within(3, [1, 1, hosts]),
            hosts,
        };
        let excluded: Vec<_> = excluded.iter().copied().map(NodeId).collect();
        let nodes = super::choose(candidates, goal, &excluded, seed)?;
        Ok((
            nodes.len(),
            nodes.iter().map(|node| node.0.div_ceil(2)).collect::<BTreeSet<_>>().len(),
        ))
    };

    for seed in 0..100 {
        assert_eq!(hosts(&all_nodes, 2, &[], seed), Ok((3, 2)));
        assert_eq!(
            hosts(&all_nodes, 2, &[3, 4], seed),
            Ok((3, 2)),
            "the quorum needs an excluded node"
        );
        assert_eq!(
            hosts(&all_nodes, 3, &[], seed),
            Ok((2, 2)),
            "the third copy waits for the third host"
        );
        assert!(matches!(hosts(&all_nodes[..2], 3, &[], seed), Err(NoQuorum::TooFewDomains(_))));
    }
}

proptest! {
    #[test]
    fn a_choice_is_a_write_quorum_whenever_the_candidates_are_one(
        places in prop::collection::vec((0_u64..3, 0_u64..2, 0_u64..2, any::<bool>()), 0..12),
        excluded in prop::collection::vec(0_u64..12, 0..8),
        replication in 1_u8..9,
        seed: u64,
    ) {
        let mut candidates = Vec::new();
        for (node, (zone, rack, host, fresh)) in (0..).zip(places) {
            // Number the racks and hosts uniquely: there are 3 zones, 6 racks and 12 hosts.
            let domains = Domains([zone, zone * 2 + rack, zone * 4 + rack * 2 + host]);
            candidates.push(PlacementCandidate { domains, fresh, ..candidate(node, 9) });
        }
        let goal = PlacementGoal { class: Default::default(), replication, quorum: WriteQuorum::within(replication, [3, 6, 12]), hosts: 12 };
        let excluded: Vec<_> = excluded.into_iter().map(NodeId).collect();

        let choice = super::choose(&candidates, goal, &excluded, seed);
        prop_assert_eq!(choice.is_ok(), goal.quorum.is_met(&domains(&candidates)));
        if let Ok(nodes) = choice {
            let placement = candidates.iter().filter(|candidate| nodes.contains(&candidate.node));
            let used_domains: Vec<_> = placement.map(|candidate| candidate.domains).collect();
            prop_assert!(goal.quorum.is_met(&used_domains) && used_domains.len() <= replication.into());
        }
    }

    #[test]
    fn a_choice_is_distinct_sufficient_and_a_function_of_its_seed(
        nodes in prop::collection::btree_map(0_u64..20, (any::<u64>(), any::<u32>(), any::<bool>()), 0..20),
        excluded in prop::collection::vec(0_u64..20, 0..10),
        replication in 0_usize..9,
        quorum_size in 0_usize..6,
        seed: u64,
    ) {
        let candidates: Vec<_> = nodes
            .iter()
            .map(|(node, (available_bytes, writes, fresh))| PlacementCandidate { class: None, chunk_bytes: 0,
                domains: Default::default(),
                node: NodeId(*node),
                available_bytes: *available_bytes,
                writes: *writes,
                fresh: *fresh,
                slow: node % 3 == 0,
            })
            .collect();
        let excluded: Vec<_> = excluded.into_iter().map(NodeId).collect();
        let all_nodes: BTreeSet<_> = candidates.iter().map(|candidate| candidate.node).collect();

        let choice = choose(&candidates, replication, quorum_size, &excluded, seed);
        prop_assert_eq!(&choice, &choose(&candidates, replication, quorum_size, &excluded, seed));
        match choice {
            Ok(choice) => {
                let distinct_nodes: BTreeSet<_> = choice.iter().copied().collect();
                prop_assert_eq!(distinct_nodes.len(), choice.len());
                prop_assert!(distinct_nodes.is_subset(&all_nodes));
                prop_assert!(choice.len() >= quorum_size && choice.len() <= replication.max(quorum_size));

                // Excluded nodes are chosen only to complete the quorum.
                let allowed_count = all_nodes.iter().filter(|node| !excluded.contains(node)).count();
                let excluded_count = choice.iter().filter(|node| excluded.contains(node)).count();
                prop_assert_eq!(excluded_count, quorum_size.saturating_sub(allowed_count));
            }
            Err(_) => prop_assert!(all_nodes.len() < quorum_size),
        }
    }
}

#[test]
fn a_slow_node_is_chosen_less_often_but_still_sometimes() {
    let slow = PlacementCandidate { slow: true, ..candidate(1, 400) };
    let candidates = [slow, candidate(2, 400), candidate(3, 400), candidate(4, 400)];
    let times_chosen = |node: u64| {
        (0..4000)
            .filter(|seed| choose(&candidates, 1, 1, &[], *seed).unwrap() == [NodeId(node)])
            .count()
    };

    let slow = times_chosen(1);
    let quick = times_chosen(2);
    assert!((100..250).contains(&slow), "a fortieth of the odds is its share: {slow} of 4000");
    assert!(quick > 5 * slow, "{quick}");
}

/// Within one time slice, small chunks get the same primary. Over time, the healthy nodes take
/// equal turns.
#[test]
fn small_chunks_share_a_primary_for_a_short_time_and_healthy_nodes_take_turns() {
    let slow = PlacementCandidate { slow: true, ..candidate(4, 100) };
    let silent = PlacementCandidate { fresh: false, ..candidate(5, 100) };
    let candidates = [candidate(1, 100), candidate(2, 100), candidate(3, 100), slow, silent];
    // Returns the nodes in their order at the time `now`, with the primary first.
    let order = |nodes: [u64; 5], now| {
        let mut nodes = nodes.map(NodeId);
        share_primary(&mut nodes, &candidates, ClusterTime(now));
        nodes.map(|node| node.0)
    };

    let mut primaries = [0; 3];
    for start in (0..3000).map(|turn| turn * PRIMARY_TURN_MS) {
        let first = order([1, 2, 3, 4, 5], start);
        assert_eq!(order([5, 4, 3, 2, 1], start + PRIMARY_TURN_MS - 1), first);
        assert_eq!(first[3..], [4, 5]);
        primaries[first[0] as usize - 1] += 1;
    }

    for count in primaries {
        assert_about(count, 1000);
    }
}

/// Returns a disk of 100 GiB on `host`, of which `free_percent` are free.
fn disk(node: u64, host: u64, class: DiskClass, free_percent: u64) -> PlacementCandidate {
    PlacementCandidate {
        domains: Domains([0, 0, host]),
        class: Some(class),
        chunk_bytes: (100 - free_percent) * GIB,
        ..candidate(node, free_percent)
    }
}

/// Places a chunk of `class` on these disks, and returns their ids in the order of the placement.
fn place(disks: &[PlacementCandidate], replication: u8, class: DiskClass, seed: u64) -> Vec<u64> {
    let hosts = DomainKind::Host.count(&domains(disks));
    let quorum = WriteQuorum::within(replication, [1, 1, hosts]);
    let goal = PlacementGoal { replication, quorum, hosts, class };
    super::choose(disks, goal, &[], seed).unwrap().iter().map(|node| node.0).collect()
}

#[test]
fn a_full_class_spills_and_the_reserve_of_an_ssd_is_used_last() {
    use DiskClass::{Hdd, Ssd};

    // Node 1 is an SSD, and node 2 an HDD. The numbers are their free percentages.
    for (class, ssd, hdd, expected) in
        [(Ssd, 3, 90, 1), (Ssd, 1, 90, 2), (Hdd, 90, 3, 2), (Hdd, 21, 1, 1), (Hdd, 19, 1, 2)]
    {
        let disks = [disk(1, 1, Ssd, ssd), disk(2, 1, Hdd, hdd)];
        for seed in 0..20 {
            assert_eq!(place(&disks, 1, class, seed), [expected], "{class}, {ssd}, {hdd}");
        }
    }

    assert_eq!(place(&[disk(1, 1, Ssd, 1)], 1, Hdd, 0), [1], "a class refuses no write");
}

proptest! {
    #[test]
    fn hosts_rank_before_the_class_and_an_ssd_is_the_primary(
        layout in prop::collection::vec((0..5_u64, any::<bool>()), 3..12),
        wants_ssd: bool,
        seed: u64,
    ) {
        let class_of = |is_ssd| if is_ssd { DiskClass::Ssd } else { DiskClass::Hdd };
        let class = class_of(wants_ssd);
        let disks: Vec<_> =
            (0..).zip(&layout).map(|(node, (host, is_ssd))| disk(node, *host, class_of(*is_ssd), 50)).collect();
        let hosts_with = |disks: &[PlacementCandidate], class: Option<DiskClass>| {
            let disks = disks.iter().filter(|disk| class.is_none() || disk.class == class);
            DomainKind::Host.count(&disks.map(|disk| disk.domains).collect::<Vec<_>>()).min(3)
        };

        let chosen: Vec<_> = place(&disks, 3, class, seed).iter().map(|node| disks[*node as usize]).collect();

        prop_assert_eq!(chosen.len(), 3);
        prop_assert_eq!(hosts_with(&chosen, None), hosts_with(&disks, None));
        prop_assert_eq!(hosts_with(&chosen, Some(class)), hosts_with(&disks, Some(class)));
        prop_assert!(chosen.is_sorted_by_key(|disk| disk.class));
    }
}
