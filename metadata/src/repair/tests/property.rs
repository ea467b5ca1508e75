//! Properties of the planner for random clusters.

use super::*;
use dfs_core::limit::{REPAIR_BYTES_PER_NODE_MAX, REPAIR_COPIES_MAX, REPAIR_COPIES_PER_NODE_MAX};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

const NODES: u64 = 6;

/// Generates a storage node, which is usually alive and has free space.
fn node() -> impl Strategy<Value = NodeFacts> {
    let health = prop_oneof![
        6 => Just(Health::Alive), 1 => Just(Health::Unknown), 1 => Just(Health::Suspect), 2 => Just(Health::Dead)
    ];
    let free_space = prop_oneof![3 => Just(1_u64 << 40), 1 => 0_u64..200 << 20];
    (health, free_space, 0_u32..4, prop::bool::weighted(0.9)).prop_map(
        |(health, available_bytes, writes, takes_chunks)| NodeFacts {
            health,
            available_bytes,
            writes,
            takes_chunks,
            ..alive()
        },
    )
}

/// Generates the replicas of one chunk. One of them may be on an unknown node.
fn copies_of_one() -> impl Strategy<Value = Vec<CopyFacts>> {
    let holders = prop::sample::subsequence((1..=NODES + 1).collect::<Vec<_>>(), 0..=4);
    (holders, vec((prop::bool::weighted(0.9), prop::bool::weighted(0.3)), 4)).prop_map(
        // Each replica has two flags: whether it is in the node's current store (`counts`), and
        // whether it is verified.
        |(holders, flags)| {
            let replica = |(node, (counts, verified))| CopyFacts {
                counts,
                verified: verified && counts,
                ..on(node)
            };
            holders.into_iter().zip(flags).map(replica).collect()
        },
    )
}

/// Generates groups, each with the time at which it began to need repair.
fn groups() -> impl Strategy<Value = Vec<(GroupFacts, Duration)>> {
    let purpose = prop_oneof![
        8 => Just(FileStatus::Visible),
        1 => Just(FileStatus::Gone),
        1 => Just(FileStatus::Removed),
        1 => (0_u64..4_000_000).prop_map(|at| FileStatus::Upload { progress: ClusterTime(at) }),
    ];
    let fields = (purpose, vec(copies_of_one(), 1..16), prop::bool::weighted(0.8), 1_u8..5);

    vec(fields, 1..12).prop_map(|all_fields| {
        let mut groups = Vec::new();
        for (blob, (purpose, chunks, is_old, replication)) in (1..).zip(all_fields) {
            let chunks =
                (0..).zip(&chunks).map(|(index, copies)| chunk(blob, index, copies)).collect();
            let (facts, _) = group(blob, chunks);
            let since = if is_old { Duration::ZERO } else { HOUR };
            groups.push((GroupFacts { purpose, replication, ..facts }, since));
        }
        groups
    })
}

/// The chunks that one node sends, receives or verifies.
#[derive(Default)]
struct ChunkLoad {
    chunks: usize,
    bytes: u64,
}

impl ChunkLoad {
    fn add(&mut self, chunk: &ChunkFacts) {
        self.chunks += 1;
        self.bytes += u64::from(chunk.length);
    }

