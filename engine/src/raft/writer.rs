//! Writes commands to the replicated log, and waits for their outcomes.

use super::local_member::LocalMember;
use super::pending_write::{PendingWrite, PendingWrites, QueuedWrite, propose};
use super::state::RaftState;
use super::types::{Applied, TypeConfig};
use crate::audit::{AuditQueue, AuditedChange};
use crate::batcher::{BatchWaits, Batcher};
use dfs_core::advice;
use dfs_core::format::FormatLevel;
use dfs_core::limit::STATE_TIME_BEHIND_MAX_MS;
use dfs_core::model::Signer;
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{MountId, NodeName};
use dfs_core::types::position::LogPosition;
use dfs_core::types::time::WallTime;
use dfs_metadata::{
    self as meta, Access, Caller, ConfirmPosition, Entry, LogCommand, Proposal, RecordPause, Tick,
};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A leader refuses writes if no quorum has acknowledged it for this long.
///
/// Another leader has probably been elected, and new entries would only fill the log.
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long new entries wait to be appended as one batch.
///
/// With slow disks or long distances, several batches are in flight at once.
const PROPOSAL_WAITS: BatchWaits =
    BatchWaits { turn: Duration::from_millis(5), items: Duration::from_millis(2) };
/// How often a waiting write checks that this metadata node still leads with a quorum.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A write times out if no entry is applied for this long. It may still be applied later.
const STALL_MAX: Duration = Duration::from_secs(10);
/// If its clock is this far ahead of the state's time, the leader was paused or could not write.
const PAUSE_MIN: Duration = Duration::from_millis(STATE_TIME_BEHIND_MAX_MS + 60_000);

/// Appends commands to the log while this metadata node is the leader.
pub(super) struct LogWriter {
    local: Arc<LocalMember>,
    writes: PendingWrites,
    proposals: Batcher<QueuedWrite>,
    pub(super) audit: Arc<AuditQueue>,
}

impl LogWriter {
    pub(super) fn new(local: Arc<LocalMember>) -> LogWriter {
        let proposals = Batcher::new(&local.network.scope, PROPOSAL_WAITS);
        let audit = Arc::new(AuditQueue::new(local.network.clocks.own.clone()));
        LogWriter { local, writes: PendingWrites::default(), proposals, audit }
    }

    /// Writes a command to the replicated log, and returns its outcome once it is applied here.
    ///
    /// If an equal command (apart from the chosen storage nodes) is already in flight, waits for
    /// that one instead. Ignores read leases, so the command must not affect files.
    pub(super) async fn write<C: LogCommand>(
        &self,
        caller: Caller,
        command: C,
    ) -> Result<C::Outcome, Refusal> {
        let result = self.write_proposal(caller, None, command.into()).await?.result;
        // `C::outcome` extracts this command's own outcome type. Any other type is a bug.
        C::outcome(result?).ok_or(Refusal::Internal)
    }

    /// Returns the wall-clock time that a majority of the voters has reached.
    pub(super) fn wall_time(&self) -> Result<WallTime, Refusal> {
        self.wall_time_after(&self.local.states.borrow())
    }

    /// Like [`Self::wall_time`], for a caller that has borrowed the state.
    fn wall_time_after(&self, state: &RaftState) -> Result<WallTime, Refusal> {
        let now = state
            .leading_term()
            .map_or(state.cluster_time, |term| self.local.clock.read(term, state.cluster_time));
        let logged_time = state.wall_time.plus(now.since(state.cluster_time));

        let membership = self.local.membership();
        let clocks = &self.local.network.clocks;
        clocks
            .majority_time(&membership, self.local.member(), logged_time)
            .ok_or(Refusal::Unavailable)
    }

    /// Stamps a command with the cluster time, this leader's id and the wall clock time.
    pub(super) fn new_entry(
        &self,
        caller: Caller,
        mount: Option<MountId>,
        command: Proposal,
    ) -> Result<Entry, Refusal> {
        let state = self.local.states.borrow();
        self.local.check_leads(&state)?;

        let time = self.local.clock.read(state.term, state.cluster_time);
        let mut entry = Entry::new(time, self.local.clock.leadership(state.term), caller, command);
        entry.set_wall_time(self.wall_time_after(&state)?);
        entry.mount = mount;

        // Refuse an entry above the cluster's format level, which members with an older build
        // could not decode.
        entry.check_level(state.level)?;
        Ok(entry)
    }

    /// Writes a command of any type to the replicated log, and returns its outcome once it is
    /// applied.
    pub(super) async fn write_proposal(
        &self,
        caller: Caller,
        mount: Option<MountId>,
        command: Proposal,
    ) -> Result<Applied, Refusal> {
        // The audit log needs the user whose access key signed the request.
        let is_queued = self.audit.is_enabled() && !self.is_audited();
        let key_user = if is_queued { Box::pin(self.key_user(&caller)).await } else { None };

        self.catch_up().await?;
        self.append(self.new_entry(caller, mount, command)?, key_user).await
    }

    /// Brings the state's time up to this leader's clock, if a pause has left it far behind.
    ///
    /// This must precede every other entry, which would expire the results of pending requests.
    pub(super) async fn catch_up(&self) -> Result<(), Refusal> {
        let Some(pause) = self.unrecorded_pause() else { return Ok(()) };
        let entry = self.new_entry(Caller::Cluster, None, pause)?;
        Box::pin(self.append(entry, None)).await?.result.map(drop)
    }

