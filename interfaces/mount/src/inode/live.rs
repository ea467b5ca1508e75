//! Finds the mount's inodes by id and by name, and updates the cached names from lookup replies.

use super::Inode;
use crate::entry_name::EntryName;
use crate::inode::cached_names::CachedNames;
use crate::inode::name_table::{KernelEntry, NameTable};
use crate::inode::page_records::PageRecords;
use crate::inode::past_id::PastIds;
use crate::inode::small_numbers::SmallNumbers;
use crate::interface::InodeNumber;
use crate::limit::{FILE_READS_BYTES_MAX, FORMER_NAMES_MAX};
use crate::settings::NumberWidth;
use crate::state::{Access, InodeState};
use dfs_client::{InodeId, Revision};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FoundEntry, ListEntry};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// An index of all inodes in memory, by id and by name.
pub struct LiveInodes {
    root: InodeId,
    /// Never drop an inode while holding this lock, because `Inode::drop` takes it too.
    names: Mutex<NameTable>,
    inodes: Mutex<BTreeMap<InodeId, Weak<Inode>>>,
    /// Covers only files that are not in `inodes`.
    pages: Mutex<PageRecords>,
    /// Take no other lock while holding this one.
    pub cached_names: Mutex<CachedNames>,
    numbering: Numbering,
    /// Present if inode numbers must fit in 32 bits.
    small_numbers: Option<Mutex<SmallNumbers>>,
}

/// How a mount numbers the inodes in snapshots.
enum Numbering {
    /// The mount shows only this snapshot, so each inode keeps its original number.
    ///
    /// Backup programs rely on that to recognize the files of their previous run.
    Original(CommitNumber),
    /// The mount can show several states of one inode, so each state gets a number of its own.
    Synthetic(Mutex<PastIds>),
}

impl Numbering {
    /// Returns the mount's id for an inode in a snapshot.
    fn id(&self, revision: Revision) -> InodeId {
        match self {
            Numbering::Original(_) => revision.inode,
            Numbering::Synthetic(ids) => ids.lock().id(revision),
        }
    }
}

impl LiveInodes {
    /// Creates an empty index for a mount of the directory `root`.
    ///
    /// `past_root` is the revision of that directory if it is in a snapshot.
    pub fn new(
        root: InodeId,
        past_root: Option<Revision>,
        width: NumberWidth,
        page_record_bytes: usize,
    ) -> Arc<LiveInodes> {
        // `NOW` marks the virtual directory that lists all snapshots.
        let numbering = match past_root {
            Some(Revision { commit, .. }) if commit != CommitNumber::NOW => {
                Numbering::Original(commit)
            }
            _ => Numbering::Synthetic(Mutex::default()),
        };

        Arc::new(LiveInodes {
            root: past_root.map_or(root, |revision| numbering.id(revision)),
            names: Mutex::default(),
            inodes: Mutex::default(),
            pages: Mutex::new(PageRecords::new(page_record_bytes)),
            cached_names: Mutex::default(),
            numbering,
            small_numbers: (width == NumberWidth::Bits32).then(Mutex::default),
        })
    }

    /// Returns the mounted directory.
    pub fn root(&self) -> InodeId {
        self.root
    }

    /// Returns the id that this mount uses for an entry from the cluster.
    ///
    /// An entry in a snapshot never has the id of the live inode.
    pub fn id_of(&self, entry: &ListEntry) -> InodeId {
        match entry.in_snapshot() {
            Some(revision) => self.numbering.id(revision),
            None => entry.inode(),
        }
    }

    /// Returns the id that this mount uses for the parent of a directory.
    pub fn parent_of(&self, directory: &Inode) -> InodeId {
        let state = directory.state.lock();
        // In a snapshot, the parent is identified by its revision.
        match state.links().past_parent() {
            Some(revision) => self.numbering.id(revision),
            None => state.links().parent(),
        }
    }

