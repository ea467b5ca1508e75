//! `RepairScheduler`: finds chunks with missing copies, and orders storage nodes to make new ones.
//!
//! The actor runs on the metadata leader. It tracks the groups of chunks to read ([`ScanSchedule`]), the groups that
//! need repair ([`RepairBacklog`]), the orders in progress ([`OrderLeases`]), and the orders that wait for the next
//! heartbeat of their storage node ([`OrderOutbox`]). All this is in memory only. After a failover, the next leader
//! starts over. That may repeat orders, which is harmless.
//!
//! Every second, the `NodeWatcher` sends the health of all storage nodes. When a node has finished an order, its
//! heartbeat contains a receipt, which is stored in the Raft log and then passed to this actor. Groups are read in
//! rounds, one task at a time. A round reads at most three times [`REPAIR_PAGE_MAX`] groups. The reply to a heartbeat
//! contains at most [`ORDERS_PER_HEARTBEAT_MAX`](dfs_core::limit::ORDERS_PER_HEARTBEAT_MAX) orders. In the supervision
//! tree of a metadata node, the actor starts before the `NodeWatcher`.
//!
//! `dfs_core::repair` decides which copies to make, its [`Balancer`] which ones to move or delete, and its [`Converter`] which
//! groups get parity.

use dfs_core::task::TaskName;
use dfs_core::wire::metadata::NodeMode;
mod announcer;
mod round;

use crate::metadata::event_log::EventLog;
use announcer::Announcer;
use dfs_core::checksum::Digest;
use dfs_core::health::Problem;
use dfs_core::id::{ChunkId, NodeId};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::repair::{
    Balancer, ChunkExplanation, ClusterView, Converter, DegradedBlobs, GroupFacts, GroupId, GroupScan, HostLayout,
    KnownNodes, NodeFacts, OrderLeases, OrderOutbox, RepairBacklog, RepairSummary, ScanSchedule, SpreadSummary, assess,
    explain, needs_six_hosts, plan,
};
use dfs_core::settings::ClusterSettings;
use dfs_core::wire::membership::{CopyReason, InventoryRecord, Order, OrderMark, OrderOutcome, Receipt};
use dfs_core::wire::metadata::Health;
use dfs_engine::raft::RaftHandle;
use dfs_supervision::slot::{ActorSlot, AskError};
use dfs_transport::lock::Mutex;
use dfs_transport::world::{OwnedTask, Scope};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use round::{FoundGroups, RepairRound};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Time after which a group (up to 16 consecutive chunks of a blob) is checked again if its missing copies are being
/// made, or must wait for a short time, for example because storage nodes are busy.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// Time after which a group of chunks is checked again if no storage node can repair it now. If a storage node changes,
/// for example becomes alive again, the group is checked earlier.
const LOOK_AGAIN_STUCK: Duration = Duration::from_secs(30);

/// What the leader knows about the storage nodes at one moment.
#[derive(Clone, Debug)]
pub struct Observation {
    /// True if this leader has received heartbeats for long enough to declare silent nodes dead.
    pub listened: bool,
    /// All registered storage nodes, with their health and free space.
    pub nodes: KnownNodes,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
    /// The index of the last log entry that a backup of the metadata contains.
    pub backed_up: Option<u64>,
}

/// The nodes whose replicas count when another node wants to delete a surplus replica.
#[derive(Clone, Debug, Default)]
pub struct OtherNodes {
    /// The nodes that are alive and active.
    pub alive: BTreeSet<NodeId>,
    /// True if six hosts have room, so that each member of a stripe needs a host of its own.
    pub has_six_hosts: bool,
}

/// The orders for a storage node, and the surplus copies that it should delete.
pub type NodeOrders = (Vec<Order>, Vec<InventoryRecord>);

