//! Finds the mount's inodes by id and by name, and decides what a reply means for the known names.

use super::Inode;
use crate::interface::InodeNumber;
use crate::limit::{CACHE_TIME, FILE_READS_BYTES_MAX};
use crate::names::{EntryName, NameTable};
use crate::past_id::PastIds;
use crate::state::{Access, InodeState};
use crate::walk::{FoundName, Walk};
use dfs_client::{InodeId, Revision};
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FoundEntry, ListEntry};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// All inodes that exist, and their names.
pub struct LiveInodes {
    root: InodeId,
    /// No inode may be dropped while this is locked.
    names: Mutex<NameTable>,
    inodes: Mutex<BTreeMap<InodeId, Weak<Inode>>>,
    past: Mutex<PastIds>,
}

impl LiveInodes {
    pub fn new(root: InodeId, past: PastIds) -> Arc<LiveInodes> {
        Arc::new(LiveInodes { root, names: Mutex::default(), inodes: Mutex::default(), past: Mutex::new(past) })
    }

    /// Returns the mounted directory.
    pub fn root(&self) -> InodeId {
        self.root
    }

    /// Returns the id that this mount uses for an entry from the cluster.
    pub fn id_of(&self, entry: &ListEntry) -> InodeId {
        entry.in_snapshot().map_or(entry.inode(), |revision| self.past.lock().id(revision))
    }

    /// Returns the id that this mount uses for the parent of a directory.
    pub fn parent_of(&self, directory: &Inode) -> InodeId {
        let state = directory.state.lock();
        state.links().past_parent().map_or(state.links().parent(), |revision| self.past.lock().id(revision))
    }

    /// Returns the revision behind an id, if the inode is in a snapshot. Fails with `ESTALE` if the mount has forgotten
    /// the id.
    pub fn in_snapshot(&self, id: InodeId) -> Result<Option<Revision>, Errno> {
        id.is_in_snapshots().then(|| self.past.lock().revision(id).ok_or(Errno::STALE)).transpose()
    }

    /// Bounds the memory for the ids of inodes in snapshots.
    pub fn trim(&self) {
        self.past.lock().trim(self.inodes.lock().range(InodeId(0).in_snapshots()..).map(|(id, _)| *id));
    }

    /// Creates an inode without a name. No other one may have its id.
    pub fn create(self: &Arc<Self>, state: InodeState) -> Arc<Inode> {
        self.insert(state.id(), state)
    }

    fn insert(self: &Arc<Self>, id: InodeId, state: InodeState) -> Arc<Inode> {
        let live = Arc::clone(self);
        let reading = Semaphore::new(FILE_READS_BYTES_MAX);
        let inode = Arc::new(Inode { id, state: Mutex::new(state), reading, writing: Arc::default(), live });
        self.inodes.lock().insert(id, Arc::downgrade(&inode));
        inode
    }

    /// Forgets an inode that is being dropped.
    pub(super) fn remove(&self, id: InodeId) {
        self.inodes.lock().remove(&id);
        self.remove_names(id);
    }

