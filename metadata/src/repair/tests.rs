//! Fixtures for the tests of the repair planner.

mod audit;
mod backlog;
mod balancer;
mod class;
mod late_replicas;
mod order_lease;
mod outbox;
mod pace;
mod plan;
mod property;
mod salvage;
mod scan_schedule;
mod spread;
mod temporary_replica;
mod throttle;

use super::*;
use dfs_core::model::{BalanceLeft, BalanceState, WaitReason};
use dfs_core::types::id::{BlobId, ChunkIndex};
use dfs_core::wire::membership::{CopyOrder, OrderMark, OrderOutcome, OrderTask, Receipt};
use dfs_core::wire::metadata::{NodeVerdict, ScanCursor};
use std::time::Duration;

/// The current time in most tests.
const HOUR: Duration = Duration::from_secs(3600);

/// Returns a live node with 1 TiB of free space.
fn alive() -> NodeFacts {
    NodeFacts {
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
        health: Health::Alive,
        available_bytes: 1 << 40,
        writes: 0,
        takes_chunks: true,
        working_bytes: 0,
        throttle: Default::default(),
    }
}

fn with_health(health: Health) -> NodeFacts {
    NodeFacts { health, ..alive() }
}

/// Numbers these nodes from 1, and returns them by id.
fn nodes(facts: &[NodeFacts]) -> KnownNodes {
    (1..).map(NodeId).zip(facts.iter().copied()).collect()
}

/// Returns an unverified replica in a node's current store.
fn on(node: u64) -> CopyFacts {
    CopyFacts { node: NodeId(node), counts: true, verified: false, bad: None }
}

fn chunk_id(blob: u64, index: u32) -> ChunkId {
    ChunkId { blob: BlobId { number: BlobNumber(blob), random: 1 }, index: ChunkIndex(index) }
}

/// Returns a chunk of 4 MiB with these replicas.
fn chunk(blob: u64, index: u32, copies: &[CopyFacts]) -> ChunkFacts {
    ChunkFacts {
        chunk: chunk_id(blob, index),
        epoch: Epoch(1),
        checksum: Digest::of(&index.to_be_bytes()),
        length: 4 << 20,
        copies: copies.to_vec(),
    }
}

/// Returns a group of a visible file with replication factor 3, and the time since which it needs
/// repair.
///
/// That time is zero, an hour before [`plan_for`] runs.
fn group(blob: u64, chunks: Vec<ChunkFacts>) -> (GroupFacts, Duration) {
    let blob = BlobNumber(blob);
    let group = GroupIndex(0);
    let facts = GroupFacts {
        class: Default::default(),
        blob,
        group,
        replication: 3,
        purpose: FileStatus::Visible,
        file: None,
        chunks,
        parity: Default::default(),
    };
    (facts, Duration::ZERO)
}

/// Runs the planner at the time [`HOUR`], as a leader that already knows the nodes' health.
fn plan_for(
    groups: &[(GroupFacts, Duration)],
    nodes: &KnownNodes,
    leases: &mut OrderLeases,
) -> RepairPlan {
    let view = ClusterView { nodes, listened: true, now: HOUR, time: ClusterTime(3_600_000) };
    plan(groups, &view, leases)
}

/// An order to copy a chunk from the node `source`.
#[derive(Clone, Copy, Debug, PartialEq)]
struct PlannedCopy {
    source: NodeId,
    chunk: ChunkId,
    order: CopyOrder,
}

/// Returns the copy orders of a plan.
fn copies(plan: &RepairPlan) -> Vec<PlannedCopy> {
    let copy = |(source, task): &(NodeId, OrderTask)| match task {
        OrderTask::Copy { chunk, copy, .. } => {
            Some(PlannedCopy { source: *source, chunk: *chunk, order: *copy })
        }
        OrderTask::Verify { .. } | OrderTask::Rebuild { .. } | OrderTask::Encode { .. } => None,
    };
    plan.orders.iter().filter_map(copy).collect()
}

/// Returns a node's receipt for an order.
fn receipt(order: &OrderTask, outcome: OrderOutcome) -> Receipt {
    let (chunk, epoch, copy) = order.key();
    Receipt { mark: OrderMark { term: 1, index: 1 }, chunk, epoch, copy, outcome }
}

/// Returns the node and the chunk of each verification in a plan.
fn verifies(plan: &RepairPlan) -> Vec<(u64, ChunkId)> {
    let verify = |(node, task): &(NodeId, OrderTask)| match task {
        OrderTask::Verify { chunk, .. } => Some((node.0, *chunk)),
        OrderTask::Copy { .. } | OrderTask::Rebuild { .. } | OrderTask::Encode { .. } => None,
    };
    plan.orders.iter().filter_map(verify).collect()
}

/// Returns the reason why each of a plan's waiting chunks must wait.
fn reasons(plan: &RepairPlan) -> Vec<WaitReason> {
    plan.held_back.iter().map(|chunk| chunk.why).collect()
}
