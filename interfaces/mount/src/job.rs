//! Jobs: the work that a background loop does for single files.
//!
//! Jobs run concurrently inside their loop's task. So a panic cancels all of them, and the
//! restarted loop finds their work again.

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::pin::pin;
use std::sync::{Arc, Weak};

/// A flag that is set while a job exists. It clears itself even if the job panics or is cancelled.
#[derive(Debug, Default)]
pub struct JobFlag(Weak<()>);

impl JobFlag {
    pub fn is_set(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Sets the flag until the returned future has run `job`, or is dropped.
    pub fn set_during<F: Future<Output = ()>>(
        &mut self,
        job: F,
    ) -> impl Future<Output = ()> + use<F> {
        let guard = Arc::new(());
        self.0 = Arc::downgrade(&guard);

        async move {
            job.await;
            drop(guard);
        }
    }
}

/// The running jobs of a loop.
#[derive(Default)]
pub struct Jobs<'a>(FuturesUnordered<BoxFuture<'a, ()>>);

impl<'a> Jobs<'a> {
    pub fn add(&mut self, job: impl Future<Output = ()> + Send + 'a) {
        self.0.push(Box::pin(job));
    }

    /// Runs the jobs until `pause` ends. The unfinished ones continue in the next call.
    pub async fn run_during(&mut self, pause: impl Future) {
        let mut pause = pin!(pause);

        loop {
            tokio::select! {
                biased;
                _ = &mut pause => return,
                Some(()) = self.0.next() => {}
            }
        }
    }
}
