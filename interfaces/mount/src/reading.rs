//! Opens and reads files: their revisions, extents and read-ahead.
//!
//! [`Reading`] decides which revision of a file a program sees, and when the mount must ask for a
//! newer one. It uses [`crate::writing`] where a read must include this mount's pending changes.

mod directory_reads;
mod freshness;
mod hole;
mod read;
mod sibling;

use crate::context::Context;
use crate::inode::Inode;
use crate::interface::Caller;
use crate::kernel::{Kernel, OpenFile};
use crate::names::Names;
use crate::state::{Author, Validity};
use crate::writing::Writing;
use dfs_client::{Right, Rights};
use dfs_core::wire::metadata::AttributeChange;
use directory_reads::DirectoryReads;
use libc::{O_ACCMODE, O_RDONLY, O_TRUNC, O_WRONLY};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::time::Instant;

/// Reads files, and keeps the open ones up to date.
pub struct Reading {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    names: Arc<Names>,
    writing: Arc<Writing>,
    directory_reads: Mutex<DirectoryReads>,
}

impl Reading {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        names: &Arc<Names>,
        writing: &Arc<Writing>,
    ) -> Arc<Reading> {
        Arc::new(Reading {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            names: Arc::clone(names),
            writing: Arc::clone(writing),
            directory_reads: Mutex::default(),
        })
    }

    /// Opens a file. The handle sees every change that any client stored before this call.
    ///
    /// `is_locked` returns true if a program in this mount has a lock on the file.
    pub async fn open(
        &self,
        inode: &Arc<Inode>,
        flags: i32,
        caller: Caller,
        author: Author,
        is_locked: impl FnOnce() -> bool,
    ) -> Result<OpenFile, Errno> {
        // Revalidate the cached file, and check the user's rights.
        self.writing.write_back.replay_orphaned(inode).await?;
        self.confirm(inode).await?;
        self.names.require(inode, needed_rights(flags)).await?;

        // In a versioned bucket, a truncating `open` starts a new version (a draft), and gets the
        // inode's write lock here.
        let draft_lock = self.writing.prepare_draft(inode, flags, is_locked).await?;
        let file =
            OpenFile::new(inode, flags, self.writing.deferred.subqueue_of(caller), &self.kernel);
        self.names.check_user(inode, caller.user)?;
        self.names.record_opener(inode, caller, flags);

        if let Some(lock) = draft_lock {
            self.writing.deferred.assign_subqueue(inode, file.subqueue);
            // No invalidation is needed, because the kernel drops its pages itself after `O_TRUNC`.
            self.writing.truncate(inode, lock, 0, AttributeChange::default(), author).await?;
            return Ok(file);
        }

        // An invalidation would void the replies to other threads. If they use the file, leave its
        // outdated pages to the kernel, which drops them when this `open` returns.
        if !inode.state.lock().kernel().is_contended(Instant::now()) {
            self.kernel.drop_outdated_cache(inode).await;
        }
        if flags & O_TRUNC != 0 {
            let lock = self.writing.losses.lock_inode(inode).await;
            let lock = self.writing.write_back.fold(inode, lock).await?;
            inode.state.lock().edit().begin_file(file.writer);
            self.writing.deferred.assign_subqueue(inode, file.subqueue);
            self.writing.truncate(inode, lock, 0, AttributeChange::default(), author).await?;
        }
        Ok(file)
    }

    /// Brings a file up to date, unless the same system call's lookup has done so.
    ///
    /// Fails with `ESTALE` if the file is gone.
    pub async fn confirm(&self, inode: &Arc<Inode>) -> Result<(), Errno> {
        if inode.state.lock().is_confirmed(Instant::now()) {
            return Ok(());
        }

        let lock = self.writing.losses.lock_inode(inode).await;
        let mut validity = self.names.refresh(inode).await?;
        if validity == Validity::Undecided {
            // Both this mount and another client have changed the file. The commit combines the
            // changes.
            let _lock = self.writing.write_back.store(inode, lock).await?;
            validity = self.names.refresh(inode).await?;
        }

        if validity == Validity::Gone { Err(Errno::STALE) } else { Ok(()) }
    }

    /// Stops idle read-ahead.
    pub fn trim_files(&self) {
        let is_link_busy =
            self.kernel.open_files().iter().any(|file| file.read_ahead.try_lock().is_err());

        for file in self.kernel.open_files() {
            file.stop_idle_reader(is_link_busy);
        }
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
