//! Resolves names and inode numbers to inodes.
//!
//! The first of these answers a lookup: a new file of this mount, the directory's lease, the lease
//! on a subdirectory's name, a recent reply about a snapshot, and the cluster.
//! [`super::thread_table`] explains when the mount refuses a lookup.

use super::Names;
use super::thread_table::ThreadState;
use crate::entry_name::EntryName;
use crate::error::errno;
use crate::inode::{Inode, KernelEntry};
use crate::interface::{Caller, InodeNumber};
use crate::limit::RENAME_LOOKUP_DELAY_MAX;
use crate::state::Validity;
use dfs_client::{InodeId, Right, Rights};
use dfs_core::limit::{KERNEL_LEASE_MAX, KERNEL_NAME_TIME};
use dfs_core::wire::metadata::{FoundEntry, ListEntry, OpenedEntry};
use futures_util::future::join_all;
use parking_lot::{MappedMutexGuard, MutexGuard};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use tokio::time::Instant;

impl Names {
    /// Returns the inode with this number, for a request from `caller`.
    ///
    /// Fails with `ESTALE` if the inode is gone. The kernel then looks up its name again.
    pub async fn inode(&self, number: InodeNumber, caller: Caller) -> Result<Arc<Inode>, Errno> {
        if let Some(kernel_lease) = self.thread(caller.thread).kernel_lease.take() {
            self.context.leases.confirm_kernel_lease(kernel_lease);
        }
        self.kernel.handle_request(caller.thread);

        self.expire_after_pause().await;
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
        let Some(name) = inode.state.lock().links().implied_name() else { return Ok(inode) };
        if inode.state.lock().may_have_disappeared(Instant::now()) {
            self.refresh(&inode).await?;
        }
        if !inode.is_vanished_directory() {
            return Ok(inode);
        }

        // Look up the directory's name again in its parent, which may have been recreated too.
        let parent = Box::pin(self.follow(self.load(name.directory).await?, caller)).await?;
        if parent.state.lock().links().is_gone() {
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
    pub(super) fn thread(&self, thread: u32) -> MappedMutexGuard<'_, ThreadState> {
        let keep_name = |id, name, time| self.live.cached_names.lock().insert(id, name, time);
        let now = Instant::now();
        MutexGuard::map(self.threads.lock(), |threads| threads.get(thread, now, keep_name))
    }

    /// Returns the error that makes the kernel restart a thread's system call, and records that.
    fn restart_call(&self, thread: u32) -> Errno {
        self.thread(thread).handle_restart(Instant::now());
        Errno::STALE
    }

    /// Records that a thread asks for attributes, so its next lookup is not a second one.
    pub fn handle_attribute_request(&self, thread: u32) {
        // A request of an unknown thread says nothing about an earlier one.
        if thread != 0 {
            self.thread(thread).rule_out_second_lookup(Instant::now());
        }
    }

    /// Returns a guard for a rename, if it is between two directories. Linux runs one at a time.
    pub async fn begin_move(&self, from: InodeNumber, to: InodeNumber) -> Option<impl Send> {
        if from == to { None } else { Some(self.moves.lock().await) }
    }

    /// Records that this mount changed an inode's names, which can end its lease without a recall.
    pub fn handle_relinked(&self, inode: &Inode) {
        self.threads.lock().handle_relinked(inode.id);
        self.kernel.handle_relinked(inode);
        self.unprotect(inode.id);
    }

    /// Restarts an `open` once if the kernel may have ignored the size in the reply to its lookup.
    ///
    /// `sendfile` and mappings rely on that size. Whichever reply the kernel takes in the second
    /// attempt was requested after the first. A shared mount gets that second request anyway, when
    /// the kernel checks permissions.
    ///
    /// Returns false if the size is in doubt, but the call of an unknown thread cannot be restarted.
    pub fn check_size_shown(&self, inode: &Inode, flags: i32, thread: u32) -> Result<bool, Errno> {
        let can_restart = self.thread(thread).handle_open(inode.id);
        let is_in_doubt = self.context.settings.is_personal
            && flags & libc::O_TRUNC == 0
            && inode.state.lock().kernel().is_contended(Instant::now());

        match thread {
            0 => Ok(!is_in_doubt),
            _ if is_in_doubt && can_restart => Err(self.restart_call(thread)),
            _ => Ok(true),
        }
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
        if state.kernel().is_contended(now) {
            state.require_refresh_after(now);
        }
        Some(state.kernel().begin_request())
    }

    /// Looks up a name among the new files, under a lease, or in the cluster.
    ///
    /// `prefetch` runs beside the request to the cluster, if there is one.
    pub async fn look_up(
        &self,
        parent: &Arc<Inode>,
        name: &OsStr,
        thread: u32,
        prefetch: impl Future<Output = ()>,
    ) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        if let Some(inode) = self.live.new_file(&name) {
            return Ok(inode);
        }

        let mut asked_at = Instant::now();
        let kernel_entry = self.revalidated_entry(&name, thread);
        let cached_since = self.oldest_name_in_use(thread, asked_at);
        let was_gone = parent.is_vanished_directory();
        let reply = if let Some(reply) =
            self.context.leases.cached_name(parent.id, &name.path()?.name)
        {
            Ok(reply)
        } else if let Some(inode) =
            self.leased_directory(&name, thread, cached_since).or_else(|| self.in_snapshot(&name))
        {
            return Ok(inode);
        } else {
            let (reply, ()) =
                tokio::join!(biased; self.find_current(&name, &mut asked_at), prefetch);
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
            && directory.state.lock().links().parent() != info.parent
        {
            drop(self.moves.lock().await);
        }

        // The thread may be making a rename that another machine has just made too.
        let id = reply.entry.as_ref().map(|entry| self.live.id_of(entry));
        let old_names = self.other_names(&name, id, thread, cached_since);
        if let Some(id) = id.filter(|_| !old_names.is_empty())
            && Box::pin(self.has_lost_name(&reply, &old_names)).await
        {
            // Unlike a revalidation, this lookup holds the directory's lock. So no other thread is
            // in a rename to this name.
            if kernel_entry == KernelEntry::Absent {
                self.live.cached_names.lock().handle_safe_target(id, &name);
            }

            if Box::pin(self.kernel.system_call(thread)).await.may_be_rename() {
                // Make a restarted call ask for the parent's attributes, which a second lookup does
                // not do.
                if kernel_entry != KernelEntry::Absent && thread != 0 {
                    Box::pin(self.kernel.expire_attributes(std::slice::from_ref(parent))).await;
                }
                return Err(self.refuse_lookup(name, kernel_entry, thread, asked_at));
            }
            self.thread(thread).forget_previous_lookup();
        }

        // The reply's rights are also the parent's, unless the entry is a directory, which can have
        // its own grants.
        if !matches!(reply.entry, Some(ListEntry::Directory(_))) {
            parent.state.lock().adopt_access(&reply);
        }
        let Some(inode) = self.live.enter_found(&name, &reply, asked_at) else {
            if kernel_entry == KernelEntry::Likely {
                self.thread(thread).handle_failed_revalidation(name, Errno::NOENT);
            }
            return Err(Errno::NOENT);
        };

        if kernel_entry == KernelEntry::Absent {
            self.live.handle_new_entry(&name, &inode);
        }

        // Unknown threads cannot be told apart, so treat their names as ones that need no lookup.
        if thread == 0 {
            self.live.cached_names.lock().insert(inode.id, name, Instant::now());
        }
        Ok(inode)
    }

    /// Answers a lookup under the lease on a directory's name, while its attributes are fresh.
    fn leased_directory(
        &self,
        name: &EntryName,
        thread: u32,
        cached_since: Option<Instant>,
    ) -> Option<Arc<Inode>> {
        let id = self.context.leases.subdirectory(name.directory, &name.path().ok()?.name)?;
        let inode = self.live.named(name).filter(|inode| inode.id == id)?;

        // A directory that may have had another name needs the checks of a full lookup.
        let is_moved = !self.other_names(name, Some(id), thread, cached_since).is_empty();
        let is_old = inode.state.lock().needs_refresh(Instant::now());
        // The kernel could check another thread's permissions against the attributes in this reply.
        let is_safe = self.context.settings.is_personal || self.context.leases.protects(id);
        (!is_moved && !is_old && is_safe).then_some(inode)
    }

    /// Answers a lookup of a file in a snapshot, which never changes, from a recent reply.
    ///
    /// Snapshots have no leases, so `ls -l` would otherwise ask the cluster twice for each file.
    fn in_snapshot(&self, name: &EntryName) -> Option<Arc<Inode>> {
        name.directory.is_in_snapshots().then_some(())?;
        self.live.named(name).filter(|inode| {
            let state = inode.state.lock();
            !state.is_directory() && !state.needs_refresh(Instant::now())
        })
    }

    /// Returns whether a lookup revalidates one of the kernel's entries.
    ///
    /// Other threads can still find an entry after its revalidation has failed. Only the second
    /// lookup shows that it is gone.
    fn revalidated_entry(&self, name: &EntryName, thread: u32) -> KernelEntry {
        if self.thread(thread).is_second_lookup(name, thread == 0, Instant::now()) {
            self.live.forget_former_name(name);
            return KernelEntry::Absent;
        }
        self.live.kernel_entry(name)
    }

    /// Returns the time after which the kernel got any cached name that a thread's call is using.
    ///
    /// Returns `None` if the call may be using any name.
    fn oldest_name_in_use(&self, thread: u32, now: Instant) -> Option<Instant> {
        // A lapsed lease suggests that the mount was stopped, with this request already waiting.
        let is_lapsed =
            self.context.settings.uses_leases && self.context.leases.valid_epoch().is_none();
        let oldest =
            now.checked_sub(RENAME_LOOKUP_DELAY_MAX + KERNEL_LEASE_MAX).filter(|_| !is_lapsed);

        // A restarted call uses no cached names, and would report a second refusal to its program.
        // The thread's next call can use only those that had not expired by then.
        let restarted_at = self.thread(thread).restarted_at().filter(|_| thread != 0);
        oldest.max(restarted_at.and_then(|time| time.checked_sub(KERNEL_NAME_TIME)))
    }

    /// Records a lookup that found `id`. Returns the inode's other names that the call may be using.
    ///
    /// They are from the thread's previous lookup, or the kernel got them after `cached_since`.
    fn other_names(
        &self,
        name: &EntryName,
        id: Option<InodeId>,
        thread: u32,
        cached_since: Option<Instant>,
    ) -> Vec<EntryName> {
        let previous_name = self.thread(thread).handle_lookup(name, id);
        let Some(id) = id.filter(|id| !id.is_in_snapshots()) else { return Vec::new() };

        let mut names = self.live.cached_names.lock().sources(id, name, cached_since);
        names.extend(previous_name.filter(|previous_name| !names.contains(previous_name)));
        names
    }

    /// Returns true if the inode in `reply` no longer has one of `old_names`.
    async fn has_lost_name(&self, reply: &FoundEntry, old_names: &[EntryName]) -> bool {
        let Some(ListEntry::File(file)) = &reply.entry else { return true };
        if file.links <= 1 {
            return true;
        }

        // Only the cluster knows whether a file with hard links has all those names.
        let replies = join_all(old_names.iter().map(|name| self.find(name))).await;
        let mut entries = replies.into_iter().map(|reply| reply.ok()?.entry);
        entries.any(|entry| entry.is_none_or(|entry| entry.inode() != file.inode))
    }

    /// Returns the error for a lookup that could make a rename succeed in the kernel alone.
    fn refuse_lookup(
        &self,
        name: EntryName,
        kernel_entry: KernelEntry,
        thread: u32,
        asked_at: Instant,
    ) -> Errno {
        // The kernel drops its entry for a name whose lookup fails.
        self.live.enter(&name, None, asked_at);
        if kernel_entry == KernelEntry::Absent {
            return self.restart_call(thread);
        }

        self.thread(thread).handle_failed_revalidation(name, Errno::STALE);
        Errno::STALE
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

    /// Looks up a name in the cluster, again if the cache has meanwhile learned something else.
    ///
    /// The mount records its own change when the reply arrives, although the change may be much
    /// older than this lookup. Sets `asked_at` to the time of the last request.
    async fn find_current(
        &self,
        name: &EntryName,
        asked_at: &mut Instant,
    ) -> Result<FoundEntry, Errno> {
        let mut reply = self.find(name).await?;

        // After a second conflict the cache wins, because that change began during this call.
        if self.live.contradicts(name, reply.entry.as_ref(), *asked_at) {
            *asked_at = Instant::now();
            reply = Box::pin(self.find(name)).await?;
        }
        Ok(reply)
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
        let reply = if inode.state.lock().handles().has_direct_reader() {
            self.context.leases.find_alone(id).await.map_err(errno)?
        } else {
            self.request_inode(id).await?
        };

        let mut state = inode.state.lock();
        state.adopt_access(&reply);
        Ok(state.handle_found(reply.entry.as_ref(), asked_at))
    }
}
