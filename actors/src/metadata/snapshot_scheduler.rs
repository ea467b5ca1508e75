//! `SnapshotScheduler`: takes and deletes scheduled snapshots.
//!
//! On the leader, the actor's task looks for due schedules in the local state. The state machine
//! checks again that a schedule is due when it applies the entry. The actor has no state and
//! receives no messages. No other actor needs it, so it starts late in the metadata node's
//! supervision tree.

use dfs_core::model::refusal::Refusal;
use dfs_core::types::task::TaskName;
use dfs_engine::raft::RaftHandle;
use dfs_metadata::{self as meta, RunSchedule};
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::try_join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two searches for due schedules.
const PAUSE: Duration = Duration::from_secs(10);

/// The [`SnapshotScheduler`] receives no messages.
pub enum SchedulerMessage {}

/// The actor that runs snapshot schedules.
pub struct SnapshotScheduler;

/// The arguments for starting a [`SnapshotScheduler`].
#[derive(Clone)]
pub struct ScheduleArguments {
    /// Runs the task of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the schedules.
    pub raft: RaftHandle,
}

impl Actor for SnapshotScheduler {
    type Msg = SchedulerMessage;
    type State = OwnedTask<()>;
    type Arguments = ScheduleArguments;

    async fn pre_start(
        &self,
        _: ActorRef<SchedulerMessage>,
        arguments: ScheduleArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        Ok(arguments
            .scope
            .clone()
            .spawn_permanent(TaskName::SnapshotSchedules, run_regularly(arguments)))
    }
}

/// Periodically runs the snapshot schedules that are due, while this node is the leader.
async fn run_regularly(arguments: ScheduleArguments) -> ! {
    loop {
        sleep(PAUSE).await;
        if arguments.raft.is_leader()
            && let Err(refusal) = run_due(&arguments.raft).await
        {
            // A debug line is enough, because `status` reports schedules that fall behind.
            tracing::debug!(%refusal, "failed to run the snapshot schedules");
        }
    }
}

/// Writes one log entry for each schedule that is due.
async fn run_due(raft: &RaftHandle) -> Result<(), Refusal> {
    raft.check_history()?;

    let now = raft.cluster_time();
    let wall_time = raft.wall_time()?;
    let commands = raft.read_local(move |view| meta::due_schedules(view, now, wall_time)).await?;

    // Postpone the trees with delegations, so that a slow mount delays no other tree.
    let non_waiting_raft = raft.clone().ignoring_delegations();
    let mut postponed_writes = Vec::new();
    for command in commands {
        match non_waiting_raft.write(RunSchedule { root: command.root }).await {
            Ok(_) => {}
            Err(Refusal::Delegated(_)) => postponed_writes.push(raft.write(command)),
            Err(refusal) => return Err(refusal),
        }
    }
    try_join_all(postponed_writes).await.map(drop)
}
