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
//! The decisions are made in `dfs_metadata::repair`. It plans new replicas, its [`Balancer`] chooses
//! replicas to move or delete, and its [`Converter`] chooses groups for erasure coding. A
//! task of this actor keeps track of what all chunks survive (`census`).

mod announcer;
mod audit;
mod census;
mod planning;
mod round;

use crate::metadata::event_log::EventLog;
use crate::metadata::scan_store::{ScanStatuses, ScanStore};
use announcer::Announcer;
use audit::AuditedPage;
use census::CensusTask;
use dfs_core::model::ScanKind;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{GroupId, NodeId};
use dfs_core::types::task::TaskName;
use dfs_core::wire::membership::{
    CopyReason, InventoryRecord, Order, OrderMark, OrderOutcome, Receipt, RepairActivity,
};
use dfs_core::wire::metadata::{ChunkExplanation, Health, NodeMode, RepairSummary};
use dfs_core::wire::problem::Problem;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::StorageNodes;
use dfs_metadata::repair::{
    Balancer, ClusterView, Converter, DegradedBlobs, DeletionHistory, DeletionPermit, GroupFacts,
    HeartbeatPace, HostThrottle, KnownLosses, KnownNodes, LateReplicas, NodeFacts, OrderLeases,
    OrderOutbox, RepairBacklog, RepairPace, ScanSchedule, assess_audited, explain, needs_six_hosts,
};
use dfs_supervision::slot::{ActorSlot, AskError};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{OwnedTask, Scope};
use planning::RoundDemand;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use round::{BackgroundScans, RepairRound};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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

/// A handle to the [`RepairScheduler`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct RepairHandle {
    /// Where the actor receives its messages.
    pub slot: ActorSlot<RepairMessage>,
    /// The progress of the leader's paced scans.
    pub scans: ScanStatuses,
    /// The small blobs whose last replicas are on their way.
    pub late: Arc<Mutex<LateReplicas>>,
    /// The last time at which repair was known not to be copying any chunks.
    no_copies_at: Arc<Mutex<Option<Instant>>>,
    /// True if some chunks had no usable replica at the last observation.
    lacks_chunks: Arc<AtomicBool>,
    /// True while erasure coding is waiting for a metadata backup.
    awaits_backup: Arc<AtomicBool>,
    /// The number of client requests since the last observation.
    client_requests: Arc<AtomicU64>,
    /// The timing of heartbeats while many orders are in progress.
    heartbeat_pace: Arc<Mutex<Option<HeartbeatPace>>>,
}

impl RepairHandle {
    /// Returns the last time at which repair was known not to be copying any chunks.
    ///
    /// All later orders are based on metadata that was read after this time.
    #[must_use]
    pub fn no_copies_at(&self) -> Option<Instant> {
        *self.no_copies_at.lock()
    }

    /// Returns true if some chunks have no usable replica.
    #[must_use]
    pub fn lacks_chunks(&self) -> bool {
        self.lacks_chunks.load(Ordering::Relaxed)
    }

