//! Workers, each of which runs blocking jobs one after another.
//!
//! In production a worker is a thread. In simulation a worker is a task that waits a random time
//! before and after each job. Jobs therefore queue up as they do at a real disk, and a simulated
//! crash can happen between a write and its completion.
//!
//! The jobs of a worker share state, which a panic may leave half changed. So a panic fails the
//! worker's owner, and no further job runs.
//!
//! The queue of a worker has no limit of its own. Callers limit it: they post jobs only for
//! requests that hold a permit.

use super::scope::{Killed, Scope};
use crate::gauge::Gauge;
use dfs_core::types::task::TaskName;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

/// Passes the result of a job to the caller. Runs after the job, unless the node was killed
/// meanwhile.
pub type Delivery = Box<dyn FnOnce() + Send>;

/// Blocking work. Returns a function that passes the result to the caller.
pub type Job = Box<dyn FnOnce() -> Delivery + Send>;

/// The queue of a worker that runs blocking jobs one after another.
pub trait WorkerQueue: Send + Sync + 'static {
    /// Queues a job. Jobs of a killed node never run.
    fn post(&self, job: Job);
}

/// A handle to a worker that runs blocking jobs one after another.
///
/// The worker exits once all handles are dropped and all queued jobs are done.
#[derive(Clone)]
pub struct Worker {
    link: Arc<WorkerLink>,
    queue: Arc<dyn WorkerQueue>,
    waiting: Gauge,
    unfinished: Gauge,
}

/// Reports a worker's panic to its owner, and keeps further jobs from running.
struct WorkerLink {
    scope: Scope,
    task: TaskName,
    has_panicked: AtomicBool,
}

impl WorkerLink {
    /// Runs `work` and returns its result, unless it or earlier work panicked.
    fn run<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        if self.has_panicked.load(Ordering::Relaxed) {
            return None;
        }

        let outcome = self.scope.run_linked(self.task, work);
        self.has_panicked.store(outcome.is_err(), Ordering::Relaxed);
        outcome.ok()
    }

    /// Wraps `job`, so that a panic in it or in its result callback is reported to the worker's
    /// owner.
    fn guard(self: Arc<Self>, job: Job) -> Job {
        Box::new(move || {
            let delivery = self.run(job);
            Box::new(move || {
                if let Some(deliver) = delivery {
                    self.run(deliver);
                }
            })
        })
    }
}

impl Worker {
    /// Creates a handle to the worker that takes its jobs from `queue`.
    pub(super) fn new(scope: &Scope, task: TaskName, queue: Arc<dyn WorkerQueue>) -> Worker {
        let link = Arc::new(WorkerLink {
            scope: scope.clone(),
            task,
            has_panicked: AtomicBool::new(false),
        });
        Worker { link, queue, waiting: Gauge::default(), unfinished: Gauge::default() }
    }

    /// Returns the number of queued jobs that have not started yet.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.value()
    }

    /// Returns a gauge of the jobs whose result has not been delivered yet.
    #[must_use]
    pub fn unfinished(&self) -> Gauge {
        self.unfinished.clone()
    }

    /// Queues blocking `work` and waits for its result.
    ///
    /// # Errors
    /// [`Killed`] if the node was killed, or this job or an earlier one panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Killed> {
        let (sender, receiver) = oneshot::channel();
        self.post(work, |outcome| {
            let _ = sender.send(outcome);
        });

        receiver.await.map_err(|_| Killed)
    }

    /// Queues blocking `work` without waiting. Its result is later passed to `deliver`.
    ///
    /// If a job panics or the node is killed, `deliver` is never called.
    pub fn post<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        deliver: impl FnOnce(T) + Send + 'static,
    ) {
        let waiting_guard = self.waiting.enter();
        let unfinished_guard = self.unfinished.enter();

        // The job runs `work`, and returns a callback that delivers the result.
        let job: Job = Box::new(move || {
            drop(waiting_guard);
            let outcome = work();
            Box::new(move || {
                drop(unfinished_guard);
                deliver(outcome);
            })
        });

        self.queue.post(self.link.clone().guard(job));
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Worker({})", self.link.task)
    }
}
