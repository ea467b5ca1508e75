//! Repair planning: decides which lost replicas to replace, where, and in which order.
//!
//! [`plan`] makes all decisions. Its input is the replicated state, the health of the nodes and the
//! orders in progress ([`OrderLeases`]). It returns new orders, starting with the chunks that have
//! the fewest live replicas, and a [`WaitReason`](dfs_core::model::WaitReason) for every chunk that
//! has to wait.
//! [`ScanSchedule`] selects the groups of chunks to check, [`RepairBacklog`] contains the groups
//! that need repair, and [`OrderOutbox`] stores orders until the next heartbeat of the node that
//! executes them. Chunks are planned and leased one by one, and the outbox packs those for the same
//! pair of disks into one order. [`HostThrottle`] limits the work on hosts that serve clients.
//!
//! A replica is *live* if its node is not dead and still has the data directory (*store*) that
//! holds it. Repair neither reads from nor writes to a suspect node, but its replicas stay live. So
//! a silence of ten seconds moves no data. A new leader plans nothing until it has received
//! heartbeats for `dead_after_ms`.
//!
//! Replicas on a draining node are live, but are replaced too, after the lost ones. A replica on a
//! dead node in maintenance is not replaced while its chunk has a write quorum of live replicas. A
//! replica on a host that seems to be rebooting is not replaced while its chunk has live replicas
//! on two hosts.
//!
//! A chunk whose replicas are all on one host gets an extra replica on another host
//! ([`ChunkFacts::is_confined`]).
//!
//! Repair only adds replicas. The [`Balancer`] moves replicas, and chooses surplus ones to delete.
//! The log entry that records a new replica also removes the record of the lost one that it
//! replaces (`replica::receipt`).
//!
//! An erasure-coded group is planned stripe by stripe, and the [`Converter`] moves it from one
//! coding stage to the next.
//!
//! Planning uses no clock and no randomness. The node for a new replica is derived from the chunk
//! id, so that a new leader tends to plan the same copy as the previous one.

mod audit;
mod backlog;
mod balancer;
mod class_search;
mod converter;
mod deletion_history;
pub mod disk_errors;
pub mod disk_scan;
mod explanation;
mod fill;
mod late_replicas;
mod move_search;
mod order_lease;
mod outbox;
mod pace;
mod plan;
pub mod recent_writes;
mod salvage;
pub mod scan;
mod scan_schedule;
mod search;
mod spread;
mod stripe;
mod stripe_plan;
mod temporary_replica;
mod throttle;
mod timeline;
mod working_space;

#[cfg(test)]
mod tests;

pub use audit::{AUDIT_PACE, assess_audited};
pub use backlog::{DegradedBlobs, GroupNeeds, KnownLosses, RepairBacklog, assess};
pub use balancer::Balancer;
pub use class_search::ClassProgress;
pub use converter::{CodingProgress, Converter};
pub use deletion_history::{DeletionHistory, DeletionPermit};
pub use explanation::explain;
pub use late_replicas::LateReplicas;
pub use order_lease::OrderLeases;
pub use outbox::OrderOutbox;
pub use pace::{HeartbeatPace, RepairPace, RoundCost};
pub use plan::{ClusterView, RepairPlan, WaitingChunk, plan};
pub use scan_schedule::{GroupScan, RecordedNeed, ScanRange, ScanSchedule};
pub use search::SearchPage;
pub use spread::SPREAD_PACE;
pub use stripe::{ChunkRedundancy, CodingFacts, ParityFacts, StripeFacts, needs_six_hosts};
pub use throttle::{HostThrottle, Throttle};

use dfs_core::placement::capacity::{NodeSpace, StorageLoad};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::CodingStage;
use dfs_core::placement::location::Domains;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    BlobNumber, ChunkId, Epoch, GroupId, GroupIndex, Incarnation, InodeId, NodeId,
};
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::metadata::{Health, NodeMode};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The leader's view of all registered storage nodes.
pub type KnownNodes = BTreeMap<NodeId, NodeFacts>;

