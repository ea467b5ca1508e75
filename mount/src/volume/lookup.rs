//! Finds the inodes of names and numbers. [`crate::walk`] says when a listing answers instead of the cluster.

use super::Volume;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use crate::limit::LISTED_AHEAD_ENTRIES;
use crate::names::EntryName;
use crate::state::Validity;
use crate::walk::Walk;
use dfs_client::{InodeId, NameBytes, Right, Rights};
use dfs_core::wire::metadata::{FoundEntry, ListEntry, OpenedEntry};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use tokio::time::Instant;

impl Volume {
    /// Returns the inode that a request of a thread names. Fails with `ESTALE` if it is gone, or if the thread has reached it
    /// through a guess that was wrong. The kernel then looks up the name again.
    pub async fn inode(&self, number: InodeNumber, thread: u32) -> Result<Arc<Inode>, Errno> {
        let id = self.live.id(number);
        let guessed = self.walks.lock().take_guess(thread, id);
        if let Some(name) = guessed {
            let asked = Instant::now();
            let found = self.find(&name).await?;
            return self.live.enter_found(&name, &found, asked).filter(|inode| inode.id == id).ok_or(Errno::STALE);
        }
        let cached = self.inodes.lock().get(id);
        if let Some(inode) = cached.or_else(|| self.live.get(id)) {
            return self.follow(inode).await;
        }
        let asked = Instant::now();
        let entry = self.request_inode(id).await?.entry.ok_or(Errno::STALE)?;
        let inode = self.live.get_or_create(&entry, asked);
        self.inodes.lock().remember(&inode, 1);
        Ok(inode)
    }

    /// Returns the successor of an implied directory that disappeared with its last file, and otherwise the same inode. So a
    /// program that waits in such a directory finds it empty, and then sees the next file.
    pub(super) async fn follow(&self, inode: Arc<Inode>) -> Result<Arc<Inode>, Errno> {
        let Some(name) = inode.state.lock().links().implied_name() else { return Ok(inode) };
        if inode.state.lock().may_have_disappeared(Instant::now()) {
            self.refresh(&inode).await?;
        }
        if !inode.awaits_return() {
            return Ok(inode);
        }
        let parent = Box::pin(self.inode(self.live.number(name.directory), 0)).await?;
        if parent.state.lock().links().is_gone() {
            return Ok(inode);
        }
        let name = EntryName::new(parent.id, name.name);
        let asked = Instant::now();
        let found = self.find(&name).await?;
        let next = self.live.enter_found(&name, &found, asked).filter(|next| next.state.lock().is_directory());
        Ok(next.inspect(|next| self.inodes.lock().remember(next, 0)).unwrap_or(inode))
    }

    /// Counts a reply that gives an inode to the kernel.
    pub fn remember(&self, inode: &Arc<Inode>) {
        self.inodes.lock().remember(inode, 1);
    }

    /// Records that a thread has removed a file, which may be part of a walk through its directory.
    pub fn handle_removal(&self, thread: u32, directory: InodeId) {
        self.walks.lock().handle_removal(thread, directory, Instant::now());
    }

    /// Forgets a thread's unchecked guess, because its next request makes the cluster check the inode.
    pub fn drop_guess(&self, thread: u32) {
        self.walks.lock().drop_guess(thread);
    }

    pub fn forget(&self, number: InodeNumber, lookups: u64) {
        self.inodes.lock().forget(self.live.id(number), lookups);
    }

    pub async fn look_up(&self, parent: &Inode, name: &OsStr, thread: u32) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        self.walks.lock().handle_lookup(thread, parent.id);
        let creation = parent.state.lock().take_creation_run();
        if let Some(known) = self.live.new_file(&name).or_else(|| self.guess(&name, thread)) {
            return Ok(known);
        }
        let walk = self.walks.lock().poll_listing(thread, parent.id, Instant::now());
        if let Some(walk) = walk {
            self.list_ahead(&name, &walk).await?;
        }
        let asked = Instant::now();
        let was_gone = parent.awaits_return();
        let (found, ()) = tokio::join!(biased; self.find(&name), self.prepare_creation(parent, creation));
        let found = match found {
            Err(Errno::STALE) if parent.state.lock().handle_missing(asked) && was_gone => Err(Errno::NOENT),
            found => found,
        }?;
        let compared = found.entry.as_ref().map(|entry| self.live.compare(&name, entry, asked));
        if self.walks.lock().handle_found(thread, &name, compared, Instant::now()) {
            return Err(Errno::STALE);
        }
        // Only a directory can have more rights than its parent.
        if !matches!(found.entry, Some(ListEntry::Directory(_))) {
            parent.state.lock().handle_rules(&found);
        }
        self.live.enter_found(&name, &found, asked).ok_or(Errno::NOENT)
    }

    /// Fails with `EACCES` unless the user of the mount has these rights on an inode, or with `EROFS` in a read-only mirror. The cluster
    /// checks each request anyway, but it gets the writes to a file only later. Before it fails, this asks whether there is a new grant.
    pub async fn require(&self, inode: &Inode, needed: Rights) -> Result<(), Errno> {
        if needed.has(Right::Write) {
            inode.check_mutable()?;
        }
        if inode.state.lock().check_rights(needed).is_ok() {
            return Ok(());
        }

        if self.refresh(inode).await? == Validity::Gone {
            return Err(Errno::STALE);
        }
        inode.state.lock().check_rights(needed)
    }

    /// Returns the inode of a name that was just listed for a walk of this thread.
    fn guess(&self, name: &EntryName, thread: u32) -> Option<Arc<Inode>> {
        let now = Instant::now();
        let is_unchecked = self.walks.lock().has_guess(thread, name);
        let inode = self.live.guess(name, thread, is_unchecked, now)?;
        self.walks.lock().handle_guess(thread, name.clone(), inode.id, now);
        Some(inode)
    }

    /// Lists the files whose names follow this one.
    async fn list_ahead(&self, name: &EntryName, walk: &Arc<Walk>) -> Result<(), Errno> {
        let after = Some(NameBytes::from(&name.path()?.name));
        let asked = Instant::now();
        let page = match self.request_entries(name.directory, after, LISTED_AHEAD_ENTRIES).await {
            // A lookup needs no right to list.
            Err(Errno::ACCESS) => return Ok(()),
            page => page?,
        };
        for entry in page.entries.iter().filter(|entry| matches!(entry, ListEntry::File(_))) {
            let listed = EntryName::listed(name.directory, entry);
            if let Some(inode) = self.live.enter(&listed, Some(entry), asked) {
                self.live.handle_listed(&listed, walk);
                self.inodes.lock().remember(&inode, 0);
            }
        }
        Ok(())
    }

    /// Asks the cluster what has a name. The reply also locates a small file, which saves its first read a request.
    async fn find(&self, name: &EntryName) -> Result<FoundEntry, Errno> {
        let OpenedEntry { entry, rights, is_sealed, is_read_only, locations } = self.request_name(name).await?;
        if let Some(ListEntry::File(file)) = &entry {
            self.locations.lock().insert(file, locations, Instant::now());
        }
        Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
    }

    /// Asks the cluster for the state of an inode.
    pub(super) async fn refresh(&self, inode: &Inode) -> Result<Validity, Errno> {
        let id = if inode.id.is_in_snapshots() { inode.id } else { inode.cluster_id() };
        let asked = Instant::now();
        let found = self.request_inode(id).await?;
        let mut state = inode.state.lock();
        state.handle_rules(&found);
        Ok(state.handle_found(found.entry.as_ref(), asked))
    }
}
