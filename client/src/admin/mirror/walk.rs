//! Makes the tree of a target equal to a snapshot of its source, parents first. Every step can be repeated.
//!
//! An inode of the source is *known* if the base has it: the snapshot of the last round. Its inode at the target is then the one with
//! the same path in the checkpoint, whatever an interrupted run has done to the tree. An entry in the way moves to the *work directory*,
//! which is deleted last. So a known file or directory can always get its new name.
//!
//! Without a base, a file that was there before the round stays only if it has the right bytes.

use super::MirrorError;
use super::round::{RoundLimits, RoundProgress};
use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::id::{CommitNumber, InodeId, Revision};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::mirror::ChangedNames;
use dfs_core::name::{FileName, NameBytes};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    DeleteFile, DirectoryInfo, FileAttributes, FileInfo, FilePath, FileTarget, ListEntry, ListInSnapshot, ListLevel,
    MirrorGoal, MirrorRound, MoveName, OpenInSnapshot, SetMirroredFacts, SnapshotInfo, TraceInode, TracedInode,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Mutex, OnceCell, Semaphore};

/// The number of names that are compared at once. Each needs a few round trips to the source.
const NAMES_IN_FLIGHT: usize = 256;
/// The memory of all transfers, in bytes.
pub(super) const TRANSFERS_BYTES_MAX: usize = 256 << 20;
/// The number of names that one request deletes. That many fit into a log entry, whatever their lengths.
const DELETED_AT_ONCE: u32 = 64;

/// One run of a round.
pub(super) struct Walk<'p> {
    pub source: Tree,
    /// The tree of the target, in the session of the round.
    pub target: Tree,
    root: InodeId,
    goal: MirrorGoal,
    /// See [`MirrorRound::first_commit`].
    first_commit: CommitNumber,
    /// The root in the goal.
    top: Revision,
    /// The numbers of the base at the source, and of the checkpoint.
    base: Option<[CommitNumber; 2]>,
    /// Absent if all names are compared.
    changed: Option<ChangedNames>,
    pub limits: RoundLimits,
    pub progress: &'p RoundProgress,
    work: OnceCell<InodeId>,
    /// Held while something is moved, so that the name of a directory stays valid from its lookup until its move.
    moving: Mutex<()>,
    /// One of these is held while a file with hard links is copied, so that its other names wait.
    pub linked: [Mutex<()>; 64],
    pub memory: Semaphore,
}

/// A directory that is in its place. It gets its attributes when the last of its steps has ended.
struct PlacedDirectory {
    wanted: DirectoryInfo,
    /// Its id in the goal.
    in_goal: Revision,
    /// Its path below the root: empty, or with a slash at the end.
    path: NameBytes,
    live: InodeId,
    /// True if this run has created it.
    is_new: bool,
}

/// What remains to be done in one directory.
enum Step {
    /// Lists its next names in the goal.
    ListWanted(Option<NameBytes>),
    /// Lists its next names in the tree, to find those that the goal lacks.
    ListLive(Option<NameBytes>),
    /// Makes a name match the goal, or moves it aside if the goal lacks it.
    Changed(NameBytes),
    /// Like `Changed`, for an entry that a listing of the goal has returned.
    Listed(Box<ListEntry>),
    /// Moves a name aside if the goal lacks it.
    Surplus(FileName),
}

type Steps = Vec<(Arc<PlacedDirectory>, Step)>;

/// A file of the goal, the source snapshot that the round copies.
#[derive(Clone, Copy)]
pub(super) struct WantedFile<'f> {
    pub info: &'f FileInfo,
    /// Its last commit and its digests.
    pub traced: Option<&'f TracedInode>,
}

/// A file of the base, the source snapshot of the last round.
pub(super) struct KnownFile {
    /// Its revision there.
    pub in_base: Revision,
    /// The last commit that has changed its bytes at the source, as of the base.
    pub commit: Option<CommitNumber>,
    /// The file in the checkpoint.
    pub copy: FileInfo,
}

