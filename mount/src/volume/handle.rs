//! Opens, synchronises and closes files.

use super::Volume;
use super::read::ReadAhead;
use crate::error::errno;
use crate::inode::Inode;
use crate::interface::HandleNumber;
use crate::names::EntryName;
use crate::state::{Author, CreationRun, Draft, DraftBase, DraftOrigin, InodeState, Lifecycle, NewFile, Validity};
use dfs_client::{InodeId, Right, Rights};
use dfs_core::id::History;
use dfs_core::wire::metadata::{AttributeChange, FileAttributes, FileType};
use libc::{O_ACCMODE, O_APPEND, O_CREAT, O_EXCL, O_RDONLY, O_TRUNC, O_WRONLY};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// Open files or directories, by the numbers that the kernel uses for them.
pub struct HandleTable<T>(Mutex<BTreeMap<u64, Arc<T>>>);

impl<T> HandleTable<T> {
    pub fn new() -> HandleTable<T> {
        HandleTable(Mutex::default())
    }

    pub fn insert(&self, open: T) -> HandleNumber {
        let mut handles = self.0.lock();
        let number = handles.last_key_value().map_or(1, |(last, _)| last + 1);
        handles.insert(number, Arc::new(open));
        HandleNumber(number)
    }

    pub fn get(&self, handle: HandleNumber) -> Result<Arc<T>, Errno> {
        self.0.lock().get(&handle.0).cloned().ok_or(Errno::BADF)
    }

    pub fn remove(&self, handle: HandleNumber) {
        self.0.lock().remove(&handle.0);
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().values().cloned().collect()
    }
}

/// One result of `open`.
pub struct OpenFile {
    pub inode: Arc<Inode>,
    /// True if the handle can change the file, or has created or truncated it.
    pub is_writer: bool,
    /// True if writes bypass the kernel's cache. That saves a copy, and the kernel does not split an append at a page.
    pub is_direct: bool,
    /// True if the kernel has written pages of a mapping through this handle.
    pub is_mapped: AtomicBool,
    /// The process that has opened it.
    pub opener: u32,
    /// The number of losses of the file before this handle was opened.
    losses: u32,
    /// The history of the metadata in which this handle was opened.
    pub(super) history: Option<History>,
    /// True once a recovery of the cluster has lost the bytes that this handle was reading.
    pub(super) has_lost_revision: AtomicBool,
    pub(super) read_ahead: tokio::sync::Mutex<ReadAhead>,
}

impl OpenFile {
    /// `flags` are those of open(2).
    fn new(inode: &Arc<Inode>, flags: i32, history: Option<History>) -> OpenFile {
        let mut state = inode.state.lock();
        let is_writer = flags & O_ACCMODE != O_RDONLY || flags & (O_CREAT | O_TRUNC) != 0;
        let is_direct = flags & O_ACCMODE == O_WRONLY && (flags & (O_APPEND | O_TRUNC) != 0 || state.size() == 0);
        state.handles += 1;
        state.writers += u32::from(is_writer);
        state.room.take_if(|_| is_writer);
        OpenFile {
            inode: Arc::clone(inode),
            is_writer,
            is_direct,
            is_mapped: false.into(),
            opener: 0,
            losses: state.losses.count,
            history,
            has_lost_revision: false.into(),
            read_ahead: Default::default(),
        }
    }

    /// Fails if changes of the file were lost while this handle was open. One report would not be enough: the kernel turns an
    /// error in a later part of a large write into a short count, and shells ignore the errors of `close`.
    pub fn check(&self) -> Result<(), Errno> {
        self.inode.state.lock().check_losses(self.losses)
    }
}

/// Returns the rights that open(2) needs with these flags.
fn needed_rights(flags: i32) -> Rights {
    match flags & O_ACCMODE {
        O_WRONLY => Right::Write.into(),
        O_RDONLY if flags & O_TRUNC == 0 => Right::Read.into(),
        _ => Right::Read | Right::Write,
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut state = self.inode.state.lock();
        state.handles -= 1;
        state.writers -= u32::from(self.is_writer);
        state.end_unused_draft(Instant::now());
        if state.handles == 0 {
            state.forget_extents();
        }
    }
}

