//! Repair planning: decides which lost copies of chunks to replace, on which nodes, and in which order.
//!
//! [`plan`] makes all decisions. Its input is the replicated state, the health of the nodes and the orders in progress
//! ([`OrderLeases`]). It returns new orders, those for the chunks with the fewest live copies first, and a
//! [`WaitReason`] for every chunk that has to wait. [`ScanSchedule`] selects the groups of chunks to check,
//! [`RepairBacklog`] contains the groups that need repair, and [`OrderOutbox`] stores orders until the next heartbeat
//! of the node that executes them.
//!
//! A copy is *live* if its node is not dead and still has the data directory (*store*) with the copy. Repair neither
//! reads from nor writes to a suspect node, but its copies stay live. So a silence of ten seconds moves no data. A new
//! leader plans nothing until it has received heartbeats for `dead_after_ms`.
//!
//! Copies on a draining node are live, but are replaced like lost ones, after those. Copies on a dead node in maintenance are
//! not replaced while their chunk has a write quorum of live ones. Nor are those on a host that seems to reboot, while their chunk has
//! live ones on two hosts.
//!
//! A chunk whose copies are all on one host gets a further one on another host ([`ChunkFacts::is_confined`]).
//!
//! Repair only adds copies. The [`Balancer`] moves copies, and chooses surplus ones to delete. When a new copy is
//! recorded, the record of the lost copy that it replaces is removed in the same log entry (`meta::receipt`).
//!
//! A group with parity is planned by its stripes, and the [`Converter`] takes it from one stage to the next.
//!
//! Excluded: clocks and randomness. The node for a new copy is derived from the chunk id, so that a new leader tends to
//! plan the same copy as the previous one.

mod backlog;
mod balancer;
mod converter;
mod explanation;
mod fill;
mod lease;
mod outbox;
mod plan;
mod scan_schedule;
mod spread;
mod stripe;
mod stripe_plan;
mod temporary_replica;

#[cfg(test)]
mod tests;

use crate::format::Added;
pub use backlog::{DegradedBlobs, GroupNeeds, RepairBacklog, assess};
pub use balancer::{BalanceLeft, BalanceState, BalanceSummary, Balancer};
pub use converter::{CodingProgress, Converter};
pub use explanation::{ChunkExplanation, ExplainedStripe, NodeVerdict, explain};
pub use lease::OrderLeases;
pub use outbox::OrderOutbox;
pub use plan::{ClusterView, RepairPlan, WaitReason, WaitingChunk, plan};
pub use scan_schedule::{GroupScan, RecordedNeed, ScanCursor, ScanRange, ScanSchedule};
pub use spread::{HostLayout, SpreadSummary};
pub use stripe::{ChunkWorth, CodingFacts, ParityFacts, StripeFacts, needs_six_hosts};

use crate::checksum::Digest;
use crate::erasure::CodingStage;
use crate::id::{BlobNumber, ChunkId, Epoch, GroupIndex, Incarnation, NodeId};
use crate::location::Domains;
use crate::time::ClusterTime;
use crate::wire::metadata::{Health, LackingChunks, NodeMode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Identifies a group of up to 16 chunks by file version and position in the file.
pub type GroupId = (BlobNumber, GroupIndex);

/// All registered storage nodes, each with what the leader knows about it.
pub type KnownNodes = BTreeMap<NodeId, NodeFacts>;

/// What the repair planner knows about a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// The address of the node.
    pub address: SocketAddr,
    /// The number of the node's latest process start (incarnation).
    pub incarnation: Incarnation,
    /// How often the node has registered with another data directory than before. Copies in earlier directories do not
    /// count.
    pub generation: u32,
    /// How often the node was permitted to delete surplus copies.
    pub drops: u32,
    /// The health of the node, such as alive or dead.
    pub health: Health,
    /// What an operator has decided about the node. A maintenance that is over is not shown.
    pub mode: NodeMode,
    /// Bytes on the node's disk that are free for chunks.
    pub available_bytes: u64,
    /// Number of chunk writes in progress on the node.
    pub writes: u32,
    /// True if the node accepts new chunks.
    pub takes_chunks: bool,
    /// False if other storage nodes cannot reach the node. It is then chosen last.
    pub is_reachable: bool,
    /// True if the node is silent, but expected back, because its host seems to reboot.
    pub is_awaited: bool,
    /// Total size of the chunks on the node in bytes.
    pub chunk_bytes: u64,
    /// The failure domains of the node.
    pub domains: Domains,
}

