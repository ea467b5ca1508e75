//! Brings open files up to date with the changes of other machines, in the mount and in the kernel.
//!
//! Before each read, the kernel refreshes expired attributes, and drops its pages if they show a
//! change. So a read never returns older data than `stat` has shown. Taking a lock expires the
//! attributes of all open files. Those of a file that is read with `O_DIRECT` need a lease.
//!
//! Mappings and `sendfile` use pages without asking, and the kernel does not say which files are
//! mapped. So the mount checks all open files that were read: at each lock or lock file, after
//! recalls, and once a second. Only files without a read lease need a request for that.
//!
//! The kernel checks nothing before a read through a direct handle, such as that of an appender.
//! The mount refreshes the file in the read itself, and raises the kernel's size in the background.

use super::Reading;
use crate::inode::Inode;
use crate::kernel::OpenFile;
use crate::limit::{CACHE_TIME, REGAINED_LEASES_MAX, UPDATED_FILES_MAX};
use crate::state::{RefreshStep, Validity};
use dfs_client::{InodeId, Right, SubqueueId};
use dfs_core::wire::metadata::ListEntry;
use futures_util::future::join_all;
use libc::{O_ACCMODE, O_DIRECT, O_RDONLY, O_WRONLY};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep, timeout_at};

impl Reading {
    /// Refreshes an inode's attributes if they have expired.
    ///
    /// The mount point keeps its cached attributes even if its directory was removed.
    pub async fn update_attributes(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        let mut replies = Vec::new();
        loop {
            let step = inode.state.lock().shown().next_refresh_step(&replies, Instant::now());
            match step {
                RefreshStep::Fetch if self.is_committing_alone(inode) => break,
                RefreshStep::Fetch => replies.push(self.names.refresh(inode).await?),
                RefreshStep::CheckName => {
                    self.names.check_new_name(inode).await;
                    break;
                }
                RefreshStep::Gone if inode.id != self.names.live.root() => {
                    return Err(Errno::STALE);
                }
                RefreshStep::Gone | RefreshStep::Done => break,
            }
        }

        self.combine_changes(inode).await
    }

    /// Like [`Reading::update_attributes`], but attributes from before `time` count as expired.
    pub async fn update_attributes_since(
        &self,
        inode: &Arc<Inode>,
        time: Option<Instant>,
    ) -> Result<(), Errno> {
        let needs_request =
            || time.is_some_and(|time| inode.state.lock().require_confirmation_since(time));

        let is_asking = needs_request();
        self.update_attributes(inode).await?;

        // A concurrent change by this mount can supersede the reply.
        if is_asking && !inode.is_vanished_directory() && needs_request() {
            self.update_attributes(inode).await?;
        }
        Ok(())
    }

    /// Returns true if a file lacks only the commit of its pending changes, which reads include.
    ///
    /// Direct reads then neither ask the leader nor wait for that commit.
    fn is_committing_alone(&self, inode: &Inode) -> bool {
        let revision = {
            let state = inode.state.lock();
            let is_committing = state.has_changes() && !state.needs_refresh(Instant::now());
            state.file().filter(|_| is_committing).map(|file| file.info.revision())
        };
        revision.is_some_and(|revision| self.context.leases.is_changing_alone(revision))
    }

    /// Brings an inode up to date before a thread's lookup returns it to the kernel.
    pub async fn update_found(&self, inode: &Arc<Inode>, thread: u32) -> Result<(), Errno> {
        // If another machine has created or changed the same file, commit our changes on top of
        // theirs. Then drop any outdated pages that the kernel would not notice.
        self.names.check_new_name(inode).await;
        self.combine_changes(inode).await?;
        self.kernel.drop_unnoticed_stale_pages(inode).await;

        self.kernel.fence_old_replies(inode, thread).await;
        inode.state.lock().kernel_mut().handle_asked(thread, Instant::now());
        Ok(())
    }

    /// Refreshes a file before a read, if the kernel has relied on a lease that no longer covers it.
    pub async fn check_protection(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        if self.kernel.has_lost_protection(inode) {
            Box::pin(self.update_attributes(inode)).await?;
        }
        Ok(())
    }

