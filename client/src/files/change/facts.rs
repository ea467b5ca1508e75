//! Gives a file or directory the owner, mode, ACLs and extended attributes of another one.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::wire::metadata::{
    ACCESS_ACL, AttributeChange, DirectoryInfo, ExtendedAttributes, ExtendedChange, FileAttributes,
    FileTarget, ListEntry, is_volume_attribute, posix_mode,
};
use futures_util::stream::{FuturesUnordered, StreamExt};

impl Tree {
    /// Sets an entry's times, owner, mode and extended attributes. Returns true if any differed.
    ///
    /// Other extended attributes are removed. An absent owner, mode or access time stays as it is.
    /// So do the identity and the size of a Kubernetes volume.
    ///
    /// # Errors
    /// The entry no longer exists, an ACL is invalid, or the extended attributes are too large.
    pub async fn set_facts(
        &self,
        entry: &ListEntry,
        attributes: FileAttributes,
        extended: &ExtendedAttributes,
    ) -> Result<bool, ClientError> {
        let mut volume_attributes = entry.extended().0.clone();
        volume_attributes.retain(|name, _| is_volume_attribute(name));
        let mut extended = extended.clone();
        extended.0.extend(volume_attributes);
        let extended = &extended;

        let change = AttributeChange {
            modified: Some(attributes.modified),
            accessed: attributes.accessed,
            mode: posix_mode(&attributes, extended),
            owner: attributes.owner,
            clears_set_id: false,
        };
        let stored_attributes = entry.attributes();
        let mode = posix_mode(&stored_attributes, entry.extended());
        let old_attributes = FileAttributes { mode, ..stored_attributes };
        if change.apply(old_attributes) == old_attributes && entry.extended() == extended {
            return Ok(false);
        }

        // Set the owner, the mode and the ACL in one request: a mix of old and new could open the
        // file. Always send a mode, or the mask of a removed ACL would become the group's rights.
        let acl = extended.0.get(ACCESS_ACL);
        let acl_change = (acl != entry.extended().0.get(ACCESS_ACL))
            .then(|| ExtendedChange { name: ACCESS_ACL.to_owned(), value: acl.cloned() });
        let change = AttributeChange { mode: change.mode.or(stored_attributes.mode), ..change };
        let target = FileTarget::Inode(entry.inode());
        let changed_entry = self.set_attributes(target.clone(), change, acl_change).await?;

        self.set_extended(target, changed_entry.extended(), extended).await?;
        Ok(true)
    }

    /// Changes the extended attributes of a file or directory from `old_set` to `new_set`.
    ///
    /// Both must have the same access ACL, which can change safely only together with the mode.
    async fn set_extended(
        &self,
        target: FileTarget,
        old_set: &ExtendedAttributes,
        new_set: &ExtendedAttributes,
    ) -> Result<(), ClientError> {
        let removals =
            old_set.0.keys().filter(|name| !new_set.0.contains_key(*name)).map(|name| (name, None));
        let updates = new_set.0.iter().filter(|(name, value)| old_set.0.get(*name) != Some(value));

        // Remove attributes first, because their total size is limited.
        for (name, value) in
            removals.chain(updates.map(|(name, value)| (name, Some(value.clone()))))
        {
            let change = ExtendedChange { name: name.clone(), value };
            self.set_attributes(target.clone(), AttributeChange::default(), Some(change)).await?;
        }

        Ok(())
    }

    /// Restores the modification times of directories after entries were added to them.
    pub(crate) async fn set_directory_times(
        &self,
        directories: &[DirectoryInfo],
    ) -> Result<(), ClientError> {
        for batch in directories.chunks(CHANGES_IN_FLIGHT_MAX) {
            let mut changes = FuturesUnordered::new();
            for directory in batch {
                let change = AttributeChange {
                    modified: Some(directory.attributes.modified),
                    ..AttributeChange::default()
                };
                changes.push(self.set_attributes(FileTarget::Inode(directory.inode), change, None));
            }

            while let Some(result) = changes.next().await {
                // Ignore a directory that another client has removed.
                if let Err(error) = result
                    && error.kind() != ErrorKind::NotFound
                {
                    return Err(error);
                }
            }
        }

        Ok(())
    }
}
