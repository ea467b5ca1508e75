//! `HeartbeatActor`: registers this storage node, sends heartbeats, and receives orders.
//!
//! The actor owns one task, which sends one request at a time to the metadata leader. It is part of
//! the storage node's supervision tree. Before the node stops, the actor also reports this to the
//! leader.
//!
//! Heartbeats carry the reports of the [`ReportOutbox`](dfs_engine::report_outbox::ReportOutbox).
//! Replies contain the leader's orders to copy or verify chunks. The `ReplicatorActor` executes
//! them. Replies also list blobs that no file uses any more. The actor deletes their chunks.
//!
//! Each request includes the newest metadata position that the node has seen. If the leader's
//! history lacks that position, its metadata is outdated. It then refuses all storage nodes until
//! the metadata is recovered.
//!
//! An encrypted store waits for its key after each start. The actor asks for it before each
//! heartbeat until the leader has unwrapped it. Everything else here works without the key.
//!
//! After each process start, the node registers with the cluster and gets a new number, its
//! incarnation. Every heartbeat contains this number. The cluster permanently refuses a process if
//! a newer process of the same node has registered, or if the node belongs to another cluster. The
//! actor then fails at every restart, until it reaches the supervisor's restart limit and the node
//! exits with the reason.

mod deletion;
mod position;
mod probe;
mod roster;

pub use roster::RosterStore;

use crate::storage::backup_actor::BackupHandle;
use crate::storage::revocation_store::RevocationStore;
use crate::storage::scrub_actor::ScrubHandle;
use crate::storage::storage_node::StorageNode;
use deletion::Deletion;
use dfs_core::advice;
use dfs_core::format::FormatLevel;
use dfs_core::limit::LEADER_ATTEMPT_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::location::Location;
use dfs_core::types::id::BootId;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::whole_milliseconds;
use dfs_core::types::unit;
use dfs_core::wire::membership::{
    CopyReason, Heartbeat, HeartbeatReply, OrderMark, Register, Registered, Report, UnwrapKey,
};
use dfs_engine::chunk_store::StoreError;
use dfs_engine::directory_level::DirectoryLevel;
use dfs_engine::histogram::Histogram;
use dfs_metadata::repair::disk_scan::{CleanStop, UnknownChunks};
use dfs_supervision::slot::{ActorSlot, AskError};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::exchange::CallError;
use dfs_transport::leader::{MetadataLeader, Patience};
use dfs_transport::peers::UnreachableReason;
use dfs_transport::world::OwnedTask;
use position::KnownPosition;
use probe::Probes;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Instrument;

/// How long a metadata node may be silent.
///
/// With a shorter timeout, retries would add to the load of a node whose disk is already slow.
const LEADER_ATTEMPT: Duration = Duration::from_millis(LEADER_ATTEMPT_MS);
/// How long an attempt may take while packets arrive. A full heartbeat or reply has about 100 KB.
const SLOW_ATTEMPT: Duration = Duration::from_secs(10);
/// How long a registration or heartbeat is retried, including the search for the leader.
const CALL_WITHIN: Duration = Duration::from_secs(5);
/// The average pause before the next request after a failure, or while reports are waiting.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Number of missed heartbeats after which the node logs a warning.
const MISSED_HEARTBEATS: u32 = 3;

/// A message to the [`HeartbeatActor`].
pub enum HeartbeatMessage {
    /// Report to the leader that this node is about to stop, then reply.
    Leave(RpcReplyPort<()>),
}

/// A handle to the [`HeartbeatActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatHandle(pub ActorSlot<HeartbeatMessage>);

impl HeartbeatHandle {
    /// Tells the leader that this node is stopping, so that it gets no new chunks or orders.
    ///
    /// # Errors
    /// Returns an error if the leader did not reply by `deadline`.
    pub async fn leave(&self, deadline: Instant) -> Result<(), AskError> {
        self.0.ask(HeartbeatMessage::Leave, deadline).await
    }
}

