//! Resolves names and inode numbers to inodes. [`crate::inode::walk`] explains when a listing can answer a
//! lookup.

use super::Names;
use crate::entry_name::EntryName;
use crate::inode::Inode;
use crate::inode::walk::Walk;
use crate::interface::{Caller, InodeNumber};
use crate::limit::LISTED_AHEAD_ENTRIES;
use crate::state::Validity;
use dfs_client::{InodeId, NameBytes, Right, Rights};
use dfs_core::wire::metadata::{FoundEntry, ListEntry, OpenedEntry};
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
        let guessed_name = self.walks.lock().take_guess(caller.thread, id);
        if let Some(name) = guessed_name {
            let asked_at = Instant::now();
            let reply = self.find(&name).await?;
            return self
                .live
                .enter_found(&name, &reply, asked_at)
                .filter(|inode| inode.id == id)
                .ok_or(Errno::STALE);
        }

        self.unverified_inode(number, caller).await
    }

    /// Like [`Names::inode`], but leaves a guessed name for the thread's next request to verify.
    pub async fn unverified_inode(
        &self,
        number: InodeNumber,
        caller: Caller,
    ) -> Result<Arc<Inode>, Errno> {
        if let Some(kernel_lease) = self.walks.lock().take_kernel_lease(caller.thread) {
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

    /// Records that a thread has removed a file. Many removals in a row trigger a prefetch of
    /// names.
    pub fn handle_removal(&self, thread: u32, directory: InodeId) {
        self.walks.lock().handle_removal(thread, directory, Instant::now());
    }

    /// Discards this thread's guess: a name that it resolved from a cached listing, and that would
    /// otherwise be verified.
    ///
    /// The caller's next request makes the cluster check the inode instead.
    pub fn drop_guess(&self, thread: u32) {
        self.walks.lock().drop_guess(thread);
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
        Some(inode.state.lock().kernel.begin_request())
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
        self.walks.lock().handle_lookup(thread, parent.id);

        if let Some(inode) = self.live.new_file(&name) {
            return Ok(inode);
        }

        let mut asked_at = Instant::now();
        let was_gone = parent.is_vanished_directory();
        let reply =
            if let Some(reply) = self.context.leases.cached_name(parent.id, &name.path()?.name) {
                Ok(reply)
            } else if let Some(inode) = self.guess(&name, thread) {
                return Ok(inode);
            } else {
                // Prefetch the following names if the thread is removing one file after another.
                let walk = self.walks.lock().poll_listing(thread, parent.id, Instant::now());
                if let Some(walk) = walk {
                    Box::pin(self.list_ahead(&name, &walk)).await?;
                    asked_at = Instant::now();
                }

                let (reply, ()) = tokio::join!(biased; self.find(&name), prefetch);
                reply
            };
        let reply = match reply {
            // An implied directory that disappeared with its last file counts as empty.
            Err(Errno::STALE) if parent.state.lock().handle_missing(asked_at) && was_gone => {
                Err(Errno::NOENT)
            }
            reply => reply,
        }?;

        // If another machine has just renamed the inode, the kernel may still know its old name.
        // `ESTALE` makes it resolve the system call's paths again.
        let comparison =
            reply.entry.as_ref().map(|entry| self.live.compare(&name, entry, asked_at));
        let must_repeat = self.walks.lock().handle_found(thread, &name, comparison, Instant::now());
        if must_repeat {
            return Err(Errno::STALE);
        }

        // The reply's rights are also the parent's, unless the entry is a directory, which can have
        // its own grants.
        if !matches!(reply.entry, Some(ListEntry::Directory(_))) {
            parent.state.lock().adopt_access(&reply);
        }
        self.live.enter_found(&name, &reply, asked_at).ok_or(Errno::NOENT)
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
        let is_unchecked = self.walks.lock().has_guess(thread, name);
        let inode = self.live.guess(name, thread, is_unchecked, now)?;

        self.walks.lock().handle_guess(thread, name.clone(), inode.id, now);
        Some(inode)
    }

    /// Prefetches the files that follow `name` in its directory.
    async fn list_ahead(&self, name: &EntryName, walk: &Arc<Walk>) -> Result<(), Errno> {
        let after = Some(NameBytes::from(&name.path()?.name));
        let asked_at = Instant::now();
        let page = match self.request_entries(name.directory, after, LISTED_AHEAD_ENTRIES).await {
            // Skip the prefetch: the lookup must succeed even if the user may not list the
            // directory.
            Err(Errno::ACCESS) => return Ok(()),
            page => page?,
        };

        // Cache each file without a lease, and let the listing answer its next lookup.
        for entry in &page.entries {
            let ListEntry::File(file) = entry else { continue };
            if self.context.leases.covers(name.directory, file) {
                continue;
            }

            let entry_name = EntryName::listed(name.directory, entry);
            if let Some(inode) = self.live.enter(&entry_name, Some(entry), asked_at) {
                self.live.handle_listed(&entry_name, walk);
                let kernel_references = 0;
                self.inodes.lock().remember(&inode, kernel_references);
            }
        }

        Ok(())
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
        let reply = self.request_inode(id).await?;

        let mut state = inode.state.lock();
        state.adopt_access(&reply);
        Ok(state.handle_found(reply.entry.as_ref(), asked_at))
    }
}
