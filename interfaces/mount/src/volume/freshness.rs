//! Brings open files up to date with the changes of other machines, in the mount and in the kernel.
//!
//! Before each read, the kernel refreshes expired attributes, and drops its pages if they show a
//! change. So a read never returns older data than `stat` has shown. Taking a lock expires the
//! attributes of all open files.
//!
//! Mappings and `sendfile` use pages without asking, and the kernel does not say which files are
//! mapped. So the mount checks all open files that were read: at each lock or lock file, after
//! recalls, and once a second. Only files without a read lease need a request for that.

use super::{OpenFile, Volume};
use crate::inode::Inode;
use crate::limit::{CACHE_TIME, UPDATED_FILES_MAX};
use crate::state::{Lifecycle, Validity};
use dfs_client::{InodeId, Right};
use futures_util::future::join_all;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

impl Volume {
    /// Refreshes an inode's attributes if they have expired.
    ///
    /// The mount point keeps its cached attributes even if its directory was removed.
    pub async fn update_attributes(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        let is_old = inode.state.lock().needs_refresh(Instant::now());
        if is_old && inode.is_local() {
            // The cluster does not have this file yet, so only check whether its name is still
            // free.
            self.check_new_name(inode).await;
        } else if is_old {
            let mut validity = self.refresh(inode).await?;

            // Ask again if a concurrent commit by this mount superseded the reply, but left the
            // cache expired, for example because a lock was granted meanwhile.
            if validity == Validity::Undecided && inode.state.lock().is_expired() {
                validity = self.refresh(inode).await?;
            }

            // A missing inode is stale, except for the root, and for a directory that vanished with
            // its last file and may reappear.
            if validity == Validity::Gone
                && inode.id != self.live.root()
                && !inode.is_vanished_directory()
            {
                return Err(Errno::STALE);
            }
        }

        self.combine_changes(inode).await
    }

    /// Brings an inode up to date before a lookup from `began_at` returns it to the kernel.
    pub async fn update_found(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        began_at: Instant,
    ) -> Result<(), Errno> {
        // If another machine has created or changed the same file, commit our changes on top of
        // theirs. Then drop any outdated pages that the kernel would not notice.
        self.check_new_name(inode).await;
        self.combine_changes(inode).await?;
        self.drop_unnoticed_stale_pages(inode).await;

        // If the name is new to the mount, the lookup was not counted as running on this inode.
        // Another reply may then have given the kernel attributes that it would keep.
        if inode.state.lock().has_outdated_attributes_since(began_at) {
            self.expire_attributes(std::slice::from_ref(inode)).await;
        }
        Ok(())
    }

    /// Checks whether another machine has taken a new file's name.
    ///
    /// Returns true only if the file is new and its name is still free. Errors are ignored, because
    /// the commit checks the name again.
    pub(super) async fn check_new_name(&self, inode: &Inode) -> bool {
        let path = match inode.state.lock().lifecycle() {
            Lifecycle::New(new) if !new.is_exclusive => new.path.clone(),
            _ => return false,
        };

        // `is_taken` is `None` if the request failed.
        let asked_at = Instant::now();
        let is_taken = self.leases.open(path).await.ok().map(|reply| reply.entry.is_some());
        inode.state.lock().handle_name_checked(is_taken == Some(true), asked_at);
        is_taken == Some(false)
    }

    /// Commits the pending changes if another client has changed the file too, so that reads see
    /// both.
    async fn combine_changes(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        let is_behind = || inode.state.lock().needs_combining();
        if !is_behind() {
            return Ok(());
        }

        // Check again under the lock, because another task may have committed the changes
        // meanwhile.
        let lock = self.lock_inode(inode).await;
        if is_behind() {
            // Ignore the error here. It is reported to the file's writers.
            drop(self.store(inode, lock).await);
        }

        self.refresh(inode).await?;
        Ok(())
    }