impl<'p> Walk<'p> {
    pub fn new(
        [source, target]: [Tree; 2],
        (root, &MirrorRound { goal, first_commit, .. }, snapshot): (InodeId, &MirrorRound, &SnapshotInfo),
        base: Option<[CommitNumber; 2]>,
        changed: Option<ChangedNames>,
        (limits, progress): (RoundLimits, &'p RoundProgress),
    ) -> Walk<'p> {
        let (work, moving) = Default::default();
        let (linked, memory) = (std::array::from_fn(|_| Mutex::default()), Semaphore::new(TRANSFERS_BYTES_MAX));
        let top = Revision { inode: snapshot.root.in_snapshots(), commit: snapshot.number };
        Walk {
            source,
            target,
            root,
            goal,
            first_commit,
            top,
            base,
            changed,
            limits,
            progress,
            work,
            moving,
            linked,
            memory,
        }
    }

    /// Changes the tree until it equals the goal, or one name fails.
    pub async fn run(self) -> Result<(), MirrorError> {
        let in_goal = self.top;
        let Some(ListEntry::Directory(wanted)) = self.wanted(in_goal, None).await? else {
            return Err(MirrorError::NoCommonSnapshot);
        };
        let root =
            Arc::new(PlacedDirectory { wanted, in_goal, path: NameBytes::default(), live: self.root, is_new: false });
        // `waiting` is a stack, so the walk is depth-first and at most a few pages wait for each level.
        let (mut waiting, mut running) = (self.first_steps(&root), FuturesUnordered::new());
        loop {
            while running.len() < NAMES_IN_FLIGHT
                && let Some((directory, step)) = waiting.pop()
            {
                running.push(self.take(directory, step));
            }
            let Some(further) = running.next().await else { break };
            waiting.extend(further?);
        }
        if let Some(work) = self.target.find(FileTarget::Path(self.work_path()?)).await? {
            self.remove_directory(self.work_path()?, work.inode()).await?;
        }
        self.finish(&root).await
    }

    fn first_steps(&self, directory: &Arc<PlacedDirectory>) -> Steps {
        let steps = match &self.changed {
            Some(changed) => changed.within(&directory.path).cloned().map(Step::Changed).collect(),
            None if directory.is_new => vec![Step::ListWanted(None)],
            None => vec![Step::ListWanted(None), Step::ListLive(None)],
        };
        steps.into_iter().map(|step| (Arc::clone(directory), step)).collect()
    }

    /// Takes a step, and returns those that follow from it.
    async fn take(&self, directory: Arc<PlacedDirectory>, step: Step) -> Result<Steps, MirrorError> {
        let base = match &step {
            Step::ListWanted(_) | Step::ListLive(_) => NameBytes::default(),
            Step::Changed(name) => name.clone(),
            Step::Listed(entry) => entry.text(),
            Step::Surplus(name) => name.into(),
        };
        let name = NameBytes::concat(&[&directory.path, &base]);
        let taken = async {
            let further = Box::pin(self.compare(&directory, step)).await?;
            if let Some(directory) = Arc::into_inner(directory) {
                self.finish(&directory).await?;
            }
            Ok(further)
        };
        taken.await.map_err(|cause| MirrorError::Name { name, cause: Box::new(cause) })
    }

