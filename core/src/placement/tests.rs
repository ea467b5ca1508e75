use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const GIB: u64 = 1 << 30;

fn candidate(node: u64, available_gib: u64) -> PlacementCandidate {
    PlacementCandidate {
        domains: Default::default(),
        node: NodeId(node),
        available_bytes: available_gib * GIB,
        writes: 0,
        fresh: true,
        slow: false,
    }
}

/// Chooses `needed` to `wanted` nodes in a cluster with one host.
fn choose(
    candidates: &[PlacementCandidate],
    wanted: usize,
    needed: usize,
    excluded: &[NodeId],
    seed: u64,
) -> Result<Vec<NodeId>, Refusal> {
    let quorum = WriteQuorum::anywhere(needed.try_into().unwrap());
    super::choose(
        candidates,
        PlacementGoal { replication: wanted.try_into().unwrap(), quorum, hosts: 1 },
        excluded,
        seed,
    )
}

/// Returns how often each node is chosen in `rounds` choices.
fn tally(candidates: &[PlacementCandidate], wanted: usize, rounds: u64) -> BTreeMap<u64, u64> {
    let mut tally = BTreeMap::new();
    for seed in 0..rounds {
        for node in choose(candidates, wanted, 1, &[], seed).unwrap() {
            *tally.entry(node.0).or_default() += 1;
        }
    }
    tally
}

fn assert_about(actual: u64, expected: u64) {
    assert!(actual.abs_diff(expected) * 10 <= expected, "{actual} is not about {expected}");
}

#[test]
fn equal_nodes_are_chosen_equally_often() {
    let candidates: Vec<_> = (1..=6).map(|node| candidate(node, 100)).collect();
    let tally = tally(&candidates, 3, 10_000);
    assert_eq!(tally.len(), 6);
    tally.values().for_each(|count| assert_about(*count, 5_000));
    let firsts = (0..6_000).filter(|seed| choose(&candidates, 3, 2, &[], *seed).unwrap()[0] == NodeId(4));
    assert_about(firsts.count() as u64, 1_000);
}

#[test]
fn nodes_with_free_space_and_few_writes_are_chosen_more_often() {
    let busy = PlacementCandidate { writes: 3, ..candidate(3, 400) };
    let tally = tally(&[candidate(1, 100), candidate(2, 300), busy], 1, 10_000);
    assert_about(tally[&1], 2_000);
    assert_about(tally[&2], 6_000);
    assert_about(tally[&3], 2_000);
}

#[test]
fn a_node_without_a_recent_heartbeat_is_chosen_only_if_others_are_too_few() {
    let unknown = |node| PlacementCandidate { available_bytes: 0, fresh: false, ..candidate(node, 0) };
    let candidates = [unknown(1), candidate(2, 1), unknown(3), candidate(4, 1)];
    for seed in 0..100 {
        let chosen = choose(&candidates, 3, 2, &[], seed).unwrap();
        assert!(chosen[..2].contains(&NodeId(2)) && chosen[..2].contains(&NodeId(4)) && chosen.len() == 3);
        assert!(choose(&candidates, 2, 2, &[], seed).unwrap().iter().all(|node| [2, 4].contains(&node.0)));
    }
}

#[test]
fn an_excluded_node_is_taken_only_for_the_quorum() {
    let candidates: Vec<_> = (1..=3).map(|node| candidate(node, 10)).collect();
    for seed in 0..100 {
        let chosen = choose(&candidates, 3, 2, &[NodeId(1)], seed).unwrap();
        assert!(chosen.len() == 2 && !chosen.contains(&NodeId(1)), "two are enough: {chosen:?}");
        let chosen = choose(&candidates, 3, 2, &[NodeId(1), NodeId(2)], seed).unwrap();
        assert!(chosen.len() == 2 && chosen[0] == NodeId(3), "the others come first: {chosen:?}");
    }
}

#[test]
fn too_few_candidates_are_refused() {
    assert_eq!(choose(&[candidate(1, 1)], 3, 2, &[], 0), Err(Refusal::TooFewNodes { needed: 2, available: 1 }));
    assert_eq!(choose(&[], 0, 0, &[], 0), Ok(vec![]));
}