    /// Returns the command that records this leader's pause, if no entry has followed the pause.
    fn unrecorded_pause(&self) -> Option<Proposal> {
        // The published state follows the state machine with a delay, so ask the latter.
        let began = self.local.network.machine.time();
        let state = self.local.states.borrow();
        let now = self.local.clock.read(state.leading_term()?, state.cluster_time);

        // Entries do not advance the time of an outdated state.
        let can_advance = || state.cluster.is_some() && self.check_history().is_ok();
        if now.since(began) < PAUSE_MIN || !can_advance() {
            None
        } else if state.level < FormatLevel::RELEASE_0_5 {
            Some(Tick.into())
        } else {
            Some(RecordPause { began }.into())
        }
    }

    /// Appends an entry to the log, and returns its outcome once it is applied.
    async fn append(&self, entry: Entry, key_user: Option<String>) -> Result<Applied, Refusal> {
        entry.check_size()?;
        self.check_quorum()?;

        // Propose the entry if `join` returns a sender. Otherwise this is a retry, which shares the
        // result of the pending write.
        let (write, sender) = self.writes.join(entry.request_digest())?;
        if let Some(sender) = sender {
            // The entry stays in the log's queue until its result is known, even if the caller
            // stops waiting.
            let raft = self.local.raft();
            let audited = AuditedChange::of(&self.audit, &entry, key_user, self.is_audited());
            self.proposals
                .add(QueuedWrite { entry, audited, sender }, |writes| propose(raft, writes));
        }

        self.result_of(write).await
    }

    /// Returns true if the metadata records the changes for the audit log.
    pub(super) fn is_audited(&self) -> bool {
        self.local.states.borrow().settings.as_ref().is_some_and(ClusterSettings::is_audited)
    }

    /// Returns the user whose access key signed a request, for the audit log.
    ///
    /// Returns `None` for other callers, and if this node does not know the key.
    pub(super) async fn key_user(&self, caller: &Caller) -> Option<String> {
        if !matches!(caller, Caller::Signed { signer: Signer::Key(..) | Signer::Temporary(_), .. })
        {
            return None;
        }

        let caller = caller.clone();
        self.local
            .read_local(move |view| {
                Access::of(view, &caller).map(|access| access.user().to_owned())
            })
            .await
            .ok()
    }

    /// Checks that this node is the leader, and that a quorum acknowledged it recently.
    pub(super) fn check_leadership(&self) -> Result<(), Refusal> {
        self.local.check_leads(&self.local.states.borrow())?;
        self.check_quorum()
    }

    /// Checks that a quorum recently acknowledged an entry or a heartbeat.
    fn check_quorum(&self) -> Result<(), Refusal> {
        // Count commits too, because members with busy disks acknowledge entries instead of
        // heartbeats.
        let has_quorum = self.writes.has_committed_within(QUORUM_SILENCE_MAX)
            || has_quorum(&self.local.raft().metrics().borrow_watched());
        has_quorum.ok_or(Refusal::Unavailable)
    }

    /// Waits for a write's result. Fails if this node loses its quorum or stops applying entries.
    async fn result_of(&self, mut write: PendingWrite) -> Result<Applied, Refusal> {
        // The last applied index, and when this loop first saw it.
        let mut progress: Option<(u64, Instant)> = None;
        loop {
            match timeout(CHECK_INTERVAL, write.wait_for(Option::is_some)).await {
                Ok(Ok(result)) => return result.clone().unwrap_or(Err(Refusal::Internal)),
                Ok(Err(_)) => return Err(Refusal::Stopping),
                // There is no result yet. Keep waiting only while this node leads with a quorum.
                Err(_) => self.check_leadership()?,
            }

            // Time out only if the log makes no progress at all.
            let applied = self.local.state().applied;
            match progress {
                Some((last_applied, seen_at)) if last_applied == applied => {
                    if seen_at.elapsed() >= STALL_MAX {
                        return Err(Refusal::Unavailable);
                    }
                }
                _ => progress = Some((applied, Instant::now())),
            }
        }
    }

    /// Fails if the metadata is marked as outdated, because some node has seen changes that it
    /// lacks.
    pub(super) fn check_history(&self) -> Result<(), Refusal> {
        let is_outdated = self.local.network.machine.history().outdated_by.is_some();
        if is_outdated { Err(Refusal::RecoveryNeeded) } else { Ok(()) }
    }

    /// Checks that this leader has all changes up to `position`, which the node `witness` saw
    /// committed.
    ///
    /// If it does not, marks the metadata as outdated. The cluster then needs a recovery.
    pub(super) async fn confirm_position(
        &self,
        witness: NodeName,
        position: LogPosition,
    ) -> Result<(), Refusal> {
        self.check_history()?;
        if self.local.read_local(move |view| meta::has_position(view, position)).await? {
            return Ok(());
        }

        // The local state may lag, so check again through the log. This command returns true if the
        // position is known, and otherwise marks the metadata as outdated.
        if self.write(Caller::Cluster, ConfirmPosition { witness, position }).await? {
            return Ok(());
        }

        let advice = advice!("run {}", "meta recover");
        tracing::error!("{witness} has seen newer metadata: {}; {advice}", Refusal::RecoveryNeeded);
        Err(Refusal::RecoveryNeeded)
    }
}

/// Returns true if a quorum has acknowledged this leader recently.
fn has_quorum(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let is_only_voter = metrics.membership_config.voter_ids().count() <= 1;
    // A leader without any acknowledgement was just elected, so it counts as having a quorum.
    is_only_voter || metrics.last_quorum_acked.is_none_or(|at| at.elapsed() < QUORUM_SILENCE_MAX)
}
