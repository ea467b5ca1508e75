//! Divides a target into *regions*, so that a round preserves its history. See
//! docs/internals/mirrors.md.
//!
//! The target's root, each directory with snapshots, and each bucket with versioning begins a
//! region. No inode leaves its region, so each has a work directory of its own. In a region with
//! versioning, no file moves or is edited, so a directory loses its files before it moves.
//!
//! If the previous round's copy cannot follow its original, the round makes a new one from the
//! checkpoint. So the source still sends only the bytes that have changed.

use super::content::{awaits_finish, has_equal_attributes};
use super::walk::{DELETED_AT_ONCE, KnownEntry, Walk, first_page};
use super::{MirrorError, show_mirror};
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    DeleteFile, FilePath, FileTarget, ListEntry, MoveName, OpenInSnapshot, TracedInode,
};
use std::collections::BTreeSet;
use tokio::sync::OnceCell;

/// A part of the target that no inode enters or leaves.
pub(super) struct Region {
    /// The region's top directory.
    pub root: InodeId,
    /// True if the region is in a bucket with versioning.
    pub has_versioning: bool,
    /// The work directory, which is created on first use.
    pub work_directory: OnceCell<InodeId>,
}

/// Returns true if `entry`, in the directory `parent`, is a bucket with versioning.
///
/// Its versions tie it to its name. If the source deletes it, it stays as an empty bucket.
pub(super) async fn is_versioned_bucket(
    tree: &Tree,
    parent: InodeId,
    entry: &ListEntry,
) -> Result<bool, ClientError> {
    if parent != InodeId::ROOT || matches!(entry, ListEntry::File(_)) {
        return Ok(false);
    }
    Ok(tree.find_with_rights(FileTarget::Inode(entry.inode().original())).await?.is_sealed)
}

/// Returns the directories with snapshots below the mirrored directory `top`.
async fn roots_below(tree: &Tree, top: InodeId) -> Result<BTreeSet<InodeId>, ClientError> {
    let mut roots = tree.snapshot_roots().await?;
    let own_root = roots.iter().find(|root| root.inode == top);
    let own_name = own_root.and_then(|root| FileName::new(&root.directory).ok());
    let prefix = own_name.map_or_default(|name| name.prefix());

    roots.retain(|root| root.inode != top && root.directory.starts_with(&prefix));
    Ok(roots.iter().map(|root| root.inode).collect())
}

/// Returns true if versioning or nested snapshots limit the hard links in a mirrored directory.
pub(super) async fn limits_links(tree: &Tree, top: InodeId) -> Result<bool, ClientError> {
    Ok(show_mirror(tree, FileTarget::Inode(top)).await?.has_versions
        || !roots_below(tree, top).await?.is_empty())
}

/// Moves an entry, but deletes the files at or below it if versioning ties them to their keys.
///
/// They stay there as older versions. The caller must copy them to their new names.
pub(super) async fn move_without_versions(
    tree: &Tree,
    request: MoveName,
) -> Result<(), ClientError> {
    match tree.rename(request.clone()).await {
        Err(error) if error.is_write_once() => {}
        result => return result.map(drop),
    }

    match tree.find(FileTarget::Path(request.from.clone())).await? {
        Some(ListEntry::Directory(directory)) => {
            delete_files_below(tree, directory.inode).await?;
            tree.rename(request).await.map(drop)
        }
        _ => tree.delete(request.from, request.expected).await.map(drop),
    }
}

/// Deletes all files below a directory, and leaves its subdirectories.
async fn delete_files_below(tree: &Tree, start: InodeId) -> Result<(), ClientError> {
    let mut request = first_page(start, DELETED_AT_ONCE);

    loop {
        let page = tree.list_level_page(&request).await?;
        request.after = page.entries.last().map(ListEntry::text);

        let mut files = Vec::new();
        for entry in page.entries {
            match entry {
                ListEntry::Directory(directory) => {
                    Box::pin(delete_files_below(tree, directory.inode)).await?;
                }
                ListEntry::File(file) => {
                    let path = FilePath::in_directory(start, file.name);
                    files.push(DeleteFile { path, expected: Some(file.inode) });
                }
            }
        }

        if !files.is_empty() {
            tree.delete_listed(files).await?;
        }
        if !page.more {
            return Ok(());
        }
    }
}

