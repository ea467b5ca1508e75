//! Makes the target's live tree equal to a snapshot of the source, called the *goal*.
//!
//! The walk handles parents before their children. Every step can be repeated, so a later run can
//! resume an interrupted round.
//!
//! The two clusters use different inode ids. A source inode is *known* if it exists in the base,
//! the snapshot that the last round copied. To find its copy, the walk takes its path in the base
//! and looks that up in the target's checkpoint. This works whatever an interrupted run did to the
//! live tree.
//!
//! An entry that is in the way moves to the *work directory*, which is deleted at the end. So a
//! renamed file or directory still exists when the walk reaches its new name. A file that
//! another file replaces also keeps its name until then. [`region`](super::region) has the limits
//! that versioning and nested snapshots set.
//!
//! Without a base, a file from before the round is kept only if it has the right bytes.

use super::MirrorError;
use super::content::{FileStart, GoalFile};
use super::directories::{Originals, current_path};
use super::kept_roots::{candidates_above, is_kept_roots};
use super::links::PendingLinks;
use super::region::Region;
use super::round::{RoundLimits, RoundProgress};
use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::limit::{LINKS_MAX, LIST_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::transfer::mirror::ChangedNames;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    BucketRefusal, DeleteFile, DirectoryInfo, DirectoryPair, FileAttributes, FileInfo, FilePath,
    FileTarget, KEPT_ROOTS_DIRECTORY, ListEntry, ListInSnapshot, ListLevel, MirrorGoal, MoveName,
    OpenInSnapshot, SetMirroredFacts, TraceInode, TracedInode,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Mutex, OnceCell, Semaphore};

/// The number of names that are compared at once. Each needs a few round trips to the source.
const NAMES_IN_FLIGHT: usize = 256;
/// The memory limit for all transfers together, in bytes.
pub(super) const TRANSFERS_BYTES_MAX: usize = 256 << 20;
/// The number of names that one request deletes. Even the longest names fit one log entry.
pub(super) const DELETED_AT_ONCE: u32 = 64;
/// The number of locks that the hard-linked files share.
const LINK_LOCKS: usize = 64;

/// Describes what a round copies, and the state that it starts from.
pub(super) struct RoundPlan {
    /// The source snapshot to copy.
    pub goal: MirrorGoal,
    /// The source directory in that snapshot.
    pub goal_root: Revision,
    /// The directory that receives the copy.
    pub target_root: InodeId,
    /// Target files with this commit number or a higher one were written by this round.
    pub first_commit: CommitNumber,
    /// The last round's snapshots. `None` in the first round and after a resync.
    pub common: Option<CommonSnapshots>,
    /// The names that may have changed since the last round. With `None`, all names are compared.
    pub changed_names: Option<ChangedNames>,
    /// The checkpoint's files that cannot be read, and so count as never copied.
    pub lost_copies: BTreeSet<InodeId>,
    /// True if an earlier run may have begun this round.
    pub is_resumed: bool,
}

/// The two snapshots, one in each cluster, that the last round left with equal contents.
#[derive(Clone, Copy)]
pub(super) struct CommonSnapshots {
    /// The snapshot's number at the source.
    pub base: CommitNumber,
    /// The snapshot's number at the target.
    pub checkpoint: CommitNumber,
}

/// One attempt to carry out a [`RoundPlan`].
pub(super) struct Walk<'p> {
    pub source: Tree,
    /// The target's tree, in the session that owns the round.
    pub target: Tree,
    pub plan: RoundPlan,
    originals: Originals,
    pub limits: RoundLimits,
    pub progress: &'p RoundProgress,
    /// The directories with snapshots below the target's root, which are listed on first use.
    pub nested_roots: OnceCell<BTreeSet<InodeId>>,
    /// The top directories of the regions that the walk has entered. They are finished last.
    region_roots: Mutex<Vec<Arc<PlacedDirectory>>>,
    pending_links: Mutex<PendingLinks>,
    /// In a second pass, the source files whose [other names](super::links) the walk searches for.
    sought_files: Option<BTreeSet<InodeId>>,
    /// Serializes moves, so that a directory keeps its name between its lookup and its move.
    move_lock: Mutex<()>,
    /// Locks that let only one name of a hard-linked file be copied at a time. Indexed by inode id.
    pub link_locks: [Mutex<()>; LINK_LOCKS],
    /// Has a permit for each byte that transfers may keep in memory.
    pub memory: Semaphore,
}

