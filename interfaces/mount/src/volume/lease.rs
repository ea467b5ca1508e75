//! Applies the read leases of [`Volume::leases`] to open files and to the kernel's caches.
//!
//! The holder acknowledges recalls by itself, and never waits for anything here. Otherwise two
//! mounts could deadlock, because the kernel can block an invalidation behind another request.

use super::Volume;
use crate::inode::Inode;
use crate::limit::{REGAINED_LEASES_MAX, UPDATED_FILES_MAX};
use crate::state::Validity;
use dfs_client::{FileInfo, InodeId, Right};
use dfs_core::wire::metadata::ListEntry;
use futures_util::future::join_all;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns a file's current state, if a lease covers it and the user may read it.
    pub(super) fn leased_file(&self, id: InodeId) -> Option<FileInfo> {
        let reply = self.leases.cached(id).filter(|reply| reply.rights.has(Right::Read))?;
        match reply.entry? {
            ListEntry::File(file) => Some(file),
            ListEntry::Directory(_) => None,
        }
    }

    /// Refreshes a file from its lease. Returns true if it has one, and the kernel is up to date.
    pub(super) fn confirm_by_lease(&self, inode: &Inode) -> bool {
        let asked_at = Instant::now();
        let Some(file) = self.leased_file(inode.cluster_id()) else { return false };

        let mut state = inode.state.lock();
        let validity = state.handle_found(Some(&ListEntry::File(file)), asked_at);
        validity == Validity::Current && state.is_kernel_current()
    }

    /// Asks for leases on some open files that have none, which ends the polling of these files.
    pub(super) async fn regain_leases(&self, mut files: Vec<Arc<Inode>>) {
        if !self.leases.is_active() {
            return;
        }

        files.retain(|inode| {
            !inode.id.is_in_snapshots() && !inode.state.lock().links().is_nameless()
        });
        files.truncate(REGAINED_LEASES_MAX);
        for inodes in files.chunks(UPDATED_FILES_MAX) {
            join_all(inodes.iter().map(|inode| self.leases.find(inode.cluster_id()))).await;
        }
    }

    /// Expires the attributes of directories whose leases are recalled, also in the kernel.
    ///
    /// The kernel keeps a directory's name for a second. Its next permission check now reaches the
    /// mount, and makes it look up the name again if the directory is gone.
    pub(super) async fn expire_recalled_directories(self: Arc<Self>) -> Infallible {
        let mut recalls = self.leases.recalls();

        loop {
            let ids = self.leases.take_recalled();
            let mut inodes: Vec<_> = ids.into_iter().filter_map(|id| self.live.get(id)).collect();
            inodes.retain(|inode| inode.state.lock().is_directory());
            self.expire_attributes(&inodes).await;
            drop(inodes);

            recalls.changed().await.expect("the volume owns the sender");
        }
    }
}
