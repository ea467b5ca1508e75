//! The state of the Raft engine without openraft's types, and the task that updates it.

use super::RaftFailure;
use super::clock::ClusterClock;
use super::participation::Participation;
use super::state_machine::{StateMachine, StateSummary};
use super::types::{MemberId, StoredMembership, TypeConfig};
use dfs_core::format::FormatLevel;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::ClusterIdentity;
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::wire::NodeAddress;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use std::sync::Arc;
use tokio::sync::watch;

/// The state of the Raft engine on this metadata node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftState {
    /// True if this metadata node was elected as leader and does not know of a newer leader.
    pub is_leader: bool,
    /// The current Raft term, the number of the latest known election.
    pub term: u64,
    /// The current leader, or `None` if this metadata node does not know one.
    pub leader: Option<NodeAddress>,
    /// The metadata nodes of the cluster.
    pub members: Vec<NodeAddress>,
    /// The index of the last log entry that this metadata node has applied.
    pub applied: u64,
    /// The last cluster time (replicated clock) that this metadata node has applied.
    pub cluster_time: ClusterTime,
    /// The wall-clock time of the last log entry that this metadata node has applied.
    pub wall_time: WallTime,
    /// The identity of the cluster, or `None` if the cluster is not initialised.
    pub cluster: Option<ClusterIdentity>,
    /// The last applied cluster-wide settings, or `None` if the cluster is not initialised.
    pub settings: Option<ClusterSettings>,
    /// The format level that this metadata node has applied last.
    pub level: FormatLevel,
    /// `Ok` while Raft is running, otherwise the reason why Raft stopped.
    pub running: Result<(), RaftFailure>,
}

/// The indexes up to which this node's log is written, committed, snapshotted and purged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogProgress {
    /// The index of the last entry in the log.
    pub last: Option<u64>,
    /// The index of the last log entry that is known to be committed.
    pub committed: Option<u64>,
    /// The index of the last log entry that the current snapshot includes.
    pub snapshot: Option<u64>,
    /// The index of the last log entry that was purged.
    pub purged: Option<u64>,
}

impl RaftState {
    /// Returns true if this metadata node is the leader and Raft is running.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.is_leader && self.running.is_ok()
    }

    /// Returns the current term if this node leads in it.
    pub(super) fn leading_term(&self) -> Option<u64> {
        self.leads().then_some(self.term)
    }

    /// Combines openraft's metrics with the state's summary.
    ///
    /// If openraft has stopped, the state machine's `failure` takes precedence over openraft's own
    /// reason.
    pub(super) fn new(
        metrics: &RaftMetrics<TypeConfig>,
        summary: StateSummary,
        failure: Option<RaftFailure>,
    ) -> RaftState {
        let membership = &metrics.membership_config;
        RaftState {
            is_leader: metrics.state == ServerState::Leader,
            term: metrics.current_term,
            leader: metrics.current_leader.and_then(|leader| address_of(membership, leader)),
            members: nodes_of(membership),
            applied: summary.applied.unwrap_or(0),
            cluster_time: summary.time,
            wall_time: summary.wall_time,
            cluster: summary.cluster,
            settings: summary.settings,
            level: summary.level,
            running: metrics
                .running_state
                .as_ref()
                .copied()
                .map_err(|fatal| failure.unwrap_or(fatal.into())),
        }
    }
}

impl From<&Fatal<TypeConfig>> for RaftFailure {
    fn from(fatal: &Fatal<TypeConfig>) -> RaftFailure {
        match fatal {
            Fatal::StorageError(_) => RaftFailure::Storage,
            Fatal::Panicked => RaftFailure::Panicked,
            Fatal::Stopped => RaftFailure::Stopped,
        }
    }
}

/// Returns the addresses of all metadata nodes, ordered by node.
fn nodes_of(membership: &StoredMembership) -> Vec<NodeAddress> {
    let mut nodes: Vec<NodeAddress> =
        membership.nodes().filter_map(|(id, _)| address_of(membership, *id)).collect();
    // A node that is replacing a lost log appears twice in the membership.
    nodes.dedup_by_key(|address| address.node);
    nodes
}

