//! The only ways to spawn a task, and what each does when the task fails.
//!
//! | method | for | if the task panics | if it returns |
//! |---|---|---|---|
//! | [`Scope::spawn_permanent`] | a loop that its owner needs | the owner fails | the owner fails |
//! | [`Scope::spawn_transient`] | background work with an end | the owner fails | nothing |
//! | [`Scope::spawn_restartable`] | a library's loop that can safely start over | it restarts | it cannot |
//! | [`Scope::spawn_request`] | one request or connection | the panic is counted | nothing |
//!
//! The *owner* is whoever waits in [`Scope::failed`]: usually the supervisor of an actor, or else
//! the process. The words *permanent* and *transient* are those of Erlang/OTP.
//!
//! Each method boxes its future first, so that the rest is compiled once per output type, not once
//! per future.

use super::failure::{Intensity, RestartBudget, TaskFailure};
use super::scope::{Killed, OwnedTask, Scope, Task, as_task};
use dfs_core::types::task::TaskName;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::fmt::Display;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before a restartable task starts again.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

impl Scope {
    /// Spawns a task that must run until its handle is dropped. If it panics or returns, the
    /// scope's owner fails.
    ///
    /// The future returns the reason why it cannot continue, or `!` if there is none.
    pub fn spawn_permanent(
        &self,
        task: TaskName,
        future: impl Future<Output: Display> + Send + 'static,
    ) -> OwnedTask<()> {
        let scope = self.clone();
        let future = future
            .map(move |reason| scope.fail(TaskFailure::Ended { task, reason: reason.to_string() }));

        self.spawn_linked(task, Box::pin(future)).owned()
    }

    /// Spawns background work that ends by itself. If it panics, the scope's owner fails.
    pub fn spawn_transient<T: Send + 'static>(
        &self,
        task: TaskName,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        self.spawn_linked(task, Box::pin(future))
    }

    /// Spawns a loop, and calls `start` again if it panics. After too many restarts, the scope's
    /// owner fails.
    ///
    /// This is for libraries that also run without a supervisor, such as the client. A panic at any
    /// point of the loop must leave shared state that the next start can use.
    pub fn spawn_restartable<F>(
        &self,
        task: TaskName,
        mut start: impl FnMut() -> F + Send + 'static,
    ) -> OwnedTask<()>
    where
        F: Future<Output = !> + Send + 'static,
    {
        let scope = self.clone();
        let restarts =
            async move { scope.restart_after_panics(task, &mut || Box::pin(start())).await };

        self.spawn_task(Some(task), Box::pin(restarts)).owned()
    }

    /// Spawns a task that serves one request or connection. A panic is counted, and fails only this
    /// task.
    ///
    /// Only that request may depend on the task. The task must release all its resources when it is
    /// dropped.
    pub fn spawn_request<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Task<T> {
        self.spawn_task(None, Box::pin(future))
    }

    /// Runs `work` on the calling thread, and reports a panic as a failure of the background
    /// `task`.
    ///
    /// # Errors
    /// [`Killed`] if `work` panicked.
    pub fn run_linked<T>(&self, task: TaskName, work: impl FnOnce() -> T) -> Result<T, Killed> {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            // Tests can inject a panic here.
            self.injector().step(task);
            as_task(Some(task), work)
        }));

        outcome.map_err(|payload| self.report_panic(Some(task), &*payload))
    }

    /// Runs a part of one request on the calling thread. A panic is counted, and fails only that
    /// request.
    ///
    /// # Errors
    /// [`Killed`] if `work` panicked.
    pub fn run_request<T>(&self, work: impl FnOnce() -> T) -> Result<T, Killed> {
        catch_unwind(AssertUnwindSafe(work)).map_err(|payload| self.report_panic(None, &*payload))
    }

    /// Spawns a background task. If it panics, the failure is reported through [`Scope::failed`].
    fn spawn_linked<T: Send + 'static>(
        &self,
        task: TaskName,
        future: BoxFuture<'static, T>,
    ) -> Task<T> {
        self.spawn_task(Some(task), Box::pin(self.clone().with_injected_panics(task, future)))
    }

    /// Runs the future from `start`, and restarts it after each panic until the budget is used up.
    async fn restart_after_panics(
        &self,
        task: TaskName,
        start: &mut (dyn FnMut() -> BoxFuture<'static, !> + Send),
    ) {
        let mut budget = RestartBudget::new(Intensity::DEFAULT);

        loop {
            let attempt = self.clone().with_injected_panics(task, start());
            let Err(payload) = AssertUnwindSafe(attempt).catch_unwind().await;
            let failure = TaskFailure::from_panic(task, &*payload);
            if !budget.try_restart(Instant::now()) {
                return self.fail(failure);
            }

            tracing::warn!(%task, reason = %failure, "restarting a failed task");
            self.statistics().lock().add_restart(task, failure);
            sleep(RESTART_PAUSE).await;
        }
    }

    /// Runs `future`, unless [`Scope::inject_panic`] makes it panic.
    async fn with_injected_panics<T>(self, task: TaskName, mut future: BoxFuture<'static, T>) -> T {
        let injector = self.injector();
        let mut next_injection = pin!(injector.armed());

        poll_fn(|cx| {
            // Ask to be woken by the next injection, because the future may wait for a long time.
            while next_injection.as_mut().poll(cx) == Poll::Ready(()) {
                next_injection.set(injector.armed());
            }

            // This panics if an injected panic is due for this task.
            injector.step(task);
            future.as_mut().poll(cx)
        })
        .await
    }
}

#[cfg(test)]
mod tests;
