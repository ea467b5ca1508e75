//! The planner's orders, their priority, and the reasons why chunks wait.

use super::*;
use dfs_core::limit::{
    PENDING_COPY_LEASE_MS, REPAIR_BYTES_PER_NODE_MAX, REPAIR_COPIES_PER_NODE_MAX,
    REPAIR_VERIFIES_PER_NODE_MIN, UPLOAD_QUIET_MS,
};
use dfs_core::wire::membership::CopyReason;

#[test]
fn a_dead_nodes_copy_is_replaced_on_a_node_without_one() {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive()]);
    let plan = plan_for(
        &[group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])])],
        &nodes,
        &mut OrderLeases::default(),
    );

    let expected = CopyOrder {
        target: NodeId(4),
        incarnation: Incarnation(1),
        drops: 0,
        replaces: Some(NodeId(3)),
        reason: CopyReason::NodeDead,
    };
    assert_eq!(
        copies(&plan),
        [PlannedCopy { source: NodeId(1), chunk: chunk_id(1, 0), order: expected }]
    );
    assert_eq!(plan.held_back, []);
}

#[test]
fn a_suspect_node_causes_no_repair() {
    for health in [Health::Suspect, Health::Unknown, Health::Alive] {
        let nodes = nodes(&[alive(), alive(), with_health(health), alive()]);
        let plan = plan_for(
            &[group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])])],
            &nodes,
            &mut OrderLeases::default(),
        );
        assert_eq!(plan, RepairPlan::default(), "{health:?}");
    }
}

#[test]
fn a_new_leader_plans_nothing_until_it_knows_the_nodes() {
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive()]);
    let groups =
        [group(1, vec![chunk(1, 0, &[CopyFacts { verified: true, ..on(1) }, on(2), on(3)])])];
    // `listened: false`: the leader is too new to tell from heartbeats which nodes are dead.
    let view = ClusterView { nodes: &nodes, listened: false, now: HOUR, time: ClusterTime(1) };

    let plan = plan(&groups, &view, &mut OrderLeases::default());
    assert_eq!((plan.orders.len(), reasons(&plan)), (0, vec![WaitReason::Listening]));
}

#[test]
fn chunks_with_the_fewest_copies_come_first() {
    let dead = with_health(Health::Dead);
    let nodes = nodes(&[alive(), dead, dead, alive(), alive()]);
    let two_live = |blob| chunk(blob, 0, &[on(1), on(2), on(4)]);
    let one_live = |blob| chunk(blob, 0, &[on(1), on(2), on(3)]);
    let groups = [
        group(1, vec![two_live(1)]),
        group(2, vec![one_live(2)]),
        group(3, vec![two_live(3)]),
        group(4, vec![one_live(4)]),
    ];

    // Blobs 2 and 4 each need two copies, so they come before blobs 1 and 3, which need one.
    let plan = plan_for(&groups, &nodes, &mut OrderLeases::default());
    let order: Vec<u64> = copies(&plan).iter().map(|copy| copy.chunk.blob.number.0).collect();
    assert_eq!(order, [2, 2, 4, 4, 1, 3]);
}

#[test]
fn copies_of_a_lost_store_are_replaced_at_once_even_on_the_same_node() {
    // Node 3 has lost its data directory, so its replica no longer counts.
    let lost = CopyFacts { counts: false, ..on(3) };
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2), lost])])];
    let plan = plan_for(&groups, &nodes(&[alive(), alive(), alive()]), &mut OrderLeases::default());

    let copy = copies(&plan)[0].order;
    assert_eq!(
        (copy.target, copy.replaces, copy.reason),
        (NodeId(3), Some(NodeId(3)), CopyReason::StoreLost)
    );
}

#[test]
fn each_lost_copy_is_replaced_once_and_those_of_dead_nodes_first() {
    let dead = with_health(Health::Dead);
    let nodes = nodes(&[alive(), dead, alive(), alive(), alive()]);
    // Node 2 is dead. Node 3 is alive, but has lost its replica.
    let lost = CopyFacts { counts: false, ..on(3) };
    let plan = plan_for(
        &[group(1, vec![chunk(1, 0, &[on(1), lost, on(2)])])],
        &nodes,
        &mut OrderLeases::default(),
    );

    let replaced_nodes: Vec<_> = copies(&plan).iter().map(|copy| copy.order.replaces).collect();
    assert_eq!(replaced_nodes, [Some(NodeId(2)), Some(NodeId(3))]);
}

