//! Runs blocking jobs on as few threads as possible.
//!
//! Most jobs find their data in memory, and take less time than waking a thread. So one thread runs all jobs that were posted
//! together. Jobs that have not begun after [`WAIT_MAX`] get threads of their own, and results wait no longer either. So a slow
//! disk read hardly delays other jobs.

#![allow(clippy::disallowed_methods, reason = "the one owner of threads")]

use super::{Delivery, Job, Scope, perform};
use crate::lock::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_millis(1);

/// The jobs that were posted since the runtime last handed out a batch.
#[derive(Default)]
pub(super) struct JobBatches(Mutex<VecDeque<(Scope, Job)>>);

impl JobBatches {
    pub(super) fn post(self: &Arc<Self>, scope: Scope, job: Job) {
        let mut jobs = self.0.lock();
        jobs.push_back((scope, job));
        if jobs.len() == 1 {
            // This task runs after the tasks that are ready now, which may post more jobs.
            tokio::spawn(self.clone().hand_out());
        }
    }

    async fn hand_out(self: Arc<Self>) {
        let jobs = std::mem::take(&mut *self.0.lock());
        let is_single = jobs.len() == 1;
        let batch = Arc::new(Batch { jobs: Mutex::new(jobs), results: Mutex::new(Some(Vec::new())) });
        let first = batch.clone().add_thread();
        if is_single {
            let _ = first.await;
        } else if tokio::time::timeout(WAIT_MAX, first).await.is_err() {
            let waiting = batch.jobs.lock().len();
            (0..waiting).for_each(|_| drop(batch.clone().add_thread()));
        }
        let results = batch.results.lock().take();
        results.into_iter().flatten().filter(|(scope, _)| !scope.is_killed()).for_each(|(_, deliver)| deliver());
    }
}

struct Batch {
    jobs: Mutex<VecDeque<(Scope, Job)>>,
    /// Results that wait for the others, so that the runtime is woken once. `None` if the batch takes too long for that.
    results: Mutex<Option<Vec<(Scope, Delivery)>>>,
}

impl Batch {
    fn add_thread(self: Arc<Self>) -> tokio::task::JoinHandle<()> {
        tokio::task::spawn_blocking(move || {
            let jobs = std::iter::from_fn(|| self.jobs.lock().pop_front());
            for (deliver, scope) in jobs.filter_map(|(scope, job)| Some((perform(&scope, job)?, scope))) {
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
        let blocks = scope.blocking(move || receiver.recv_timeout(Duration::from_secs(20)));
        let (received, _) = tokio::join!(blocks, scope.blocking(move || sender.send(())));
        assert_eq!(received.unwrap(), Ok(()));
    }
}
