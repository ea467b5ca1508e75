//! The supervision tree of the mount's background loops, and the mount's stop.
//!
//! | a panic in | has this effect | because |
//! |---|---|---|
//! | a loop of [`tree`] | the loop restarts | each round finds its work in the shared state |
//! | `file-store`, `file-journal`, `stream-upload`, `spill` | the mount fails | bytes are gone, or a retry could append them twice |
//! | `file-release` | the mount fails | the file's locks would stay, and no program gets the error |
//! | `fuse`, `final-store` | the mount fails | nothing else does their work |
//! | a request of the kernel | that request gets `EIO` | the program sees the error |
//!
//! The mount also fails if its loops restart too often, or if its client cannot restart one of its
//! own tasks.

use super::{Volume, timer};
use crate::error::MountError;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::ActorInfo;
use dfs_supervision::supervisor::{
    Child, GaveUp, Intensity, Strategy, Supervisor, Tree, TreeStatus,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;

type StartLoop = fn(Arc<Volume>) -> BoxFuture<'static, !>;

/// Describes the loops. They share no state of their own, so each restarts alone.
fn tree(volume: &Arc<Volume>) -> Tree {
    let child = |task: TaskName, start: StartLoop| {
        let volume = Arc::clone(volume);
        Child::task(&task.to_string(), task, move |_| start(Arc::clone(&volume)))
    };

    let children = vec![
        child(TaskName::SessionRenewal, |volume| volume.locks.clone().renew_regularly().boxed()),
        child(TaskName::LeaseRenewal, |volume| volume.context.leases.clone().run().boxed()),
        child(TaskName::ChangeQueue, |volume| volume.context.queue.clone().run().boxed()),
        child(TaskName::QueueRescue, |volume| {
            volume.writing.losses.clone().report_losses().boxed()
        }),
        child(TaskName::CachedFileCheck, |volume| {
            volume.reading.clone().watch_read_files().boxed()
        }),
        child(TaskName::ClaimRetry, |volume| volume.locks.clone().settle_regularly().boxed()),
        child(TaskName::WriteReport, |volume| volume.writing.reporter.clone().run().boxed()),
        child(TaskName::MountTimer, |volume| timer::run(volume).boxed()),
    ];
    Tree { name: "mount", strategy: Strategy::OneForOne, intensity: Intensity::DEFAULT, children }
}

/// The running loops of a mount. Dropping this kills them.
pub struct Supervision {
    volume: Arc<Volume>,
    supervisor: Supervisor,
    status: Arc<TreeStatus>,
}

impl Supervision {
    pub async fn start(volume: &Arc<Volume>) -> Result<Supervision, MountError> {
        // The loops must outlive the failure of another task, because the last stores need them.
        let scope = volume.context.world.scope.with_new_owner();
        let status = Arc::<TreeStatus>::default();
        let supervisor = Supervisor::start(&scope, tree(volume), Arc::clone(&status)).await;

        let supervisor = supervisor.map_err(MountError::Failed)?;
        Ok(Supervision { volume: Arc::clone(volume), supervisor, status })
    }

    pub fn loops(&self) -> Vec<ActorInfo> {
        self.status.actors_and_tasks(&self.volume.context.world.scope)
    }

    /// Waits until a task has failed that cannot be restarted.
    pub async fn failed(&self) -> GaveUp {
        tokio::select! {
            biased;
            failure = self.volume.context.world.scope.failed() => GaveUp::SharedTaskFailed(failure),
            reason = self.supervisor.gave_up() => reason,
        }
    }

    /// Refuses further changes, writes back the pending ones, and ends the session and the leases.
    pub async fn stop(&self) -> Result<(), MountError> {
        let scope = &self.volume.context.world.scope;
        let store_all = async {
            scope
                .spawn_transient(TaskName::FinalStore, self.volume.clone().store_all())
                .owned()
                .await
        };

        // If `store_all` panics, the first branch reports that.
        tokio::select! {
            biased;
            failure = self.failed() => Err(self.stop_after(failure).await),
            Ok(outcome) = store_all => outcome,
        }
    }

    /// Writes back as much as possible after a task has failed, and returns the mount's error.
    async fn stop_after(&self, failure: GaveUp) -> MountError {
        tracing::error!(reason = %failure, "the mount failed; storing what it can before exiting");

        // A supervisor that gives up stops all loops, but the last stores need them.
        let _loops = match self.supervisor.gave_up().now_or_never() {
            Some(_) => Supervision::start(&self.volume).await.ok(),
            None => None,
        };

        // Use a task, so that another panic cannot hide the first failure.
        let last_stores = self.volume.clone().store_intact_files();
        let scope = &self.volume.context.world.scope;
        let _ = scope.spawn_transient(TaskName::FinalStore, last_stores).owned().await;
        MountError::Failed(failure)
    }
}