/// What the repair planner knows about a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// The address of the node.
    pub address: SocketAddr,
    /// The number of the node's latest process start (incarnation).
    pub incarnation: Incarnation,
    /// How many times the node has registered with a new data directory.
    ///
    /// Replicas in earlier directories do not count.
    pub generation: u32,
    /// How many times the node was permitted to delete surplus replicas.
    pub drops: u32,
    /// The health of the node, such as alive or dead.
    pub health: Health,
    /// The mode that an operator set. An expired maintenance appears as active.
    pub mode: NodeMode,
    /// Bytes on the node's disk that are free for chunks.
    pub available_bytes: u64,
    /// Further free bytes, in the disk's reserve, that only conversions to erasure coding may use.
    pub working_bytes: u64,
    /// Number of chunk writes in progress on the node.
    pub writes: u32,
    /// True if the node accepts new chunks.
    pub takes_chunks: bool,
    /// True if the node's disk does not respond, or the node is waiting for its key.
    pub disk_hangs: bool,
    /// False if other storage nodes cannot reach the node. It is then chosen last.
    pub is_reachable: bool,
    /// True if the node is silent but expected back, because its host seems to be rebooting.
    pub is_awaited: bool,
    /// Total size of the chunks on the node in bytes.
    pub chunk_bytes: u64,
    /// The failure domains of the node.
    pub domains: Domains,
    /// The class of the node's disk; absent if the cluster has only one class.
    pub class: Option<DiskClass>,
    /// How much routine work the node may get, as set by [`HostThrottle::apply`].
    pub throttle: Throttle,
}

impl NodeFacts {
    /// Returns true if the node is alive, and neither draining nor in maintenance.
    #[must_use]
    pub fn is_in_service(&self) -> bool {
        self.health == Health::Alive && self.mode == NodeMode::Active
    }

    /// Returns true if the node's replicas can justify the deletion of other replicas or of parity.
    #[must_use]
    pub fn is_dependable(&self) -> bool {
        self.is_in_service() && !self.disk_hangs
    }

    /// Describes the node, whose id is `node`, for the functions of [`dfs_core::placement::capacity`].
    pub(crate) fn space(&self, node: NodeId) -> NodeSpace {
        let load = StorageLoad {
            available_bytes: self.available_bytes,
            chunk_bytes: self.chunk_bytes,
            refuses_chunks: !self.takes_chunks,
            ..StorageLoad::default()
        };
        NodeSpace { node, domains: self.domains, class: None, load }
    }

    /// Returns true if the cluster has both classes, and the node's disk is not of `class`.
    fn lacks_class(&self, class: DiskClass) -> bool {
        self.class == Some(class.other())
    }

    /// Returns true if replicas can be moved to the node.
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
    /// The number of replicas that each chunk of the group should have.
    pub replication: u8,
    /// The class of disks that the group belongs on.
    pub class: DiskClass,
    /// The status of the file that contains the group. It determines whether the group is repaired.
    pub purpose: FileStatus,
    /// The id of that file, which can have several blobs. An upload has none.
    pub file: Option<InodeId>,
    /// The chunks of the group that were reported as durable.
    pub chunks: Vec<ChunkFacts>,
    /// The group's erasure coding, or whether the group is eligible for it.
    pub parity: ParityFacts,
}

impl GroupFacts {
    /// Returns the id of the group.
    #[must_use]
    pub fn id(&self) -> GroupId {
        (self.blob, self.group)
    }

    /// Returns true if the group's file is complete: readable (`Visible`) or restorable
    /// (`Removed`).
    fn is_stored(&self) -> bool {
        matches!(self.purpose, FileStatus::Visible | FileStatus::Removed)
    }

    /// Returns true if a chunk has more replicas on in-service nodes than it needs.
    ///
    /// Always false for an erasure-coded group, unless it is returning to replication (`Leaving`).
    fn has_surplus(&self, chunk: &ChunkFacts, nodes: &KnownNodes) -> bool {
        let relies_on_replicas =
            self.coding().is_none_or(|facts| facts.coding.stage == CodingStage::Leaving);
        self.is_stored()
            && relies_on_replicas
            && chunk.in_service(nodes).count() > usize::from(self.replication)
    }

    /// Returns a copy of the group with `chunks` replaced. `parity` keeps all its shards.
    #[must_use]
    pub fn with_chunks(&self, chunks: Vec<ChunkFacts>) -> GroupFacts {
        GroupFacts { chunks, parity: self.parity.clone(), ..*self }
    }
}

/// The status of a file. It determines whether the file is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileStatus {
    /// The file is being uploaded.
    ///
    /// Lost replicas are replaced at once. Replicas that were never written are made once the
    /// upload has been idle for [`UPLOAD_QUIET_MS`](dfs_core::limit::UPLOAD_QUIET_MS).
    Upload {
        /// When the upload last made progress, in cluster time.
        progress: ClusterTime,
    },
    /// Users can still read the content, as a file or an older version. Its loss raises an alarm.
    Visible,
    /// The content is kept only for the trash, as overwritten bytes, or for items written off as
    /// lost.
    ///
    /// It is repaired after visible content with equally few replicas, and is not reported as
    /// unavailable.
    Removed,
    /// The file can no longer be read, so it is not repaired.
    Gone,
}

