//! Divides a target into *regions*, so that a round preserves its history. See ADR 0105.
//!
//! The target's root, each directory with snapshots, and each bucket with versioning begins a
//! region. No inode leaves its region, so each has a work directory of its own. In a region with
//! versioning, nothing moves or is edited at all.
//!
//! If the previous round's copy cannot follow its original, the round makes a new one from the
//! checkpoint. So the source still sends only the bytes that have changed.

use super::MirrorError;
use super::walk::{KnownEntry, Walk};
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::id::{InodeId, Revision};
use dfs_core::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    FileInfo, FileTarget, KEPT_ROOTS_DIRECTORY, ListEntry, OpenInSnapshot, TracedInode,
    describes_bytes,
};
use std::collections::{BTreeMap, BTreeSet};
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

/// The new copies of hard-linked files that still lack names, by source inode and region.
///
/// A copy that remains at the end of a round has names in several regions.
#[derive(Default)]
pub(super) struct PendingLinks(BTreeMap<(InodeId, InodeId), PendingFile>);

/// A copy that has some of its original's names.
struct PendingFile {
    /// One of the names, below the target's root.
    path: NameBytes,
    name_count: u32,
}

impl PendingLinks {
    /// Counts `path` as a name that the source file `original` has in `region`.
    pub fn add(&mut self, region: &Region, original: &FileInfo, path: NameBytes) {
        let key = (original.inode, region.root);
        let file = self.0.entry(key).or_insert(PendingFile { path, name_count: 0 });

        file.name_count += 1;
        if file.name_count >= original.links {
            self.0.remove(&key);
        }
    }

    /// Fails if a file was split into several copies. Later rounds would update only one of them.
    pub fn check(&self) -> Result<(), MirrorError> {
        match self.0.values().next() {
            Some(file) => Err(MirrorError::Name {
                name: file.path.clone(),
                cause: Box::new(MirrorError::ForbiddenLink),
            }),
            None => Ok(()),
        }
    }
}

/// Returns true for the name under which a site keeps deleted directories that have snapshots.
pub(super) fn is_kept_roots(name: &[u8]) -> bool {
    name == KEPT_ROOTS_DIRECTORY.as_bytes()
}

impl Tree {
    /// Returns true if `entry`, in the directory `parent`, is a bucket with versioning.
    ///
    /// Its versions tie it to its name. If the source deletes it, it stays as an empty bucket.
    pub(super) async fn is_versioned_bucket(
        &self,
        parent: InodeId,
        entry: &ListEntry,
    ) -> Result<bool, ClientError> {
        if parent != InodeId::ROOT || matches!(entry, ListEntry::File(_)) {
            return Ok(false);
        }
        Ok(self.find_with_rights(FileTarget::Inode(entry.inode().original())).await?.is_sealed)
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
        let list = || async {
            let mut roots = self.target.snapshot_roots().await?;
            let own_root = roots.iter().find(|root| root.inode == self.plan.target_root);
            let own_name = own_root.and_then(|root| FileName::new(&root.directory).ok());
            let prefix = own_name.map(|name| name.prefix()).unwrap_or_default();

            roots.retain(|root| {
                root.inode != self.plan.target_root && root.directory.starts_with(&prefix)
            });
            Ok::<BTreeSet<_>, ClientError>(roots.iter().map(|root| root.inode).collect())
        };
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
            && self.target.is_versioned_bucket(copy.parent.original(), &known_entry.copy).await?
        {
            return Ok(false);
        }

        if !region.has_versioning {
            return Ok(
                is_in_place || self.region_in_checkpoint(&known_entry.path).await? == region.root
            );
        }

        let (ListEntry::File(copy), ListEntry::File(original)) = (&known_entry.copy, goal_entry)
        else {
            return Ok(is_in_place);
        };
        let has_same_bytes = trace.and_then(|trace| trace.commit) == known_entry.commit;
        Ok(is_in_place && has_same_bytes && has_same_headers(copy, original))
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

/// Returns true if two files have the same S3 headers and user metadata.
///
/// These are part of a version. Tags and permissions can change without a new one.
pub(super) fn has_same_headers(copy: &FileInfo, original: &FileInfo) -> bool {
    let is_header = |(name, _): &(&String, &Vec<u8>)| describes_bytes(name);
    copy.extended.0.iter().filter(is_header).eq(original.extended.0.iter().filter(is_header))
}
