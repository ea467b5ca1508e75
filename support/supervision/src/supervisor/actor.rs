//! The supervisor's actor. It owns the children, and decides what happens when one fails.
//!
//! Each back-off timer is a task in the tree's scope, so it delays no other child, and ends with
//! that scope.

use super::{Child, GaveUp, Intensity, STOP_WITHIN, Strategy, Tree, TreeStatus, reason};
use crate::slot::ActorSlot;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::whole_milliseconds;
use dfs_transport::world::{OwnedTask, RestartBudget, Scope};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub(super) enum SupervisorMessage {
    /// Adds a child and starts it.
    Add(Child),
    /// Stops and removes the child with this name.
    Remove(String),
    /// A child's back-off has elapsed.
    RestartDue,
    /// Stops the children, and then the supervisor.
    Stop,
}

type SupervisorRef = ActorRef<SupervisorMessage>;

pub(super) struct SupervisorActor {
    pub(super) slot: ActorSlot<SupervisorMessage>,
}

pub(super) struct SupervisorState {
    tree_name: &'static str,
    strategy: Strategy,
    intensity: Intensity,
    budget: RestartBudget,
    /// The scope in which the tree was started.
    scope: Scope,
    /// Publishes the reason if the supervisor gives up.
    report: watch::Sender<Option<GaveUp>>,
    status: Arc<TreeStatus>,
    /// The children in the order in which they start. `status` uses the same indices.
    entries: Vec<ChildEntry>,
}

struct ChildEntry {
    child: Child,
    state: ChildState,
}

enum ChildState {
    Stopped,
    Running(RunningChild),
    BackingOff { until: Instant, _timer: OwnedTask<()> },
}

struct RunningChild {
    cell: ActorCell,
    scope: Scope,
    started_at: Instant,
    /// Stops the actor when one of its background tasks fails.
    _link: OwnedTask<()>,
}

impl Actor for SupervisorActor {
    type Msg = SupervisorMessage;
    type State = SupervisorState;
    type Arguments = SupervisorState;

    /// Makes the supervisor reachable through its slot, and starts all children.
    async fn pre_start(
        &self,
        me: SupervisorRef,
        mut state: SupervisorState,
    ) -> Result<SupervisorState, ActorProcessingErr> {
        self.slot.fill(me.clone());
        state.start_due_children(&me).await?;
        Ok(state)
    }

    async fn handle(
        &self,
        me: SupervisorRef,
        message: SupervisorMessage,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SupervisorMessage::Add(child) => {
                // The new child replaces any existing child with the same name.
                state.remove(&child.name).await;
                state.push(child);
                state.start_due_children(&me).await?;
            }
            SupervisorMessage::Remove(name) => state.remove(&name).await,
            SupervisorMessage::RestartDue => state.start_due_children(&me).await?,
            SupervisorMessage::Stop => {
                state.stop_from(0).await;
                me.stop(None);
            }
        }

        Ok(())
    }

    /// Handles ractor's notice that a child actor failed or stopped, by restarting that child.
    async fn handle_supervisor_evt(
        &self,
        me: SupervisorRef,
        event: SupervisionEvent,
        state: &mut SupervisorState,
    ) -> Result<(), ActorProcessingErr> {
        let (cell, reason) = match event {
            SupervisionEvent::ActorFailed(cell, error) => (cell, error.to_string()),
            SupervisionEvent::ActorTerminated(cell, last_state, reason) => {
                // Drop a killed actor's state now, because it still owns the actor's tasks.
                drop(last_state);
                (cell, reason.unwrap_or_else(|| "stopped".into()))
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => {
                return Ok(());
            }
        };

        Ok(state.handle_exit(&cell, reason, &me).await?)
    }
}

impl SupervisorState {
    pub(super) fn new(
        tree: Tree,
        scope: Scope,
        report: watch::Sender<Option<GaveUp>>,
        status: Arc<TreeStatus>,
    ) -> SupervisorState {
        let Tree { name: tree_name, strategy, intensity, children } = tree;
        let budget = RestartBudget::new(intensity);
        status.clear();

        let mut state = SupervisorState {
            tree_name,
            strategy,
            intensity,
            budget,
            scope,
            report,
            status,
            entries: Vec::new(),
        };
        for child in children {
            state.push(child);
        }
        state
    }

    fn push(&mut self, child: Child) {
        self.status.added(&child.name);
        self.entries.push(ChildEntry { child, state: ChildState::Stopped });
    }

    async fn remove(&mut self, name: &str) {
        let Some(index) = self.entries.iter().position(|entry| entry.child.name == name) else {
            return;
        };

        self.stop_child(index).await;
        self.entries.remove(index);
        self.status.removed(index);
    }

    /// Starts each child that is stopped, or whose back-off has elapsed.
    async fn start_due_children(&mut self, me: &SupervisorRef) -> Result<(), GaveUp> {
        for index in 0..self.entries.len() {
            match self.entries[index].state {
                ChildState::Stopped => {}
                ChildState::BackingOff { until, .. } if until <= Instant::now() => {
                    self.status.restarted(index)
                }
                ChildState::BackingOff { .. } | ChildState::Running(_) => continue,
            }

            self.start_child(index, me).await?;
        }
        Ok(())
    }