impl Volume {
    /// Creates a file. The cluster gets it with its first content. `O_TRUNC` does nothing: the lookup has found no file.
    pub async fn create(
        &self,
        parent: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        self.require(parent, Right::Write.into()).await?;
        if parent.state.lock().awaits_return() {
            return Err(Errno::NOENT);
        }
        let (is_key, name) = (name.to_str().is_some(), EntryName::new(parent.id, name));
        let (is_exclusive, is_readable) = (flags & O_EXCL != 0, flags & O_ACCMODE != O_WRONLY);
        let (path, is_sealed) = (name.path()?, parent.state.lock().is_sealed);
        // A bucket with versioning has only regular files, and their names are UTF-8.
        if is_sealed && !(is_key && attributes.file_type == FileType::Regular) {
            return Err(Errno::PERM);
        }
        let lifecycle = if is_sealed {
            let origin = if is_exclusive { DraftOrigin::CreatedExclusively } else { DraftOrigin::Created };
            Lifecycle::Draft(Draft { path, origin, base: DraftBase::Empty })
        } else {
            Lifecycle::New(NewFile { path, is_exclusive, is_readable })
        };
        let (id, now) = (self.reserve_id().await?, Instant::now());
        let mut state = InodeState::new(id, lifecycle, attributes, now);
        state.inherit_acl(&parent.state.lock());
        (state.parent, state.is_sealed) = (parent.id, is_sealed);
        state.rights = parent.state.lock().rights;
        let inode = self.live.create(state);
        self.live.names.lock().insert(name, id, now);
        parent.state.lock().handle_local_entry(attributes.modified, now);
        let file = OpenFile::new(&inode, flags | O_CREAT, self.client.history());
        let last = std::mem::replace(&mut parent.state.lock().creation, CreationRun::Created(now));
        if let CreationRun::Asked(room) = last {
            inode.state.lock().room = Some(room);
        }
        Ok(file)
    }

    /// Creates a file without a name: `O_TMPFILE`. The cluster gets it when it is linked, or when memory runs short.
    pub async fn create_nameless(
        &self,
        parent: &Inode,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        self.require(parent, Right::Write.into()).await?;
        if parent.state.lock().is_sealed {
            // The file could not be linked. After this error, programs use a file with a name.
            return Err(Errno::OPNOTSUPP);
        }
        let mut state = InodeState::new(self.reserve_id().await?, Lifecycle::Nameless, attributes, Instant::now());
        state.inherit_acl(&parent.state.lock());
        (state.links, state.parent, state.rights) = (0, parent.id, parent.state.lock().rights);
        let (room, file) =
            (self.space_in(parent).await?, OpenFile::new(&self.live.create(state), flags, self.client.history()));
        // Reuse the directory's room, so that writes need not ask for it. If they are lost, the file cannot be linked.
        file.inode.state.lock().room = room;
        Ok(file)
    }

    /// Returns the id for a new file.
    async fn reserve_id(&self) -> Result<InodeId, Errno> {
        let mut reserved = self.reserved.lock().await;
        // A recovery ends all reservations. The lookup before a `create` has shown whether there was one.
        let history = self.client.history();
        let ids = match reserved.take().filter(|(ids, reserved_in)| !ids.is_empty() && *reserved_in == history) {
            Some((ids, _)) => ids,
            None => self.client.tree().reserve_inodes().await.map_err(errno)?,
        };
        *reserved = Some((InodeId(ids.start.0 + 1)..ids.end, history));
        Ok(ids.start)
    }