    /// Returns the revision that an id stands for, if the inode is in a snapshot.
    ///
    /// Fails with `ESTALE` if the mount has forgotten the id.
    pub fn in_snapshot(&self, id: InodeId) -> Result<Option<Revision>, Errno> {
        if !id.is_in_snapshots() {
            return Ok(None);
        }

        let revision = match &self.numbering {
            Numbering::Original(commit) => Revision { inode: id, commit: *commit },
            Numbering::Synthetic(ids) => ids.lock().revision(id).ok_or(Errno::STALE)?,
        };
        Ok(Some(revision))
    }

    /// Forgets unused id mappings for inodes in snapshots, if there are too many.
    pub fn trim(&self) {
        let Numbering::Synthetic(ids) = &self.numbering else { return };

        // Snapshot ids sort after all live ids. Pass those that are still in memory, which must be
        // kept.
        let first_snapshot_id = InodeId(0).in_snapshots();
        ids.lock().trim(self.inodes.lock().range(first_snapshot_id..).map(|(id, _)| *id));
    }

    /// Creates an inode without a name. Its id must not be in use.
    pub fn create(self: &Arc<Self>, state: InodeState) -> Arc<Inode> {
        self.insert(state.id(), state)
    }

    fn insert(self: &Arc<Self>, id: InodeId, mut state: InodeState) -> Arc<Inode> {
        if let Some(revision) = self.pages.lock().take(id) {
            state.restore_pages(revision);
        }

        let live = Arc::clone(self);
        let reading = Semaphore::new(FILE_READS_BYTES_MAX);
        let inode = Arc::new(Inode {
            id,
            state: Mutex::new(state),
            reading,
            writing: Arc::default(),
            live,
        });

        self.inodes.lock().insert(id, Arc::downgrade(&inode));
        inode
    }

    /// Forgets an inode that is being dropped, except for the revision of the kernel's pages.
    pub(super) fn remove(&self, id: InodeId, pages: Option<Revision>) {
        self.inodes.lock().remove(&id);
        self.remove_names(id);

        if let Some(revision) = pages.filter(|revision| revision.inode == id) {
            self.pages.lock().insert(revision);
        }
    }

    /// Returns true if the kernel has read pages of this revision, and may still have them.
    pub fn has_pages(&self, revision: Revision) -> bool {
        match self.get(revision.inode) {
            Some(inode) => inode.state.lock().shown().revision_of_pages() == Some(revision),
            None => self.pages.lock().contains(revision),
        }
    }

    /// Records that the kernel has dropped an inode, and with it the pages.
    pub fn forget_pages(&self, id: InodeId) {
        self.pages.lock().take(id);
    }

    /// Returns all inodes in memory.
    pub fn all(&self) -> Vec<Arc<Inode>> {
        self.inodes.lock().values().filter_map(Weak::upgrade).collect()
    }

    pub fn get(&self, id: InodeId) -> Option<Arc<Inode>> {
        self.inodes.lock().get(&id)?.upgrade()
    }

    /// Returns the inode for an entry that was requested at `asked_at`, creating it if needed.
    pub fn get_or_create(self: &Arc<Self>, entry: &ListEntry, asked_at: Instant) -> Arc<Inode> {
        let id = self.id_of(entry);
        self.get(id).unwrap_or_else(|| self.insert(id, InodeState::found(entry, asked_at)))
    }

    /// Returns the inode that was last seen under a name.
    pub fn named(&self, name: &EntryName) -> Option<Arc<Inode>> {
        let id = self.names.lock().get(name)?;
        self.get(id)
    }

    /// Converts an id to the kernel's inode number.
    pub fn number(&self, id: InodeId) -> InodeNumber {
        let number = self.full_number(id);
        InodeNumber(
            self.small_numbers.as_ref().map_or(number, |table| table.lock().shorten(number)),
        )
    }

    /// Returns an inode's number in a mount with 64-bit numbers.
    fn full_number(&self, id: InodeId) -> u64 {
        match self.numbering {
            _ if id == self.root => InodeNumber::ROOT.0,
            Numbering::Original(_) => id.original().0,
            Numbering::Synthetic(_) => id.0,
        }
    }

    /// Returns the generation that an inode has until this mount removes it.
    pub fn first_generation(&self, id: InodeId) -> u64 {
        if self.small_numbers.is_some() {
            SmallNumbers::generation(self.full_number(id))
        } else {
            0
        }
    }

