//! Supervision: restarts failed actors, and stops all actors of a tree if restarts do not help.
//!
//! A supervisor owns the actors of one [`Tree`], its children. It starts them in order and stops
//! them in reverse order. It gives up after more restarts than the tree's [`Intensity`] allows, or
//! if a child fails to start. Then the process exits. The supervisors of Erlang/OTP work in the
//! same way.
//!
//! A child [with a back-off](Child::with_backoff) never makes its supervisor give up.
//! [`DynamicChildren`] adds and removes children while the tree runs.
//!
//! Each child is the owner of a [`Scope`], and fails when one of its background tasks does. Its log
//! lines contain its name.
//!
//! ractor itself has no restart strategies. Other code finds the children through [`ActorSlot`]s,
//! not through ractor's global registry.

mod actor;
mod child;
mod named;
mod status;
mod task_actor;

pub use child::Child;
pub use dfs_transport::world::Intensity;
pub use status::TreeStatus;

use crate::slot::ActorSlot;
use actor::{SupervisorActor, SupervisorMessage, SupervisorState};
use dfs_transport::world::{Scope, TaskFailure};
use named::Named;
use ractor::{Actor, ActorRef, SpawnErr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// How long a child may take to stop. After that it is killed.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// Determines which children restart when one fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Only the failed child restarts.
    OneForOne,
    /// The failed child restarts, and so do all children that were started after it.
    RestForOne,
}

/// The description of a supervision tree: a supervisor and the actors that it restarts.
pub struct Tree {
    /// The name of the tree in log lines.
    pub name: &'static str,
    /// Which children restart when one fails.
    pub strategy: Strategy,
    /// The maximum number of restarts before the supervisor gives up.
    pub intensity: Intensity,
    /// The actors of the tree, in the order in which they start.
    pub children: Vec<Child>,
}

/// The reason why a supervisor gave up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GaveUp {
    /// Children failed more often than the tree's [`Intensity`] allows.
    #[error("{child} failed {restarts} times within {within:?}; the last reason was: {reason}")]
    TooManyRestarts {
        /// The name of the child that failed last.
        child: String,
        /// The number of failures of all children within the time window.
        restarts: usize,
        /// The length of the time window.
        within: Duration,
        /// The error of the child that failed last.
        reason: String,
    },
    /// A child could not be started.
    #[error("{child} could not be started: {reason}")]
    StartFailed {
        /// The name of the child that did not start.
        child: String,
        /// The error of that child.
        reason: String,
    },
    /// A task that all children share failed, such as a storage engine's.
    ///
    /// Restarting a child would not bring it back.
    #[error(transparent)]
    SharedTaskFailed(TaskFailure),
    /// The supervisor itself panicked.
    #[error("the supervisor panicked")]
    SupervisorPanicked,
}

/// Adds and removes the actors of a running tree that [`Supervisor::start_dynamic`] started.
///
/// The supervisor applies the changes in order, soon after the calls return. Calls have no effect
/// unless the supervisor is running.
#[derive(Clone, Debug, Default)]
pub struct DynamicChildren(ActorSlot<SupervisorMessage>);

impl DynamicChildren {
    /// Starts `child` as the last child of the tree. It replaces a child with the same name.
    pub fn add(&self, child: Child) {
        let _ = self.0.cast(SupervisorMessage::Add(child));
    }

    /// Stops the child with this name, or cancels its restart, and removes it from the tree.
    pub fn remove(&self, name: &str) {
        let _ = self.0.cast(SupervisorMessage::Remove(name.to_owned()));
    }
}

/// A handle to a running supervision tree. Dropping it kills the tree.
pub struct Supervisor {
    actor: ActorRef<SupervisorMessage>,
    scope: Scope,
    /// Receives the reason if the supervisor gives up.
    ended: watch::Receiver<Option<GaveUp>>,
    /// True once the tree was stopped or killed on purpose.
    is_stopped_on_purpose: AtomicBool,
}

impl Supervisor {
    /// Starts all children of a tree in order. `status` then always shows their current state.
    ///
    /// The background tasks of `scope` itself belong to the whole tree: if one fails, the
    /// supervisor gives up.
    ///
    /// # Errors
    /// Returns the reason if a child does not start. The children that were started before it are
    /// stopped again.
    pub async fn start(
        scope: &Scope,
        tree: Tree,
        status: Arc<TreeStatus>,
    ) -> Result<Supervisor, GaveUp> {
        Supervisor::start_dynamic(scope, tree, status, &DynamicChildren::default()).await
    }

    /// Starts a tree's children in order, and lets `dynamic` add and remove children later.
    ///
    /// `dynamic` already works while the first child starts.
    ///
    /// # Errors
    /// A child does not start. The children that were started before it are stopped again.
    pub async fn start_dynamic(
        scope: &Scope,
        tree: Tree,
        status: Arc<TreeStatus>,
        dynamic: &DynamicChildren,
    ) -> Result<Supervisor, GaveUp> {
        let (report, ended) = watch::channel(None);
        let state = SupervisorState::new(tree, scope.clone(), report, status);
        let supervisor =
            Named::new(SupervisorActor { slot: dynamic.0.clone() }, "supervisor", scope.clone());

        #[allow(clippy::disallowed_methods, reason = "only the supervisor spawns actors")]
        let (actor, _) = Actor::spawn(None, supervisor, state).await.map_err(|error| {
            // Prefer the supervisor's own report, which names the child that failed to start.
            let own_failure =
                GaveUp::StartFailed { child: "supervisor".to_owned(), reason: reason(&error) };
            ended.borrow().clone().unwrap_or(own_failure)
        })?;

        Ok(Supervisor {
            actor,
            scope: scope.clone(),
            ended,
            is_stopped_on_purpose: AtomicBool::new(false),
        })
    }

    /// Waits until the supervisor gives up, and returns the reason.
    ///
    /// The caller must then shut down the tree and the resources that its actors share. Never
    /// returns if the tree is stopped with [`Supervisor::stop`].
    pub async fn gave_up(&self) -> GaveUp {
        let mut reports = self.ended.clone();
        let reason = tokio::select! {
            biased;
            failure = self.scope.failed() => Some(GaveUp::SharedTaskFailed(failure)),
            reason = reports.wait_for(Option::is_some) => reason.ok().and_then(|reason| reason.clone()),
        };

        // If the supervisor exited without a reason, it was either stopped on purpose or it
        // panicked.
        match reason {
            Some(reason) => reason,
            None if self.is_stopped_on_purpose.load(Ordering::Relaxed) => {
                std::future::pending().await
            }
            None => GaveUp::SupervisorPanicked,
        }
    }

    /// Stops all children in reverse order, and then the supervisor.
    pub async fn stop(&self) {
        self.is_stopped_on_purpose.store(true, Ordering::Relaxed);
        let _ = self.actor.send_message(SupervisorMessage::Stop);
        let _ = self.actor.get_cell().wait(Some(STOP_WITHIN * 4)).await;
    }

    /// Kills all actors of the tree at once, like a crash.
    pub fn kill(&self) {
        self.is_stopped_on_purpose.store(true, Ordering::Relaxed);
        self.actor.get_cell().kill();
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns an actor's error message, without the wrapper that ractor adds to startup errors.
fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref::<SpawnErr>() {
        Some(SpawnErr::StartupFailed(reason)) => reason.to_string(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests;