    /// Returns true while erasure coding is waiting for a metadata backup.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        self.awaits_backup.load(Ordering::Relaxed)
    }

    /// Counts a client's request. Repair slows down while there are many.
    pub fn count_client_request(&self) {
        self.client_requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the timing of heartbeats, if many orders are in progress.
    #[must_use]
    pub fn heartbeat_pace(&self) -> Option<HeartbeatPace> {
        *self.heartbeat_pace.lock()
    }

    /// Returns the orders for a storage node's heartbeat reply, and marks them as sent.
    ///
    /// Also renews the leases of the running transfers in `activity`.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn orders(
        &self,
        node: NodeId,
        activity: RepairActivity,
        deadline: Instant,
    ) -> Result<NodeOrders, AskError> {
        self.slot.ask(|port| RepairMessage::Heartbeat(node, activity, port), deadline).await
    }

    /// Corrects receipts (results of repair orders) before they are written to the Raft log.
    ///
    /// A new replica may replace another node's replica only if that node is dead, is draining or
    /// has lost its data. Otherwise the corrected receipt adds the new replica and keeps the old
    /// one.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn judge(
        &self,
        receipts: Vec<Receipt>,
        deadline: Instant,
    ) -> Result<Vec<Receipt>, AskError> {
        self.slot.ask(|port| RepairMessage::Judge(receipts, port), deadline).await
    }

    /// Returns the live, active nodes whose replicas count when `node` deletes surplus ones.
    ///
    /// The set is empty while repair is copying chunks to `node`, so that the node does not undo
    /// that work.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn alive_without_copies_to(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<OtherNodes, AskError> {
        self.slot.ask(|port| RepairMessage::Alive(node, None, port), deadline).await
    }

    /// Like [`RepairHandle::alive_without_copies_to`], but only copies of `records` matter.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn alive_for_deletion(
        &self,
        node: NodeId,
        records: Vec<InventoryRecord>,
        deadline: Instant,
    ) -> Result<OtherNodes, AskError> {
        self.slot.ask(|port| RepairMessage::Alive(node, Some(records), port), deadline).await
    }

    /// Returns the state of repair. Empty on a follower.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn summary(&self, deadline: Instant) -> Result<RepairStatus, AskError> {
        self.slot.ask(RepairMessage::Summary, deadline).await
    }

    /// Notifies the scheduler that a storage node's receipts are now in the Raft log.
    ///
    /// If the scheduler is restarting, the message is lost. Its next scan then finds the new
    /// replicas.
    pub fn recorded(&self, node: NodeId, receipts: Vec<Receipt>) {
        let _ = self.slot.cast(RepairMessage::Recorded(node, receipts));
    }

    /// Notifies the scheduler that blobs may have got another class of disks.
    ///
    /// If the message is lost, the scheduler notices the change in its next round.
    pub fn classes_changed(&self) {
        let _ = self.slot.cast(RepairMessage::ClassesChanged);
    }

    /// Reports the current health of all storage nodes to the scheduler.
    pub fn observed(&self, observation: Observation) {
        let _ = self.slot.cast(RepairMessage::Observed(observation));
    }

    /// Makes the scheduler forget its progress, because the leadership may have changed.
    pub fn reset_progress(&self) {
        let _ = self.slot.cast(RepairMessage::Deposed);
    }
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

    /// Estimates how long repair will take, from its average speed since it was last idle.
    ///
    /// `backlog_bytes` is the amount that is known to need copying. Returns `None` until something
    /// has been copied.
    fn time_remaining(
        &self,
        nodes: &KnownNodes,
        backlog_bytes: u64,
        now: Duration,
    ) -> Option<Duration> {
        let period = self.busy_period?;
        let copied_bytes = self.bytes_made.saturating_sub(period.bytes_before);
        if copied_bytes == 0 {
            return None;
        }

        // A full backlog holds only part of the work. In that case, estimate the total from the
        // data on dead and draining nodes, all of which must be copied.
        let mut remaining_bytes = backlog_bytes;
        if self.backlog.is_nearly_full() {
            let is_leaving = |node: &&NodeFacts| match node.mode {
                NodeMode::Active => node.health == Health::Dead && !node.is_awaited,
                mode => !mode.stays(),
            };
            let leaving_bytes: u64 =
                nodes.values().filter(is_leaving).map(|node| node.chunk_bytes).sum();
            remaining_bytes = remaining_bytes.max(leaving_bytes.saturating_sub(copied_bytes));
        }

        let elapsed = now.saturating_sub(period.started_at);
        Duration::try_from_secs_f64(
            elapsed.as_secs_f64() * remaining_bytes as f64 / copied_bytes as f64,
        )
        .ok()
    }
}

impl RepairState {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Applies a new observation of the storage nodes, and starts the next round.
    fn observed(&mut self, observation: Observation, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;

        // After an election, the previous leader's orders may still be running.
        if progress.observation.is_none() {
            progress.leases.expect_unknown_copies(now);
        }

        progress.audit.get_or_insert_with(|| audit::start(&self.arguments));
        progress.census.get_or_insert_with(|| CensusTask::start(&self.arguments));

        // Drop the orders that timed out, or whose nodes died or restarted.
        progress.orders_failed += progress.leases.expire(&observation.nodes, now) as u64;

        // Pass the nodes' state to the scans, the order outbox, rebalancing and erasure coding.
        progress.schedule.observe(&observation.nodes);
        progress.outbox.observe(&observation.nodes);
        progress.balancer.observe(&observation.nodes, &observation.settings, &progress.leases, now);
        progress.converter.observe(
            &observation.nodes,
            &observation.settings,
            observation.backed_up,
            now,
        );
        self.arguments
            .handle
            .awaits_backup
            .store(progress.converter.awaits_backup(), Ordering::Relaxed);

        // A change in the nodes may unblock repairs, so check the whole backlog again.
        if progress.observation.as_ref().is_none_or(|previous| has_changed(previous, &observation))
        {
            progress.backlog.hurry_all(now);
        }
        if progress.observation.as_ref().is_none_or(|old| old.settings != observation.settings) {
            progress.demand = RoundDemand::Counters;
        }

        let handle = &self.arguments.handle;
        progress.pace.observe(handle.client_requests.swap(0, Ordering::Relaxed));
        progress.pace.note_orders(progress.unfinished_orders(), now);
        if progress.backlog.is_busy() {
            progress.pace.note_waiting(now);
        }
        *handle.heartbeat_pace.lock() =
            progress.pace.heartbeats(observation.nodes.len(), &observation.settings, now);
        progress.deletions.expire(now);
        progress.observation = Some(observation);
        progress.update_throttle(now);

        self.update_searches(me);
        self.announce();
        self.read(me);
    }