/// The arguments for starting a [`HeartbeatActor`].
#[derive(Clone)]
pub struct HeartbeatArguments {
    /// The handle to this actor.
    pub handle: HeartbeatHandle,
    /// The storage node for which the actor sends heartbeats.
    pub node: StorageNode,
    /// Keeps metadata backups when the leader asks for them.
    pub backups: BackupHandle,
    /// The revocation list of this node. The actor keeps it up to date.
    pub revocations: Arc<RevocationStore>,
    /// This node's copy of the roster. The actor keeps it up to date.
    pub roster: RosterStore,
    /// Scrubs the node's chunks. The actor forwards the cluster settings to it.
    pub scrub: ScrubHandle,
    /// This node's endpoint. The actor sets its cluster id and incarnation after registering.
    pub endpoint: Endpoint,
    /// A random id for this process, by which the leader recognises a repeated registration.
    pub boot: BootId,
    /// True if the operator allows the node's data directory to replace an earlier one.
    pub may_replace: bool,
    /// The address at which clients and other nodes can connect to this node.
    pub address: SocketAddr,
    /// The configured addresses of metadata nodes, used to find the leader.
    pub seeds: Vec<HostAddress>,
    /// Set to true once this node has registered with the cluster.
    pub ready: Arc<AtomicBool>,
    /// The cluster setting `remote_metrics`, as of the last heartbeat.
    pub remote_metrics: Arc<AtomicBool>,
    /// Counts successful and failed heartbeats.
    pub meter: Arc<HeartbeatMeter>,
    /// Why the cluster permanently refused this process. Empty unless that has happened.
    pub refused: Arc<OnceLock<String>>,
    /// The node's zone, rack and host.
    pub location: Location,
    /// The data directory's format level. The actor raises it to the cluster's level.
    pub level: Arc<DirectoryLevel>,
}

/// Counts heartbeats and their durations, for metrics.
#[derive(Debug, Default)]
pub struct HeartbeatMeter {
    /// The durations of heartbeats that got a reply, including the search for the leader.
    pub answered: Histogram,
    /// The number of heartbeats that got no reply.
    pub failed: AtomicU64,
}

/// The reason why a registration or a heartbeat failed.
#[derive(Debug, thiserror::Error)]
enum HeartbeatError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// The chunk store cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl HeartbeatError {
    /// Returns true if repeating the request cannot succeed.
    fn is_final(&self) -> bool {
        match self {
            // This refusal ends once an operator recovers the metadata.
            HeartbeatError::Call(CallError::Refused(Refusal::RecoveryNeeded)) => false,
            HeartbeatError::Call(CallError::Refused(refusal)) => !refusal.is_retryable(),
            HeartbeatError::Call(_) | HeartbeatError::Store(StoreError::Full) => false,
            HeartbeatError::Store(_) => true,
        }
    }
}

/// Returns the reason with which a node exits after a permanent refusal.
fn exit_reason(refusal: &Refusal) -> String {
    let step = match refusal {
        Refusal::NodeRemoved => advice!("; to bring a storage node back, run {}", "nodes activate"),
        Refusal::OtherStore => advice!(
            "; mount that one, or if it is lost, run {} (without the service: --join)",
            "disks replace NODE --keep-data"
        ),
        _ => advice!(""),
    };
    format!("the cluster refuses this node: {refusal}{step}")
}

/// The actor that registers this storage node with the metadata leader and sends heartbeats.
pub struct HeartbeatActor;

/// The state of a running [`HeartbeatActor`].
pub struct HeartbeatState {
    arguments: HeartbeatArguments,
    leaving: mpsc::UnboundedSender<RpcReplyPort<()>>,
    #[allow(dead_code, reason = "held: the task ends with the actor")]
    task: OwnedTask<()>,
}

impl HeartbeatArguments {
    /// Returns the record that spares the next process its disk check, if nothing is unreported.
    ///
    /// Call this after the node's actors have stopped.
    #[must_use]
    pub fn clean_stop(&self) -> Option<CleanStop> {
        let cluster = self.endpoint.cluster()?;
        let incarnation = self.endpoint.incarnation()?;

        // After a recovery, the check also finds the replicas that the metadata lacks.
        let reports = &self.node.reports;
        let may_have_unrecorded = cluster.history.is_recovered()
            && (self.scrub.unrecorded_replicas() > 0 || !reports.is_empty());
        // The endpoint learns of a recovery before the node registers again and begins its check.
        let is_checked = self.scrub.is_checked() && self.node.store.cluster() == Some(cluster);

        let is_clean = is_checked && !reports.has_losses() && !may_have_unrecorded;
        is_clean.then_some(CleanStop { cluster, incarnation })
    }

