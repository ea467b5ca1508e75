//! Supervision: restarts failed actors, and stops all actors of the node if restarts do not help.
//!
//! A supervisor owns the actors of one [`Tree`], its children. It starts them in order and stops them in reverse order.
//! It gives up after more restarts than the tree's [`Intensity`] allows, or if a child fails to start. Then the node
//! ends. The supervisors of Erlang/OTP work in the same way.
//!
//! The log lines of a child contain its name. Its tasks belong to the [`Scope`] (the owner of a node's tasks) in which
//! the tree was started.
//!
//! ractor itself has no restart strategies. Other code finds the children through [`Seat`]s, not through ractor's
//! global registry.

mod named;
mod status;

pub use status::TreeStatus;

use crate::seat::Seat;
use dfs_transport::world::{OwnedTask, Scope};
use futures_util::future::BoxFuture;
use named::Named;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, Message, SpawnErr, SupervisionEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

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

/// The maximum number of restarts within a time window. After more restarts, the supervisor gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intensity {
    /// The maximum number of restarts within the window.
    pub restarts: usize,
    /// The length of the time window.
    pub within: Duration,
}

/// A function that starts an actor as a child of the given supervisor. It is called again for each restart. The tasks
/// of the actor belong to the given scope.
type StartChild =
    Box<dyn Fn(ActorCell, Option<Scope>) -> BoxFuture<'static, Result<ActorCell, ActorProcessingErr>> + Send + Sync>;

/// An actor that a supervisor starts and restarts.
pub struct Child {
    name: &'static str,
    start: StartChild,
    vacate: Box<dyn Fn() + Send + Sync>,
}

impl Child {
    /// Describes a child for a supervisor. `make` creates the actor and its arguments, again for each restart. The
    /// running actor can be reached through `seat`.
    pub fn new<A: Actor>(
        name: &'static str,
        seat: &Seat<A::Msg>,
        make: impl Fn() -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Child {
        let (seat, vacated) = (seat.clone(), seat.clone());
        Child {
            name,
            start: Box::new(move |supervisor, scope| {
                let (seat, (actor, arguments)) = (seat.clone(), make());
                let actor = Named::new(actor, name, scope);
                Box::pin(async move {
                    let (actor, _) = Actor::spawn_linked(None, actor, arguments, supervisor).await?;
                    seat.take(actor.clone());
                    Ok(actor.get_cell())
                })
            }),
            vacate: Box::new(move || vacated.leave()),
        }
    }
}

/// Spawns a task that waits for `failure` and then stops the actor, so that its supervisor restarts it.
///
/// `failure` returns the reason, which is logged.
pub fn fail_when<M: Message>(
    scope: &Scope,
    actor: ActorRef<M>,
    failure: impl Future<Output = String> + Send + 'static,
) -> OwnedTask<()> {
    scope.spawn(async move { actor.stop(Some(failure.await)) }).owned()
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

/// The reason why a supervisor gave up and stopped all its children.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GaveUp {
    /// Children failed more often than the tree's [`Intensity`] allows.
    #[error("{child} failed {restarts} times within {within:?}; the last reason was: {reason}")]
    TooManyRestarts {
        /// The name of the child that failed last.
        child: &'static str,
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
        child: &'static str,
        /// The error of that child.
        reason: String,
    },
}

/// A handle to a running supervision tree.
pub struct Supervisor {
    actor: ActorRef<Stop>,
    ended: watch::Receiver<Option<GaveUp>>,
}

impl Supervisor {
    /// Starts all children of a tree in order. `status` then always shows their current state.
    ///
    /// # Errors
    /// Returns the reason if a child does not start. The children that were started before it are stopped again.
    pub async fn start(tree: Tree, status: Arc<TreeStatus>) -> Result<Supervisor, GaveUp> {
        let (report, ended) = watch::channel(None);
        status.begin(tree.children.iter().map(|child| child.name));
        let scope = Scope::current();
        let supervisor = Named::new(SupervisorActor, "supervisor", scope.clone());
        let alive = tree.children.iter().map(|_| None).collect();
        let state = SupervisorState { tree, scope, report, status, alive, recent: Vec::new() };
        match Actor::spawn(None, supervisor, state).await {
            Ok((actor, _)) => Ok(Supervisor { actor, ended }),
            Err(error) => Err(ended
                .borrow()
                .clone()
                .unwrap_or(GaveUp::StartFailed { child: "supervisor", reason: reason(&error) })),
        }
    }

