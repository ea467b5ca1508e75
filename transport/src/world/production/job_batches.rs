//! Runs blocking jobs on as few threads as possible.
//!
//! Most jobs find their data in memory, and take less time than waking a thread. So one thread runs all jobs that were posted
//! together. Jobs that have not begun after [`WAIT_MAX`] get threads of their own, so that a slow disk read delays no other job.

#![allow(clippy::disallowed_methods, reason = "the one owner of threads")]

use super::{Job, Scope, perform};
use parking_lot::Mutex;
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
        let batch = Arc::new(Mutex::new(jobs));
        let add_thread = || {
            let batch = batch.clone();
            let next = move || batch.lock().pop_front();
            tokio::task::spawn_blocking(|| std::iter::from_fn(next).for_each(|(scope, job)| perform(&scope, job)))
        };
        let first = add_thread();
        if !is_single && tokio::time::timeout(WAIT_MAX, first).await.is_err() {
            let waiting = batch.lock().len();
            (0..waiting).for_each(|_| drop(add_thread()));
        }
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