    /// Publishes the state of repair through the handle and the event log.
    fn announce(&mut self) {
        let summary = self.summary();
        let now = self.now();
        self.arguments.handle.lacks_chunks.store(summary.chunks_unavailable > 0, Ordering::Relaxed);
        self.progress.announcer.observe(summary, now, &self.arguments.events);
    }

    /// Writes pending erasure coding progress to the log, unless such a write is running.
    fn advance_coding(&mut self, me: &ActorRef<RepairMessage>) {
        let RepairProgress { observation: Some(observation), converter, advancing, .. } =
            &mut self.progress
        else {
            return;
        };
        if advancing.is_some() {
            return;
        }
        let Some(command) = converter.next_command(&observation.nodes) else { return };

        let groups = command.steps.iter().map(|(group, _)| *group).collect();
        let raft = self.arguments.raft.clone();
        let me = me.clone();
        let write = async move {
            if let Err(refusal) = raft.write(command).await {
                tracing::debug!(
                    %refusal,
                    "failed to record erasure coding steps; they will be planned again"
                );
            }
            let _ = me.send_message(RepairMessage::Advanced(groups));
        };
        *advancing =
            Some(self.arguments.scope.spawn_transient(TaskName::CodingProgress, write).owned());
    }

    /// Plans the next stage of the groups whose conversion steps were just written.
    fn advanced(&mut self, groups: Vec<GroupId>, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        for group in groups {
            self.progress.backlog.follow_up(group, now);
        }

        self.progress.advancing = None;
        self.progress.demand = RoundDemand::Counters;
        self.advance_coding(me);
        self.read(me);
    }

    /// Ends the storing of a search's position. A position that was not stored is offered again.
    fn position_written(&mut self, kind: ScanKind, is_stored: bool) {
        let RepairProgress { balancer, converter, storing, .. } = &mut self.progress;
        *storing = None;

        for scan in [balancer.checkpoint(), converter.checkpoint()] {
            if scan.kind() == kind && !is_stored {
                scan.handle_store_failure();
            }
        }
    }

    /// Replies with a storage node's repair orders, unless the caller has stopped waiting.
    ///
    /// Also renews the leases of the node's running transfers, and charges its work to its host.
    fn hand_out(
        &mut self,
        node: NodeId,
        activity: &RepairActivity,
        port: RpcReplyPort<NodeOrders>,
    ) {
        if port.is_closed() {
            return;
        }

        let now = self.now();
        let RepairProgress { observation, outbox, leases, balancer, throttle, .. } =
            &mut self.progress;
        leases.renew(node, &activity.copying, now);
        if let Some(Observation { nodes, settings, .. }) = observation {
            throttle.handle_heartbeat(node, activity, nodes, settings, now);
        }

        let orders = outbox.hand_out(node, leases, now);
        let surplus = balancer.hand_out(node);
        let _ = port.send(NodeOrders { orders, surplus });
    }

    /// Corrects the results of repair orders, so that a new replica never replaces a healthy one.
    ///
    /// Clears `replaces` unless the old replica's node is dead, is leaving, or has lost its data.
    /// Also keeps a result valid if its target has only deleted other chunks since the order.
    fn judge(&self, mut receipts: Vec<Receipt>) -> Vec<Receipt> {
        let nodes = self.progress.observation.as_ref().map(|observation| &observation.nodes);
        let is_leaving = |node: &NodeFacts| node.health == Health::Dead || !node.mode.stays();
        let is_replaceable =
            |node: NodeId| nodes.and_then(|nodes| nodes.get(&node)).is_some_and(is_leaving);

        for copy in receipts.iter_mut().filter_map(|receipt| receipt.copy.as_mut()) {
            if copy.reason != CopyReason::StoreLost {
                copy.replaces = copy.replaces.filter(|old_holder| is_replaceable(*old_holder));
            }
        }
        for receipt in &mut receipts {
            self.progress.deletions.renew(receipt);
        }
        receipts
    }