    /// Registers this node and sends heartbeats, until a permanent error occurs.
    ///
    /// `leave_requests` receives the reply ports of [`HeartbeatMessage::Leave`].
    async fn run(
        &self,
        mut leave_requests: mpsc::UnboundedReceiver<RpcReplyPort<()>>,
    ) -> HeartbeatError {
        let leader = MetadataLeader::new(
            self.endpoint.clone(),
            self.seeds.clone(),
            Patience { silence: LEADER_ATTEMPT, total: SLOW_ATTEMPT },
        );
        let position = match KnownPosition::resume(&self.node.scope, self.node.store.clone()).await
        {
            Ok(position) => position,
            Err(error) => return error.into(),
        };

        let mut refused_since = None;
        loop {
            let registration = match self.register(&leader, &position).await {
                Ok(registration) => registration,
                // Another process holds this node's id, and has been silent for the duration
                // `silent`. Retry if that silence began before the first refusal, because the
                // process may have exited.
                Err(HeartbeatError::Call(CallError::Refused(Refusal::NodeInUse {
                    silent,
                    ..
                }))) if refused_since.get_or_insert_with(Instant::now).elapsed()
                    < silent + CALL_WITHIN =>
                {
                    sleep(self.retry_delay()).await;
                    continue;
                }
                Err(error) if error.is_final() => return error,
                // A node that has joined keeps trying, because an upgrade may be in progress.
                Err(
                    error @ HeartbeatError::Call(CallError::Unreachable(UnreachableReason::Hello(
                        Refusal::UnsupportedVersion,
                    ))),
                ) if self.node.store.cluster().is_none() => return error,
                Err(error) => {
                    tracing::info!(%error, "cannot register yet; trying again");
                    sleep(self.retry_delay()).await;
                    continue;
                }
            };
            refused_since = None;

            let result = tokio::select! {
                biased;
                result = self.send_heartbeats(&leader, &registration, &position, &mut leave_requests) => result,
                never = self.revocations.follow(&leader, registration.incarnation) => never,
                never = self.roster.follow(&self.node.scope, &leader) => never,
            };

            if let Err(error) = result {
                return error;
            }
            tracing::warn!("the cluster's metadata was recovered; registering again");
        }
    }

