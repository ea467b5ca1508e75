//! The public interface of the running Raft engine. The handle forwards each call to one of these
//! parts:
//!
//! | part | owns | uses |
//! |---|---|---|
//! | `LocalMember` | openraft, its published state, and whether it takes part | |
//! | `LogWriter` | the writes that wait for their outcomes | `LocalMember` |
//! | `ConfirmedReader` | the reads that wait for a majority | `LocalMember` |
//! | `Introductions` | what the other nodes have reported | `LogWriter` |
//! | `MemberUpdater` | changes of the members | `Introductions` |
//! | `RaftServer` | the requests of other nodes | `Introductions` |

mod write;

use super::initialisation::{Initialisation, InitialiseError};
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::member_view::votes;
use super::members::MemberUpdater;
use super::query::{self, restore, restore_optional};
use super::read_lease::TermLeases;
use super::reader::{ConfirmedReader, Consistency};
use super::serve::RaftServer;
use super::state::{LogProgress, RaftState};
use super::waiting::{AwaitedHolders, RequestContext, WaitPolicy};
use super::writer::LogWriter;
use super::{MetadataSpace, RaftFailure, StateView, backup};
use crate::audit::AuditQueue;
use dfs_core::health::Majority;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{RequestKey, ScanStatus};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{ClusterId, NodeId, NodeName, OperationId, RequestId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::position::{LeaderTime, LeadershipId, LogPosition};
use dfs_core::types::time::{ClusterTime, FileTime, WallTime};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{
    BackupPage, BackupPosition, Leadership, MemberFault, MetadataNodeInfo,
};
use dfs_metadata::{
    Caller, HistoryProgress, LogCommand, MetadataError, MountOrigin, StateReader, StorageNodes,
};
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::InboundRequest;
use futures_util::future::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum time that a shutdown waits for the log and the state to close.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// Time between two checks whether the log and the state are closed.
const CLOSE_POLL: Duration = Duration::from_millis(5);

/// A handle to the Raft engine of this metadata node. Clones refer to the same engine.
///
/// The result of a write or of a linearizable read is returned only once no holder of a read lease
/// can contradict it. That takes at most one term of a lease. A request that meets another mount's
/// delegation recalls it, waits until it is returned or revoked, and runs again.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) local: Arc<LocalMember>,
    writer: Arc<LogWriter>,
    pub(super) reader: Arc<ConfirmedReader>,
    introductions: Arc<Introductions>,
    members: Arc<MemberUpdater>,
    server: Arc<RaftServer>,
    policy: WaitPolicy,
}

impl RaftHandle {
    pub(super) fn new(local: LocalMember, seeds: Vec<HostAddress>) -> RaftHandle {
        let local = Arc::new(local);
        let writer = Arc::new(LogWriter::new(local.clone()));
        let reader = Arc::new(ConfirmedReader::new(local.clone()));
        let introductions = Arc::new(Introductions::new(local.clone(), writer.clone(), seeds));
        let members =
            Arc::new(MemberUpdater::new(local.clone(), writer.clone(), introductions.clone()));
        let server = Arc::new(RaftServer::new(local.clone(), introductions.clone()));

        RaftHandle {
            local,
            writer,
            reader,
            introductions,
            members,
            server,
            policy: WaitPolicy::default(),
        }
    }

    /// Returns a handle whose results do not wait for the holders of leases or delegations.
    ///
    /// Use it only for work that shows no file to a client, such as heartbeats and repair. Its
    /// writes still recall leases, and stay hidden from other handles until then.
    #[must_use]
    pub fn without_barriers(mut self) -> RaftHandle {
        self.policy.holders = AwaitedHolders::Nobody;
        self
    }

    /// Returns a handle that does not wait for delegations, so its reads can miss deferred changes.
    ///
    /// A write in a delegated directory starts the recall, and fails with [`Refusal::Delegated`].
    #[must_use]
    pub fn ignoring_delegations(mut self) -> RaftHandle {
        self.policy.holders = self.policy.holders.min(AwaitedHolders::OfLeases);
        self
    }