    /// Opens a file with everything that any client has stored in it until now.
    pub async fn open(self: &Arc<Self>, inode: &Arc<Inode>, flags: i32, author: Author) -> Result<OpenFile, Errno> {
        self.confirm(inode).await?;
        self.require(inode, needed_rights(flags)).await?;
        let draft_lock = self.prepare_draft(inode, flags).await?;
        let file = OpenFile::new(inode, flags, self.client.history());
        if let Some(lock) = draft_lock {
            // The kernel drops its pages of a file that `open` empties.
            self.truncate(inode, lock, 0, AttributeChange::default(), author).await?;
            return Ok(file);
        }
        self.drop_outdated_cache(inode).await;
        if flags & O_TRUNC != 0 {
            self.truncate(inode, self.lock_inode(inode).await, 0, AttributeChange::default(), author).await?;
        }
        Ok(file)
    }

    /// Brings a file up to date, unless a request of the same system call has done so. Fails with `ESTALE` if it is gone.
    pub(super) async fn confirm(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        if inode.state.lock().is_confirmed(Instant::now()) {
            return Ok(());
        }
        let lock = self.lock_inode(inode).await;
        let mut validity = self.refresh(inode).await?;
        if validity == Validity::Undecided {
            // Both this mount and another client have changed the file. The commit combines the changes.
            let _lock = self.store(inode, lock).await?;
            validity = self.refresh(inode).await?;
        }
        if validity == Validity::Gone { Err(Errno::STALE) } else { Ok(()) }
    }

    /// Like [`Volume::drop_outdated_cache`] after a change through `file`, if any handle uses the cache.
    pub async fn update_cache(&self, file: &OpenFile) {
        if !file.is_direct || file.inode.state.lock().handles > 1 {
            self.drop_outdated_cache(&file.inode).await;
        }
    }

    /// Makes all changes of a file durable and visible, for `fsync`.
    pub async fn synchronise(self: &Arc<Self>, file: &OpenFile) -> Result<(), Errno> {
        self.store_open(file).await.and(self.take_loss(file))
    }

    /// Stores the files of a directory that the cluster does not know yet, for `fsync` of the directory. Drafts wait for their own `fsync`.
    pub async fn synchronise_directory(self: &Arc<Self>, directory: &Inode) -> Result<(), Errno> {
        for name in self.live.new_files(directory.id) {
            let Some(inode) = self.live.named(&EntryName::new(directory.id, name)) else { continue };
            let lock = self.lock_inode(&inode).await;
            if matches!(inode.state.lock().lifecycle, Lifecycle::New(_)) {
                drop(self.store_early(&inode, lock).await?);
            }
        }
        Ok(())
    }

    /// Makes all changes of a file durable and visible, for `close`. The next `fsync` still reports a loss.
    pub async fn flush(self: &Arc<Self>, file: &OpenFile) -> Result<(), Errno> {
        if self.has_further_descriptor(file).await { file.check() } else { self.store_open(file).await }
    }

    async fn store_open(self: &Arc<Self>, file: &OpenFile) -> Result<(), Errno> {
        let began = Instant::now();
        let lock = self.lock_inode(&file.inode).await;
        // Each program that has waited for a failing store would otherwise add its own timeout.
        let failed = file.inode.state.lock().store_error().filter(|_| began.elapsed() >= self.settings.timeout);
        let store = async move { self.store(&file.inode, failed.map_or(Ok(lock), Err)?).await.map(drop) };
        let stored = store.await;
        self.update_cache(file).await;
        stored.and(file.check())
    }

    /// Drops a handle. Stores what a mapping has written after `close`, or what an interrupted `close` has left. Only the log
    /// gets errors.
    pub async fn release(self: &Arc<Self>, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.files.get(handle)?;
        if file.is_writer {
            let lock = self.lock_inode(&file.inode).await;
            // The kernel sends this request late. Pending changes may be those of the next program that has opened the file.
            let is_last = file.inode.state.lock().writers == 1;
            let is_retried = file.inode.state.lock().store_error().is_some();
            if !is_retried && (is_last || file.is_mapped.load(Ordering::Relaxed)) {
                drop(self.store(&file.inode, lock).await);
            }
        }
        self.files.remove(handle);
        self.keep_after_close(&file.inode);
        Ok(())
    }
}