/// Repair gives an upload's primary node time to forward a missing replica, and then takes over.
#[test]
fn pending_copies_are_left_to_their_primary_for_a_while() {
    let nodes = nodes(&[alive(), alive(), alive()]);
    let (facts, _) = group(1, vec![chunk(1, 0, &[on(1), on(2)])]);
    let lease = Duration::from_millis(PENDING_COPY_LEASE_MS);

    // Each group is paired with the time at which it began to need repair. It is now `HOUR`.
    let young = [(facts.clone(), HOUR.checked_sub(lease / 2).unwrap())];
    assert_eq!(
        reasons(&plan_for(&young, &nodes, &mut OrderLeases::default())),
        [WaitReason::LeftToPrimary]
    );

    let old = [(facts, HOUR.checked_sub(lease).unwrap())];
    let plan = plan_for(&old, &nodes, &mut OrderLeases::default());
    let copy = copies(&plan)[0].order;
    assert_eq!((copy.target, copy.replaces, copy.reason), (NodeId(3), None, CopyReason::TooFew));
}

#[test]
fn an_upload_in_progress_is_repaired_only_if_it_loses_copies() {
    let draining = NodeFacts { mode: NodeMode::Draining, ..alive() };
    let nodes = nodes(&[alive(), alive(), with_health(Health::Dead), alive(), draining]);

    // An active upload is repaired if a replica is on a dead or draining node, or is the only one.
    for replicas in [&[on(1), on(2), on(3)][..], &[on(1), on(2), on(5)], &[on(1)]] {
        let (facts, since) = group(1, vec![chunk(1, 0, replicas)]);
        let upload = GroupFacts {
            purpose: FileStatus::Upload { progress: ClusterTime(3_600_000) },
            ..facts
        };
        assert!(
            !copies(&plan_for(&[(upload, since)], &nodes, &mut OrderLeases::default())).is_empty(),
            "{replicas:?}"
        );
    }

    // A chunk that only lacks its third replica waits until the upload is idle.
    let (facts, since) = group(1, vec![chunk(1, 0, &[on(1), on(2)])]);
    let upload = |idle_ms| {
        let purpose = FileStatus::Upload { progress: ClusterTime(3_600_000 - idle_ms) };
        [(GroupFacts { purpose, ..facts.clone() }, since)]
    };
    let early_plan = plan_for(&upload(UPLOAD_QUIET_MS - 1), &nodes, &mut OrderLeases::default());
    assert_eq!(
        (early_plan.orders.len(), reasons(&early_plan)),
        (0, vec![WaitReason::UploadUnderWay])
    );
    assert_eq!(
        copies(&plan_for(&upload(UPLOAD_QUIET_MS), &nodes, &mut OrderLeases::default())).len(),
        1
    );

    // A file that no longer exists is not repaired.
    let gone = [(GroupFacts { purpose: FileStatus::Gone, ..facts }, since)];
    assert_eq!(plan_for(&gone, &nodes, &mut OrderLeases::default()), RepairPlan::default());
}

#[test]
fn chunks_that_must_wait_have_a_reason() {
    let dead = with_health(Health::Dead);
    let suspect = with_health(Health::Suspect);
    let full = NodeFacts { takes_chunks: false, ..alive() };
    let small = NodeFacts { available_bytes: (4 << 20) - 1, ..alive() };

    // The chunk has replicas on nodes 1 to 3. Node 3 (`third`) is dead, and `others` are the
    // candidates for its replacement.
    for (why, third, others, expected) in [
        ("nobody else is there", dead, vec![], WaitReason::NoTarget),
        ("the other is full", dead, vec![full], WaitReason::NoTarget),
        ("the other has too little space", dead, vec![small], WaitReason::NoTarget),
        ("the other is silent", dead, vec![suspect], WaitReason::NoTarget),
    ] {
        let nodes = nodes(&[&[alive(), alive(), third][..], &others].concat());
        let plan = plan_for(
            &[group(1, vec![chunk(1, 0, &[on(1), on(2), on(3)])])],
            &nodes,
            &mut OrderLeases::default(),
        );
        assert_eq!((plan.orders.len(), reasons(&plan)), (0, vec![expected]), "{why}");
        assert_eq!(plan.held_back[0].missing, 1);
    }

    // The only replicas are on nodes 1 and 2, and neither node can send one.
    let groups = [group(1, vec![chunk(1, 0, &[on(1), on(2)])])];
    let silent = nodes(&[suspect, dead, alive()]);
    assert_eq!(
        reasons(&plan_for(&groups, &silent, &mut OrderLeases::default())),
        [WaitReason::NoSource]
    );
    let all_dead = nodes(&[dead, dead, alive()]);
    assert_eq!(
        reasons(&plan_for(&groups, &all_dead, &mut OrderLeases::default())),
        [WaitReason::NoCopyLeft]
    );
}

