//! `RepairScheduler`: finds chunks with missing replicas, and orders nodes to make new ones.
//!
//! The actor runs on the metadata leader. It tracks the groups of chunks to read
//! ([`ScanSchedule`]), the groups that need repair ([`RepairBacklog`]), the orders in progress
//! ([`OrderLeases`]), and the orders that wait for the next heartbeat of their storage node
//! ([`OrderOutbox`]). All this is in memory only. After a failover, the next leader starts over.
//! That may repeat orders, which is harmless. Only the long scans keep their positions.
//!
//! Every second, the `NodeWatcher` sends the health of all storage nodes. When a node has finished
//! an order, its heartbeat contains a receipt, which is stored in the Raft log and then passed to
//! this actor. Groups are read in rounds, one task at a time. A round reads at most four times
//! [`REPAIR_PAGE_MAX`](dfs_core::limit::REPAIR_PAGE_MAX) groups. A heartbeat's reply has at most
//! [`TASKS_PER_HEARTBEAT_MAX`](dfs_core::limit::TASKS_PER_HEARTBEAT_MAX) chunks. In the
//! supervision tree of a metadata node, the actor starts before the `NodeWatcher`.
//!
//! The decisions are made in `dfs_metadata::repair`. It plans new replicas, its [`Balancer`]
//! chooses replicas to move or delete, and its [`Converter`] chooses groups for erasure coding. A
//! task of this actor keeps track of what all chunks survive (`census`).

mod announcer;
mod audit;
mod census;
mod coding;
mod handle;
mod observation;
mod order;
mod planning;
mod round;
mod status;

pub use handle::RepairHandle;

use crate::metadata::event_log::EventLog;
use crate::metadata::scan_store::ScanStore;
use announcer::Announcer;
use audit::AuditedPage;
use census::CensusTask;
use dfs_core::model::ScanKind;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{GroupId, NodeId};
use dfs_core::wire::membership::{InventoryRecord, Order, Receipt, RepairActivity};
use dfs_core::wire::metadata::{ChunkExplanation, RepairSummary};
use dfs_core::wire::problem::Problem;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::StorageNodes;
use dfs_metadata::repair::{
    Balancer, Converter, DegradedBlobs, DeletionHistory, DeletionPermit, GroupFacts, HostThrottle,
    KnownLosses, KnownNodes, OrderLeases, OrderOutbox, RepairBacklog, RepairPace, ScanSchedule,
};
use dfs_transport::world::{OwnedTask, Scope};
use planning::RoundDemand;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use round::{BackgroundScans, RepairRound};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The leader's view of the storage nodes at one moment.
#[derive(Clone, Debug)]
pub struct Observation {
    /// True if this leader has received heartbeats for long enough to declare silent nodes dead.
    pub listened: bool,
    /// All registered storage nodes, with their health and free space.
    pub nodes: KnownNodes,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
    /// The index of the last log entry that metadata backups on W hosts contain.
    pub backed_up: Option<u64>,
}

/// The nodes whose replicas count when another node wants to delete a surplus replica.
#[derive(Clone, Debug, Default)]
pub struct OtherNodes {
    /// The nodes that are alive and active, and whose disks respond.
    pub alive: BTreeSet<NodeId>,
    /// True if six hosts have free space, so that each shard of a stripe needs its own host.
    pub has_six_hosts: bool,
}

/// The work that a storage node receives in a heartbeat reply.
pub struct NodeOrders {
    /// The orders to carry out.
    pub orders: Vec<Order>,
    /// The surplus replicas to delete.
    pub surplus: Vec<InventoryRecord>,
}

/// The scheduler's part of the cluster summary.
pub struct RepairStatus {
    /// The progress of repair.
    pub summary: RepairSummary,
    /// Number of chunks in the backlog that have all their live replicas on one host.
    pub confined_chunks: u64,
    /// The problems of erasure coding.
    pub coding_problems: Vec<Problem>,
}

