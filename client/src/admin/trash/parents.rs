//! Prepares the directories above a name that comes out of the trash.

use super::is_name_in_use;
use super::listing::TrashListing;
use crate::admin::former_access::{
    PinnedDirectories, PinnedName, admits_more, check_grants, check_substitute, recreate_directory,
    restore_facts,
};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, NameMatch};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{DeletedFile, DirectoryInfo, FileTarget, ListEntry, TrashParent};
use std::ops::Range;

/// Restores missing parents, and checks those that other directories have replaced.
///
/// It remembers one path, so sorted names need requests only when their directory changes.
pub(super) struct ParentRestorer<'a> {
    tree: &'a Tree,
    /// The parents of the last name, from the top down.
    checked_parents: Vec<CheckedParent>,
    pins: PinnedDirectories,
}

struct CheckedParent {
    name: FileName,
    former: FormerParent,
    /// True if the former directory is known to have kept some users out.
    was_private: bool,
    /// False if the directory that has the name now must not get the former one's entries.
    is_safe: bool,
}

/// The directory that had a path when some trash items were removed.
struct FormerParent {
    /// `None` if no other directory than the current one is known.
    inode: Option<InodeId>,
    /// The numbers of these items, if the directory was inferred from the order of removals.
    items: Range<u64>,
}