#[test]
fn each_source_and_target_has_a_limit() {
    // 32 chunks of 4 MiB are on nodes 1 and 2. Node 3 is the only target, so its byte limit
    // applies.
    let first_chunks: Vec<ChunkFacts> =
        (0..16).map(|index| chunk(1, index, &[on(1), on(2)])).collect();
    let second_chunks: Vec<ChunkFacts> =
        (0..16).map(|index| chunk(2, index, &[on(1), on(2)])).collect();
    let chunks_per_node = REPAIR_BYTES_PER_NODE_MAX as usize / (4 << 20);
    let groups = [group(1, first_chunks), group(2, second_chunks)];
    let plan = plan_for(&groups, &nodes(&[alive(), alive(), alive()]), &mut OrderLeases::default());
    assert_eq!(copies(&plan).len(), chunks_per_node, "one target");
    assert!(reasons(&plan).iter().all(|why| *why == WaitReason::TargetsBusy));

    // With four targets and node 1 as the only source, the source's byte limit applies.
    let single: Vec<ChunkFacts> = (0..16).map(|index| chunk(1, index, &[on(1)])).collect();
    let plan = plan_for(&[group(1, single)], &nodes(&[alive(); 5]), &mut OrderLeases::default());
    assert_eq!(copies(&plan).len(), chunks_per_node, "one source");
    assert!(reasons(&plan).iter().all(|why| *why == WaitReason::SourcesBusy));

    // A node takes many small chunks at once. It also takes a single chunk that exceeds its byte
    // limit.
    let group_of_length = |blob, length| {
        group(
            blob,
            (0..16)
                .map(|index| ChunkFacts { length, ..chunk(blob, index, &[on(1), on(2)]) })
                .collect(),
        )
    };
    let small: Vec<_> = (1..=40).map(|blob| group_of_length(blob, 1 << 16)).collect();
    let plan = plan_for(&small, &nodes(&[alive(), alive(), alive()]), &mut OrderLeases::default());
    assert_eq!(copies(&plan).len(), REPAIR_COPIES_PER_NODE_MAX);
    let plan = plan_for(
        &[group_of_length(1, u32::MAX)],
        &nodes(&[alive(), alive(), alive()]),
        &mut OrderLeases::default(),
    );
    assert_eq!(copies(&plan).len(), 1);
}

#[test]
fn a_verified_copy_is_the_preferred_source() {
    let verified_replica = CopyFacts { verified: true, ..on(2) };
    let groups = [group(1, vec![chunk(1, 0, &[on(1), verified_replica])])];
    let plan = plan_for(&groups, &nodes(&[alive(), alive(), alive()]), &mut OrderLeases::default());
    assert_eq!(copies(&plan)[0].source, NodeId(2));
}

#[test]
fn the_other_copies_of_a_repaired_chunk_are_verified() {
    let verified_replica = CopyFacts { verified: true, ..on(1) };
    let nodes = nodes(&[alive(), alive(), with_health(Health::Suspect), alive()]);
    let repaired = chunk(1, 0, &[verified_replica, on(2), on(3)]);
    // Chunk 1 has no verified replica, so repair has not touched it and it needs no check.
    let untouched = chunk(1, 1, &[on(1), on(2), on(4)]);
    let mut leases = OrderLeases::default();
    let groups = [group(1, vec![repaired, untouched])];

    // Only node 2 gets an order: node 1's replica is verified, and node 3 is suspect.
    assert!(assess(&groups[0].0, &nodes).is_needy());
    assert_eq!(verifies(&plan_for(&groups, &nodes, &mut leases)), [(2, chunk_id(1, 0))]);
    assert_eq!(plan_for(&groups, &nodes, &mut leases), RepairPlan::default(), "it is under way");
}

#[test]
fn a_node_checks_many_small_copies_or_a_few_large_ones_at_once() {
    // Node 1's verified replica makes the planner verify those on nodes 2 and 3 too.
    let verified_replica = CopyFacts { verified: true, ..on(1) };
    let nodes = nodes(&[alive(), alive(), alive()]);

    for (length, expected) in
        [(1 << 16, REPAIR_COPIES_PER_NODE_MAX), (64 << 20, REPAIR_VERIFIES_PER_NODE_MIN)]
    {
        let sized_chunk = |blob, index| ChunkFacts {
            length,
            ..chunk(blob, index, &[verified_replica, on(2), on(3)])
        };
        let groups: Vec<_> = (1..=40)
            .map(|blob| group(blob, (0..16).map(|index| sized_chunk(blob, index)).collect()))
            .collect();
        let plan = plan_for(&groups, &nodes, &mut OrderLeases::default());
        assert_eq!(verifies(&plan).iter().filter(|(node, _)| *node == 2).count(), expected);
    }
}