    /// Starts one child. If that fails, schedules a retry, or gives up if the child has no
    /// back-off.
    async fn start_child(&mut self, index: usize, me: &SupervisorRef) -> Result<(), GaveUp> {
        let entry = &mut self.entries[index];
        let scope = self.scope.with_new_owner();

        let reason = match (entry.child.start)(me.get_cell(), scope.clone()).await {
            Ok(cell) => {
                entry.state = ChildState::Running(RunningChild::link(cell, scope, &self.scope));
                self.status.started(index);
                return Ok(());
            }
            Err(error) => reason(&*error),
        };

        let child = entry.child.name.clone();
        self.status.failed(index, &reason, Instant::now());
        let uptime = Duration::ZERO;
        let is_retry_scheduled = self.back_off(index, uptime, &reason, me);
        if is_retry_scheduled {
            return Ok(());
        }

        Err(self.give_up(GaveUp::StartFailed { child, reason }).await)
    }

    /// Restarts a child that exited unexpectedly, either at once or after its back-off.
    async fn handle_exit(
        &mut self,
        cell: &ActorCell,
        reason: String,
        me: &SupervisorRef,
    ) -> Result<(), GaveUp> {
        // Ignore a child that this supervisor stopped itself: it is no longer listed as running.
        let Some((index, child)) = self.find_running(cell) else { return Ok(()) };
        let uptime = child.started_at.elapsed();

        // If one of the actor's tasks failed, report that failure, because it caused the exit.
        let reason = child.scope.failure().map_or(reason, |failure| failure.to_string());

        // Mark the child as stopped. If it has a back-off, a timer restarts it later.
        self.entries[index].vacate();
        self.status.failed(index, &reason, Instant::now());
        if self.back_off(index, uptime, &reason, me) {
            return Ok(());
        }

        self.restart_at_once(index, reason, me).await
    }

    fn find_running(&self, cell: &ActorCell) -> Option<(usize, &RunningChild)> {
        self.entries.iter().enumerate().find_map(|(index, entry)| match &entry.state {
            ChildState::Running(running) if running.cell.get_id() == cell.get_id() => {
                Some((index, running))
            }
            _ => None,
        })
    }

    /// Schedules the restart of a child that failed after `uptime`.
    ///
    /// Returns false, and schedules nothing, if the child has no back-off (`pauses` is `None`).
    fn back_off(
        &mut self,
        index: usize,
        uptime: Duration,
        reason: &str,
        me: &SupervisorRef,
    ) -> bool {
        let ChildEntry { child, state } = &mut self.entries[index];
        let Some(pauses) = &mut child.pauses else { return false };

        let pause = pauses.after_failure(uptime);
        let pause_ms = whole_milliseconds(pause);
        tracing::warn!(
            tree = self.tree_name,
            child = child.name,
            reason,
            pause_ms,
            "restarting a failed actor"
        );

        let until = Instant::now() + pause;
        let supervisor = me.clone();
        let timer = self.scope.spawn_transient(TaskName::ActorLink, async move {
            sleep_until(until).await;
            let _ = supervisor.send_message(SupervisorMessage::RestartDue);
        });

        *state = ChildState::BackingOff { until, _timer: timer.owned() };
        true
    }

    /// Restarts a failed child according to the strategy, or gives up if the budget is used up.
    async fn restart_at_once(
        &mut self,
        index: usize,
        reason: String,
        me: &SupervisorRef,
    ) -> Result<(), GaveUp> {
        let child = self.entries[index].child.name.clone();
        if !self.budget.try_restart(Instant::now()) {
            let Intensity { restarts, within } = self.intensity;
            // The reported count includes this failure, which is one more than the limit.
            return Err(self
                .give_up(GaveUp::TooManyRestarts { child, restarts: restarts + 1, within, reason })
                .await);
        }

        self.status.restarted(index);
        tracing::warn!(tree = self.tree_name, child, reason, "restarting a failed actor");
        // With this strategy, the children that started after the failed one restart too.
        if self.strategy == Strategy::RestForOne {
            self.stop_from(index).await;
        }

        // Yield, so that the runtime drops the old actors' aborted tasks. Until then, these tasks
        // still hold their permits and locks.
        tokio::task::yield_now().await;
        self.start_due_children(me).await
    }

    /// Stops the child with index `first` and all later ones, in reverse order.
    async fn stop_from(&mut self, first: usize) {
        for index in (first..self.entries.len()).rev() {
            self.stop_child(index).await;
        }
    }

    async fn stop_child(&mut self, index: usize) {
        self.status.stopped(index);
        if let ChildState::Running(running) = self.entries[index].vacate() {
            stop_or_kill(&running.cell).await;
        }
    }

    /// Stops all children, and reports `reason` to the tree's owner.
    async fn give_up(&mut self, reason: GaveUp) -> GaveUp {
        tracing::error!(tree = self.tree_name, %reason, "stopping: restarts do not help");
        self.stop_from(0).await;
        self.report.send_replace(Some(reason.clone()));
        reason
    }
}

impl ChildEntry {
    /// Marks the child as stopped, so that messages to it fail, and returns its previous state.
    fn vacate(&mut self) -> ChildState {
        (self.child.vacate)();
        std::mem::replace(&mut self.state, ChildState::Stopped)
    }
}

impl RunningChild {
    /// Spawns a task that stops the actor when a background task in its `scope` fails.
    fn link(cell: ActorCell, scope: Scope, tree_scope: &Scope) -> RunningChild {
        let actor = cell.clone();
        let actor_scope = scope.clone();
        let link = tree_scope.spawn_transient(TaskName::ActorLink, async move {
            actor_scope.failed().await;
            stop_or_kill(&actor).await;
        });

        RunningChild { cell, scope, started_at: Instant::now(), _link: link.owned() }
    }
}

/// Stops an actor, and kills it if that takes too long.
///
/// The actor's message handler may be stuck waiting for a task that has failed.
async fn stop_or_kill(actor: &ActorCell) {
    actor.stop(None);
    if actor.wait(Some(STOP_WITHIN)).await.is_err() {
        actor.kill();
    }
}
