//! Restores a file's contents and hard links, in its live inode if possible.

use super::{CLOSED_MODE, RollbackRun};
use crate::files::change::writer::FileCopy;
use crate::files::commit::{Preserve, Replace};
use crate::files::error::{ClientError, ErrorKind};
use dfs_core::model::IfExists;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{AttributeChange, FileInfo, FileType, ListEntry, PosixPermissions};
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// A file to restore.
pub(super) struct FileStep {
    /// The full live path.
    pub name: FileName,
    /// The file in the snapshot.
    pub past: FileInfo,
    /// The file that has the name now, if any.
    pub live: Option<FileInfo>,
}

/// The result of a [`FileStep`].
pub(super) struct RestoredFile {
    pub inode: InodeId,
    /// False if the file already matched the snapshot.
    pub is_changed: bool,
}

impl RollbackRun {
    /// Restores one name of a file with hard links. Returns true if anything changed.
    pub(super) async fn restore_link(
        &mut self,
        name: &[u8],
        mut step: FileStep,
    ) -> Result<bool, ClientError> {
        // Link to the inode that another name of the file was restored to, or else to the original
        // inode if it may be reused.
        let original = step.past.inode.original();
        let restored_inode = self.restored_links.get(&original).copied();
        let may_reuse_original = !self.is_copy && !self.shared_inodes.contains(&original);
        let link_target = if restored_inode.is_none() && may_reuse_original {
            Some(original)
        } else {
            restored_inode
        };

        let mut has_new_link = false;
        if let Some(inode) = link_target
            && step.live.as_ref().is_none_or(|live| live.inode != inode)
        {
            match self.pins.resolve(&step.name).link(&self.tree, inode, IfExists::Replace).await {
                Ok(ListEntry::File(file)) => {
                    step.live = Some(file);
                    has_new_link = true;
                }
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // A grant made after the snapshot can forbid the link. Record the failure; the name
                // gets a separate file.
                Err(error @ ClientError::Refused(Refusal::CrossesMark))
                    if restored_inode.is_some() =>
                {
                    self.record(name, Err::<(), _>(error))?;
                }
                // Continue without the link: the inode has expired, or has left the directory.
                _ => {}
            }
        }

        // Restore the contents only once for all names.
        if step.live.as_ref().is_some_and(|live| Some(live.inode) == restored_inode) {
            return Ok(has_new_link);
        }

        let lost = self.find_lost(std::slice::from_ref(&step)).await?;
        let file = self.restore_file(step, &lost).await?;
        self.restored_links.insert(original, file.inode);
        Ok(has_new_link || file.is_changed)
    }

    /// Restores files concurrently, and returns a result for each.
    pub(super) async fn restore_files(
        &self,
        steps: Vec<FileStep>,
    ) -> Result<Vec<Result<RestoredFile, ClientError>>, ClientError> {
        let lost = self.find_lost(&steps).await?;
        let restores: Vec<_> =
            steps.into_iter().map(|step| self.restore_file(step, &lost)).collect();
        Ok(join_all(restores).await)
    }

    /// Returns the snapshot's files that must not be copied, because their data is unreadable.
    async fn find_lost(&self, steps: &[FileStep]) -> Result<BTreeSet<InodeId>, ClientError> {
        // A mirror must undo its round anyway, and then repairs the lost files.
        if self.is_exact() {
            return Ok(BTreeSet::new());
        }

        let files: Vec<&FileInfo> = steps.iter().map(|step| &step.past).collect();
        self.tree.find_lost(&files).boxed().await
    }

    /// Restores a file's contents and attributes, in the live inode if possible.
    async fn restore_file(
        &self,
        step: FileStep,
        lost: &BTreeSet<InodeId>,
    ) -> Result<RestoredFile, ClientError> {
        // `past` is the file in the snapshot, and `live` the file that has its name now.
        let FileStep { name, past, live } = step;
        let live = live.filter(|live| self.may_reuse(live, &past));
        let is_up_to_date = live.as_ref().is_some_and(|live| {
            has_same_bytes(live, &past) && (!*live.is_unfinished || *past.is_unfinished)
        });

        if !is_up_to_date && lost.contains(&past.inode) {
            return Err(ClientError::SourceLost);
        }

        // Keep the current file, or rewrite it in place. If neither works, replace it with a copy.
        let reused_file = match live {
            Some(live) if is_up_to_date => Some(live),
            Some(live) if live.attributes.file_type == FileType::Regular => {
                self.rewrite(&live, &past).await?
            }
            _ => None,
        };
        let past_entry = ListEntry::File(past.clone());
        if let Some(file) = reused_file {
            let inode = file.inode;
            match self.restore_attributes(&ListEntry::File(file), &past_entry).await {
                // Other headers need a new version of the object.
                Err(error) if error.is_write_once() => {}
                result => return Ok(RestoredFile { inode, is_changed: result? || !is_up_to_date }),
            }
        }

        let path = self.pins.resolve(&name).path;
        let change = Preserve::All.change(past.attributes);
        let copy = FileCopy::to_name(&self.tree, &past, path, Replace::Any, change);
        let file = Box::pin(copy.with_completion_of(&past).run()).await?;
        let inode = file.inode;
        self.restore_attributes(&ListEntry::File(file), &past_entry).await?;
        Ok(RestoredFile { inode, is_changed: true })
    }

    /// Returns true if the snapshot's file `past` may be restored into the current inode `live`.
    fn may_reuse(&self, live: &FileInfo, past: &FileInfo) -> bool {
        // Do not change an inode that may have other names outside of the rollback.
        let owns_all_links =
            live.links == 1 || (past.links > 1 && !self.shared_inodes.contains(&live.inode));
        if !owns_all_links || live.attributes.file_type != past.attributes.file_type {
            return false;
        }

        // Reuse the same inode, or one with equal bytes that no other restored name needs.
        let is_original = live.inode == past.inode.original();
        let is_equal_copy = past.links == 1
            && has_same_bytes(live, past)
            && !self.unlinked_inodes.contains(&live.inode);
        is_original || is_equal_copy
    }

    /// Restores the bytes of `live` in place. Returns `None` if a new file is needed instead.
    async fn rewrite(
        &self,
        live: &FileInfo,
        past: &FileInfo,
    ) -> Result<Option<FileInfo>, ClientError> {
        // Close a file whose permissions have changed, until the old ones are restored too.
        let has_same_permissions = PosixPermissions::of_file(&live.attributes, &live.extended)
            == PosixPermissions::of_file(&past.attributes, &past.extended);
        let change = AttributeChange {
            mode: (!has_same_permissions).then(|| CLOSED_MODE.into()),
            owner: past.attributes.owner,
            clears_set_id: true,
            ..AttributeChange::default()
        };

        let copy = FileCopy::to_inode(&self.tree, past, live.inode, change);
        match Box::pin(copy.with_completion_of(past).run()).await {
            Ok(file) => Ok(Some(file)),
            // With hard links, do not fall back to a new file: it would have only one of the names.
            Err(error) if error.kind() == ErrorKind::Unavailable || live.links > 1 => Err(error),
            // Fall back to a new file. A bucket with versioning, for example, refuses changes in
            // place.
            Err(_) => Ok(None),
        }
    }
}

/// Returns true if both files are empty, or consist of the same blob.
pub(super) fn has_same_bytes(live: &FileInfo, past: &FileInfo) -> bool {
    let has_same_blob = live.blob.is_some() && live.blob == past.blob;
    live.size == past.size && (past.size == 0 || has_same_blob)
}
