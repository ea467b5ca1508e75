//! Opens, synchronises and closes files.

use super::read::ReadAhead;
use super::{Durability, Volume};
use crate::error::{WriteBackError, errno};
use crate::inode::Inode;
use crate::interface::{Caller, HandleNumber};
use crate::names::EntryName;
use crate::state::{Author, InodeState, Lifecycle, SpaceEstimate, Validity};
use dfs_client::{Right, Rights, SubqueueId};
use dfs_core::types::id::History;
use dfs_core::wire::metadata::{AttributeChange, FileAttributes, FileType};
use libc::{O_ACCMODE, O_APPEND, O_CREAT, O_RDONLY, O_TRUNC, O_WRONLY};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The state of one file handle.
pub struct OpenFile {
    pub inode: Arc<Inode>,
    /// True if the handle can change the file, or has created or truncated it.
    pub is_writer: bool,
    /// True if writes bypass the kernel's cache.
    ///
    /// That saves a memory copy, and keeps the kernel from splitting an append at a page boundary.
    pub is_direct: bool,
    /// True if the kernel has written pages of a mapping through this handle.
    pub is_mapped: AtomicBool,
    /// True if its subqueue has dropped changes that were made under a lock. The next unlock fails.
    pub has_loss_under_lock: AtomicBool,
    /// The process that opened the file.
    pub opener: u32,
    /// The subqueue of the program that opened the file. It orders the changes through this handle.
    pub subqueue: SubqueueId,
    /// How often the file had lost buffered changes when this handle was opened.
    losses: u32,
    /// The metadata history when this handle was opened. A cluster recovery starts a new one.
    pub(super) history: Option<History>,
    /// True once a recovery of the cluster has lost the bytes that this handle was reading.
    pub(super) has_lost_revision: AtomicBool,
    pub(super) read_ahead: tokio::sync::Mutex<ReadAhead>,
}

impl OpenFile {
    /// Creates a handle with these flags of open(2).
    fn new(
        inode: &Arc<Inode>,
        flags: i32,
        subqueue: SubqueueId,
        history: Option<History>,
    ) -> OpenFile {
        let mut state = inode.state.lock();
        let is_writer = flags & O_ACCMODE != O_RDONLY || flags & (O_CREAT | O_TRUNC) != 0;

        // Bypass the page cache for a write-only handle that starts at the end of the file. That
        // saves a copy, and keeps the kernel from splitting appends.
        let starts_at_end = flags & (O_APPEND | O_TRUNC) != 0 || state.size() == 0;
        let is_direct = flags & O_ACCMODE == O_WRONLY && starts_at_end;
        state.handle_opened(is_writer);

        OpenFile {
            inode: Arc::clone(inode),
            is_writer,
            is_direct,
            is_mapped: false.into(),
            has_loss_under_lock: false.into(),
            opener: 0,
            subqueue,
            losses: state.loss_count(),
            history,
            has_lost_revision: false.into(),
            read_ahead: Default::default(),
        }
    }

    /// Fails if changes to the file were lost while this handle was open.
    ///
    /// The error is permanent, because a program could miss a single report. The kernel turns an
    /// error in the middle of a large write into a short count, and shells ignore errors from
    /// `close`.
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
    /// Creates a file in the mount. It reaches the cluster with its first commit.
    ///
    /// `O_TRUNC` is ignored, because the preceding lookup found no file.
    pub async fn create(
        &self,
        parent: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        flags: i32,
        subqueue: SubqueueId,
    ) -> Result<OpenFile, Errno> {
        self.require(parent, Right::Write.into()).await?;
        if parent.is_vanished_directory() {
            return Err(Errno::NOENT);
        }

        let is_utf8 = name.to_str().is_some();
        let name = EntryName::new(parent.id, name);
        let path = name.path()?;
        let is_sealed = parent.is_sealed();

        // A bucket with versioning has only regular files, and their names are UTF-8.
        if is_sealed && !(is_utf8 && attributes.file_type == FileType::Regular) {
            return Err(Errno::PERM);
        }

        let id = self.reserved_ids.take(&self.client).await?;
        let now = Instant::now();
        let mut state =
            InodeState::new(id, Lifecycle::created(path, flags, is_sealed), attributes, now);
        state.handle_created_in(parent.id, &parent.state.lock());
        let inode = self.live.create_named(name, state, now);

        let space = parent.state.lock().handle_file_created(attributes.modified, now);
        Ok(self.open_created(&inode, flags | O_CREAT, subqueue, space))
    }

