//! The process on a simulated machine: it can be suspended, or get only a tenth of a CPU.

use dfs_transport::world::{OwnedTask, Scope};
use parking_lot::Mutex;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Decides when the tasks of one boot run. Clones refer to the same process.
#[derive(Clone, Debug)]
pub struct Process {
    scope: Scope,
    state: Arc<Mutex<Scheduling>>,
}

#[derive(Debug, Default)]
struct Scheduling {
    is_suspended: bool,
    /// True while a starved process waits for its next turn.
    is_preempted: bool,
    /// The task that gives a starved process its turns.
    scheduler: Option<OwnedTask<()>>,
}

impl Process {
    pub fn new(scope: Scope) -> Process {
        Process { scope, state: Arc::default() }
    }

    /// Returns the owner of the process's tasks.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Suspends the process as SIGSTOP does, or resumes it.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.change(|state| state.is_suspended = is_suspended);
    }

    pub fn is_suspended(&self) -> bool {
        self.state.lock().is_suspended
    }

    /// Lets the process run only for the last tenth of each `period`. The scheduler is a task of `simulation`.
    pub fn starve(&self, simulation: &Scope, period: Duration) {
        let process = self.clone();
        let scheduler = simulation.spawn_request(async move {
            while !process.scope.is_killed() {
                process.change(|state| state.is_preempted = true);
                sleep(period * 9 / 10).await;
                process.change(|state| state.is_preempted = false);
                sleep(period / 10).await;
            }
        });
        let earlier = self.state.lock().scheduler.replace(scheduler.owned());
        drop(earlier);
    }

    /// Undoes [`Process::starve`].
    pub fn end_starvation(&self) {
        let scheduler = self.state.lock().scheduler.take();
        drop(scheduler);
        self.change(|state| state.is_preempted = false);
    }

    /// Runs `work` in the current task, but only while the process runs.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let step = poll_fn(|context| match self.scope.is_paused() && !self.scope.is_killed() {
                true => Poll::Ready(None),
                false => work.as_mut().poll(context).map(Some),
            });
            match step.await {
                Some(done) => return done,
                // A task of the process ends when the process runs again.
                None => drop(self.scope.spawn_request(async {}).await),
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut Scheduling)) {
        let stands_still = {
            let mut state = self.state.lock();
            change(&mut state);
            state.is_suspended || state.is_preempted
        };
        if stands_still { self.scope.pause() } else { self.scope.resume() }
    }
}