    /// Returns the live, active nodes whose replicas count when `node` deletes surplus ones.
    ///
    /// Returns no nodes, which prevents the deletions, while repair is copying one of the `records`
    /// to `node`, or this leader is too new to detect dead nodes. `None` stands for all chunks.
    fn alive_without_copies_to(
        &self,
        node: NodeId,
        records: Option<&[InventoryRecord]>,
    ) -> OtherNodes {
        let leases = &self.progress.leases;
        let is_arriving = |record: &InventoryRecord| {
            leases.of_chunk(record.chunk, record.epoch).any(|(target, _)| target == node)
        };
        // `takes` counts the copies that the node is receiving.
        let is_target = leases.busy(node).takes > 0
            && records.is_none_or(|records| records.iter().any(is_arriving));

        let Some(observation) = &self.progress.observation else { return OtherNodes::default() };
        if is_target || !observation.listened {
            return OtherNodes::default();
        }

        // True if each of a stripe's six shards must be on its own host.
        let has_six_hosts =
            self.progress.converter.has_parity() && needs_six_hosts(&observation.nodes);
        let nodes = observation.nodes.iter().filter(|(_, facts)| facts.is_dependable());
        OtherNodes { alive: nodes.map(|(node, _)| *node).collect(), has_six_hosts }
    }

    /// Completes the repair orders whose results (`receipts`) are now logged, and rechecks their
    /// groups.
    fn recorded(&mut self, node: NodeId, receipts: &[Receipt], me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;

        for receipt in receipts {
            let copied_bytes = progress.leases.settle(node, receipt, now);
            progress.copies_made += u64::from(copied_bytes.is_some());
            progress.bytes_made += copied_bytes.unwrap_or(0);

            // A node that reports damage on its own uses `OrderMark::NONE`. Such a receipt is not a
            // failed order.
            let was_ordered = receipt.mark != OrderMark::NONE;
            progress.orders_failed +=
                u64::from(was_ordered && !matches!(receipt.outcome, OrderOutcome::Done { .. }));

            let group = (receipt.chunk.blob.number, receipt.chunk.index.group().data());
            // `Disagrees` means that a computed shard did not match its recorded checksum.
            if receipt.outcome == OrderOutcome::Disagrees {
                progress.converter.handle_disagreement(group, node);
                tracing::error!(
                    %node,
                    chunk = %receipt.chunk,
                    "a node computed different bytes for a shard; check its memory"
                );
            }
            // Check the group again at once, because it may need further repair.
            if receipt.reports_loss() {
                progress.backlog.add_loss(group, now);
            }
            if copied_bytes.is_some() {
                progress.balancer.handle_copied();
                progress.backlog.follow_up(group, now);
            } else {
                progress.backlog.hurry(group, now);
            }
        }

        self.read(me);
    }

    /// Adds the audited groups that need repair to the backlog. The next round reads them again.
    fn audited(&mut self, page: &AuditedPage, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        let Some(observation) = &progress.observation else { return };
        progress.unindexed_groups += page.unindexed.len() as u64;

        let time = self.arguments.raft.cluster_time();
        for group in &page.groups {
            if self.arguments.handle.late.lock().awaits(group, &observation.nodes, time) {
                continue;
            }
            if observation.listened {
                progress.converter.review(group, &observation.nodes);
            }
            if let Some(needs) = assess_audited(group, &observation.nodes) {
                progress.backlog.note(group, needs, now);
            } else {
                progress.balancer.review(group, &observation.nodes);
            }
        }
        self.read(me);
    }

    /// Checks groups that the census found badly spread.
    fn check_spread(&mut self, groups: Vec<GroupId>, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        for group in groups {
            self.progress.backlog.add_suspect(group, now);
        }
        self.read(me);
    }

