//! Keeps restored files as private as they were. The trash and snapshots share these steps.
//!
//! A file is often protected only by a directory above it. So a missing directory comes back before
//! its entries do, and one that has taken its name must let in nobody else.

use super::access::Grants;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::id::InodeId;
use dfs_core::name::FileName;
use dfs_core::wire::metadata::{
    DirectoryInfo, FileAttributes, FileMode, FileOwner, FileTarget, ListEntry, PosixPermissions,
    Right, Rights,
};

/// The owner that root's mount shows for an inode without one.
const ROOT_OWNER: FileOwner = FileOwner { user: 0, group: 0 };
/// The mode bit that lets all users read.
const OTHER_READ: u32 = 0o004;

/// Returns true if, by owners, modes and ACLs, `directory` may admit a user whom `other` does not.
pub(super) fn admits_more(directory: &DirectoryInfo, other: &DirectoryInfo) -> bool {
    let permissions =
        |info: &DirectoryInfo| PosixPermissions::of_directory(&info.attributes, &info.extended);
    permissions(directory).admits_more_than(&permissions(other))
}

/// Returns true if another user's directory has replaced `former`, and one of them is private.
pub(super) fn is_foreign(live: &DirectoryInfo, former: &DirectoryInfo) -> bool {
    let user = |info: &DirectoryInfo| info.attributes.owner.unwrap_or(ROOT_OWNER).user;

    live.inode != former.inode.original()
        && user(live) != user(former)
        && (admits_more(live, former) || admits_more(former, live))
}

/// Returns the attributes that make `live` behave like `former`.
///
/// A mode or an owner cannot be removed, so this replaces those that `former` lacks.
fn restored_attributes(live: &ListEntry, former: &ListEntry) -> FileAttributes {
    let mut attributes = former.attributes();
    let is_file = matches!(former, ListEntry::File(_));

    if live.attributes().mode.is_some() {
        let default = if is_file { FileMode::DEFAULT_FILE } else { FileMode::DEFAULT_DIRECTORY };
        attributes.mode.get_or_insert(default);
    }

    // The new owner must not gain a private file, or lend its rights to a program.
    if attributes.owner.is_none() && live.attributes().owner.is_some() {
        let is_private = attributes.mode.is_some_and(|mode| u32::from(mode) & OTHER_READ == 0);
        attributes.owner = is_private.then_some(ROOT_OWNER);
        if is_file {
            attributes.mode = attributes.mode.map(FileMode::without_set_id);
        }
    }
    attributes
}

impl Tree {
    /// Gives `live` all attributes of `former`. Returns true if any differed.
    pub(super) async fn restore_facts(
        &self,
        live: &ListEntry,
        former: &ListEntry,
    ) -> Result<bool, ClientError> {
        self.set_facts(live, restored_attributes(live, former), former.extended()).await
    }

    /// Creates a directory with all attributes of `former`. Fails if the name is in use.
    pub(super) async fn recreate_directory(
        &self,
        name: &FileName,
        former: &DirectoryInfo,
    ) -> Result<InodeId, ClientError> {
        let directory = self.make_new_directory(name.clone(), former.attributes).await?;
        let entry = ListEntry::Directory(directory);

        // Undo what it has inherited from its parent, such as a default ACL.
        self.restore_facts(&entry, &ListEntry::Directory(former.clone())).await?;
        Ok(entry.inode())
    }

    /// Fails with [`ClientError::OtherDirectory`] unless `live` protects files as `former` did.
    pub(super) async fn check_substitute(
        &self,
        live: &DirectoryInfo,
        former: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        let former_inode = former.inode.original();
        if live.inode != former_inode && admits_more(live, former) {
            return Err(ClientError::OtherDirectory { directory: live.name.clone() });
        }
        self.check_grants(live, former_inode).await
    }

    /// Fails with [`ClientError::OtherDirectory`] if `live` adds a right that `former` lacks.
    ///
    /// Also fails if the caller cannot see the grants that would rule this out.
    pub(super) async fn check_grants(
        &self,
        live: &DirectoryInfo,
        former: InodeId,
    ) -> Result<(), ClientError> {
        // An implicit directory has no grants.
        if live.inode == former || !live.is_kept {
            return Ok(());
        }

        let target = FileTarget::Inode(live.inode);
        let is_manager = self.find_with_rights(target.clone()).await?.rights.has(Right::Manage);
        let may_add_rights = if is_manager {
            self.adds_rights(live.inode, former).await?
        } else {
            // Only a directory with grants, a quota or snapshots reports `unnamed` usage.
            self.usage(target).await?.usage.unnamed.is_some()
        };

        if may_add_rights {
            return Err(ClientError::OtherDirectory { directory: live.name.clone() });
        }
        Ok(())
    }

    /// Returns true if a grant on `live` gives more than those above it and those on `former`.
    async fn adds_rights(&self, live: InodeId, former: InodeId) -> Result<bool, ClientError> {
        let grants = Grants(&self.client).on(FileTarget::Inode(live)).await?;
        let (own_grants, mut former_grants): (Vec<_>, Vec<_>) =
            grants.into_iter().partition(|grant| grant.directory == live);
        if own_grants.is_empty() {
            return Ok(false);
        }

        match Grants(&self.client).on(FileTarget::Inode(former)).await {
            Ok(grants) => {
                former_grants.extend(grants.into_iter().filter(|grant| grant.directory == former));
            }
            // The directory has expired with its grants, or is hidden from the caller.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => {}
            Err(error) => return Err(error),
        }

        Ok(own_grants.iter().any(|grant| {
            let former_rights = former_grants
                .iter()
                .filter(|former_grant| former_grant.principal == grant.principal)
                .fold(Rights::NONE, |rights, former_grant| rights | former_grant.rights);
            !grant.rights.without(former_rights).is_empty()
        }))
    }
}