/// A message to the [`RepairScheduler`].
pub enum RepairMessage {
    /// The current health of all storage nodes, sent by the `NodeWatcher` every second.
    Observed(Observation),
    /// Groups of chunks were read from the metadata. The scheduler now plans their repair.
    Read(Box<RepairRound>),
    /// A storage node sent a heartbeat. It lists the copies that the node is sending. Reply with the orders for this node.
    Heartbeat(NodeId, Vec<(ChunkId, NodeId)>, RpcReplyPort<NodeOrders>),
    /// Check these receipts (results of repair orders) before they are recorded, and reply with the corrected ones. See
    /// [`RepairHandle::judge`].
    Judge(Vec<Receipt>, RpcReplyPort<Vec<Receipt>>),
    /// A storage node may have surplus copies. Reply as described at [`RepairHandle::alive_without_copies_to`].
    Alive(NodeId, RpcReplyPort<OtherNodes>),
    /// A storage node has computed the checksums of the parity of a group.
    Encoded(NodeId, GroupId, Vec<Digest>),
    /// The log entry with the last steps of erasure coding is written, or has failed.
    Advanced,
    /// These receipts (results of orders) of a storage node are now stored in the Raft log. The scheduler checks these
    /// chunks again.
    Recorded(NodeId, Vec<Receipt>),
    /// Reply with the progress of repair, and with the spread of chunks over these hosts.
    Summary(HostLayout, RpcReplyPort<(RepairSummary, SpreadSummary, Vec<Problem>)>),
    /// Reply with the blobs that lack the most copies.
    Degraded(RpcReplyPort<DegradedBlobs>),
    /// Reply with an explanation of the chunk in these groups that is in the worst state. Only a leader replies.
    Explain(Vec<GroupFacts>, RpcReplyPort<Option<ChunkExplanation>>),
    /// This metadata node is no longer the leader. The scheduler forgets its progress.
    Deposed,
}

/// A handle to the [`RepairScheduler`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct RepairHandle {
    /// Where the actor receives its messages.
    pub slot: ActorSlot<RepairMessage>,
    /// When the actor last found that no copies were being made.
    no_copies_at: Arc<Mutex<Option<Instant>>>,
    /// True if the last observation has found chunks without a usable copy.
    lacks_chunks: Arc<AtomicBool>,
    /// True while parity waits for a backup of the metadata.
    awaits_backup: Arc<AtomicBool>,
}

impl RepairHandle {
    /// Returns the latest known time at which no storage node made copies for repair. Copies that were ordered after it are
    /// based on a later state of the metadata.
    #[must_use]
    pub fn no_copies_at(&self) -> Option<Instant> {
        *self.no_copies_at.lock()
    }

    /// Returns true if some chunks have no usable copy.
    #[must_use]
    pub fn lacks_chunks(&self) -> bool {
        self.lacks_chunks.load(Ordering::Relaxed)
    }

    /// Returns true while parity waits for a backup of the metadata.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        self.awaits_backup.load(Ordering::Relaxed)
    }

    /// Returns the repair orders to send with the reply to a storage node's heartbeat, and counts them as sent. Renews the
    /// leases of the copies that the node is `copying`.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn orders(
        &self,
        node: NodeId,
        copying: Vec<(ChunkId, NodeId)>,
        deadline: Instant,
    ) -> Result<NodeOrders, AskError> {
        self.slot.ask(|orders| RepairMessage::Heartbeat(node, copying, orders), deadline).await
    }

    /// Corrects receipts (results of repair orders) before they are written to the Raft log.
    ///
    /// A new copy may replace the copy of another node only if this leader considers that node dead, or if that node
    /// is draining or has lost its data. Otherwise the returned receipt adds the new copy and replaces none.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn judge(&self, receipts: Vec<Receipt>, deadline: Instant) -> Result<Vec<Receipt>, AskError> {
        self.slot.ask(|judged| RepairMessage::Judge(receipts, judged), deadline).await
    }

    /// Returns the storage nodes that are alive and active, so that their copies allow `node` to delete its own ones. Returns none while
    /// repair copies chunks to `node`: it would have to repeat this.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn alive_without_copies_to(&self, node: NodeId, deadline: Instant) -> Result<OtherNodes, AskError> {
        self.slot.ask(|alive| RepairMessage::Alive(node, alive), deadline).await
    }

    /// Returns the progress of repair, the spread of chunks over the hosts of `layout`, and the problems of erasure coding. All are
    /// empty if this metadata node is not the leader.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn summary(
        &self,
        layout: HostLayout,
        deadline: Instant,
    ) -> Result<(RepairSummary, SpreadSummary, Vec<Problem>), AskError> {
        self.slot.ask(|port| RepairMessage::Summary(layout, port), deadline).await
    }

    /// Reports to the scheduler that these receipts (results of repair orders) of a storage node are now stored in the
    /// Raft log.
    ///
    /// If the scheduler is restarting, this report is lost. The scheduler then checks the chunks again and finds the
    /// new copies.
    pub fn recorded(&self, node: NodeId, receipts: Vec<Receipt>) {
        let _ = self.slot.cast(RepairMessage::Recorded(node, receipts));
    }

    /// Reports the current health of all storage nodes to the scheduler.
    pub fn observed(&self, observation: Observation) {
        let _ = self.slot.cast(RepairMessage::Observed(observation));
    }

    /// Reports to the scheduler that this metadata node is no longer the leader.
    pub fn deposed(&self) {
        let _ = self.slot.cast(RepairMessage::Deposed);
    }
}

