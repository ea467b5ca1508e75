//! Keeps restored files as private as they were. The trash and snapshots share these steps.
//!
//! A file is often protected only by a directory above it. So a missing directory comes back before
//! its entries do, and one that has taken its name must let in nobody else.

use super::access::Grants;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::model::IfExists;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    DirectoryInfo, FileAttributes, FileInfo, FileMode, FileOwner, FilePath, FileTarget, ListEntry,
    PosixPermissions, Right, Rights,
};
use std::collections::BTreeMap;

/// The owner that root's mount shows for an inode without one.
pub(super) const ROOT_OWNER: FileOwner = FileOwner { user: 0, group: 0 };

/// The directories that a restore has checked, by full path.
///
/// Requests start at their inodes, as with openat(2). So a directory that takes one of their names
/// after the check gets no files.
#[derive(Default)]
pub(super) struct PinnedDirectories(BTreeMap<Vec<u8>, InodeId>);

/// A name to restore, and the path by which requests reach it.
#[derive(Clone)]
pub(super) struct PinnedName {
    pub(super) full_name: FileName,
    pub(super) path: FilePath,
}

impl PinnedDirectories {
    /// Pins `directory` at `name`, unless it is implicit and can vanish during the restore.
    pub(super) fn pin(&mut self, name: &FileName, directory: &DirectoryInfo) {
        if directory.is_kept {
            self.0.insert(name.as_bytes().to_vec(), directory.inode);
        }
    }

    /// Returns the directory that is pinned at this full path.
    pub(super) fn get(&self, path: &[u8]) -> Option<InodeId> {
        self.0.get(path).copied()
    }

    /// Forgets all directories but those above `name`, and the one at `name` if it is `inode`.
    pub(super) fn retain_path(&mut self, name: &FileName, inode: Option<InodeId>) {
        self.0.retain(|path, pinned| match name.as_bytes().strip_prefix(path.as_slice()) {
            Some([]) => inode == Some(*pinned),
            rest => rest.is_some_and(|rest| rest.starts_with(b"/")),
        });
    }

    /// Returns `name` with a path that starts at the deepest pinned directory above it.
    pub(super) fn resolve(&self, name: &FileName) -> PinnedName {
        let bytes = name.as_bytes();
        let mut slashes = (0..bytes.len()).rev().filter(|index| bytes[*index] == b'/');
        let path = slashes.find_map(|slash| {
            let start = self.get(&bytes[..slash])?;
            let relative_name = FileName::new(&bytes[slash + 1..]).ok()?;
            Some(FilePath { start, ..FilePath::from(relative_name) })
        });

        PinnedName { full_name: name.clone(), path: path.unwrap_or_else(|| name.clone().into()) }
    }
}

impl PinnedName {
    /// Looks up the name.
    pub(super) async fn find(&self, tree: &Tree) -> Result<Option<ListEntry>, ClientError> {
        let entry = tree.find(FileTarget::Path(self.path.clone())).await?;
        Ok(entry.map(|entry| self.name_entry(entry)))
    }

    /// Gives the name to `inode`.
    pub(super) async fn link(
        &self,
        tree: &Tree,
        inode: InodeId,
        if_exists: IfExists,
    ) -> Result<ListEntry, ClientError> {
        let result = tree.link(inode, self.path.clone(), if_exists).await;
        result.map(|entry| self.name_entry(entry)).map_err(|error| self.name_error(error))
    }

    /// Creates a directory with all attributes of `former`. Fails if the name is in use.
    pub(super) async fn recreate(
        &self,
        tree: &Tree,
        former: &DirectoryInfo,
    ) -> Result<DirectoryInfo, ClientError> {
        let result = tree.make_new_directory(self.path.clone(), former.attributes).await;
        let directory = result.map_err(|error| self.name_error(error))?;

        // Undo what it has inherited from its parent, such as a default ACL.
        let entry = ListEntry::Directory(directory.clone());
        restore_facts(tree, &entry, &ListEntry::Directory(former.clone())).await?;
        Ok(directory)
    }

