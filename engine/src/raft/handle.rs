//! The handle to the running Raft engine. It has all public functions, and passes each call to the part that owns it.
//!
//! | part | owns | uses |
//! |---|---|---|
//! | `LocalMember` | openraft, its published state, and whether it takes part | |
//! | `LogWriter` | the writes that wait for their outcomes | `LocalMember` |
//! | `ConfirmedReader` | the reads that wait for a majority | `LocalMember` |
//! | `Introductions` | what the other nodes have reported | `LogWriter` |
//! | `MemberUpdater` | changes of the members | `Introductions` |
//! | `RaftServer` | the requests of other nodes | `Introductions` |

use super::initialisation::{Initialisation, InitialiseError};
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::member_view::votes;
use super::members::MemberUpdater;
use super::query::{erase, restore};
use super::reader::ConfirmedReader;
use super::serve::RaftServer;
use super::state::{LogProgress, MemberProgress, RaftState};
use super::writer::LogWriter;
use super::{RaftFailure, StateView, backup};
use dfs_core::id::{ClusterId, NodeId, NodeName};
use dfs_core::meta::{
    Access, Caller, HistoryProgress, LogCommand, MetadataError, Outcome, Proposal, StateReader, StorageNodes,
};
use dfs_core::model::Signer;
use dfs_core::position::{LeadershipId, LogPosition};
use dfs_core::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::time::ClusterTime;
use dfs_core::token::TokenSecret;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::LeaderTime;
use dfs_core::wire::metadata::{BackupPage, BackupPosition, Leadership, MemberFault};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::world::WallClock;
use futures_util::future::{BoxFuture, FutureExt};
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum time that a shutdown waits until log and state are closed.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// A handle to the Raft engine of this metadata node. Clones refer to the same engine.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) local: Arc<LocalMember>,
    writer: Arc<LogWriter>,
    pub(super) reader: Arc<ConfirmedReader>,
    introductions: Arc<Introductions>,
    members: Arc<MemberUpdater>,
    server: Arc<RaftServer>,
}

impl RaftHandle {
    pub(super) fn new(local: LocalMember, seeds: Vec<HostAddress>, wall_clock: Arc<dyn WallClock>) -> RaftHandle {
        let local = Arc::new(local);
        let writer = Arc::new(LogWriter::new(local.clone(), wall_clock));
        let reader = Arc::new(ConfirmedReader::new(local.clone()));
        let introductions = Arc::new(Introductions::new(local.clone(), writer.clone(), seeds));
        let members = Arc::new(MemberUpdater::new(local.clone(), writer.clone(), introductions.clone()));
        let server = Arc::new(RaftServer::new(local.clone(), introductions.clone()));
        RaftHandle { local, writer, reader, introductions, members, server }
    }