#[test]
fn a_placement_spans_the_hosts_of_the_quorum_or_is_refused() {
    let on_host = |node: u64| PlacementCandidate { domains: Domains([0, 0, node.div_ceil(2)]), ..candidate(node, 9) };
    let all = [1, 2, 3, 4].map(on_host);
    let hosts = |candidates: &[PlacementCandidate], hosts: usize, excluded: &[u64], seed| {
        let goal = PlacementGoal { replication: 3, quorum: WriteQuorum::within(3, [1, 1, hosts]), hosts };
        let excluded: Vec<_> = excluded.iter().copied().map(NodeId).collect();
        let chosen = super::choose(candidates, goal, &excluded, seed)?;
        Ok((chosen.len(), chosen.iter().map(|node| node.0.div_ceil(2)).collect::<BTreeSet<_>>().len()))
    };
    for seed in 0..100 {
        assert_eq!(hosts(&all, 2, &[], seed), Ok((3, 2)));
        assert_eq!(hosts(&all, 2, &[3, 4], seed), Ok((3, 2)), "the quorum needs an excluded node");
        assert_eq!(hosts(&all, 3, &[], seed), Ok((2, 2)), "the third copy waits for the third host");
        assert!(matches!(hosts(&all[..2], 3, &[], seed), Err(Refusal::TooFewDomains(_))));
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
        let place = |(node, (zone, rack, host, fresh)): (u64, (u64, u64, u64, bool))| {
            let domains = Domains([zone, zone * 2 + rack, zone * 4 + rack * 2 + host]);
            PlacementCandidate { domains, fresh, ..candidate(node, 9) }
        };
        let candidates: Vec<_> = (0..).zip(places).map(place).collect();
        let goal = PlacementGoal { replication, quorum: WriteQuorum::within(replication, [3, 6, 12]), hosts: 12 };
        let excluded: Vec<_> = excluded.into_iter().map(NodeId).collect();
        let chosen = super::choose(&candidates, goal, &excluded, seed);
        prop_assert_eq!(chosen.is_ok(), goal.quorum.is_met(&domains(&candidates)));
        if let Ok(chosen) = chosen {
            let taken: Vec<_> = candidates.iter().filter(|it| chosen.contains(&it.node)).map(|it| it.domains).collect();
            prop_assert!(goal.quorum.is_met(&taken) && taken.len() <= replication.into());
        }
    }

    #[test]
    fn a_choice_is_distinct_sufficient_and_a_function_of_its_seed(
        nodes in prop::collection::btree_map(0_u64..20, (any::<u64>(), any::<u32>(), any::<bool>()), 0..20),
        excluded in prop::collection::vec(0_u64..20, 0..10),
        wanted in 0_usize..9,
        needed in 0_usize..6,
        seed: u64,
    ) {
        let candidates: Vec<_> = nodes
            .iter()
            .map(|(node, (available_bytes, writes, fresh))| PlacementCandidate { domains: Default::default(),
                node: NodeId(*node),
                available_bytes: *available_bytes,
                writes: *writes,
                fresh: *fresh,
                slow: node % 3 == 0,
            })
            .collect();
        let excluded: Vec<_> = excluded.into_iter().map(NodeId).collect();
        let all: BTreeSet<_> = candidates.iter().map(|candidate| candidate.node).collect();
        let chosen = choose(&candidates, wanted, needed, &excluded, seed);
        prop_assert_eq!(&chosen, &choose(&candidates, wanted, needed, &excluded, seed));
        match chosen {
            Ok(chosen) => {
                let set: BTreeSet<_> = chosen.iter().copied().collect();
                prop_assert_eq!(set.len(), chosen.len());
                prop_assert!(set.is_subset(&all));
                prop_assert!(chosen.len() >= needed && chosen.len() <= wanted.max(needed));
                let welcome = all.iter().filter(|node| !excluded.contains(node)).count();
                let avoided = chosen.iter().filter(|node| excluded.contains(node)).count();
                prop_assert_eq!(avoided, needed.saturating_sub(welcome));
            }
            Err(_) => prop_assert!(all.len() < needed),
        }
    }
}

#[test]
fn a_slow_node_is_chosen_less_often_but_still_sometimes() {
    let slow = PlacementCandidate { slow: true, ..candidate(1, 400) };
    let all = [slow, candidate(2, 400), candidate(3, 400), candidate(4, 400)];
    let first = |node: u64| (0..4000).filter(|seed| choose(&all, 1, 1, &[], *seed).unwrap() == [NodeId(node)]).count();
    let (slow, quick) = (first(1), first(2));
    assert!((100..250).contains(&slow), "a fortieth of the odds is its share: {slow} of 4000");
    assert!(quick > 5 * slow, "{quick}");
}

#[test]
fn small_chunks_share_a_primary_for_a_short_time_and_healthy_nodes_take_turns() {
    let slow = PlacementCandidate { slow: true, ..candidate(4, 100) };
    let silent = PlacementCandidate { fresh: false, ..candidate(5, 100) };
    let candidates = [candidate(1, 100), candidate(2, 100), candidate(3, 100), slow, silent];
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
    primaries.into_iter().for_each(|count| assert_about(count, 1000));
}