    /// Replaces the relative name in a reply with the full one.
    fn name_entry(&self, entry: ListEntry) -> ListEntry {
        let name = self.full_name.clone();
        match entry {
            ListEntry::File(file) => ListEntry::File(FileInfo { name, ..file }),
            ListEntry::Directory(info) => ListEntry::Directory(DirectoryInfo { name, ..info }),
        }
    }

    /// Replaces the relative name in an error with the full one.
    pub(super) fn name_error(&self, error: ClientError) -> ClientError {
        match error {
            ClientError::NameExists { .. } => {
                ClientError::NameExists { name: self.full_name.clone() }
            }
            error => error,
        }
    }
}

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

    // Root stands for a missing owner, but must not lend its rights to a program.
    if attributes.owner.is_none() && live.attributes().owner.is_some() {
        attributes.owner = Some(ROOT_OWNER);
        if is_file {
            attributes.mode = attributes.mode.map(FileMode::without_set_id);
        }
    }
    attributes
}

/// Gives `live` all attributes of `former`. Returns true if any differed.
pub(super) async fn restore_facts(
    tree: &Tree,
    live: &ListEntry,
    former: &ListEntry,
) -> Result<bool, ClientError> {
    tree.set_facts(live, restored_attributes(live, former), former.extended()).await
}

/// Creates and pins a directory with all attributes of `former`. Fails if the name is in use.
pub(super) async fn recreate_directory(
    tree: &Tree,
    name: &FileName,
    former: &DirectoryInfo,
    pins: &mut PinnedDirectories,
) -> Result<InodeId, ClientError> {
    let target = pins.resolve(name);
    let directory = target.recreate(tree, former).await?;
    pins.pin(name, &directory);
    Ok(directory.inode)
}

/// Fails with [`ClientError::OtherDirectory`] unless `live` protects files as `former` did.
pub(super) async fn check_substitute(
    tree: &Tree,
    live: &DirectoryInfo,
    former: &DirectoryInfo,
) -> Result<(), ClientError> {
    let former_inode = former.inode.original();
    if live.inode != former_inode && admits_more(live, former) {
        return Err(ClientError::OtherDirectory { directory: live.name.clone() });
    }
    check_grants(tree, live, former_inode).await
}

/// Fails with [`ClientError::OtherDirectory`] if `live` adds a right that `former` lacks.
///
/// Also fails if the caller cannot see the grants that would rule this out.
pub(super) async fn check_grants(
    tree: &Tree,
    live: &DirectoryInfo,
    former: InodeId,
) -> Result<(), ClientError> {
    // An implicit directory has no grants.
    if live.inode == former || !live.is_kept {
        return Ok(());
    }

    let target = FileTarget::Inode(live.inode);
    let is_manager = tree.find_with_rights(target.clone()).await?.rights.has(Right::Manage);
    let may_add_rights = if is_manager {
        adds_rights(tree, live.inode, former).await?
    } else {
        // Only a directory with grants, a quota or snapshots reports `unnamed` usage.
        tree.usage(target).await?.usage.unnamed.is_some()
    };

    if may_add_rights {
        return Err(ClientError::OtherDirectory { directory: live.name.clone() });
    }
    Ok(())
}

/// Returns true if a grant on `live` gives more than those above it and those on `former`.
async fn adds_rights(tree: &Tree, live: InodeId, former: InodeId) -> Result<bool, ClientError> {
    let grants = Grants(&tree.client).on(FileTarget::Inode(live)).await?;
    let (own_grants, mut former_grants): (Vec<_>, Vec<_>) =
        grants.into_iter().partition(|grant| grant.directory == live);
    if own_grants.is_empty() {
        return Ok(false);
    }

    match Grants(&tree.client).on(FileTarget::Inode(former)).await {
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