/// The actor that finds chunks with missing copies and orders new ones.
pub struct RepairScheduler;

/// The arguments for starting a [`RepairScheduler`].
#[derive(Clone)]
pub struct RepairArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores where the copies of each chunk are.
    pub raft: RaftHandle,
    /// The handle through which others reach this actor.
    pub handle: RepairHandle,
    /// Records decisions for operators.
    pub events: EventLog,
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
    seen: Option<Observation>,
    agenda: ScanSchedule,
    backlog: RepairBacklog,
    leases: OrderLeases,
    outbox: OrderOutbox,
    balancer: Balancer,
    converter: Converter,
    /// The task that writes steps of erasure coding to the log.
    advancing: Option<OwnedTask<()>>,
    announcer: Announcer,
    /// The task that reads groups of chunks from the metadata. `None` if no groups are being read.
    reading: Option<OwnedTask<()>>,
    copies_made: u64,
    bytes_made: u64,
    orders_failed: u64,
    unindexed_groups: u64,
    /// The time since which there have always been copies in progress, and the value of `bytes_made` at that time. Used
    /// to estimate how long repair will take.
    pace_since: Option<(Duration, u64)>,
}

impl RepairProgress {
    /// Returns the groups to search for copies that should move, and those to search for conversions. Repair comes first.
    fn pages_to_search(&self) -> [Option<GroupScan>; 2] {
        let knows_losses = self.seen.as_ref().is_some_and(|seen| seen.listened) && !self.agenda.is_urgent();
        [self.balancer.next_page(), self.converter.next_page()]
            .map(|page| page.filter(|_| knows_losses && !self.backlog.is_busy()))
    }
}

impl RepairState {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Handles new information about the storage nodes. Drops orders that have timed out or whose nodes have died or
    /// restarted. If a node has changed, all groups of chunks that need repair are checked again.
    fn observed(&mut self, observation: Observation, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        if progress.seen.is_none() {
            progress.leases.expect_unknown_copies(now);
        }
        progress.orders_failed += progress.leases.expire(&observation.nodes, now) as u64;
        progress.agenda.observe(&observation.nodes);
        let hosts = observation.nodes.iter().map(|(node, facts)| (*node, facts.domains, facts.mode.stays()));
        progress.agenda.observe_layout(HostLayout::new(hosts, observation.settings.write_domains_max));
        progress.outbox.observe(&observation.nodes);
        progress.balancer.observe(&observation.nodes, &observation.settings, &progress.leases, now);
        progress.converter.observe(&observation.nodes, &observation.settings, observation.backed_up, now);
        self.arguments.handle.awaits_backup.store(progress.converter.awaits_backup(), Ordering::Relaxed);
        if progress.seen.as_ref().is_none_or(|seen| has_changed(seen, &observation)) {
            progress.backlog.hurry_all(now);
        }
        progress.seen = Some(observation);
        self.announce();
        self.read(me);
    }

    fn announce(&mut self) {
        let (summary, now) = (self.summary(), self.now());
        self.arguments.handle.lacks_chunks.store(summary.chunks_unavailable > 0, Ordering::Relaxed);
        self.progress.announcer.observe(summary, now, &self.arguments.events);
    }