    /// Creates a file without a name: `O_TMPFILE`.
    ///
    /// The file is stored when it is linked, or when memory runs short.
    pub async fn create_nameless(
        &self,
        parent: &Inode,
        attributes: FileAttributes,
        flags: i32,
        subqueue: SubqueueId,
    ) -> Result<OpenFile, Errno> {
        self.require(parent, Right::Write.into()).await?;
        if parent.is_sealed() {
            // A versioned bucket would refuse to link the file. This error makes programs fall back
            // to a named file.
            return Err(Errno::OPNOTSUPP);
        }

        let id = self.reserved_ids.take(&self.client).await?;
        let mut state = InodeState::new(id, Lifecycle::Nameless, attributes, Instant::now());
        state.handle_created_in(parent.id, &parent.state.lock());

        // Reuse the directory's free space estimate, which saves the first write a request. If the
        // estimate is wrong and writes are lost, linking the file fails later.
        let space = self.space_in(parent).await?;
        Ok(self.open_created(&self.live.create(state), flags, subqueue, space))
    }

    /// Opens a file that was just created. Its first writes rely on `space`, if there is an
    /// estimate.
    fn open_created(
        &self,
        inode: &Arc<Inode>,
        flags: i32,
        subqueue: SubqueueId,
        space: Option<SpaceEstimate>,
    ) -> OpenFile {
        let file = OpenFile::new(inode, flags, subqueue, self.client.history());
        inode.state.lock().set_subqueue(subqueue);
        if let Some(estimate) = space {
            inode.state.lock().adopt_space(estimate);
        }
        file
    }

    /// Returns a new handle for an open file. It is valid until [`Volume::release`].
    pub fn add_handle(&self, file: OpenFile) -> HandleNumber {
        if !file.is_direct {
            self.unverified_files.lock().insert(file.inode.id);
        }
        self.files.insert(file)
    }

    /// Returns a handle's open file, or fails with `EBADF`.
    pub fn file(&self, handle: HandleNumber) -> Result<Arc<OpenFile>, Errno> {
        self.files.get(handle)
    }

    /// Opens a file. The handle sees every change that any client stored before this call.
    pub async fn open(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        flags: i32,
        caller: Caller,
        author: Author,
    ) -> Result<OpenFile, Errno> {
        // Revalidate the cached file, and check the user's rights.
        self.confirm(inode).await?;
        self.require(inode, needed_rights(flags)).await?;

        // In a versioned bucket, a truncating `open` starts a new version (a draft), and gets the
        // inode's write lock here.
        let draft_lock = self.prepare_draft(inode, flags).await?;
        let file = OpenFile::new(inode, flags, self.subqueue_of(caller), self.client.history());
        self.check_user(inode, caller.user)?;
        self.record_opener(inode, caller, flags);

        if let Some(lock) = draft_lock {
            self.assign_subqueue(inode, file.subqueue);
            // No invalidation is needed, because the kernel drops its pages itself after `O_TRUNC`.
            self.truncate(inode, lock, 0, AttributeChange::default(), author).await?;
            return Ok(file);
        }

        self.drop_outdated_cache(inode).await;
        if flags & O_TRUNC != 0 {
            let lock = self.lock_inode(inode).await;
            self.assign_subqueue(inode, file.subqueue);
            self.truncate(inode, lock, 0, AttributeChange::default(), author).await?;
        }
        Ok(file)
    }

    /// Brings a file up to date, unless the same system call's lookup has done so.
    ///
    /// Fails with `ESTALE` if the file is gone.
    pub(super) async fn confirm(self: &Arc<Self>, inode: &Arc<Inode>) -> Result<(), Errno> {
        if inode.state.lock().is_confirmed(Instant::now()) {
            return Ok(());
        }

        let lock = self.lock_inode(inode).await;
        let mut validity = self.refresh(inode).await?;
        if validity == Validity::Undecided {
            // Both this mount and another client have changed the file. The commit combines the
            // changes.
            let _lock = self.store(inode, lock).await?;
            validity = self.refresh(inode).await?;
        }

        if validity == Validity::Gone { Err(Errno::STALE) } else { Ok(()) }
    }

    /// Drops outdated pages after a change through `file`, if any handle may use the cache.
    pub async fn update_cache(&self, file: &OpenFile) {
        // A direct handle bypasses the page cache, but the file's other handles may not.
        if !file.is_direct || file.inode.state.lock().handles().has_several() {
            self.drop_outdated_cache(&file.inode).await;
        }
    }

