//! Runs blocking jobs on as few threads as possible.
//!
//! Most jobs find their data in memory, and take less time than waking a thread. So one thread runs
//! all jobs that were posted together. After [`WAIT_MAX`], each job that has not started gets its
//! own thread, and finished jobs deliver their results. A slow disk read therefore hardly delays
//! other jobs.

#![allow(clippy::disallowed_methods, reason = "the one owner of threads")]

use super::{Delivery, Job, Scope, perform};
use crate::lock::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How long a job or its result waits for the other jobs of its batch.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// Collects the jobs for the next batch, each with the scope that posted it.
#[derive(Default)]
pub(super) struct JobBatches(Mutex<VecDeque<(Scope, Job)>>);

impl JobBatches {
    /// Adds a job to the next batch. The first job schedules the batch.
    pub(super) fn post(self: &Arc<Self>, scope: Scope, job: Job) {
        let mut jobs = self.0.lock();
        jobs.push_back((scope, job));

        if jobs.len() == 1 {
            // This task runs after the tasks that are ready now, which may post more jobs.
            tokio::spawn(self.clone().run_batch());
        }
    }

    /// Runs all collected jobs, and delivers their results.
    async fn run_batch(self: Arc<Self>) {
        let jobs = std::mem::take(&mut *self.0.lock());
        let is_single = jobs.len() == 1;
        let batch =
            Arc::new(Batch { jobs: Mutex::new(jobs), results: Mutex::new(Some(Vec::new())) });

        let first_thread = batch.clone().add_thread();
        if is_single {
            // A single job cannot delay any other, so it needs no timeout.
            let _ = first_thread.await;
        } else if tokio::time::timeout(WAIT_MAX, first_thread).await.is_err() {
            // The batch is slow, so give each remaining job its own thread.
            let remaining_jobs = batch.jobs.lock().len();
            for _ in 0..remaining_jobs {
                drop(batch.clone().add_thread());
            }
        }

        // Deliver the results so far. Jobs that finish later deliver their own.
        let results = batch.results.lock().take();
        for (scope, deliver) in results.unwrap_or_default() {
            if !scope.is_killed() {
                deliver();
            }
        }
    }
}

struct Batch {
    jobs: Mutex<VecDeque<(Scope, Job)>>,
    /// The results to deliver together, so that the runtime is woken only once.
    ///
    /// `None` once they were delivered. Later results are delivered one by one.
    results: Mutex<Option<Vec<(Scope, Delivery)>>>,
}

impl Batch {
    /// Starts a thread that runs this batch's jobs until none is left.
    fn add_thread(self: Arc<Self>) -> tokio::task::JoinHandle<()> {
        tokio::task::spawn_blocking(move || {
            let jobs = std::iter::from_fn(|| self.jobs.lock().pop_front());
            for (scope, job) in jobs {
                let Some(deliver) = perform(&scope, job) else { continue };

                // Collect the result for joint delivery, or deliver it now if that has already
                // happened.
                match &mut *self.results.lock() {
                    Some(results) => results.push((scope, deliver)),
                    None => deliver(),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use std::time::Duration;

    #[tokio::test]
    async fn a_job_that_blocks_does_not_hold_up_its_batch() {
        let scope = World::production("test").scope;
        let (sender, receiver) = std::sync::mpsc::channel();

        // The first job blocks until the second has run, so it succeeds only if they run in
        // parallel.
        let blocked_job = scope.blocking(move || receiver.recv_timeout(Duration::from_secs(20)));

        let (received, _) = tokio::join!(blocked_job, scope.blocking(move || sender.send(())));
        assert_eq!(received.unwrap(), Ok(()));
    }
}
