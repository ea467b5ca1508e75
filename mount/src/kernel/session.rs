//! Mounts and unmounts a directory.

use super::tasks::KernelRequests;
use crate::mount_point::{self, MountPoint, MountStatus};
use crate::{FileSystem, InodeNumber, KernelCache, MountError, MountSettings};
use dfs_client::{Client, World};
use dfs_core::range::FileSpan;
use dfs_core::task::TaskName;
use dfs_transport::world::{OwnedTask, Scope, Worker};
use fuser::{Config, INodeNo, MountOption, Notifier, Session, SessionACL, SessionUnmounter};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// A mounted cluster.
pub struct Mount {
    files: FileSystem,
    scope: Scope,
    unmounter: SessionUnmounter,
    unmounted: Arc<Notify>,
    _session: OwnedTask<()>,
}

impl Mount {
    /// Mounts the cluster on a directory. First removes a mount there whose process has died. Needs a Tokio runtime with one
    /// thread. See [`FileSystem::start`] for the scope of `world`.
    ///
    /// # Errors
    /// The cluster does not respond, a directory cannot be used, or the kernel refuses.
    pub async fn start(
        world: &World,
        client: Client,
        path: &Path,
        settings: MountSettings,
    ) -> Result<Mount, MountError> {
        let path = mount_point::prepare(path)?;
        let mut config = Config::default();
        config.acl = if settings.allows_others { SessionACL::All } else { SessionACL::Owner };
        config.mount_options = vec![
            MountOption::FSName(settings.source.clone()),
            // `MountOption::Subtype` has no effect for root.
            MountOption::CUSTOM("subtype=dfs".to_owned()),
            MountOption::NoAtime,
            MountOption::NoDev,
            MountOption::NoSuid,
            if settings.refuses_programs { MountOption::NoExec } else { MountOption::Exec },
            if settings.is_read_only { MountOption::RO } else { MountOption::RW },
        ];
        config.mount_options.extend((!settings.is_personal).then_some(MountOption::DefaultPermissions));
        if !settings.is_read_only {
            let directory = settings.temporary_directory.canonicalize().map_err(MountError::TemporaryDirectory)?;
            if directory.starts_with(&path) {
                return Err(MountError::HidesTemporaryDirectory);
            }
            tempfile::tempfile_in(directory).map_err(MountError::TemporaryDirectory)?;
        }
        let scope = world.scope.clone();
        let files = FileSystem::start(world, client, settings).await?;
        let requests = KernelRequests::new(files.clone(), &scope);
        let poller = Arc::clone(&requests.poller);
        let mut session = Session::new(requests, &path, &config).map_err(MountError::Kernel)?;
        poller.connect(session.as_fd().try_clone_to_owned().map_err(MountError::Kernel)?);
        let unmounter = session.unmount_callable();
        let cache = Arc::new(FuseCache { notifier: session.notifier(), is_served: AtomicBool::new(true) });
        files.connect(cache.clone());
        MountPoint::find(&path).inspect(MountPoint::raise_read_ahead);

        let unmounted = Arc::new(Notify::new());
        let serving = serve(scope.worker(TaskName::Fuse), session, cache, unmounted.clone());
        let session = scope.spawn_permanent(TaskName::Fuse, serving);
        Ok(Mount { files, scope, unmounter, unmounted, _session: session })
    }

    /// Waits until somebody has unmounted the directory, or the mount has failed. [`Mount::stop`] must follow.
    pub async fn ended(&self) {
        tokio::select! {
            biased;
            _ = self.files.failed() => {}
            () = self.unmounted.notified() => {}
        }
    }

    /// Returns what is not stored yet.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.scope.in_turn(|| self.files.status())
    }

    /// Unmounts the directory, also if it is in use, and stores what programs have written until now.
    ///
    /// A failed mount stays mounted, so that programs get errors and do not write to the local directory below it. Its
    /// process must then exit, which fails all calls that still wait.
    ///
    /// # Errors
    /// The mount has failed, or changes of some files could not be stored. The log names them.
    pub async fn stop(self) -> Result<(), MountError> {
        let Mount { files, scope, mut unmounter, .. } = self;
        if !files.has_failed()
            && let Ok(Err(error)) = scope.blocking(move || unmounter.unmount()).await
        {
            tracing::warn!(%error, "could not unmount");
        }

        files.stop().await
    }
}

/// Serves the kernel's requests on `worker`. Returns only if that fails, with the reason.
async fn serve(
    worker: Worker,
    session: Session<KernelRequests>,
    cache: Arc<FuseCache>,
    unmounted: Arc<Notify>,
) -> String {
    let run = move || {
        let outcome = session.run();
        cache.is_served.store(false, Ordering::Relaxed);
        outcome
    };
    if let Err(error) = worker.run(run).await.unwrap_or_else(|killed| Err(killed.into())) {
        return format!("cannot read the kernel's requests: {error}");
    }

    unmounted.notify_one();
    std::future::pending().await
}

/// The kernel's cache of one mount.
struct FuseCache {
    notifier: Notifier,
    /// False once no thread reads requests. An invalidation could then wait for one of them for ever.
    is_served: AtomicBool,
}

impl FuseCache {
    fn invalidate(&self, inode: InodeNumber, offset: i64, length: i64) {
        if self.is_served.load(Ordering::Relaxed) {
            // The call fails if the kernel has nothing cached, which is as good.
            let _ = self.notifier.inval_inode(INodeNo(inode.0), offset, length);
        }
    }
}

impl KernelCache for FuseCache {
    fn drop_attributes(&self, inode: InodeNumber) {
        self.invalidate(inode, -1, 0);
    }

    fn drop_content(&self, inode: InodeNumber) {
        self.invalidate(inode, 0, 0);
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        self.invalidate(inode, span.offset.cast_signed(), span.length.cast_signed());
    }
}