    /// Waits until the supervisor gives up, and returns the reason. Never returns if the tree is stopped with
    /// [`Supervisor::stop`].
    pub async fn gave_up(&self) -> GaveUp {
        let mut ended = self.ended.clone();
        let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        match reason {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// Stops all children in reverse order, and then the supervisor.
    pub async fn stop(&self) {
        let _ = self.actor.send_message(Stop);
        let _ = self.actor.get_cell().wait(Some(STOP_WITHIN * 4)).await;
    }

    /// Kills all actors of the tree at once, like a crash.
    pub fn kill(&self) {
        self.actor.get_cell().kill();
    }
}

/// Asks a supervisor to stop its children and itself.
struct Stop;

struct SupervisorActor;

struct SupervisorState {
    tree: Tree,
    /// The scope in which the tree was started. `None` in tests without a scope.
    scope: Option<Scope>,
    report: watch::Sender<Option<GaveUp>>,
    status: Arc<TreeStatus>,
    /// The running children, by their index in the tree. `None` if a child is not running.
    alive: Vec<Option<ActorCell>>,
    /// The times of the restarts within the window, oldest first.
    recent: Vec<Instant>,
}

impl SupervisorState {
    /// Starts all children that are not running.
    async fn start_children(&mut self, me: &ActorRef<Stop>) -> Result<(), GaveUp> {
        for (index, child) in self.tree.children.iter().enumerate() {
            if self.alive[index].is_none() {
                let started = (child.start)(me.get_cell(), self.scope.clone()).await;
                let failed =
                    |error: ActorProcessingErr| GaveUp::StartFailed { child: child.name, reason: reason(&*error) };
                self.alive[index] = Some(started.map_err(failed)?);
                self.status.started(index);
            }
        }
        Ok(())
    }

    /// Stops the child with index `first` and all later ones, in reverse order.
    async fn stop_from(&mut self, first: usize) {
        for index in (first..self.alive.len()).rev() {
            (self.tree.children[index].vacate)();
            self.status.stopped(index);
            if let Some(cell) = self.alive[index].take()
                && cell.stop_and_wait(None, Some(STOP_WITHIN)).await.is_err()
            {
                cell.kill();
            }
        }
    }

    async fn restart(&mut self, index: usize, reason: String, me: &ActorRef<Stop>) -> Result<(), GaveUp> {
        let (name, Intensity { restarts, within }) = (self.tree.children[index].name, self.tree.intensity);
        (self.tree.children[index].vacate)();
        self.alive[index] = None;
        let now = Instant::now();
        self.status.failed(index, &reason, now);
        self.recent.push(now);
        self.recent.retain(|at| now - *at <= within);
        if self.recent.len() > restarts {
            return Err(GaveUp::TooManyRestarts { child: name, restarts: self.recent.len(), within, reason });
        }
        self.status.restarted(index);
        tracing::warn!(tree = self.tree.name, child = name, reason, "restarting a failed actor");
        if self.tree.strategy == Strategy::RestForOne {
            self.stop_from(index).await;
        }
        self.start_children(me).await
    }

    async fn give_up(&mut self, reason: GaveUp) -> ActorProcessingErr {
        tracing::error!(tree = self.tree.name, %reason, "stopping: restarts do not help");
        self.stop_from(0).await;
        self.report.send_replace(Some(reason.clone()));
        reason.into()
    }
}

impl Actor for SupervisorActor {
    type Msg = Stop;
    type State = SupervisorState;
    type Arguments = SupervisorState;

    async fn pre_start(
        &self,
        me: ActorRef<Stop>,
        mut state: SupervisorState,
    ) -> Result<SupervisorState, ActorProcessingErr> {
        match state.start_children(&me).await {
            Ok(()) => Ok(state),
            Err(reason) => Err(state.give_up(reason).await),
        }
    }

    async fn handle(&self, me: ActorRef<Stop>, _: Stop, state: &mut SupervisorState) -> Result<(), ActorProcessingErr> {
        state.stop_from(0).await;
        me.stop(None);
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Stop>,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let (cell, reason) = match event {
            SupervisionEvent::ActorFailed(cell, error) => (cell, error.to_string()),
            SupervisionEvent::ActorTerminated(cell, _, reason) => (cell, reason.unwrap_or_else(|| "stopped".into())),
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => return Ok(()),
        };
        let is_it = |alive: &Option<ActorCell>| alive.as_ref().is_some_and(|alive| alive.get_id() == cell.get_id());
        // A child that this supervisor stopped itself is no longer in the list.
        let Some(index) = state.alive.iter().position(is_it) else { return Ok(()) };
        match state.restart(index, reason, &me).await {
            Ok(()) => Ok(()),
            Err(reason) => Err(state.give_up(reason).await),
        }
    }
}

/// Returns the message of an actor's own error. If an actor fails to start, ractor wraps its error in another one.
fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref::<SpawnErr>() {
        Some(SpawnErr::StartupFailed(reason)) => reason.to_string(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests;
