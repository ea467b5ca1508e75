//! `LifecycleActor`: lets objects, older versions and multipart uploads expire, as the rules of their buckets say.
//!
//! On the leader, its task passes through all buckets page by page, and then pauses for [`LIFECYCLE_PAUSE_MS`]. It reads the
//! local state, because each log entry checks its conditions again. The actor owns only the position of the pass, and receives no
//! messages. No other actor needs it, so it starts late in the supervision tree of a metadata node.

use dfs_core::limit::LIFECYCLE_PAUSE_MS;
use dfs_core::meta::LifecyclePass;
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_engine::raft::RaftHandle;
use dfs_transport::world::{OwnedTask, Scope, WallClock};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause before the first pass, and after one that has failed or has not run because this node is not the leader.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// The pause between two pages, which leaves the disk and the log to clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);

/// The [`LifecycleActor`] receives no messages.
pub enum LifecycleMessage {}

/// The actor that applies the lifecycle rules of buckets.
pub struct LifecycleActor;

/// The arguments for starting a [`LifecycleActor`].
#[derive(Clone)]
pub struct LifecycleArguments {
    /// Runs the task of this actor.
    pub scope: Scope,
    /// The Raft engine, which stores the buckets.
    pub raft: RaftHandle,
    /// Tells the time for rules with a date, and for retentions.
    pub wall_clock: Arc<dyn WallClock>,
}

impl Actor for LifecycleActor {
    type Msg = LifecycleMessage;
    type State = OwnedTask<()>;
    type Arguments = LifecycleArguments;

    async fn pre_start(
        &self,
        _: ActorRef<LifecycleMessage>,
        arguments: LifecycleArguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        Ok(arguments.scope.clone().spawn_permanent(TaskName::Lifecycle, expire_regularly(arguments)))
    }
}

async fn expire_regularly(arguments: LifecycleArguments) -> Infallible {
    let (mut pass, mut pause) = (LifecyclePass::default(), RETRY_PAUSE);
    loop {
        sleep(pause).await;
        pause = match finish_pass(&arguments, &mut pass).await {
            Ok(()) => Duration::from_millis(LIFECYCLE_PAUSE_MS),
            Err(Refusal::NotLeader { .. }) => RETRY_PAUSE,
            Err(refusal) => {
                tracing::debug!(%refusal, "the lifecycle pass was interrupted");
                RETRY_PAUSE
            }
        };
    }
}

/// Continues a pass until its end. The objects of a page that fails wait for the next pass.
async fn finish_pass(arguments: &LifecycleArguments, pass: &mut LifecyclePass) -> Result<(), Refusal> {
    let LifecycleArguments { raft, wall_clock, .. } = arguments;
    loop {
        raft.check_leadership()?;
        raft.check_history()?;
        let (mut running, now, wall) = (std::mem::take(pass), raft.cluster_time(), wall_clock.now());
        let (expired, advanced) =
            raft.read_local(move |view| running.advance(view, now, wall).map(|expired| (expired, running))).await?;
        let Some(expired) = expired else { return Ok(()) };
        *pass = advanced;
        if !expired.is_empty() {
            raft.write(expired).await?;
        }
        sleep(PAGE_PAUSE).await;
    }
}