    /// Sends heartbeats for one registration.
    ///
    /// Returns `Ok` if the metadata was recovered, so the node must register again. Returns an
    /// error if retrying cannot help.
    async fn send_heartbeats(
        &self,
        leader: &MetadataLeader,
        registration: &Registered,
        position: &KnownPosition,
        leave_requests: &mut mpsc::UnboundedReceiver<RpcReplyPort<()>>,
    ) -> Result<(), HeartbeatError> {
        let mut deletion =
            Deletion::resume(self.node.store.clone(), self.node.entropy.clone()).await?;
        let mut newest_order = OrderMark::NONE;
        let mut probes = Probes::default();
        let mut interval = registration.settings.heartbeat_interval();
        let mut last_reply_at = Instant::now();
        let mut is_cut_off = false;
        let mut is_leaving = false;
        let mut leave_ports: Vec<RpcReplyPort<()>> = Vec::new();
        // True if the node was offline for so long that repair may have replaced its replicas.
        // Assume so at first, because the downtime before the start is unknown.
        let mut was_offline = true;

        loop {
            let sent_at = Instant::now();
            let heartbeat = self.heartbeat(registration, position, is_leaving, &deletion, &probes);
            let was_unchecked = heartbeat.load.is_unchecked;
            let outcome = leader.call(&heartbeat, |_| CALL_WITHIN).await;
            // A recovery changes the cluster's identity, which ends this registration.
            if !is_leaving && self.endpoint.cluster() != Some(registration.cluster) {
                return Ok(());
            }

            let leader_awaits_check = outcome.is_ok() && was_unchecked;
            let mut next_heartbeat_at = Instant::now() + self.retry_delay();
            match outcome {
                Ok(reply) => {
                    self.meter.answered.record(sent_at.elapsed());
                    if std::mem::take(&mut is_cut_off) {
                        tracing::info!(
                            after = %unit::span(last_reply_at.elapsed()),
                            "the metadata leader is answering heartbeats again"
                        );
                    }

                    // If the cluster is missing chunks, take an inventory: this node may still have
                    // replicas that the metadata dropped while it was offline.
                    was_offline |= last_reply_at.elapsed()
                        >= Duration::from_millis(reply.settings.suspect_after_ms);
                    if reply.lacks_chunks && std::mem::take(&mut was_offline) {
                        self.scrub.take_inventory();
                    }

                    interval = reply.settings.heartbeat_interval();
                    last_reply_at = Instant::now();
                    position.advance(reply.position);
                    self.store_level(reply.level).await;
                    self.revocations.take_reply(&reply);
                    self.roster.version.send_replace(reply.roster_version);
                    probes.follow(&self.node, &reply.probed);
                    self.take_reply(reply, leader, &mut newest_order, &mut deletion);

                    // The leader has now heard about any pending shutdown, so answer the `Leave`
                    // messages.
                    for port in leave_ports.drain(..) {
                        let _ = port.send(());
                    }
                    // Wait a full interval, unless more reports are queued.
                    if self.node.reports.is_empty() {
                        next_heartbeat_at = Instant::now() + interval;
                    }
                }
                Err(error) => {
                    self.meter.failed.fetch_add(1, Ordering::Relaxed);
                    let error = HeartbeatError::from(error);
                    if error.is_final() {
                        return Err(error);
                    }

                    tracing::debug!(%error, "a heartbeat failed; trying again");
                    if !is_cut_off && last_reply_at.elapsed() >= interval * MISSED_HEARTBEATS {
                        is_cut_off = true;
                        tracing::warn!(
                            %error,
                            "cannot reach the metadata leader, or it refused the request; still \
                             trying"
                        );
                    }
                }
            }

            // Wait until the next heartbeat is due, or until there is something to report.
            let urgent_report = async {
                self.node.reports.urgent().await;
                sleep(self.retry_delay()).await;
            };
            tokio::select! {
                () = sleep_until(next_heartbeat_at) => {}
                () = urgent_report => {}
                () = deletion.done() => {}
                () = self.scrub.until_checked(), if leader_awaits_check => {}
                Some(port) = leave_requests.recv() => {
                    is_leaving = true;
                    leave_ports.push(port);
                }
            }

            if !is_leaving {
                self.fetch_data_key(leader).await;
            }
        }
    }

    /// Registers this process with the leader, and saves its cluster membership on disk.
    async fn register(
        &self,
        leader: &MetadataLeader,
        position: &KnownPosition,
    ) -> Result<Registered, HeartbeatError> {
        let store = &self.node.store;
        let request = Register {
            boot: self.boot,
            store: store.id(),
            may_replace: self.may_replace,
            cluster: store.cluster(),
            position: position.get(),
            address: self.address,
            class: store.disk_class(),
            location: self.location.clone(),
            load: StorageLoad { is_unchecked: store.cluster().is_some(), ..self.load() },
        };
        let previous_cluster = request.cluster;
        let registration = leader.call(&request, |_| CALL_WITHIN).await?;
        leader.set_members(registration.members.clone());

        // Save the cluster id before serving any requests. This fails while the disk is full.
        let Registered { cluster, key, new_data_key, .. } = registration;
        match store.join(cluster, key, new_data_key).await {
            Err(error @ StoreError::NotEncrypted) => return Err(error.into()),
            // Tolerate a failure if the cluster id is already on disk. Only the record of a
            // metadata recovery is then missing, and that can be saved later.
            Err(error)
                if store.cluster().is_some_and(|previous_cluster| {
                    previous_cluster.id == registration.cluster.id
                }) =>
            {
                tracing::warn!(%error, "cannot record that the cluster's metadata was recovered");
            }
            result => result?,
        }

        self.store_level(registration.level).await;
        self.node.time.restart();
        self.endpoint.set_cluster(registration.cluster);
        self.endpoint.set_incarnation(registration.incarnation);
        self.fetch_data_key(leader).await;

        if previous_cluster.is_some_and(|previous_cluster| previous_cluster != cluster) {
            // Take an inventory after a recovery: the restored metadata does not know about
            // replicas that moved after its backup.
            self.scrub.check_disk();
            self.scrub.take_inventory();
        }

        let is_first_registration = !self.ready.swap(true, Ordering::Relaxed);
        if is_first_registration {
            // Any disk may be an older copy of itself, unless the node is new or stopped cleanly.
            let is_new_node = previous_cluster.is_none() && registration.incarnation.0 == 1;
            let is_unchanged = store
                .take_clean_stop()
                .is_some_and(|stop| stop.directly_precedes(cluster, registration.incarnation));
            if is_new_node || is_unchanged {
                self.scrub.set_checked();
            } else {
                self.scrub.check_disk();
            }
            if store.may_have_lost_chunks() {
                self.scrub.take_inventory();
            }

            let Registered { cluster, incarnation, .. } = registration;
            tracing::info!(cluster = %cluster.id, starts = %incarnation, "registered with the cluster");
        }

        Ok(registration)
    }

