//! Creates, synchronises and closes files.

use super::{Durability, Requester, Writing};
use crate::entry_name::EntryName;
use crate::error::WriteBackError;
use crate::inode::Inode;
use crate::interface::{CloseKind, HandleNumber};
use crate::kernel::OpenFile;
use crate::state::{DraftOrigin, InodeState, Lifecycle, NewFile, OnFailure, SpaceEstimate};
use dfs_client::{FileTarget, Right, SubqueueId};
use dfs_core::wire::metadata::{BucketName, BucketRefusal, FileAttributes, FileType, posix_mode};
use libc::{O_CREAT, O_EXCL};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// The call for which an open file is written back.
#[derive(Clone, Copy)]
pub enum StoreCause {
    /// The file stays unfinished.
    Open,
    Sync,
    /// A direct write with `O_DSYNC`, which is also an `fsync`.
    Write,
    Close(CloseKind),
}

impl Writing {
    /// Creates a file in the mount. It reaches the cluster with its first commit.
    ///
    /// The caller makes that commit before it replies. In a versioned bucket, the commit waits for
    /// `close` instead. So `O_EXCL` takes the name here.
    pub async fn create(
        &self,
        parent: &Inode,
        name: &OsStr,
        mut attributes: FileAttributes,
        flags: i32,
        requester: Requester,
    ) -> Result<OpenFile, Errno> {
        self.names.require(parent, Right::Write.into()).await?;
        if parent.is_vanished_directory() {
            return Err(Errno::NOENT);
        }

        let is_utf8 = name.to_str().is_some();
        let name = EntryName::new(parent.id, name);
        let path = name.path()?;
        let is_write_once = parent.is_write_once();

        // A bucket with versioning has only regular files, and their names are UTF-8.
        if is_write_once && !(is_utf8 && attributes.file_type == FileType::Regular) {
            return Err(Errno::PERM);
        }

        let id = self.context.reserved_ids.take(&self.context.client).await?;
        let is_exclusive = flags & O_EXCL != 0;
        let lifecycle = if !is_write_once {
            Lifecycle::New(NewFile { path, is_exclusive })
        } else if is_exclusive {
            // The cluster applies the directory's default ACL only to the placeholder.
            let placeholder = self.create_placeholder(&path, attributes, requester).await?;
            attributes.mode = posix_mode(&placeholder.attributes, &placeholder.extended);
            attributes.owner = placeholder.attributes.owner;
            Lifecycle::new_draft(path, DraftOrigin::CreatedExclusively(placeholder.revision()))
        } else {
            Lifecycle::new_draft(path, DraftOrigin::Created)
        };

        let now = Instant::now();
        let mut state = InodeState::new(id, lifecycle, attributes, now);
        state.handle_created_in(parent.id, &parent.state.lock());
        let inode = self.names.live.create_named(name, state, now);

        let space = parent.state.lock().edit().handle_file_created(attributes.modified, now);
        Ok(self.open_created(&inode, flags | O_CREAT, requester.subqueue, space))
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
        self.names.require(parent, Right::Write.into()).await?;
        if parent.is_write_once() {
            // A versioned bucket would refuse to link the file. This error makes programs fall back
            // to a named file.
            return Err(Errno::OPNOTSUPP);
        }

        let id = self.context.reserved_ids.take(&self.context.client).await?;
        let mut state = InodeState::new(id, Lifecycle::Nameless, attributes, Instant::now());
        state.handle_created_in(parent.id, &parent.state.lock());

        // Reuse the directory's free space estimate, which saves the first write a request. If the
        // estimate is wrong and writes are lost, linking the file fails later.
        let space = self.space.space_in(parent).await?;
        Ok(self.open_created(&self.names.live.create(state), flags, subqueue, space))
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
        let file = OpenFile::new(inode, flags, subqueue, &self.kernel);
        inode.state.lock().set_subqueue(subqueue);
        if let Some(estimate) = space {
            inode.adopt_estimate(estimate);
        }
        file
    }

    /// Commits a new draft at once if it may exceed a quota, so that `open` reports the error.
    pub async fn check_creation(&self, directory: &Inode, inode: &Arc<Inode>) -> Result<(), Errno> {
        let estimate = self.space.space_in(directory).await?;
        let lock = self.losses.lock_inode(inode).await;
        let has_space = inode.state.lock().edit().reserve_creation(estimate, &self.space.ledger);
        if has_space { Ok(()) } else { self.write_back.store_early(inode, lock).await.map(drop) }
    }

    /// Finishes a file, and makes all its changes durable and visible, for `fsync`.
    pub async fn synchronise(&self, file: &OpenFile) -> Result<(), Errno> {
        self.store_durably(file, StoreCause::Sync).await
    }

