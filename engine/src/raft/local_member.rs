//! The member that this process is: its state, whether it takes part in Raft, and the replacement of an outdated log.
//!
//! [`participation`](super::participation) has the rules. All other parts of the engine build on this one.

use super::clock::ClusterClock;
use super::codec::{LogIdForm, VoteForm};
use super::elections::Elections;
use super::log_store::LogStore;
use super::member_view::{MemberView, SILENCE_MAX, votes};
use super::network::RaftNetwork;
use super::own_member::OwnMember;
use super::participation::Participation;
use super::query::{Lookup, Query, Reading, erase, restore};
use super::snapshot::SnapshotFile;
use super::state::{RaftState, watch_raft};
use super::state_machine::StateMachine;
use super::types::{Member, MemberId, TypeConfig};
use super::{LEASE_MS, RaftOpenError, StateView};
use crate::disk::Disk;
use dfs_core::id::{NodeId, NodeName};
use dfs_core::meta::MetadataError;
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::MemberFault;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, OwnedTask};
use futures_util::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::{Config, Instant as _};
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
    /// openraft with the present log. It changes when an outdated log is replaced.
    own: Mutex<OwnMember>,
    pub(super) participation: watch::Sender<Participation>,
    pub(super) states: watch::Sender<RaftState>,
    pub(super) network: RaftNetwork,
    pub(super) address: SocketAddr,
    pub(super) elections: Arc<Elections>,
    pub(super) clock: Arc<ClusterClock>,
    config: Arc<Config>,
    disk: Arc<dyn Disk>,
    entropy: Entropy,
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
        let is_alone = metrics.membership_config.nodes().all(|(_, member)| member.address == address);
        let participation = if is_alone { Participation::Active } else { Participation::Starting };
        let present = RaftState::new(&metrics, network.machine.summary().borrow().clone(), None);
        let local = LocalMember {
            own: Mutex::new(own.clone()),
            participation: watch::Sender::new(participation),
            states: watch::Sender::new(present),
            network,
            address,
            elections: Arc::new(Elections::new(entropy.clone())),
            clock: Arc::new(ClusterClock::new(entropy.number())),
            config,
            disk,
            entropy,
            tasks: Mutex::default(),
            replacing: tokio::sync::Mutex::default(),
        };
        local.watch(own);
        Ok(local)
    }

    /// Makes `own` the member of this process. Publishes its state, and starts its elections.
    fn watch(&self, own: OwnMember) {
        *self.own.lock() = own.clone();
        let (machine, clock, participation) =
            (self.network.machine.clone(), self.clock.clone(), self.participation.subscribe());
        let (metrics, server) = (own.raft.metrics(), own.raft.server_metrics());
        let watching = watch_raft(metrics, server, machine, clock, participation.clone(), self.states.clone());
        let electing = self.elections.clone().run(
            own,
            self.network.machine.clone(),
            participation,
            Duration::from_millis(LEASE_MS),
        );

        // Both tasks return only when Raft stops, which `RaftHandle::failed` reports.
        let tasks = [
            self.network.scope.spawn_transient(TaskName::RaftState, watching).owned(),
            self.network.scope.spawn_transient(TaskName::RaftElections, electing).owned(),
        ];
        *self.tasks.lock() = Some(tasks);
    }

    /// Ends what [`LocalMember::watch`] has started, so that the end of the member is not the end of the engine.
    fn stop_watching(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
        self.states.send_modify(|state| (state.is_leader, state.leader) = (false, None));
    }

    pub(super) fn own(&self) -> OwnMember {
        self.own.lock().clone()
    }

    pub(super) fn raft(&self) -> openraft::Raft<TypeConfig, StateMachine> {
        self.own.lock().raft.clone()
    }

    pub(super) fn member(&self) -> MemberId {
        self.own.lock().id
    }

    pub(super) fn check_leads(&self, state: &RaftState) -> Result<(), Refusal> {
        match state.running {
            Err(_) => Err(Refusal::Stopping),
            Ok(()) if state.leads() => Ok(()),
            Ok(()) => {
                Err(Refusal::NotLeader { leader: state.leader.filter(|leader| leader.node != self.member().node) })
            }
        }
    }

    /// Returns the current state of the Raft engine.
    pub(super) fn state(&self) -> RaftState {
        self.states.borrow().clone()
    }

    /// Returns true if this metadata node considers itself the leader. [`RaftHandle::read_index`] confirms this with a
    /// quorum.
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
        self.run_query(Box::new(move |view| erase(read(view)))).map(restore)
    }

    /// Reads a few records. If they are all in memory, no other thread is needed. The lookup sees the state as it is at the first poll.
    pub(super) async fn look_up(&self, lookup: Lookup) -> <Reading<'_> as Future>::Output {
        let cached = lookup(&self.network.machine.view().cached());
        match cached {
            Err(MetadataError::State(_)) => self.run_query(Box::new(move |view| lookup(view))).await,
            result => result.map_err(refusal_of),
        }
    }

    /// Runs a query on another thread. The query sees the state as it is at the first poll.
    pub(super) fn run_query(&self, query: Query) -> Reading<'_> {
        Box::pin(async move {
            let view = self.network.machine.view();
            let result = self.network.scope.blocking(move || query(&view)).await.map_err(|_| Refusal::Stopping)?;
            result.map_err(refusal_of)
        })
    }

    /// Returns all members and the index of the last log entry. Returns no members if this node is not the leader.
    pub(super) fn members(&self) -> (Vec<MemberView>, u64) {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let (Some(replication), Some(heartbeats)) = (&metrics.replication, &metrics.heartbeat) else {
            // No member has this entry. So after an election, none gets a vote before the next check.
            return (Vec::new(), u64::MAX);
        };
        let silence = |id: &MemberId| heartbeats.get(id).copied().flatten().map(|at| at.elapsed());
        let responds = |id: &MemberId| silence(id).is_some_and(|silence| silence < SILENCE_MAX);
        let view = |(id, member): (&MemberId, &Member)| MemberView {
            id: *id,
            address: member.address,
            votes: votes(&metrics.committed_membership_config, *id),
            responds: *id == self.member() || responds(id),
            has_log: *id == self.member() || !self.network.addresses.has_lost_log(*id, silence(id)),
            matched: replication.get(id).copied().flatten().map(|matched| matched.index),
            silence: if *id == self.member() { Some(Duration::ZERO) } else { silence(id) },
        };
        (metrics.membership_config.nodes().map(view).collect(), metrics.last_log_index.unwrap_or(0))
    }

    /// Returns the nodes that have votes.
    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft().metrics();
        metrics.borrow_watched().committed_membership_config.voter_ids().map(|voter| voter.node).collect()
    }

    /// Returns what keeps this metadata node from taking part in Raft, if an operator has to act.
    pub(super) fn own_fault(&self) -> Option<MemberFault> {
        self.participation().fault().or(self.own().log.is_overdue().then_some(MemberFault::DiskHangs))
    }

    pub(super) fn participation(&self) -> Participation {
        *self.participation.borrow()
    }

    /// Changes the participation, if it is one of `from`. Returns true if it has changed.
    pub(super) fn participate(&self, from: &[Participation], to: Participation) -> bool {
        self.participation.send_if_modified(|present| {
            let changes = from.contains(present);
            if changes {
                *present = to;
            }
            changes
        })
    }

    /// Returns the member `to`, if this process is that member and is active. Waits while the process is starting.
    pub(super) async fn admit(&self, to: MemberId) -> Result<OwnMember, Refusal> {
        if self.participation() == Participation::Starting {
            let mut changes = self.participation.subscribe();
            // The engine holds the sender.
            let _ = changes.wait_for(|present| *present != Participation::Starting).await.map(drop);
        }
        match self.own() {
            own if own.id != to => Err(Refusal::NotPermitted),
            own if self.participation() == Participation::Active => Ok(own),
            _ => Err(Refusal::Unavailable),
        }
    }

    /// Gives up the log if it lacks the entry that it has acknowledged to the leader of `term`.
    pub(super) fn check_memory(&self, own: &OwnMember, term: u64, entry: Option<LogIdForm>) -> Result<(), Refusal> {
        let (Some(entry), Some(log)) = (entry, own.log.extent()) else { return Ok(()) };
        if !log.has_forgotten(self.network.machine.applied(), term, entry) {
            return Ok(());
        }
        self.give_up_log(format_args!(
            "lacks entry {}, which it has acknowledged, so it is an older copy",
            entry.index
        ));
        Err(Refusal::Unavailable)
    }

    /// Stops taking part with the present log. `reason` completes a sentence about the log.
    pub(super) fn give_up_log(&self, reason: std::fmt::Arguments<'_>) {
        let from = [Participation::Starting, Participation::Active, Participation::DiskHangs];
        if self.participate(&from, Participation::Outdated) {
            tracing::warn!("the Raft log {reason}; this process gives up its vote and joins again");
        }
    }

    /// Stops taking part if a leader that has `entries` lacks an entry that is committed here.
    pub(super) fn check_leader(
        &self,
        own: &OwnMember,
        leader: VoteForm,
        entries: impl Iterator<Item = LogIdForm>,
    ) -> Result<(), Refusal> {
        if own.log.extent().is_some_and(|log| log.contradicts(leader, entries)) {
            self.keep_lost_entries();
        }
        if self.participation() == Participation::Active { Ok(()) } else { Err(Refusal::Unavailable) }
    }

    /// Stops taking part, so that the leader cannot replace the committed entries that it lacks.
    pub(super) fn keep_lost_entries(&self) {
        let from = [Participation::Starting, Participation::Active, Participation::DiskHangs];
        if self.participate(&from, Participation::Conflicting) {
            tracing::error!("{} {}", NodeName::metadata(self.member().node), MemberFault::HasLostEntries);
        }
    }

    /// Stops openraft, and waits until it has closed the log.
    async fn stop_raft(&self) -> OwnMember {
        let old = self.own();
        self.stop_watching();
        // This fails only if Raft has already stopped.
        let _ = old.raft.shutdown().await;
        while !old.log.is_complete() {
            sleep(RELEASE_POLL).await;
        }
        old
    }

    /// Replaces the state by a snapshot of an entry that is applied here, and applies the log again from there. The member stays the
    /// same. Keeps the state if the log may be purged beyond that entry.
    pub(super) async fn replace_state(&self, snapshot: SnapshotFile) -> Result<(), RaftOpenError> {
        let (_replacing, machine) = (self.replacing.lock().await, &self.network.machine);
        let old = self.stop_raft().await;
        machine.go_back_to(snapshot).await.map_err(RaftOpenError::Storage)?;
        let (applied, _) = machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;
        let log = LogStore::open(&self.network.scope, old.id.node, self.disk.clone(), old.id.log, applied).await?;
        self.watch(OwnMember::start(self.config.clone(), self.network.clone(), log).await?);
        Ok(())
    }

    /// Sets the log aside, and continues as a new member. The state stays.
    pub(super) async fn replace_log(&self) -> Result<(), RaftOpenError> {
        let _replacing = self.replacing.lock().await;
        let old = self.stop_raft().await;
        let (applied, _) = self.network.machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;
        let (disk, number) = (self.disk.clone(), self.entropy.number());
        let log = LogStore::replace(&self.network.scope, old.id.node, disk, number, applied).await?;
        self.watch(OwnMember::start(self.config.clone(), self.network.clone(), log).await?);
        self.participate(&[Participation::Outdated], Participation::Active);
        Ok(())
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

pub(super) fn not_leader(forward: &ForwardToLeader<TypeConfig>) -> Refusal {
    let leader = forward.leader_id.zip(forward.leader_node);
    Refusal::NotLeader { leader: leader.map(|(id, member)| NodeAddress { node: id.node, address: member.address }) }
}

pub(super) fn refusal_of(error: MetadataError) -> Refusal {
    match error {
        MetadataError::Refused(refusal) => refusal,
        MetadataError::State(error) => {
            tracing::error!(%error, "the replicated state cannot be read");
            Refusal::Internal
        }
    }
}
