//! Brings open files up to date with the changes of other machines, in the mount and in the kernel.
//!
//! The kernel asks for attributes that have expired before each read, and drops its pages if they show a change. So a reader is
//! never behind what `stat` has shown. A lock lets the attributes of all open files expire.
//!
//! Mappings and `sendfile` use pages without asking, and the kernel does not say which files are mapped. So the mount checks all
//! open files that were read: at each lock, and once a second.

use super::{OpenFile, Volume};
use crate::inode::Inode;
use crate::limit::{CACHE_TIME, UPDATED_FILES_MAX};
use crate::state::{Lifecycle, Validity};
use dfs_client::{FileTarget, InodeId};
use futures_util::future::join_all;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

impl Volume {
    /// Asks the cluster for the attributes if they are too old. The mount point keeps its attributes if its directory is gone.
    pub async fn update_attributes(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        let is_old = inode.state.lock().needs_refresh(Instant::now());
        if is_old && inode.is_local() {
            self.check_new_name(inode).await;
        } else if is_old {
            let mut validity = self.refresh(inode).await?;
            // Ask again: a commit of this mount has made the reply obsolete, and the commit's result may be older than a lock.
            if validity == Validity::Undecided && inode.state.lock().is_expired() {
                validity = self.refresh(inode).await?;
            }
            if validity == Validity::Gone && inode.id != self.live.root() && !inode.awaits_return() {
                return Err(Errno::STALE);
            }
        }
        self.combine_changes(inode).await
    }

    /// Brings an inode up to date that a lookup has returned.
    pub async fn update_found(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        self.check_new_name(inode).await;
        self.combine_changes(inode).await?;
        self.drop_hidden_pages(inode).await;
        Ok(())
    }

    /// Asks whether another machine has created the name of a new file. Returns true if this is such a file, and its name is
    /// free. Errors are left to its commit.
    pub(super) async fn check_new_name(&self, inode: &Inode) -> bool {
        let path = match inode.state.lock().lifecycle() {
            Lifecycle::New(new) if !new.is_exclusive => new.path.clone(),
            _ => return false,
        };
        let asked = Instant::now();
        let is_taken = self.client.tree().open(FileTarget::Path(path)).await.ok().map(|found| found.entry.is_some());
        inode.state.lock().handle_name_checked(is_taken == Some(true), asked);
        is_taken == Some(false)
    }

    /// Stores a file that both this mount and another client have changed, so that it shows both changes.
    async fn combine_changes(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        let is_behind = || inode.state.lock().needs_combining();
        if is_behind() {
            let lock = self.lock_inode(inode).await;
            if is_behind() {
                // Ignore the error here. The writers of the file get it.
                drop(self.store(inode, lock).await);
            }
            self.refresh(inode).await?;
        }
        Ok(())
    }

    /// Drops the outdated pages that the next attributes would not make the kernel drop.
    ///
    /// In all other cases, dropping pages is harmful: the kernel would ignore the reply that it is waiting for, and miss a new size.
    pub async fn drop_hidden_pages(&self, inode: &Inode) {
        if inode.state.lock().hides_outdated_pages() {
            self.drop_outdated_cache(inode).await;
        }
    }

    /// Makes the kernel drop its cache of a file if the content has changed. This waits for reads and writes of the file, so
    /// the caller must not hold its lock.
    pub async fn drop_outdated_cache(&self, inode: &Inode) {
        let Some(generation) = inode.state.lock().kernel().missed_generation() else { return };
        let Some(kernel) = self.kernel.get().cloned() else { return };

        let number = inode.number();
        let _ = self.world.scope.blocking(move || kernel.drop_content(number)).await;
        inode.state.lock().handle_pages_dropped(generation);
    }

    /// Makes the kernel write the changed pages of a handle's mappings, which it does before it drops them.
    pub(super) async fn flush_mapping(&self, file: &OpenFile) {
        if file.is_writer && !file.is_direct {
            file.inode.state.lock().outdate_pages();
            self.drop_outdated_cache(&file.inode).await;
        }
    }

    /// Lets all other open files show what was stored before the grant of a lock on `locked`. The lock may protect any of them.
    pub(super) async fn expire_open_files(self: &Arc<Self>, locked: &Inode) {
        let mut open = self.shared_open_files();
        let now = Instant::now();
        let mut shown = Vec::new();
        open.retain(|inode| inode.id != locked.id);
        for inode in &open {
            let mut state = inode.state.lock();
            state.handle_lock_granted(now);
            if state.revoke_kernel_attributes(now) {
                shown.push(inode.number());
            }
        }
        if let Some(kernel) = self.kernel.get().filter(|_| !shown.is_empty()).cloned() {
            let drop_attributes = move || shown.into_iter().for_each(|number| kernel.drop_attributes(number));
            let _ = self.world.scope.blocking(drop_attributes).await;
        }
        open.retain(|inode| inode.state.lock().kernel().has_read());
        let unchanged = self.find_unchanged(&open).await.unwrap_or_default();
        open.retain(|inode| {
            let state = inode.state.lock();
            !unchanged.contains(&state.id()) || state.has_outdated_pages()
        });
        for inodes in open.chunks(UPDATED_FILES_MAX) {
            join_all(inodes.iter().map(|inode| self.update_pages(inode))).await;
        }
    }

    /// Keeps mappings and `sendfile` up to date. [`Volume::invalidate_pages`] drops the outdated pages.
    pub(super) async fn watch_read_files(self: Arc<Self>) -> Infallible {
        loop {
            sleep(CACHE_TIME).await;
            let mut read = self.shared_open_files();
            read.retain(|inode| {
                let state = inode.state.lock();
                state.kernel().has_read() && state.file().is_some()
            });
            let Some(unchanged) = self.find_unchanged(&read).await else { continue };
            read.retain(|inode| !unchanged.contains(&inode.cluster_id()));
            let refresh = async |inode: &Arc<Inode>| {
                if matches!(self.refresh(inode).await, Ok(Validity::Gone) | Err(Errno::ACCESS)) {
                    inode.state.lock().give_up_pages();
                }
            };
            for inodes in read.chunks(UPDATED_FILES_MAX) {
                join_all(Vec::from_iter(inodes.iter().map(refresh))).await;
            }
        }
    }

    /// Returns the open files that other machines can change.
    fn shared_open_files(&self) -> Vec<Arc<Inode>> {
        let open: BTreeMap<_, _> =
            self.files.all().iter().map(|file| (file.inode.id, Arc::clone(&file.inode))).collect();
        open.into_values().filter(|inode| inode.is_shared()).collect()
    }

    /// Returns the ids of those stored files that have the same bytes in the cluster, or `None` if the cluster does not say.
    async fn find_unchanged(&self, files: &[Arc<Inode>]) -> Option<BTreeSet<InodeId>> {
        let known = files.iter().filter_map(|inode| Some(inode.state.lock().file()?.info.revision()));
        self.client.sessions().find_unchanged(&Vec::from_iter(known)).await.ok().map(BTreeSet::from_iter)
    }

    async fn update_pages(self: &Arc<Self>, inode: &Arc<Inode>) {
        if self.update_attributes(inode).await.is_err() {
            inode.state.lock().give_up_pages();
        }
        self.drop_outdated_cache(inode).await;
    }
}
