//! This process as a Raft member: publishes its state, tracks whether it takes part, and replaces
//! an outdated log.
//!
//! [`participation`](super::participation) decides when a member may take part. All other parts of
//! the engine build on this module.

use super::backup::BackupReaders;
use super::clock::ClusterClock;
use super::codec::{LogIdForm, VoteForm};
use super::elections::Elections;
use super::log_store::LogStore;
use super::member_faults::MemberLags;
use super::member_view::{MemberView, ReplicationView, SILENCE_MAX, votes};
use super::network::RaftNetwork;
use super::own_member::OwnMember;
use super::participation::Participation;
use super::query::{Query, QueryOutput, Reading, StateRead, restore, scan};
use super::snapshot::SnapshotFile;
use super::state::{RaftState, watch_raft};
use super::state_machine::StateMachine;
use super::transfer::SnapshotDownload;
use super::types::{Member, MemberId, StoredMembership, TypeConfig};
use super::{KEPT_PART, LEASE_MS, RaftOpenError, StateView};
use crate::disk::Disk;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::types::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::{MemberFault, MetadataNodeInfo};
use dfs_metadata::MetadataError;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, OwnedTask};
use futures_util::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::{Config, Instant as _, SnapshotPolicy};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Time between two checks whether openraft has closed its log.
const RELEASE_POLL: Duration = Duration::from_millis(5);

/// This process as a member of the metadata cluster.
pub(super) struct LocalMember {
    /// The running openraft instance. A new one is started when the log or the state is replaced.
    own: Mutex<OwnMember>,
    pub(super) participation: watch::Sender<Participation>,
    pub(super) states: watch::Sender<RaftState>,
    pub(super) network: RaftNetwork,
    pub(super) address: SocketAddr,
    pub(super) elections: Arc<Elections>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) backups: BackupReaders,
    pub(super) lags: MemberLags,
    /// The snapshot that this node receives from its leaders. The running transfer holds the lock.
    pub(super) download: tokio::sync::Mutex<SnapshotDownload>,
    config: Arc<Config>,
    disk: Arc<dyn Disk>,
    pub(super) entropy: Entropy,
    /// The tasks that publish the state and start elections. Dropping them stops them.
    tasks: Mutex<Option<[OwnedTask<()>; 2]>>,
    /// Held while openraft is stopped to replace the log or the state.
    replacing: tokio::sync::Mutex<()>,
}

impl LocalMember {
    /// Starts openraft with a log.
    pub(super) async fn start(
        config: Arc<Config>,
        network: RaftNetwork,
        log: LogStore,
        disk: Arc<dyn Disk>,
        entropy: Entropy,
        address: SocketAddr,
    ) -> Result<LocalMember, RaftOpenError> {
        let own = OwnMember::start(config.clone(), network.clone(), log).await?;
        let metrics = own.raft.metrics().borrow_watched().clone();

        // A member with peers must first ask them whether its log is outdated.
        let is_alone =
            metrics.membership_config.nodes().all(|(_, member)| member.address == address);
        let participation = if is_alone { Participation::Active } else { Participation::Starting };
        let state = RaftState::new(&metrics, network.machine.summary().borrow().clone(), None);

        let local = LocalMember {
            own: Mutex::new(own.clone()),
            participation: watch::Sender::new(participation),
            states: watch::Sender::new(state),
            network,
            address,
            elections: Arc::new(Elections::new(entropy.clone())),
            clock: Arc::new(ClusterClock::new(entropy.number())),
            backups: BackupReaders::default(),
            lags: MemberLags::default(),
            download: tokio::sync::Mutex::default(),
            config,
            disk,
            entropy,
            tasks: Mutex::default(),
            replacing: tokio::sync::Mutex::default(),
        };
        local.watch(own);

        Ok(local)
    }

    /// Makes `own` the current openraft instance, and spawns the tasks that publish its state and
    /// start elections.
    fn watch(&self, own: OwnMember) {
        *self.own.lock() = own.clone();

        let machine = self.network.machine.clone();
        let clock = self.clock.clone();
        let participation = self.participation.subscribe();
        let metrics = own.raft.metrics();
        let server = own.raft.server_metrics();
        let state_task =
            watch_raft(metrics, server, machine, clock, participation.clone(), self.states.clone());

        let election_task = self.elections.clone().run(
            own,
            self.network.machine.clone(),
            participation,
            Duration::from_millis(LEASE_MS),
        );

        // Both tasks return only when Raft stops, which `RaftHandle::failed` reports.
        let tasks = [
            self.network.scope.spawn_transient(TaskName::RaftState, state_task).owned(),
            self.network.scope.spawn_transient(TaskName::RaftElections, election_task).owned(),
        ];
        *self.tasks.lock() = Some(tasks);
    }

