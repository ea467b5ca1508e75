//! The handle to the running Raft engine.

mod history;
mod read;

use super::agreement::KnownDigests;
use super::clock::ClusterClock;
use super::elections::Elections;
use super::introductions::MemberAddresses;
use super::member_faults::{MemberReports, MemberStalls};
use super::members;
use super::network::RaftNetwork;
use super::own_member::OwnMember;
use super::participation::Participation;
use super::pending_write::{PendingWrites, WriteEnd, propose};
use super::serve::IncomingSnapshots;
use super::space::FullDisks;
use super::state::{LogProgress, RaftState, watch_raft};
use super::state_machine::StateMachine;
use super::types::{MemberId, TypeConfig};
use super::{LEASE_MS, RaftFailure, StateView};
use crate::batcher::{BatchWaits, Batcher};
use crate::disk::Disk;
use dfs_core::id::{ClusterId, NodeId, NodeName};
use dfs_core::limit::METADATA_SCANS_MAX;
use dfs_core::meta::{Entry, Initialise, LogCommand, StorageNodes};
use dfs_core::refusal::Refusal;
use dfs_core::settings::{ClusterSettings, InvalidSettings};
use dfs_core::time::ClusterTime;
use dfs_core::token::TokenSecret;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::Leadership;
use dfs_transport::address::HostAddress;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::Peers;
use dfs_transport::world::{Entropy, OwnedTask, Scope};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, InitializeError, RaftError};
use openraft::{Config, Instant as _, RaftMetrics};
use read::{Confirmations, WaitingRead};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

/// Time without an acknowledgement from a quorum after which a leader refuses writes. Another leader has probably been
/// elected, and new entries would only fill the log.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long new entries wait to be appended together. With slow disks or long distances, several batches are under way.
const PROPOSAL_WAITS: BatchWaits = BatchWaits { turn: Duration::from_millis(5), items: Duration::from_millis(2) };
/// Maximum time for the first election and the first entry of a new cluster.
const INITIALISE_WAIT: Duration = Duration::from_secs(10);

/// Maximum time that a shutdown waits until log and state are closed.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

pub(super) struct RunningEngine {
    pub(super) scope: Scope,
    /// The member that this process is. It changes when an outdated log is replaced.
    own: Mutex<OwnMember>,
    pub(super) participation: watch::Sender<Participation>,
    pub(super) config: Arc<Config>,
    pub(super) network: RaftNetwork,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) entropy: Entropy,
    pub(super) machine: StateMachine,
    pub(super) incoming: IncomingSnapshots,
    pub(super) address: SocketAddr,
    /// Further addresses at which other metadata nodes may be found.
    pub(super) seeds: Vec<HostAddress>,
    pub(super) peers: Peers,
    pub(super) addresses: Arc<MemberAddresses>,
    pub(super) elections: Arc<Elections>,
    pub(super) reports: MemberReports,
    pub(super) stalls: MemberStalls,
    pub(super) full_disks: FullDisks,
    pub(super) digests: KnownDigests,
    /// True while this node is initialising a cluster.
    pub(super) initialises: AtomicBool,
    clock: Arc<ClusterClock>,
    writes: PendingWrites,
    proposals: Batcher<(Entry, WriteEnd)>,
    reads: Batcher<WaitingRead>,
    confirmations: Confirmations,
    /// Permits for reads that may take long.
    scans: Arc<Semaphore>,
    pub(super) states: watch::Sender<RaftState>,
    tasks: Mutex<Option<[OwnedTask<()>; 2]>>,
}

/// The parts of a new [`RunningEngine`].
pub(super) struct EngineParts {
    pub own: OwnMember,
    pub config: Arc<Config>,
    pub network: RaftNetwork,
    pub disk: Arc<dyn Disk>,
    pub entropy: Entropy,
    pub address: SocketAddr,
    pub seeds: Vec<HostAddress>,
}

/// A handle to the Raft engine of this metadata node. Clones refer to the same engine.
#[derive(Clone)]
pub struct RaftHandle(Arc<RunningEngine>);

