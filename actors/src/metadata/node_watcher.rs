//! `NodeWatcher`: tracks the health of the storage nodes while this metadata node is the leader.
//!
//! The actor receives registrations, heartbeats and inventories of storage nodes, and replies to
//! the `NamespaceActor` when that needs healthy nodes. Its records ([`HealthTracker`]) are in
//! memory only, and start empty whenever this node becomes leader. The actor passes the health of
//! the nodes to the `RepairScheduler`. In the supervision tree of a metadata node, it starts after
//! the `RaftActor`. It keeps a small record per storage node.
//!
//! The actor also frees the space of deleted files ([`FreedSpace`]), drains nodes with failing
//! disks, and writes events.
//!
//! Metadata nodes never connect to storage nodes. They learn about them only through heartbeats.

mod backup_nodes;
mod data_key;
mod dispatch;
mod freed_space;
mod heartbeat;
mod inventory;
pub mod inventory_turns;
mod position;
mod registration;
mod report;
mod revocation;

pub use backup_nodes::BackupNodes;
pub use freed_space::FreedSpace;

use crate::metadata::event_log::EventLog;
use crate::metadata::key_gate::PublicKeyGate;
use crate::metadata::repair_scheduler::{Observation, RepairHandle};
use crate::metadata::revocation_follower::RevocationFollower;
use crate::runtime::listener::{AdmittedRequest, Route};
use dfs_core::health::liveness::{HealthTracker, NodeStatus, Presence};
use dfs_core::model::HealthChange;
use dfs_core::placement::PlacementCandidate;
use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::Domains;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{Incarnation, NodeId, NodeName};
use dfs_core::types::task::TaskName;
use dfs_core::types::traffic::{TrafficSample, TrafficTracker};
use dfs_core::types::unit;
use dfs_core::wire::membership::SlowPeer;
use dfs_core::wire::metadata::{Decision, Health, NodeMode, SetNodeMode};
use dfs_core::wire::request::MEMBERSHIP;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::repair::disk_errors::{DiskErrors, FailingDisk};
use dfs_metadata::repair::{NodeFacts, Throttle};
use dfs_metadata::{self as meta, NodeRecord, StorageNodes};
use dfs_supervision::slot::{ActorSlot, AskError};
use dfs_transport::endpoint::Endpoint;
use dfs_transport::world::{Entropy, OwnedTask, Scope};
use futures_util::FutureExt;
use inventory_turns::InventoryTurns;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of registrations, heartbeats and inventories that are served at the same
/// time.
const MEMBERSHIP_REQUESTS_MAX: usize = 4096;
/// How long a new leader waits before it tries again to confirm its leadership.
const BARRIER_RETRY: Duration = Duration::from_millis(200);
/// How often the leader checks the health of all registered storage nodes.
pub const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// A message to the [`NodeWatcher`].
pub enum WatcherMessage {
    /// Serve this request from a storage node.
    Serve(AdmittedRequest),
    /// This metadata node has become the leader. The cluster has these settings.
    BecameLeader(ClusterSettings),
    /// The settings of the cluster have changed while this node is the leader.
    SettingsChanged(ClusterSettings),
    /// This metadata node is no longer the leader.
    LostLeadership,
    /// A registered storage node sent a heartbeat, or has just registered.
    Heartbeat(ReceivedHeartbeat),
    /// Update the health of all registered storage nodes. Sent every [`HEALTH_INTERVAL`].
    Registered(Arc<StorageNodes>),
    /// Reply with the subset of these storage nodes that can store new chunks.
    Candidates(Vec<(NodeId, Domains, Option<DiskClass>)>, RpcReplyPort<Vec<PlacementCandidate>>),
    /// Reply with the peers that this storage node should probe.
    Probed(NodeId, RpcReplyPort<Vec<NodeId>>),
    /// Reply with the status of each of the given storage nodes, in the same order.
    Status(Vec<NodeId>, RpcReplyPort<Vec<NodeStatus>>),
    /// Reply with the traffic of all storage nodes.
    Traffic(RpcReplyPort<TrafficSample>),
}