    /// Makes all changes of a file durable and visible.
    pub async fn store_durably(&self, file: &OpenFile, cause: StoreCause) -> Result<(), Errno> {
        // Even after a successful write-back, report any changes that were lost since the last
        // `fsync`.
        let outcome =
            self.store_open(file, cause, Durability::Stored).await.and(self.losses.take_loss(file));
        self.deferred.synchronise_subqueue(file.subqueue, file.inode.id, outcome).await
    }

    /// Gives a file that was just created its name in the cluster, or in the queue.
    pub async fn store_created(
        &self,
        file: &OpenFile,
        durability: Durability,
    ) -> Result<(), Errno> {
        // The call reports a failure. A retry would later leave a lock file that nobody holds.
        file.inode.state.lock().commits().set_failure_policy(OnFailure::Lose);
        self.store_open(file, StoreCause::Open, durability).await.and(self.losses.take_loss(file))
    }

    /// Like [`Writing::store_created`] for `O_EXCL`, which may need more than `durability`.
    pub async fn store_exclusive(
        &self,
        file: &OpenFile,
        durability: Durability,
    ) -> Result<(), Errno> {
        // A delegation proves nothing here: it is revoked if the mount is cut off after this call.
        self.store_created(file, durability.max(self.deferred.close_durability())).await?;

        file.inode.state.lock().set_created_at(Some(Instant::now()));
        Ok(())
    }

    /// Makes all changes to a file visible, for `close`. Without write-back, they are durable.
    ///
    /// If this reports lost changes, the next `fsync` reports them again.
    pub async fn flush(&self, file: &OpenFile, kind: CloseKind, thread: u32) -> Result<(), Errno> {
        // Only the last `close` publishes a new version.
        if file.inode.is_draft() && kind != CloseKind::Last {
            if kind == CloseKind::Killed {
                self.abandon_draft(&file.inode).await;
            }
            return file.check();
        }

        let durability = self.deferred.close_durability();
        // For an editing handle, only the feed needs to know of a kill, so the store need not wait.
        let is_producing = file.inode.state.lock().completion().is_producing(file.writer);
        let is_editing = !is_producing && file.inode.state.lock().edit().writers().has(file.writer);
        let is_awaited = file.inode.state.lock().edit().writers().awaits_close_of(file.writer);
        let (outcome, was_killed) = tokio::join!(
            biased;
            self.store_open(file, StoreCause::Close(kind), durability),
            async { is_editing && Box::pin(self.kernel.is_being_killed(thread)).await },
        );
        if was_killed {
            file.inode.state.lock().edit().writers().interrupt(file.writer);
        }
        file.inode.state.lock().set_created_at(None);
        outcome?;

        // Another client may delete the file next, which must not pass for an interruption.
        if is_awaited && kind == CloseKind::Last && durability == Durability::Stored {
            file.inode.state.lock().edit().writers().close(file.writer);
            Box::pin(self.open_files.report(std::slice::from_ref(&file.inode))).await;
        }
        if kind == CloseKind::Killed {
            Box::pin(self.finish_outside_buckets(&file.inode)).await?;
        }
        Ok(())
    }

    /// Finishes the file of a killed program, unless it may be in a bucket.
    ///
    /// Signals end many ordinary writers, such as `tee` before `head`. Their files would otherwise
    /// be no objects when their directory later moves into a bucket.
    async fn finish_outside_buckets(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        let can_finish = inode.state.lock().plan().can_finish_abandoned();
        if !can_finish || !self.is_outside_buckets(inode).await {
            return Ok(());
        }

        let lock = self.losses.lock_inode(inode).await;
        if inode.state.lock().edit().finish_abandoned() {
            drop(self.write_back.store_with(inode, lock, self.deferred.close_durability()).await?);
        }
        Ok(())
    }

    /// Returns true if the cluster confirms that a file is in no bucket.
    async fn is_outside_buckets(&self, inode: &Inode) -> bool {
        let id = inode.cluster_id();
        if self.context.wait_for_queued(id).await.is_err() {
            return false;
        }

        let client = &self.context.client;
        let Ok(file) = client.tree().stat(FileTarget::Inode(id)).await else { return false };
        let top = file.name.components().next().and_then(|top| str::from_utf8(top).ok());
        let Some(bucket) = top.and_then(|top| top.parse::<BucketName>().ok()) else { return true };

        let outcome = client.buckets().find(&bucket).await;
        outcome.is_err_and(|error| error.bucket_refusal() == Some(&BucketRefusal::NoSuchBucket))
    }

    /// Drops an unpublished version whose program was killed, because it may lack its end.
    async fn abandon_draft(&self, inode: &Inode) {
        let mut lock = self.losses.lock_inode(inode).await;
        if inode.is_draft() {
            let cause = WriteBackError::Final(Errno::CANCELED);
            self.losses.drop_changes_as_lost(inode, &mut lock, cause);
        }
    }