/// Why a new cluster cannot be initialised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitialiseError {
    /// This metadata node already belongs to a cluster.
    #[error("this metadata node belongs to a cluster already; initialising is done once")]
    AlreadyInitialised,
    /// The list of members does not include this node, or has another address for it.
    #[error("the members do not include this node at its own address")]
    NotAMember,
    /// The settings of the new cluster contradict each other.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// A member did not respond in time. Retry on the same node.
    #[error("{} did not respond; start all members, then initialise again on this node", NodeName::metadata(*.0))]
    NoResponse(NodeId),
    /// A member already belongs to a cluster.
    #[error("{} belongs to a cluster already; check its address, and keep its data directory", NodeName::metadata(*.0))]
    MemberInUse(NodeId),
    /// Most members have lost their logs since an earlier attempt to initialise this cluster. Start all members with
    /// empty data directories.
    #[error("the data directories of most members have changed since an earlier attempt; start all with empty ones")]
    OtherLogs,
    /// The members did not elect a leader in time. Retry on the same node.
    #[error("the members elected no leader; check that they can reach each other, then initialise again on this node")]
    NoMajority,
    /// Raft stopped during the initialisation.
    #[error(transparent)]
    Failed(#[from] RaftFailure),
}

impl RunningEngine {
    pub(super) fn start(parts: EngineParts) -> RaftHandle {
        let EngineParts { own, config, network, disk, entropy, address, seeds } = parts;
        let RaftNetwork { scope, peers, addresses, machine, .. } = network.clone();
        let metrics = own.raft.metrics().borrow_watched().clone();
        let is_alone = metrics.membership_config.nodes().all(|(_, member)| member.address == address);
        let participation = if is_alone { Participation::Active } else { Participation::Starting };
        let present = RaftState::new(&metrics, machine.summary().borrow().clone(), None);
        let engine = RunningEngine {
            proposals: Batcher::new(&scope, PROPOSAL_WAITS),
            reads: Batcher::new(&scope, BatchWaits::BACK_TO_BACK),
            elections: Arc::new(Elections::new(entropy.clone())),
            clock: Arc::new(ClusterClock::new(entropy.number())),
            own: Mutex::new(own.clone()),
            participation: watch::Sender::new(participation),
            scope,
            config,
            network,
            disk,
            entropy,
            machine,
            incoming: IncomingSnapshots::default(),
            address,
            seeds,
            peers,
            addresses,
            reports: MemberReports::default(),
            stalls: MemberStalls::default(),
            full_disks: FullDisks::default(),
            digests: KnownDigests::default(),
            initialises: AtomicBool::new(false),
            writes: PendingWrites::default(),
            confirmations: Confirmations::default(),
            scans: Arc::new(Semaphore::new(METADATA_SCANS_MAX)),
            states: watch::Sender::new(present),
            tasks: Mutex::default(),
        };
        engine.watch(own);
        RaftHandle(Arc::new(engine))
    }

    /// Makes `own` the member of this process. Publishes its state, and starts its elections.
    pub(super) fn watch(&self, own: OwnMember) {
        *self.own.lock() = own.clone();
        let (machine, clock, participation) =
            (self.machine.clone(), self.clock.clone(), self.participation.subscribe());
        let (metrics, server) = (own.raft.metrics(), own.raft.server_metrics());
        let watching = watch_raft(metrics, server, machine, clock, participation.clone(), self.states.clone());
        let electing = self.elections.clone().run(own, participation, Duration::from_millis(LEASE_MS));
        let tasks = [self.scope.spawn(watching).owned(), self.scope.spawn(electing).owned()];
        *self.tasks.lock() = Some(tasks);
    }

    /// Ends what [`RunningEngine::watch`] has started, so that the end of the member is not the end of the engine.
    pub(super) fn stop_watching(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
        self.states.send_modify(|state| (state.is_leader, state.leader) = (false, None));
    }
}

impl RaftHandle {
    pub(super) fn engine(&self) -> &RunningEngine {
        &self.0
    }

    pub(super) fn own(&self) -> OwnMember {
        self.0.own.lock().clone()
    }

    pub(super) fn raft(&self) -> openraft::Raft<TypeConfig, StateMachine> {
        self.0.own.lock().raft.clone()
    }

    pub(super) fn member(&self) -> MemberId {
        self.0.own.lock().id
    }

    /// Writes a command to the replicated log, waits until this metadata node has applied the command, and returns its
    /// outcome. If an equal command (apart from the chosen storage nodes) is already being written, waits for that one.
    ///
    /// # Errors
    /// The refusal of the command. [`Refusal::NotLeader`] if this node is not the leader. [`Refusal::Unavailable`]
    /// without a quorum; the command may still be applied later.
    pub async fn write<C: LogCommand>(&self, command: C) -> Result<C::Outcome, Refusal> {
        let entry = {
            let state = self.0.states.borrow();
            self.check_leads(&state)?;
            let time = self.0.clock.read(state.term, state.cluster_time);
            Entry { time, leadership: self.0.clock.leadership(state.term), command: command.into() }
        };
        entry.check_size()?;
        self.check_quorum()?;
        let (write, end) = self.0.writes.join(entry.command.request_digest())?;
        if let Some(end) = end {
            // The entry stays in the log's queue until its result is known, even if the caller stops waiting.
            let raft = self.raft();
            self.0.proposals.add((entry, end), |writes| propose(raft, writes));
        }
        C::outcome(self.result_of(write).await?).ok_or(Refusal::Internal)
    }

