//! Finds the copies that the previous round left at the target.
//!
//! The two clusters use different inode ids. A source inode is *known* if it exists in the base,
//! the snapshot that the last round copied. To find its copy, the walk takes its path in the base
//! and looks that up in the target's checkpoint. This works whatever an interrupted run did to the
//! live tree.

use super::{Walk, file_of, is_directory};
use crate::admin::mirror::MirrorError;
use crate::admin::mirror::kept_roots::{candidates_above, is_kept_roots};
use crate::files::error::ClientError;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{FileInfo, ListEntry, OpenInSnapshot};

/// A source file or directory that the previous round left a copy of at the target.
pub struct Known<T> {
    /// The source inode's revision in the previous round's snapshot.
    pub in_base: Revision,
    /// The last source commit that changed a file's bytes, as of the previous round.
    pub commit: Option<CommitNumber>,
    /// The copy, as the previous round left it.
    pub copy: T,
    /// The copy's path below the root, as of the previous round.
    pub path: FileName,
}

pub type KnownEntry = Known<ListEntry>;
pub type KnownFile = Known<FileInfo>;

impl KnownEntry {
    /// Returns the copy's inode in the live tree.
    pub fn live_inode(&self) -> InodeId {
        self.copy.inode().original()
    }

    pub fn into_file(self) -> Option<KnownFile> {
        Some(KnownFile {
            in_base: self.in_base,
            commit: self.commit,
            copy: file_of(self.copy)?,
            path: self.path,
        })
    }
}

impl Walk<'_> {
    /// Finds the copy of a source inode that the previous round left at the target, if any.
    pub(super) async fn find_previous_copy(
        &self,
        goal_entry: &ListEntry,
    ) -> Result<Option<KnownEntry>, MirrorError> {
        let Some(common) = self.plan.common else { return Ok(None) };

        // The clusters use different inode ids, so get the inode's path in the source's previous
        // snapshot.
        let in_base = Revision { inode: goal_entry.inode(), commit: common.base };
        let Some(trace) = self.source.trace(in_base).await.map_err(MirrorError::Source)? else {
            return Ok(None);
        };
        let name = FileName::new(trace.name.without_slash()).map_err(ClientError::from)?;

        // The source's kept roots were never copied.
        let base_root = Revision { commit: common.base, ..self.plan.goal_root };
        for path in candidates_above(name.as_bytes()) {
            if self.find_at_source(base_root, Some(path)).await?.as_ref().is_some_and(is_kept_roots)
            {
                return Ok(None);
            }
        }

        // The target's snapshot of the previous round must have the copy at the same path.
        let start =
            Revision { inode: self.plan.target_root.in_snapshots(), commit: common.checkpoint };
        let request = OpenInSnapshot { start, name: Some(name.clone()) };
        match self.target.open_in_snapshot(&request).await?.entry {
            Some(copy) if self.plan.lost_copies.contains(&copy.inode()) => Ok(None),
            Some(copy) if is_directory(&copy) == is_directory(goal_entry) => {
                Ok(Some(KnownEntry { in_base, commit: trace.commit, copy, path: name }))
            }
            // While the source was a target, it may have kept a bucket that this site had deleted.
            None if is_directory(goal_entry)
                && self.plan.goal_root.inode.original() == InodeId::ROOT =>
            {
                Ok(None)
            }
            _ => Err(MirrorError::Differs),
        }
    }

    /// Returns true if the previous round left a file's copy in this directory of the target.
    pub async fn was_in(&self, file: &KnownFile, directory: InodeId) -> Result<bool, ClientError> {
        let Some(common) = self.plan.common else { return Ok(false) };

        let in_checkpoint = Revision { inode: directory, commit: common.checkpoint };
        let Some(trace) = self.target.trace(in_checkpoint).await? else { return Ok(false) };
        let old_parent = file.path.as_bytes().strip_suffix(file.path.base()).unwrap_or_default();
        Ok(old_parent.strip_suffix(b"/").unwrap_or_default() == trace.name.without_slash())
    }

    /// Returns true if a target inode already existed at the end of the previous round.
    pub(super) async fn is_in_checkpoint(
        &self,
        live_entry: &ListEntry,
    ) -> Result<bool, ClientError> {
        // `common.checkpoint` is the target's snapshot of that round. `trace` looks the inode up in
        // it.
        let Some(common) = self.plan.common else { return Ok(false) };

        let revision = Revision { inode: live_entry.inode(), commit: common.checkpoint };
        Ok(self.target.trace(revision).await?.is_some())
    }

    /// Returns true if the source has deleted a target inode's original since the previous round.
    pub(super) async fn is_deleted_at_source(&self, inode: InodeId) -> Result<bool, MirrorError> {
        let Some(common) = self.plan.common else { return Ok(false) };

        // Find the original by its path, which is the same in both snapshots of the previous round.
        let in_checkpoint = Revision { inode, commit: common.checkpoint };
        let Some(trace) = self.target.trace(in_checkpoint).await? else { return Ok(false) };
        let name = FileName::new(trace.name.without_slash()).map_err(ClientError::from)?;
        let base_root = Revision { commit: common.base, ..self.plan.goal_root };
        let Some(original) = self.find_at_source(base_root, Some(name)).await? else {
            return Ok(true);
        };

        // Check whether the snapshot being copied (the goal) still has the original, under any
        // name.
        let in_goal = Revision { inode: original.inode(), ..self.plan.goal_root };
        Ok(self.source.trace(in_goal).await.map_err(MirrorError::Source)?.is_none())
    }
}