/// A target directory that is at its final path, but whose entries may still differ.
struct PlacedDirectory {
    /// The directory's metadata in the source snapshot.
    original: DirectoryInfo,
    /// The directory's revision in the source snapshot.
    in_goal: Revision,
    /// The path below the root, which is empty or ends with a slash.
    path: NameBytes,
    /// The directory's inode at the target.
    live_inode: InodeId,
    /// The region that contains the directory's entries.
    region: Arc<Region>,
    origin: DirectoryOrigin,
}

/// Where a target directory comes from, which decides the names to compare in it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryOrigin {
    /// It is the previous round's copy, so only the changed names can differ.
    Previous,
    /// This run created it, so it has no old entries.
    Created,
    /// It can have any entries: it was found at its path, or has moved without its files.
    Found,
}

/// A unit of work in one directory.
struct WalkStep {
    /// Shared by all steps in the directory. The last one to finish sets its attributes.
    directory: Arc<PlacedDirectory>,
    action: StepAction,
}

/// What a [`WalkStep`] does.
enum StepAction {
    /// Lists the next page of the directory in the source snapshot.
    ListGoal { after: Option<NameBytes> },
    /// Lists the next page of the target's directory, to find names that the source lacks.
    ListLive { after: Option<NameBytes> },
    /// Looks a name up in the source snapshot, and makes the target match.
    SyncName(NameBytes),
    /// Makes the target match an entry that was listed in the source snapshot.
    SyncEntry(Box<ListEntry>),
    /// Moves a name at the target to the work directory if the source snapshot lacks it.
    RemoveIfSurplus(FileName),
}

/// A source file or directory that the previous round left a copy of at the target.
pub(super) struct Known<T> {
    /// The source inode's revision in the previous round's snapshot.
    pub in_base: Revision,
    /// The last source commit that changed a file's bytes, as of the previous round.
    pub commit: Option<CommitNumber>,
    /// The copy, as the previous round left it.
    pub copy: T,
    /// The copy's path below the root, as of the previous round.
    pub path: FileName,
}

pub(super) type KnownEntry = Known<ListEntry>;
pub(super) type KnownFile = Known<FileInfo>;

impl KnownEntry {
    /// Returns the copy's inode in the live tree.
    pub fn live_inode(&self) -> InodeId {
        self.copy.inode().original()
    }

    fn into_file(self) -> Option<KnownFile> {
        Some(KnownFile {
            in_base: self.in_base,
            commit: self.commit,
            copy: file_of(self.copy)?,
            path: self.path,
        })
    }
}

impl<'p> Walk<'p> {
    pub fn new(
        source: Tree,
        target: Tree,
        plan: RoundPlan,
        limits: RoundLimits,
        progress: &'p RoundProgress,
    ) -> Self {
        Walk {
            originals: Originals::new(target.clone(), plan.target_root),
            source,
            target,
            plan,
            limits,
            progress,
            nested_roots: OnceCell::new(),
            region_roots: Mutex::default(),
            pending_links: Mutex::default(),
            sought_files: None,
            move_lock: Mutex::default(),
            link_locks: std::array::from_fn(|_| Mutex::default()),
            memory: Semaphore::new(TRANSFERS_BYTES_MAX),
        }
    }