    /// Writes back an open file, and fails if any of its changes were lost while it was open.
    async fn store_open(
        &self,
        file: &OpenFile,
        cause: StoreCause,
        durability: Durability,
    ) -> Result<(), Errno> {
        let start = Instant::now();
        let earlier_syncs = file.syncs.load(Ordering::Relaxed);
        let lock = self.losses.lock_inode(&file.inode).await;

        // Writes and syncs take turns, so a sync that has ended meanwhile contained this write.
        // Syncing again for the writes since then would split a queue into ever smaller batches.
        let is_synced = file.syncs.load(Ordering::Relaxed) != earlier_syncs;
        if is_synced && matches!(cause, StoreCause::Write) {
            drop(lock);
            self.kernel.update_cache_after_write(file).await;
            return file.check();
        }

        {
            let mut state = file.inode.state.lock();
            let is_intact = file.check_with(&state).is_ok();
            match cause {
                StoreCause::Sync | StoreCause::Write if is_intact => state.edit().finish_file(),
                StoreCause::Close(CloseKind::Last) if is_intact => {
                    state.edit().close_file(file.writer);
                }
                StoreCause::Close(CloseKind::Duplicate) | StoreCause::Open => {}
                StoreCause::Close(_) | StoreCause::Sync | StoreCause::Write => {
                    state.edit().interrupt_file(file.writer);
                }
            }
        }
        if file.is_writer {
            self.deferred.assign_subqueue(&file.inode, file.subqueue);
        }

        // After waiting a whole timeout behind a failing write-back, report its error instead of
        // trying again. Otherwise each queued program would add another timeout.
        let outcome = match file.inode.store_error() {
            Some(error) if start.elapsed() >= self.context.settings.timeout => {
                drop(lock);
                Err(error)
            }
            _ if matches!(cause, StoreCause::Sync | StoreCause::Write) => {
                let outcome = self.write_back.sync(&file.inode, lock).await;
                outcome.map(|_lock| _ = file.syncs.fetch_add(1, Ordering::Relaxed))
            }
            _ => self.write_back.store_with(&file.inode, lock, durability).await.map(drop),
        };

        match cause {
            StoreCause::Write => self.kernel.update_cache_after_write(file).await,
            _ => self.kernel.update_cache(file).await,
        }
        outcome
            .and(file.check())
            .inspect_err(|error| self.losses.handle_failure(file.subqueue, *error))
    }

    /// Drops a handle, and writes back the changes that remain after its `close`.
    ///
    /// These come from memory-mapped writes, or from an interrupted `close`. Write-back errors are
    /// only logged.
    pub async fn release(&self, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.kernel.file(handle)?;
        if file.is_writer {
            if file.is_closer_killed.load(Ordering::Relaxed)
                || file.lacks_end.load(Ordering::Relaxed)
            {
                let unknown_thread = 0;
                let _ = Box::pin(self.flush(&file, CloseKind::Killed, unknown_thread)).await;
            }
            let mut lock = self.losses.lock_inode(&file.inode).await;

            // No `close` has finished the file if a mapping or another process outlasted it.
            let was_producing = file.inode.state.lock().completion().is_producing(file.writer);
            if file.check().is_ok() {
                file.inode.state.lock().edit().close_file(file.writer);
                file.inode.state.lock().edit().writers().close(file.writer);
            } else {
                file.inode.state.lock().edit().writers().interrupt(file.writer);
            }

            // Otherwise write back only for the last writer or after memory-mapped writes. The kernel sends
            // this request after `close` returns, so the pending changes may belong to the next
            // program that opened the file.
            let is_last_writer = file.inode.state.lock().handles().has_single_writer();
            let awaits_retry = file.inode.store_error().is_some();
            let is_mapped = file.is_mapped.load(Ordering::Relaxed);
            let finishes = was_producing && !file.inode.is_draft();
            if !awaits_retry && (is_last_writer || is_mapped || finishes) {
                drop(
                    self.write_back
                        .store_with(&file.inode, lock, self.deferred.close_durability())
                        .await,
                );
            } else if is_last_writer
                && self.context.writes_back()
                && let Err(error) = self.losses.check_subqueue(file.subqueue)
            {
                // `close` has failed. A retry could outlast the stop, and pass the lost changes.
                self.losses.drop_changes_as_lost(
                    &file.inode,
                    &mut lock,
                    WriteBackError::Final(error),
                );
            }
            self.open_files.add(&file.inode);
        }

        self.kernel.remove_handle(handle, &file);
        self.losses.keep_if_changed(&file.inode);
        Ok(())
    }
}