    pub fn get(&self, id: InodeId) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&id)?.upgrade()
    }

    /// Returns the inode of what a request from the time `asked` has found.
    pub fn get_or_create(self: &Arc<Self>, entry: &ListEntry, asked: Instant) -> Arc<Inode> {
        let id = self.id_of(entry);
        self.get(id).unwrap_or_else(|| self.insert(id, InodeState::found(entry, asked)))
    }

    pub fn named(&self, name: &EntryName) -> Option<Arc<Inode>> {
        let id = self.names.lock().get(name)?;
        self.get(id)
    }

    pub fn number(&self, id: InodeId) -> InodeNumber {
        if id == self.root { InodeNumber::ROOT } else { InodeNumber(id.0) }
    }

    pub fn id(&self, number: InodeNumber) -> InodeId {
        if number == InodeNumber::ROOT { self.root } else { InodeId(number.0) }
    }

    /// Returns the names of the files in a directory that the cluster does not know yet, sorted.
    pub fn new_files(&self, directory: InodeId) -> Vec<OsString> {
        let is_new = |id| self.get(id).is_some_and(|inode| inode.is_local());
        self.names.lock().entries(directory).filter(|(_, id)| is_new(*id)).map(|(name, _)| name.to_owned()).collect()
    }

    /// Returns the file with this name if the cluster does not know it yet.
    pub fn new_file(&self, name: &EntryName) -> Option<Arc<Inode>> {
        self.named(name).filter(|inode| inode.is_local())
    }

    /// Compares what a request from the time `asked` has found under a name with the known names.
    pub fn compare(&self, name: &EntryName, entry: &ListEntry, asked: Instant) -> FoundName {
        let inode = self.id_of(entry);
        let names = self.names.lock();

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
    pub fn enter(self: &Arc<Self>, name: &EntryName, entry: Option<&ListEntry>, asked: Instant) -> Option<Arc<Inode>> {
        if let Some(known) = self.named(name) {
            if self.is_newer(name, asked) {
                return Some(known);
            } else if entry.map(|entry| self.id_of(entry)) != Some(known.id) {
                known.state.lock().expire(asked);
                self.names.lock().remove(name);
            }
        }
        let entry = entry.filter(|entry| !self.is_obsolete(name, entry, asked))?;
        let inode = self.get_or_create(entry, asked);
        let directory_access = self.get(name.directory).map_or(Access::NONE, |directory| directory.access());
        inode.state.lock().handle_named(name, entry, directory_access, asked);

        let mut names = self.names.lock();
        if !matches!(entry, ListEntry::File(file) if file.links > 1) {
            names.remove_old(inode.id, asked);
        }
        names.insert(name.clone(), inode.id, asked);
        Some(inode)
    }

    /// Like [`LiveInodes::enter`], with the rights and the seal that the reply has.
    pub fn enter_found(self: &Arc<Self>, name: &EntryName, found: &FoundEntry, asked: Instant) -> Option<Arc<Inode>> {
        self.enter(name, found.entry.as_ref(), asked).inspect(|inode| inode.state.lock().handle_rules(found))
    }

    /// Returns true if the name is known to have gone since the time `asked`. The kernel would move a directory back to
    /// it.
    pub fn is_obsolete(&self, name: &EntryName, entry: &ListEntry, asked: Instant) -> bool {
        let Some(inode) = self.get(self.id_of(entry)) else { return false };
        if self.is_newer(name, asked) {
            return false;
        }

        let names = self.names.lock();
        let state = inode.state.lock();
        let has_moved = state.is_directory() && names.of(inode.id).any(|other| names.is_newer(other, asked));
        state.is_unlinked_since(asked) || has_moved
    }

    /// Records that this mount has added or removed a name in the cluster. `time` is the new ctime of its file.
    pub fn record_name(&self, name: EntryName, inode: Option<&Inode>, time: Option<FileTime>) {
        let now = Instant::now();
        if let Some(directory) = self.get(name.directory) {
            // A new file has had its name here since it was created.
            let is_shown = inode.is_some_and(|inode| self.names.lock().get(&name) == Some(inode.id));
            directory.state.lock().handle_stored_entry(time, is_shown, now);
        }
        match inode {
            Some(inode) => self.names.lock().insert(name, inode.id, now),
            None => self.names.lock().remove(&name),
        }
    }

    /// Returns true if the mount knows the inode of a name better than a request from the time `asked`.
    fn is_newer(&self, name: &EntryName, asked: Instant) -> bool {
        self.new_file(name).is_some() || self.names.lock().is_newer(name, asked)
    }

    /// Returns the number of an inode's known names.
    pub fn name_count(&self, id: InodeId) -> usize {
        self.names.lock().of(id).len()
    }

    pub fn first_name(&self, id: InodeId) -> Option<EntryName> {
        self.names.lock().of(id).next().cloned()
    }

    pub(super) fn describe(&self, id: InodeId) -> String {
        self.names.lock().describe(id, self.root)
    }

    /// Creates the inode of a new file, under a name that the cluster does not know yet.
    pub fn create_named(self: &Arc<Self>, name: EntryName, state: InodeState, now: Instant) -> Arc<Inode> {
        let inode = self.create(state);
        self.names.lock().insert(name, inode.id, now);
        inode
    }

    /// Removes the name of a new file that the cluster does not know.
    pub fn unlink_new_file(&self, inode: &Inode, parent: &Inode, name: &EntryName, time: FileTime) {
        inode.state.lock().handle_unlinked(Instant::now());
        self.names.lock().remove(name);
        parent.state.lock().handle_local_entry(time, Instant::now());
    }

    /// Forgets all names of an inode.
    pub fn remove_names(&self, id: InodeId) {
        self.names.lock().remove_all(id);
    }

    /// Records that a name was listed for a walk.
    pub fn handle_listed(&self, name: &EntryName, walk: &Arc<Walk>) {
        self.names.lock().handle_listed(name, walk);
    }

    /// Answers a lookup from a recent listing, if that is safe. See [`NameTable::take_listed`].
    pub fn guess(&self, name: &EntryName, thread: u32, is_unchecked: bool, now: Instant) -> Option<Arc<Inode>> {
        let id = self.names.lock().take_listed(name, thread, is_unchecked, now)?;
        self.get(id).filter(|inode| inode.state.lock().can_be_guessed(now))
    }
}