    /// Changes the target until it equals the source snapshot. Stops at the first error.
    pub async fn run(mut self) -> Result<(), MirrorError> {
        self.originals.load(self.plan.common.is_some()).await?;
        self.prepare_for_lost_copies().await?;
        self.visit_tree().await?;

        let pending_files = self.pending_links.get_mut().files();
        if !pending_files.is_empty() && self.plan.changed_names.is_some() {
            self.sought_files = Some(pending_files);
            self.visit_tree().await?;
        }

        // Finish inner regions first, because a deletion there can change the enclosing one.
        let region_roots = std::mem::take(self.region_roots.get_mut());
        for directory in region_roots.into_iter().rev() {
            self.remove_work_directory(&directory.region).await?;
            self.finish_directory(&directory).await?;
        }
        self.originals.finish(&self.source, self.plan.goal_root).await
    }

    /// Makes one pass over the tree, and leaves the work directories in place.
    async fn visit_tree(&self) -> Result<(), MirrorError> {
        let Some(ListEntry::Directory(original)) =
            self.find_at_source(self.plan.goal_root, None).await?
        else {
            return Err(MirrorError::NoCommonSnapshot);
        };
        let root = Arc::new(PlacedDirectory {
            original,
            in_goal: self.plan.goal_root,
            path: NameBytes::default(),
            live_inode: self.plan.target_root,
            region: Arc::new(self.open_region(self.plan.target_root).await?),
            origin: DirectoryOrigin::Previous,
        });
        *self.region_roots.lock().await = vec![Arc::clone(&root)];

        // Use a stack, so that the walk is depth-first and only a few pages wait at each level.
        let mut pending = self.first_steps(&root);
        let mut in_flight = FuturesUnordered::new();

        loop {
            while in_flight.len() < NAMES_IN_FLIGHT
                && let Some(step) = pending.pop()
            {
                in_flight.push(self.run_step(step));
            }

            let Some(next_steps) = in_flight.next().await else { return Ok(()) };
            pending.extend(next_steps?);
        }
    }

    /// Returns a step for each changed name in a directory, or else the steps that list it.
    fn first_steps(&self, directory: &Arc<PlacedDirectory>) -> Vec<WalkStep> {
        let actions = match (&self.plan.changed_names, directory.origin) {
            _ if self.sought_files.is_some() => vec![StepAction::ListGoal { after: None }],
            (Some(names), DirectoryOrigin::Previous) => {
                names.within(&directory.path).cloned().map(StepAction::SyncName).collect()
            }
            // Otherwise list the source (`ListGoal`). Unless the directory is new, also list
            // the target (`ListLive`) to find surplus names.
            (_, DirectoryOrigin::Created) => vec![StepAction::ListGoal { after: None }],
            _ => {
                vec![StepAction::ListGoal { after: None }, StepAction::ListLive { after: None }]
            }
        };
        steps_in(directory, actions)
    }

    /// Runs a step, and returns the steps that follow from it. An error names the step's path.
    async fn run_step(&self, step: WalkStep) -> Result<Vec<WalkStep>, MirrorError> {
        let WalkStep { directory, action } = step;
        let name = match &action {
            StepAction::ListGoal { .. } | StepAction::ListLive { .. } => NameBytes::default(),
            StepAction::SyncName(name) => name.clone(),
            StepAction::SyncEntry(entry) => entry.text(),
            StepAction::RemoveIfSurplus(name) => name.into(),
        };
        let path = NameBytes::concat(&[&directory.path, &name]);

        let work = async {
            let next_steps = Box::pin(self.perform(&directory, action)).await?;

            // Finish the directory if no other step refers to it.
            if let Some(directory) = Arc::into_inner(directory) {
                self.finish_directory(&directory).await?;
            }
            Ok(next_steps)
        };
        work.await.map_err(|cause| MirrorError::Name { name: path, cause: Box::new(cause) })
    }