/// The parts of a heartbeat that show the health of a storage node.
#[derive(Clone, Debug)]
pub struct ReceivedHeartbeat {
    /// The storage node that sent the heartbeat.
    pub node: NodeId,
    /// The number that the sender's process got when it registered. Each new process gets a higher
    /// one.
    pub incarnation: Incarnation,
    /// The disk space and current work of the sender.
    pub load: StorageLoad,
    /// Free bytes of the sender's reserve that conversions to erasure coding may use.
    pub working_bytes: u64,
    /// True if the sender is about to stop and should get no new chunks.
    pub leaving: bool,
    /// Other storage nodes that are slow to store replicas from the sender.
    pub slow: Vec<SlowPeer>,
    /// Other storage nodes that the sender cannot reach.
    pub unreached: Vec<NodeId>,
}

/// A handle to the [`NodeWatcher`], which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct WatcherHandle(pub ActorSlot<WatcherMessage>);

impl WatcherHandle {
    /// Returns the subset of `nodes` that can store new chunks. Empty on a follower.
    ///
    /// # Errors
    /// Returns an error if the `NodeWatcher` is restarting, or did not reply by `deadline`.
    pub async fn candidates(
        &self,
        nodes: Vec<(NodeId, Domains, Option<DiskClass>)>,
        deadline: Instant,
    ) -> Result<Vec<PlacementCandidate>, AskError> {
        self.0.ask(|port| WatcherMessage::Candidates(nodes, port), deadline).await
    }

    /// Returns the status of each of `nodes`, in the same order.
    ///
    /// On a follower, the health of all nodes is unknown.
    ///
    /// # Errors
    /// Returns an error if the `NodeWatcher` is restarting, or did not reply by `deadline`.
    pub async fn status(
        &self,
        nodes: Vec<NodeId>,
        deadline: Instant,
    ) -> Result<Vec<NodeStatus>, AskError> {
        self.0.ask(|port| WatcherMessage::Status(nodes, port), deadline).await
    }

    /// Returns the storage nodes' traffic during this leader's term. Empty on a follower.
    ///
    /// # Errors
    /// Returns an error if the `NodeWatcher` is restarting, or did not reply by `deadline`.
    pub async fn traffic(&self, deadline: Instant) -> Result<TrafficSample, AskError> {
        self.0.ask(WatcherMessage::Traffic, deadline).await
    }
}

/// Creates the listener's route to the [`NodeWatcher`] in `slot`.
#[must_use]
pub fn route(slot: &ActorSlot<WatcherMessage>) -> Route {
    Route::new(MEMBERSHIP, "NodeWatcher", MEMBERSHIP_REQUESTS_MAX, slot, WatcherMessage::Serve)
}

/// The actor that tracks the health of the storage nodes while this metadata node is the leader.
pub struct NodeWatcher;

/// The arguments for starting a [`NodeWatcher`].
#[derive(Clone)]
pub struct WatcherArguments {
    /// Runs the background tasks of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the registered nodes.
    pub raft: RaftHandle,
    /// The endpoint of this node, which signs the revocation list.
    pub endpoint: Endpoint,
    /// Checks each storage node's key, and records it on first use.
    pub keys: PublicKeyGate,
    /// Checks a storage node against the latest revocations before it gets its data key.
    pub revocations: RevocationFollower,
    /// The handle to this actor.
    pub handle: WatcherHandle,
    /// Replaces the replicas of failed nodes. The watcher sends it the health of all nodes.
    pub repair: RepairHandle,
    /// Chooses the storage nodes that keep backups of the metadata.
    pub backups: BackupNodes,
    /// Frees the space of deleted files.
    pub freed: FreedSpace,
    /// Limits how many inventory pages are compared at once.
    pub inventory_turns: InventoryTurns,
    /// Records decisions for operators.
    pub events: EventLog,
    /// The source of random request ids.
    pub entropy: Entropy,
}

/// The state of a running [`NodeWatcher`].
pub struct WatcherState {
    arguments: WatcherArguments,
    /// When this actor started. The [`HealthTracker`] gets all times as durations since then.
    started: Instant,
    leadership: Option<Leadership>,
    _following: OwnedTask<()>,
}

