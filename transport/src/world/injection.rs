//! Makes a background task panic on request, so that tests and the simulator can check its
//! supervision.

use super::scope::Scope;
use crate::lock::Mutex;
use dfs_core::types::task::TaskName;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// The injected panic of one process. At most one is pending at a time.
#[derive(Debug, Default)]
pub(super) struct PanicInjector {
    /// True while `pending` has a value. Tasks read this before each poll, without the lock.
    is_armed: AtomicBool,
    pending: Mutex<Option<PendingPanic>>,
    armed: Notify,
}

#[derive(Debug)]
struct PendingPanic {
    task: TaskName,
    steps_left: u32,
}

impl PanicInjector {
    /// Returns a future that completes at the next injection. A waiting task uses it to be woken.
    pub(super) fn armed(&self) -> Notified<'_> {
        self.armed.notified()
    }

    /// Panics if a test has injected a panic into `task`, and its countdown has reached zero.
    ///
    /// Called before each poll or job of the task. Each call counts down by one.
    pub(super) fn step(&self, task: TaskName) {
        if !self.is_armed.load(Ordering::Relaxed) {
            return;
        }

        let mut pending = self.pending.lock();
        let Some(panic) = pending.as_mut().filter(|panic| panic.task == task) else { return };
        if panic.steps_left > 0 {
            panic.steps_left -= 1;
            return;
        }

        *pending = None;
        self.is_armed.store(false, Ordering::Relaxed);

        // Bypass the panic hook, which would report a bug.
        resume_unwind(Box::new("injected fault"));
    }

    /// Sets or clears the pending panic, and updates the flag that tasks read without the lock.
    fn replace(&self, panic: Option<PendingPanic>) {
        let mut pending = self.pending.lock();
        self.is_armed.store(panic.is_some(), Ordering::Relaxed);
        *pending = panic;
    }
}

impl Scope {
    /// Makes one task with this name panic, anywhere in the process. Replaces an injected panic
    /// that is still pending.
    ///
    /// Tasks with this name first take `steps` more steps. A step is one poll of a task, or one job
    /// of a worker. With zero steps, a waiting task panics at once.
    pub fn inject_panic(&self, task: TaskName, steps: u32) {
        self.injector().replace(Some(PendingPanic { task, steps_left: steps }));
        self.injector().armed.notify_waiters();
    }

    /// Returns true if an injected panic has not happened yet.
    #[must_use]
    pub fn is_panic_pending(&self) -> bool {
        self.injector().is_armed.load(Ordering::Relaxed)
    }

    /// Withdraws an injected panic that has not happened yet.
    pub fn cancel_panic(&self) {
        self.injector().replace(None);
    }
}
