//! Additional threads for async tasks.
//!
//! In production, each thread has its own runtime. In a simulation, their tasks run on the same
//! runtime as all others.

use super::scope::Scope;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A thread that runs async tasks. Dropping it ends the thread, and with it the tasks.
#[derive(Debug)]
pub struct TaskThread {
    pub(super) scope: Scope,
    pub(super) runtime: Handle,
    /// Dropping this sender stops the thread. `None` if there is no separate thread.
    pub(super) _running: Option<oneshot::Sender<()>>,
}

impl TaskThread {
    /// Returns a `TaskThread` that runs its tasks in `scope` on the current thread.
    #[must_use]
    pub fn current(scope: &Scope) -> TaskThread {
        TaskThread { scope: scope.clone(), runtime: Handle::current(), _running: None }
    }

    /// Returns the scope whose tasks run on this thread.
    #[must_use]
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Calls `start` on the calling thread, but in the context of this thread's runtime.
    ///
    /// The sockets that `start` opens belong to this `TaskThread`. It gets [`TaskThread::scope`].
    pub fn enter<T>(&self, start: impl FnOnce(&Scope) -> T) -> T {
        let _runtime_guard = self.runtime.enter();
        start(&self.scope)
    }
}
