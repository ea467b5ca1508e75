//! Lets another thread start tasks, taking turns with a single-threaded runtime.
//!
//! Waking the runtime costs more than handling a typical FUSE request. So the thread that receives
//! the request polls its task once, if no other task of the scope is running. Tasks still never run
//! at the same time, and begin in the order of their requests.

use super::scope::Scope;
use crate::gauge::Gauge;
use futures_util::future::BoxFuture;
use parking_lot::{ReentrantMutex, ReentrantMutexGuard};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::runtime::Handle;

/// The lock that a thread holds while it runs one of the scope's tasks.
///
/// It is reentrant, because a task can drop another task.
#[derive(Debug, Default)]
pub(super) struct Turns(ReentrantMutex<()>);

/// Starts a scope's tasks from one thread outside its runtime.
#[derive(Debug)]
pub struct TaskStarter {
    scope: Scope,
    runtime: Handle,
    turns: Arc<Turns>,
    /// Counts the tasks that were spawned on the runtime, but not polled yet.
    unstarted: Gauge,
}

impl Scope {
    /// Returns a handle through which another thread can start tasks.
    ///
    /// The current runtime must be single-threaded. From now on, code outside of tasks must use
    /// [`Scope::in_turn`] to access state that it shares with tasks.
    #[must_use]
    pub fn starter(&self) -> TaskStarter {
        let turns = self.turns().get_or_init(Arc::default).clone();
        TaskStarter {
            scope: self.clone(),
            runtime: Handle::current(),
            turns,
            unstarted: Gauge::default(),
        }
    }

    /// Calls `work` while no other thread runs one of this scope's tasks.
    ///
    /// The lock exists only if a [`TaskStarter`] lets a second thread run tasks.
    pub fn in_turn<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.turns().get().map(|turns| turns.0.lock());
        work()
    }
}

impl TaskStarter {
    /// Starts a task that serves a request. It may run on the calling thread until it first waits.
    pub fn start(&self, mut task: BoxFuture<'static, ()>) {
        let _runtime = self.runtime.enter();

        // If another task is running or queued, hand this one to the runtime.
        let Some(_turn) = self.try_take_turn() else {
            let queue_guard = self.unstarted.enter();
            self.scope.spawn_request(async move {
                drop(queue_guard);
                task.await;
            });
            return;
        };

        // Poll the task once. A no-op waker is enough, because the runtime polls a pending task
        // again with a real one. A panic fails only this task.
        let poll = || {
            self.scope.as_current(|| task.as_mut().poll(&mut Context::from_waker(Waker::noop())))
        };
        match catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Poll::Pending) => drop(self.scope.spawn_request(task)),
            Ok(Poll::Ready(())) => drop(task),
            Err(payload) => {
                self.scope.report_panic(None, &*payload);
                drop(task);
            }
        }
    }

    /// Tries to take the lock that allows the calling thread to run a task.
    ///
    /// Returns `None` if another task is running or waiting to start, or if the scope was killed.
    fn try_take_turn(&self) -> Option<ReentrantMutexGuard<'_, ()>> {
        let turn = self.turns.0.try_lock()?;

        // A new task must not overtake tasks that are still waiting for the runtime.
        if self.unstarted.value() == 0 && !self.scope.is_killed() { Some(turn) } else { None }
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

        let scope = World::production("test").scope;
        let start_order = Arc::new(Mutex::new(Vec::new()));
        let starter = scope.starter();
        let (end_sender, mut end_receiver) = tokio::sync::mpsc::unbounded_channel();

        let shared_order = start_order.clone();
        let start_all = move || {
            for number in 0..TASKS {
                let start_order = shared_order.clone();
                let end_sender = end_sender.clone();
                starter.start(Box::pin(async move {
                    // `try_lock` fails if two tasks ever run at the same time.
                    start_order.try_lock().expect("no other task runs").push(number);

                    // Yield, so that the rest runs on the runtime's thread while the other thread
                    // starts more tasks. Hold the lock across a thread switch, to make an overlap
                    // likely to show.
                    tokio::task::yield_now().await;
                    let guard = start_order.try_lock().expect("no other task runs");
                    std::thread::yield_now();
                    end_sender.send(guard.len()).unwrap();
                }));
            }
        };
        scope.blocking(start_all).await.unwrap();

        let mut count = 0;
        while end_receiver.recv().await.is_some() {
            count += 1;
        }
        assert!(count == TASKS && start_order.lock().is_sorted());
    }
}