/// What the repair planner knows about a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkFacts {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written.
    ///
    /// Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The chunk's recorded replicas, at most one per node.
    pub copies: Vec<CopyFacts>,
}

/// A replica of a chunk, as recorded in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyFacts {
    /// The storage node that has the replica.
    pub node: NodeId,
    /// True if the replica is valid: in the node's current data directory, and not reported bad.
    pub counts: bool,
    /// True if the node's current incarnation has read the replica back and checked it.
    pub verified: bool,
    /// Present if the replica was reported as damaged or missing.
    pub bad: Option<BadCopy>,
}

/// The state of a replica after it was reported as damaged or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadCopy {
    /// Repair has not checked the replica since the report, or since its node started.
    ///
    /// It may be readable by now.
    Unchecked,
    /// Repair checked the replica again, and it is still bad.
    Checked,
}

impl CopyFacts {
    /// Returns true if the replica is live, and its node is not draining.
    #[must_use]
    pub fn stays(&self, nodes: &KnownNodes) -> bool {
        self.is_live(nodes) && nodes.get(&self.node).is_some_and(|node| node.mode.stays())
    }

    /// Returns true if the replica is valid (`counts`), and will return when its node's maintenance
    /// ends.
    #[must_use]
    pub fn returns(&self, nodes: &KnownNodes) -> bool {
        let Some(node) = nodes.get(&self.node) else { return false };
        self.counts
            && node.health == Health::Dead
            && matches!(node.mode, NodeMode::Maintenance { .. })
    }

    /// Returns true if the replica is valid (`counts`), and its node is down for a presumed reboot.
    #[must_use]
    pub fn is_awaited(&self, nodes: &KnownNodes) -> bool {
        let Some(node) = nodes.get(&self.node) else { return false };
        self.counts
            && node.is_awaited
            && node.health == Health::Dead
            && node.mode == NodeMode::Active
    }

    /// Returns true if the replica is valid (`counts`), and its node is not dead.
    #[must_use]
    pub fn is_live(&self, nodes: &KnownNodes) -> bool {
        self.counts && nodes.get(&self.node).is_some_and(|node| node.health != Health::Dead)
    }
}

impl ChunkFacts {
    /// Returns the number of valid replicas on nodes that are not dead.
    #[must_use]
    pub fn live(&self, nodes: &KnownNodes) -> u32 {
        self.count(|copy| copy.is_live(nodes))
    }

    /// Returns true if `node` has a replica of the chunk that still counts as valid.
    #[must_use]
    pub fn is_on(&self, node: NodeId) -> bool {
        self.copies.iter().any(|copy| copy.counts && copy.node == node)
    }

    /// Returns true if every recorded replica stays: it is valid, on a live, non-draining node.
    ///
    /// Bad replicas are ignored. They are recorded only for their intact blocks.
    fn all_stay(&self, nodes: &KnownNodes) -> bool {
        self.copies.iter().all(|copy| copy.stays(nodes) || copy.bad.is_some())
    }

    /// Returns the failure domains of the live replicas on nodes that are not draining.
    fn domains(&self, nodes: &KnownNodes) -> Vec<Domains> {
        let replicas = self.copies.iter().filter(|copy| copy.stays(nodes));
        replicas.filter_map(|copy| Some(nodes.get(&copy.node)?.domains)).collect()
    }

    /// Returns true if moving a replica could spread the chunk better over failure domains.
    #[must_use]
    pub fn is_misplaced(&self, nodes: &KnownNodes) -> bool {
        let candidates =
            nodes.iter().filter(|(node, facts)| facts.is_in_service() && !self.is_on(**node));
        dfs_core::placement::location::can_improve(
            &self.domains(nodes),
            candidates.map(|(_, facts)| facts.domains),
        )
    }

    /// Returns the valid (`counts`) replicas on alive, active nodes, each with its node.
    fn in_service<'c>(
        &'c self,
        nodes: &'c KnownNodes,
    ) -> impl Iterator<Item = (&'c CopyFacts, &'c NodeFacts)> {
        self.copies.iter().filter_map(|copy| {
            let node = nodes.get(&copy.node)?;
            if copy.counts && node.is_in_service() { Some((copy, node)) } else { None }
        })
    }

    /// Counts the replicas that satisfy `predicate`.
    fn count(&self, predicate: impl Fn(&CopyFacts) -> bool) -> u32 {
        u32::try_from(self.copies.iter().filter(|copy| predicate(copy)).count()).unwrap_or(u32::MAX)
    }
}
