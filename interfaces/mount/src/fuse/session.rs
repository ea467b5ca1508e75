//! Mounts and unmounts a directory.

use super::process::ProcessCache;
use super::request_loop::{self, ExitReceiver, ExitedLoop};
use super::startup::Startup;
use super::tasks::KernelRequests;
use crate::fuse::mount_point;
use crate::writing::rescue;
use crate::{DelegationMode, FileSystem, InodeNumber, KernelCache, MountError, MountSettings};
use dfs_client::mount_point::{MountPoint, MountStatus};
use dfs_client::{Client, World};
use dfs_core::types::range::FileSpan;
use dfs_core::types::task::TaskName;
use dfs_supervision::supervisor::GaveUp;
use dfs_transport::world::{OwnedTask, Worker};
use fuser::{Config, INodeNo, MountOption, Notifier, Session, SessionACL, SessionUnmounter};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// A mounted cluster.
pub struct Mount {
    world: World,
    startup: Arc<Startup>,
    cache: Arc<FuseCache>,
    processes: Arc<ProcessCache>,
    /// This mount's entry in the kernel's table; absent without `/proc`.
    mount_point: Option<MountPoint>,
    unmounter: SessionUnmounter,
    unmounted: Arc<Notify>,
    _session: OwnedTask<()>,
}

impl Mount {
    /// Mounts the cluster on a directory, replacing a mount whose process has died.
    ///
    /// Programs then wait until [`Mount::connect`] has succeeded.
    ///
    /// Needs a single-threaded Tokio runtime. The mount fails if any task in `world`'s scope fails.
    ///
    /// # Errors
    /// A directory cannot be used, or the kernel refuses.
    pub fn start(
        world: &World,
        client: Client,
        path: &Path,
        mut settings: MountSettings,
    ) -> Result<Mount, MountError> {
        let path = mount_point::prepare(path)?;
        let config = fuse_config(&settings);
        if !settings.is_read_only {
            check_temporary_directory(&settings.temporary_directory, &path)?;
        }

        // Only write-back relies on the rescue directory. Other mounts create it when they need it.
        if let Some(directory) = &mut settings.rescue_directory {
            if settings.delegations == Some(DelegationMode::WriteBack) {
                rescue::prepare_directory(directory, &path).map_err(MountError::RescueDirectory)?;
            } else if rescue::is_hidden(directory, &path) {
                directory.clone_from(&settings.temporary_directory);
            }
        }

        let scope = &world.scope;
        let startup = Arc::new(Startup::new(client, settings, scope.worker(TaskName::Fuse)));
        let (exit_sender, exit) = std::sync::mpsc::channel();
        let requests = KernelRequests::new(Arc::clone(&startup), scope, exit_sender);
        let processes = Arc::clone(&requests.processes);
        let poller = Arc::clone(&requests.poller);

        let mut session = Session::new(requests, &path, &config).map_err(MountError::Kernel)?;
        poller.connect(session.as_fd().try_clone_to_owned().map_err(MountError::Kernel)?);
        let unmounter = session.unmount_callable();

        let cache = Arc::new(FuseCache {
            notifier: session.notifier(),
            is_served: AtomicBool::new(true),
            can_map_direct_files: startup.can_map_direct_files.load(Ordering::Relaxed),
        });
        let mount_point = MountPoint::find(&path);
        if let Some(mount_point) = &mount_point {
            mount_point::raise_read_ahead(mount_point);
        }

        let unmounted = Arc::new(Notify::new());
        let request_loop =
            serve(scope.worker(TaskName::Fuse), session, exit, cache.clone(), unmounted.clone());
        let session = scope.spawn_permanent(TaskName::Fuse, request_loop);
        Ok(Mount {
            world: world.clone(),
            startup,
            cache,
            processes,
            mount_point,
            unmounter,
            unmounted,
            _session: session,
        })
    }

    /// Makes one attempt at the first contact with the cluster. Call it until it succeeds.
    ///
    /// # Errors
    /// The cluster does not respond, and programs keep waiting. Or it refuses, and they get errors.
    pub async fn connect(&self) -> Result<(), MountError> {
        let Startup { client, settings, .. } = &*self.startup;
        let files = FileSystem::start(&self.world, client.clone(), settings.clone())
            .await
            .inspect_err(|error| self.startup.handle_failure(error))?;

        files.connect(self.cache.clone());
        files.connect_processes(self.processes.clone());
        self.startup.handle_contact(files);
        Ok(())
    }

    /// Waits until the directory is unmounted or the mount fails. Call [`Mount::stop`] next.
    pub async fn ended(&self) {
        let failure = async {
            match self.startup.files() {
                Some(files) => _ = files.failed().await,
                None => _ = self.world.scope.failed().await,
            }
        };

        tokio::select! {
            biased;
            () = failure => {}
            () = self.unmounted.notified() => {}
        }
    }

