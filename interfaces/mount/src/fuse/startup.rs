//! Holds back the kernel's requests until the mount has made its first contact with the cluster.
//!
//! The directory is mounted before that, so that no program uses the local directory below it. The
//! root's attributes wait too, because the kernel would check permissions against invented ones.

use super::process;
use crate::{FileSystem, MountError, MountSettings};
use dfs_client::mount_point::{MountSource, MountStatus};
use dfs_client::{Client, ErrorKind};
use dfs_transport::world::Worker;
use rustix::io::Errno;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use tokio::sync::watch;
use tokio::time::timeout;

/// The file system of a mount, which exists from the first contact on.
pub struct Startup {
    pub client: Client,
    pub settings: MountSettings,
    /// Reads the command lines of callers.
    pub worker: Worker,
    /// True once the kernel has offered `FUSE_DIRECT_IO_ALLOW_MMAP`, as Linux 6.6 and later do.
    pub can_map_direct_files: AtomicBool,
    files: OnceLock<FileSystem>,
    /// The error for requests, if the cluster refused the last attempt. Each attempt sends a value.
    refusal: watch::Sender<Option<Errno>>,
}

impl Startup {
    pub fn new(client: Client, settings: MountSettings, worker: Worker) -> Startup {
        let refusal = watch::Sender::new(None);
        let can_map_direct_files = false.into();
        Startup { client, settings, worker, can_map_direct_files, files: OnceLock::new(), refusal }
    }

    /// Returns the file system, or `None` before the first contact.
    pub fn files(&self) -> Option<&FileSystem> {
        self.files.get()
    }

    /// Lets all requests continue.
    pub fn handle_contact(&self, files: FileSystem) {
        assert!(self.files.set(files).is_ok(), "a mount connects only once");
        self.refusal.send_replace(None);
    }

    /// Makes requests fail if the cluster has refused the mount, and wait if it is unavailable.
    pub fn handle_failure(&self, error: &MountError) {
        let refusal = match error {
            MountError::Client(error) if error.kind() == ErrorKind::Unavailable => None,
            MountError::Client(error) if error.kind() == ErrorKind::Denied => Some(Errno::ACCESS),
            // `ENOENT` would tell programs that their files are gone.
            _ => Some(Errno::IO),
        };
        self.refusal.send_replace(refusal);
    }

    /// Waits for the first contact on behalf of `thread`. Fails with `EIO` after the timeout.
    pub async fn wait(&self, thread: u32) -> Result<&FileSystem, Errno> {
        if let Some(files) = self.files() {
            return Ok(files);
        }
        if process::is_unmounting_or_remounting(thread, &self.worker).await {
            return Err(Errno::IO);
        }

        let mut refusal = self.refusal.subscribe();
        let answer = refusal.wait_for(|refusal| refusal.is_some() || self.files().is_some());
        let _ = timeout(self.settings.timeout, answer).await;
        self.files().ok_or_else(|| self.refusal.borrow().unwrap_or(Errno::IO))
    }

    /// Returns the mount's status, including the number of files with unstored changes.
    pub fn status(&self) -> MountStatus {
        let idle = || MountStatus { process: std::process::id(), ..MountStatus::default() };
        self.files().map_or_else(idle, FileSystem::status)
    }

    /// Returns the mounted cluster and directory, or `None` while the cluster's id is unknown.
    pub fn source(&self) -> Option<MountSource> {
        let prefix = self.settings.prefix.as_ref().map_or_default(|name| name.prefix());
        Some(MountSource { cluster: self.client.cluster_id()?, prefix })
    }
}
