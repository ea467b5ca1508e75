//! The member that this process is: starts it, lets it take part in Raft, and replaces it when its log is outdated.
//!
//! [`participation`](super::participation) has the rules. This module also watches the disk. A member whose log does not
//! become durable stops taking part until its disk responds, and a leader hands over first. Otherwise the cluster would
//! look healthy with one copy fewer.

use super::codec::{LogIdForm, VoteForm};
use super::log_store::{LogRelease, LogStore};
use super::members::CHECK_INTERVAL;
use super::network::RaftNetwork;
use super::participation::Participation;
use super::state_machine::StateMachine;
use super::types::{MemberId, TypeConfig};
use super::{RaftFailure, RaftHandle, RaftOpenError};
use dfs_core::id::NodeName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::MemberFault;
use openraft::Config;
use openraft::storage::RaftStateMachine;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time between two checks whether openraft has closed its log.
const RELEASE_POLL: Duration = Duration::from_millis(5);

/// openraft, running with one log.
#[derive(Clone)]
pub(super) struct OwnMember {
    pub id: MemberId,
    pub raft: openraft::Raft<TypeConfig, StateMachine>,
    pub log: Arc<LogRelease>,
}

impl OwnMember {
    /// Starts openraft with a log, and with the state that `network` refers to.
    pub(super) async fn start(
        config: Arc<Config>,
        network: RaftNetwork,
        log: LogStore,
    ) -> Result<OwnMember, RaftOpenError> {
        let (scope, machine) = (network.scope.clone(), network.machine.clone());
        machine.outlive_log(log.last_index()).await.map_err(RaftOpenError::Storage)?;
        let (id, released, metrics) = (log.member(), log.watch_release(), network.metrics.clone());
        // openraft spawns its tasks in the scope of the running task.
        let starting = scope.enter(openraft::Raft::new(id, config, network, log, machine.clone())).await;
        let raft = starting.map_err(|error| match machine.failure() {
            Some(failure) => RaftOpenError::State(failure),
            None => RaftOpenError::Start(Box::new(error)),
        })?;
        // Its reports are empty until it has served a request. If it has stopped, the engine notices that next.
        let _ = raft.with_raft_state(|_| ()).await;
        *metrics.lock() = Some(raft.metrics());
        Ok(OwnMember { id, raft, log: Arc::new(released) })
    }
}

impl RaftHandle {
    pub(super) fn participation(&self) -> Participation {
        *self.engine().participation.borrow()
    }

    /// Returns what keeps this metadata node from taking part in Raft, if an operator has to act.
    #[must_use]
    pub fn own_fault(&self) -> Option<MemberFault> {
        self.participation().fault().or(self.own().log.is_overdue().then_some(MemberFault::DiskHangs))
    }

    /// Changes the participation, if it is one of `from`. Returns true if it has changed.
    pub(super) fn participate(&self, from: &[Participation], to: Participation) -> bool {
        self.engine().participation.send_if_modified(|present| {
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
            let mut changes = self.engine().participation.subscribe();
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
        if !log.has_forgotten(self.engine().machine.applied(), term, entry) {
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

    /// Replaces an outdated log, and watches the disk. Never returns.
    pub(super) async fn watch_own_member(&self) {
        let mut changes = self.engine().participation.subscribe();
        let mut was_overdue = false;
        loop {
            let outdated = async { changes.wait_for(|present| *present == Participation::Outdated).await.is_ok() };
            if timeout(CHECK_INTERVAL, outdated).await.is_ok() {
                if let Err(error) = self.replace_log().await {
                    tracing::error!(%error, "cannot continue with a new Raft log");
                    self.engine().states.send_modify(|state| state.running = Err(RaftFailure::Storage));
                    return std::future::pending().await;
                }
                self.introduce_to_all().await;
            }
            // One check is not enough, because this process may have stood still.
            let is_overdue = self.own().log.is_overdue();
            if is_overdue && was_overdue {
                self.step_aside().await;
            } else if !is_overdue && self.participate(&[Participation::DiskHangs], Participation::Active) {
                tracing::info!(name: "disk_hangs", "the disk responds again");
            }
            was_overdue = is_overdue;
            self.engine().stalls.check(self.members());
        }
    }

    /// Stops taking part because the disk hangs. A leader hands over to a member that has stored more than itself.
    /// Without such a member it continues, because it can still serve reads.
    async fn step_aside(&self) {
        let own = self.own();
        // openraft cannot report a later term until it has stored it.
        if self.is_leader() && own.log.term() == Some(self.state().term) {
            let (members, _) = self.members();
            let stored = members.iter().find(|member| member.id == own.id).and_then(|member| member.matched);
            let ahead = members.iter().filter(|member| member.votes && member.responds && member.matched > stored);
            let Some(next) = ahead.max_by_key(|member| member.matched) else { return };
            // If the other member does not take over, an election follows, because this one sends no more heartbeats.
            let _ = own.raft.trigger().transfer_leader(next.id).await;
        }
        if self.participate(&[Participation::Active], Participation::DiskHangs) {
            tracing::error!(
                name: "disk_hangs",
                "an fsync of the Raft log does not return; this node neither leads nor votes until its disk responds"
            );
        }
    }

    /// Sets the log aside, and continues as a new member. The state stays.
    async fn replace_log(&self) -> Result<(), RaftOpenError> {
        let (engine, old) = (self.engine(), self.own());
        engine.stop_watching();
        // This fails only if Raft has already stopped.
        let _ = old.raft.shutdown().await;
        while !old.log.is_complete() {
            sleep(RELEASE_POLL).await;
        }
        let (applied, _) = engine.machine.clone().applied_state().await.map_err(RaftOpenError::Storage)?;
        let (disk, number) = (engine.disk.clone(), engine.entropy.number());
        let log = LogStore::replace(&engine.scope, old.id.node, disk, number, applied).await?;
        engine.watch(OwnMember::start(engine.config.clone(), engine.network.clone(), log).await?);
        self.participate(&[Participation::Outdated], Participation::Active);
        Ok(())
    }
}