fn address_of(membership: &StoredMembership, id: MemberId) -> Option<NodeAddress> {
    let member = membership.get_node(&id)?;
    Some(NodeAddress { node: id.node, address: member.address })
}

/// Publishes the engine's state to `states` until Raft stops.
///
/// Receivers are notified only when the state changes, whereas openraft's metrics change with every
/// heartbeat.
pub(super) async fn watch_raft(
    mut metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    mut server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    machine: StateMachine,
    clock: Arc<ClusterClock>,
    mut participation: watch::Receiver<Participation>,
    states: watch::Sender<RaftState>,
) {
    let mut summaries = machine.summary();
    let mut is_running = true;

    loop {
        is_running &= wait_until_consistent(&mut metrics, &mut server).await;
        let summary = summaries.borrow_and_update().clone();
        let mut state = RaftState::new(&metrics.borrow_and_update(), summary, machine.failure());

        if let Err(failure) = state.running
            && failure != RaftFailure::Stopped
        {
            tracing::error!(error = %failure, "Raft stopped; this node must stop");
        }
        // Supply a reason if openraft stopped without reporting one, as it does after a panic.
        if !is_running && state.running.is_ok() {
            state.running = Err(machine.failure().unwrap_or(RaftFailure::Stopped));
        }

        // Report no leader while this member takes no part in Raft. Its metrics are then stale,
        // because openraft receives no messages or is blocked on the disk.
        if !participation.borrow_and_update().is_usable() {
            state.is_leader = false;
            state.leader = None;
        }
        // A node with a diverged state must not serve clients as the leader.
        if state.is_leader && machine.has_diverged() {
            state.is_leader = false;
            state.leader = None;
        }

        if state.leads() {
            // Read the clock to start it when the term begins, instead of at the first write.
            clock.read(state.term, state.cluster_time);
        }
        publish(&states, state);
        let leading_term = states.borrow().leading_term();
        machine.leases().close_unless(leading_term);
        if states.borrow().running.is_err() {
            return;
        }

        tokio::select! {
            // openraft closes this channel when it stops.
            changed = server.changed() => is_running = changed.is_ok(),
            // This cannot fail, because this task holds the machine and thus the sender.
            _ = summaries.changed() => {}
            Ok(()) = participation.changed() => {}
        }
    }
}

/// Waits until openraft's two metrics channels agree on the role, leader, vote and membership.
///
/// openraft updates `server` first. Both may change again meanwhile, so they are compared after
/// each change. Returns false if Raft has stopped.
async fn wait_until_consistent(
    metrics: &mut WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    server: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) -> bool {
    loop {
        let server_metrics = server.borrow_and_update().clone();
        let agrees = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.state == server_metrics.state
                && metrics.current_leader == server_metrics.current_leader
                && metrics.vote == server_metrics.vote
                && metrics.membership_config == server_metrics.membership_config
        };
        if agrees(&metrics.borrow_and_update()) {
            return true;
        }

        let changed = tokio::select! {
            biased;
            changed = metrics.changed() => changed,
            changed = server.changed() => changed,
        };
        if changed.is_err() {
            return false;
        }
    }
}

/// Stores the state, and notifies the receivers if it has changed.
fn publish(states: &watch::Sender<RaftState>, mut state: RaftState) {
    states.send_if_modified(|current| {
        // Keep the first failure. Other tasks report failures that openraft does not know of.
        state.running = current.running.and(state.running);

        let has_changed = *current != state;
        *current = state;
        has_changed
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_state_does_not_clear_a_failure() {
        let state = RaftState {
            is_leader: false,
            term: 1,
            leader: None,
            members: Vec::new(),
            applied: 0,
            cluster_time: ClusterTime(0),
            wall_time: WallTime(0),
            cluster: None,
            settings: None,
            level: FormatLevel::default(),
            running: Ok(()),
        };
        let states = watch::Sender::new(state.clone());

        // Record a failure, and then publish a state that claims that Raft is still running.
        states.send_modify(|state| state.running = Err(RaftFailure::Storage));
        publish(&states, state);
        assert_eq!(states.borrow().running, Err(RaftFailure::Storage));
    }
}
