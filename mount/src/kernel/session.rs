//! Mounts and unmounts a directory.

use super::tasks::KernelRequests;
use crate::mount_point::{self, MountPoint, MountStatus};
use crate::{FileSystem, InodeNumber, KernelCache, MountError, MountSettings};
use dfs_client::{Client, World};
use dfs_core::range::FileSpan;
use dfs_transport::world::{OwnedTask, Scope};
use fuser::{Config, INodeNo, MountOption, Notifier, Session, SessionACL, SessionUnmounter};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

/// A mounted cluster.
pub struct Mount {
    files: FileSystem,
    scope: Scope,
    unmounter: SessionUnmounter,
    session: OwnedTask<()>,
}

impl Mount {
    /// Mounts the cluster on a directory. First removes a mount there whose process has died. Needs a Tokio runtime with one
    /// thread.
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
        files.connect(Arc::new(session.notifier()));
        MountPoint::find(&path).inspect(MountPoint::raise_read_ahead);
        let lane = world.scope.lane("fuse");
        let session = world.scope.spawn(async move {
            if let Ok(Err(error)) = lane.run(|| session.run()).await {
                tracing::error!(%error, "the connection to the kernel failed");
            }
        });
        Ok(Mount { files, scope, unmounter, session: session.owned() })
    }

    /// Waits until somebody has unmounted the directory. Must not be called again after it has returned.
    pub async fn unmounted(&mut self) {
        let _ = (&mut self.session).await;
    }

    /// Returns what is not stored yet.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.scope.in_turn(|| self.files.status())
    }

    /// Unmounts the directory, also if it is in use, and stores what programs have written until now.
    ///
    /// # Errors
    /// Changes of some files could not be stored. The log names them.
    pub async fn stop(self) -> Result<(), MountError> {
        let Mount { files, scope, mut unmounter, .. } = self;
        if let Ok(Err(error)) = scope.blocking(move || unmounter.unmount()).await {
            tracing::warn!(%error, "could not unmount");
        }
        let (stored, pending) = (files.clone(), scope.in_turn(|| files.status()).unstored_files);
        match scope.spawn(async move { stored.store_all().await }).owned().await.unwrap_or(pending) {
            0 => Ok(()),
            files => Err(MountError::NotStored { files }),
        }
    }
}

/// The calls fail if the kernel has nothing cached, which is as good.
impl KernelCache for Notifier {
    fn drop_attributes(&self, inode: InodeNumber) {
        let _ = self.inval_inode(INodeNo(inode.0), -1, 0);
    }

    fn drop_content(&self, inode: InodeNumber) {
        let _ = self.inval_inode(INodeNo(inode.0), 0, 0);
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        let _ = self.inval_inode(INodeNo(inode.0), span.offset.cast_signed(), span.length.cast_signed());
    }
}