    /// Stops caching a file's attributes by time, if a handle with these flags reads directly.
    pub async fn handle_flags(&self, inode: &Arc<Inode>, flags: i32) {
        let reads_directly = flags & O_DIRECT != 0 && flags & O_ACCMODE != O_WRONLY;
        if !reads_directly || inode.id.is_in_snapshots() {
            return;
        }

        if inode.state.lock().add_direct_reader() {
            self.kernel.expire_attributes(std::slice::from_ref(inode)).await;
        }
    }

    /// Raises the kernel's size of a file that is being read, before a reply shows that `size`.
    ///
    /// The old last page must be gone first. Dropping it makes the kernel ignore the replies in
    /// flight, as does another thread's older reply. But the kernel never ignores a stored byte,
    /// which must then be the file's last one.
    pub async fn announce_growth(&self, inode: &Arc<Inode>, size: u64) -> Result<(), Errno> {
        if inode.state.lock().outgrown_kernel_size(size).is_none() {
            return Ok(());
        }
        self.raise_kernel_size(inode, size).await
    }

    /// Raises the kernel's size of all open files whose reads do not refresh it.
    pub async fn announce_unchecked_growth(&self) {
        let files = self.kernel.shared_open_files(|file| file.is_direct && file.can_map);
        self.announce_growth_of(&files).await;
    }

    /// Raises the kernel's size of those of `files` whose reads do not refresh it.
    async fn announce_growth_of(&self, files: &[Arc<Inode>]) {
        for inode in files {
            if inode.state.lock().handles().has_unchecked_reader() {
                // An unreadable end fails the read that reaches it.
                let _ = Box::pin(self.announce_growth(inode, inode.size())).await;
            }
        }
    }

    /// Raises the kernel's size of a file to `size`, which must not be zero.
    pub async fn raise_kernel_size(&self, inode: &Arc<Inode>, size: u64) -> Result<(), Errno> {
        // This also writes back that byte if a mapping has changed it.
        self.kernel.drop_cache(inode).await;
        let file = OpenFile::new(inode, O_RDONLY, SubqueueId(0), &self.kernel);
        let last_byte = Box::pin(self.read(&file, (size - 1..size).into())).await;
        if let Ok(&[byte]) = last_byte.as_deref() {
            self.kernel.store_byte(inode, size - 1, byte).await;
        }

        // Fail only once, so that an unreadable end does not block the rest of the file.
        inode.state.lock().handle_kernel_size(size);
        last_byte.map(drop)
    }

    /// Commits the pending changes if another client has changed the file too, so that reads see
    /// both.
    async fn combine_changes(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        let is_behind = || inode.state.lock().plan().needs_combining();
        if !is_behind() {
            return Ok(());
        }

        // Check again under the lock, because another task may have committed the changes
        // meanwhile.
        let lock = self.writing.losses.lock_inode(inode).await;
        if is_behind() {
            // Ignore the error here. It is reported to the file's writers.
            drop(self.writing.write_back.store(inode, lock).await);
        }

        self.names.refresh(inode).await?;
        Ok(())
    }

    /// Brings all other open files up to date after a lock on `locked_file` was granted.
    ///
    /// A program may use that lock to protect any of them.
    pub async fn expire_open_files(&self, locked_file: &Arc<Inode>) {
        self.announce_growth_of(std::slice::from_ref(locked_file)).await;
        self.update_open_files(
            self.kernel.shared_open_files(|file| file.inode.id != locked_file.id),
        )
        .await;
    }

    /// Refreshes the pages of open files after a rename, or after `created` got a free name.
    ///
    /// Only one machine can create a name or move it away, so a program may use either as a lock.
    /// The kernel has locked the directory meanwhile, but dropping pages waits only for reads and
    /// writes, which do not need it.
    pub async fn handle_name_won(&self, created: Option<InodeId>) {
        let ids = self.kernel.take_unverified();
        let mut files: Vec<_> = ids.into_iter().filter_map(|id| self.names.live.get(id)).collect();
        files.retain(|file| file.is_open());
        // A queued file is answered from memory even if no lease covers it.
        files.retain(|file| {
            !file.is_shared()
                || self.context.queue.is_queued(file.id)
                || !self.confirm_by_lease(file)
        });
        for file in &files {
            self.kernel.mark_unverified(file.id);
        }

        files.retain(|file| file.is_shared() && Some(file.id) != created);
        if !files.is_empty() {
            Box::pin(self.update_open_files(files)).await;
        }
    }