    async fn compare(&self, directory: &Arc<PlacedDirectory>, step: Step) -> Result<Steps, MirrorError> {
        let (limit, here) = (LIST_PAGE_MAX as u32, |step| (Arc::clone(directory), step));
        let (name, wanted) = match step {
            Step::ListWanted(after) => {
                let request = ListInSnapshot { directory: directory.in_goal, after, limit };
                let page = self.source.list_in_snapshot(request).await.map_err(MirrorError::Source)?;
                let next = page.entries.last().filter(|_| page.more).map(|last| Step::ListWanted(Some(last.text())));
                let listed = page.entries.into_iter().map(|entry| Step::Listed(Box::new(entry)));
                return Ok(next.into_iter().chain(listed).map(here).collect());
            }
            Step::ListLive(after) => {
                let request = ListLevel { start: directory.live, prefix: NameBytes::default(), after, limit };
                let (page, work) = (self.target.list_level_page(&request).await?, self.work_path()?);
                let next = page.entries.last().filter(|_| page.more).map(|last| Step::ListLive(Some(last.text())));
                let names =
                    page.entries.iter().map(name_of).filter(|name| (directory.live, name) != (work.start, &work.name));
                return Ok(next.into_iter().chain(names.map(Step::Surplus)).map(here).collect());
            }
            Step::Surplus(name) => match self.wanted(directory.in_goal, Some(name.clone())).await? {
                Some(_) => return Ok(Vec::new()),
                None => (name, None),
            },
            Step::Changed(name) => {
                let name = FileName::new(&name).map_err(ClientError::from)?;
                (name.clone(), self.wanted(directory.in_goal, Some(name)).await?)
            }
            Step::Listed(entry) => (name_of(&entry), Some(*entry)),
        };
        let is_file = matches!(wanted, Some(ListEntry::File(_)));
        let further = self.place(directory, name, wanted).await?;
        self.progress.files.fetch_add(is_file.into(), Ordering::Relaxed);
        self.progress.names.fetch_add(1, Ordering::Relaxed);
        Ok(further)
    }

    /// Makes a name at the target match `wanted`, its entry in the goal.
    async fn place(
        &self,
        directory: &PlacedDirectory,
        name: FileName,
        wanted: Option<ListEntry>,
    ) -> Result<Steps, MirrorError> {
        let (below, path) =
            (NameBytes::concat(&[&directory.path, &name.prefix()]), FilePath::in_directory(directory.live, name));
        let live = if directory.is_new { None } else { self.target.find(FileTarget::Path(path.clone())).await? };
        let (known, traced) = match &wanted {
            Some(wanted) => tokio::try_join!(biased; self.known(wanted), self.traced(wanted))?,
            None => (None, None),
        };
        let is_right = match (&live, &wanted, &known) {
            (None, ..) | (_, None, _) => false,
            (Some(live), _, Some((copy, _))) => live.inode() == copy.inode().original(),
            (Some(ListEntry::File(live)), Some(ListEntry::File(wanted)), None) if self.base.is_none() => {
                live.commit >= self.first_commit
                    || self.adopt(live, WantedFile { info: wanted, traced: traced.as_ref() }).await?
            }
            // Keep an entry of the right type that the checkpoint lacks: an earlier run of this round has created it.
            (Some(live), Some(wanted), None) => {
                is_directory(live) == is_directory(wanted) && !self.is_in_checkpoint(live).await?
            }
        };
        if let Some(other) = live.as_ref().filter(|_| !is_right) {
            self.move_aside(&path, other.inode()).await?;
        }
        let live = live.filter(|_| is_right);
        match wanted {
            None => Ok(Vec::new()),
            Some(ListEntry::File(wanted)) => {
                let in_base =
                    Revision { inode: wanted.inode, commit: self.base.map_or(wanted.commit, |[base, _]| base) };
                let known = known.and_then(|(copy, commit)| Some(KnownFile { in_base, commit, copy: file_of(copy)? }));
                let wanted = WantedFile { info: &wanted, traced: traced.as_ref() };
                self.place_file(&path, wanted, known, live.and_then(file_of)).await.map(|()| Vec::new())
            }
            Some(ListEntry::Directory(wanted)) => {
                let (live, is_new) = match (live, known) {
                    (Some(live), _) => (live.inode(), false),
                    (None, Some((copy, _))) => (self.move_directory(copy.inode().original(), path).await?, false),
                    (None, None) => (self.target.make_new_directory(path, wanted.attributes).await?.inode, true),
                };
                let in_goal = Revision { inode: wanted.inode, ..directory.in_goal };
                let placed = Arc::new(PlacedDirectory { wanted, in_goal, path: below, live, is_new });
                let steps = self.first_steps(&placed);
                if steps.is_empty() {
                    self.finish(&placed).await?;
                }
                Ok(steps)
            }
        }
    }

    /// Returns what the goal has under a name in a directory, or that directory itself.
    async fn wanted(&self, start: Revision, name: Option<FileName>) -> Result<Option<ListEntry>, MirrorError> {
        Ok(self.source.open_in_snapshot(&OpenInSnapshot { start, name }).await.map_err(MirrorError::Source)?.entry)
    }

