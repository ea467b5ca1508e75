//! Creates directories, and links, removes, renames and exchanges names.

use super::{Requester, Writing};
use crate::entry_name::EntryName;
use crate::error::{errno, stale_errno};
use crate::inode::{Inode, WriteLock};
use dfs_client::{ClientError, FileTarget, Tree};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{EntryKind, IfExists, IfNotEmpty};
use dfs_core::wire::metadata::{
    BucketRefusal, Change, ChangeResult, DeleteFile, ExchangeNames, FileAttributes, ListEntry,
    MakeDirectory, MoveName, MovedName, RemoveDirectory,
};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use tokio::time::Instant;

impl Writing {
    /// Creates a directory, and caches its inode and name.
    pub async fn make_directory(
        &self,
        parent: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        requester: Requester,
    ) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        let request = MakeDirectory { path: name.path()?, attributes, is_exclusive: true };
        let directory = match self.deferred.defer_directory(parent, request, requester).await {
            Some(directory) => directory,
            None => {
                let tree = self.deferred.tree_for(requester)?;
                tree.make_new_directory(name.path()?, attributes).await.map_err(errno)?
            }
        };
        let inode = self.names.live.get_or_create(&ListEntry::Directory(directory), Instant::now());

        // The directory inherits its parent's rights, and whether it is in a versioned bucket.
        let access = parent.access();
        inode.state.lock().inherit_access(access, access.is_write_once());

        // It is also under the same quotas.
        if let Some(estimate) = parent.space_estimate() {
            inode.adopt_estimate(estimate);
        }