/// A message to the [`RepairScheduler`].
pub enum RepairMessage {
    /// The current health of all storage nodes, sent by the `NodeWatcher` every second.
    Observed(Observation),
    /// Groups of chunks were read from the metadata. The scheduler now plans their repair.
    Read(Box<RepairRound>),
    /// The pause after a round is over.
    PauseEnded,
    /// The task that stores the position of a search has ended.
    PositionWritten {
        /// The search.
        kind: ScanKind,
        /// False if the position may not be in the log.
        is_stored: bool,
    },
    /// A storage node reported its work on orders. Reply with its next orders.
    Heartbeat(NodeId, RepairActivity, RpcReplyPort<NodeOrders>),
    /// Correct these repair results before they are logged, so that none replaces a healthy
    /// replica.
    Judge(Vec<Receipt>, RpcReplyPort<Vec<Receipt>>),
    /// A storage node wants to delete surplus replicas. Reply with the nodes whose replicas count.
    Alive(NodeId, Option<Vec<InventoryRecord>>, RpcReplyPort<OtherNodes>),
    /// The log has permitted a storage node to delete surplus replicas.
    Permitted(DeletionPermit),
    /// A storage node has computed a group's parity checksums.
    Encoded(NodeId, GroupId, Vec<Digest>),
    /// The task that writes these groups' conversion steps to the log has finished or failed.
    Advanced(Vec<GroupId>),
    /// A storage node's receipts are now in the Raft log. Check their chunks again.
    Recorded(NodeId, Vec<Receipt>),
    /// Blobs may have got another class of disks. Read the counter that shows it.
    ClassesChanged,
    /// Reply with the progress of repair.
    Summary(RpcReplyPort<RepairStatus>),
    /// The census found that these groups depend on one failure domain. Check them.
    BadlySpread(Vec<GroupId>),
    /// The audit has read a page. Add the groups that need repair to the backlog.
    Audited(AuditedPage),
    /// Reply with the blobs that lack the most replicas.
    Degraded(RpcReplyPort<DegradedBlobs>),
    /// Reply with what is known of unreadable chunks, unless the nodes were not observed yet.
    Losses(RpcReplyPort<Option<KnownLosses>>),
    /// Explain the state of the least healthy chunk in these groups. Only a leader replies.
    Explain(Vec<GroupFacts>, RpcReplyPort<Option<ChunkExplanation>>),
    /// This metadata node is no longer the leader. The scheduler forgets its progress.
    Deposed,
}

/// The actor that finds chunks with missing replicas and orders new ones.
pub struct RepairScheduler;

/// The arguments for starting a [`RepairScheduler`].
#[derive(Clone)]
pub struct RepairArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the locations of all replicas.
    pub raft: RaftHandle,
    /// The handle to this actor.
    pub handle: RepairHandle,
    /// Records decisions for operators.
    pub events: EventLog,
    /// Stores the positions of the paced scans.
    pub scans: ScanStore,
}

/// The state of a running [`RepairScheduler`].
pub struct RepairState {
    arguments: RepairArguments,
    /// When this actor started. All times in `progress` are measured from here.
    started: Instant,
    progress: RepairProgress,
}

/// The progress of repair since this node became the leader.
#[derive(Default)]
struct RepairProgress {
    /// The latest health of the storage nodes. `None` if this node is not the leader.
    observation: Option<Observation>,
    schedule: ScanSchedule,
    backlog: RepairBacklog,
    leases: OrderLeases,
    outbox: OrderOutbox,
    balancer: Balancer,
    converter: Converter,
    /// The task that writes erasure coding progress to the log.
    advancing: Option<OwnedTask<()>>,
    announcer: Announcer,
    /// The task that audits all groups. `None` if this node is not the leader.
    audit: Option<OwnedTask<()>>,
    /// The task that takes the census. `None` if this node is not the leader.
    census: Option<CensusTask>,
    /// The task that reads the current round's groups, or waits for the end of its pause.
    round: Option<OwnedTask<()>>,
    round_started_at: Duration,
    demand: RoundDemand,
    pace: RepairPace,
    throttle: HostThrottle,
    deletions: DeletionHistory,
    /// True once the balancer and the converter have their stored positions.
    has_resumed: bool,
    /// The task that stores one of these positions.
    storing: Option<OwnedTask<()>>,
    copies_made: u64,
    bytes_made: u64,
    orders_failed: u64,
    unindexed_groups: u64,
    /// The baseline for estimating how long repair will take. `None` while nothing is being copied.
    busy_period: Option<BusyPeriod>,
}

/// A period in which repair has been copying chunks without a break.
#[derive(Clone, Copy)]
struct BusyPeriod {
    started_at: Duration,
    /// The value of `bytes_made` at the start.
    bytes_before: u64,
}

