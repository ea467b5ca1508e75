//! Opens, synchronises and closes files.

use super::Volume;
use super::read::ReadAhead;
use crate::inode::Inode;
use crate::interface::HandleNumber;
use crate::names::EntryName;
use crate::state::{Author, InodeState, Lifecycle, SpaceEstimate, Validity};
use dfs_client::{Right, Rights};
use dfs_core::id::History;
use dfs_core::wire::metadata::{AttributeChange, FileAttributes, FileType};
use libc::{O_ACCMODE, O_APPEND, O_CREAT, O_RDONLY, O_TRUNC, O_WRONLY};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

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
        state.handle_opened(is_writer);

        OpenFile {
            inode: Arc::clone(inode),
            is_writer,
            is_direct,
            is_mapped: false.into(),
            opener: 0,
            losses: state.loss_count(),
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
        self.inode.state.lock().handle_released(self.is_writer, Instant::now());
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
        if parent.awaits_return() {
            return Err(Errno::NOENT);
        }
        let is_key = name.to_str().is_some();
        let name = EntryName::new(parent.id, name);
        let path = name.path()?;
        let is_sealed = parent.is_sealed();
        // A bucket with versioning has only regular files, and their names are UTF-8.
        if is_sealed && !(is_key && attributes.file_type == FileType::Regular) {
            return Err(Errno::PERM);
        }

        let id = self.reserved_ids.take(&self.client).await?;
        let now = Instant::now();
        let mut state = InodeState::new(id, Lifecycle::created(path, flags, is_sealed), attributes, now);
        state.handle_created_in(parent.id, &parent.state.lock());
        let inode = self.live.create_named(name, state, now);

        let space = parent.state.lock().handle_file_created(attributes.modified, now);
        Ok(self.open_created(&inode, flags | O_CREAT, space))
    }

    /// Creates a file without a name: `O_TMPFILE`. The cluster gets it when it is linked, or when memory runs short.
    pub async fn create_nameless(
        &self,
        parent: &Inode,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        self.require(parent, Right::Write.into()).await?;
        if parent.is_sealed() {
            // The file could not be linked. After this error, programs use a file with a name.
            return Err(Errno::OPNOTSUPP);
        }

        let id = self.reserved_ids.take(&self.client).await?;
        let mut state = InodeState::new(id, Lifecycle::Nameless, attributes, Instant::now());
        state.handle_created_in(parent.id, &parent.state.lock());

        // Reuse the directory's estimate, so that writes need not ask. If they are lost, the file cannot be linked.
        let space = self.space_in(parent).await?;
        Ok(self.open_created(&self.live.create(state), flags, space))
    }

    /// Opens a file that was just created. Its first writes rely on `space`, if there is an estimate.
    fn open_created(&self, inode: &Arc<Inode>, flags: i32, space: Option<SpaceEstimate>) -> OpenFile {
        let file = OpenFile::new(inode, flags, self.client.history());
        if let Some(estimate) = space {
            inode.state.lock().adopt_space(estimate);
        }
        file
    }

    /// Returns a new handle for an open file. It is valid until [`Volume::release`].
    pub fn add_handle(&self, file: OpenFile) -> HandleNumber {
        self.files.insert(file)
    }

    /// Returns a handle's open file, or fails with `EBADF`.
    pub fn file(&self, handle: HandleNumber) -> Result<Arc<OpenFile>, Errno> {
        self.files.get(handle)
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
        if !file.is_direct || file.inode.state.lock().handles().has_several() {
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
            if inode.state.lock().lifecycle().is_new() {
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
        let failed = file.inode.store_error().filter(|_| began.elapsed() >= self.settings.timeout);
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
            let is_last = file.inode.state.lock().handles().has_single_writer();
            let is_retried = file.inode.store_error().is_some();
            if !is_retried && (is_last || file.is_mapped.load(Ordering::Relaxed)) {
                drop(self.store(&file.inode, lock).await);
            }
        }
        self.files.remove(handle);
        self.failed.lock().keep_if_changed(&file.inode);
        Ok(())
    }
}
