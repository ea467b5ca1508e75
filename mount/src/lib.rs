//! Mounts a cluster as a directory, with FUSE. `docs/MOUNT.md` says what programs can rely on.
//!
//! One thread reads the requests of the kernel (`kernel`), and starts a task for each. The tasks work on the `volume`, which
//! holds the [`Client`]. `dirty` and `state` decide, and use neither the kernel nor the network.
//!
//! Deliberately absent: leases and callbacks. The cluster does not know which files are open.

mod dirty;
mod error;
mod inode;
mod kernel;
mod limit;
mod mount_point;
mod part_source;
mod signal;
mod state;
mod volume;

pub use error::MountError;
pub use mount_point::{MountPoint, MountStatus};

use dfs_client::{Client, FileName, World};
use dfs_transport::world::OwnedTask;
use fuser::{Config, MountOption, Session, SessionACL, SessionUnmounter};
use kernel::KernelRequests;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use volume::Volume;

/// The options of a mount.
#[derive(Clone, Debug)]
pub struct MountSettings {
    /// What `mount` and `df` show as the device.
    pub source: String,
    /// The directory of the cluster to mount; absent for its root.
    pub prefix: Option<FileName>,
    /// If true, all changes fail with `EROFS`.
    pub is_read_only: bool,
    /// If true, other users can use the mount, as far as permissions allow.
    pub allows_others: bool,
    /// If true, locks fail with `ENOLCK`. Otherwise they exclude only programs that use this mount.
    pub refuses_locks: bool,
    /// If true, a file that is created with `O_EXCL` is stored at once. Otherwise, only its `close` fails if another client
    /// has created it too.
    pub has_lock_files: bool,
    /// If true, programs cannot be started from the mount.
    pub refuses_programs: bool,
    /// The directory for written bytes that do not fit in memory.
    pub temporary_directory: PathBuf,
    /// For how long a change is retried while other clients change the same file first.
    pub timeout: Duration,
}

/// A mounted cluster.
pub struct Mount {
    volume: Arc<Volume>,
    unmounter: SessionUnmounter,
    session: OwnedTask<()>,
    _trimming: OwnedTask<()>,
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
            MountOption::DefaultPermissions,
            MountOption::NoAtime,
            MountOption::NoDev,
            MountOption::NoSuid,
            if settings.refuses_programs { MountOption::NoExec } else { MountOption::Exec },
            if settings.is_read_only { MountOption::RO } else { MountOption::RW },
        ];
        if !settings.is_read_only {
            let directory = settings.temporary_directory.canonicalize().map_err(MountError::TemporaryDirectory)?;
            if directory.starts_with(&path) {
                return Err(MountError::HidesTemporaryDirectory);
            }
            tempfile::tempfile_in(directory).map_err(MountError::TemporaryDirectory)?;
        }
        let volume = Volume::new(world, client, settings).await?;
        let mut session =
            Session::new(KernelRequests::new(Arc::clone(&volume)), &path, &config).map_err(MountError::Kernel)?;
        let unmounter = session.unmount_callable();
        volume.notifier.get_or_init(|| session.notifier());
        MountPoint::find(&path).inspect(MountPoint::raise_read_ahead);
        let lane = world.scope.lane("fuse");
        let session = world.scope.spawn(async move {
            if let Ok(Err(error)) = lane.run(|| session.run()).await {
                tracing::error!(%error, "the connection to the kernel failed");
            }
        });
        let trimming = world.scope.spawn(Arc::clone(&volume).trim());
        Ok(Mount { volume, unmounter, session: session.owned(), _trimming: trimming.owned() })
    }

    /// Waits until somebody has unmounted the directory. Must not be called again after it has returned.
    pub async fn unmounted(&mut self) {
        let _ = (&mut self.session).await;
    }

    /// Returns what is not stored yet.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.volume.status()
    }

    /// Unmounts the directory, also if it is in use, and stores what programs have written until now.
    ///
    /// # Errors
    /// Changes of some files could not be stored. The log names them.
    pub async fn stop(self) -> Result<(), MountError> {
        let Mount { volume, mut unmounter, .. } = self;
        if let Ok(Err(error)) = volume.world.scope.blocking(move || unmounter.unmount()).await {
            tracing::warn!(%error, "could not unmount");
        }
        match volume.store_all().await {
            0 => Ok(()),
            files => Err(MountError::NotStored { files }),
        }
    }
}
