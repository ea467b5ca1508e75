//! `dfs-bench repair-planner`: measures how long repair planning can pause the metadata leader.
//!
//! Each step runs with its largest possible input, in a cluster of 1,000 storage nodes of which one
//! is dead.
//!
//! The number of stored chunks does not matter, because the leader never plans more than two pages
//! of groups at once.

#![allow(clippy::disallowed_methods, reason = "a benchmark measures real time")]

use dfs_core::limit::{REPAIR_BACKLOG_MAX, REPAIR_PAGE_MAX};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, GroupIndex, Incarnation, NodeId,
};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::Health;
use dfs_metadata::repair::{
    ChunkFacts, ClusterView, CopyFacts, FileStatus, GroupFacts, KnownNodes, NodeFacts, OrderLeases,
    RepairBacklog, assess, plan,
};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const NODES: u64 = 1000;
const DEAD: u64 = 1;
const CHUNKS_PER_GROUP: u32 = 16;
const RUNS: u32 = 50;
const NOW: Duration = Duration::from_secs(3600);

/// Returns the cluster's storage nodes. All except `DEAD` are alive.
fn nodes() -> KnownNodes {
    let facts = |node| NodeFacts {
        class: Default::default(),
        is_awaited: Default::default(),
        disk_hangs: false,
        chunk_bytes: 0,
        domains: Default::default(),
        address: SocketAddr::from(([10, 0, 0, 1], 7000)),
        incarnation: Incarnation(1),
        generation: 0,
        drops: 0,
        mode: Default::default(),
        is_reachable: true,
        health: if node == DEAD { Health::Dead } else { Health::Alive },
        available_bytes: (1_u64 << 40) + (node << 30),
        writes: 0,
        takes_chunks: true,
        working_bytes: 0,
        throttle: Default::default(),
    };

    (1..=NODES).map(|node| (NodeId(node), facts(node))).collect()
}

/// Returns a full group. Each chunk has one replica on the dead node and two on live nodes.
fn group(blob: u64) -> GroupFacts {
    let replica_on =
        |node| CopyFacts { node: NodeId(node), counts: true, verified: false, bad: None };
    let live_node = 2 + blob % (NODES - 2);
    let chunk = |index| ChunkFacts {
        chunk: ChunkId {
            blob: BlobId { number: BlobNumber(blob), random: 1 },
            index: ChunkIndex(index),
        },
        epoch: Epoch(1),
        checksum: Digest::of(&[]),
        length: 4 << 20,
        copies: vec![replica_on(DEAD), replica_on(live_node), replica_on(live_node + 1)],
    };

    let chunks = (0..CHUNKS_PER_GROUP).map(chunk).collect();
    GroupFacts {
        class: Default::default(),
        blob: BlobNumber(blob),
        group: GroupIndex(0),
        replication: 3,
        purpose: FileStatus::Visible,
        file: None,
        chunks,
        parity: Default::default(),
    }
}

/// Runs a step many times, each time with a new input. Prints the median and the longest time.
fn measure<T>(step: &str, mut input: impl FnMut() -> T, mut run: impl FnMut(&mut T)) {
    let mut times: Vec<Duration> = (0..RUNS)
        .map(|_| {
            let mut input = input();
            let began = Instant::now();
            run(&mut input);
            began.elapsed()
        })
        .collect();

    times.sort_unstable();
    let median = times[times.len() / 2].as_secs_f64() * 1000.0;
    let longest = times[times.len() - 1].as_secs_f64() * 1000.0;
    println!("{step:<58} {median:>8.2} ms {longest:>8.2} ms");
}

/// Times each step of repair planning, and prints a table of the results.
pub fn run() {
    let nodes = nodes();
    let page = u64::try_from(2 * REPAIR_PAGE_MAX).unwrap_or(u64::MAX);
    let groups: Vec<(GroupFacts, Duration)> =
        (1..=page).map(|blob| (group(blob), Duration::ZERO)).collect();
    let view =
        ClusterView { nodes: &nodes, listened: true, now: NOW, time: ClusterTime(3_600_000) };

    // Plan once in advance, so that `busy_leases` holds as many copy orders as are allowed.
    let mut busy_leases = OrderLeases::default();
    let orders = plan(&groups, &view, &mut busy_leases).orders.len();

    // Fill the repair backlog to its limit with under-replicated groups.
    let mut full_backlog = RepairBacklog::default();
    for blob in 1..=u64::try_from(REPAIR_BACKLOG_MAX).unwrap_or(u64::MAX) {
        let group = group(blob);
        full_backlog.note(&group, assess(&group, &nodes), NOW);
    }

    println!("{:<58} {:>11} {:>11}", "step", "median", "longest");
    let step = format!("plan {orders} copies for {page} groups");
    measure(&step, OrderLeases::default, |leases| drop(plan(&groups, &view, leases)));
    measure(
        "plan the same groups while no more copies are allowed",
        || busy_leases.clone(),
        |leases| {
            drop(plan(&groups, &view, leases));
        },
    );

    measure(
        "end the orders of a node that has died",
        || busy_leases.clone(),
        |leases| {
            leases.expire(&nodes, NOW + Duration::from_secs(1));
        },
    );

    measure(
        "add a page to the backlog",
        || full_backlog.clone(),
        |backlog| {
            for (group, _) in &groups {
                backlog.note(group, assess(group, &nodes), NOW);
            }
        },
    );

    measure(
        "make the whole backlog due after a node has changed",
        || full_backlog.clone(),
        |backlog| backlog.hurry_all(NOW),
    );
    measure(
        "select the groups to plan next",
        || full_backlog.clone(),
        |backlog| drop(backlog.due(NOW, REPAIR_PAGE_MAX)),
    );
}
