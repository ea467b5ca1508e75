//! Takes one file or directory out of the trash.

use super::Trash;
use super::listing::TrashListing;
use super::parents::ParentRestorer;
use crate::admin::former_access::{PinnedName, restore_facts};
use crate::files::commit::{Preserve, Replace};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::object::Objects;
use crate::files::object::bucket::Buckets;
use dfs_core::model::{IfExists, NameMatch};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{
    BucketName, BucketRefusal, DeletedFile, FileInfo, FileTarget, KeyItem, KeySelection, ListEntry,
    ObjectKey, OpenObject, PartRange, RemovalReason, Versioning,
};

/// Maximum number of object versions that are searched for one to restore.
const SEARCHED_VERSIONS_MAX: u32 = 256;

impl Trash<'_> {
    /// Restores the file that was last deleted, replaced or overwritten at `name`, as `to`.
    ///
    /// A removed file keeps its inode, and an overwritten version becomes a new file. `replace`
    /// must be [`Replace::Never`] or [`Replace::Any`]. To restore an earlier version, copy its
    /// revision.
    ///
    /// # Errors
    /// No file with this name can be restored, `to` exists and must not be replaced, or the file
    /// would return into [another directory](ClientError::OtherDirectory).
    pub async fn restore(
        self,
        name: &FileName,
        to: FileName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        // Take the name's latest file from the trash, or else an older S3 version.
        let mut trash = TrashListing::new(self.tree, name.into(), NameMatch::Whole);
        let mut parents = ParentRestorer::new(self.tree);
        let is_in_place = to == *name;

        while let Some(item) = trash.next().await? {
            let ListEntry::File(file) = &item.entry else { continue };
            if is_in_place {
                parents.prepare(&item).await?;
            }
            return self.bring_back(file, item.reason, &parents.resolve(&to), replace).await;
        }

        let Some(file) = Box::pin(self.older_version(name)).await? else {
            return Err(ClientError::NotFound { target: name.clone().into() });
        };
        if is_in_place {
            parents.prepare_expired(name).await?;
        }
        self.bring_back(&file, RemovalReason::Replaced, &parents.resolve(&to), replace).await
    }

    /// Links an inode at `to`, or copies a revision there.
    ///
    /// `replace` must be [`Replace::Never`] or [`Replace::Any`].
    pub async fn restore_id(
        self,
        id: FileTarget,
        to: FileName,
        replace: Replace,
    ) -> Result<ListEntry, ClientError> {
        let mut parents = ParentRestorer::new(self.tree);
        match self.removal_of(&id, &to).await {
            Ok(Some(item)) => parents.prepare(&item).await?,
            Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
            // The caller has chosen a new name, or may not list the old one.
            _ => {}
        }

        let to = parents.resolve(&to);
        if let FileTarget::Inode(inode) = id {
            let if_exists =
                if replace == Replace::Any { IfExists::Replace } else { IfExists::Fail };
            match to.link(self.tree, inode, if_exists).await {
                // Fall back to a copy, because a bucket with versioning accepts only new versions.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                result => return result,
            }
        }

        let file = self.tree.stat(id).await?;
        Box::pin(self.copy_exactly(&file, &to, replace)).await.map(ListEntry::File)
    }

    /// Returns the trash item for the last time that an inode or a revision lost this name.
    pub(super) async fn removal_of(
        self,
        id: &FileTarget,
        name: &FileName,
    ) -> Result<Option<DeletedFile>, ClientError> {
        let inode = match id {
            FileTarget::Inode(inode) => *inode,
            FileTarget::Revision(revision) => revision.inode,
            FileTarget::Path(_) => return Ok(None),
        };

        // The trash lists a directory with a trailing slash.
        for listed_name in [NameBytes::from(name), name.prefix()] {
            let mut trash = TrashListing::new(self.tree, listed_name, NameMatch::Whole);
            while let Some(item) = trash.next().await? {
                if item.entry.inode() == inode {
                    return Ok(Some(item));
                }
            }
        }
        Ok(None)
    }

    /// Copies a revision with all its attributes, and with none of the file that it replaces.
    async fn copy_exactly(
        self,
        file: &FileInfo,
        to: &PinnedName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        let result = self.tree.copy_preserving(file, to.path.clone(), replace, Preserve::All).await;
        let copy = result.map_err(|error| to.name_error(error))?;
        let copy = FileInfo { name: to.full_name.clone(), ..copy };

        let former = ListEntry::File(file.clone());
        if !restore_facts(self.tree, &ListEntry::File(copy.clone()), &former).await? {
            return Ok(copy);
        }
        let restored_file = self.tree.stat(FileTarget::Inode(copy.inode)).await?;
        Ok(FileInfo { name: copy.name, ..restored_file })
    }

    /// Restores a trashed file or an older version at `to`, by a link if possible.
    pub(super) async fn bring_back(
        self,
        file: &FileInfo,
        reason: RemovalReason,
        to: &PinnedName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        // An overwritten version must be copied, because its inode now holds newer bytes.
        if reason != RemovalReason::Overwritten {
            let if_exists =
                if replace == Replace::Any { IfExists::Replace } else { IfExists::Fail };
            match to.link(self.tree, file.inode, if_exists).await {
                Ok(ListEntry::File(linked_file)) => return Ok(linked_file),
                Ok(ListEntry::Directory(_)) => {
                    return Err(ClientError::InvalidReply("a restored file is a directory"));
                }
                // Fall back to a copy, because a bucket with versioning does not allow links.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                Err(error) => return Err(error),
            }
        }

        Box::pin(self.copy_exactly(file, to, replace)).await
    }

    /// Restores `file` in place of the current file, unless that predates `cutoff`.
    ///
    /// A current file from before then was renamed into place and may be the only copy, so it stays
    /// and the call fails with `NameExists`. `latest_item` is the number of the name's last trash
    /// item before this call.
    pub(super) async fn replace_newer(
        self,
        file: &FileInfo,
        reason: RemovalReason,
        to: &PinnedName,
        latest_item: u64,
        cutoff: WallTime,
    ) -> Result<(), ClientError> {
        let name = file.name.clone();
        self.bring_back(file, reason, to, Replace::Any).await?;

        // Only the trash reports when a file was written. So check the replaced file there, and
        // undo the replacement if it is too old.
        let mut trash = TrashListing::new(self.tree, (&name).into(), NameMatch::Whole)
            .with_cutoff(Some(cutoff));
        let item = trash.next().await?;
        if let Some(DeletedFile {
            entry: ListEntry::File(replaced_file), number, written_ms, ..
        }) = item
            && number > latest_item
            && written_ms.zip(trash.cutoff_ms).is_some_and(|(ms, cutoff_ms)| ms > cutoff_ms)
        {
            self.bring_back(&replaced_file, RemovalReason::Replaced, to, Replace::Any).await?;
            return Err(ClientError::NameExists { name });
        }
        Ok(())
    }

    /// Returns the newest noncurrent version of an object. Such versions outlast the trash.
    async fn older_version(self, name: &FileName) -> Result<Option<FileInfo>, ClientError> {
        let Some((bucket_name, key)) = BucketName::split(name) else { return Ok(None) };
        let bucket = match Buckets(&self.tree.client).find(&bucket_name).await {
            Ok(reply) if reply.info.versioning != Versioning::Off => reply.info.directory,
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            _ => return Ok(None),
        };

        let keys = KeySelection {
            bucket,
            prefix: key.to_owned(),
            delimiter: String::new(),
            after: String::new(),
            limit: SEARCHED_VERSIONS_MAX,
        };
        let page = Objects(&self.tree.client).list_versions(keys, None).await?;

        // Skip the current version, and the delete markers, which have no digests.
        let version = page.items.into_iter().skip(1).find_map(|item| match item {
            KeyItem::One(object) if object.key == key && object.digests.is_some() => {
                Some(object.version)
            }
            _ => None,
        });
        let Some(version) = version else { return Ok(None) };

        let key = ObjectKey { bucket, name: FileName::new(key)?, is_directory: false };
        let request =
            OpenObject { key, version: Some(version), parts: PartRange::default(), locates: false };
        Ok(Objects(&self.tree.client).open(&request).await?.file)
    }
}