    /// Drops outdated pages if the kernel cannot detect the change from the attributes.
    ///
    /// In all other cases, dropping pages is harmful: the kernel would ignore the reply that it is
    /// waiting for, and miss a new size.
    pub async fn drop_unnoticed_stale_pages(&self, inode: &Inode) {
        if inode.state.lock().has_unnoticed_stale_pages() {
            self.drop_outdated_cache(inode).await;
        }
    }

    /// Makes the kernel drop its cache of a file if the content has changed.
    ///
    /// This waits for the file's reads and writes, so the caller must not hold its write lock.
    pub async fn drop_outdated_cache(&self, inode: &Inode) {
        // Each change of content starts a new generation. Note the current one before blocking, so
        // that a change during the invalidation is not marked as handled.
        let Some(generation) = inode.state.lock().kernel().missed_generation() else { return };
        let Some(kernel) = self.kernel.get().cloned() else { return };

        let number = inode.number();
        let _ = self.world.scope.blocking(move || kernel.drop_content(number)).await;
        inode.state.lock().handle_pages_dropped(generation);
    }

    /// Makes the kernel write back a file's dirty mapped pages, by invalidating them.
    pub(super) async fn flush_mapping(&self, file: &OpenFile) {
        if file.is_writer && !file.is_direct {
            file.inode.state.lock().outdate_pages();
            self.drop_outdated_cache(&file.inode).await;
        }
    }

    /// Brings all other open files up to date after a lock on `locked_file` was granted.
    ///
    /// A program may use that lock to protect any of them.
    pub(super) async fn expire_open_files(self: &Arc<Self>, locked_file: &Inode) {
        self.update_open_files(self.shared_open_files(|file| file.inode.id != locked_file.id))
            .await;
    }

    /// Refreshes the pages of other open files after `inode` got a name that had to be free.
    ///
    /// A program may use that name as a lock. The kernel has locked the directory meanwhile, but
    /// dropping pages waits only for reads and writes, which do not need it.
    pub async fn handle_name_won(self: &Arc<Self>, inode: &Inode) {
        let ids = self.unverified_files.lock().take(self.leases.valid_epoch());
        let ids = ids.unwrap_or_else(|| {
            let handles = self.files.all().into_iter().filter(|file| !file.is_direct);
            handles.map(|file| file.inode.id).collect()
        });

        let mut files: Vec<_> = ids.into_iter().filter_map(|id| self.live.get(id)).collect();
        files.retain(|file| file.is_open());
        // A queued file is answered from memory even if no lease covers it.
        files.retain(|file| {
            !file.is_shared() || self.queue.is_queued(file.id) || !self.confirm_by_lease(file)
        });
        for file in &files {
            self.unverified_files.lock().insert(file.id);
        }

        files.retain(|file| file.is_shared() && file.id != inode.id);
        if !files.is_empty() {
            Box::pin(self.update_open_files(files)).await;
        }
    }

    /// Records that this mount changed a file's names, which can end its lease without a recall.
    pub(super) fn handle_relinked(&self, inode: &Inode) {
        if inode.is_open() {
            self.unverified_files.lock().insert(inode.id);
        }
    }

    /// Expires the attributes of inodes in the mount, and then in the kernel.
    pub(super) async fn expire_attributes(&self, inodes: &[Arc<Inode>]) {
        let now = Instant::now();
        let mut cached_numbers = Vec::new();
        for inode in inodes {
            let mut state = inode.state.lock();
            state.doubt_attributes(now);
            if state.revoke_kernel_attributes(now) {
                cached_numbers.push(inode.number());
            }
        }

        if !cached_numbers.is_empty()
            && let Some(kernel) = self.kernel.get().cloned()
        {
            let drop_attributes = move || {
                for number in cached_numbers {
                    kernel.drop_attributes(number);
                }
            };
            let _ = self.world.scope.blocking(drop_attributes).await;
        }
    }

