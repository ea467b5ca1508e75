//! Scopes: each owns all tasks of one node, and can pause or end them together.
//!
//! Each handle of a scope also has an *owner*, such as an actor. The owner fails when a background
//! task that was spawned through its handle fails. `spawn.rs` describes the kinds of tasks.
//!
//! Inside a task, [`Scope::current`] returns the scope that spawned the task. Libraries that spawn
//! tasks through a static function, such as the Raft library, need this.

use super::failure::{TaskFailure, TaskStatistics};
use super::injection::PanicInjector;
use super::running_time::Suspensions;
use super::thread::TaskThread;
use super::turns::Turns;
use super::worker::{Delivery, Job, Worker, WorkerQueue};
use crate::lock::Mutex;
use dfs_core::types::task::TaskName;
use futures_util::future::BoxFuture;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinHandle};

/// The error of a task or job that ended without a result: its node was killed, or the work
/// panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the work was cancelled before it finished")]
pub struct Killed;

impl From<Killed> for io::Error {
    fn from(killed: Killed) -> io::Error {
        io::Error::other(killed)
    }
}

/// Runs blocking work apart from the async tasks: on threads in production, with simulated delays
/// in simulation.
pub trait Offload: Send + Sync + 'static {
    /// Creates a worker that runs blocking jobs one after another, until `scope` is killed.
    fn worker(&self, scope: &Scope, name: &str) -> Arc<dyn WorkerQueue>;
    /// Runs a blocking job concurrently with other jobs. The job does not run if `scope` was
    /// killed.
    fn blocking(&self, scope: &Scope, job: Job);
    /// Starts a thread for async tasks, whose failures are reported to the owner of `scope`.
    fn thread(&self, scope: &Scope, name: &str) -> io::Result<TaskThread>;
    /// Returns the number of threads that can run at the same time.
    fn cores(&self) -> usize;
}

tokio::task_local! {
    static CURRENT: Scope;
    static CURRENT_TASK: Option<TaskName>;
}

/// Calls `work` with `task` as [`Scope::current_task`].
pub(super) fn as_task<T>(task: Option<TaskName>, work: impl FnOnce() -> T) -> T {
    CURRENT_TASK.sync_scope(task, work)
}

/// Owns all tasks of one node, and can pause or end them together.
///
/// Clones have the same tasks and the same owner.
#[derive(Clone)]
pub struct Scope {
    inner: Arc<Inner>,
    /// The first failure among the owner's background tasks.
    owner: Arc<watch::Sender<Option<TaskFailure>>>,
}

/// The state that all scopes of a process share, across threads.
#[derive(Default)]
struct ProcessState {
    statistics: Mutex<TaskStatistics>,
    injector: PanicInjector,
}

struct Inner {
    name: String,
    offload: Arc<dyn Offload>,
    process: Arc<ProcessState>,
    /// The runtime of a [`TaskThread`]. Other scopes spawn on the caller's runtime.
    runtime: Option<Handle>,
    /// True while the scope is paused.
    ///
    /// It is read without a lock before every poll, but changed only while `tasks` is locked.
    paused: AtomicBool,
    tasks: Mutex<Tasks>,
    suspensions: Arc<Suspensions>,
    /// The lock that keeps tasks from running in parallel. Set only if another thread starts tasks.
    turns: OnceLock<Arc<Turns>>,
}

impl Inner {
    fn new(name: String, offload: Arc<dyn Offload>, process: Arc<ProcessState>) -> Inner {
        Inner {
            name,
            offload,
            process,
            runtime: None,
            paused: AtomicBool::new(false),
            tasks: Mutex::default(),
            suspensions: Arc::default(),
            turns: OnceLock::new(),
        }
    }
}

#[derive(Default)]
struct Tasks {
    killed: bool,
    next_id: u64,
    /// The abort handle of each live task, by task id. `None` while the task is being spawned.
    alive: BTreeMap<u64, Option<AbortHandle>>,
    /// The wakers of tasks that must run again when the scope is resumed, by task id.
    woken: BTreeMap<u64, Waker>,
}