    /// Makes all changes of a file durable and visible, for `fsync`.
    pub async fn synchronise(self: &Arc<Self>, file: &OpenFile) -> Result<(), Errno> {
        // Even after a successful write-back, report any changes that were lost since the last
        // `fsync`.
        let outcome = self.store_open(file, Durability::Stored).await.and(self.take_loss(file));
        self.synchronise_subqueue(file.subqueue, file.inode.id, outcome).await
    }

    /// Gives a file that was just created its name in the cluster, or in the queue.
    pub async fn store_created(
        self: &Arc<Self>,
        file: &OpenFile,
        durability: Durability,
    ) -> Result<(), Errno> {
        self.store_open(file, durability).await.and(self.take_loss(file))
    }

    /// Stores a directory's new files and its queued changes, for `fsync` on the directory.
    ///
    /// New versions in a versioned bucket are skipped: only their own `fsync` or `close` publishes
    /// them.
    pub async fn synchronise_directory(self: &Arc<Self>, directory: &Inode) -> Result<(), Errno> {
        for name in self.live.new_files(directory.id) {
            let Some(inode) = self.live.named(&EntryName::new(directory.id, name)) else {
                continue;
            };
            let lock = self.lock_inode(&inode).await;
            if inode.state.lock().lifecycle().is_new() {
                drop(self.store(&inode, lock).await?);
            }
        }

        self.queue.settle(directory.id).await.map_err(errno)
    }

    /// Makes all changes to a file visible, for `close`. Without write-back, they are durable.
    ///
    /// If this reports lost changes, the next `fsync` reports them again.
    pub async fn flush(self: &Arc<Self>, file: &OpenFile) -> Result<(), Errno> {
        // Do not publish a new version while its opener still has another writable descriptor.
        if self.is_draft_still_open(file).await {
            return file.check();
        }

        let outcome = self.store_open(file, self.close_durability()).await;
        self.queue_losses.lock().lift_fence(file.inode.id);
        // If the cause is a stopped subqueue, this call has reported it.
        outcome.or_else(|error| self.admit_change(file.subqueue).and(Err(error)))
    }

    /// Writes back an open file, and fails if any of its changes were lost while it was open.
    async fn store_open(
        self: &Arc<Self>,
        file: &OpenFile,
        durability: Durability,
    ) -> Result<(), Errno> {
        let start = Instant::now();
        let lock = self.lock_inode(&file.inode).await;
        if file.is_writer {
            self.assign_subqueue(&file.inode, file.subqueue);
        }

        // After waiting a whole timeout behind a failing write-back, report its error instead of
        // trying again. Otherwise each queued program would add another timeout.
        let outcome = match file.inode.store_error() {
            Some(error) if start.elapsed() >= self.settings.timeout => {
                drop(lock);
                Err(error)
            }
            _ => self.store_with(&file.inode, lock, durability).await.map(drop),
        };

        self.update_cache(file).await;
        outcome.and(file.check())
    }

    /// Drops a handle, and writes back the changes that remain after its `close`.
    ///
    /// These come from memory-mapped writes, or from an interrupted `close`. Write-back errors are
    /// only logged.
    pub async fn release(self: &Arc<Self>, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.files.get(handle)?;
        if file.is_writer {
            let mut lock = self.lock_inode(&file.inode).await;

            // Write back only for the last writer or after memory-mapped writes. The kernel sends
            // this request after `close` returns, so the pending changes may belong to the next
            // program that opened the file.
            let is_last_writer = file.inode.state.lock().handles().has_single_writer();
            let awaits_retry = file.inode.store_error().is_some();
            if !awaits_retry && (is_last_writer || file.is_mapped.load(Ordering::Relaxed)) {
                drop(self.store_with(&file.inode, lock, self.close_durability()).await);
            } else if is_last_writer
                && self.writes_back()
                && let Err(error) = self.check_subqueue(file.subqueue)
            {
                // `close` has failed. A retry could outlast the stop, and pass the lost changes.
                self.drop_changes_as_lost(&file.inode, &mut lock, WriteBackError::Final(error));
            }
            self.queue_losses.lock().lift_fence(file.inode.id);
        }

        self.files.remove(handle);
        if !file.inode.state.lock().handles().has_several() {
            self.unverified_files.lock().remove(file.inode.id);
        }
        self.failed.lock().keep_if_changed(&file.inode);
        Ok(())
    }
}