impl<'a> ParentRestorer<'a> {
    pub(super) fn new(tree: &'a Tree) -> ParentRestorer<'a> {
        ParentRestorer { tree, checked_parents: Vec::new(), pins: PinnedDirectories::default() }
    }

    /// Returns `name` with a path through the parents that were prepared last.
    pub(super) fn resolve(&self, name: &FileName) -> PinnedName {
        self.pins.resolve(name)
    }

    /// Prepares the parents of a trash item.
    ///
    /// # Errors
    /// A parent cannot be restored, or is [another directory](ClientError::OtherDirectory) now.
    pub(super) async fn prepare(&mut self, item: &DeletedFile) -> Result<(), ClientError> {
        let path = item.entry.text();
        Box::pin(self.prepare_path(path.without_slash(), item.number, &item.parents)).await
    }

    /// Prepares the parents of a name whose removal is older than all items in the trash.
    pub(super) async fn prepare_expired(&mut self, name: &FileName) -> Result<(), ClientError> {
        Box::pin(self.prepare_path(name.as_bytes(), 0, &[])).await
    }

    async fn prepare_path(
        &mut self,
        path: &[u8],
        item_number: u64,
        recorded_parents: &[TrashParent],
    ) -> Result<(), ClientError> {
        let slashes: Vec<usize> = (0..path.len()).filter(|index| path[*index] == b'/').collect();

        for (depth, slash) in slashes.into_iter().enumerate() {
            let name = FileName::new(&path[..slash])?;
            let recorded = recorded_parents.get(depth);
            let inode = recorded.map(|parent| parent.inode);
            let was_private = recorded.is_some_and(|parent| parent.is_private);
            let is_checked = self.checked_parents.get(depth).is_some_and(|parent| {
                let has_same_former = match inode {
                    Some(_) => parent.former.inode == inode,
                    None => parent.former.items.contains(&item_number),
                };
                parent.name == name && parent.was_private == was_private && has_same_former
            });

            if !is_checked {
                self.checked_parents.truncate(depth);
                self.pins.retain_path(&name, inode);

                let former = match inode {
                    Some(_) => FormerParent { inode, items: Range::default() },
                    None => self.infer_former(&name, item_number).await?,
                };
                let is_safe = match self.restore(&name, former.inode, was_private).await {
                    Ok(()) => true,
                    Err(ClientError::OtherDirectory { .. }) => false,
                    Err(error) => return Err(error),
                };
                self.checked_parents.push(CheckedParent {
                    name: name.clone(),
                    former,
                    was_private,
                    is_safe,
                });
            }

            if !self.checked_parents[depth].is_safe {
                return Err(ClientError::OtherDirectory { directory: name });
            }
        }
        Ok(())
    }

    /// Finds the first directory that was removed from `name` after a trash item.
    ///
    /// This is for items without recorded parents, and cannot find a directory that was renamed.
    async fn infer_former(
        &self,
        name: &FileName,
        item_number: u64,
    ) -> Result<FormerParent, ClientError> {
        let mut removals = TrashListing::new(self.tree, name.prefix(), NameMatch::Whole);
        let mut former = FormerParent { inode: None, items: 0..u64::MAX };

        while let Some(removal) = removals.next().await? {
            if removal.number < item_number {
                former.items.start = removal.number;
                break;
            }
            former = FormerParent { inode: Some(removal.entry.inode()), items: 0..removal.number };
        }
        Ok(former)
    }

    /// Ensures that `name` is the directory `former_inode`, or protects its entries as well.
    async fn restore(
        &mut self,
        name: &FileName,
        former_inode: Option<InodeId>,
        was_private: bool,
    ) -> Result<(), ClientError> {
        let tree = self.tree;
        let Some(former_inode) = former_inode else { return Ok(()) };
        // The directory has just been restored.
        if self.pins.get(name.as_bytes()) == Some(former_inode) {
            return Ok(());
        }

        let live = self.find_live(name).await?;
        if let Some(live) = &live
            && live.inode == former_inode
        {
            self.pins.pin(name, live);
            return Ok(());
        }

        if let Some(former) = self.find_former(name, former_inode).await? {
            return self.restore_directory(&former).await.map(drop);
        }

        // The directory is gone, or it was renamed before its removal.
        match (self.link(former_inode, name).await, live) {
            (Err(ClientError::NotFound { .. }), _) if was_private => {
                Err(ClientError::PrivateDirectoryGone { directory: name.clone() })
            }
            // The trash does not keep an implicit directory without attributes.
            (Err(ClientError::NotFound { .. }), None) | (Ok(_), _) => Ok(()),
            (Err(ClientError::NotFound { .. }), Some(live)) => {
                check_grants(tree, &live, former_inode).await?;
                self.pins.pin(name, &live);
                Ok(())
            }
            // Without its attributes, the two directories cannot be compared.
            (Err(ClientError::NameExists { .. }), Some(_)) => {
                Err(ClientError::OtherDirectory { directory: name.clone() })
            }
            (Err(error), _) => Err(error),
        }
    }

    /// Finds a directory that had `name`: anywhere in the tree, or under that name in the trash.
    async fn find_former(
        &self,
        name: &FileName,
        inode: InodeId,
    ) -> Result<Option<DirectoryInfo>, ClientError> {
        let id = FileTarget::Inode(inode);
        if let Some(directory) = find_directory(self.tree, id.clone()).await? {
            return Ok(Some(DirectoryInfo { name: name.clone(), ..directory }));
        }

        match self.tree.trash().removal_of(&id, name).await? {
            Some(DeletedFile { entry: ListEntry::Directory(directory), .. }) => Ok(Some(directory)),
            _ => Ok(None),
        }
    }

    /// Brings a directory back to its name, and returns the inode that has its attributes there.
    ///
    /// Returns `None` if another directory has the name, and can safely take the entries.
    pub(super) async fn restore_directory(
        &mut self,
        former: &DirectoryInfo,
    ) -> Result<Option<InodeId>, ClientError> {
        let conflict = match self.link_directory(former).await {
            Err(error) if is_name_in_use(&error) => error,
            result => return result.map(Some),
        };
        let live = self.find_live(&former.name).await?.ok_or(conflict)?;

        // An implicit directory takes the attributes, unless they would open its own entries or
        // take them from their owner.
        let has_other_owner =
            live.attributes.owner.is_some() && live.attributes.owner != former.attributes.owner;
        if live.is_kept || has_other_owner || admits_more(former, &live) {
            check_substitute(self.tree, &live, former).await?;
            self.pins.pin(&former.name, &live);
            return Ok(None);
        }

        let live = ListEntry::Directory(live);
        restore_facts(self.tree, &live, &ListEntry::Directory(former.clone())).await?;
        Ok(Some(live.inode()))
    }

    /// Gives a trashed directory its name back, or else creates one with the same attributes.
    async fn link_directory(&mut self, former: &DirectoryInfo) -> Result<InodeId, ClientError> {
        match self.link(former.inode, &former.name).await {
            // The directory has another name now, belongs to other snapshots, or was purged.
            Err(
                ClientError::Refused(Refusal::LinkToDirectory | Refusal::CrossesMark)
                | ClientError::NotFound { .. },
            ) => recreate_directory(self.tree, &former.name, former, &mut self.pins).await,
            result => result,
        }
    }

    /// Gives `name` to a trashed directory, and pins it.
    async fn link(&mut self, inode: InodeId, name: &FileName) -> Result<InodeId, ClientError> {
        let entry = self.resolve(name).link(self.tree, inode, IfExists::Fail).await?;
        if let ListEntry::Directory(directory) = &entry {
            self.pins.pin(name, directory);
        }
        Ok(entry.inode())
    }

    /// Returns the directory that has `name` below the prepared parents.
    async fn find_live(&self, name: &FileName) -> Result<Option<DirectoryInfo>, ClientError> {
        let live = find_directory(self.tree, FileTarget::Path(self.resolve(name).path)).await?;
        Ok(live.map(|live| DirectoryInfo { name: name.clone(), ..live }))
    }
}

async fn find_directory(
    tree: &Tree,
    target: FileTarget,
) -> Result<Option<DirectoryInfo>, ClientError> {
    match tree.find(target).await {
        Ok(Some(ListEntry::Directory(directory))) => Ok(Some(directory)),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(None),
    }
}
