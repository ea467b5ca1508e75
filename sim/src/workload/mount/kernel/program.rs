//! Concurrent processes that share one mount's kernel and can lock files.
//!
//! Deliberately absent: `fork` with open files. A lock therefore always belongs to the process that
//! took it.

use super::{Kernel, Lookup, Preemption};
use crate::check::verdict::AnyError;
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT};
use crate::workload::mount::call::{Call, Descriptor, Reply};
use crate::workload::mount::interface::mount;
use dfs_client::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileOwner, Lock, LockKind, LockMode};
use dfs_mount::{
    AttributeRequest, Attributes, Caller, Errno, FileSystem, KernelCache, LockRequest,
};
use std::cell::Cell;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A process on a machine with a mount. The mount is killed when its last program is dropped.
pub struct Program<'w> {
    machine: CheckedUser<'w>,
    kernel: Kernel,
    /// The highest process id on this mount.
    last_process: Rc<Cell<u32>>,
}

/// A call of flock(2) or fcntl_locking(2).
#[derive(Clone, Debug)]
pub struct LockCall {
    kind: LockKind,
    /// `None` releases the lock.
    mode: Option<LockMode>,
    range: Range<u64>,
    /// True if the call blocks while another process holds a conflicting lock.
    waits: bool,
    /// The time after which a signal interrupts the call.
    alarm: Option<Duration>,
}

impl LockCall {
    /// An exclusive `flock` that does not wait.
    pub const FLOCK: LockCall =
        LockCall { kind: LockKind::Flock, ..LockCall::record(Lock::WHOLE_FILE) };

    /// Returns an exclusive record lock that does not wait.
    pub const fn record(range: Range<u64>) -> LockCall {
        LockCall {
            kind: LockKind::Record,
            mode: Some(LockMode::Exclusive),
            range,
            waits: false,
            alarm: None,
        }
    }

    /// Returns the blocking variant of this call, which fails with `EINTR` after `alarm`.
    pub fn waiting(&self, alarm: Duration) -> LockCall {
        LockCall { waits: true, alarm: Some(alarm), ..self.clone() }
    }

    /// Returns the call that takes a shared lock instead.
    pub fn shared(&self) -> LockCall {
        LockCall { mode: Some(LockMode::Shared), ..self.clone() }
    }

    /// Returns the call that releases this lock.
    pub fn unlock(&self) -> LockCall {
        LockCall { mode: None, ..self.clone() }
    }
}

impl<'w> Program<'w> {
    /// Creates the directory `root`, and mounts it on the first two users' machines.
    ///
    /// Returns one program per mount.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn mount_twice(
        users: &[CheckedUser<'w>],
        root: &str,
    ) -> Result<[Program<'w>; 2], AnyError> {
        let root = FileName::new(root)?;
        users[1]
            .user
            .client()
            .tree()
            .make_directory(root.clone(), FileAttributes::from(FileTime(0)))
            .await?;

        Ok([Program::mount(users[0], &root).await?, Program::mount(users[1], &root).await?])
    }