/// The data that exists only while this node is the leader.
struct Leadership {
    tracker: HealthTracker,
    traffic: TrafficTracker,
    _polling: OwnedTask<()>,
    _reclaiming: OwnedTask<()>,
    _recording: OwnedTask<()>,
    settings: ClusterSettings,
    disk_errors: DiskErrors,
    /// The working space that each storage node last reported, in bytes.
    working_bytes: BTreeMap<NodeId, u64>,
    /// The task that starts draining a node with a failing disk.
    draining: Option<OwnedTask<()>>,
}

impl WatcherState {
    /// Resets the health records, and starts the tasks that run only on the leader.
    fn became_leader(&mut self, settings: ClusterSettings, me: &ActorRef<WatcherMessage>) {
        // Reset the repair scheduler: this node may have lost and regained the leadership without
        // the watcher noticing.
        self.arguments.repair.reset_progress();
        let tracker = HealthTracker::new(settings.clone(), self.started.elapsed());

        let WatcherArguments { scope, raft, freed, events, .. } = &self.arguments;
        let polling =
            scope.spawn_permanent(TaskName::NodeHealth, poll_registered(raft.clone(), me.clone()));
        let reclaiming =
            scope.spawn_permanent(TaskName::SpaceReclaim, freed.clone().reclaim(raft.clone()));

        let leadership = raft.leadership();
        if let Some(leader) = leadership.leader {
            events.add(Decision::LeaderElected { leader: leader.node, term: leadership.term });
        }
        let recording =
            scope.spawn_permanent(TaskName::EventLog, events.clone().write(raft.clone()));

        self.leadership = Some(Leadership {
            tracker,
            traffic: TrafficTracker::new(
                leadership.term,
                raft.cluster_time(),
                self.started.elapsed(),
            ),
            settings,
            disk_errors: DiskErrors::default(),
            working_bytes: BTreeMap::new(),
            draining: None,
            _recording: recording,
            _polling: polling,
            _reclaiming: reclaiming,
        });
    }

    /// Updates the health of these nodes and logs each change.
    fn update(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let Some(Leadership { tracker, .. }) = &mut self.leadership else { return };

        for (node, change) in
            tracker.update(nodes, self.started.elapsed(), self.arguments.raft.cluster_time())
        {
            let HealthChange { from, to, cause, .. } = change;
            // A new leader's first heartbeat from a node is not worth an event.
            if (from, to) != (Health::Unknown, Health::Alive) {
                self.arguments.events.add(Decision::HealthChanged { node, change });
            }

            // The `name` exempts these lines from repeat suppression, so every change of a flapping
            // node is logged.
            if matches!(to, Health::Suspect | Health::Dead) {
                tracing::warn!(
                    name: "health_change",
                    %cause,
                    "storage node {node} changed from {from} to {to}"
                );
            } else {
                tracing::info!(
                    name: "health_change",
                    %cause,
                    "storage node {node} changed from {from} to {to}"
                );
            }
        }
    }

    /// Sends all nodes' health to the `RepairScheduler`, and drains a node with a failing disk.
    fn report(&mut self, nodes: &StorageNodes) {
        let Some(Leadership { tracker, settings, disk_errors, working_bytes, draining, .. }) =
            &mut self.leadership
        else {
            return;
        };

        let now = self.started.elapsed();
        let time = self.arguments.raft.cluster_time();
        tracker.update_absences(
            nodes.iter().map(|record| (record.node, nodes.domains(record.node))),
            nodes.described(),
            now,
        );

        // Describes one node for the scheduler, and records its count of disk errors along the way.
        let facts = |record: &NodeRecord| {
            let load = tracker.load(record.node);
            if let Some(load) = &load {
                disk_errors.record(record.node, load.disk_errors, now);
            }

            let load = load.unwrap_or_default();
            let facts = NodeFacts {
                address: record.address,
                incarnation: record.incarnation,
                generation: record.generation,
                drops: record.drops,
                health: tracker.health(record.node, now),
                mode: record.mode.at(time),
                available_bytes: load.available_bytes,
                working_bytes: working_bytes.get(&record.node).copied().unwrap_or(0),
                writes: load.writes,
                chunk_bytes: load.chunk_bytes,
                domains: nodes.domains(record.node),
                class: nodes.class(record.node),
                is_awaited: tracker.awaited_for(record.node).is_some(),
                takes_chunks: !load.refuses_chunks,
                disk_hangs: !load.serves_reads(),
                is_reachable: tracker.unreachable(record.node, now).is_none(),
                throttle: Throttle::Off,
            };
            (record.node, facts)
        };
        let nodes = nodes.iter().map(facts).collect();

        // Start a drain only after the previous drain task has finished.
        draining.take_if(|task| task.now_or_never().is_some());
        if draining.is_none()
            && let Some(disk) = disk_errors.node_to_drain(&nodes, settings)
        {
            let task = drain(self.arguments.clone(), disk);
            *draining =
                Some(self.arguments.scope.spawn_transient(TaskName::AutomaticDrain, task).owned());
        }

        self.arguments.backups.observe(&nodes, settings);
        self.arguments.repair.observed(Observation {
            listened: tracker.has_listened(now),
            nodes,
            settings: settings.clone(),
            backed_up: self.arguments.backups.coverage().for_coding,
        });
    }
}

