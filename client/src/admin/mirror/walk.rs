//! Makes the target's live tree equal to a snapshot of the source, called the *goal*.
//!
//! The walk handles parents before their children. Every step can be repeated, so a later run can
//! resume an interrupted round.
//!
//! This file chooses the names to compare, and `placement` handles each of them.
//! [`region`](super::region) has the limits that versioning and nested snapshots set.

mod known;
mod moves;
mod placement;
mod work_directory;

pub(super) use known::{KnownEntry, KnownFile};

use super::MirrorError;
use super::directories::Originals;
use super::kept_roots::{has_files_below, is_kept_roots};
use super::links::{PendingLinks, SplitLinks};
use super::permissions::Surroundings;
use super::region::Region;
use super::round::{RoundLimits, RoundProgress};
use crate::admin::access::Users;
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::Right;
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::ChangedNames;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    DirectoryInfo, FileInfo, FileTarget, ListEntry, ListInSnapshot, ListLevel, MirrorGoal,
    OpenInSnapshot,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Mutex, OnceCell, Semaphore};

/// The number of names that are compared at once. Each needs a few round trips to the source.
pub(super) const NAMES_IN_FLIGHT: usize = 256;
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
    split_links: Mutex<SplitLinks>,
    /// The copies that get their attributes after the last pass, and their originals in the goal.
    pub closed_files: Mutex<BTreeMap<InodeId, Revision>>,
    /// True once all names are in place, so that no further copy needs to be closed.
    pub are_names_final: bool,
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
    /// The place of the directory's entries.
    surroundings: Surroundings,
    /// Finished after this directory, because it may open to more users then.
    parent: Option<Arc<PlacedDirectory>>,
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
    /// Shared by all steps in and below the directory. The last one to finish sets its attributes.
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
            split_links: Mutex::default(),
            closed_files: Mutex::default(),
            are_names_final: false,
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

        self.split_links.get_mut().report(&self.target, self.plan.target_root).await?;

        // Another pass finds the closed copies that were too many to remember.
        if self.closed_files.get_mut().len() >= self.limits.remembered_files {
            self.sought_files = None;
            self.are_names_final = true;
            Box::pin(self.visit_tree()).await?;
        }
        self.open_closed_files().await?;

        // Finish inner regions first, because a deletion there can change the enclosing one.
        let region_roots = std::mem::take(self.region_roots.get_mut());
        for directory in region_roots.into_iter().rev() {
            self.remove_work_directory(&directory.region).await?;
            self.release_directory(directory).await?;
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
        let Some(ListEntry::Directory(copy)) =
            self.target.find(FileTarget::Inode(self.plan.target_root)).await?
        else {
            return Err(MirrorError::Differs);
        };
        self.restrict_directory(&copy, &original).await?;

        let root = Arc::new(PlacedDirectory {
            surroundings: Surroundings::within_root(&copy, &original),
            parent: None,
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
            self.release_directory(directory).await?;
            Ok(next_steps)
        };
        work.await.map_err(|cause| MirrorError::Name { name: path, cause: Box::new(cause) })
    }

    /// Finishes a directory if nothing else refers to it, and likewise its ancestors.
    async fn release_directory(&self, directory: Arc<PlacedDirectory>) -> Result<(), MirrorError> {
        let mut next = Some(directory);
        while let Some(directory) = next.and_then(Arc::into_inner) {
            self.finish_directory(&directory).await?;
            next = directory.parent;
        }
        Ok(())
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
            if has_files_below(&self.source, in_goal).await.map_err(MirrorError::Source)? {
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

        // If the grant ends during the round, the source shows only the way to other grants.
        let is_whole = page.entries.len() as u64 == directory.original.entries;
        if !is_whole && page.entries.iter().all(is_directory) {
            self.check_listable(directory).await.map_err(MirrorError::Source)?;
        }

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

    /// Fails unless the mirror's user may list a directory in the source snapshot.
    async fn check_listable(&self, directory: &PlacedDirectory) -> Result<(), ClientError> {
        let request = OpenInSnapshot { start: directory.in_goal, name: None };
        if self.source.open_in_snapshot(&request).await?.rights.has(Right::List) {
            return Ok(());
        }

        let user = Users(&self.source.client).who_am_i().await?.user.name.into();
        let name = directory.path.without_slash().into();
        Err(ClientError::Refused(Refusal::AccessDenied { user, right: Right::List, name }))
    }

    /// Lists a page of a target directory, and returns steps that remove names the source lacks.
    async fn list_live(
        &self,
        directory: &Arc<PlacedDirectory>,
        after: Option<NameBytes>,
    ) -> Result<Vec<WalkStep>, MirrorError> {
        let request = ListLevel { after, ..first_page(directory.live_inode, LIST_PAGE_MAX as u32) };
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
}

/// Makes a step in `directory` from each action.
fn steps_in(directory: &Arc<PlacedDirectory>, actions: Vec<StepAction>) -> Vec<WalkStep> {
    actions
        .into_iter()
        .map(|action| WalkStep { directory: Arc::clone(directory), action })
        .collect()
}

/// Returns the request for the first `limit` entries of a directory.
pub(super) fn first_page(start: InodeId, limit: u32) -> ListLevel {
    ListLevel { start, prefix: NameBytes::default(), after: None, limit }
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