    /// Checks that this metadata node is the leader, and that a quorum has acknowledged it recently.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] or [`Refusal::Unavailable`].
    pub fn check_leadership(&self) -> Result<(), Refusal> {
        self.check_leads(&self.0.states.borrow())?;
        self.check_quorum()
    }

    fn check_quorum(&self) -> Result<(), Refusal> {
        // While the disks of the other members are busy with entries, they acknowledge these instead of heartbeats.
        let has_quorum = self.0.writes.has_committed_within(QUORUM_SILENCE_MAX)
            || has_quorum(&self.raft().metrics().borrow_watched());
        if has_quorum { Ok(()) } else { Err(Refusal::Unavailable) }
    }

    /// Returns a snapshot of this metadata node's current state. Reading from it blocks the thread, and fails if the
    /// engine was shut down before this call.
    #[must_use]
    pub fn view(&self) -> StateView {
        self.0.machine.view()
    }

    /// Returns the registered storage nodes that this metadata node knows. This does not block.
    #[must_use]
    pub fn storage_nodes(&self) -> Arc<StorageNodes> {
        self.0.machine.storage_nodes()
    }

    /// Returns the number of writes that wait for the log, and of jobs that wait to apply entries, each with its name.
    #[must_use]
    pub fn queues(&self) -> [(&'static str, usize); 2] {
        [("raft-log", self.own().log.waiting()), ("raft-apply", self.0.machine.waiting())]
    }

    /// Returns a receiver that is notified whenever the state of the Raft engine changes.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<RaftState> {
        self.0.states.subscribe()
    }

    /// Returns the current state of the Raft engine.
    #[must_use]
    pub fn state(&self) -> RaftState {
        self.0.states.borrow().clone()
    }