impl Walk<'_> {
    /// Returns the region that begins at the target directory `root`.
    pub(super) async fn open_region(&self, root: InodeId) -> Result<Region, ClientError> {
        let has_versioning = self.target.find_with_rights(FileTarget::Inode(root)).await?.is_sealed;
        Ok(Region { root, has_versioning, work_directory: OnceCell::new() })
    }

    /// Returns true if a region begins at the target's `directory`, which is in `parent`.
    pub(super) async fn begins_region(
        &self,
        parent: InodeId,
        directory: InodeId,
    ) -> Result<bool, ClientError> {
        // Only top-level directories can be buckets.
        Ok(self.nested_roots().await?.contains(&directory)
            || (parent == InodeId::ROOT && self.open_region(directory).await?.has_versioning))
    }

    /// Returns the directories with snapshots below the target's root. No round changes this set.
    pub(super) async fn nested_roots(&self) -> Result<&BTreeSet<InodeId>, ClientError> {
        let list = || roots_below(&self.target, self.plan.target_root);
        self.nested_roots.get_or_try_init(list).await
    }

    /// Returns true if the previous round's copy can become `goal_entry` at a name in `region`.
    ///
    /// `live_entry` has that name now, and `trace` has a source file's last commit.
    pub(super) async fn can_follow(
        &self,
        region: &Region,
        known_entry: &KnownEntry,
        live_entry: Option<&ListEntry>,
        goal_entry: &ListEntry,
        trace: Option<&TracedInode>,
    ) -> Result<bool, MirrorError> {
        let is_in_place = live_entry.is_some_and(|entry| entry.inode() == known_entry.live_inode());
        if !is_in_place
            && let ListEntry::Directory(copy) = &known_entry.copy
            && is_versioned_bucket(&self.target, copy.parent.original(), &known_entry.copy).await?
        {
            return Ok(false);
        }

        if region.has_versioning
            && let (ListEntry::File(copy), ListEntry::File(original)) =
                (&known_entry.copy, goal_entry)
        {
            // A version can only stay as it is. If it lacks some of its original's names, new
            // attributes would not reach these.
            let has_same_bytes = trace.and_then(|trace| trace.commit) == known_entry.commit;
            let has_same_attributes = if original.links == 1 {
                copy.extended.has_same_headers(&original.extended)
            } else {
                has_equal_attributes(copy, original)
            };
            let is_current = has_same_bytes && !awaits_finish(copy, original);
            return Ok(is_in_place && is_current && has_same_attributes);
        }

        if self.is_split(known_entry, goal_entry).await? {
            return Ok(false);
        }
        Ok(is_in_place || self.region_in_checkpoint(&known_entry.path).await? == region.root)
    }

    /// Returns the root of the region that contains the checkpoint's entry at `path`.
    async fn region_in_checkpoint(&self, path: &FileName) -> Result<InodeId, MirrorError> {
        let mut region_root = self.plan.target_root;
        let Some(common) = self.plan.common else { return Ok(region_root) };
        if region_root != InodeId::ROOT && self.nested_roots().await?.is_empty() {
            return Ok(region_root);
        }

        let mut parent_names: Vec<_> = path.components().collect();
        parent_names.pop();
        let mut parent = region_root;
        for name in parent_names {
            let request = OpenInSnapshot {
                start: Revision { inode: parent.in_snapshots(), commit: common.checkpoint },
                name: Some(FileName::new(name).map_err(ClientError::from)?),
            };
            let entry = self.target.open_in_snapshot(&request).await?.entry;
            let directory = entry.ok_or(MirrorError::Differs)?.inode().original();

            if self.begins_region(parent, directory).await? {
                region_root = directory;
            }
            parent = directory;
        }
        Ok(region_root)
    }
}