impl NodeFacts {
    /// Returns true if the node is alive, and neither draining nor in maintenance.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        (self.health, self.mode) == (Health::Alive, NodeMode::Active)
    }

    /// Returns true if copies can be moved to the node.
    #[must_use]
    pub fn takes_moves(&self) -> bool {
        self.is_in_service() && self.takes_chunks && self.is_reachable
    }
}

/// What the repair planner knows about a group of chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFacts {
    /// The blob that contains the group.
    pub blob: BlobNumber,
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The number of copies that each chunk of the group should have.
    pub replication: u8,
    /// The status of the file that contains the group. It determines whether the group is repaired.
    pub purpose: FileStatus,
    /// The chunks of the group that were reported as durable.
    pub chunks: Vec<ChunkFacts>,
    /// Its parity, or whether it can get some.
    pub parity: ParityFacts,
}

impl GroupFacts {
    /// Returns true if the upload is complete, and the file can be read or restored.
    fn is_stored(&self) -> bool {
        matches!(self.purpose, FileStatus::Visible | FileStatus::Removed)
    }

    /// Returns true if a chunk of the group has more copies than it needs on nodes that are in service.
    fn has_surplus(&self, chunk: &ChunkFacts, nodes: &KnownNodes) -> bool {
        let is_by_copies = self.coding().is_none_or(|it| it.coding.stage == CodingStage::Leaving);
        self.is_stored() && is_by_copies && chunk.in_service(nodes).count() > usize::from(self.replication)
    }

    /// Returns the same group with other chunks. `parity` still has all shards of its stripes.
    #[must_use]
    pub fn with_chunks(&self, chunks: Vec<ChunkFacts>) -> GroupFacts {
        GroupFacts { chunks, parity: self.parity.clone(), ..*self }
    }
}

/// The status of a file. It determines whether the file is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileStatus {
    /// The file is being uploaded. Lost copies are replaced at once. Those that it never got are made after no progress for
    /// [`UPLOAD_QUIET_MS`](crate::limit::UPLOAD_QUIET_MS).
    Upload {
        /// When the upload last made progress, in cluster time.
        progress: ClusterTime,
    },
    /// A reference such as a named file or an older version needs the content. Its loss raises the alarm.
    Visible,
    /// Only the trash, displaced extents or references that are given up need the content. It is repaired after others with as
    /// few copies, and not reported as unavailable.
    Removed,
    /// Nobody can read the file any more. It is not repaired.
    Gone,
}

/// What the repair planner knows about a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkFacts {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The recorded copies of the chunk, at most one per node.
    pub copies: Vec<CopyFacts>,
}

/// A copy of a chunk, as recorded in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyFacts {
    /// The storage node that has the copy.
    pub node: NodeId,
    /// True if the node still has the data directory to which the copy was written, and the copy is not bad.
    pub counts: bool,
    /// True if the node has read the copy back and checked it since the node's process started.
    pub verified: bool,
    /// Present if this is the last copy of the chunk, and its node has reported it as damaged or missing.
    pub bad: Option<BadCopy>,
}

/// What is known about a last copy that was reported as damaged or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadCopy {
    /// Repair has not checked the copy since the report, or since its node started. It may be readable by now.
    Unchecked,
    /// The copy has failed such a check.
    Checked,
}

impl CopyFacts {
    /// Returns true if the copy is live, and its node is not draining.
    #[must_use]
    pub fn stays(&self, nodes: &KnownNodes) -> bool {
        self.is_live(nodes) && nodes.get(&self.node).is_some_and(|node| node.mode.stays())
    }

    /// Returns true if the node of the copy is dead, but is expected back after its maintenance.
    #[must_use]
    pub fn returns(&self, nodes: &KnownNodes) -> bool {
        let is_offline =
            |node: &NodeFacts| matches!((node.health, node.mode), (Health::Dead, NodeMode::Maintenance { .. }));
        self.counts && nodes.get(&self.node).is_some_and(is_offline)
    }

    /// Returns true if the node of the copy is dead, but is expected back after the reboot of its host.
    #[must_use]
    pub fn is_awaited(&self, nodes: &KnownNodes) -> bool {
        let is_awaited =
            |node: &NodeFacts| node.is_awaited && (node.health, node.mode) == (Health::Dead, NodeMode::Active);
        self.counts && nodes.get(&self.node).is_some_and(is_awaited)
    }

    /// Returns true if the node of the copy is not dead and still has the data directory with the copy.
    #[must_use]
    pub fn is_live(&self, nodes: &KnownNodes) -> bool {
        self.counts && nodes.get(&self.node).is_some_and(|node| node.health != Health::Dead)
    }
}