    /// Stops the state and election tasks, and publishes that no leader is known.
    ///
    /// Called before openraft is restarted, because the state task would report that as a failure.
    fn stop_watching(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);

        self.states.send_modify(|state| {
            state.is_leader = false;
            state.leader = None;
        });
        self.network.machine.leases().close();
    }

    /// Returns the running openraft instance, with its member id and its log.
    pub(super) fn own(&self) -> OwnMember {
        self.own.lock().clone()
    }

    pub(super) fn raft(&self) -> openraft::Raft<TypeConfig, StateMachine> {
        self.own.lock().raft.clone()
    }

    /// Returns the latest membership in this member's log, which may not be committed yet.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        self.raft().metrics().borrow_watched().membership_config.clone()
    }

    pub(super) fn member(&self) -> MemberId {
        self.own.lock().id
    }

    /// Returns how many of a snapshot's entries stay in the log at least.
    pub(super) fn spare_entries(&self) -> u64 {
        match self.config.snapshot_policy {
            SnapshotPolicy::LogsSinceLast(entries) => entries / KEPT_PART,
            SnapshotPolicy::Never => 0,
        }
    }

    /// Checks that this node leads according to `state`. A refusal names the leader, if known.
    pub(super) fn check_leads(&self, state: &RaftState) -> Result<(), Refusal> {
        if state.running.is_err() {
            return Err(Refusal::Stopping);
        }
        if state.leads() {
            return Ok(());
        }

        // Never redirect the caller to this node itself.
        let leader = state.leader.filter(|leader| leader.node != self.member().node);
        Err(Refusal::NotLeader { leader })
    }

    /// Returns the current state of the Raft engine.
    pub(super) fn state(&self) -> RaftState {
        self.states.borrow().clone()
    }

    /// Returns true if this metadata node considers itself the leader, without asking a quorum.
    pub(super) fn is_leader(&self) -> bool {
        self.states.borrow().leads()
    }

    /// Returns true if this metadata node knows that its cluster is initialised.
    pub(super) fn is_initialised(&self) -> bool {
        self.states.borrow().cluster.is_some()
    }

    /// Reads the state of this metadata node, which may be older than the leader's.
    pub(super) fn read_local<T, E>(
        &self,
        read: impl FnOnce(&StateView) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>
    where
        T: Send + 'static,
        E: Into<MetadataError> + Send + 'static,
    {
        // `scan` boxes the result for the non-generic `run_local`, and `restore` unboxes it.
        self.run_local(scan(read)).map(restore)
    }

    /// Runs a read against the state as of the future's first poll.
    pub(super) fn run_local(&self, read: StateRead) -> Reading<'_> {
        Box::pin(async move { self.run(read, self.network.machine.view()).await })
    }

    /// Runs a read on another thread, unless it is a lookup that finds all its records cached.
    pub(super) async fn run(
        &self,
        read: StateRead,
        view: StateView,
    ) -> Result<QueryOutput, Refusal> {
        let query: Query = match read {
            StateRead::Query(query) => query,
            StateRead::Lookup(lookup) => match view.read_cached(&lookup) {
                // The cached view reports a cache miss as a state error.
                Err(MetadataError::State(_)) => Box::new(move |view: &StateView| lookup(view)),
                result => return result.map_err(refusal_of),
            },
        };

        let result = self.network.scope.blocking(move || query(&view)).await;
        result.map_err(|_| Refusal::Stopping)?.map_err(refusal_of)
    }

    /// Returns the leader's view of all members. Empty unless this node is the leader.
    pub(super) fn members(&self) -> Vec<MemberView> {
        self.replication().members
    }

    /// Returns the leader's view of all members, together with the end of its log.
    pub(super) fn replication(&self) -> ReplicationView {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let (Some(replication), Some(heartbeats)) = (&metrics.replication, &metrics.heartbeat)
        else {
            // This node is not the leader. Return an index that no member reaches, so that none
            // counts as caught up if this node is elected before the next check.
            return ReplicationView { members: Vec::new(), last_index: u64::MAX };
        };

        // `silence` is the time since a member last acknowledged a heartbeat. The leader itself
        // always counts as responding.
        let silence = |id: &MemberId| heartbeats.get(id).copied().flatten().map(|at| at.elapsed());
        let responds = |id: &MemberId| silence(id).is_some_and(|silence| silence < SILENCE_MAX);
        let matched = |id: &MemberId| replication.get(id).copied().flatten().map(|last| last.index);
        let view = |(id, member): (&MemberId, &Member)| MemberView {
            id: *id,
            address: member.address,
            votes: votes(&metrics.committed_membership_config, *id),
            responds: *id == self.member() || responds(id),
            has_log: *id == self.member() || !self.network.addresses.has_lost_log(*id, silence(id)),
            matched: matched(id),
            is_behind: self.lags.is_behind(*id, matched(id)),
            silence: if *id == self.member() { Some(Duration::ZERO) } else { silence(id) },
        };

        ReplicationView {
            members: metrics.membership_config.nodes().map(view).collect(),
            last_index: metrics.last_log_index.unwrap_or(0),
        }
    }

    /// Describes the voters to the leader, including those whose node has lost its log.
    pub(super) fn voter_infos(&self) -> Vec<MetadataNodeInfo> {
        self.members().iter().filter(|member| member.votes).map(MemberView::info).collect()
    }

    /// Returns the other member that can commit, passes `is_fit`, and has the longest log.
    pub(super) fn successor(&self, is_fit: impl Fn(&MemberView) -> bool) -> Option<MemberId> {
        let mut members = self.members();
        members.retain(|member| member.id.node != self.member().node && member.info().can_commit());
        members
            .into_iter()
            .filter(is_fit)
            .max_by_key(|member| member.matched)
            .map(|member| member.id)
    }

    /// Returns the voters of the committed membership.
    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft().metrics();
        metrics
            .borrow_watched()
            .committed_membership_config
            .voter_ids()
            .map(|voter| voter.node)
            .collect()
    }

    /// Returns the fault that keeps this node out of Raft and needs an operator, if any.
    pub(super) fn own_fault(&self) -> Option<MemberFault> {
        self.participation().fault().or(self.disk_hangs().then_some(MemberFault::DiskHangs))
    }

    /// Returns true if a flush of the log is overdue, or the state's store makes no progress.
    pub(super) fn disk_hangs(&self) -> bool {
        self.own().log.is_overdue() || self.network.machine.hangs()
    }

    pub(super) fn participation(&self) -> Participation {
        *self.participation.borrow()
    }

    /// Changes this node's `participation`, its status in Raft, to `to`.
    ///
    /// Does nothing and returns false unless the current status is one of `from`.
    pub(super) fn change_participation(&self, from: &[Participation], to: Participation) -> bool {
        self.participation.send_if_modified(|current| {
            let is_allowed = from.contains(current);
            if is_allowed {
                *current = to;
            }
            is_allowed
        })
    }

    /// Checks that this process can serve a request for the member `to`, and returns its openraft
    /// instance.
    ///
    /// Waits while this process is starting. Refuses the request if this process has another member
    /// id, or is not taking part in Raft.
    pub(super) async fn admit(&self, to: MemberId) -> Result<OwnMember, Refusal> {
        if self.participation() == Participation::Starting {
            let mut changes = self.participation.subscribe();
            // This cannot fail, because `self` holds the sender.
            let _ = changes.wait_for(|current| *current != Participation::Starting).await.map(drop);
        }

        let own = self.own();
        if own.id != to {
            return Err(Refusal::NotPermitted);
        }
        if self.participation() != Participation::Active {
            return Err(Refusal::Unavailable);
        }

        Ok(own)
    }

    /// Checks that the log still has `entry`, which it acknowledged to the leader of `term`.
    ///
    /// If the entry is missing, the log must have been restored from an older copy. It is then
    /// marked for replacement, and the request is refused.
    pub(super) fn check_acknowledged(
        &self,
        own: &OwnMember,
        term: u64,
        entry: Option<LogIdForm>,
    ) -> Result<(), Refusal> {
        // There is nothing to check if no entry was acknowledged, or if the log is closed.
        let (Some(entry), Some(log)) = (entry, own.log.extent()) else { return Ok(()) };
        if !log.has_forgotten(self.network.machine.applied(), term, entry) {
            return Ok(());
        }

        self.abandon_log(format_args!(
            "is missing entry {}, which it acknowledged, so it is an older copy",
            entry.index
        ));
        Err(Refusal::Unavailable)
    }

    /// Marks the log as outdated, so that this process stops using it and starts a new one.
    ///
    /// `reason` completes the warning that begins with "the Raft log".
    pub(super) fn abandon_log(&self, reason: std::fmt::Arguments<'_>) {
        let from = [Participation::Starting, Participation::Active, Participation::DiskHangs];
        if self.change_participation(&from, Participation::Outdated) {
            tracing::warn!(
                "the Raft log {reason}; this process is giving up its vote and rejoining"
            );
        }
    }

    /// Checks that this member is active and can follow a leader whose log contains `entries`.
    ///
    /// If the leader lacks an entry that is committed here, this member withdraws from Raft.
    pub(super) fn check_leader(
        &self,
        own: &OwnMember,
        leader: VoteForm,
        entries: impl Iterator<Item = LogIdForm>,
    ) -> Result<(), Refusal> {
        if own.log.extent().is_some_and(|log| log.contradicts(leader, entries)) {
            self.mark_conflicting();
        }

        (self.participation() == Participation::Active).ok_or(Refusal::Unavailable)
    }

    /// Marks this member as `Conflicting`: it has committed entries that the leader lacks.
    ///
    /// The member then takes no part in Raft, so that the leader cannot overwrite those entries.
    pub(super) fn mark_conflicting(&self) {
        let from = [Participation::Starting, Participation::Active, Participation::DiskHangs];
        if self.change_participation(&from, Participation::Conflicting) {
            tracing::error!(
                "{} {}",
                NodeName::metadata(self.member().node),
                MemberFault::HasLostEntries
            );
        }
    }

    /// Stops openraft, and ends its streams of entries.
    ///
    /// openraft would wait for their outstanding responses, and keep the log open meanwhile.
    pub(super) async fn shut_down(&self) {
        // This fails only if Raft has already stopped.
        let _ = self.raft().shutdown().await;
        self.network.stopped.notify_waiters();
    }

    /// Stops openraft, waits until it has closed the log, and returns the stopped instance.
    async fn stop_raft(&self) -> OwnMember {
        let old = self.own();
        self.stop_watching();
        self.shut_down().await;

        while !old.log.is_closed() {
            sleep(RELEASE_POLL).await;
        }

        old
    }

    /// Rolls the state back to a snapshot, and restarts openraft to apply the log from there.
    ///
    /// This node must already have applied the snapshot's last entry. The member id stays the same.
    /// The state is left unchanged if this node's own snapshot is newer, because the log may be
    /// purged up to that one.
    pub(super) async fn replace_state(&self, snapshot: SnapshotFile) -> Result<(), RaftOpenError> {
        let _replacing = self.replacing.lock().await;
        let machine = &self.network.machine;
        let old = self.stop_raft().await;

        machine.roll_back_to(snapshot).await.map_err(RaftOpenError::Storage)?;

        // Reopen the same log, and start a new openraft instance with its background tasks.
        let (applied, _) = machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;
        let log = LogStore::open(
            &self.network.scope,
            old.id.node,
            self.disk.clone(),
            old.id.log,
            applied,
        )
        .await?;
        self.watch(OwnMember::start(self.config.clone(), self.network.clone(), log).await?);

        Ok(())
    }

    /// Moves the log's files away, and restarts openraft with an empty log and the same state.
    ///
    /// A member id includes its log's random number, so this node continues as a new member.
    pub(super) async fn replace_log(&self) -> Result<(), RaftOpenError> {
        let _replacing = self.replacing.lock().await;
        let old = self.stop_raft().await;

        let (applied, _) =
            self.network.machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;
        let disk = self.disk.clone();
        let log_number = self.entropy.number();
        let log =
            LogStore::replace(&self.network.scope, old.id.node, disk, log_number, applied).await?;
        self.watch(OwnMember::start(self.config.clone(), self.network.clone(), log).await?);

        self.change_participation(&[Participation::Outdated], Participation::Active);
        Ok(())
    }
}

/// Converts the error of a log write or a membership change to a refusal.
pub(super) fn refusal(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Refusal {
    match error {
        RaftError::Fatal(_) => Refusal::Stopping,
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader(forward),
        // Let the caller retry. The command may have been applied, or another membership change may
        // be in progress.
        RaftError::APIError(_) => Refusal::Unavailable,
    }
}

/// Converts openraft's redirect to a refusal that names the leader, if known.
pub(super) fn not_leader(forward: &ForwardToLeader<TypeConfig>) -> Refusal {
    let leader = forward.leader_id.zip(forward.leader_node);
    Refusal::NotLeader {
        leader: leader.map(|(id, member)| NodeAddress { node: id.node, address: member.address }),
    }
}

/// Converts a query's error to a refusal, and logs failures of the state.
pub(super) fn refusal_of(error: MetadataError) -> Refusal {
    match error {
        MetadataError::Refused(refusal) => refusal,
        MetadataError::State(error) => {
            tracing::error!(%error, "the replicated state cannot be read");
            Refusal::Internal
        }
    }
}