    /// Returns the last commit and the digests of a file in the goal, which its entry lacks.
    async fn traced(&self, wanted: &ListEntry) -> Result<Option<TracedInode>, MirrorError> {
        let ListEntry::File(file) = wanted else { return Ok(None) };
        self.source.trace(file.revision()).await.map_err(MirrorError::Source)
    }

    /// Returns the copy of a known inode in the checkpoint, and its last commit in the base.
    async fn known(&self, wanted: &ListEntry) -> Result<Option<(ListEntry, Option<CommitNumber>)>, MirrorError> {
        let Some([base, checkpoint]) = self.base else { return Ok(None) };
        let traced = self.source.trace(Revision { inode: wanted.inode(), commit: base }).await;
        let Some(traced) = traced.map_err(MirrorError::Source)? else { return Ok(None) };
        let start = Revision { inode: self.root.in_snapshots(), commit: checkpoint };
        let name = Some(FileName::new(traced.name.without_slash()).map_err(ClientError::from)?);
        let copy = self.target.open_in_snapshot(&OpenInSnapshot { start, name }).await?.entry;
        let copy = copy.filter(|copy| is_directory(copy) == is_directory(wanted)).ok_or(MirrorError::Differs)?;
        Ok(Some((copy, traced.commit)))
    }

    async fn is_in_checkpoint(&self, live: &ListEntry) -> Result<bool, ClientError> {
        let Some([_, commit]) = self.base else { return Ok(false) };
        Ok(self.target.trace(Revision { inode: live.inode(), commit }).await?.is_some())
    }

    /// Moves a name to the work directory, unless another step has just moved its directory to the right place.
    async fn move_aside(&self, from: &FilePath, inode: InodeId) -> Result<(), MirrorError> {
        let to = self.in_work(format!("old-{:032x}", self.target.client.world.entropy.wide_number())).await?;
        let moving = self.moving.lock().await;
        if self.target.find(FileTarget::Path(from.clone())).await?.is_none_or(|present| present.inode() != inode) {
            return Ok(());
        }
        let moved =
            self.target.rename(MoveName { from: from.clone(), to, replaces: false, expected: Some(inode) }).await;
        drop(moving);
        let is_too_long = matches!(moved, Err(ClientError::Refused(Refusal::TooDeep | Refusal::NameTooLong)));
        if !is_too_long || self.stays(inode).await? {
            return Ok(moved.map(drop)?);
        }
        // The directory's names would be too long in the work directory. The goal lacks it, so move its entries one by one and remove it.
        let request = ListLevel { start: inode, prefix: NameBytes::default(), after: None, limit: DELETED_AT_ONCE };
        loop {
            let entries = self.target.list_level_page(&request).await?.entries;
            if entries.is_empty() {
                return Ok(self.target.remove_directory(from.clone(), false, Some(inode)).await?);
            }
            for entry in entries {
                Box::pin(self.move_aside(&FilePath::in_directory(inode, name_of(&entry)), entry.inode())).await?;
            }
        }
    }

    /// Returns true if an inode of the tree is the copy of one that the goal has too.
    async fn stays(&self, inode: InodeId) -> Result<bool, MirrorError> {
        let Some([base, checkpoint]) = self.base else { return Ok(true) };
        let Some(traced) = self.target.trace(Revision { inode, commit: checkpoint }).await? else { return Ok(true) };
        let name = FileName::new(traced.name.without_slash()).map_err(ClientError::from)?;
        let original = self.wanted(Revision { commit: base, ..self.top }, Some(name)).await?;
        let Some(original) = original else { return Ok(false) };
        let in_goal = self.source.trace(Revision { inode: original.inode(), ..self.top }).await;
        Ok(in_goal.map_err(MirrorError::Source)?.is_some())
    }