impl ChunkFacts {
    /// Returns the number of live copies of the chunk, as defined by [`CopyFacts::is_live`].
    #[must_use]
    pub fn live(&self, nodes: &KnownNodes) -> u32 {
        self.count(|copy| copy.is_live(nodes))
    }

    /// Returns true if a copy of the chunk counts on this node.
    #[must_use]
    pub fn is_on(&self, node: NodeId) -> bool {
        self.copies.iter().any(|copy| copy.counts && copy.node == node)
    }

    /// Returns true if no recorded copy is lost, or on a dead or draining node.
    fn all_stay(&self, nodes: &KnownNodes) -> bool {
        self.copies.iter().all(|copy| copy.stays(nodes))
    }

    /// Returns the failure domains of the copies that stay.
    fn domains(&self, nodes: &KnownNodes) -> Vec<Domains> {
        let staying = self.copies.iter().filter(|copy| copy.stays(nodes));
        staying.filter_map(|copy| Some(nodes.get(&copy.node)?.domains)).collect()
    }

    /// Returns true if a copy could move to a node with which the others share fewer failure domains.
    #[must_use]
    pub fn is_misplaced(&self, nodes: &KnownNodes) -> bool {
        let free = nodes.iter().filter(|(node, facts)| facts.is_in_service() && !self.is_on(**node));
        crate::location::can_improve(&self.domains(nodes), free.map(|(_, facts)| facts.domains))
    }

    fn in_service<'c>(&'c self, nodes: &'c KnownNodes) -> impl Iterator<Item = (&'c CopyFacts, &'c NodeFacts)> {
        let counted = self.copies.iter().filter(|copy| copy.counts);
        counted.filter_map(|copy| Some((copy, nodes.get(&copy.node).filter(|node| node.is_in_service())?)))
    }

    fn count(&self, is: impl Fn(&CopyFacts) -> bool) -> u32 {
        u32::try_from(self.copies.iter().filter(|copy| is(copy)).count()).unwrap_or(u32::MAX)
    }
}

/// The progress of repair in the whole cluster, as the leader knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairSummary {
    /// True if the leader has received heartbeats for long enough to know which nodes are dead. Until then, all numbers
    /// are zero.
    pub listened: bool,
    /// Time since the leader last finished a search for missing copies. It reads only the chunk groups that are indexed as
    /// possibly missing copies. Absent if it has not finished one yet, or if a node has died since and its chunks are not
    /// all checked. Before `listened`, it is present only if all nodes are alive and no copy is missing.
    pub swept: Option<Duration>,
    /// True if the leader's list of groups to repair is full. Then more groups may need repair, and the numbers in this
    /// summary may be too low.
    pub more: bool,
    /// Number of chunks with fewer live copies than they should have.
    pub chunks_below: u64,
    /// Number of chunks without a live copy. These chunks cannot be read now.
    pub chunks_unavailable: u64,
    /// The chunks of `chunks_below`, by their number of live copies.
    pub lacking: LackingChunks,
    /// Number of files with a chunk that has too few live copies, including open uploads and deleted files.
    pub files_below: u64,
    /// Number of files with a chunk that has no live copy.
    pub files_unavailable: u64,
    /// Number of missing copies of all chunks.
    pub copies_missing: u64,
    /// Total size of the missing copies in bytes.
    pub bytes_missing: u64,
    /// Number of repair copies in progress.
    pub copies_under_way: u64,
    /// Number of copies that storage nodes are reading back and checking for repair.
    pub verifies_under_way: u64,
    /// Number of repair copies made since this leader was elected.
    pub copies_made: u64,
    /// Total size of the repair copies made since this leader was elected, in bytes.
    pub bytes_made: u64,
    /// Number of repair orders that failed or timed out since this leader was elected.
    pub orders_failed: u64,
    /// Number of chunk groups that were missing in an index since this leader was elected. More than zero is a bug: the
    /// missing copies of such groups are found late.
    pub unindexed_groups: u64,
    /// Estimated time until repair has made all missing copies, except those of chunks without a live copy. Absent if
    /// there is no progress.
    pub eta: Option<Duration>,
    /// Number of chunks that have to wait for repair, by the reason for the wait.
    pub held_back: BTreeMap<WaitReason, u64>,
    /// The progress of rebalancing.
    pub balance: BalanceSummary,
    /// What rebalancing still has to do; absent unless it moves copies to emptier nodes.
    pub balance_left: Added<2, Option<BalanceLeft>>,
}