        self.names.live.record_name(name, Some(&inode), None);
        Ok(inode)
    }

    /// Adds a hard link to a file, which may be nameless so far.
    pub async fn link(
        &self,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &OsStr,
        requester: Requester,
    ) -> Result<Arc<Inode>, Errno> {
        let name = EntryName::new(parent.id, name);
        let _lock = self.store_before_naming(inode, requester).await?;
        let id = inode.cluster_id();

        let is_first_name = inode.state.lock().links().is_nameless();
        if is_first_name {
            // Refuse to link a file that has ever lost changes, because other clients would see it
            // incomplete.
            let known_losses = 0;
            inode.state.lock().check_losses(known_losses)?;
        }

        let tree = self.deferred.tree_for(requester)?;
        let outcome = tree.link(id, name.path()?, IfExists::Fail).await;
        self.names.handle_relinked(inode);

        let entry = outcome.map_err(stale_errno)?;
        let time = inode.state.lock().handle_changed(&entry, Instant::now());
        self.names.live.record_name(name, Some(inode), Some(time));

        if is_first_name && let Err(error) = self.inherit_replication(&entry, parent).await {
            tracing::warn!(
                file = inode.describe(),
                %error,
                "could not apply the directory's replication factor to a file"
            );
        }
        Ok(Arc::clone(inode))
    }

    /// Gives a formerly nameless file the replication factor of its new directory.
    async fn inherit_replication(
        &self,
        entry: &ListEntry,
        parent: &Inode,
    ) -> Result<(), ClientError> {
        let tree = self.context.client.tree();
        let replication = tree.replication(FileTarget::Inode(parent.id)).await?.copies;
        if matches!(entry, ListEntry::File(file) if file.replication != replication) {
            // `None` means the directory's replication factor.
            tree.set_replication(FileTarget::Inode(entry.inode()), None).await?;
        }
        Ok(())
    }

    /// Unlinks a file, or removes an empty directory.
    ///
    /// The request names the expected inode, because the kernel checked the permissions and the
    /// type of only that inode.
    pub async fn remove(
        &self,
        parent: &Inode,
        name: &OsStr,
        kind: EntryKind,
        requester: Requester,
    ) -> Result<(), Errno> {
        self.losses.admit_removal(requester.subqueue, requester.process)?;
        let name = EntryName::new(parent.id, name);
        let inode = self.names.live.named(&name).ok_or(Errno::STALE)?;
        // Take the write lock, and resolve any first commit whose outcome is unknown.
        let _lock = self.write_back.lock_decided(&inode).await?;

        // The cases are an unpublished version, an uncommitted new file, a stored file, and a
        // directory.
        if inode.is_draft() {
            self.remove_draft(&inode, parent, name, &self.deferred.unadmitted_tree(requester))
                .await?;
        } else if inode.is_local() {
            self.names.live.unlink_new_file(&inode, parent, &name, self.context.now());
        } else if kind == EntryKind::File {
            self.remove_file(&inode, name, requester).await?;
        } else if self.names.live.new_files(inode.id).is_empty() {
            self.remove_directory(&inode, name, requester).await?;
        } else {
            // The directory contains new files that the cluster does not know yet.
            return Err(Errno::NOTEMPTY);
        }

        Ok(())
    }

    /// Removes a name of a stored file. The caller holds its write lock.
    async fn remove_file(
        &self,
        inode: &Arc<Inode>,
        name: EntryName,
        requester: Requester,
    ) -> Result<(), Errno> {
        inode.state.lock().shown().check_same_owner()?;
        let path = name.path()?;
        let expected = Some(inode.cluster_id());

        let change = Change::DeleteFile(DeleteFile { path: path.clone(), expected });
        let file = match self.deferred.defer(change, vec![Arc::clone(inode)], requester).await {
            Some(ChangeResult::DeleteFile(file)) => file,
            _ => {
                let path = &path;
                let send = |tree: Tree| async move { tree.delete(path.clone(), expected).await };
                self.deferred.send_removal(requester, send).await?
            }
        };

        self.names.handle_relinked(inode);
        self.names.live.cached_names.lock().handle_removed(inode.id, &name);
        let time = inode.state.lock().handle_deleted(file, Instant::now());
        self.names.live.record_name(name, None, Some(time));
        Ok(())
    }

    /// Removes a directory, if it is empty.
    async fn remove_directory(
        &self,
        inode: &Arc<Inode>,
        name: EntryName,
        requester: Requester,
    ) -> Result<(), Errno> {
        let path = name.path()?;
        let expected = Some(inode.cluster_id());

        let removal = RemoveDirectory { path: path.clone(), when_empty: false, expected };
        let change = Change::RemoveDirectory(removal);
        if self.deferred.defer(change, vec![Arc::clone(inode)], requester).await.is_none() {
            let path = &path;
            let send = |tree: Tree| async move {
                tree.remove_directory(path.clone(), IfNotEmpty::Fail, expected).await
            };
            self.deferred.send_removal(requester, send).await?;
        }

        inode.state.lock().handle_unlinked(Instant::now());
        self.names.live.record_name(name, None, None);
        Ok(())
    }

    /// Renames a file or directory.
    ///
    /// A file is stored first, so that it never replaces another one without its content.
    pub async fn rename(
        &self,
        old_parent: &Inode,
        old_name: &OsStr,
        new_parent: &Inode,
        new_name: &OsStr,
        replaces: bool,
        requester: Requester,
    ) -> Result<(), Errno> {
        let old = EntryName::new(old_parent.id, old_name);
        let new = EntryName::new(new_parent.id, new_name);
        let inode = self.names.live.named(&old).ok_or(Errno::STALE)?;

        // A file in a versioned bucket cannot be renamed. `EXDEV` makes `mv` copy and delete it
        // instead.
        if inode.is_versioned() {
            return Err(Errno::XDEV);
        }
        let checked_target = self.names.live.named(&new);
        if replaces && checked_target.is_some() {
            finish_own_file(self, &inode, requester.process).await;
        }
        drop(self.store_before_naming(&inode, requester).await?);

        // Lock the replaced file, so that its first commit cannot race with this rename.
        let replaced_inode = self.names.live.named(&new).filter(|other| other.id != inode.id);
        let replaced_lock = match &replaced_inode {
            // The replaced directory contains new files that the cluster does not know yet.
            Some(other) if !self.names.live.new_files(other.id).is_empty() => {
                return Err(Errno::NOTEMPTY);
            }
            Some(other) => Some(self.write_back.lock_decided(other).await?),
            None => None,
        };

        // In a sticky directory, replace only a file whose owner the kernel has checked.
        let must_be_free = replaces
            && self.names.is_sticky(new_parent)
            && !self.has_checked_owner(&new, checked_target.as_deref()).await?;
        let replaces = replaces && !must_be_free;

        let expected = Some(inode.cluster_id());
        let request = MoveName { from: old.path()?, to: new.path()?, replaces, expected };
        let inodes = std::iter::once(&inode).chain(&replaced_inode).cloned().collect();
        let outcome =
            match self.deferred.defer(Change::MoveName(request.clone()), inodes, requester).await {
                Some(ChangeResult::MoveName(reply)) => Ok(reply),
                _ => self.deferred.tree_for(requester)?.rename(request).await,
            };
        self.names.handle_relinked(&inode);
        let reply = outcome.map_err(|error| match error {
            ClientError::Refused(
                reason @ (Refusal::CrossesMark | Refusal::Bucket(BucketRefusal::Sealed)),
            ) => {
                tracing::info!(
                    name = ?old_name,
                    %reason,
                    "a rename failed with EXDEV; `mv` copies instead"
                );
                Errno::XDEV
            }
            ClientError::NameExists { .. } if must_be_free => Errno::STALE,
            // Another machine has just created the target. The next try knows that.
            ClientError::Refused(Refusal::Bucket(BucketRefusal::Unfinished))
                if checked_target.is_none() && !inode.state.lock().links().has_several() =>
            {
                Errno::STALE
            }
            error => stale_errno(error),
        })?;

        let now = Instant::now();
        if let Some(replaced_inode) = &replaced_inode {
            replaced_inode.state.lock().handle_unlinked(now);
            self.names.handle_relinked(replaced_inode);
        }

        self.names.live.cached_names.lock().handle_renamed(inode.id, &old, &new);
        {
            let mut state = inode.state.lock();
            state.edit().expire_estimate(now);
            match reply {
                MovedName::File(file) => _ = state.handle_changed(&ListEntry::File(file), now),
                MovedName::Directory => state.handle_moved(new.directory, now),
            }
        }

        // In the cache, remove the old name, and point the new one to the inode.
        self.names.live.record_name(old, None, None);
        self.names.live.record_name(new, Some(&inode), None);

        drop(replaced_lock);
        Ok(())
    }

    /// Returns true if `name` exists, and has the owner of the inode that the kernel found there.
    async fn has_checked_owner(
        &self,
        name: &EntryName,
        inode: Option<&Inode>,
    ) -> Result<bool, Errno> {
        let Some(inode) = inode else { return Ok(false) };
        inode.state.lock().shown().check_same_owner()?;

        let entry = self.names.request_name(name).await?.entry;
        let owner =
            entry.map(|entry| self.context.ownership.shown_owner(entry.attributes().owner).user);
        Ok(owner == Some(self.names.permissions(inode).owner.user))
    }

    /// Swaps two names. Files are stored first, as for a rename.
    pub async fn exchange(
        &self,
        first_name: EntryName,
        second_name: EntryName,
        requester: Requester,
    ) -> Result<(), Errno> {
        let first = self.names.live.named(&first_name).ok_or(Errno::STALE)?;
        let second = self.names.live.named(&second_name).ok_or(Errno::STALE)?;
        for inode in [&first, &second] {
            finish_own_file(self, inode, requester.process).await;
            drop(self.store_before_naming(inode, requester).await?);
        }

        let expected = Some([first.cluster_id(), second.cluster_id()]);
        let request = ExchangeNames { paths: [first_name.path()?, second_name.path()?], expected };
        let entries =
            self.deferred.tree_for(requester)?.exchange(request).await.map_err(stale_errno)?;

        self.names.live.cached_names.lock().handle_renamed(first.id, &first_name, &second_name);
        self.names.live.cached_names.lock().handle_renamed(second.id, &second_name, &first_name);

        let new_names = [(first_name, second), (second_name, first)];
        for ((name, inode), entry) in new_names.into_iter().zip(entries) {
            inode.state.lock().handle_changed(&entry, Instant::now());
            self.names.handle_relinked(&inode);
            inode.state.lock().edit().expire_estimate(Instant::now());
            self.names.live.record_name(name, Some(&inode), None);
        }
        Ok(())
    }

    /// Writes back a file before it is linked or renamed, and returns its write lock.
    ///
    /// A new name publishes a file, so this finishes one that a program of this mount has abandoned.
    ///
    /// Fails if changes were lost meanwhile, or with `EPERM` if it is being written in a versioned
    /// bucket.
    async fn store_before_naming(
        &self,
        inode: &Arc<Inode>,
        requester: Requester,
    ) -> Result<WriteLock, Errno> {
        if inode.is_versioned() {
            return Err(Errno::PERM);
        }

        let losses = inode.loss_count();
        let lock = self.write_back.fold(inode, self.losses.lock_inode(inode).await).await?;
        let mut lock = self.write_back.store_early(inode, lock).await?;
        inode.state.lock().check_losses(losses)?;
        inode.state.lock().shown().check_same_owner()?;

        if inode.state.lock().edit().finish_abandoned() {
            self.deferred.assign_subqueue(inode, requester.subqueue);
            lock = self.write_back.store_early(inode, lock).await?;
        }
        Ok(lock)
    }
}

/// Treats the handles that `process` has opened as closed, before their file replaces another one.
///
/// The program declares its file complete, as with `close`. A bucket would refuse an unfinished one.
async fn finish_own_file(writing: &Writing, inode: &Arc<Inode>, process: u32) {
    if !inode.has_writers() || inode.is_versioned() {
        return;
    }

    let mut files = writing.kernel.open_files();
    files.retain(|file| {
        Arc::ptr_eq(&file.inode, inode)
            && file.opener == process
            && inode.state.lock().completion().is_producing(file.writer)
    });
    if files.iter().any(|file| file.can_map) {
        // Fetch the modified pages of mappings.
        writing.kernel.drop_cache(inode).await;
    }

    let _lock = writing.losses.lock_inode(inode).await;
    for file in files.iter().filter(|file| file.check().is_ok()) {
        inode.state.lock().edit().close_file(file.writer);
    }
}
