//! The files and directories that the mount knows. One inode of the cluster is one inode here, whatever its names.
//!
//! An inode exists while the cache, a handle or a running request refers to it.

use crate::interface::InodeNumber;
use crate::limit::{FILE_READS_BYTES_MAX, INODE_OVERHEAD_BYTES, NAME_OVERHEAD_BYTES};
use crate::names::{EntryName, NameTable};
use crate::past_id::PastIds;
use crate::state::InodeState;
use crate::volume::UploadStream;
use dfs_client::{InodeId, Revision};
use dfs_core::wire::metadata::ListEntry;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio::time::Instant;

/// The right to change an inode, and its running upload.
pub struct WriteLock(OwnedMutexGuard<WriteState>);

#[derive(Default)]
struct WriteState {
    stream: Option<UploadStream>,
    /// True if a holder of the lock panicked.
    is_poisoned: bool,
}

impl WriteLock {
    /// Returns true, once, if the lock's previous holder panicked.
    pub fn clear_poison(&mut self) -> bool {
        std::mem::take(&mut self.0.is_poisoned)
    }
}

impl Deref for WriteLock {
    type Target = Option<UploadStream>;

    fn deref(&self) -> &Option<UploadStream> {
        &self.0.stream
    }
}

impl DerefMut for WriteLock {
    fn deref_mut(&mut self) -> &mut Option<UploadStream> {
        &mut self.0.stream
    }
}

impl Drop for WriteLock {
    fn drop(&mut self) {
        self.0.is_poisoned |= std::thread::panicking();
    }
}

pub struct Inode {
    /// The id under which the kernel knows the inode. Requests use [`InodeState::id`], which differs after a redirection, and
    /// in a snapshot.
    pub id: InodeId,
    pub state: Mutex<InodeState>,
    /// What is left of [`FILE_READS_BYTES_MAX`].
    pub reading: Semaphore,
    writing: Arc<tokio::sync::Mutex<WriteState>>,
    live: Arc<LiveInodes>,
}

impl Inode {
    /// Waits until earlier changes have ended. Only for `Volume::lock_inode`, which handles a poisoned lock.
    pub async fn lock_unchecked(&self) -> WriteLock {
        WriteLock(Arc::clone(&self.writing).lock_owned().await)
    }

    /// Fails with `EROFS` if the inode is in a snapshot.
    pub fn check_mutable(&self) -> Result<(), Errno> {
        if self.id.is_in_snapshots() { Err(Errno::ROFS) } else { Ok(()) }
    }

    pub fn number(&self) -> InodeNumber {
        self.live.number(self.id)
    }

    /// Returns its estimated memory.
    pub fn bytes(&self) -> usize {
        let names = self.live.names.lock().of(self.id).len();
        let state = self.state.lock();
        let name = state.file().map_or(0, |file| file.info.name.as_bytes().len());
        let extended = 2 * state.extended.bytes() + 256 * state.extended.0.len();
        INODE_OVERHEAD_BYTES + names * (NAME_OVERHEAD_BYTES + 4 * name) + extended
    }

    /// Returns a path below the mount point, for messages.
    pub fn describe(&self) -> String {
        self.live.names.lock().describe(self.id, self.live.root)
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        self.live.inodes.lock().remove(&self.id);
        self.live.names.lock().remove_all(self.id);
    }
}

/// All inodes that exist, and their names.
pub struct LiveInodes {
    /// The mounted directory.
    pub root: InodeId,
    /// No inode may be dropped while this is locked.
    pub names: Mutex<NameTable>,
    inodes: Mutex<BTreeMap<InodeId, Weak<Inode>>>,
    past: Mutex<PastIds>,
}

impl LiveInodes {
    pub fn new(root: InodeId, past: PastIds) -> Arc<LiveInodes> {
        Arc::new(LiveInodes { root, names: Mutex::default(), inodes: Mutex::default(), past: Mutex::new(past) })
    }

    /// Returns the id that this mount uses for an entry from the cluster.
    pub fn id_of(&self, entry: &ListEntry) -> InodeId {
        entry.in_snapshot().map_or(entry.inode(), |revision| self.past.lock().id(revision))
    }

    /// Returns the id that this mount uses for the parent of a directory.
    pub fn parent_of(&self, directory: &Inode) -> InodeId {
        let state = directory.state.lock();
        state.past_parent.map_or(state.parent, |revision| self.past.lock().id(revision))
    }

    /// Returns the revision behind an id, if the inode is in a snapshot. Fails with `ESTALE` if the mount has forgotten the id.
    pub fn in_snapshot(&self, id: InodeId) -> Result<Option<Revision>, Errno> {
        id.is_in_snapshots().then(|| self.past.lock().revision(id).ok_or(Errno::STALE)).transpose()
    }

    /// Bounds the memory for the ids of inodes in snapshots.
    pub fn trim(&self) {
        self.past.lock().trim(self.inodes.lock().range(InodeId(0).in_snapshots()..).map(|(id, _)| *id));
    }

    /// Creates an inode without a name. No other one may have its id.
    pub fn create(self: &Arc<Self>, state: InodeState) -> Arc<Inode> {
        self.insert(state.id, state)
    }

    fn insert(self: &Arc<Self>, id: InodeId, state: InodeState) -> Arc<Inode> {
        let (live, reading) = (Arc::clone(self), Semaphore::new(FILE_READS_BYTES_MAX));
        let inode = Arc::new(Inode { id, state: Mutex::new(state), reading, writing: Arc::default(), live });
        self.inodes.lock().insert(id, Arc::downgrade(&inode));
        inode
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
        let is_new = |id| self.get(id).is_some_and(|inode| inode.state.lock().lifecycle.is_local());
        self.names.lock().entries(directory).filter(|(_, id)| is_new(*id)).map(|(name, _)| name.to_owned()).collect()
    }
}