    /// Makes the next use of these files show all changes from before the leader's last reply.
    async fn update_open_files(self: &Arc<Self>, mut files: Vec<Arc<Inode>>) {
        // That reply has delivered all recalls, so this does not depend on the clock.
        files.retain(|inode| !self.confirm_by_lease(inode));
        self.expire_attributes(&files).await;

        // Mappings never check attributes, so also drop the cached pages of the files that have
        // changed.
        files.retain(|inode| inode.state.lock().kernel().has_read());
        let unchanged_ids = self.find_unchanged(&files).await.unwrap_or_default();
        files.retain(|inode| {
            let state = inode.state.lock();
            !unchanged_ids.contains(&state.id()) || state.has_outdated_pages()
        });

        for inodes in files.chunks(UPDATED_FILES_MAX) {
            join_all(inodes.iter().map(|inode| self.update_pages(inode))).await;
        }
    }

    /// Periodically refreshes open files with cached pages, which `mmap` and `sendfile` never
    /// revalidate.
    ///
    /// [`Volume::invalidate_pages`] then drops their outdated pages.
    pub(super) async fn watch_read_files(self: Arc<Self>) -> Infallible {
        let mut recalls = self.leases.recalls();

        loop {
            let deadline = Instant::now() + CACHE_TIME;
            self.next_round().await;
            let _ = timeout_at(deadline, recalls.changed()).await;

            let mut files = self.shared_open_files(|_| true);
            files.retain(|inode| {
                let state = inode.state.lock();
                state.kernel().has_read() && state.file().is_some()
            });

            let Some(unchanged_ids) = self.find_unchanged(&files).await else { continue };
            files.retain(|inode| !unchanged_ids.contains(&inode.cluster_id()));

            // If a file is gone or access is denied, invalidate its pages, so that the next read
            // reports the error.
            let refresh = async |inode: &Arc<Inode>| {
                let outcome = self.refresh(inode).await;
                let is_unreadable = match outcome {
                    Ok(Validity::Gone) | Err(Errno::ACCESS) => true,
                    Ok(_) => inode.state.lock().check_rights(Right::Read.into()).is_err(),
                    Err(_) => false,
                };
                if is_unreadable {
                    inode.state.lock().distrust_pages();
                }
            };
            for inodes in files.chunks(UPDATED_FILES_MAX) {
                let refreshes: Vec<_> = inodes.iter().map(refresh).collect();
                join_all(refreshes).await;
            }
        }
    }

    /// Returns the files with a selected handle that other machines can change.
    fn shared_open_files(&self, selects: impl Fn(&OpenFile) -> bool) -> Vec<Arc<Inode>> {
        let handles = self.files.all().into_iter().filter(|file| selects(file));
        let inodes: BTreeMap<_, _> =
            handles.map(|file| (file.inode.id, Arc::clone(&file.inode))).collect();
        inodes.into_values().filter(|inode| inode.is_shared()).collect()
    }

    /// Returns the ids of the files whose cached revision is current, or `None` after an error.
    async fn find_unchanged(&self, files: &[Arc<Inode>]) -> Option<BTreeSet<InodeId>> {
        let mut unchanged_ids = BTreeSet::new();
        let mut unleased_revisions = Vec::new();
        for inode in files {
            let Some(revision) = inode.state.lock().file().map(|file| file.info.revision()) else {
                continue;
            };
            match self.leased_file(revision.inode) {
                Some(file) if file.revision() == revision => _ = unchanged_ids.insert(file.inode),
                Some(_) => {}
                None if revision.commit.is_provisional() => {
                    _ = unchanged_ids.insert(revision.inode)
                }
                None => unleased_revisions.push(revision),
            }
        }

        unchanged_ids
            .extend(self.client.sessions().find_unchanged(&unleased_revisions).await.ok()?);
        Some(unchanged_ids)
    }

    /// Refreshes a file, and drops the kernel's pages if it has changed or the refresh fails.
    async fn update_pages(self: &Arc<Self>, inode: &Arc<Inode>) {
        if self.update_attributes(inode).await.is_err() {
            inode.state.lock().distrust_pages();
        }
        self.drop_outdated_cache(inode).await;
    }
}