impl RepairProgress {
    /// Returns true if this leader has listened to heartbeats for long enough to detect dead nodes.
    fn has_listened(&self) -> bool {
        self.observation.as_ref().is_some_and(|observation| observation.listened)
    }

    /// Updates each node's counter of deletion permits, which may have risen since the observation.
    ///
    /// A replica that is ordered with an old counter is never recorded, and wastes space until its
    /// node's next inventory.
    fn update_drops(&mut self, registry: &StorageNodes) {
        let Some(observation) = &mut self.observation else { return };
        for (node, facts) in &mut observation.nodes {
            if let Some(record) = registry.get(*node) {
                facts.drops = record.drops;
            }
        }
    }

    /// Decides how much routine work each node may get now.
    fn update_throttle(&mut self, now: Duration) {
        if let Some(Observation { nodes, settings, .. }) = &mut self.observation {
            self.throttle.apply(nodes, &self.leases, settings, now);
        }
    }

    /// Returns the next pages for rebalancing and erasure coding, unless repair has priority.
    fn background_scans(&self) -> BackgroundScans {
        let has_found_all_losses = self.has_listened() && !self.schedule.is_urgent();
        let needs_positions = !self.has_resumed;
        if !has_found_all_losses || self.backlog.is_busy() {
            return BackgroundScans { needs_positions, ..BackgroundScans::default() };
        }

        BackgroundScans {
            rebalancing: self.balancer.next_page(),
            coding: self.converter.next_page(),
            needs_positions,
        }
    }
}

impl RepairState {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

impl Actor for RepairScheduler {
    type Msg = RepairMessage;
    type State = RepairState;
    type Arguments = RepairArguments;

    async fn pre_start(
        &self,
        _: ActorRef<RepairMessage>,
        arguments: RepairArguments,
    ) -> Result<RepairState, ActorProcessingErr> {
        Ok(RepairState { arguments, started: Instant::now(), progress: RepairProgress::default() })
    }

    async fn handle(
        &self,
        me: ActorRef<RepairMessage>,
        message: RepairMessage,
        state: &mut RepairState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RepairMessage::Observed(observation) => state.observed(observation, &me),
            RepairMessage::Read(round) => state.plan(*round, &me),
            RepairMessage::Heartbeat(node, activity, port) => state.hand_out(node, &activity, port),
            RepairMessage::Judge(receipts, port) => drop(port.send(state.judge(receipts))),
            RepairMessage::Alive(node, records, port) => {
                drop(port.send(state.alive_without_copies_to(node, records.as_deref())))
            }
            RepairMessage::Permitted(permit) => {
                state.progress.deletions.record(&permit, state.started.elapsed());
            }
            RepairMessage::PauseEnded => state.end_round(&me),
            RepairMessage::PositionWritten { kind, is_stored } => {
                state.position_written(kind, is_stored);
            }
            RepairMessage::Recorded(node, receipts) => state.recorded(node, &receipts, &me),
            RepairMessage::Encoded(node, group, checksums) => {
                // Accept the checksums only if this node's order to encode the group is still open.
                if state.progress.leases.settle_encoding(group, node) {
                    state.progress.converter.handle_encoded(group, node, checksums);
                    state.advance_coding(&me);
                }
            }
            RepairMessage::Advanced(groups) => state.advanced(groups, &me),
            RepairMessage::BadlySpread(groups) => state.check_spread(groups, &me),
            RepairMessage::ClassesChanged => state.progress.demand = RoundDemand::Counters,
            RepairMessage::Summary(port) => {
                let progress = &state.progress;
                let coding_problems = if progress.has_listened() {
                    progress.converter.problems()
                } else {
                    Vec::new()
                };
                let summary = state.summary();
                let _ = port.send(RepairStatus {
                    summary,
                    confined_chunks: progress.backlog.confined(),
                    coding_problems,
                });
            }
            RepairMessage::Audited(page) => state.audited(&page, &me),
            RepairMessage::Degraded(port) => drop(port.send(state.degraded_blobs())),
            RepairMessage::Losses(port) => drop(port.send(state.known_losses())),
            RepairMessage::Explain(groups, port) => state.explain(&groups, port),
            RepairMessage::Deposed => state.progress = RepairProgress::default(),
        }

        Ok(())
    }
}
