//! Finds the inodes of names and numbers. [`crate::walk`] says when a listing answers instead of the cluster.

use super::Volume;
use crate::inode::Inode;
use crate::interface::InodeNumber;
use crate::limit::{CACHE_TIME, LISTED_AHEAD_ENTRIES};
use crate::names::EntryName;
use crate::state::{InodeState, Validity};
use crate::walk::{FoundName, Walk};
use dfs_client::{NameBytes, Right, Rights};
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
            return self.enter_found(&name, &found, asked).filter(|inode| inode.id == id).ok_or(Errno::STALE);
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
        let Some(name) = inode.state.lock().implied_name.clone() else { return Ok(inode) };
        let must_ask = {
            let state = inode.state.lock();
            !state.is_gone && state.needs_refresh(Instant::now())
        };
        if must_ask {
            self.refresh(&inode).await?;
        }
        if !inode.state.lock().awaits_return() {
            return Ok(inode);
        }
        let parent = Box::pin(self.inode(self.live.number(name.directory), 0)).await?;
        if parent.state.lock().is_gone {
            return Ok(inode);
        }
        let (name, asked) = (EntryName::new(parent.id, name.name), Instant::now());
        let found = self.find(&name).await?;
        let next = self.enter_found(&name, &found, asked).filter(|next| next.state.lock().is_directory());
        Ok(next.inspect(|next| self.inodes.lock().remember(next, 0)).unwrap_or(inode))
    }

    pub fn forget(&self, number: InodeNumber, lookups: u64) {
        self.inodes.lock().forget(self.live.id(number), lookups);
    }

    pub async fn look_up(&self, parent: &Inode, name: &OsStr, thread: u32) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        self.walks.lock().handle_lookup(thread, parent.id);
        let creation = std::mem::take(&mut parent.state.lock().creation);
        if let Some(known) = self.new_file(&name).or_else(|| self.guess(&name, thread)) {
            return Ok(known);
        }
        let walk = self.walks.lock().poll_listing(thread, parent.id, Instant::now());
        if let Some(walk) = walk {
            self.list_ahead(&name, &walk).await?;
        }
        let asked = Instant::now();
        let was_gone = parent.state.lock().awaits_return();
        let (found, ()) = tokio::join!(biased; self.find(&name), self.prepare_creation(parent, creation));
        let found = match found {
            Err(Errno::STALE) if parent.state.lock().handle_missing(asked) && was_gone => Err(Errno::NOENT),
            found => found,
        }?;
        let compared = found.entry.as_ref().map(|entry| self.compare(&name, entry, asked));
        if self.walks.lock().handle_found(thread, &name, compared, Instant::now()) {
            return Err(Errno::STALE);
        }
        // Only a directory can have more rights than its parent.
        if !matches!(found.entry, Some(ListEntry::Directory(_))) {
            parent.state.lock().handle_rules(&found);
        }
        self.enter_found(&name, &found, asked).ok_or(Errno::NOENT)
    }

    /// Fails with `EACCES` unless the user of the mount has these rights on an inode, or with `EROFS` in a read-only mirror. The cluster
    /// checks each request anyway, but it gets the writes to a file only later. Before it fails, this asks whether there is a new grant.
    pub async fn require(&self, inode: &Inode, needed: Rights) -> Result<(), Errno> {
        if needed.has(Right::Write) {
            inode.check_mutable()?;
        }
        let is_allowed = |state: &InodeState| state.lifecycle.is_local() || needed.without(state.rights).is_empty();
        if is_allowed(&inode.state.lock()) {
            return Ok(());
        } else if self.refresh(inode).await? == Validity::Gone {
            return Err(Errno::STALE);
        }
        let state = inode.state.lock();
        let is_read_only = state.is_read_only && needed.has(Right::Write);
        if is_allowed(&state) { Ok(()) } else { Err(if is_read_only { Errno::ROFS } else { Errno::ACCESS }) }
    }

    /// Like [`Volume::enter`], with the rights and the seal that the reply has.
    fn enter_found(&self, name: &EntryName, found: &FoundEntry, asked: Instant) -> Option<Arc<Inode>> {
        self.enter(name, found.entry.as_ref(), asked).inspect(|inode| inode.state.lock().handle_rules(found))
    }

    fn new_file(&self, name: &EntryName) -> Option<Arc<Inode>> {
        self.live.named(name).filter(|inode| inode.state.lock().lifecycle.is_local())
    }

    /// Returns the inode of a name that was just listed for a walk of this thread.
    fn guess(&self, name: &EntryName, thread: u32) -> Option<Arc<Inode>> {
        let now = Instant::now();
        let is_unchecked = self.walks.lock().has_guess(thread, name);
        let id = self.live.names.lock().take_listed(name, thread, is_unchecked, now)?;
        let inode = self.live.get(id).filter(|inode| inode.state.lock().can_be_guessed(now))?;
        self.walks.lock().handle_guess(thread, name.clone(), id, now);
        Some(inode)
    }

    /// Lists the files whose names follow this one.
    async fn list_ahead(&self, name: &EntryName, walk: &Arc<Walk>) -> Result<(), Errno> {
        let (after, asked) = (Some(NameBytes::from(&name.path()?.name)), Instant::now());
        let page = match self.request_entries(name.directory, after, LISTED_AHEAD_ENTRIES).await {
            // A lookup needs no right to list.
            Err(Errno::ACCESS) => return Ok(()),
            page => page?,
        };
        for entry in page.entries.iter().filter(|entry| matches!(entry, ListEntry::File(_))) {
            let listed = EntryName::listed(name.directory, entry);
            if let Some(inode) = self.enter(&listed, Some(entry), asked) {
                self.live.names.lock().handle_listed(&listed, walk);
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

    /// Compares what a request from the time `asked` has found under a name with the known names.
    fn compare(&self, name: &EntryName, entry: &ListEntry, asked: Instant) -> FoundName {
        let (inode, names) = (self.live.id_of(entry), self.live.names.lock());
        // The time in the kernel's cache starts a little later.
        let is_cached = |other| names.seen(other).is_some_and(|seen| seen <= asked && asked < seen + 2 * CACHE_TIME);
        let mut siblings = names.of(inode).filter(|other| other.directory == name.directory && *other != name);
        FoundName {
            inode,
            is_replaced: names.get(name).is_some_and(|known| known != inode),
            has_cached_name: matches!(entry, ListEntry::Directory(_)) && siblings.any(is_cached),
        }
    }

    /// Returns the inode for what a request from the time `asked` has found under a name.
    pub(super) fn enter(&self, name: &EntryName, entry: Option<&ListEntry>, asked: Instant) -> Option<Arc<Inode>> {
        if let Some(known) = self.live.named(name) {
            if self.is_newer(name, asked) {
                return Some(known);
            } else if entry.map(|entry| self.live.id_of(entry)) != Some(known.id) {
                known.state.lock().expire(asked);
                self.live.names.lock().remove(name);
            }
        }
        let entry = entry.filter(|entry| !self.is_obsolete(name, entry, asked))?;
        let inode = self.live.get_or_create(entry, asked);
        inode.state.lock().handle_found(Some(entry), asked);
        inode.state.lock().implied_name =
            matches!(entry, ListEntry::Directory(it) if !it.is_kept && it.snapshot.is_none()).then(|| name.clone());
        // A listing does not say which rights its entries have. They have at least those of their directory.
        let inherited = self.live.get(name.directory).map(|directory| directory.state.lock().rights);
        inode.state.lock().rights = inherited.unwrap_or_default();
        let mut names = self.live.names.lock();
        if !matches!(entry, ListEntry::File(file) if file.links > 1) {
            names.remove_old(inode.id, asked);
        }
        names.insert(name.clone(), inode.id, asked);
        Some(inode)
    }

    /// Returns true if the mount knows the inode of a name better than a request from the time `asked`.
    fn is_newer(&self, name: &EntryName, asked: Instant) -> bool {
        self.new_file(name).is_some() || self.live.names.lock().is_newer(name, asked)
    }

    /// Returns true if the name is known to have gone since the time `asked`. The kernel would move a directory back to it.
    pub(super) fn is_obsolete(&self, name: &EntryName, entry: &ListEntry, asked: Instant) -> bool {
        let Some(inode) = self.live.get(self.live.id_of(entry)).filter(|_| !self.is_newer(name, asked)) else {
            return false;
        };
        let (names, state) = (self.live.names.lock(), inode.state.lock());
        state.links == 0 && asked < state.known_since
            || state.is_directory() && names.of(inode.id).any(|other| names.is_newer(other, asked))
    }

    /// Asks the cluster for the state of an inode.
    pub(super) async fn refresh(&self, inode: &Inode) -> Result<Validity, Errno> {
        let (id, asked) = (if inode.id.is_in_snapshots() { inode.id } else { inode.state.lock().id }, Instant::now());
        let found = self.request_inode(id).await?;
        let mut state = inode.state.lock();
        state.handle_rules(&found);
        Ok(state.handle_found(found.entry.as_ref(), asked))
    }
}