    /// Returns a handle that serves one client request.
    #[must_use]
    pub fn for_request(mut self, request: RequestContext) -> RaftHandle {
        self.policy.request = Some(Arc::new(request));
        self
    }

    /// Returns the mount whose request this handle serves.
    #[must_use]
    pub fn mount(&self) -> Option<&MountOrigin> {
        self.policy.mount()
    }

    /// Frees the permits of this handle's request, which is about to wait for a holder.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if too many requests wait.
    pub fn begin_wait(&self) -> Result<(), Refusal> {
        self.policy.begin_wait()
    }

    /// Returns the read leases of the term in which this node leads.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`], or [`Refusal::Unavailable`] before [`RaftHandle::settle`].
    pub fn leases(&self) -> Result<Arc<TermLeases>, Refusal> {
        self.reader.leases()
    }

    /// Returns true if the cluster's settings allow read leases.
    #[must_use]
    pub fn grants_leases(&self) -> bool {
        let state = self.local.states.borrow();
        state.settings.as_ref().is_some_and(ClusterSettings::has_read_leases)
    }

    /// Returns true if the cluster's settings let other machines read the nodes' metrics.
    #[must_use]
    pub fn has_remote_metrics(&self) -> bool {
        let state = self.local.states.borrow();
        state.settings.as_ref().is_some_and(ClusterSettings::has_remote_metrics)
    }

    /// Waits until a lease table was opened, or got a holder, since the last call.
    ///
    /// Only one task may call this.
    pub async fn lease_activity(&self) {
        self.local.network.machine.leases().activity().await;
    }