    /// Returns true if the load fits a node's limits. A single chunk may exceed the byte limit.
    fn is_within_limits(&self) -> bool {
        self.chunks <= REPAIR_COPIES_PER_NODE_MAX
            && (self.chunks <= 1 || self.bytes <= REPAIR_BYTES_PER_NODE_MAX)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_plan_is_sound(facts in vec(node(), NODES as usize), groups in groups(), rounds in 1_usize..4) {
        let nodes = nodes(&facts);
        let mut leases = OrderLeases::default();
        let mut planned_copies = BTreeSet::new();
        let find_chunk = |id: ChunkId| {
            let chunks = groups.iter().flat_map(|(group, _)| group.chunks.iter().map(move |chunk| (group, chunk)));
            chunks.clone().find(|(_, chunk)| chunk.chunk == id).unwrap()
        };
        let is_alive = |node: NodeId| nodes[&node].health == Health::Alive;

        // Plan several rounds without finishing any order, and check each order.
        let mut source_loads = BTreeMap::<NodeId, ChunkLoad>::new();
        let mut target_loads = BTreeMap::<NodeId, ChunkLoad>::new();
        for _ in 0..rounds {
            let plan = plan_for(&groups, &nodes, &mut leases);
            let mut previous_live = 0;
            for PlannedCopy { source, chunk: id, order: copy } in copies(&plan) {
                let (group, chunk) = find_chunk(id);
                let source = chunk.copies.iter().find(|replica| replica.node == source).unwrap();
                prop_assert!(source.counts && is_alive(source.node), "a source has a copy and answers");
                prop_assert!(is_alive(copy.target) && nodes[&copy.target].takes_chunks, "a target answers and takes");
                prop_assert_eq!(copy.incarnation, nodes[&copy.target].incarnation);
                let has_replica = chunk.copies.iter().any(|replica| replica.node == copy.target && replica.counts);
                prop_assert!(!has_replica, "it has none yet");
                prop_assert!(planned_copies.insert((id, copy.target)), "nothing is planned twice");
                prop_assert!(group.purpose != FileStatus::Gone);

                let live = chunk.live(&nodes);
                prop_assert!(live >= previous_live, "those with fewest copies first");
                previous_live = live;

                if let Some(replaced) = copy.replaces {
                    let lost = chunk.copies.iter().find(|replica| replica.node == replaced).unwrap();
                    prop_assert!(!lost.is_live(&nodes), "only what is lost is replaced");
                }

                source_loads.entry(source.node).or_default().add(chunk);
                target_loads.entry(copy.target).or_default().add(chunk);
            }

            for (node, id) in verifies(&plan) {
                let (_, chunk) = find_chunk(id);
                prop_assert!(is_alive(NodeId(node)));
                let is_unverified = |replica: &CopyFacts| replica.counts && !replica.verified;
                prop_assert!(chunk.copies.iter().any(|replica| replica.node == NodeId(node) && is_unverified(replica)));
            }
        }

        // Neither the cluster nor any node is overloaded.
        prop_assert!(leases.copies() <= REPAIR_COPIES_MAX);
        prop_assert!(source_loads.values().all(ChunkLoad::is_within_limits));
        for node in nodes.keys() {
            let workload = leases.busy(*node);
            let verify_load = ChunkLoad { chunks: workload.verifies, bytes: workload.verified_bytes };
            prop_assert!(verify_load.is_within_limits());
        }
        for (node, load) in target_loads {
            prop_assert!(load.is_within_limits() && load.bytes <= nodes[&node].available_bytes);
        }

        // No chunk gets too many replicas, and every chunk that still needs repair has a reason to
        // wait.
        let last_plan = plan_for(&groups, &nodes, &mut leases);
        for (group, _) in &groups {
            for chunk in &group.chunks {
                let planned = planned_copies.iter().filter(|(id, _)| *id == chunk.chunk).count();
                let planned = u32::try_from(planned).unwrap();
                let live = chunk.live(&nodes);
                prop_assert!(planned == 0 || live + planned <= u32::from(group.replication));

                let is_waiting = last_plan.held_back.iter().any(|entry| entry.chunk == chunk.chunk);
                let is_eligible = match group.purpose {
                    FileStatus::Gone => false,
                    FileStatus::Removed => live > 0,
                    FileStatus::Visible | FileStatus::Upload { .. } => true,
                };
                let needs_repair = live < u32::from(group.replication) && is_eligible;
                prop_assert_eq!(is_waiting, needs_repair);
                prop_assert!(!needs_repair || assess(group, &nodes).is_needy());
            }
        }
    }

    #[test]
    fn ended_orders_leave_no_workload_behind(
        facts in vec(node(), NODES as usize),
        groups in groups(),
        results in vec(prop::option::of(prop::bool::ANY), 64),
    ) {
        let nodes = nodes(&facts);
        let mut leases = OrderLeases::default();
        let plan = plan_for(&groups, &nodes, &mut leases);

        // Each order succeeds, fails, or gets no receipt.
        for ((node, task), result) in plan.orders.iter().zip(results.into_iter().cycle()) {
            let outcome = match result {
                Some(true) => OrderOutcome::Done { read_back: Digest::of(b"") },
                Some(false) => OrderOutcome::TargetFailed,
                None => continue,
            };
            leases.settle(*node, &receipt(task, outcome), HOUR);
        }

        // Release the leases of finished orders, and then let all the others time out.
        let unsettled = leases.copies();
        prop_assert!(leases.begin_round());
        prop_assert!(leases.copies() <= unsettled);

        leases.expire(&nodes, HOUR * 2);
        prop_assert_eq!((leases.copies(), leases.verifies()), (0, 0));
        for node in nodes.keys() {
            prop_assert_eq!(leases.busy(*node), Default::default());
        }
    }
}