    /// Has the leader unwrap the store's data key, if the store is waiting for it.
    async fn fetch_data_key(&self, leader: &MetadataLeader) {
        let store = &self.node.store;
        let Some(wrapped_key) = store.wrapped_key().filter(|_| store.is_waiting_for_key()) else {
            return;
        };

        let request = UnwrapKey { store: store.id(), wrapped_key };
        let fetch = async {
            let reply = leader.call(&request, |_| CALL_WITHIN).await?;
            // The saved list hides the removed users, who must not read anything.
            if reply.is_ok() {
                self.revocations.apply_all(leader).await?;
            }
            Ok::<_, CallError>(reply)
        };

        match fetch.await {
            Ok(Ok(key)) => {
                store.unlock(key);
                tracing::info!("received the key of this encrypted disk");
            }
            Ok(Err(reason)) => tracing::warn!(%reason, "waiting for the key of this disk"),
            // The next heartbeat meets the same error, and handles it.
            Err(error) => tracing::debug!(%error, "cannot ask for the key of this disk"),
        }
    }

    /// Raises the data directory's format level to the cluster's.
    ///
    /// If this fails, the node keeps its current formats, and retries after the next heartbeat.
    async fn store_level(&self, level: FormatLevel) {
        if level > self.level.get() {
            let directory = self.level.clone();
            if let Ok(Err(error)) = self.node.scope.blocking(move || directory.raise(level)).await {
                tracing::warn!(%error, "cannot store the cluster's format level");
            }
        }
    }

    /// Returns the node's disk usage and traffic, as reported in registrations and heartbeats.
    fn load(&self) -> StorageLoad {
        let traffic = *self.node.traffic.lock();
        StorageLoad { traffic, ..self.node.store.load() }
    }

    /// Builds the next heartbeat.
    fn heartbeat(
        &self,
        registration: &Registered,
        position: &KnownPosition,
        leaving: bool,
        deletion: &Deletion,
        probes: &Probes,
    ) -> Heartbeat {
        let StorageNode { store, reports, replicator, latencies, .. } = &self.node;
        // Skip damage reports for replicas that are no longer damaged.
        let is_obsolete = |report: &Report| match report {
            Report::Damaged { chunk, epoch } => !store.is_damaged(*chunk, *epoch),
            _ => false,
        };
        let reports = reports.batch(is_obsolete);

        // New and found replicas count as pending until the leader has acknowledged their reports.
        let is_pending = |report: &&Report| match report {
            Report::Copies { .. } => true,
            Report::Receipt { receipt, .. } => {
                receipt.copy.is_some_and(|copy| copy.reason == CopyReason::Found)
            }
            Report::Written { .. } | Report::Damaged { .. } | Report::Encoded { .. } => false,
        };
        let unacknowledged_count = reports.iter().filter(is_pending).count() as u64;
        let pending_copies =
            replicator.pending() + self.scrub.unrecorded_replicas() + unacknowledged_count;

        let backup_age_ms = self.backups.age().map(whole_milliseconds);
        let UnknownChunks { chunks: unknown_chunks, bytes: unknown_bytes } =
            self.scrub.unknown_chunks();
        let certificate_expires = Some(self.endpoint.certificate_expires());
        let disk_errors = store.checks().damaged + store.checks().read_errors;
        let load = StorageLoad {
            pending_copies,
            disk_errors,
            certificate_expires,
            backup_age_ms,
            unknown_chunks,
            unknown_bytes,
            backup_bytes: self.backups.bytes(),
            lacks_space_for_backup: self.backups.lacks_space(),
            is_backup_unchecked: self.backups.is_unchecked(),
            is_unchecked: !self.scrub.is_checked(),
            ..self.load()
        };

        let Registered { cluster, incarnation, .. } = *registration;
        let backup = self.backups.last_entry(cluster.history);
        Heartbeat {
            incarnation,
            position: position.get(),
            load,
            reports,
            leaving,
            slow: latencies.slow(),
            unreached: probes.unreached(),
            repair: replicator.take_activity(&self.node.clients),
            deleted_before: deletion.deleted_before(),
            is_deleting: deletion.is_running(),
            working_bytes: store.working_bytes(),
            backup,
            held_backups: self.backups.held(),
        }
    }

