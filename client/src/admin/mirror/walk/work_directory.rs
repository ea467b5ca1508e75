//! Creates and deletes the *work directory*, which holds the entries that were in the way.
//!
//! It is deleted at the end of the round. So a renamed file or directory still exists when the walk
//! reaches its new name.

use super::{DELETED_AT_ONCE, Walk, file_of, first_page, is_directory, name_of};
use crate::admin::mirror::MirrorError;
use crate::admin::mirror::kept_roots::is_kept_roots;
use crate::admin::mirror::permissions::CLOSED_MODE;
use crate::admin::mirror::region::Region;
use crate::files::error::ClientError;
use dfs_core::model::IfNotEmpty;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    DeleteFile, FileAttributes, FileInfo, FilePath, FileTarget, KEPT_ROOTS_DIRECTORY,
};

impl Walk<'_> {
    pub(super) fn work_directory_path(&self, region: &Region) -> Result<FilePath, ClientError> {
        let name = FileName::new(self.plan.goal.work_directory())?;
        Ok(FilePath::in_directory(region.root, name))
    }

    /// Creates the work directory if necessary, and returns the path of `name` in it.
    pub async fn make_work_path(
        &self,
        region: &Region,
        name: String,
    ) -> Result<FilePath, ClientError> {
        let create = async || {
            // Keep out even the owner, which the directory inherits: the files are other users'.
            let attributes =
                FileAttributes { mode: Some(CLOSED_MODE.into()), ..self.plan.goal.time.into() };
            self.target
                .make_directory(self.work_directory_path(region)?, attributes)
                .await
                .map(|directory| directory.inode)
        };
        let directory = *region.work_directory.get_or_try_init(create).await?;

        Ok(FilePath::in_directory(directory, FileName::new(name)?))
    }

    /// Looks up a file in the work directory, without creating that directory.
    pub async fn find_work_file(
        &self,
        region: &Region,
        name: &str,
    ) -> Result<Option<FileInfo>, ClientError> {
        Ok(self.target.find(self.work_entry(region, name)?).await?.and_then(file_of))
    }

    /// Returns the path of `name` in the work directory, which need not exist.
    pub fn work_entry(&self, region: &Region, name: &str) -> Result<FileTarget, ClientError> {
        let name = FileName::new(format!("{}/{name}", self.plan.goal.work_directory()))?;
        Ok(FileTarget::Path(FilePath::in_directory(region.root, name)))
    }

    /// Removes the work directory, if this run or an earlier one created it.
    pub(super) async fn remove_work_directory(&self, region: &Region) -> Result<(), MirrorError> {
        let path = self.work_directory_path(region)?;
        let Some(directory) = self.target.find(FileTarget::Path(path.clone())).await? else {
            return Ok(());
        };

        match self.remove_recursively(path, directory.inode()).await {
            // A directory with snapshots must be kept, but a user's entry has the name for that.
            Err(ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameExists)) => {
                let cause = Box::new(MirrorError::ReservedName);
                Err(MirrorError::Name { name: KEPT_ROOTS_DIRECTORY.as_bytes().into(), cause })
            }
            result => Ok(result?),
        }
    }

    /// Moves a directory and everything below it to the trash.
    ///
    /// The cluster keeps a directory that has snapshots, under another name.
    pub(super) async fn remove_recursively(
        &self,
        path: FilePath,
        inode: InodeId,
    ) -> Result<(), ClientError> {
        self.remove_entries(inode).await?;

        self.target.remove_directory(path, IfNotEmpty::Fail, Some(inode)).await
    }

    /// Deletes everything below a directory, except what is kept for its snapshots.
    pub(super) async fn remove_entries(&self, inode: InodeId) -> Result<(), ClientError> {
        let request = first_page(inode, DELETED_AT_ONCE);

        // Always list the first page, because each pass removes the listed entries.
        loop {
            let mut entries = self.target.list_level_page(&request).await?.entries;
            entries.retain(|entry| !is_kept_roots(entry));
            if entries.is_empty() {
                return Ok(());
            }

            let mut files = Vec::new();
            for entry in entries {
                let entry_path = FilePath::in_directory(inode, name_of(&entry));
                if is_directory(&entry) {
                    Box::pin(self.remove_recursively(entry_path, entry.inode())).await?;
                } else {
                    files.push(DeleteFile { path: entry_path, expected: Some(entry.inode()) });
                }
            }

            if !files.is_empty() {
                self.target.delete_listed(files).await?;
            }
        }
    }
}
