//! Describes one child of a supervisor: how it starts, and when it restarts.

use super::named::Named;
use super::task_actor::TaskActor;
use crate::slot::ActorSlot;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_transport::world::{Entropy, Scope};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ractor::{Actor, ActorCell, ActorProcessingErr};
use std::fmt::Display;
use std::time::Duration;

/// A child's back-off resets after the child has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// A function that starts an actor as a child of the given supervisor.
///
/// It is called again for each restart. The actor's tasks belong to the given scope.
type StartChild = Box<
    dyn Fn(ActorCell, Scope) -> BoxFuture<'static, Result<ActorCell, ActorProcessingErr>>
        + Send
        + Sync,
>;

/// An actor that a supervisor starts and restarts.
pub struct Child {
    pub(super) name: String,
    pub(super) start: StartChild,
    /// Clears the shared reference through which other code sends messages to the actor.
    pub(super) vacate: Box<dyn Fn() + Send + Sync>,
    /// The child's back-off. `None` if it restarts at once.
    pub(super) pauses: Option<RestartPauses>,
}

impl Child {
    /// Describes a child for a supervisor. The running actor can be reached through `slot`.
    ///
    /// `make` creates the actor and its arguments, again for each restart. It receives the actor's
    /// own scope: if a background task that was spawned there fails, so does the actor.
    pub fn new<A: Actor>(
        name: &str,
        slot: &ActorSlot<A::Msg>,
        make: impl Fn(Scope) -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Child {
        let actor_name = name.to_owned();
        let vacated_slot = slot.clone();
        let slot = slot.clone();

        // On each start, the supervisor calls `start`, which puts the new actor into the slot. When
        // the actor exits, it calls `vacate`, which empties the slot.
        let start: StartChild = Box::new(move |supervisor, scope| {
            let (actor, arguments) = make(scope.clone());
            let actor = Named::new(actor, &actor_name, scope);
            let slot = slot.clone();

            Box::pin(async move {
                #[allow(clippy::disallowed_methods, reason = "only the supervisor spawns actors")]
                let (actor, _) = Actor::spawn_linked(None, actor, arguments, supervisor).await?;
                slot.fill(actor.clone());
                Ok(actor.get_cell())
            })
        });

        Child {
            name: name.to_owned(),
            start,
            vacate: Box::new(move || vacated_slot.vacate()),
            pauses: None,
        }
    }

    /// Describes an actor that receives no messages, and only runs one
    /// [permanent](Scope::spawn_permanent) task.
    ///
    /// `run` creates the task's future, again for each restart. Stopping the actor drops the
    /// future.
    pub fn task<F>(
        name: &str,
        task: TaskName,
        run: impl Fn(Scope) -> F + Send + Sync + 'static,
    ) -> Child
    where
        F: Future<Output: Display> + Send + 'static,
    {
        Child::new(name, &ActorSlot::new(), move |scope| {
            let future = run(scope.clone()).map(|reason| reason.to_string()).boxed();
            (TaskActor { scope, task }, future)
        })
    }

    /// Makes the supervisor restart this child indefinitely, with a growing back-off.
    ///
    /// This also applies if the child fails to start. Its failures do not count against the tree's
    /// restart limit, and restart no other child. The back-off resets once the child has run for a
    /// minute.
    ///
    /// Use this if the cause of a failure can be outside the process, or if the process must not
    /// exit.
    #[must_use]
    pub fn with_backoff(self, backoff: Backoff, entropy: &Entropy) -> Child {
        Child {
            pauses: Some(RestartPauses { backoff, entropy: entropy.clone(), failures: 0 }),
            ..self
        }
    }
}

/// The state of a child's back-off.
pub(super) struct RestartPauses {
    backoff: Backoff,
    entropy: Entropy,
    /// The number of failures since the child was last stable.
    failures: u32,
}

impl RestartPauses {
    /// Records that the child failed after `uptime`, and returns the pause before its restart.
    pub(super) fn after_failure(&mut self, uptime: Duration) -> Duration {
        self.failures = if uptime < STABLE_AFTER { self.failures.saturating_add(1) } else { 1 };
        self.backoff.after(self.failures, self.entropy.number())
    }
}