    /// Passes the settings and work in a heartbeat reply to the other parts of the node.
    ///
    /// `newest_order` is the mark of the newest order accepted so far. Older orders are ignored.
    fn take_reply(
        &self,
        reply: HeartbeatReply,
        leader: &MetadataLeader,
        newest_order: &mut OrderMark,
        deletion: &mut Deletion,
    ) {
        self.backups.follow(&reply);
        deletion.begin(reply.freed);
        self.scrub.change_settings(&reply.settings);
        self.remote_metrics.store(reply.settings.has_remote_metrics(), Ordering::Relaxed);
        self.scrub.follow_time(reply.cluster_time);
        self.scrub.follow_discards(reply.discarded_before);
        self.scrub.delete_surplus(reply.surplus);

        leader.set_members(reply.members);
        self.node.time.advance(reply.cluster_time);
        self.node.reports.acknowledge(reply.reports_taken);

        self.node.store.hold_space_for_backup(reply.backup_bytes);

        // Without the key, each order would fail. The leader gives them again when they time out.
        if self.node.store.is_waiting_for_key() {
            return;
        }

        // An order's mark is the leader's term and log index when it planned the order.
        for order in reply.orders {
            if order.mark < *newest_order {
                tracing::warn!(
                    mark = ?order.mark,
                    newest = ?newest_order,
                    "ignored a repair request from a former leader"
                );
                continue;
            }
            *newest_order = order.mark;
            self.node.replicator.order(order);
        }
    }

    /// Returns a short random delay, so that nodes do not all retry at the same time.
    fn retry_delay(&self) -> Duration {
        self.node.entropy.jitter(RETRY_AFTER)
    }
}

impl Actor for HeartbeatActor {
    type Msg = HeartbeatMessage;
    type State = HeartbeatState;
    type Arguments = HeartbeatArguments;

    async fn pre_start(
        &self,
        _: ActorRef<HeartbeatMessage>,
        arguments: HeartbeatArguments,
    ) -> Result<HeartbeatState, ActorProcessingErr> {
        // Never register again after a permanent refusal. That would lock out the newer process
        // that replaced this one.
        if let Some(reason) = arguments.refused.get() {
            return Err(reason.clone().into());
        }

        let (leaving, requests) = mpsc::unbounded_channel();
        let task_arguments = arguments.clone();
        let heartbeats = async move {
            match task_arguments.run(requests).await {
                HeartbeatError::Call(CallError::Refused(refusal)) => {
                    task_arguments.refused.get_or_init(|| exit_reason(&refusal)).clone()
                }
                error => error.to_string(),
            }
        };

        // Keep the current span, so that the task's log lines contain the actor's name.
        let task = arguments
            .node
            .scope
            .spawn_permanent(TaskName::Heartbeats, heartbeats.in_current_span());
        Ok(HeartbeatState { arguments, leaving, task })
    }

    async fn handle(
        &self,
        _: ActorRef<HeartbeatMessage>,
        message: HeartbeatMessage,
        state: &mut HeartbeatState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            // If the node has not registered, the leader does not know it, and there is nothing to
            // report.
            HeartbeatMessage::Leave(port) if !state.arguments.ready.load(Ordering::Relaxed) => {
                drop(port.send(()))
            }
            HeartbeatMessage::Leave(port) => drop(state.leaving.send(port)),
        }
        Ok(())
    }
}
