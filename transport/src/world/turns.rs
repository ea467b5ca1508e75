//! Lets a thread outside of a single-threaded runtime start tasks, without running them in parallel with the runtime's tasks.
//!
//! Waking the runtime costs more than most requests of a kernel do. So the thread that receives such a request polls its task once,
//! if no other task of the scope is running. Tasks still never run at the same time, and begin in the order of their requests.

use super::scope::Scope;
use crate::gauge::Gauge;
use futures_util::future::BoxFuture;
use parking_lot::ReentrantMutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::runtime::Handle;

/// Held while a task of the scope runs. The lock is reentrant, because a task can drop another task.
#[derive(Debug, Default)]
pub(super) struct Turns(ReentrantMutex<()>);

/// Starts tasks of a scope from one other thread.
#[derive(Debug)]
pub struct TaskStarter {
    scope: Scope,
    runtime: Handle,
    turns: Arc<Turns>,
    /// The tasks that were passed to the runtime, and have not begun.
    unstarted: Gauge,
}

impl Scope {
    /// Returns a starter for another thread. The current runtime must have one thread. From now on, code outside of tasks must
    /// use [`Scope::in_turn`] for state that it shares with them.
    #[must_use]
    pub fn starter(&self) -> TaskStarter {
        let turns = self.turns().get_or_init(Arc::default).clone();
        TaskStarter { scope: self.clone(), runtime: Handle::current(), turns, unstarted: Gauge::default() }
    }

    /// Calls `work` while no [`TaskStarter`] runs a task.
    pub fn in_turn<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.turns().get().map(|turns| turns.0.lock());
        work()
    }
}

impl TaskStarter {
    /// Starts a task that serves a request. It may run on the calling thread until it first waits.
    pub fn start(&self, mut task: BoxFuture<'static, ()>) {
        let _runtime = self.runtime.enter();
        let Some(_turn) = self.turns.0.try_lock().filter(|_| self.unstarted.value() == 0 && !self.scope.is_killed())
        else {
            let unstarted = self.unstarted.enter();
            self.scope.spawn_request(async move {
                drop(unstarted);
                task.await;
            });
            return;
        };
        // A task that waits is polled again with its own waker. A panic ends only the task, as in the runtime.
        let poll = || self.scope.as_current(|| task.as_mut().poll(&mut Context::from_waker(Waker::noop())));
        match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Pending) => drop(self.scope.spawn_request(task)),
            Ok(Poll::Ready(())) => drop(task),
            Err(payload) => {
                self.scope.report_panic(None, &*payload);
                drop(task);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::lock::Mutex;
    use crate::world::World;
    use std::sync::Arc;

    #[tokio::test]
    async fn tasks_from_another_thread_begin_in_order_and_never_run_beside_others() {
        const TASKS: usize = 20_000;
        let (scope, begun) = (World::production("test").scope, Arc::new(Mutex::new(Vec::new())));
        let (starter, (ended, mut all_ended)) = (scope.starter(), tokio::sync::mpsc::unbounded_channel());
        let shared = begun.clone();
        let start_all = move || {
            for number in 0..TASKS {
                let (begun, ended) = (shared.clone(), ended.clone());
                starter.start(Box::pin(async move {
                    begun.try_lock().expect("no other task runs").push(number);
                    tokio::task::yield_now().await;
                    let held = begun.try_lock().expect("no other task runs");
                    std::thread::yield_now();
                    ended.send(held.len()).unwrap();
                }));
            }
        };
        scope.blocking(start_all).await.unwrap();
        let mut count = 0;
        while all_ended.recv().await.is_some() {
            count += 1;
        }
        assert!(count == TASKS && begun.lock().is_sorted());
    }
}