    /// Starts to read the next groups of chunks from the metadata, unless a read is in progress or there is nothing to
    /// read.
    fn read(&mut self, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        if progress.reading.is_some() || progress.seen.is_none() {
            return;
        }
        let may_plan = progress.leases.begin_round();
        if !progress.leases.copies_may_run(now) {
            *self.arguments.handle.no_copies_at.lock() = Some(Instant::now());
        }
        let due = if may_plan { progress.backlog.due(now, REPAIR_PAGE_MAX) } else { Vec::new() };
        let page = progress.agenda.next(now);
        let searches = progress.pages_to_search();
        if due.is_empty() && page.is_none() && searches == [None, None] {
            return;
        }
        let (arguments, me) = (self.arguments.clone(), me.clone());
        let reading = async move {
            let round = RepairRound::read(&arguments, due, page, searches).await;
            let _ = me.send_message(RepairMessage::Read(Box::new(round)));
        };
        progress.reading = Some(self.arguments.scope.spawn_transient(TaskName::RepairScan, reading).owned());
    }

    /// Plans the repair of the groups of chunks that were read, and queues orders for the storage nodes.
    fn plan(&mut self, round: RepairRound, me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        progress.reading = None;
        let (Some(seen), Some(found)) = (&progress.seen, round.found) else { return };
        let FoundGroups { groups, next, unindexed, movable, convertible, coding } = found;
        progress.converter.note(coding);
        if let Some((blob, group)) = unindexed.first() {
            let groups = unindexed.len();
            tracing::error!(groups, %blob, %group, "an index of the metadata lacks groups of chunks; please report this bug");
        }
        progress.unindexed_groups += unindexed.len() as u64;
        // Groups that no longer exist need no repair.
        for place in round.due.iter().filter(|place| !groups.iter().any(|group| (group.blob, group.group) == **place)) {
            progress.backlog.forget(*place);
        }
        let mut needy = Vec::new();
        for group in groups {
            let needs = assess(&group, &seen.nodes);
            progress.agenda.note(&group, &needs);
            if seen.listened {
                progress.converter.review(&group, &seen.nodes);
            }
            needy.extend(progress.backlog.note(&group, needs, now).map(|since| (group, since)));
        }
        if let Some(page) = &round.page {
            progress.agenda.read(page, next, now);
        }
        let seeks_confined = progress.agenda.hurry_confined(&progress.backlog);
        let time = self.arguments.raft.cluster_time();
        let situation = ClusterView { nodes: &seen.nodes, listened: seen.listened, now, time };
        let mut plan = plan(&needy, &situation, &mut progress.leases);
        let waits = plan.waits();
        for (group, _) in &needy {
            let place = (group.blob, group.group);
            let waits = waits.get(&place).copied();
            progress.balancer.choose_surplus(group, &situation);
            let is_stuck = waits.is_some_and(|(why, _)| why.is_stuck());
            progress.backlog.planned(place, waits, now + if is_stuck { LOOK_AGAIN_STUCK } else { LOOK_AGAIN });
        }
        if let Some((groups, next)) = movable {
            plan.orders.extend(progress.balancer.plan((&groups, next), &situation, &mut progress.leases));
        }
        if let Some((groups, next)) = convertible {
            let RepairProgress { converter, leases, balancer, .. } = progress;
            plan.orders.extend(converter.plan((&groups, next), &situation, leases, balancer));
        }
        for (node, task) in plan.orders {
            progress.outbox.put(node, Order { mark: round.mark, task, token: None }, now);
        }
        if progress.leases.copies() == 0 {
            progress.pace_since = None;
        } else {
            progress.pace_since.get_or_insert((now, progress.bytes_made));
        }
        // A short repair can be over before the next observation.
        if progress.leases.copies() > 0 && !progress.announcer.knows_of_repair() {
            self.announce();
        }
        // Losses that this leader does not know yet are read without a pause. Otherwise the next round starts when new
        // node health arrives.
        if seeks_confined || self.progress.agenda.is_urgent() || self.progress.pages_to_search() != [None, None] {
            self.read(me);
        }
        self.advance_coding(me);
    }