    /// Writes a command to the replicated log, waits until this metadata node has applied the command, and returns its
    /// outcome. If an equal command (apart from the chosen storage nodes) is already being written, waits for that one.
    ///
    /// # Errors
    /// The refusal of the command. [`Refusal::NotLeader`] if this node is not the leader. [`Refusal::Unavailable`]
    /// without a quorum; the command may still be applied later.
    pub fn write<C: LogCommand>(&self, command: C) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        self.write_for(&Caller::Cluster, command)
    }

    /// Like [`RaftHandle::write`], for a command that a client has asked for.
    ///
    /// # Errors
    /// Those of [`RaftHandle::write`].
    pub fn write_for<C: LogCommand>(
        &self,
        caller: &Caller,
        command: C,
    ) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        self.write_proposal(caller, command.into()).map(|outcome| C::outcome(outcome?).ok_or(Refusal::Internal))
    }

    /// Like [`RaftHandle::write_for`], for a command of any type.
    ///
    /// # Errors
    /// Those of [`RaftHandle::write`].
    pub fn write_proposal(&self, caller: &Caller, proposal: Proposal) -> BoxFuture<'_, Result<Outcome, Refusal>> {
        let caller = caller.clone();
        Box::pin(async move {
            if matches!(caller, Caller::Signed { signer: Signer::Anonymous, .. }) {
                Box::pin(self.check_rights(caller.clone(), proposal.clone())).await?;
            }
            self.writer.write_proposal(caller, proposal).await
        })
    }

    /// Refuses a command before it is in the log. Anybody can send requests without a key, and they must not fill it.
    async fn check_rights(&self, caller: Caller, proposal: Proposal) -> Result<(), Refusal> {
        self.look_up(move |view| proposal.check(&Access::of(view, &caller)?)).await
    }

    /// Returns the user of the access key that has signed a request, for the audit log. Returns `None` for other
    /// callers, and if the state of this node has no such key.
    pub async fn key_user(&self, caller: &Caller) -> Option<String> {
        self.writer.key_user(caller).await
    }

    /// Checks that this metadata node is the leader, and that a quorum has acknowledged it recently.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] or [`Refusal::Unavailable`].
    pub fn check_leadership(&self) -> Result<(), Refusal> {
        self.writer.check_leadership()
    }

    /// Waits until [`RaftHandle::view`] includes every write that was acknowledged before this call. A quorum confirms
    /// that this metadata node is still the leader.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader. [`Refusal::Unavailable`] without a quorum.
    pub async fn read_index(&self) -> Result<(), Refusal> {
        self.reader.read_index().await
    }

    /// Waits until a new leader has applied the entries of all earlier ones. Returns at once on other nodes, and afterwards.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_index`].
    pub async fn settle(&self) -> Result<(), Refusal> {
        self.reader.settle().await
    }

    /// Reads the replicated state linearizably: the state includes every write that was acknowledged before this call. At most
    /// [`METADATA_SCANS_MAX`](dfs_core::limit::METADATA_SCANS_MAX) such reads run at once.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_index`] and [`RaftHandle::read_local`].
    pub fn read<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.reader.read(Box::new(move |view| erase(read(view)))).map(restore)
    }

    /// Like [`RaftHandle::read`], for a few records. If they are all in memory, no other thread is needed.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read`].
    pub fn look_up<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.reader.look_up(Box::new(move |view| erase(read(view)))).map(restore)
    }

    /// Reads the state of this metadata node, which may be older than the leader's.
    ///
    /// # Errors
    /// The refusal that `read` returns, [`Refusal::Internal`] if the state cannot be read, [`Refusal::Stopping`].
    pub fn read_local<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.local.read_local(read)
    }

    /// Like [`RaftHandle::read_local`], for a few records. If they are all in memory, no other thread is needed.
    ///
    /// # Errors
    /// The same as those of [`RaftHandle::read_local`].
    pub fn look_up_local<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.local.look_up(Box::new(move |view| erase(read(view)))).map(restore)
    }

    /// Returns the next part of a backup, or the first part of a new one.
    ///
    /// # Errors
    /// [`Refusal::BackupGone`] if this node no longer has the snapshot or the log entries of the backup, or finds
    /// them damaged. Start a new one. [`Refusal::NotLeader`] if this node is not the leader.
    pub async fn read_backup(&self, position: Option<BackupPosition>) -> Result<BackupPage, Refusal> {
        self.check_leadership()?;
        backup::read_page(&self.local, position).await
    }

    /// Returns true if the snapshot of this node includes the log entry with this index. Otherwise, starts a new one.
    #[must_use]
    pub fn request_snapshot(&self, index: u64) -> bool {
        self.local.network.machine.request_snapshot(index)
    }

    /// Returns how far the history has come in the log entries that this node has applied.
    #[must_use]
    pub fn history(&self) -> HistoryProgress {
        self.local.network.machine.history()
    }

    /// Returns the length of the revocation list in the log entries that this node has applied.
    #[must_use]
    pub fn revocations(&self) -> u64 {
        self.local.network.machine.revocations()
    }

    /// Returns the id with which this node marks its log entries if it leads in the current term.
    #[must_use]
    pub fn leadership_id(&self) -> LeadershipId {
        self.local.clock.leadership(self.local.states.borrow().term)
    }

    /// Checks that the metadata is not known to be an old copy.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`].
    pub fn check_history(&self) -> Result<(), Refusal> {
        self.writer.check_history()
    }

    /// Checks that this leader has a position that `witness` knows to be committed. Otherwise, stops the metadata.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`] if the metadata is an old copy, and the refusals of a write.
    pub async fn confirm_position(&self, witness: NodeName, position: LogPosition) -> Result<(), Refusal> {
        self.writer.confirm_position(witness, position).await
    }

    /// Checks that a majority of the metadata nodes responds and has room for new files, if any disk is nearly full.
    ///
    /// # Errors
    /// [`Refusal::MetadataFull`].
    pub async fn check_space(&self) -> Result<(), Refusal> {
        self.introductions.check_space().await
    }

    /// Returns true if [`RaftHandle::check_space`] succeeds according to the last reports of the members.
    #[must_use]
    pub fn has_space(&self) -> bool {
        self.introductions.has_space()
    }

    /// Returns the metadata nodes whose disks are nearly full according to their last reports.
    #[must_use]
    pub fn full_members(&self) -> Vec<NodeId> {
        self.introductions.full_members()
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
        let (local, writer, introductions) = (&*self.local, &*self.writer, &*self.introductions);
        Initialisation { local, writer, introductions }.initialise(members, cluster, settings, secret).await
    }

    /// Adds a metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// [`Refusal::NodeSilent`] if the node does not respond at this address. [`Refusal::WrongCluster`] if it belongs to
    /// another cluster.
    pub async fn add_member(&self, node: NodeAddress) -> Result<(), Refusal> {
        self.members.add_member(node).await
    }

    /// Removes a metadata node from the cluster. The leader cannot remove itself, so it makes another node the leader.
    /// `prepare` runs after all checks, and before the change.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader, or no longer. Repeat the request at the new leader.
    /// [`Refusal::MajorityNeeded`] if too few of the other nodes respond.
    pub async fn remove_member(
        &self,
        node: NodeId,
        prepare: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        self.members.remove_member(node, prepare).await
    }

    /// Returns the replication progress of each metadata node. The result is empty if this node is not the leader.
    #[must_use]
    pub fn member_progress(&self) -> BTreeMap<NodeId, MemberProgress> {
        self.members.member_progress()
    }

    /// Returns what keeps this metadata node from taking part in Raft, if an operator has to act.
    #[must_use]
    pub fn own_fault(&self) -> Option<MemberFault> {
        self.local.own_fault()
    }

    /// Updates the list of members while this node leads. Sends this node's address to the other metadata nodes while
    /// it receives nothing from a leader. Watches this node's log, disk and snapshot. A member of a cluster with other
    /// nodes takes no part in Raft without this call.
    ///
    /// The future may be replacing the log or the state at any time, so it cannot be dropped and started again.
    pub async fn watch_members(self) -> Infallible {
        self.members.watch_members().await
    }

    /// Serves one request of [`Service::Raft`](dfs_core::wire::Service::Raft) from another metadata node. Call this in
    /// a separate task, because a stream of log entries lasts as long as its leader leads.
    pub async fn serve(&self, inbound: InboundRequest) {
        self.server.serve(inbound).await;
    }

    /// Returns the current state of the Raft engine.
    #[must_use]
    pub fn state(&self) -> RaftState {
        self.local.state()
    }

    /// Returns true if this metadata node considers itself the leader. [`RaftHandle::read_index`] confirms this with a
    /// quorum.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.local.is_leader()
    }

    /// Returns true if this metadata node knows that its cluster is initialised.
    #[must_use]
    pub fn is_initialised(&self) -> bool {
        self.local.is_initialised()
    }

    /// Returns a snapshot of this metadata node's current state. Reading from it blocks the thread, and fails if the
    /// engine was shut down before this call.
    #[must_use]
    pub fn view(&self) -> StateView {
        self.local.network.machine.view()
    }

    /// Returns the registered storage nodes that this metadata node knows. This does not block.
    #[must_use]
    pub fn storage_nodes(&self) -> Arc<StorageNodes> {
        self.local.network.machine.storage_nodes()
    }

    /// Returns the number of writes that wait for the log, and of jobs that wait to apply entries, each with its name.
    #[must_use]
    pub fn queues(&self) -> [(&'static str, usize); 2] {
        [("raft-log", self.local.own().log.waiting()), ("raft-apply", self.local.network.machine.waiting())]
    }

    /// Returns a receiver that is notified whenever the state of the Raft engine changes.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<RaftState> {
        self.local.states.subscribe()
    }

    /// Returns the leader and the progress of this metadata node, in the form that clients receive.
    ///
    /// This node is listed with its present address, also before the log has that. Clients save the list, and would otherwise
    /// forget the only address that works.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let mut state = self.state();
        for own in state.members.iter_mut().chain(&mut state.leader).filter(|it| it.node == self.local.member().node) {
            own.address = self.local.address;
        }
        Leadership {
            cluster: state.cluster,
            leader: state.leader,
            members: state.members,
            term: state.term,
            applied: state.applied,
            cluster_time: state.cluster_time,
        }
    }

    /// Returns cluster time, the replicated clock. On the leader the clock advances. Other metadata nodes return the
    /// last time that they applied.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        let state = self.local.states.borrow();
        if state.leads() { self.local.clock.read(state.term, state.cluster_time) } else { state.cluster_time }
    }

    /// Reads the clock of this leader.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] or [`Refusal::Unavailable`] if this node does not lead.
    pub fn leader_time(&self) -> Result<LeaderTime, Refusal> {
        let (state, clock) = (self.local.states.borrow(), &self.local.clock);
        self.local.check_leads(&state)?;
        Ok(LeaderTime { leadership: clock.leadership(state.term), time: clock.read(state.term, state.cluster_time) })
    }

    /// Returns true if this node has a vote, as far as it knows. A node without a log does not know that it has lost one.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        votes(&self.local.raft().metrics().borrow_watched().committed_membership_config, self.local.member())
    }

    /// Returns the metadata nodes whose metadata differs from that of the others, because of a bug or a defective
    /// machine.
    #[must_use]
    pub fn differing_members(&self) -> BTreeSet<NodeId> {
        self.introductions.digests.outliers(self.local.voters().len())
    }

    /// Returns how far this metadata node's log is written, committed, included in a snapshot, and purged.
    #[must_use]
    pub fn log_progress(&self) -> LogProgress {
        let metrics = self.local.raft().metrics();
        let metrics = metrics.borrow_watched();
        LogProgress {
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(|committed| committed.index),
            snapshot: metrics.snapshot.map(|snapshot| snapshot.index),
            purged: metrics.purged.map(|purged| purged.index),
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
        let _ = self.local.raft().shutdown().await;
        let state = self.local.network.machine.close();
        let closed = async {
            while !self.local.own().log.is_complete() || state.strong_count() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if timeout(CLOSE_WAIT, closed).await.is_err() {
            tracing::warn!("Raft stopped, but its log or state is still in use");
        }
    }
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftHandle({})", self.local.member())
    }
}