    /// Writes a command to the replicated log, and returns its outcome once it is applied here.
    ///
    /// If an equal command (apart from the chosen storage nodes) is already in flight, waits for
    /// that one instead.
    ///
    /// # Errors
    /// The refusal of the command. [`Refusal::NotLeader`] if this node is not the leader.
    /// [`Refusal::Unavailable`] without a quorum; the command may still be applied later.
    pub fn write<C: LogCommand>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        self.write_for(&Caller::Cluster, command)
    }

    /// Writes a command to the log with `caller`'s permissions, and returns its outcome once
    /// applied.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::write`].
    pub fn write_for<C: LogCommand>(
        &self,
        caller: &Caller,
        command: C,
    ) -> impl Future<Output = Result<C::Outcome, Refusal>> {
        // `C::outcome` extracts this command's own outcome type. Any other type is a bug.
        self.write_proposal(caller, command.into())
            .map(|outcome| C::outcome(outcome?).ok_or(Refusal::Internal))
    }

    /// Returns true if the cluster's settings turn the audit log on.
    #[must_use]
    pub fn is_audited(&self) -> bool {
        self.writer.is_audited()
    }

    /// Returns the queue of this node's audit log.
    #[must_use]
    pub fn audit(&self) -> &Arc<AuditQueue> {
        &self.writer.audit
    }

    /// Returns the key for a request that this node makes itself, and that changes no file.
    #[must_use]
    pub fn new_request_key(&self) -> RequestKey {
        RequestKey {
            id: RequestId(self.local.entropy.wide_number()),
            first_tried: self.cluster_time(),
            time: FileTime::default(),
            operation: OperationId(0),
            session: None,
            program: None,
        }
    }

    /// Returns the user whose access key signed a request, for the audit log.
    ///
    /// Returns `None` for other callers, and if this node does not know the key.
    pub async fn key_user(&self, caller: &Caller) -> Option<String> {
        self.writer.key_user(caller).await
    }

    /// Checks that this node is the leader, and that a quorum acknowledged it recently.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] or [`Refusal::Unavailable`].
    pub fn check_leadership(&self) -> Result<(), Refusal> {
        self.writer.check_leadership()
    }

    /// Waits until [`RaftHandle::view`] includes every write acknowledged before this call.
    ///
    /// A quorum confirms that this metadata node is still the leader.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader. [`Refusal::Unavailable`] without a
    /// quorum.
    pub async fn read_index(&self) -> Result<(), Refusal> {
        self.reader.read_index().await
    }

    /// Waits until a newly elected leader has applied the entries of all earlier leaders.
    ///
    /// Returns at once if this node has already done so, or is not the leader.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_index`].
    pub async fn settle(&self) -> Result<(), Refusal> {
        self.reader.settle().await
    }

    /// Reads the replicated state linearizably.
    ///
    /// The state includes every write that was acknowledged before this call. At most
    /// [`METADATA_SCANS_MAX`](dfs_core::limit::METADATA_SCANS_MAX) of these reads run at once.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_index`] and [`RaftHandle::read_local`].
    pub fn read<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Clone + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        let attempt = Box::new(move || query::scan(read.clone()));
        self.reader.read(attempt, Consistency::Linearizable, &self.policy).map(restore)
    }

    /// Reads a few records of the replicated state linearizably.
    ///
    /// `read` first runs inline against the cache. After a cache miss, it runs again on another
    /// thread.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read`].
    pub fn look_up<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Clone + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        let attempt = Box::new(move || query::lookup(read.clone()));
        self.reader.read(attempt, Consistency::Linearizable, &self.policy).map(restore)
    }

    /// Like [`RaftHandle::read`], but asks no majority, so it can miss a newer leader's writes.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::leases`] and [`RaftHandle::read_local`].
    pub fn read_unconfirmed<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Clone + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        let attempt = Box::new(move || query::scan(read.clone()));
        self.reader.read(attempt, Consistency::Unconfirmed, &self.policy).map(restore)
    }

    /// Like [`RaftHandle::read`], but returns `None` instead of recalling or waiting for a holder.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read`].
    pub fn try_read<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<Option<T>, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.reader
            .try_read(query::scan(read), Consistency::Linearizable, &self.policy)
            .map(restore_optional)
    }

    /// Like [`RaftHandle::try_read`], for a few records as in [`RaftHandle::look_up`].
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read`].
    pub fn try_look_up<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<Option<T>, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.reader
            .try_read(query::lookup(read), Consistency::Linearizable, &self.policy)
            .map(restore_optional)
    }

    /// Like [`RaftHandle::try_look_up`], but asks no majority.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_unconfirmed`].
    pub fn try_look_up_unconfirmed<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<Option<T>, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.reader
            .try_read(query::lookup(read), Consistency::Unconfirmed, &self.policy)
            .map(restore_optional)
    }

    /// Reads the state of this metadata node, which may be older than the leader's.
    ///
    /// This ignores read leases, so the result must not show a file to a client.
    ///
    /// # Errors
    /// The refusal that `read` returns, [`Refusal::Internal`] if the state cannot be read,
    /// [`Refusal::Stopping`].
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

    /// Reads a few records of this node's state, which may be older than the leader's.
    ///
    /// `read` first runs inline against the cache. After a cache miss, it runs again on another
    /// thread.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_local`].
    pub fn look_up_local<T, E>(
        &self,
        read: impl Fn(&dyn StateReader) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        self.local.run_local(query::lookup(read)).map(restore)
    }

    /// Returns the next part of a backup, or the first part of a new one.
    ///
    /// `reader` is the storage node that asks, or `None` for an administrator.
    ///
    /// # Errors
    /// [`Refusal::BackupGone`] if this node no longer has the snapshot or the log entries of the
    /// backup, or finds them damaged. Start a new one. [`Refusal::NotLeader`] if this node is not
    /// the leader.
    pub async fn read_backup(
        &self,
        reader: Option<NodeId>,
        position: Option<BackupPosition>,
    ) -> Result<BackupPage, Refusal> {
        if position.is_some_and(BackupPosition::is_increment) {
            // A deposed leader's shorter log would look like a different one.
            self.read_index().await?;
        } else if !self.continues_backup(reader, position) {
            self.check_leadership()?;
        }

        let wrapping_key = match self.state().settings {
            Some(settings) if !settings.is_encrypted => None,
            _ => self.read_local(|view| dfs_metadata::wrapping_key(view)).await?,
        };
        backup::read_page(&self.local, reader, position, wrapping_key).await
    }

    /// Returns true if `reader` began this backup here. It may finish it after an election.
    #[must_use]
    pub fn continues_backup(
        &self,
        reader: Option<NodeId>,
        position: Option<BackupPosition>,
    ) -> bool {
        position.is_some_and(|position| self.local.backups.has_begun(reader, position))
    }

    /// Returns true if this node's snapshot includes the log entry at `index`.
    ///
    /// If it does not, starts a new snapshot in the background.
    #[must_use]
    pub fn request_snapshot(&self, index: u64) -> bool {
        self.local.network.machine.request_snapshot(index)
    }

    /// Returns how far the metadata's history of changes has advanced, as of the last applied
    /// entry.
    #[must_use]
    pub fn history(&self) -> HistoryProgress {
        self.local.network.machine.history()
    }

    /// Returns the length of the revocation list, as of the last applied entry.
    #[must_use]
    pub fn revocations(&self) -> u64 {
        self.local.network.machine.revocations()
    }

    /// Returns the index of the last log entry that backups need at once, if this node knows one.
    #[must_use]
    pub fn urgent_at(&self) -> Option<u64> {
        self.local.network.machine.urgent_at()
    }

    /// Returns the id that this node puts in its log entries if it leads in the current term.
    #[must_use]
    pub fn leadership_id(&self) -> LeadershipId {
        self.local.clock.leadership(self.local.states.borrow().term)
    }

    /// Returns a lower bound on how long this node has led in the current term.
    #[must_use]
    pub fn time_as_leader(&self) -> Duration {
        self.local.clock.running_time(self.local.states.borrow().term)
    }

    /// Fails if the metadata is marked as outdated, because some node has seen changes that it
    /// lacks.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`].
    pub fn check_history(&self) -> Result<(), Refusal> {
        self.writer.check_history()
    }

    /// Checks that this leader has all changes up to `position`, which the node `witness` saw
    /// committed.
    ///
    /// If it does not, marks the metadata as outdated. The cluster then needs a recovery.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`] if the metadata is an old copy, and the refusals of a write.
    pub async fn confirm_position(
        &self,
        witness: NodeName,
        position: LogPosition,
    ) -> Result<(), Refusal> {
        self.writer.confirm_position(witness, position).await
    }

    /// Checks that the metadata nodes have enough free space for new files.
    ///
    /// If any voter's disk is nearly full, a majority of the voters must respond and have free
    /// space.
    ///
    /// # Errors
    /// [`Refusal::MetadataFull`].
    pub async fn check_space(&self) -> Result<(), Refusal> {
        self.introductions.check_space().await
    }

    /// Returns true if the metadata nodes have space for new files, according to their last
    /// reports.
    #[must_use]
    pub fn has_space(&self) -> bool {
        self.introductions.has_space()
    }

    /// Counts the voters that can commit now. Only the leader knows any.
    #[must_use]
    pub fn majority(&self) -> Majority {
        // A leader whose disk hangs stays in office if no other member can take over.
        let is_hung = |node| node == self.local.member().node && self.local.disk_hangs();
        Majority::without(&self.local.voter_infos(), is_hung)
    }

    /// Returns the metadata nodes whose disks are nearly full according to their last reports.
    #[must_use]
    pub fn full_members(&self) -> Vec<NodeId> {
        self.introductions.full_members()
    }

    /// Returns the metadata nodes whose disks will be nearly full if the state grows by a fifth.
    #[must_use]
    pub fn low_members(&self) -> Vec<NodeId> {
        self.introductions.low_members()
    }

    /// Returns the progress of the scrub of this node's snapshot and log, once it has started.
    #[must_use]
    pub fn scrub_status(&self) -> Option<ScanStatus> {
        self.local.network.machine.scrub_status()
    }

    /// Returns how this node used its disk at the last check, a few seconds ago.
    #[must_use]
    pub fn own_space(&self) -> MetadataSpace {
        self.introductions.own_space()
    }

    /// Creates a cluster of the metadata nodes `members`.
    ///
    /// They must be running, and must not belong to a cluster. After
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
        wrapping_key: Option<EncryptionKey>,
    ) -> Result<(), InitialiseError> {
        let initialisation = Initialisation {
            local: &self.local,
            writer: &self.writer,
            introductions: &self.introductions,
        };
        initialisation.initialise(members, cluster, settings, secret, wrapping_key).await
    }

    /// Adds a metadata node to the cluster. It gets a vote when it has caught up.
    ///
    /// # Errors
    /// [`Refusal::NodeSilent`] if the node does not respond at this address.
    /// [`Refusal::WrongCluster`] if it belongs to another cluster.
    pub async fn add_member(&self, node: NodeAddress) -> Result<(), Refusal> {
        self.members.add_member(node).await
    }

    /// Removes a metadata node from the cluster.
    ///
    /// The leader cannot remove itself, so it transfers the leadership instead. `prepare` is the
    /// caller's own preparation for the removal: it runs after all checks, and before the
    /// membership changes.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] if this node is not the leader or has just stepped down. Retry at the
    /// new leader. [`Refusal::MajorityNeeded`] if too few other nodes can commit; those in
    /// `excused` are in maintenance, and do not count.
    pub async fn remove_member(
        &self,
        node: NodeId,
        excused: &[NodeId],
        prepare: impl Future<Output = Result<(), Refusal>>,
    ) -> Result<(), Refusal> {
        self.members.remove_member(node, excused, prepare).await
    }

    /// Returns each metadata node's replication progress. Empty unless this node is the leader.
    ///
    /// Leaves `leads`, `term`, `differs` and `host` for the caller to fill in.
    #[must_use]
    pub fn member_progress(&self) -> BTreeMap<NodeId, MetadataNodeInfo> {
        self.members.member_progress()
    }

    /// Returns the fault that keeps this node out of Raft and needs an operator, if any.
    #[must_use]
    pub fn own_fault(&self) -> Option<MemberFault> {
        self.local.own_fault()
    }

    /// Runs the engine's background work.
    ///
    /// On the leader, this keeps the list of members up to date. A node without a leader announces
    /// its address to the others. Every node watches its own log, disk and snapshot. In a cluster
    /// of several nodes, a member takes no part in Raft until this runs.
    ///
    /// The future may be replacing the log or the state at any time, so it cannot be dropped and
    /// started again.
    pub async fn watch_members(self) -> ! {
        self.members.watch_members().await
    }

    /// Serves one [`Service::Raft`](dfs_core::wire::Service::Raft) request of another node.
    ///
    /// Call this in a separate task, because a stream of log entries stays open for as long as its
    /// sender leads.
    pub async fn serve(&self, inbound: InboundRequest) {
        self.server.serve(inbound).await;
    }

    /// Responds to a Raft request from a node whose key is not accepted, without acting on it.
    pub async fn turn_away(&self, inbound: InboundRequest, refusal: Refusal) {
        self.server.turn_away(inbound, refusal).await;
    }

    /// Returns the current state of the Raft engine.
    #[must_use]
    pub fn state(&self) -> RaftState {
        self.local.state()
    }

    /// Returns true if this metadata node considers itself the leader.
    ///
    /// [`RaftHandle::read_index`] confirms this with a quorum.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.local.is_leader()
    }

    /// Returns true if this metadata node knows that its cluster is initialised.
    #[must_use]
    pub fn is_initialised(&self) -> bool {
        self.local.is_initialised()
    }

    /// Returns a snapshot of this metadata node's current state.
    ///
    /// Reading from it blocks the thread, and fails if the engine was shut down before this call.
    #[must_use]
    pub fn view(&self) -> StateView {
        self.local.network.machine.view()
    }

    /// Returns the registered storage nodes that this metadata node knows. This does not block.
    #[must_use]
    pub fn storage_nodes(&self) -> Arc<StorageNodes> {
        self.local.network.machine.storage_nodes()
    }

    /// Returns the name and length of two queues: log writes, and jobs that apply entries.
    #[must_use]
    pub fn queues(&self) -> [(&'static str, usize); 2] {
        [
            ("raft-log", self.local.own().log.waiting()),
            ("raft-apply", self.local.network.machine.waiting()),
        ]
    }

    /// Returns a receiver that is notified whenever the state of the Raft engine changes.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<RaftState> {
        self.local.states.subscribe()
    }

    /// Returns a receiver that is notified when this node adds events to a watched path's feed.
    ///
    /// Subscribe before reading. A change of the leader causes no notification.
    #[must_use]
    pub fn feed_changes(&self, directory: &NameBytes) -> watch::Receiver<()> {
        self.local.network.machine.feed_changes(directory)
    }

    /// Returns the leader, the members and this node's progress, as clients receive them.
    ///
    /// This node is listed with its current address, even if the log still has an old one. Clients
    /// save the list, and would otherwise forget the only address that works.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        let mut state = self.state();
        for member in state.members.iter_mut().chain(&mut state.leader) {
            if member.node == self.local.member().node {
                member.address = self.local.address;
            }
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

    /// Returns cluster time, the replicated clock.
    ///
    /// The clock advances on the leader. Other metadata nodes return the time of the last entry
    /// that they applied.
    #[must_use]
    pub fn cluster_time(&self) -> ClusterTime {
        let state = self.local.states.borrow();
        if state.leads() {
            self.local.clock.read(state.term, state.cluster_time)
        } else {
            state.cluster_time
        }
    }

    /// Waits until the state's time is at most a few minutes behind this leader's clock.
    ///
    /// It is further behind only after a pause. A client would then date its request too early.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::write`].
    pub async fn catch_up_time(&self) -> Result<(), Refusal> {
        self.writer.catch_up().await
    }

    /// Returns the wall-clock time that a majority of the metadata nodes has reached.
    ///
    /// Log entries carry this time, so no single clock decides that a date has come.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if no majority has recently answered this node, as on a follower.
    pub fn wall_time(&self) -> Result<WallTime, Refusal> {
        self.writer.wall_time()
    }

    /// Returns the wall-clock times of this node, and of the members that recently answered it.
    #[must_use]
    pub fn member_clocks(&self) -> Vec<(NodeId, WallTime)> {
        let membership = self.local.membership();
        let time_of = |member| self.local.network.clocks.time_of(member, self.local.member());
        membership.nodes().filter_map(|(id, _)| Some((id.node, time_of(*id)?))).collect()
    }

    /// Returns the current cluster time, with the id of the leadership whose clock measured it.
    ///
    /// # Errors
    /// [`Refusal::NotLeader`] or [`Refusal::Unavailable`] if this node does not lead.
    pub fn leader_time(&self) -> Result<LeaderTime, Refusal> {
        let state = self.local.states.borrow();
        self.local.check_leads(&state)?;

        let clock = &self.local.clock;
        Ok(LeaderTime {
            leadership: clock.leadership(state.term),
            time: clock.read(state.term, state.cluster_time),
        })
    }

    /// Returns true if this node is a voter in the last committed membership that it knows.
    ///
    /// A node that lost its log returns false until it is made a voter again.
    #[must_use]
    pub fn has_vote(&self) -> bool {
        votes(
            &self.local.raft().metrics().borrow_watched().committed_membership_config,
            self.local.member(),
        )
    }

    /// Returns the metadata nodes whose state differs from the others'.
    ///
    /// This indicates a bug or a defective machine.
    #[must_use]
    pub fn differing_members(&self) -> BTreeSet<NodeId> {
        self.introductions.digests.outliers(self.local.voters().len())
    }

    /// Returns the indexes up to which the log is written, committed, snapshotted and purged.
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
        let Ok(state) = states.wait_for(|state| state.running.is_err()).await else {
            return RaftFailure::Stopped;
        };
        state.running.err().unwrap_or(RaftFailure::Stopped)
    }

    /// Stops Raft and closes its files, so that the engine can be opened again.
    ///
    /// All later calls on any handle fail. A [`StateView`] that is still in use keeps the state's
    /// key-value store open.
    pub async fn shutdown(&self) {
        self.local.shut_down().await;
        let store = self.local.network.machine.close();

        // `store` is a weak reference to the state's key-value store, which closes when its last
        // user drops it.
        let until_closed = async {
            while !self.local.own().log.is_closed() || store.strong_count() > 0 {
                tokio::time::sleep(CLOSE_POLL).await;
            }
        };
        if timeout(CLOSE_WAIT, until_closed).await.is_err() {
            tracing::warn!("Raft stopped, but its log or state is still in use");
        }
    }
}

impl std::fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftHandle({})", self.local.member())
    }
}