    /// Writes the steps of erasure coding that are due to the log, one entry at a time.
    fn advance_coding(&mut self, me: &ActorRef<RepairMessage>) {
        let RepairProgress { seen: Some(seen), converter, advancing: advancing @ None, .. } = &mut self.progress else {
            return;
        };
        let Some(command) = converter.next_command(&seen.nodes) else { return };
        let (raft, me) = (self.arguments.raft.clone(), me.clone());
        let write = async move {
            if let Err(refusal) = raft.write(command).await {
                tracing::debug!(%refusal, "steps of erasure coding were not recorded, and are planned again");
            }
            let _ = me.send_message(RepairMessage::Advanced);
        };
        *advancing = Some(self.arguments.scope.spawn_transient(TaskName::CodingProgress, write).owned());
    }

    /// Replies to a heartbeat with the orders for this storage node, unless the caller no longer waits for the reply.
    fn hand_out(&mut self, node: NodeId, copying: &[(ChunkId, NodeId)], orders: RpcReplyPort<NodeOrders>) {
        if !orders.is_closed() {
            let now = self.now();
            let RepairProgress { outbox, leases, balancer, .. } = &mut self.progress;
            leases.renew(node, copying, now);
            let _ = orders.send((outbox.hand_out(node, leases, now), balancer.hand_out(node)));
        }
    }

    fn judge(&self, mut receipts: Vec<Receipt>) -> Vec<Receipt> {
        let nodes = self.progress.seen.as_ref().map(|seen| &seen.nodes);
        let leaves = |node: &NodeFacts| node.health == Health::Dead || !node.mode.stays();
        let is_replaced = |node: NodeId| nodes.and_then(|nodes| nodes.get(&node)).is_some_and(leaves);
        for copy in receipts.iter_mut().filter_map(|receipt| receipt.copy.as_mut()) {
            if copy.reason != CopyReason::StoreLost {
                copy.replaces = copy.replaces.filter(|replaced| is_replaced(*replaced));
            }
        }
        receipts
    }

    fn alive_without_copies_to(&self, node: NodeId) -> OtherNodes {
        let is_target = self.progress.leases.busy(node).takes > 0;
        let seen = self.progress.seen.iter().filter(|seen| seen.listened && !is_target);
        let has_six_hosts =
            self.progress.converter.has_parity() && seen.clone().any(|seen| needs_six_hosts(&seen.nodes));
        let nodes = seen.flat_map(|seen| &seen.nodes).filter(|(_, facts)| facts.is_in_service());
        OtherNodes { alive: nodes.map(|(node, _)| *node).collect(), has_six_hosts }
    }

    fn recorded(&mut self, node: NodeId, receipts: &[Receipt], me: &ActorRef<RepairMessage>) {
        let now = self.now();
        let progress = &mut self.progress;
        for receipt in receipts {
            let made = progress.leases.settle(node, receipt, now);
            progress.copies_made += u64::from(made.is_some());
            progress.bytes_made += made.unwrap_or(0);
            let was_ordered = receipt.mark != OrderMark::NONE;
            progress.orders_failed += u64::from(was_ordered && !matches!(receipt.outcome, OrderOutcome::Done { .. }));
            let group = (receipt.chunk.blob.number, receipt.chunk.index.group().data());
            if receipt.outcome == OrderOutcome::Disagrees {
                progress.converter.handle_disagreement(group, node);
                tracing::error!(%node, chunk = %receipt.chunk, "a node has computed other bytes for a member of a stripe; check its memory");
            }
            progress.backlog.hurry(group, now);
        }
        self.read(me);
    }

    fn explain(&self, groups: &[GroupFacts], port: RpcReplyPort<Option<ChunkExplanation>>) {
        let RepairProgress { seen: Some(seen), leases, backlog, .. } = &self.progress else { return };
        let (now, time) = (self.now(), self.arguments.raft.cluster_time());
        let view = ClusterView { nodes: &seen.nodes, listened: seen.listened, now, time };
        let _ = port.send(explain(groups, &view, leases, backlog));
    }

