//! What the leader reports about repair: its progress, and the reasons for each delay.

use crate::model::{BalanceLeft, BalanceSummary, WaitReason};
use crate::placement::class::DiskClass;
use crate::placement::erasure::{CodingStage, Margin};
use crate::placement::survival::Tolerance;
use crate::types::id::{ChunkId, ChunkIndex, NodeId};
use crate::wire::metadata::LackingChunks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The progress of repair in the whole cluster, as the leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairSummary {
    /// True if the leader has received heartbeats for long enough to know which nodes are dead.
    ///
    /// Until then, all numbers are zero.
    pub listened: bool,
    /// Time since the leader last finished a scan for missing replicas.
    ///
    /// The scan reads only the groups that are indexed as possibly missing replicas. Absent if no
    /// scan has finished yet, or if a node has died since and its chunks are not all checked. While
    /// the leader is too new to know which nodes are dead, it is present only if all nodes are
    /// alive and no replica is missing.
    pub swept: Option<Duration>,
    /// True if the leader's list of groups to repair is full.
    ///
    /// Then more groups may need repair, and the numbers in this summary may be too low.
    pub more: bool,
    /// Number of chunks with fewer live replicas than they should have.
    pub chunks_below: u64,
    /// Number of chunks without a live replica. These chunks cannot be read now.
    pub chunks_unavailable: u64,
    /// A histogram of the under-replicated chunks, by their number of live replicas.
    pub lacking: LackingChunks,
    /// Number of files with an under-replicated chunk, including uploads and deleted files.
    pub files_below: u64,
    /// Number of files with a chunk that has no live replica.
    pub files_unavailable: u64,
    /// Number of missing replicas of all chunks.
    pub copies_missing: u64,
    /// Total size of the missing replicas in bytes.
    pub bytes_missing: u64,
    /// Number of repair copies in progress.
    pub copies_under_way: u64,
    /// Number of replicas that storage nodes are reading back and checking for repair.
    pub verifies_under_way: u64,
    /// Number of repair copies made since this leader was elected.
    pub copies_made: u64,
    /// Total size of the repair copies made since this leader was elected, in bytes.
    pub bytes_made: u64,
    /// Number of repair orders that failed or timed out since this leader was elected.
    pub orders_failed: u64,
    /// Number of chunk groups that this leader's audit found missing from the repair indexes.
    ///
    /// More than zero indicates a bug: the missing replicas of such groups are found late.
    pub unindexed_groups: u64,
    /// Estimated time until repair has made all missing replicas; absent without progress.
    ///
    /// Excludes chunks without a live replica.
    pub eta: Option<Duration>,
    /// Number of chunks that have to wait for repair, by the reason for the wait.
    pub held_back: BTreeMap<WaitReason, u64>,
    /// The progress of rebalancing.
    pub balance: BalanceSummary,
    /// The remaining rebalancing work; absent unless replicas are moving to emptier nodes.
    pub balance_left: Option<BalanceLeft>,
}

/// What the leader knows about the replicas of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkExplanation {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The number of replicas that it should have.
    pub replication: u8,
    /// The number of replicas on nodes that are not dead.
    pub live: u32,
    /// Why the missing replicas have to wait; absent if none is missing.
    pub waits: Option<WaitReason>,
    /// True if a replica should move to another failure domain.
    pub is_misplaced: bool,
    /// The class of disks that the chunk belongs on; absent if the cluster has only one class.
    pub class: Option<DiskClass>,
    /// All storage nodes, those with replicas first.
    pub nodes: Vec<(NodeVerdict, NodeId)>,
    /// The chunk's stripe, if it has parity. `replication` and `live` then count
    /// equivalent replicas.
    pub stripe: Option<ExplainedStripe>,
    /// What the chunk survives with its replicas on nodes that are not dead; absent if these are
    /// not enough to promise that it can be read.
    pub tolerance: Option<Tolerance>,
}

impl ChunkExplanation {
    /// Returns a value that is lower for chunks in a worse state.
    ///
    /// Chunks that wait for repair sort first, then those with fewer live replicas, then misplaced
    /// ones, and then those that survive fewer failures.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (
            self.waits.is_none(),
            self.live.min(self.replication.into()),
            !self.is_misplaced,
            self.tolerance,
        )
    }
}

/// The stripe of a chunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedStripe {
    /// The stage of the stripe's conversion.
    pub stage: CodingStage,
    /// How many more failures the chunk survives; absent if it cannot be read.
    pub margin: Option<Margin>,
    /// The shards, each with the nodes that have a live replica.
    pub shards: Vec<(ChunkIndex, Vec<NodeId>)>,
}

/// Why a storage node has a replica of a chunk, or has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeVerdict {
    /// The node has a replica, and has verified it since it started.
    Verified,
    /// The node has confirmed a durable replica.
    Holds,
    /// The node reported its replica as damaged or missing.
    Bad,
    /// The node had a replica in a data directory that was replaced.
    StoreLost,
    /// The node is receiving a replica.
    Receives,
    /// The node could take a replica.
    Free,
    /// Other nodes are better targets: they share fewer failure domains with the existing replicas.
    SameDomain,
    /// The node recently failed to read or store this chunk.
    Failed,
    /// The node's disk is full or has failed.
    NoSpace,
    /// The node is not alive, is draining, or cannot be reached.
    Unusable,
}

/// A position in a scan: the last key that was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanCursor(pub Vec<u8>);