    /// Mounts the existing directory `root`, and returns the first program on that mount.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn mount(machine: CheckedUser<'w>, root: &FileName) -> Result<Program<'w>, AnyError> {
        Ok(Program::first_on(machine, mount(machine.user, root).await?))
    }

    /// Returns the first program on a new mount.
    pub fn first_on(machine: CheckedUser<'w>, kernel: Kernel) -> Program<'w> {
        // `spawn` gives the program its process id.
        Program { machine, kernel, last_process: Rc::default() }.spawn()
    }

    /// Starts another process on the same mount. It has one thread, and no open files.
    pub fn spawn(&self) -> Program<'w> {
        self.last_process.update(|last| last + 1);
        let process = self.last_process.get();

        let caller = Caller { process, thread: process, ..Caller::default() };
        let kernel = Kernel::for_caller(self.files(), Arc::clone(&self.kernel.caches), caller);
        Program { machine: self.machine, kernel, last_process: Rc::clone(&self.last_process) }
    }

    /// Starts a process outside the mount's PID namespace, whose ids the mount does not learn.
    pub fn spawn_in_container(&self) -> Program<'w> {
        let mut program = self.spawn();
        program.kernel.files = self.kernel.files.called_by(Caller::default());
        program
    }

    /// Sets the pause in this process's next calls, in place of one that was never reached.
    pub fn set_preemption(&self, preemption: Option<Preemption>) {
        *self.kernel.preemption.lock() = preemption;
    }

    /// Starts a process of a local user. A mount that writes back has one queue for each user.
    pub fn spawn_as(&self, user: u32) -> Program<'w> {
        let mut program = self.spawn();
        let process = program.kernel.process;
        let caller = Caller { process, thread: process, user, group: user, ..Caller::default() };

        program.kernel.files = self.kernel.files.called_by(caller);
        program.set_user(user);
        program
    }

    /// Sets the user who owns the files that this process creates.
    pub fn set_user(&mut self, user: u32) {
        self.kernel.creator = FileOwner { user, group: user };
    }

    pub fn files(&self) -> &FileSystem {
        self.kernel.files()
    }

    /// Returns the simulated user on whose machine the program runs.
    pub fn machine(&self) -> CheckedUser<'w> {
        self.machine
    }

    /// Returns the inode number of an open file.
    pub fn inode(&self, descriptor: Descriptor) -> Result<u64, Errno> {
        self.kernel.file(&descriptor).map(|file| file.inode.0)
    }

    /// Executes a system call. It fails with `ETIMEDOUT` if it hangs.
    pub async fn call(&mut self, call: Call) -> Result<Reply, Errno> {
        let machine = self.machine;
        let process = self.kernel.process;

        let execute = async {
            let result = match &call {
                Call::Read(descriptor, _) | Call::Write(descriptor, ..) => {
                    self.use_pages(*descriptor, &call).await
                }
                _ => self.kernel.execute(&call).await,
            };

            // Release closed handles now instead of at the next call, because the release unlocks
            // an `flock`.
            for handle in std::mem::take(&mut self.kernel.closed) {
                self.kernel.files.release(handle).await?;
            }
            result
        };

        run(machine, process, &call, execute).await
    }

    /// Takes or releases a lock.
    pub async fn lock(&self, descriptor: Descriptor, call: &LockCall) -> Result<Reply, Errno> {
        let handle = self.kernel.file(&descriptor)?.opened.handle;
        let process = self.kernel.process;
        let LockCall { kind, mode, range, waits, alarm } = call.clone();
        // An `flock` belongs to the open file, and a record lock to the process.
        let owner = if kind == LockKind::Flock { handle.0 } else { process.into() };

        let execute = async {
            let request =
                self.kernel.files.lock(handle, LockRequest { kind, owner, mode, range, waits });
            // The timeout simulates a signal that interrupts the call.
            let result = timeout(alarm.unwrap_or(Duration::MAX), request).await;
            result.unwrap_or(Err(Errno::INTR)).map(|()| Reply::Done)
        };
        run(self.machine, process, format!("Lock({descriptor}, {call:?})"), execute).await
    }

    /// Returns a lock that would keep this process from taking a record lock: `F_GETLK`.
    pub async fn find_conflict(
        &self,
        descriptor: Descriptor,
        call: &LockCall,
    ) -> Result<Option<Lock>, Errno> {
        let handle = self.kernel.file(&descriptor)?.opened.handle;
        let process = self.kernel.process;
        let LockCall { kind, mode, range, waits, .. } = call.clone();

        let request = LockRequest { kind, owner: process.into(), mode, range, waits };
        let execute = self.kernel.files.find_conflict(handle, request);
        run(self.machine, process, format!("FindConflict({descriptor}, {call:?})"), execute).await
    }

    /// Creates a symbolic link under a name that does not exist: symlink(2).
    pub async fn make_symlink(&self, path: &str, target: &str) -> Result<(), Errno> {
        let kernel = &self.kernel;
        let execute = async {
            let (directory, name) = kernel.walk_to_parent(path, Lookup::Cached).await?;
            if kernel.find(directory, &name, Lookup::Fresh).await?.is_some() {
                return Err(Errno::EXIST);
            }

            let entry = kernel
                .files
                .make_link(directory, name.as_ref(), target.into(), kernel.creator)
                .await?;
            kernel.caches().enter(directory, &name, &entry);
            Ok(())
        };
        run(self.machine, kernel.process, format!("Symlink({path:?})"), execute).await
    }

    /// Executes fsync(2) on a directory.
    pub async fn sync_directory(&self, path: &str) -> Result<(), Errno> {
        let execute = async {
            let directory = self.kernel.walk(path, Lookup::Cached).await?;
            self.kernel.files.synchronise_directory(directory).await
        };
        run(self.machine, self.kernel.process, format!("SyncDirectory({path:?})"), execute).await
    }

    /// Changes the attributes of an open file: fchmod(2), fchown(2) or futimens(3).
    pub async fn set_attributes(
        &self,
        descriptor: Descriptor,
        request: AttributeRequest,
    ) -> Result<(), Errno> {
        let execute = self.kernel.set_attributes(self.kernel.file(&descriptor)?, request);
        run(
            self.machine,
            self.kernel.process,
            format!("SetAttributes({descriptor}, {request:?})"),
            execute,
        )
        .await
    }

    /// Returns the attributes that the mount has for a path: stat(2).
    pub async fn stat(&self, path: &str) -> Result<Attributes, Errno> {
        let execute = self.kernel.retry(async |lookup| {
            let (directory, name) = self.kernel.walk_to_parent(path, lookup).await?;
            let inode = self.kernel.find(directory, &name, Lookup::Fresh).await?;
            self.kernel.files.attributes(inode.ok_or(Errno::NOENT)?).await
        });
        run(self.machine, self.kernel.process, format!("Stat({path:?})"), execute).await
    }

    /// Returns the size that stat(2) shows for a path, which may come from the kernel's cache.
    pub async fn size_at(&self, path: &str) -> Result<u64, Errno> {
        let execute = self.kernel.retry(async |lookup| self.kernel.size_at(path, lookup).await);
        run(self.machine, self.kernel.process, format!("Stat({path:?})"), execute).await
    }

    /// Like [`Program::size_at`], for the link count.
    pub async fn links_at(&self, path: &str) -> Result<u32, Errno> {
        let execute = self.kernel.retry(async |lookup| self.kernel.links_at(path, lookup).await);
        run(self.machine, self.kernel.process, format!("Stat({path:?})"), execute).await
    }

    /// Returns the attributes that the mount shows for a path: statx(2) with `AT_STATX_FORCE_SYNC`.
    pub async fn attributes_at(&self, path: &str) -> Result<Attributes, Errno> {
        let execute = self.kernel.retry(async |lookup| {
            self.kernel.files.attributes(self.kernel.walk(path, lookup).await?).await
        });
        run(self.machine, self.kernel.process, format!("Stat({path:?})"), execute).await
    }

    /// Drops the cached pages of an open file: posix_fadvise(2).
    pub fn drop_pages(&self, descriptor: Descriptor) {
        if let Ok(file) = self.kernel.file(&descriptor) {
            self.kernel.caches.drop_content(file.inode);
        }
    }

    /// Closes all files, ignoring errors.
    pub async fn close_all(&mut self) {
        while let Some(&descriptor) = self.kernel.open.keys().next() {
            let _ = self.call(Call::Close(descriptor)).await;
        }
    }

    /// Executes a read or write while holding the file's page lock.
    ///
    /// Linux locks the pages during such a call, so any other use or invalidation of them waits
    /// until the call returns.
    async fn use_pages(&mut self, descriptor: Descriptor, call: &Call) -> Result<Reply, Errno> {
        let inode = self.kernel.file(&descriptor)?.inode;
        let page_lock = Arc::clone(&self.kernel.caches().inode(inode).page_lock);
        let _guard = page_lock.lock().await;

        let drops_before = self.kernel.caches().inode(inode).drops;
        let result = self.kernel.execute(call).await;

        // Drop the pages after a failure, as Linux does. Also repeat an invalidation that arrived
        // during the call.
        let must_drop_pages =
            result.is_err() || self.kernel.caches().inode(inode).drops != drops_before;
        if must_drop_pages {
            self.drop_pages(descriptor);
        }

        result
    }
}

/// Executes a call in the machine's simulated process, and traces the result.
async fn run<T: Debug>(
    machine: CheckedUser<'_>,
    process: u32,
    call: impl Display,
    execute: impl Future<Output = Result<T, Errno>>,
) -> Result<T, Errno> {
    // Allow extra time, because one system call can take several client operations.
    let result =
        timeout(4 * OPERATION_TIMEOUT, machine.user.process().run(Box::pin(execute))).await;
    let result = result.unwrap_or(Err(Errno::TIMEDOUT));

    machine.shared.trace.record(
        "program",
        format_args!("user {} process {process}: {call}: {result:?}", machine.number),
    );
    result
}
