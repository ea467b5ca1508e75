//! Resolves names and inode numbers to inodes.
//!
//! The first of these answers a lookup: a new file of this mount, the directory's lease, the lease
//! on a subdirectory's name, the thread's recent listing, and the cluster.
//! [`super::thread_table`] explains when a listing answers a lookup, and when the mount refuses one.

use super::Names;
use super::thread_table::ThreadState;
use crate::entry_name::EntryName;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::{Caller, InodeNumber};
use crate::limit::RENAME_LOOKUP_DELAY_MAX;
use crate::state::Validity;
use dfs_client::{InodeId, Right, Rights};
use dfs_core::limit::KERNEL_LEASE_MAX;
use dfs_core::wire::metadata::{FoundEntry, ListEntry, OpenedEntry};
use parking_lot::{MappedMutexGuard, MutexGuard};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use tokio::time::Instant;

impl Names {
    /// Returns the inode with this number, for a request from `caller`.
    ///
    /// Fails with `ESTALE` if the inode is gone, or if the thread found it in an outdated listing.
    /// The kernel then looks up the name again.
    pub async fn inode(&self, number: InodeNumber, caller: Caller) -> Result<Arc<Inode>, Errno> {
        let id = self.live.id(number)?;

        // If a listing answered this thread's lookup, verify the name now.
        let guessed_name = self.thread(caller.thread).take_guess(id);
        if let Some(name) = guessed_name {
            let asked_at = Instant::now();
            let reply = self.find(&name).await?;
            return match self.live.enter_found(&name, &reply, asked_at) {
                Some(inode) if inode.id == id => Ok(inode),
                _ => Err(self.restart_call(caller.thread)),
            };
        }

        self.unverified_inode(number, caller).await
    }

    /// Like [`Names::inode`], but leaves a guessed name for the thread's next request to verify.
    pub async fn unverified_inode(
        &self,
        number: InodeNumber,
        caller: Caller,
    ) -> Result<Arc<Inode>, Errno> {
        if let Some(kernel_lease) = self.thread(caller.thread).kernel_lease.take() {
            self.context.leases.confirm_kernel_lease(kernel_lease);
        }

        self.follow(self.load(self.live.id(number)?).await?, caller).await
    }

    /// Returns the inode with this id, from the cache or else from the cluster.
    pub async fn load(&self, id: InodeId) -> Result<Arc<Inode>, Errno> {
        let cached_inode = self.inodes.lock().get(id);
        if let Some(inode) = cached_inode.or_else(|| self.live.get(id)) {
            return Ok(inode);
        }

        // The mount has evicted the inode, so fetch it again.
        let asked_at = Instant::now();
        let reply = self.request_inode(id).await?;
        let inode = self.live.get_or_create(reply.entry.as_ref().ok_or(Errno::STALE)?, asked_at);
        inode.state.lock().adopt_access(&reply);
        self.inodes.lock().remember(&inode, 1);
        Ok(inode)
    }

    /// Returns `inode`, or its successor if it is an implied directory that was recreated.
    ///
    /// An implied directory disappears with its last file, and returns as a new inode. A program
    /// that stays in it sees an empty directory, and later the new files. Fails with `ESTALE` if
    /// `caller` could gain access in that way.
    pub(super) async fn follow(
        &self,
        inode: Arc<Inode>,
        caller: Caller,
    ) -> Result<Arc<Inode>, Errno> {
        let Some(name) = inode.state.lock().links.implied_name() else { return Ok(inode) };
        if inode.state.lock().may_have_disappeared(Instant::now()) {
            self.refresh(&inode).await?;
        }
        if !inode.is_vanished_directory() {
            return Ok(inode);
        }

        // Look up the directory's name again in its parent, which may have been recreated too.
        let parent = Box::pin(self.follow(self.load(name.directory).await?, caller)).await?;
        if parent.state.lock().links.is_gone() {
            return Ok(inode);
        }

        let name = EntryName::new(parent.id, name.name);
        let asked_at = Instant::now();
        let reply = self.find(&name).await?;
        let Some(successor) = self.live.enter_found(&name, &reply, asked_at) else {
            return Ok(inode);
        };
        if !successor.state.lock().is_directory() {
            return Ok(inode);
        }

        self.admit_successor(&inode, &successor, caller).await?;

        let kernel_references = 0;
        self.inodes.lock().remember(&successor, kernel_references);
        Ok(successor)
    }