    /// Returns the mount's status, including the number of files with unstored changes.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.world.scope.in_turn(|| self.startup.status())
    }

    /// Returns a future that drops the changes that are not stored yet, once it is awaited.
    ///
    /// It saves their files on the local disk. Keep a running [`Mount::stop`]
    /// alive meanwhile, because it may be saving some of them.
    pub fn abandonment(&self) -> impl Future<Output = ()> + use<> {
        let startup = Arc::clone(&self.startup);
        async move {
            if let Some(files) = startup.files() {
                files.abandon().await;
            }
        }
    }

    /// Unmounts the directory, even if it is in use, and writes back all pending changes.
    ///
    /// A failed mount stays mounted, so that programs get errors and do not write to the local
    /// directory below it. Its process must then exit, which fails all calls that still wait.
    ///
    /// # Errors
    /// The mount has failed, or changes of some files could not be stored. The log names them.
    pub async fn stop(self) -> Result<(), MountError> {
        let Mount { world: World { scope, .. }, startup, mount_point, mut unmounter, .. } = self;

        // A bind mount or an open file keeps this process running after an unmount, so the path may
        // have another mount by now.
        let unmount = move || {
            if mount_point.is_none_or(|mount| mount.is_current()) {
                unmounter.unmount()
            } else {
                Ok(())
            }
        };
        let failure = scope.failure().map(GaveUp::SharedTaskFailed);
        if failure.is_none()
            && !startup.files().is_some_and(FileSystem::has_failed)
            && let Ok(Err(error)) = scope.blocking(unmount).await
        {
            tracing::warn!(%error, "could not unmount");
        }

        match startup.files() {
            Some(files) => files.stop().await,
            None => failure.map_or(Ok(()), |failure| Err(MountError::Failed(failure))),
        }
    }
}

/// Translates the settings to FUSE mount options.
fn fuse_config(settings: &MountSettings) -> Config {
    let mut config = Config::default();
    config.acl = if settings.allows_others { SessionACL::All } else { SessionACL::Owner };

    config.mount_options = vec![
        MountOption::FSName(settings.source.clone()),
        MountOption::Subtype("dfs".to_owned()),
        MountOption::NoAtime,
        MountOption::NoDev,
        MountOption::NoSuid,
        if settings.refuses_programs { MountOption::NoExec } else { MountOption::Exec },
        if settings.is_read_only { MountOption::RO } else { MountOption::RW },
    ];
    if settings.is_synchronous {
        config.mount_options.push(MountOption::Sync);
    }
    // Let the kernel check modes and owners, except in a personal (single-user) mount, where only
    // the cluster checks access.
    if !settings.is_personal {
        config.mount_options.push(MountOption::DefaultPermissions);
    }

    config
}

/// Checks that the temporary directory is writable and outside the mount point.
fn check_temporary_directory(directory: &Path, mount_point: &Path) -> Result<(), MountError> {
    let directory = directory.canonicalize().map_err(MountError::TemporaryDirectory)?;
    if directory.starts_with(mount_point) {
        return Err(MountError::HidesTemporaryDirectory);
    }

    tempfile::tempfile_in(directory).map_err(MountError::TemporaryDirectory)?;
    Ok(())
}

/// Serves the kernel's requests on `worker`. Returns only if that fails, with the reason.
async fn serve(
    worker: Worker,
    session: Session<KernelRequests>,
    exit: ExitReceiver,
    cache: Arc<FuseCache>,
    unmounted: Arc<Notify>,
) -> String {
    let run = move || {
        let exited_loop = request_loop::run(session, &exit);
        // Stop invalidating the kernel's cache, which could hang now that no requests are served.
        cache.is_served.store(false, Ordering::Relaxed);
        exited_loop.and_then(ExitedLoop::outcome)
    };

    if let Err(error) = worker.run(run).await.unwrap_or_else(|killed| Err(killed.into())) {
        return format!("cannot read the kernel's requests: {error}");
    }

    // The directory was unmounted. Never return, because that would count as a failure.
    unmounted.notify_one();
    std::future::pending().await
}

/// The kernel's cache of one mount.
struct FuseCache {
    notifier: Notifier,
    /// False once the request loop has exited. An invalidation could then hang for ever.
    is_served: AtomicBool,
    can_map_direct_files: bool,
}

impl FuseCache {
    /// Drops an inode's cached attributes, and its pages in a range.
    ///
    /// A negative `offset` keeps all pages. A `length` of zero means up to the end of the file.
    fn invalidate(&self, inode: InodeNumber, offset: i64, length: i64) {
        if self.is_served.load(Ordering::Relaxed) {
            // Ignore the error: the call fails if the kernel has nothing cached.
            let _ = self.notifier.inval_inode(INodeNo(inode.0), offset, length);
        }
    }
}

impl KernelCache for FuseCache {
    fn can_map_direct_files(&self) -> bool {
        self.can_map_direct_files
    }

    fn drop_attributes(&self, inode: InodeNumber) {
        // A negative offset keeps the cached pages.
        self.invalidate(inode, -1, 0);
    }

    fn drop_content(&self, inode: InodeNumber) {
        // A length of zero means the whole file.
        self.invalidate(inode, 0, 0);
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        self.invalidate(inode, span.offset.cast_signed(), span.length.cast_signed());
    }

    fn store_byte(&self, inode: InodeNumber, offset: u64, byte: u8) {
        if self.is_served.load(Ordering::Relaxed) {
            let _ = self.notifier.store(INodeNo(inode.0), offset, &[byte]);
        }
    }
}