    /// Performs a step's action, and updates the progress counters.
    async fn perform(
        &self,
        directory: &Arc<PlacedDirectory>,
        action: StepAction,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        // Find the name to synchronize and its entry in the source snapshot. `None` means that the
        // source lacks it, so the target must remove it.
        let (name, mut goal_entry) = match action {
            StepAction::ListGoal { after } => return self.list_goal(directory, after).await,
            StepAction::ListLive { after } => return self.list_live(directory, after).await,
            StepAction::SyncName(name) => {
                let name = FileName::new(&name).map_err(ClientError::from)?;
                let entry = self.find_at_source(directory.in_goal, Some(name.clone())).await?;
                (name, entry)
            }
            StepAction::SyncEntry(entry) => (name_of(&entry), Some(*entry)),
            StepAction::RemoveIfSurplus(name) => {
                // A name that the source also has is handled by the source's listing.
                if self.find_at_source(directory.in_goal, Some(name.clone())).await?.is_some() {
                    return Ok(Vec::new());
                }
                (name, None)
            }
        };

        // Leave out the source's kept roots, but never a file that somebody has put there.
        if let Some(entry) = goal_entry.take_if(|entry| is_kept_roots(entry)) {
            let in_goal = Revision { inode: entry.inode(), ..directory.in_goal };
            if self.source.has_files_below(in_goal).await.map_err(MirrorError::Source)? {
                return Err(MirrorError::ReservedName);
            }
        }

        let is_file = matches!(goal_entry, Some(ListEntry::File(_)));
        let next_steps = self.sync_name(directory, name, goal_entry).await?;

        self.progress.files.fetch_add(is_file.into(), Ordering::Relaxed);
        self.progress.names.fetch_add(1, Ordering::Relaxed);
        Ok(next_steps)
    }

    /// Lists a page of a directory in the source snapshot, and returns a step for each entry.
    async fn list_goal(
        &self,
        directory: &Arc<PlacedDirectory>,
        after: Option<NameBytes>,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        let request =
            ListInSnapshot { directory: directory.in_goal, after, limit: LIST_PAGE_MAX as u32 };
        let page = self.source.list_in_snapshot(request).await.map_err(MirrorError::Source)?;

        // Push the next page first, so that it leaves the stack after this page's entries.
        let mut actions = Vec::new();
        if page.more
            && let Some(last) = page.entries.last()
        {
            actions.push(StepAction::ListGoal { after: Some(last.text()) });
        }
        for entry in page.entries {
            let is_sought =
                self.sought_files.as_ref().is_none_or(|files| files.contains(&entry.inode()));
            if is_sought || is_directory(&entry) {
                actions.push(StepAction::SyncEntry(Box::new(entry)));
            }
        }

        Ok(steps_in(directory, actions))
    }

    /// Lists a page of a target directory, and returns steps that remove names the source lacks.
    async fn list_live(
        &self,
        directory: &Arc<PlacedDirectory>,
        after: Option<NameBytes>,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        let request = ListLevel {
            start: directory.live_inode,
            prefix: NameBytes::default(),
            after,
            limit: LIST_PAGE_MAX as u32,
        };
        let page = self.target.list_level_page(&request).await?;
        let work_path = self.work_directory_path(&directory.region)?;

        // Push the next page first, so that it leaves the stack after this page's entries.
        let mut actions = Vec::new();
        if page.more
            && let Some(last) = page.entries.last()
        {
            actions.push(StepAction::ListLive { after: Some(last.text()) });
        }
        for name in page.entries.iter().map(name_of) {
            let is_work_directory =
                directory.live_inode == work_path.start && name == work_path.name;
            if !is_work_directory {
                actions.push(StepAction::RemoveIfSurplus(name));
            }
        }

        Ok(steps_in(directory, actions))
    }