    fn degraded_blobs(&self) -> DegradedBlobs {
        let RepairProgress { seen, backlog, .. } = &self.progress;
        seen.as_ref().filter(|seen| seen.listened).map(|_| backlog.degraded_blobs()).unwrap_or_default()
    }

    fn summary(&self) -> RepairSummary {
        let (progress, now) = (&self.progress, self.now());
        let RepairProgress { seen: Some(seen), agenda, backlog, leases, .. } = progress else {
            return RepairSummary::default();
        };
        let swept = agenda.swept().map(|swept| now.saturating_sub(swept));
        if !seen.listened {
            // If all nodes have reported, a new leader need not wait to know that nothing is missing.
            let is_whole = seen.nodes.values().all(|node| node.health == Health::Alive)
                && backlog.needs().all(|needs| needs.chunks_below == 0);
            return RepairSummary { swept: swept.filter(|_| is_whole), ..RepairSummary::default() };
        }
        let mut summary = RepairSummary {
            listened: true,
            swept,
            more: backlog.is_full(),
            copies_under_way: leases.copies() as u64,
            verifies_under_way: leases.verifies() as u64,
            copies_made: progress.copies_made,
            bytes_made: progress.bytes_made,
            orders_failed: progress.orders_failed,
            unindexed_groups: progress.unindexed_groups,
            held_back: backlog.waits(),
            balance: progress.balancer.summary(),
            balance_left: progress.balancer.left(now).into(),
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
        summary.eta = progress.pace_since.and_then(|(since, bytes)| {
            let made = progress.bytes_made.checked_sub(bytes).filter(|made| *made > 0)?;
            // A full backlog has only a part of the work. Then estimate it from the bytes on dead and draining nodes, which all need copies.
            let is_leaving = |node: &&NodeFacts| match node.mode {
                NodeMode::Active => node.health == Health::Dead && !node.is_awaited,
                mode => !mode.stays(),
            };
            let leaving = seen.nodes.values().filter(is_leaving).filter(|_| summary.more);
            let left = bytes_to_copy.max(leaving.map(|node| node.chunk_bytes).sum::<u64>().saturating_sub(made));
            let seconds = now.saturating_sub(since).as_secs_f64() * left as f64 / made as f64;
            Duration::try_from_secs_f64(seconds).ok()
        });
        summary
    }
}

/// Returns true if the storage nodes have changed in a way that may allow more repairs.
fn has_changed(before: &Observation, now: &Observation) -> bool {
    let relevant =
        |facts: &NodeFacts| (facts.incarnation, facts.health, facts.mode, facts.takes_chunks, facts.is_awaited);
    let nodes =
        |seen: &Observation| seen.nodes.iter().map(|(node, facts)| (*node, relevant(facts))).collect::<Vec<_>>();
    before.listened != now.listened || nodes(before) != nodes(now)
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
            RepairMessage::Heartbeat(node, copying, orders) => state.hand_out(node, &copying, orders),
            RepairMessage::Judge(receipts, judged) => drop(judged.send(state.judge(receipts))),
            RepairMessage::Alive(node, alive) => drop(alive.send(state.alive_without_copies_to(node))),
            RepairMessage::Recorded(node, receipts) => state.recorded(node, &receipts, &me),
            RepairMessage::Encoded(node, group, checksums) => {
                if state.progress.leases.settle_encoding(group, node) {
                    state.progress.converter.handle_encoded(group, node, checksums);
                    state.advance_coding(&me);
                }
            }
            RepairMessage::Advanced => {
                state.progress.advancing = None;
                state.advance_coding(&me);
            }
            RepairMessage::Summary(layout, port) => {
                let RepairProgress { agenda, backlog, converter, seen, .. } = &state.progress;
                let coding =
                    if seen.as_ref().is_some_and(|seen| seen.listened) { converter.problems() } else { Vec::new() };
                let _ = port.send((state.summary(), agenda.spread(&layout, backlog), coding));
            }
            RepairMessage::Degraded(blobs) => drop(blobs.send(state.degraded_blobs())),
            RepairMessage::Explain(groups, port) => state.explain(&groups, port),
            RepairMessage::Deposed => state.progress = RepairProgress::default(),
        }
        Ok(())
    }
}