impl Scope {
    /// Creates a scope without tasks. `offload` will run its blocking work.
    pub fn new(name: impl Into<String>, offload: Arc<dyn Offload>) -> Scope {
        let inner = Inner::new(name.into(), offload, Arc::default());
        Scope { inner: Arc::new(inner), owner: Arc::default() }
    }

    /// Creates the scope of another thread. It has its own tasks, and the same owner.
    pub(super) fn for_thread(&self, offload: Arc<dyn Offload>, runtime: Handle) -> Scope {
        let inner = Inner::new(self.inner.name.clone(), offload, self.inner.process.clone());
        Scope {
            inner: Arc::new(Inner { runtime: Some(runtime), ..inner }),
            owner: self.owner.clone(),
        }
    }

    /// Returns a handle to the same scope that reports the failures of its tasks separately.
    ///
    /// The handle's owner, such as an actor, must watch for them with [`Scope::failed`]. Pausing or
    /// killing either handle still affects all tasks.
    #[must_use]
    pub fn with_new_owner(&self) -> Scope {
        Scope { inner: self.inner.clone(), owner: Arc::default() }
    }

    /// Waits until one of the owner's background tasks fails, and returns the first failure.
    pub async fn failed(&self) -> TaskFailure {
        let mut failures = self.owner.subscribe();
        let failure =
            failures.wait_for(Option::is_some).await.ok().and_then(|failure| failure.clone());
        failure.expect("this handle keeps the channel open")
    }

    /// Returns the first failure among the owner's background tasks, if there was one.
    #[must_use]
    pub fn failure(&self) -> Option<TaskFailure> {
        self.owner.borrow().clone()
    }

    /// Returns how many request handlers panicked in this process, and which tasks were restarted.
    #[must_use]
    pub fn task_statistics(&self) -> TaskStatistics {
        self.statistics().lock().clone()
    }

    /// Reports a task's failure to the scope's owner.
    ///
    /// Only the first failure is kept, because later ones are usually its consequences.
    pub(super) fn fail(&self, failure: TaskFailure) {
        self.owner.send_modify(|first| {
            first.get_or_insert(failure);
        });
    }

    /// Reports the panic of the background task `task` to the scope's owner.
    ///
    /// If `task` is `None`, a request panicked, which is only counted.
    pub(super) fn report_panic(
        &self,
        task: Option<TaskName>,
        payload: &(dyn Any + Send),
    ) -> Killed {
        match task {
            Some(task) => self.fail(TaskFailure::from_panic(task, payload)),
            None => self.statistics().lock().request_panics += 1,
        }
        Killed
    }

    pub(super) fn statistics(&self) -> &Mutex<TaskStatistics> {
        &self.inner.process.statistics
    }

    pub(super) fn injector(&self) -> &PanicInjector {
        &self.inner.process.injector
    }

    pub(super) fn suspensions(&self) -> &Arc<Suspensions> {
        &self.inner.suspensions
    }

    /// Returns the lock that keeps this scope's tasks from running on two threads at once.
    pub(super) fn turns(&self) -> &OnceLock<Arc<Turns>> {
        &self.inner.turns
    }