    /// Makes a name at the target match `goal_entry`, its entry in the source snapshot.
    ///
    /// If the source lacks the name, it moves to the work directory, which is deleted later. For a
    /// directory, returns the steps that compare its entries.
    async fn sync_name(
        &self,
        parent: &PlacedDirectory,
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
        if let Some(entry) = &live_entry {
            let is_copy = match &known_entry {
                Some(known_entry) => entry.inode() == known_entry.live_inode(),
                None => self.try_reuse(region, entry, &goal_entry, trace.as_ref()).await?,
            };

            // A bucket with versioning cannot give way, so it serves any directory with its name.
            let reuses_bucket =
                !is_copy && self.target.is_versioned_bucket(path.start, entry).await?;
            if reuses_bucket {
                if !is_directory(&goal_entry) {
                    return Err(MirrorError::KeptBucket);
                }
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

                let known_file = known_entry.and_then(KnownEntry::into_file);
                let start = match (known_file, live_entry.and_then(file_of)) {
                    (Some(file), live) => FileStart::Previous { file, has_name: live.is_some() },
                    (None, Some(file)) => FileStart::Placed(file),
                    (None, None) => FileStart::New(template),
                };
                let goal = GoalFile { info: &info, trace: trace.as_ref(), region };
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
        region: &Region,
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
            return Ok(is_from_this_round
                || self.adopt(live_file, GoalFile { info, trace, region }).await?);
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
        parent: &PlacedDirectory,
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

        let live_inode = if let Some(entry) = live_entry {
            entry.inode()
        } else if let Some(known_entry) = known_entry {
            self.move_directory(&parent.region, known_entry.live_inode(), path).await?;
            known_entry.live_inode()
        } else if let Some(copy) =
            self.move_marked_copy(&parent.region, original.inode, &path).await?
        {
            copy
        } else {
            origin = DirectoryOrigin::Created;
            self.target.make_new_directory(path, original.attributes).await?.inode
        };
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

        let steps = self.first_steps(&directory);
        // The directory's last step normally sets its attributes. Without steps, do that now.
        if steps.is_empty() {
            self.finish_directory(&directory).await?;
        }
        Ok(steps)
    }

    /// In a resync, moves the copy of `original` to `path` if it has grants or a quota.
    async fn move_marked_copy(
        &self,
        region: &Region,
        original: InodeId,
        path: &FilePath,
    ) -> Result<Option<InodeId>, MirrorError> {
        let Some(copy) = self.originals.marked_copy_of(original) else { return Ok(None) };

        match self.move_directory(region, copy, path.clone()).await {
            Ok(()) => Ok(Some(copy)),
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

    /// Looks up `name` below `start` in a source snapshot. `None` looks up `start` itself.
    pub async fn find_at_source(
        &self,
        start: Revision,
        name: Option<FileName>,
    ) -> Result<Option<ListEntry>, MirrorError> {
        let request = OpenInSnapshot { start, name };
        let reply = self.source.open_in_snapshot(&request).await.map_err(MirrorError::Source)?;
        Ok(reply.entry)
    }

    /// Fetches a source file's last commit and digests, which its directory entry lacks.
    async fn trace_file(&self, goal_entry: &ListEntry) -> Result<Option<TracedInode>, MirrorError> {
        let ListEntry::File(file) = goal_entry else { return Ok(None) };
        self.source.trace(file.revision()).await.map_err(MirrorError::Source)
    }

    /// Finds the copy of a source inode that the previous round left at the target, if any.
    async fn find_previous_copy(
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

    /// Returns true if a target inode already existed at the end of the previous round.
    async fn is_in_checkpoint(&self, live_entry: &ListEntry) -> Result<bool, ClientError> {
        // `common.checkpoint` is the target's snapshot of that round. `trace` looks the inode up in
        // it.
        let Some(common) = self.plan.common else { return Ok(false) };

        let revision = Revision { inode: live_entry.inode(), commit: common.checkpoint };
        Ok(self.target.trace(revision).await?.is_some())
    }

    /// Prepares `path`, where the target has the unrelated `live_entry`, for `goal_entry`.
    async fn make_way(
        &self,
        region: &Region,
        path: &FilePath,
        live_entry: &ListEntry,
        goal_entry: &ListEntry,
    ) -> Result<(), MirrorError> {
        let (ListEntry::File(old_file), ListEntry::File(new_file)) = (live_entry, goal_entry)
        else {
            return self.remove_name(region, path, live_entry).await;
        };

        // An object that gives way to a symbolic link needs a delete marker.
        let changes_type = old_file.attributes.file_type != new_file.attributes.file_type;
        if changes_type || old_file.links >= LINKS_MAX {
            return self.remove_name(region, path, live_entry).await;
        }

        // The old file stays until it is replaced. A second name keeps it out of the trash then, in
        // case the source has renamed it.
        if !region.has_versioning && self.plan.common.is_some() {
            let work_path = self.make_work_path(region, format!("old-{}", old_file.inode)).await?;
            self.target.link(old_file.inode, work_path, IfExists::Replace).await?;
        }
        Ok(())
    }

    /// Frees `path`, where the target has `entry`.
    ///
    /// With versioning, files are deleted where they are, so that their keys keep them as versions.
    async fn remove_name(
        &self,
        region: &Region,
        path: &FilePath,
        entry: &ListEntry,
    ) -> Result<(), MirrorError> {
        if self.target.is_versioned_bucket(path.start, entry).await? {
            self.remove_entries(entry.inode()).await?;
        } else if !region.has_versioning || is_directory(entry) {
            self.move_aside(region, path, entry.inode()).await?;
        } else {
            self.target.delete(path.clone(), Some(entry.inode())).await?;
        }
        Ok(())
    }

    /// Moves `inode` from `from` to the work directory, which is deleted at the end of the round.
    async fn move_aside(
        &self,
        region: &Region,
        from: &FilePath,
        inode: InodeId,
    ) -> Result<(), MirrorError> {
        let work_name = format!("old-{:032x}", self.target.client.world.entropy.wide_number());
        let to = self.make_work_path(region, work_name).await?;

        // Look the name up again under the lock: another step may have just moved this directory to
        // its final path.
        let guard = self.move_lock.lock().await;
        let current_inode =
            self.target.find(FileTarget::Path(from.clone())).await?.map(|entry| entry.inode());
        if current_inode != Some(inode) {
            return Ok(());
        }
        let request = MoveName { from: from.clone(), to, replaces: false, expected: Some(inode) };
        let result = self.rename(region, request).await;
        drop(guard);

        // The move fails if it makes the paths below a directory too long. If the source has
        // deleted that directory, move its entries instead: only they may still be needed. A resync
        // can copy any directory again.
        let Err(error) = result else { return Ok(()) };
        let is_too_long =
            matches!(error, ClientError::Refused(Refusal::TooDeep | Refusal::NameTooLong));
        let is_resync = self.plan.common.is_none();
        if is_too_long && (is_resync || self.is_deleted_at_source(inode).await?) {
            // No other region needs the inodes below a directory with snapshots.
            if self.nested_roots().await?.contains(&inode) {
                return Ok(self.remove_recursively(from.clone(), inode).await?);
            }
            return self.dismantle_directory(region, from, inode).await;
        }
        Err(error.into())
    }

    /// Moves a directory's entries to the work directory one by one, and then removes it.
    async fn dismantle_directory(
        &self,
        region: &Region,
        path: &FilePath,
        inode: InodeId,
    ) -> Result<(), MirrorError> {
        let request = ListLevel {
            start: inode,
            prefix: NameBytes::default(),
            after: None,
            limit: DELETED_AT_ONCE,
        };

        // Always list the first page, because each pass removes the listed entries.
        loop {
            let entries = self.target.list_level_page(&request).await?.entries;
            if entries.is_empty() {
                return Ok(self
                    .target
                    .remove_directory(path.clone(), IfNotEmpty::Fail, Some(inode))
                    .await?);
            }

            for entry in entries {
                let entry_path = FilePath::in_directory(inode, name_of(&entry));
                Box::pin(self.move_aside(region, &entry_path, entry.inode())).await?;
            }
        }
    }

    /// Returns true if the source has deleted a target inode's original since the previous round.
    async fn is_deleted_at_source(&self, inode: InodeId) -> Result<bool, MirrorError> {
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

    /// Moves a directory from wherever it is now to `to`.
    ///
    /// This cannot form a cycle, because all directories above `to` are already at their final
    /// paths.
    async fn move_directory(
        &self,
        region: &Region,
        inode: InodeId,
        to: FilePath,
    ) -> Result<(), MirrorError> {
        let _guard = self.move_lock.lock().await;
        let from = current_path(&self.target, inode).await?.ok_or(MirrorError::Differs)?;
        let request = MoveName { from, to, replaces: false, expected: Some(inode) };
        Ok(self.rename(region, request).await?)
    }

    /// Moves an entry that is not at its final path. The caller must hold `move_lock`.
    async fn rename(&self, region: &Region, request: MoveName) -> Result<(), ClientError> {
        if region.has_versioning {
            Box::pin(self.target.move_without_versions(request)).await
        } else {
            self.target.rename(request).await.map(drop)
        }
    }

    /// Gives a directory the attributes of its original, unless it already has them.
    ///
    /// This runs after the directory's last step, because changing an entry changes the directory's
    /// mtime.
    async fn finish_directory(&self, directory: &PlacedDirectory) -> Result<(), MirrorError> {
        let original = &directory.original;
        if let Some(ListEntry::Directory(copy)) =
            self.target.find(FileTarget::Inode(directory.live_inode)).await?
            && copy.attributes == original.attributes
            && copy.extended == original.extended
            && copy.is_kept == original.is_kept
        {
            return Ok(());
        }

        let request = SetMirroredFacts {
            inode: directory.live_inode,
            attributes: original.attributes,
            extended: original.extended.clone(),
            digests: None,
            is_kept: original.is_kept,
        };
        Ok(self.target.set_mirrored_attributes(request).await?)
    }

    fn work_directory_path(&self, region: &Region) -> Result<FilePath, ClientError> {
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
            let attributes =
                FileAttributes { mode: Some(0o700.into()), ..self.plan.goal.time.into() };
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
    async fn remove_work_directory(&self, region: &Region) -> Result<(), MirrorError> {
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
    async fn remove_recursively(&self, path: FilePath, inode: InodeId) -> Result<(), ClientError> {
        self.remove_entries(inode).await?;

        self.target.remove_directory(path, IfNotEmpty::Fail, Some(inode)).await
    }

    /// Deletes everything below a directory, except what is kept for its snapshots.
    async fn remove_entries(&self, inode: InodeId) -> Result<(), ClientError> {
        let request = ListLevel {
            start: inode,
            prefix: NameBytes::default(),
            after: None,
            limit: DELETED_AT_ONCE,
        };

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

impl Tree {
    /// Returns an inode's path, last commit and digests in a snapshot, if it exists there.
    pub(crate) async fn trace(
        &self,
        revision: Revision,
    ) -> Result<Option<TracedInode>, ClientError> {
        self.client
            .leader
            .ask(&TraceInode { revision }, Subject::File(&FileTarget::Revision(revision)))
            .await
    }

    /// Sets the attributes and digests of an inode in a mirror target.
    ///
    /// This tree must use the session that owns the round.
    pub(crate) async fn set_mirrored_attributes(
        &self,
        facts: SetMirroredFacts,
    ) -> Result<(), ClientError> {
        let target = FileTarget::Inode(facts.inode);
        self.ask_once(facts, Subject::File(&target)).await
    }
}

/// Makes a step in `directory` from each action.
fn steps_in(directory: &Arc<PlacedDirectory>, actions: Vec<StepAction>) -> Vec<WalkStep> {
    actions
        .into_iter()
        .map(|action| WalkStep { directory: Arc::clone(directory), action })
        .collect()
}

fn is_directory(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::Directory(_))
}

fn name_of(entry: &ListEntry) -> FileName {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) =
        entry;
    name.clone()
}

fn file_of(entry: ListEntry) -> Option<FileInfo> {
    if let ListEntry::File(file) = entry { Some(file) } else { None }
}