    /// Caches an inode, and counts one more kernel reference to it.
    pub(super) fn remember(&self, inode: &Arc<Inode>) {
        self.inodes.lock().remember(inode, 1);
    }

    /// Returns what a thread has asked recently.
    fn thread(&self, thread: u32) -> MappedMutexGuard<'_, ThreadState> {
        MutexGuard::map(self.threads.lock(), |threads| threads.get(thread, Instant::now()))
    }

    /// Returns the error that makes the kernel restart a thread's system call, and records that.
    fn restart_call(&self, thread: u32) -> Errno {
        self.thread(thread).handle_restart(Instant::now());
        Errno::STALE
    }

    /// Returns a guard for a rename, if it is between two directories. Linux runs one at a time.
    pub async fn begin_move(&self, from: InodeNumber, to: InodeNumber) -> Option<impl Send> {
        if from == to { None } else { Some(self.moves.lock().await) }
    }

    /// Records that this mount changed an inode's names.
    pub fn handle_relinked(&self, inode: &Inode) {
        self.threads.lock().handle_relinked(inode.id);
        self.kernel.handle_relinked(inode);
    }

    /// Restarts an `open` once if the kernel may have ignored the size in the reply to its lookup.
    ///
    /// `sendfile` and mappings rely on that size. Whichever reply the kernel takes in the second
    /// attempt was requested after the first. A shared mount gets that second request anyway, when
    /// the kernel checks permissions.
    pub fn check_size_shown(&self, inode: &Inode, flags: i32, thread: u32) -> Result<(), Errno> {
        let can_restart = self.thread(thread).handle_open(inode.id) && thread != 0;
        let reads_content = flags & libc::O_ACCMODE != libc::O_WRONLY && flags & libc::O_TRUNC == 0;

        let needs_restart = self.context.settings.is_personal
            && reads_content
            && inode.state.lock().kernel.is_contended(Instant::now());
        if needs_restart && can_restart { Err(self.restart_call(thread)) } else { Ok(()) }
    }

    /// Discards this thread's guess: a name that it resolved from a cached listing, and that would
    /// otherwise be verified.
    ///
    /// The caller's next request makes the cluster check the inode instead.
    pub fn drop_guess(&self, thread: u32) {
        self.thread(thread).drop_guess();
    }

    /// Drops `lookups` of the kernel's references to an inode.
    pub fn forget(&self, number: InodeNumber, lookups: u64) {
        if let Ok(id) = self.live.id(number) {
            self.inodes.lock().forget(id, lookups);
            self.live.forget_pages(id);
        }
    }

    /// Counts a lookup as running on the inode that last had the name, until the result is dropped.
    pub fn begin_lookup(&self, directory: InodeNumber, name: &OsStr) -> Option<Arc<()>> {
        let name = EntryName::new(self.live.id(directory).ok()?, name);
        let inode = self.live.named(&name)?;
        let mut state = inode.state.lock();

        // The kernel may prefer the reply to a later request, so that must not be older.
        let now = Instant::now();
        if state.kernel.is_contended(now) {
            state.freshness.require_refresh_after(now);
        }
        Some(state.kernel.begin_request())
    }

    /// Looks up a name among the new files, under a lease, in a recent listing, or in the cluster.
    ///
    /// `prefetch` runs beside the request to the cluster, if there is one.
    pub async fn look_up(
        &self,
        parent: &Inode,
        name: &OsStr,
        thread: u32,
        prefetch: impl Future<Output = ()>,
    ) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        if let Some(inode) = self.live.new_file(&name) {
            return Ok(inode);
        }

        let asked_at = Instant::now();
        let is_revalidation = self.is_revalidation(&name, thread);
        let cached_since = self.oldest_name_in_use(thread, asked_at);
        let was_gone = parent.is_vanished_directory();
        let reply =
            if let Some(reply) = self.context.leases.cached_name(parent.id, &name.path()?.name) {
                Ok(reply)
            } else if let Some(inode) =
                self.leased_directory(&name, thread).or_else(|| self.guess(&name, thread))
            {
                return Ok(inode);
            } else {
                let (reply, ()) = tokio::join!(biased; self.find(&name), prefetch);
                reply
            };
        let reply = match reply {
            // An implied directory that disappeared with its last file counts as empty.
            Err(Errno::STALE) if parent.state.lock().handle_missing(asked_at) && was_gone => {
                Err(Errno::NOENT)
            }
            Err(Errno::STALE) => Err(self.restart_call(thread)),
            reply => reply,
        }?;

        // Linux cannot move its entry for a directory to another parent during a rename between
        // directories, and would fail the lookup (`__d_unalias` in `fs/dcache.c`).
        if let Some(ListEntry::Directory(info)) = &reply.entry
            && let Some(directory) = self.live.get(info.inode)
            && directory.state.lock().links.parent() != info.parent
        {
            drop(self.moves.lock().await);
        }

        // The thread may be making a rename that another machine has just made too.
        if let Some((id, old_name)) = self.find_old_name(&name, &reply, thread, cached_since).await
        {
            // The kernel drops its entry for a name whose lookup fails.
            self.live.enter(&name, None, asked_at);
            if is_revalidation {
                self.thread(thread).failed_revalidation = Some(name);
                return Err(Errno::STALE);
            }

            if let Some(inode) = self.live.get(id) {
                inode.state.lock().kernel.forget_cached_name(&old_name);
            }
            return Err(self.restart_call(thread));
        }

        // The reply's rights are also the parent's, unless the entry is a directory, which can have
        // its own grants.
        if !matches!(reply.entry, Some(ListEntry::Directory(_))) {
            parent.state.lock().adopt_access(&reply);
        }
        let Some(inode) = self.live.enter_found(&name, &reply, asked_at) else {
            if is_revalidation {
                self.thread(thread).failed_revalidation = Some(name);
            }
            return Err(Errno::NOENT);
        };

        // Unknown threads cannot be told apart, so treat their names as ones that need no lookup.
        if thread == 0 {
            inode.state.lock().kernel.handle_kernel_lease(name, Instant::now());
        }
        Ok(inode)
    }

    /// Answers a lookup under the lease on a directory's name, while its attributes are fresh.
    fn leased_directory(&self, name: &EntryName, thread: u32) -> Option<Arc<Inode>> {
        let id = self.context.leases.subdirectory(name.directory, &name.path().ok()?.name)?;
        let inode = self.live.named(name).filter(|inode| inode.id == id)?;

        // A directory that may have had another name needs the checks of a full lookup.
        let previous_name = self.thread(thread).handle_lookup(name, Some(id));
        let state = inode.state.lock();
        let is_moved = previous_name.is_some() || state.kernel.cached_name(None) != Some(name);
        (!is_moved && !state.needs_refresh(Instant::now())).then(|| Arc::clone(&inode))
    }

    /// Returns true if a lookup probably revalidates one of the kernel's entries.
    ///
    /// Other threads can still find an entry after its revalidation has failed. Only the second
    /// lookup shows that it is gone.
    fn is_revalidation(&self, name: &EntryName, thread: u32) -> bool {
        // The lookups of other unknown threads can come in between.
        let failed_name =
            self.thread(thread).failed_revalidation.take_if(|other| thread != 0 || other == name);
        if failed_name.as_ref() == Some(name) {
            self.live.forget_former_name(name);
            return false;
        }
        self.live.is_known_to_kernel(name)
    }

    /// Returns the time after which a cached name must expire for a thread's call to be using it.
    ///
    /// Returns `None` if the call may be using any name.
    fn oldest_name_in_use(&self, thread: u32, now: Instant) -> Option<Instant> {
        // A lapsed lease suggests that the mount was stopped, with this request already waiting.
        let is_lapsed =
            self.context.settings.uses_leases && self.context.leases.valid_epoch().is_none();
        let oldest = now.checked_sub(RENAME_LOOKUP_DELAY_MAX).filter(|_| !is_lapsed);

        // A restarted call uses no cached names, and would report a second refusal to its program.
        let restarted_at = self.thread(thread).restarted_at().filter(|_| thread != 0);
        oldest.max(restarted_at.map(|time| time + KERNEL_LEASE_MAX))
    }

    /// Records a lookup. Returns its inode and a name that it has lost, if the call may be using that.
    ///
    /// That name is from the thread's previous lookup, or was in the kernel's cache after
    /// `cached_since`.
    async fn find_old_name(
        &self,
        name: &EntryName,
        reply: &FoundEntry,
        thread: u32,
        cached_since: Option<Instant>,
    ) -> Option<(InodeId, EntryName)> {
        let id = reply.entry.as_ref().map(|entry| self.live.id_of(entry));
        let previous_name = self.thread(thread).handle_lookup(name, id);
        let id = id.filter(|id| !id.is_in_snapshots())?;

        let cached_name =
            || self.live.get(id)?.state.lock().kernel.cached_name(cached_since).cloned();
        let old_name = previous_name.or_else(cached_name).filter(|old_name| old_name != name)?;

        // Only the cluster knows whether a file with hard links has both names.
        if matches!(&reply.entry, Some(ListEntry::File(file)) if file.links > 1) {
            let entry = Box::pin(self.find(&old_name)).await.ok().and_then(|reply| reply.entry);
            return entry.is_none_or(|entry| entry.inode() != id).then_some((id, old_name));
        }
        Some((id, old_name))
    }

    /// Checks that the mount's user has these rights on an inode.
    ///
    /// Fails with `EACCES`, or with `EROFS` in a read-only mirror. The cluster checks each request
    /// too, but it sees buffered writes only after their calls have returned.
    pub async fn require(&self, inode: &Inode, rights: Rights) -> Result<(), Errno> {
        if rights.has(Right::Write) {
            inode.check_mutable()?;
        }
        if inode.state.lock().check_rights(rights).is_ok() {
            return Ok(());
        }

        // Refresh the rights before failing, because there may be a new grant.
        if self.refresh(inode).await? == Validity::Gone {
            return Err(Errno::STALE);
        }
        inode.state.lock().check_rights(rights)
    }

    /// Answers a lookup from this thread's recent directory listing, without asking the cluster.
    ///
    /// Records the answer as a guess, which is verified before the thread uses the inode.
    fn guess(&self, name: &EntryName, thread: u32) -> Option<Arc<Inode>> {
        let now = Instant::now();
        let is_unchecked = self.thread(thread).has_guess(name);
        let inode = self.live.guess(name, thread, is_unchecked, now)?;

        self.thread(thread).handle_guess(name, inode.id);
        Some(inode)
    }

    /// Looks up a name in the cluster.
    ///
    /// Also caches a small file's chunk locations from the reply, which saves its first read a
    /// request.
    pub(super) async fn find(&self, name: &EntryName) -> Result<FoundEntry, Errno> {
        let OpenedEntry { entry, rights, is_sealed, is_read_only, locations } =
            self.request_name(name).await?;
        if let Some(ListEntry::File(file)) = &entry {
            self.context.client.cache_locations(&self.context.read_cache, file, locations);
        }

        Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
    }

    /// Fetches an inode's attributes and access rights from the cluster, and updates the cache.
    pub async fn refresh(&self, inode: &Inode) -> Result<Validity, Errno> {
        // An inode in a snapshot needs the mount's synthetic id, which also identifies the
        // snapshot.
        let id = if inode.id.is_in_snapshots() { inode.id } else { inode.cluster_id() };
        let asked_at = Instant::now();

        // Each direct read comes here, so it must not depend on the lease of a busy directory.
        let reply = if inode.state.lock().handles.has_direct_reader() {
            self.context.leases.find_alone(id).await.map_err(errno)?
        } else {
            self.request_inode(id).await?
        };

        let mut state = inode.state.lock();
        state.adopt_access(&reply);
        Ok(state.handle_found(reply.entry.as_ref(), asked_at))
    }
}