    /// Returns the leader and the progress of this metadata node, in the form that clients receive.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let state = self.state();
        Leadership {
            cluster: state.cluster,
            leader: state.leader,
            members: state.members,
            term: state.term,
            applied: state.applied,
            cluster_time: state.cluster_time,
        }
    }

    /// Returns true if this metadata node considers itself the leader. [`RaftHandle::read_index`] confirms this with a
    /// quorum.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.0.states.borrow().leads()
    }

    /// Returns true if this metadata node knows that its cluster is initialised.
    #[must_use]
    pub fn is_initialised(&self) -> bool {
        self.0.states.borrow().cluster.is_some()
    }

    /// Returns cluster time, the replicated clock. On the leader the clock advances. Other metadata nodes return the
    /// last time that they applied.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        let state = self.0.states.borrow();
        if state.leads() { self.0.clock.read(state.term, state.cluster_time) } else { state.cluster_time }
    }

    /// Returns true if this node has a vote, as far as it knows. A node without a log does not know that it has lost one.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        members::votes(&self.raft().metrics().borrow_watched().committed_membership_config, self.member())
    }

    /// Returns the metadata nodes whose metadata differs from that of the others, because of a bug or a defective
    /// machine.
    #[must_use]
    pub fn differing_members(&self) -> BTreeSet<NodeId> {
        self.0.digests.outliers(self.voters().len())
    }

    /// Returns how far this metadata node's log is written, committed, included in a snapshot, and purged.
    #[must_use]
    pub fn log_progress(&self) -> LogProgress {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        LogProgress {
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(|committed| committed.index),
            snapshot: metrics.snapshot.map(|snapshot| snapshot.index),
            purged: metrics.purged.map(|purged| purged.index),
        }
    }

    /// Creates a cluster of the metadata nodes `members`. They must be running, and must not belong to a cluster. After
    /// [`InitialiseError::NoResponse`] or [`InitialiseError::NoMajority`], retry on the same node.
    ///
    /// # Errors
    /// [`InitialiseError`].
    pub async fn initialise(
        &self,
        members: BTreeMap<NodeId, SocketAddr>,
        cluster: ClusterId,
        settings: ClusterSettings,
        secret: TokenSecret,
    ) -> Result<(), InitialiseError> {
        settings.check()?;
        if self.is_initialised() {
            return Err(InitialiseError::AlreadyInitialised);
        }
        if members.get(&self.member().node) != Some(&self.0.address) {
            return Err(InitialiseError::NotAMember);
        }
        let nodes = self.identify(&members, INITIALISE_WAIT).await?;
        match self.raft().initialize(nodes.clone()).await {
            Ok(()) => {}
            // An earlier attempt may have set only the members. This attempt continues with the first entry.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                let membership = self.raft().metrics().borrow_watched().membership_config.clone();
                let present = membership.voter_ids().filter(|voter| nodes.contains_key(voter)).count();
                if present * 2 <= membership.voter_ids().count() {
                    return Err(InitialiseError::OtherLogs);
                }
            }
            Err(RaftError::APIError(InitializeError::NotInMembers(_))) => return Err(InitialiseError::NotAMember),
            Err(RaftError::Fatal(fatal)) => return Err(RaftFailure::from(&fatal).into()),
        }
        // If this fails, Raft has stopped, which the next step notices.
        let _ = self.raft().trigger().elect(true).await;
        let command = Initialise { cluster, settings, secret };
        self.0.initialises.store(true, Ordering::Relaxed);
        let written = timeout(INITIALISE_WAIT, self.write_first(command)).await;
        self.0.initialises.store(false, Ordering::Relaxed);
        written.map_err(|_| InitialiseError::NoMajority)?
    }

    /// Waits until this metadata node is the leader, then writes the first entry.
    async fn write_first(&self, command: Initialise) -> Result<(), InitialiseError> {
        let mut states = self.states();
        loop {
            let changed = states.wait_for(|state| state.leads() || state.cluster.is_some() || state.running.is_err());
            let Ok(changed) = timeout(Duration::from_secs(1), changed).await else {
                // Another member leads, and hands over when it hears this.
                self.introduce_to_all().await;
                continue;
            };
            let state = changed.map_err(|_| RaftFailure::Stopped)?.clone();
            state.running?;
            if state.cluster.is_some() {
                return Err(InitialiseError::AlreadyInitialised);
            }
            match self.write(command.clone()).await {
                Ok(_) => return Ok(()),
                Err(refusal) if refusal.is_retryable() => tokio::time::sleep(Duration::from_millis(50)).await,
                // The command is refused only if another cluster was created meanwhile.
                Err(_) => return Err(InitialiseError::AlreadyInitialised),
            }
        }
    }

    /// Waits until Raft stops, and returns the reason.
    pub async fn failed(&self) -> RaftFailure {
        let mut states = self.states();
        let stopped = states.wait_for(|state| state.running.is_err()).await;
        stopped.ok().and_then(|state| state.running.err()).unwrap_or(RaftFailure::Stopped)
    }

    /// Stops Raft and closes its files, so that the engine can be opened again. All other calls on the handles then
    /// return errors. A [`StateView`] that is still in use keeps the key-value store of the state open.
    pub async fn shutdown(&self) {
        // This fails only if Raft has already stopped.
        let _ = self.raft().shutdown().await;
        let state = self.0.machine.close();
        let closed = async {
            while !self.own().log.is_complete() || state.strong_count() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if timeout(CLOSE_WAIT, closed).await.is_err() {
            tracing::warn!("Raft stopped, but its log or state is still in use");
        }
    }

    fn check_leads(&self, state: &RaftState) -> Result<(), Refusal> {
        match state.running {
            Err(_) => Err(Refusal::Stopping),
            Ok(()) if state.leads() => Ok(()),
            Ok(()) => {
                Err(Refusal::NotLeader { leader: state.leader.filter(|leader| leader.node != self.member().node) })
            }
        }
    }
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftHandle({})", self.member())
    }
}

/// Converts the error of writing a command or a new list of members.
pub(super) fn refusal(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Refusal {
    match error {
        RaftError::Fatal(_) => Refusal::Stopping,
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader(forward),
        // The command may have been applied, and a retry returns its outcome. The members may be changing already.
        RaftError::APIError(_) => Refusal::Unavailable,
    }
}

fn not_leader(forward: &ForwardToLeader<TypeConfig>) -> Refusal {
    let leader = forward.leader_id.zip(forward.leader_node);
    Refusal::NotLeader { leader: leader.map(|(id, member)| NodeAddress { node: id.node, address: member.address }) }
}

/// Returns true if a quorum has acknowledged this leader recently.
fn has_quorum(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let alone = metrics.membership_config.voter_ids().count() <= 1;
    // A leader without any acknowledgement has just been elected.
    alone || metrics.last_quorum_acked.is_none_or(|at| at.elapsed() < QUORUM_SILENCE_MAX)
}