    /// Makes the next use of these files show all changes from before the leader's last reply.
    async fn update_open_files(&self, open_files: Vec<Arc<Inode>>) {
        let mut files = open_files.clone();

        // That reply has delivered all recalls, so this does not depend on the clock.
        files.retain(|inode| !self.confirm_by_lease(inode));
        self.kernel.expire_attributes(&files).await;

        // Mappings never check attributes, so also drop the cached pages of the files that have
        // changed.
        files.retain(|inode| inode.state.lock().is_read_unchecked());
        let unchanged_ids = self.find_unchanged(&files).await.unwrap_or_default();
        files.retain(|inode| {
            let state = inode.state.lock();
            !unchanged_ids.contains(&state.id()) || state.kernel().has_outdated_pages()
        });

        for inodes in files.chunks(UPDATED_FILES_MAX) {
            join_all(inodes.iter().map(|inode| self.update_pages(inode))).await;
        }
        self.announce_growth_of(&open_files).await;
    }

    /// Periodically refreshes open files with cached pages, which `mmap` and `sendfile` never
    /// revalidate.
    ///
    /// [`Kernel::start_invalidations`] then drops their outdated pages.
    pub async fn watch_read_files(self: Arc<Self>) -> ! {
        let mut recalls = self.context.leases.recalls();

        loop {
            let deadline = Instant::now() + CACHE_TIME;
            sleep(self.kernel.round_pause()).await;
            let _ = timeout_at(deadline, recalls.changed()).await;
            self.names.expire_after_pause().await;

            let mut files = self.kernel.shared_open_files(|_| true);
            files.retain(|inode| {
                let state = inode.state.lock();
                state.is_read_unchecked() && state.file().is_some()
            });

            let Some(unchanged_ids) = self.find_unchanged(&files).await else { continue };
            files.retain(|inode| !unchanged_ids.contains(&inode.cluster_id()));

            // If a file is gone or access is denied, invalidate its pages, so that the next read
            // reports the error.
            let refresh = async |inode: &Arc<Inode>| {
                let outcome = self.names.refresh(inode).await;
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

    /// Returns the ids of the files whose cached revision is current, or `None` after an error.
    async fn find_unchanged(&self, files: &[Arc<Inode>]) -> Option<BTreeSet<InodeId>> {
        let mut unchanged_ids = BTreeSet::new();
        let mut unleased_revisions = Vec::new();
        for inode in files {
            let Some(revision) = inode.state.lock().file().map(|file| file.info.revision()) else {
                continue;
            };
            match self.context.leased_file(revision.inode) {
                Some(file) if file.revision() == revision => _ = unchanged_ids.insert(file.inode),
                Some(_) => {}
                None if revision.commit.is_provisional() => {
                    _ = unchanged_ids.insert(revision.inode)
                }
                None => unleased_revisions.push(revision),
            }
        }

        unchanged_ids
            .extend(self.context.client.sessions().find_unchanged(&unleased_revisions).await.ok()?);
        Some(unchanged_ids)
    }

    /// Refreshes a file, and drops the kernel's pages if it has changed or the refresh fails.
    async fn update_pages(&self, inode: &Arc<Inode>) {
        if self.update_attributes(inode).await.is_err() {
            inode.state.lock().distrust_pages();
        }
        self.kernel.drop_outdated_cache(inode).await;
    }

    /// Refreshes a file from its lease. Returns true if it has one, and the kernel is up to date.
    fn confirm_by_lease(&self, inode: &Inode) -> bool {
        let asked_at = Instant::now();
        let Some(file) = self.context.leased_file(inode.cluster_id()) else { return false };

        let mut state = inode.state.lock();
        let validity = state.handle_found(Some(&ListEntry::File(file)), asked_at);
        validity == Validity::Current && state.shown().is_kernel_current()
    }

    /// Asks for leases on some open files that have none, which ends the polling of these files.
    pub async fn regain_leases(&self, mut files: Vec<Arc<Inode>>) {
        if !self.context.leases.is_active() {
            return;
        }

        files.retain(|inode| {
            !inode.id.is_in_snapshots() && !inode.state.lock().links().is_nameless()
        });
        files.truncate(REGAINED_LEASES_MAX);
        for inodes in files.chunks(UPDATED_FILES_MAX) {
            join_all(inodes.iter().map(|inode| self.context.leases.find(inode.cluster_id()))).await;
        }
    }
}