    /// Converts the kernel's inode number to an id.
    ///
    /// Fails with `ESTALE` for a 32-bit number that only an earlier mount has assigned.
    pub fn id(&self, number: InodeNumber) -> Result<InodeId, Errno> {
        let full_number = match &self.small_numbers {
            Some(table) => table.lock().expand(number.0).ok_or(Errno::STALE)?,
            None => number.0,
        };

        Ok(match self.numbering {
            _ if number == InodeNumber::ROOT => self.root,
            Numbering::Original(_) => InodeId(full_number).in_snapshots(),
            Numbering::Synthetic(_) => InodeId(full_number),
        })
    }

    /// Returns the names of the files in a directory that the cluster does not know yet, sorted.
    pub fn new_files(&self, directory: InodeId) -> Vec<OsString> {
        let is_new = |id| self.get(id).is_some_and(|inode| inode.is_local());
        self.names
            .lock()
            .entries(directory)
            .filter(|(_, id)| is_new(*id))
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    /// Returns the file with this name if the cluster does not know it yet.
    pub fn new_file(&self, name: &EntryName) -> Option<Arc<Inode>> {
        self.named(name).filter(|inode| inode.is_local())
    }

    /// Returns whether the kernel has an entry for this name.
    pub fn kernel_entry(&self, name: &EntryName) -> KernelEntry {
        self.names.lock().kernel_entry(name)
    }

    /// Records that the kernel may keep an inode's names, which the mount is about to forget.
    pub(super) fn handle_evicted(&self, id: InodeId) {
        self.names.lock().handle_evicted(id);
    }

    /// Records that the kernel has dropped its entry for a former name.
    pub fn forget_former_name(&self, name: &EntryName) {
        let mut names = self.names.lock();
        if names.get(name).is_none() {
            names.remove(name);
        }
    }

    /// Records that the kernel gets `name` in a listing, or in a lookup that is no revalidation.
    pub fn handle_new_entry(&self, name: &EntryName, inode: &Inode) {
        let is_directory = inode.state.lock().is_directory();
        if is_directory {
            self.names.lock().handle_moved_entry(inode.id, name.directory);
        }
    }

    /// Caches the result of a lookup, sent at `asked_at`, and returns the name's inode.
    ///
    /// `entry` is `None` if the name did not exist. If the cache is newer than the result, the
    /// cache wins.
    pub fn enter(
        self: &Arc<Self>,
        name: &EntryName,
        entry: Option<&ListEntry>,
        asked_at: Instant,
    ) -> Option<Arc<Inode>> {
        if let Some(cached_inode) = self.named(name) {
            if self.is_newer(name, asked_at) {
                return Some(cached_inode);
            }

            // Forget the name if it is gone, or now refers to another inode.
            if entry.map(|entry| self.id_of(entry)) != Some(cached_inode.id) {
                cached_inode.state.lock().expire(asked_at);
                self.names.lock().retire(name);
            }
        }

        // Ignore the result if its inode was unlinked or moved while the lookup was in flight.
        let entry = entry?;
        if self.is_obsolete(name, entry, asked_at) {
            return None;
        }

        let inode = self.get_or_create(entry, asked_at);
        let directory_access =
            self.get(name.directory).map_or(Access::NONE, |directory| directory.access());
        inode.state.lock().handle_named(name, entry, directory_access, asked_at);

        // An inode without hard links has only this name. The kernel may still have older ones.
        let mut names = self.names.lock();
        if !matches!(entry, ListEntry::File(file) if file.links > 1) {
            names.remove_old(inode.id, asked_at, FORMER_NAMES_MAX);
        }
        names.insert(name.clone(), inode.id, asked_at);

        Some(inode)
    }

    /// Caches a lookup's result and its access rights, and returns the name's inode if it exists.
    pub fn enter_found(
        self: &Arc<Self>,
        name: &EntryName,
        reply: &FoundEntry,
        asked_at: Instant,
    ) -> Option<Arc<Inode>> {
        let inode = self.enter(name, reply.entry.as_ref(), asked_at)?;
        inode.state.lock().adopt_access(reply);
        Some(inode)
    }

    /// Returns true if [`LiveInodes::enter`] would overrule the result of a lookup.
    pub fn contradicts(
        &self,
        name: &EntryName,
        entry: Option<&ListEntry>,
        asked_at: Instant,
    ) -> bool {
        match self.named(name).filter(|_| self.is_newer(name, asked_at)) {
            Some(inode) => entry.map(|entry| self.id_of(entry)) != Some(inode.id),
            None => entry.is_some_and(|entry| self.is_obsolete(name, entry, asked_at)),
        }
    }

    /// Returns true if the entry's inode was unlinked or moved after `asked_at`.
    ///
    /// The kernel must not get such an entry, because it would move a directory back to its old
    /// name.
    pub fn is_obsolete(&self, name: &EntryName, entry: &ListEntry, asked_at: Instant) -> bool {
        let Some(inode) = self.get(self.id_of(entry)) else { return false };
        // A newer cache entry for this name will be used instead of `entry`, so it is safe.
        if self.is_newer(name, asked_at) {
            return false;
        }

        let names = self.names.lock();
        let state = inode.state.lock();
        let has_moved =
            state.is_directory() && names.of(inode.id).any(|other| names.is_newer(other, asked_at));
        let is_lost = state.lifecycle().is_unreachable()
            && matches!(entry, ListEntry::File(file) if file.commit.is_provisional());
        state.is_unlinked_since(asked_at) || has_moved || is_lost
    }

    /// Records that this mount gave a name to `inode` in the cluster, or removed the name.
    ///
    /// `time` is the file's new ctime, if it is known.
    pub fn record_name(&self, name: EntryName, inode: Option<&Inode>, time: Option<FileTime>) {
        let now = Instant::now();
        if let Some(directory) = self.get(name.directory) {
            // `is_shown` is true if the name was already visible in this mount, as for a new file
            // at its first commit. The directory's times then already reflect it.
            let is_shown =
                inode.is_some_and(|inode| self.names.lock().get(&name) == Some(inode.id));
            directory.state.lock().commits().handle_stored_entry(time, is_shown, now);
        }

        match inode {
            Some(inode) => self.names.lock().insert(name, inode.id, now),
            None => self.names.lock().remove(&name),
        }
    }

    /// Returns true if the cached name is newer than a lookup that was sent at `asked_at`.
    fn is_newer(&self, name: &EntryName, asked_at: Instant) -> bool {
        // A new file that the cluster does not know yet is newer than any lookup.
        self.new_file(name).is_some() || self.names.lock().is_newer(name, asked_at)
    }

    /// Returns the number of an inode's known and former names.
    pub fn name_count(&self, id: InodeId) -> usize {
        self.names.lock().with_former(id).len()
    }

    pub fn first_name(&self, id: InodeId) -> Option<EntryName> {
        self.names.lock().of(id).next().cloned()
    }

    /// Returns an inode's path below the mount point, for messages.
    pub(super) fn describe(&self, id: InodeId) -> String {
        self.names.lock().describe(id, self.root)
    }

    /// Returns an inode's path below the mount point, as far as its ancestors are known.
    pub fn path(&self, id: InodeId) -> PathBuf {
        self.names.lock().path(id, self.root)
    }

    /// Creates the inode of a new file, under a name that the cluster does not know yet.
    pub fn create_named(
        self: &Arc<Self>,
        name: EntryName,
        state: InodeState,
        now: Instant,
    ) -> Arc<Inode> {
        let inode = self.create(state);
        self.names.lock().insert(name, inode.id, now);
        inode
    }

    /// Unlinks a new file that has not been committed yet. This needs no request to the cluster.
    pub fn unlink_new_file(&self, inode: &Inode, parent: &Inode, name: &EntryName, time: FileTime) {
        inode.state.lock().handle_unlinked(Instant::now());
        self.names.lock().remove(name);
        parent.state.lock().edit().handle_local_entry(time, Instant::now());
    }

    /// Forgets all names of an inode.
    pub fn remove_names(&self, id: InodeId) {
        self.names.lock().remove_all(id);
    }
}
