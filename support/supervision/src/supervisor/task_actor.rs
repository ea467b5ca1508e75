//! The actor behind [`Child::task`](super::Child::task).

use dfs_core::types::task::TaskName;
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef};

/// An actor without messages that runs one permanent task.
pub(super) struct TaskActor {
    pub(super) scope: Scope,
    pub(super) task: TaskName,
}

impl Actor for TaskActor {
    type Msg = !;
    type State = OwnedTask<()>;
    /// The task's future. It returns the reason why it cannot continue.
    type Arguments = BoxFuture<'static, String>;

    async fn pre_start(
        &self,
        _: ActorRef<!>,
        future: Self::Arguments,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        Ok(self.scope.spawn_permanent(self.task, future))
    }
}