impl Actor for NodeWatcher {
    type Msg = WatcherMessage;
    type State = WatcherState;
    type Arguments = WatcherArguments;

    async fn pre_start(
        &self,
        me: ActorRef<WatcherMessage>,
        arguments: WatcherArguments,
    ) -> Result<WatcherState, ActorProcessingErr> {
        // If the watcher restarts while this node is the leader, the `RepairScheduler` must start
        // over too.
        arguments.repair.reset_progress();

        let following = follow_leadership(arguments.raft.clone(), me);
        let following = arguments.scope.spawn_permanent(TaskName::Leadership, following);
        Ok(WatcherState {
            arguments,
            started: Instant::now(),
            leadership: None,
            _following: following,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<WatcherMessage>,
        message: WatcherMessage,
        state: &mut WatcherState,
    ) -> Result<(), ActorProcessingErr> {
        let now = state.started.elapsed();
        // The health tracker exists only on the leader. A follower answers queries with empty
        // results.
        let mut tracker = state.leadership.as_mut().map(|leadership| &mut leadership.tracker);
        if let Some(gap) = tracker.as_mut().and_then(|tracker| tracker.advance(now)) {
            tracing::warn!(
                gap = %unit::span(gap),
                "this process was paused; the gap does not count as missed heartbeats"
            );
        }

        match (message, tracker) {
            (WatcherMessage::Serve(admitted), _) => {
                let arguments = state.arguments.clone();
                admitted.serve(&state.arguments.scope, |inbound| async move {
                    arguments.serve(inbound, &me).await
                });
            }
            (WatcherMessage::BecameLeader(settings), _) => state.became_leader(settings, &me),
            (WatcherMessage::LostLeadership, _) => {
                state.leadership = None;
                state.arguments.events.clear();
                state.arguments.backups.reset();
                state.arguments.repair.reset_progress();
            }
            (WatcherMessage::SettingsChanged(settings), Some(tracker)) => {
                tracker.change_settings(settings.clone(), now);
                if let Some(leadership) = &mut state.leadership {
                    leadership.settings = settings;
                }
            }
            (WatcherMessage::Heartbeat(heartbeat), Some(tracker)) => {
                let ReceivedHeartbeat {
                    node,
                    incarnation,
                    load,
                    working_bytes,
                    leaving,
                    slow,
                    unreached,
                } = heartbeat;
                let presence = if leaving { Presence::Leaving } else { Presence::Staying };
                tracker.record_heartbeat(node, incarnation, load, presence, now);
                tracker.record_slow_peers(node, slow, now);
                tracker.record_unreached(node, &unreached, now);

                if let Some(leadership) = &mut state.leadership {
                    leadership.traffic.record(node, incarnation, load.traffic);
                    leadership.working_bytes.insert(node, working_bytes);
                }
                state.update([node]);
            }
            (WatcherMessage::Registered(nodes), _) => {
                state.update(nodes.iter().map(|record| record.node));
                state.report(&nodes);
            }
            (WatcherMessage::Candidates(nodes, port), tracker) => {
                let _ = port
                    .send(tracker.map_or_else(Vec::new, |tracker| tracker.candidates(nodes, now)));
            }
            (WatcherMessage::Probed(node, port), tracker) => {
                let _ = port
                    .send(tracker.map_or_else(Vec::new, |tracker| tracker.probed_by(node, now)));
            }
            (WatcherMessage::Status(nodes, port), tracker) => {
                let status =
                    |node| tracker.as_ref().map_or_default(|tracker| tracker.status(node, now));
                let _ = port.send(nodes.into_iter().map(status).collect());
            }
            (WatcherMessage::Traffic(port), _) => {
                let sample =
                    state.leadership.as_ref().map(|leadership| leadership.traffic.sample(now));
                let _ = port.send(sample.unwrap_or_default());
            }
            (WatcherMessage::SettingsChanged(_) | WatcherMessage::Heartbeat(_), None) => {}
        }

        Ok(())
    }
}

/// Starts draining a node because of its disk errors, unless coded data needs the node.
async fn drain(arguments: WatcherArguments, disk: FailingDisk) {
    let FailingDisk { node, errors, do_stripes_fit } = disk;
    let WatcherArguments { raft, events, .. } = arguments;

    // Stripes remain for a while after erasure coding is turned off.
    let counters = raft.read_local(|view| meta::counters(view)).await;
    let has_no_stripes = counters.is_ok_and(|counters| counters.coding.coded_bytes == 0);
    if !do_stripes_fit && !has_no_stripes {
        return;
    }

    let key = raft.new_request_key();
    if raft.write(key.of(SetNodeMode { node, mode: NodeMode::Draining })).await.is_ok() {
        tracing::warn!(
            "{} is draining: its disk had {errors} errors within a day",
            NodeName::storage(node)
        );
        events.add(Decision::DiskFailing { node, errors });
    }

    // Keep the task alive until the watcher has seen the new mode, so that its next decision takes
    // this drain into account.
    sleep(2 * HEALTH_INTERVAL).await;
}

/// Sends all registered storage nodes to the watcher at each [`HEALTH_INTERVAL`].
async fn poll_registered(raft: RaftHandle, me: ActorRef<WatcherMessage>) -> ! {
    loop {
        let _ = me.send_message(WatcherMessage::Registered(raft.storage_nodes()));
        sleep(HEALTH_INTERVAL).await;
    }
}

/// Notifies the watcher of leadership changes, and of settings changes while this node leads.
async fn follow_leadership(raft: RaftHandle, me: ActorRef<WatcherMessage>) -> &'static str {
    let mut states = raft.states();
    // While this node leads: its term, and the settings last sent to the watcher.
    let mut leadership: Option<(u64, ClusterSettings)> = None;

    loop {
        let (is_leader, term, settings) = {
            let state = states.borrow_and_update();
            (state.leads(), state.term, state.settings.clone())
        };

        let mut needs_retry = false;
        match &mut leadership {
            _ if !is_leader => {
                if let Some((term, _)) = leadership.take() {
                    tracing::info!(term, "this node is no longer the metadata leader");
                    let _ = me.send_message(WatcherMessage::LostLeadership);
                }
            }
            // This node still leads in the same term.
            Some((known_term, sent_settings)) if *known_term == term => {
                if let Some(settings) = settings.filter(|settings| settings != sent_settings) {
                    tracing::info!(?settings, "the cluster settings changed");
                    sent_settings.clone_from(&settings);
                    let _ = me.send_message(WatcherMessage::SettingsChanged(settings));
                }
            }
            // This node has just been elected.
            _ => {
                // This read waits until the new leader has applied everything that earlier leaders
                // committed.
                if let Ok(Some((_, settings))) = raft.look_up(|view| meta::cluster(view)).await {
                    tracing::info!(term, "this node is the metadata leader");
                    leadership = Some((term, settings.clone()));
                    let _ = me.send_message(WatcherMessage::BecameLeader(settings));
                } else {
                    needs_retry = true;
                }
            }
        }

        // Wait for the Raft state to change. If the read failed, retry soon even without a change.
        let change = states.changed();
        let result = if needs_retry {
            timeout(BARRIER_RETRY, change).await.unwrap_or(Ok(()))
        } else {
            change.await
        };
        if result.is_err() {
            return "the Raft engine no longer reports its state";
        }
    }
}
