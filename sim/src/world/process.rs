//! The process on a simulated machine: it can be suspended, or get only a tenth of a CPU.

use dfs_transport::world::{OwnedTask, Scope};
use parking_lot::Mutex;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Controls when a booted machine's tasks may run. Clones refer to the same process.
#[derive(Clone, Debug)]
pub struct Process {
    scope: Scope,
    state: Arc<Mutex<Scheduling>>,
}

#[derive(Debug, Default)]
struct Scheduling {
    is_suspended: bool,
    /// True while a starved process waits for its next time slice.
    is_preempted: bool,
    /// The task that gives a starved process its time slices.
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

    /// Lets the process run only for the last tenth of each `period`.
    ///
    /// The scheduler runs as a task in the `simulation` scope.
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

        // Stop any previous scheduler, after releasing the lock.
        let old_scheduler = self.state.lock().scheduler.replace(scheduler.owned());
        drop(old_scheduler);
    }

    /// Gives the process a whole CPU again, after [`Process::starve`].
    pub fn end_starvation(&self) {
        let scheduler = self.state.lock().scheduler.take();
        drop(scheduler);
        self.change(|state| state.is_preempted = false);
    }

    /// Runs `work` in the current task, but does not poll it while the process is paused.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            // Poll `work` until it finishes (`Some`), or until the process is found paused
            // (`None`).
            let step = poll_fn(|context| {
                let is_paused = self.scope.is_paused() && !self.scope.is_killed();
                if is_paused { Poll::Ready(None) } else { work.as_mut().poll(context).map(Some) }
            });

            match step.await {
                Some(output) => return output,
                // Wait for the process to resume: an empty task in its scope completes only then.
                None => drop(self.scope.spawn_request(async {}).await),
            }
        }
    }

    /// Updates the scheduling state, and pauses or resumes the process's tasks to match.
    fn change(&self, change: impl FnOnce(&mut Scheduling)) {
        let must_pause = {
            let mut state = self.state.lock();
            change(&mut state);
            state.is_suspended || state.is_preempted
        };

        if must_pause { self.scope.pause() } else { self.scope.resume() }
    }
}
