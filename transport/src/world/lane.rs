//! Lanes: workers that each run blocking jobs one after another.
//!
//! In production a lane is a thread. In simulation a lane is a task that waits a random time before and after each job.
//! Jobs therefore queue up as they do at a real disk, and a simulated crash can happen between a write and its
//! completion.
//!
//! The queue of a lane has no limit of its own. Callers limit it: they post jobs only for requests that hold a permit.

use super::scope::Killed;
use crate::gauge::Gauge;
use std::fmt;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Passes the result of a job to the caller. Runs after the job, unless the node was killed meanwhile.
pub type Delivery = Box<dyn FnOnce() + Send>;

/// Blocking work. Returns a function that passes the result to the caller.
pub type Job = Box<dyn FnOnce() -> Delivery + Send>;

/// The queue of a worker that runs blocking jobs one after another.
pub trait LaneQueue: Send + Sync + 'static {
    /// Queues a job. Jobs of a killed node never run.
    fn post(&self, job: Job);
}

/// A handle to a worker that runs blocking jobs one after another. The worker ends once all handles are dropped and all
/// queued jobs are done.
#[derive(Clone)]
pub struct Lane {
    name: Arc<str>,
    queue: Arc<dyn LaneQueue>,
    waiting: Gauge,
    unfinished: Gauge,
}

impl Lane {
    /// Creates a handle to the worker that takes its jobs from `queue`. The name is for debug output.
    #[must_use]
    pub fn new(name: &str, queue: Arc<dyn LaneQueue>) -> Lane {
        Lane { name: name.into(), queue, waiting: Gauge::default(), unfinished: Gauge::default() }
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
    /// [`Killed`] if the node was killed, or `work` panicked.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Killed> {
        let (result, done) = oneshot::channel();
        self.post(work, |outcome| {
            let _ = result.send(outcome);
        });
        done.await.map_err(|_| Killed)
    }

    /// Queues blocking `work` and returns at once. The result is later passed to `deliver`. If `work` panics or the
    /// node is killed, `deliver` is never called.
    pub fn post<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        deliver: impl FnOnce(T) + Send + 'static,
    ) {
        let (waiting, unfinished) = (self.waiting.enter(), self.unfinished.enter());
        self.queue.post(Box::new(move || {
            drop(waiting);
            let outcome = work();
            Box::new(move || {
                drop(unfinished);
                deliver(outcome);
            })
        }));
    }
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lane({})", self.name)
    }
}
