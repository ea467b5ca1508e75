//! Moves entries of the target out of the way, and directories to their new paths.
//!
//! An entry that is in the way moves to the work directory. A file that another file replaces gets
//! a second name there, and keeps its own until it is replaced.

use super::{DELETED_AT_ONCE, Walk, first_page, is_directory, name_of};
use crate::admin::mirror::directories::path_of;
use crate::admin::mirror::permissions::closing;
use crate::admin::mirror::region::{Region, is_versioned_bucket, move_without_versions};
use crate::admin::mirror::{MirrorError, set_mirrored_attributes};
use crate::files::error::ClientError;
use dfs_core::limit::LINKS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{DirectoryInfo, FilePath, FileTarget, ListEntry, MoveName};

impl Walk<'_> {
    /// Prepares `path`, where the target has the unrelated `live_entry`, for `goal_entry`.
    pub(super) async fn make_way(
        &self,
        region: &Region,
        path: &FilePath,
        live_entry: &ListEntry,
        goal_entry: &ListEntry,
    ) -> Result<(), MirrorError> {
        let (ListEntry::File(old_file), ListEntry::File(new_file)) = (live_entry, goal_entry)
        else {
            return self.remove_name(region, path, live_entry).await;
        };

        // An object that gives way to a symbolic link needs a delete marker.
        let changes_type = old_file.attributes.file_type != new_file.attributes.file_type;
        if changes_type || old_file.links >= LINKS_MAX {
            return self.remove_name(region, path, live_entry).await;
        }

        // The old file stays until it is replaced. A second name keeps it out of the trash then, in
        // case the source has renamed it.
        if !region.has_versioning && self.plan.common.is_some() {
            let work_path = self.make_work_path(region, format!("old-{}", old_file.inode)).await?;
            self.target.link(old_file.inode, work_path, IfExists::Replace).await?;
        }
        Ok(())
    }

    /// Frees `path`, where the target has `entry`.
    ///
    /// With versioning, files are deleted where they are, so that their keys keep them as versions.
    pub(super) async fn remove_name(
        &self,
        region: &Region,
        path: &FilePath,
        entry: &ListEntry,
    ) -> Result<(), MirrorError> {
        if is_versioned_bucket(&self.target, path.start, entry).await? {
            self.remove_entries(entry.inode()).await?;
        } else if !region.has_versioning || is_directory(entry) {
            self.move_aside(region, path, entry.inode()).await?;
        } else {
            self.target.delete(path.clone(), Some(entry.inode())).await?;
        }
        Ok(())
    }

    /// Moves `inode` from `from` to the work directory, which is deleted at the end of the round.
    async fn move_aside(
        &self,
        region: &Region,
        from: &FilePath,
        inode: InodeId,
    ) -> Result<(), MirrorError> {
        let work_name = format!("old-{:032x}", self.target.client.world.entropy.wide_number());
        let to = self.make_work_path(region, work_name).await?;

        // Look the name up again under the lock: another step may have just moved this directory to
        // its final path.
        let guard = self.move_lock.lock().await;
        let current_inode =
            self.target.find(FileTarget::Path(from.clone())).await?.map(|entry| entry.inode());
        if current_inode != Some(inode) {
            return Ok(());
        }
        let request = MoveName { from: from.clone(), to, replaces: false, expected: Some(inode) };
        let result = self.rename(region, request).await;
        drop(guard);

        // The move fails if it makes the paths below a directory too long. If the source has
        // deleted that directory, move its entries instead: only they may still be needed. A resync
        // can copy any directory again.
        let Err(error) = result else { return Ok(()) };
        let is_too_long =
            matches!(error, ClientError::Refused(Refusal::TooDeep | Refusal::NameTooLong));
        let is_resync = self.plan.common.is_none();
        if is_too_long && (is_resync || self.is_deleted_at_source(inode).await?) {
            // No other region needs the inodes below a directory with snapshots.
            if self.nested_roots().await?.contains(&inode) {
                return Ok(self.remove_recursively(from.clone(), inode).await?);
            }
            return self.dismantle_directory(region, from, inode).await;
        }
        Err(error.into())
    }

    /// Moves a directory's entries to the work directory one by one, and then removes it.
    async fn dismantle_directory(
        &self,
        region: &Region,
        path: &FilePath,
        inode: InodeId,
    ) -> Result<(), MirrorError> {
        let request = first_page(inode, DELETED_AT_ONCE);

        // Always list the first page, because each pass removes the listed entries.
        loop {
            let entries = self.target.list_level_page(&request).await?.entries;
            if entries.is_empty() {
                return Ok(self
                    .target
                    .remove_directory(path.clone(), IfNotEmpty::Fail, Some(inode))
                    .await?);
            }

            for entry in entries {
                let entry_path = FilePath::in_directory(inode, name_of(&entry));
                Box::pin(self.move_aside(region, &entry_path, entry.inode())).await?;
            }
        }
    }

    /// Moves a directory from wherever it is now to `to`, and returns it.
    ///
    /// This cannot form a cycle, because all directories above `to` are already at their final
    /// paths.
    pub(super) async fn move_directory(
        &self,
        region: &Region,
        inode: InodeId,
        to: FilePath,
    ) -> Result<DirectoryInfo, MirrorError> {
        let _guard = self.move_lock.lock().await;
        let Some(ListEntry::Directory(mut copy)) =
            self.target.find(FileTarget::Inode(inode)).await?
        else {
            return Err(MirrorError::Differs);
        };

        // Close the directory until it is finished: its new parents may not protect its old entries.
        if copy.parent != to.start {
            let request = closing(inode, &ListEntry::Directory(copy.clone()));
            copy.attributes = request.attributes;
            copy.extended = request.extended.clone();
            set_mirrored_attributes(&self.target, request).await?;
        }

        let from = path_of(&copy)?;
        self.rename(region, MoveName { from, to, replaces: false, expected: Some(inode) }).await?;
        Ok(copy)
    }

    /// Moves an entry that is not at its final path. The caller must hold `move_lock`.
    async fn rename(&self, region: &Region, request: MoveName) -> Result<(), ClientError> {
        if region.has_versioning {
            Box::pin(move_without_versions(&self.target, request)).await
        } else {
            self.target.rename(request).await.map(drop)
        }
    }
}