    /// Calls `work` with this scope as [`Scope::current`].
    pub(super) fn as_current<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self.clone(), work)
    }

    /// Returns the name of the node that the scope belongs to, for logs.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Returns the scope that spawned the current task, or `None` if the task was spawned without a
    /// scope.
    #[must_use]
    pub fn current() -> Option<Scope> {
        CURRENT.try_with(Scope::clone).ok()
    }

    /// Returns the background task that the caller is a part of, also in a blocking job.
    ///
    /// Returns `None` in a request. The simulator uses this to measure the cost of each task.
    #[must_use]
    pub fn current_task() -> Option<TaskName> {
        CURRENT_TASK.try_with(|task| *task).ok().flatten()
    }

    /// Runs `future` in the current task. Inside `future`, [`Scope::current`] returns this scope.
    pub async fn enter<F: Future>(&self, future: F) -> F::Output {
        CURRENT.scope(self.clone(), future).await
    }

    /// Spawns a task that is aborted when this scope is killed.
    ///
    /// On a killed scope, the task never runs. `name` is `None` for a task that serves a request.
    #[allow(clippy::disallowed_methods, reason = "the scope is the one place that spawns")]
    pub(super) fn spawn_task<T: Send + 'static>(
        &self,
        name: Option<TaskName>,
        future: BoxFuture<'static, T>,
    ) -> Task<T> {
        let id = {
            let mut tasks = self.inner.tasks.lock();
            let id = tasks.next_id;
            tasks.next_id += 1;
            tasks.alive.insert(id, None);
            id
        };

        // Spawn without the lock. A runtime that shuts down drops the future at once, and that
        // takes the lock too.
        let registration = TaskRegistration { scope: self.clone(), id };
        let future = ScopedFuture { name, future: Some(future), registration };
        let future = CURRENT.scope(self.clone(), CURRENT_TASK.scope(name, future));
        let handle = match &self.inner.runtime {
            Some(runtime) => runtime.spawn(future),
            None => tokio::spawn(future),
        };

        // Store the abort handle, unless the task has already ended. If the scope was killed before
        // the handle was stored, `kill` has missed this task, so abort it here.
        let is_killed = {
            let mut tasks = self.inner.tasks.lock();
            if let Some(abort_handle) = tasks.alive.get_mut(&id) {
                *abort_handle = Some(handle.abort_handle());
            }
            tasks.killed
        };
        if is_killed {
            handle.abort();
        }

        Task(handle)
    }

    /// Creates a worker that runs blocking jobs one after another. If a job panics, the scope's
    /// owner fails.
    #[must_use]
    pub fn worker(&self, task: TaskName) -> Worker {
        Worker::new(self, task, self.inner.offload.worker(self, task.as_str()))
    }

    /// Starts a thread for async tasks. They have the same owner as the tasks of this scope.
    ///
    /// # Errors
    /// The operating system refuses a thread or a file descriptor.
    pub fn thread(&self, name: &str) -> io::Result<TaskThread> {
        self.inner.offload.thread(self, name)
    }

    /// Returns the number of threads that can run at the same time.
    #[must_use]
    pub fn cores(&self) -> usize {
        self.inner.offload.cores()
    }

    /// Runs blocking `work` concurrently with other work, and waits for its result.
    ///
    /// # Errors
    /// [`Killed`] if the node was killed.
    ///
    /// # Panics
    /// If `work` panics. The job is a part of the calling task, so it is supervised in the same
    /// way.
    pub fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Killed>> {
        self.run_blocking(Box::new(work))
    }

    /// Runs `work` on a blocking thread, and passes its result or panic on to the calling task.
    ///
    /// The work is boxed, so that this function is compiled once per result type, not once per
    /// caller.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: Box<dyn FnOnce() -> T + Send>,
    ) -> Result<T, Killed> {
        let (sender, receiver) = oneshot::channel();
        let task = Scope::current_task();

        // A job returns a callback that delivers its result. If the scope is killed, the callback
        // is dropped instead, which closes the channel.
        self.inner.offload.blocking(
            self,
            Box::new(move || {
                let outcome = catch_unwind(AssertUnwindSafe(|| as_task(task, work)));
                let delivery: Delivery = Box::new(move || {
                    let _ = sender.send(outcome);
                });
                delivery
            }),
        );

        let outcome = receiver.await.map_err(|_| Killed)?;
        Ok(outcome.unwrap_or_else(|payload| resume_unwind(payload)))
    }

    /// Ends all tasks of this scope. Tasks spawned later never run, and results of blocking work
    /// are dropped.
    pub fn kill(&self) {
        let abort_handles: Vec<_> = {
            let mut tasks = self.inner.tasks.lock();
            tasks.killed = true;
            tasks.alive.values().flatten().cloned().collect()
        };

        for handle in &abort_handles {
            handle.abort();
        }
    }

    /// Waits until this scope has no tasks left.
    ///
    /// Killed tasks keep their sockets and files open until the runtime drops them.
    pub async fn wait_until_idle(&self) {
        while self.task_count() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// True once [`Scope::kill`] has ended the tasks of this scope.
    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.inner.tasks.lock().killed
    }

    /// Returns the number of tasks of this scope that have not ended.
    #[must_use]
    pub fn task_count(&self) -> usize {
        self.inner.tasks.lock().alive.len()
    }

    /// Pauses all tasks, including tasks spawned later, until [`Scope::resume`].
    ///
    /// Paused tasks can still be killed. Blocking jobs on threads and futures run by
    /// [`Scope::enter`] continue.
    pub fn pause(&self) {
        // Hold the lock, so that the flag cannot change while a task registers its waker.
        let _tasks = self.inner.tasks.lock();
        self.inner.paused.store(true, Ordering::Relaxed);
    }

    /// Resumes all tasks after [`Scope::pause`].
    pub fn resume(&self) {
        let wakers = {
            let mut tasks = self.inner.tasks.lock();
            self.inner.paused.store(false, Ordering::Relaxed);
            std::mem::take(&mut tasks.woken)
        };

        for waker in wakers.into_values() {
            waker.wake();
        }
    }

    /// True between [`Scope::pause`] and [`Scope::resume`].
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.inner.paused.load(Ordering::Relaxed)
    }

    /// Returns true if the scope is paused. The task is then woken when the scope is resumed.
    fn must_wait(&self, task: u64, cx: &Context<'_>) -> bool {
        if !self.is_paused() {
            return false;
        }

        let mut tasks = self.inner.tasks.lock();
        // Check again, because the scope may have been resumed before the lock was taken.
        let is_paused = self.is_paused();
        if is_paused {
            tasks.woken.insert(task, cx.waker().clone());
        }
        is_paused
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scope({})", self.inner.name)
    }
}

