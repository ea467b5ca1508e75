//! openraft, running with one log.

use super::RaftOpenError;
use super::log_store::{LogRelease, LogStore};
use super::network::RaftNetwork;
use super::state_machine::StateMachine;
use super::types::{MemberId, TypeConfig};
use openraft::Config;
use std::sync::Arc;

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
