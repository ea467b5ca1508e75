//! Runs each kernel request in its own task, which sends the reply. Signals can interrupt these
//! tasks.
//!
//! A panic drops the request's reply, and `fuser` sends `EIO` for a dropped reply. Work that
//! precedes the task and could panic runs in [`Scope::run_request`], so that the thread survives.

use super::interrupt::InterruptTable;
use super::polling::RequestPoller;
use super::process::ProcessCache;
use super::reply::Reply;
use super::request_loop::ExitSender;
use super::signal;
use super::startup::Startup;
use crate::{Caller, FileSystem, HandleNumber, LockRequest};
use dfs_transport::world::{Scope, TaskStarter};
use fuser::{ReplyEmpty, Request};
use rustix::io::Errno;
use std::sync::{Arc, Once};

const UNKNOWN_PROCESS: &str = "a program outside this PID namespace is taking locks; if it loses \
                               one, only the descriptor with that lock fails, and its other \
                               changes continue; run the mount in the host's namespace to fence \
                               whole processes";

/// Returns the thread, user and group that made a request. A missing id matches no owner.
pub(super) fn caller_of(request: &Request) -> Caller {
    Caller {
        thread: request.pid(),
        user: request.uid().unwrap_or(u32::MAX),
        group: request.gid().unwrap_or(u32::MAX),
        ..Caller::default()
    }
}

/// What an operation does to a file's set-user-ID and set-group-ID bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetId {
    Clear,
    Keep,
}

/// Dispatches FUSE requests to the [`FileSystem`].
pub struct KernelRequests {
    pub(super) startup: Arc<Startup>,
    pub(super) scope: Scope,
    tasks: TaskStarter,
    pub(super) processes: Arc<ProcessCache>,
    pub(super) interrupts: InterruptTable,
    pub(super) poller: Arc<RequestPoller>,
    /// Ensures that [`UNKNOWN_PROCESS`] is logged only once.
    has_warned: Once,
    _exit: ExitSender,
}

impl KernelRequests {
    pub fn new(startup: Arc<Startup>, scope: &Scope, exit: ExitSender) -> KernelRequests {
        KernelRequests {
            startup,
            scope: scope.clone(),
            tasks: scope.starter(),
            processes: Arc::default(),
            interrupts: InterruptTable::default(),
            poller: Arc::default(),
            has_warned: Once::new(),
            _exit: exit,
        }
    }

    /// Starts a task. Tasks start in the order of the requests.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.start(Box::pin(task));
    }

    /// Replies with some of the mount's own state, which never waits for the cluster.
    pub(super) fn serve_state<T>(
        &self,
        reply: impl Reply<T>,
        read: impl FnOnce(&Startup) -> Result<T, Errno> + Send + 'static,
    ) {
        let startup = Arc::clone(&self.startup);
        self.spawn(async move { reply.send(read(&startup)) });
    }

    /// Runs an operation until it ends or its program is interrupted, and replies.
    pub(super) fn serve<T: Send, F>(
        &self,
        request: &Request,
        reply: impl Reply<T>,
        operation: impl FnOnce(FileSystem) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<T, Errno>> + Send + 'static,
    {
        let caller = caller_of(request);
        self.serve_thread(caller.thread, reply, move |files| operation(files.called_by(caller)));
    }

    /// Looks up the caller's process id, runs an operation on its behalf, and replies.
    ///
    /// Operations that list, create, write or remove need that id. If the lookup panics, the
    /// dropped reply sends `EIO`.
    pub(super) fn serve_with_process<T: Send, F>(
        &self,
        request: &Request,
        set_id: SetId,
        reply: impl Reply<T>,
        operation: impl FnOnce(FileSystem) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<T, Errno>> + Send + 'static,
    {
        let Ok(process) = self.scope.run_request(|| self.processes.process_of(request.pid()))
        else {
            return;
        };
        let caller =
            Caller { process, clears_set_id: set_id == SetId::Clear, ..caller_of(request) };

        self.serve(request, reply, move |files| operation(files.called_by(caller)));
    }

    /// Runs an operation that creates an inode, with the caller's process id and umask, and
    /// replies.
    pub(super) fn serve_creation<T: Send, F>(
        &self,
        request: &Request,
        umask: u32,
        reply: impl Reply<T>,
        operation: impl FnOnce(FileSystem) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<T, Errno>> + Send + 'static,
    {
        self.serve_with_process(request, SetId::Keep, reply, move |files| {
            operation(files.called_by(Caller { umask, ..files.caller() }))
        });
    }

    /// Runs a lock or unlock request, and replies. Any signal interrupts a wait for a lock.
    pub(super) fn serve_lock(
        &self,
        request: &Request,
        handle: HandleNumber,
        lock: LockRequest,
        reply: ReplyEmpty,
    ) {
        // The kernel reports process id 0 for a caller outside the mount's PID namespace.
        if request.pid() == 0 && lock.mode.is_some() {
            self.has_warned.call_once(|| tracing::warn!("{UNKNOWN_PROCESS}"));
        }

        let interrupt = self.interrupts.watch(request.request_id());
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            let waits = lock.waits && lock.mode.is_some();
            tokio::select! {
                biased;
                outcome = files.lock(handle, lock) => outcome,
                () = interrupt.received(), if waits => Err(Errno::INTR),
            }
        });
    }

    /// Runs an operation in its own task after the first contact, and replies with its result.
    ///
    /// A fatal signal for `thread` interrupts it with `EINTR`. Thread 0 is never interrupted.
    pub(super) fn serve_thread<T: Send, F>(
        &self,
        thread: u32,
        reply: impl Reply<T>,
        operation: impl FnOnce(FileSystem) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<T, Errno>> + Send + 'static,
    {
        let startup = Arc::clone(&self.startup);
        let operation = Box::pin(async move {
            let files = startup.wait(thread).await?;
            operation(files.called_by(Caller { thread, ..Caller::default() })).await
        });

        self.spawn(async move {
            let outcome = tokio::select! {
                biased;
                outcome = operation => outcome,
                () = signal::pending(thread), if thread != 0 => Err(Errno::INTR),
            };
            reply.send(outcome);
        });
    }
}