/// Removes a task from its scope when dropped, which also covers aborts and panics.
struct TaskRegistration {
    scope: Scope,
    id: u64,
}

impl Drop for TaskRegistration {
    fn drop(&mut self) {
        let waker = {
            let mut tasks = self.scope.inner.tasks.lock();
            tasks.alive.remove(&self.id);
            tasks.woken.remove(&self.id)
        };

        // Drop the waker outside the lock. It may be the last owner of its task, whose destructor
        // takes the lock again.
        drop(waker);
    }
}

/// Wraps a task's future, so that the scope can pause it and learns of its panic.
///
/// The future is dropped before the task is removed from the scope.
struct ScopedFuture<T> {
    name: Option<TaskName>,
    /// `None` only inside the destructor.
    future: Option<BoxFuture<'static, T>>,
    registration: TaskRegistration,
}

impl<T> Future for ScopedFuture<T> {
    type Output = Result<T, Killed>;

    /// Polls the task unless its scope is paused. A panic is reported, and becomes [`Killed`].
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let ScopedFuture { name, future, registration: TaskRegistration { scope, id } } =
            &mut *self;
        // The future is `None` only while this wrapper is being dropped.
        let Some(future) = future else { return Poll::Pending };
        if scope.must_wait(*id, cx) {
            return Poll::Pending;
        }

        // `in_turn` locks out the scope's other tasks. Report a panic inside it, so that none of
        // them runs before the failure is recorded.
        scope.in_turn(|| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
            Ok(poll) => poll.map(Ok),
            Err(payload) => Poll::Ready(Err(scope.report_panic(*name, &*payload))),
        })
    }
}

impl<T> Drop for ScopedFuture<T> {
    fn drop(&mut self) {
        // Run the future's destructors under the lock that excludes the scope's other tasks.
        self.registration.scope.in_turn(|| self.future = None);
    }
}

/// A handle to a running task. Dropping the handle leaves the task running.
#[derive(Debug)]
pub struct Task<T>(JoinHandle<Result<T, Killed>>);

impl<T> Task<T> {
    /// Ends the task at its next `.await`.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// True if the task has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Returns a handle that ends the task when the handle is dropped.
    pub fn owned(self) -> OwnedTask<T> {
        OwnedTask(self)
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, Killed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|joined| joined.unwrap_or(Err(Killed)))
    }
}

/// A handle to a running task. Dropping the handle ends the task.
#[derive(Debug)]
#[must_use = "dropping the handle ends the task"]
pub struct OwnedTask<T>(Task<T>);

impl<T> Future for OwnedTask<T> {
    type Output = Result<T, Killed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