    /// Replies with the state of the least healthy chunk in `groups`.
    ///
    /// A follower does not reply, nor does a leader that has yet to observe a new storage node. The
    /// client then tries again.
    fn explain(&self, groups: &[GroupFacts], port: RpcReplyPort<Option<ChunkExplanation>>) {
        let RepairProgress { observation: Some(observation), leases, backlog, .. } = &self.progress
        else {
            return;
        };

        // The replicas on a node that registered after the last observation would seem lost.
        let registry = self.arguments.raft.storage_nodes();
        if registry.iter().any(|record| !observation.nodes.contains_key(&record.node)) {
            return;
        }

        let now = self.now();
        let time = self.arguments.raft.cluster_time();
        let view =
            ClusterView { nodes: &observation.nodes, listened: observation.listened, now, time };
        let _ = port.send(explain(groups, &view, leases, backlog));
    }

    /// Returns the blobs that lack the most replicas. Empty until this leader can detect dead
    /// nodes.
    fn degraded_blobs(&self) -> DegradedBlobs {
        if self.progress.has_listened() {
            self.progress.backlog.degraded_blobs()
        } else {
            DegradedBlobs::default()
        }
    }

    fn known_losses(&self) -> Option<KnownLosses> {
        let RepairProgress { observation, schedule, backlog, .. } = &self.progress;
        let nodes = &observation.as_ref()?.nodes;

        // The replicas on a node that registered after the last observation would seem lost.
        let registry = self.arguments.raft.storage_nodes();
        let is_current = registry.iter().all(|record| nodes.contains_key(&record.node));
        let is_complete = schedule.swept().is_some() && !schedule.is_catching_up();
        is_current.then(|| backlog.known_losses(nodes, is_complete))
    }

    /// Summarises the progress of repair. Empty if this node is not the leader.
    fn summary(&self) -> RepairSummary {
        let progress = &self.progress;
        let now = self.now();
        let RepairProgress { observation: Some(observation), schedule, backlog, leases, .. } =
            progress
        else {
            return RepairSummary::default();
        };

        // The time since the scans for missing replicas last completed.
        let swept = schedule.swept().map(|swept| now.saturating_sub(swept));
        if !observation.listened {
            // A new leader cannot detect dead nodes yet. It reports its scan only if all nodes are
            // alive and no replica is missing.
            let is_all_healthy =
                observation.nodes.values().all(|node| node.health == Health::Alive)
                    && backlog.needs().all(|needs| needs.chunks_below == 0);
            let swept = if is_all_healthy { swept } else { None };
            return RepairSummary { swept, ..RepairSummary::default() };
        }

        let mut summary = RepairSummary {
            listened: true,
            swept,
            more: backlog.is_nearly_full() || schedule.is_catching_up(),
            copies_under_way: leases.copies() as u64,
            verifies_under_way: leases.verifies() as u64,
            copies_made: progress.copies_made,
            bytes_made: progress.bytes_made,
            orders_failed: progress.orders_failed,
            unindexed_groups: progress.unindexed_groups,
            held_back: backlog.waits(),
            balance: progress.balancer.summary(),
            balance_left: progress.balancer.left(now),
            files_below: backlog.files_with(|needs| needs.chunks_below > 0),
            files_unavailable: backlog.files_with(|needs| needs.chunks_unavailable > 0),
            ..RepairSummary::default()
        };

        let mut bytes_to_copy = 0;
        for needs in backlog.needs() {
            bytes_to_copy += needs.bytes_to_copy;
            summary.chunks_below += u64::from(needs.chunks_below);
            summary.chunks_unavailable += u64::from(needs.chunks_unavailable);
            summary.lacking += needs.lacking;
            summary.copies_missing += u64::from(needs.copies_missing);
            summary.bytes_missing += needs.bytes_missing;
        }

        // An empty backlog proves nothing until the scans have found the groups that it dropped.
        if summary.chunks_below == 0 && schedule.is_catching_up() {
            summary.swept = None;
        }

        summary.eta = progress.time_remaining(&observation.nodes, bytes_to_copy, now);
        summary
    }
}

/// Returns true if the storage nodes have changed in a way that may allow more repairs.
fn has_changed(before: &Observation, after: &Observation) -> bool {
    let relevant_facts = |facts: &NodeFacts| {
        (facts.incarnation, facts.health, facts.mode, facts.takes_chunks, facts.is_awaited)
    };
    let nodes = |observation: &Observation| {
        observation
            .nodes
            .iter()
            .map(|(node, facts)| (*node, relevant_facts(facts)))
            .collect::<Vec<_>>()
    };

    before.listened != after.listened || nodes(before) != nodes(after)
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
