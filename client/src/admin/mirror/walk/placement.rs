//! Puts the right inode at one name of the target: an earlier copy, or else a new one.
//!
//! Without a base, a file from before the round is kept only if it has the right bytes.

use super::known::KnownEntry;
use super::{DirectoryOrigin, PlacedDirectory, Walk, WalkStep, file_of, is_directory};
use crate::admin::former_access::admits_more;
use crate::admin::mirror::content::{FileStart, GoalFile};
use crate::admin::mirror::kept_roots::is_kept_roots;
use crate::admin::mirror::permissions::closing;
use crate::admin::mirror::region::{Region, is_versioned_bucket};
use crate::admin::mirror::{MirrorError, set_mirrored_attributes};
use crate::files::error::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    BucketRefusal, DirectoryInfo, DirectoryPair, FilePath, FileTarget, ListEntry, SetMirroredFacts,
    TracedInode,
};
use std::sync::Arc;

impl Walk<'_> {
    /// Makes a name at the target match `goal_entry`, its entry in the source snapshot.
    ///
    /// If the source lacks the name, it moves to the work directory, which is deleted later. For a
    /// directory, returns the steps that compare its entries.
    pub(super) async fn sync_name(
        &self,
        parent: &Arc<PlacedDirectory>,
        name: FileName,
        goal_entry: Option<ListEntry>,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        let path = FilePath::in_directory(parent.live_inode, name);
        let region = &*parent.region;
        let mut live_entry = if parent.origin == DirectoryOrigin::Created {
            None
        } else {
            self.target.find(FileTarget::Path(path.clone())).await?
        };

        if live_entry.as_ref().is_some_and(is_kept_roots) {
            return if goal_entry.is_some() {
                Err(MirrorError::ReservedName)
            } else {
                Ok(Vec::new())
            };
        }
        let Some(goal_entry) = goal_entry else {
            if let Some(entry) = live_entry {
                self.remove_name(region, &path, &entry).await?;
            }
            return Ok(Vec::new());
        };

        // `known_entry` is the previous round's copy of the source inode. `trace` has a source
        // file's last commit and digests.
        let (mut known_entry, trace) = tokio::try_join!(
            biased;
            self.find_previous_copy(&goal_entry),
            self.trace_file(&goal_entry),
        )?;

        // A copy that cannot follow its original only supplies the bytes for a new one.
        let mut template = None;
        if let Some(entry) = &known_entry
            && !self
                .can_follow(region, entry, live_entry.as_ref(), &goal_entry, trace.as_ref())
                .await?
        {
            template = known_entry.take().and_then(KnownEntry::into_file);
        }

        // Free the name if the wrong inode has it.
        let surroundings = parent.surroundings.replacing(live_entry.as_ref());
        if let Some(entry) = &live_entry {
            let is_copy = match &known_entry {
                Some(known_entry) => entry.inode() == known_entry.live_inode(),
                None => self.try_reuse(parent, entry, &goal_entry, trace.as_ref()).await?,
            };

            // A bucket with versioning cannot give way, so it serves any directory with its name.
            let reuses_bucket =
                !is_copy && is_versioned_bucket(&self.target, path.start, entry).await?;
            if reuses_bucket {
                is_directory(&goal_entry).ok_or(MirrorError::KeptBucket)?;
                self.originals.reuse(goal_entry.inode(), entry.inode()).await?;
                known_entry = None;
            } else if !is_copy {
                self.make_way(region, &path, entry, &goal_entry).await?;
                live_entry = None;
            }
        }

        match goal_entry {
            ListEntry::File(info) => {
                if template.is_some() {
                    self.pending_links.lock().await.add(&info);
                }
                if info.links > 1
                    && (region.has_versioning || !self.nested_roots().await?.is_empty())
                {
                    let files_max = self.limits.remembered_files;
                    self.split_links.lock().await.add(&parent.path, &info, region, files_max);
                }

                let known_file = known_entry.and_then(KnownEntry::into_file);
                let start = match (known_file, live_entry.and_then(file_of)) {
                    (Some(file), live) => FileStart::Previous { file, has_name: live.is_some() },
                    (None, Some(file)) => FileStart::Placed(file),
                    (None, None) => FileStart::New(template),
                };
                let goal = GoalFile { info: &info, trace: trace.as_ref(), region, surroundings };
                self.place_file(&path, goal, start).await?;
                Ok(Vec::new())
            }
            ListEntry::Directory(original) => {
                self.place_directory(parent, path, original, known_entry, live_entry).await
            }
        }
    }

    /// Returns true if the target's `live_entry` can serve as the copy of the source's
    /// `goal_entry`.
    ///
    /// Called only for source inodes that have no copy from the previous round.
    async fn try_reuse(
        &self,
        parent: &PlacedDirectory,
        live_entry: &ListEntry,
        goal_entry: &ListEntry,
        trace: Option<&TracedInode>,
    ) -> Result<bool, MirrorError> {
        // In a first round or a resync, keep a file if this round wrote it, or if it has the right
        // bytes.
        if self.plan.common.is_none()
            && let ListEntry::File(live_file) = live_entry
            && let ListEntry::File(info) = goal_entry
        {
            let is_from_this_round = live_file.commit >= self.plan.first_commit;
            let surroundings = parent.surroundings;
            let goal = GoalFile { info, trace, region: &parent.region, surroundings };
            return Ok(is_from_this_round || self.adopt(live_file, goal).await?);
        }

        let pair = DirectoryPair { original: goal_entry.inode(), copy: live_entry.inode() };
        if !self.originals.may_pair(pair) {
            return Ok(false);
        }

        // Keep an entry of the right type that is newer than the previous round: an interrupted
        // attempt at this round created it.
        let has_same_type = is_directory(live_entry) == is_directory(goal_entry);
        if !has_same_type || self.is_in_checkpoint(live_entry).await? {
            return Ok(false);
        }
        self.originals.pair_by_path(pair).await?;
        Ok(true)
    }

    /// Puts the copy of a directory at `path`, and returns the steps that compare its entries.
    ///
    /// Uses `live_entry`, the directory already at `path`, if there is one. Otherwise moves the
    /// previous round's copy (`known_entry`) there, or creates a directory.
    async fn place_directory(
        &self,
        parent: &Arc<PlacedDirectory>,
        path: FilePath,
        original: DirectoryInfo,
        known_entry: Option<KnownEntry>,
        live_entry: Option<ListEntry>,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        let path_below_root = NameBytes::concat(&[&parent.path, &path.name.prefix()]);

        // With versioning, a directory loses its files when it or one of its ancestors moves.
        let has_its_files = known_entry.as_ref().is_some_and(|entry| {
            let has_moved = parent.origin != DirectoryOrigin::Previous
                || entry.path.prefix() != path_below_root;
            !(has_moved && parent.region.has_versioning)
        });
        let mut origin =
            if has_its_files { DirectoryOrigin::Previous } else { DirectoryOrigin::Found };

        let copy = if let Some(ListEntry::Directory(copy)) = live_entry {
            copy
        } else if let Some(known_entry) = known_entry {
            self.move_directory(&parent.region, known_entry.live_inode(), path).await?
        } else if let Some(copy) =
            self.move_marked_copy(&parent.region, original.inode, &path).await?
        {
            copy
        } else {
            origin = DirectoryOrigin::Created;
            self.target.make_new_directory(path, original.attributes).await?
        };
        let live_inode = copy.inode;
        self.restrict_directory(&copy, &original).await?;
        self.originals.record(original.inode, live_inode).await?;

        let begins_region = origin != DirectoryOrigin::Created
            && self.begins_region(parent.live_inode, live_inode).await?;
        let region = if begins_region {
            Arc::new(self.open_region(live_inode).await?)
        } else {
            Arc::clone(&parent.region)
        };

        let in_goal = Revision { inode: original.inode, ..parent.in_goal };
        let directory = Arc::new(PlacedDirectory {
            surroundings: parent.surroundings.within(&copy, &original),
            parent: Some(Arc::clone(parent)),
            original,
            in_goal,
            path: path_below_root,
            live_inode,
            region,
            origin,
        });
        if begins_region {
            self.region_roots.lock().await.push(Arc::clone(&directory));
        }

        // The directory's last step normally sets its attributes. Without steps, do that now.
        let steps = self.first_steps(&directory);
        self.release_directory(directory).await?;
        Ok(steps)
    }

    /// Keeps those users out of `copy` whom `original` does not admit, before it gets new entries.
    ///
    /// Until it is finished, the directory has both old and new entries, and must protect both.
    pub(super) async fn restrict_directory(
        &self,
        copy: &DirectoryInfo,
        original: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        if !admits_more(copy, original) {
            return Ok(());
        }

        let request = if admits_more(original, copy) {
            closing(copy.inode, &ListEntry::Directory(copy.clone()))
        } else {
            SetMirroredFacts { is_kept: true, ..facts_of(original, copy.inode) }
        };
        set_mirrored_attributes(&self.target, request).await
    }

    /// In a resync, moves the copy of `original` to `path` if it has grants or a quota.
    async fn move_marked_copy(
        &self,
        region: &Region,
        original: InodeId,
        path: &FilePath,
    ) -> Result<Option<DirectoryInfo>, MirrorError> {
        let Some(copy) = self.originals.marked_copy_of(original) else { return Ok(None) };

        match self.move_directory(region, copy, path.clone()).await {
            Ok(copy) => Ok(Some(copy)),
            // Copy a directory again if its paths are too long to move it, or if it is in another
            // region.
            Err(
                MirrorError::Differs
                | MirrorError::Local(ClientError::Refused(
                    Refusal::TooDeep
                    | Refusal::NameTooLong
                    | Refusal::CrossesMark
                    | Refusal::Bucket(BucketRefusal::Sealed | BucketRefusal::WrongState),
                )),
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches a source file's last commit and digests, which its directory entry lacks.
    async fn trace_file(&self, goal_entry: &ListEntry) -> Result<Option<TracedInode>, MirrorError> {
        let ListEntry::File(file) = goal_entry else { return Ok(None) };
        self.source.trace(file.revision()).await.map_err(MirrorError::Source)
    }

    /// Gives a directory the attributes of its original, unless it already has them.
    ///
    /// This runs after the last step below the directory: changing an entry changes the directory's
    /// mtime, and its new permissions may not protect the old entries.
    pub(super) async fn finish_directory(
        &self,
        directory: &PlacedDirectory,
    ) -> Result<(), MirrorError> {
        let original = &directory.original;
        if let Some(ListEntry::Directory(copy)) =
            self.target.find(FileTarget::Inode(directory.live_inode)).await?
            && copy.attributes == original.attributes
            && copy.extended == original.extended
            && copy.is_kept == original.is_kept
        {
            return Ok(());
        }

        Ok(set_mirrored_attributes(&self.target, facts_of(original, directory.live_inode)).await?)
    }
}

/// Returns the request that gives the directory `copy` the attributes of `original`.
fn facts_of(original: &DirectoryInfo, copy: InodeId) -> SetMirroredFacts {
    SetMirroredFacts {
        inode: copy,
        attributes: original.attributes,
        extended: original.extended.clone(),
        digests: None,
        is_kept: original.is_kept,
    }
}