    /// Moves a directory to `to`. This cannot form a cycle, because all directories above `to` are already in their final places.
    async fn move_directory(&self, inode: InodeId, to: FilePath) -> Result<InodeId, MirrorError> {
        let _moving = self.moving.lock().await;
        let Some(ListEntry::Directory(now)) = self.target.find(FileTarget::Inode(inode)).await? else {
            return Err(MirrorError::Differs);
        };
        let from = FilePath::in_directory(now.parent, FileName::new(now.name.base()).map_err(ClientError::from)?);
        self.target.rename(MoveName { from, to, replaces: false, expected: Some(inode) }).await?;
        Ok(inode)
    }

    /// Sets the attributes of a directory. Runs after its last step, because a change to its entries would change its mtime.
    async fn finish(&self, directory: &PlacedDirectory) -> Result<(), MirrorError> {
        let DirectoryInfo { attributes, ref extended, is_kept, .. } = directory.wanted;
        let is_equal =
            |live: &DirectoryInfo| (live.attributes, &live.extended, live.is_kept) == (attributes, extended, is_kept);
        if !matches!(self.target.find(FileTarget::Inode(directory.live)).await?, Some(ListEntry::Directory(live)) if is_equal(&live))
        {
            let facts = SetMirroredFacts {
                inode: directory.live,
                attributes,
                extended: extended.clone(),
                digests: None,
                is_kept,
            };
            self.target.set_mirrored_facts(facts).await?;
        }
        Ok(())
    }

    fn work_path(&self) -> Result<FilePath, ClientError> {
        Ok(FilePath::in_directory(self.root, FileName::new(self.goal.work_directory())?))
    }

    /// Returns the path of a name in the work directory, and creates that if necessary.
    pub async fn in_work(&self, name: String) -> Result<FilePath, ClientError> {
        let make = async || {
            let attributes = FileAttributes { mode: Some(0o700.into()), ..self.goal.time.into() };
            self.target.make_directory(self.work_path()?, attributes).await.map(|work| work.inode)
        };
        Ok(FilePath::in_directory(*self.work.get_or_try_init(make).await?, FileName::new(name)?))
    }

    /// Returns the file with a name in the work directory, if there is one.
    pub async fn find_in_work(&self, name: &str) -> Result<Option<FileInfo>, ClientError> {
        let path = FilePath::in_directory(self.root, FileName::new(format!("{}/{name}", self.goal.work_directory()))?);
        Ok(self.target.find(FileTarget::Path(path)).await?.and_then(file_of))
    }

    /// Moves a directory to the trash, with all that is below it.
    async fn remove_directory(&self, path: FilePath, start: InodeId) -> Result<(), ClientError> {
        let request = ListLevel { start, prefix: NameBytes::default(), after: None, limit: DELETED_AT_ONCE };
        loop {
            let (entries, mut files) = (self.target.list_level_page(&request).await?.entries, Vec::new());
            if entries.is_empty() {
                return self.target.remove_directory(path, false, Some(start)).await;
            }
            for entry in entries {
                let (path, inode) = (FilePath::in_directory(start, name_of(&entry)), entry.inode());
                if is_directory(&entry) {
                    Box::pin(self.remove_directory(path, inode)).await?;
                } else {
                    files.push(DeleteFile { path, expected: Some(inode) });
                }
            }
            if !files.is_empty() {
                self.target.delete_listed(files).await?;
            }
        }
    }
}

impl Tree {
    /// Returns the name, last commit and digests of an inode in a snapshot, or `None` if the snapshot lacks the inode.
    pub(crate) async fn trace(&self, revision: Revision) -> Result<Option<TracedInode>, ClientError> {
        self.client.leader.ask(&TraceInode { revision }, Subject::File(&FileTarget::Revision(revision))).await
    }

    /// Sets the attributes and digests of an inode in a target. This tree must have the session of its round.
    pub(crate) async fn set_mirrored_facts(&self, facts: SetMirroredFacts) -> Result<(), ClientError> {
        let target = FileTarget::Inode(facts.inode);
        self.ask_once(facts, Subject::File(&target)).await
    }
}

fn is_directory(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::Directory(_))
}

fn name_of(entry: &ListEntry) -> FileName {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) = entry;
    name.clone()
}

fn file_of(entry: ListEntry) -> Option<FileInfo> {
    if let ListEntry::File(file) = entry { Some(file) } else { None }
}
