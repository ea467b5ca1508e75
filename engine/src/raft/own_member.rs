//! Starts an openraft instance on this node's log.

use super::RaftOpenError;
use super::log_store::{LogStore, WeakLog};
use super::network::RaftNetwork;
use super::state_machine::StateMachine;
use super::types::{MemberId, TypeConfig};
use openraft::Config;
use std::sync::Arc;

/// A running openraft instance, with its log and the member id that belongs to this log.
#[derive(Clone)]
pub(super) struct OwnMember {
    pub id: MemberId,
    pub raft: openraft::Raft<TypeConfig, StateMachine>,
    pub log: Arc<WeakLog>,
}

impl OwnMember {
    /// Starts openraft with `log` and the state machine in `network`.
    pub(super) async fn start(
        config: Arc<Config>,
        network: RaftNetwork,
        log: LogStore,
    ) -> Result<OwnMember, RaftOpenError> {
        let scope = network.scope.clone();
        let machine = network.machine.clone();
        // If the state has applied entries that the log lacks, a snapshot has to cover them.
        machine.snapshot_if_ahead_of_log(log.last_index()).await.map_err(RaftOpenError::Storage)?;

        machine.attach_log(&log);
        let id = log.member();
        let weak_log = log.downgrade();
        let metrics = network.metrics.clone();

        // openraft spawns its tasks in the scope of the running task.
        let result =
            scope.enter(openraft::Raft::new(id, config, network, log, machine.clone())).await;
        // Prefer the state machine's own failure, which is more specific than openraft's error.
        let raft = result.map_err(|error| match machine.failure() {
            Some(failure) => RaftOpenError::State(failure),
            None => RaftOpenError::Start(Box::new(error)),
        })?;

        // Send an empty request, because openraft's metrics are blank until it has served one. If
        // this fails, openraft has stopped, which the engine notices next.
        let _ = raft.with_raft_state(|_| ()).await;
        *metrics.lock() = Some(raft.metrics());

        Ok(OwnMember { id, raft, log: Arc::new(weak_log) })
    }
}
