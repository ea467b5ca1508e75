//! Runs a transfer: scans the trees at the same time, and carries out the plan in batches.
//!
//! Paths that fail are reported and the others continue, unless a cluster does not respond. After the first failure,
//! a mirror deletes nothing more: a file that could not be copied may be the new name of one that would be deleted.

use crate::entry::{Entry, FileIdentity, Node, Stamp, parent};
use crate::exclusion::Exclusions;
use crate::observer::{Event, Outcome, PathResult, Transferred, TreeSize};
use crate::plan::{DirectoryStep, FileStep, Plan, Planner, Rules};
use crate::scan::{Role, Scan};
use crate::side::Side;
use crate::update::FileUpdates;
use crate::{Comparison, Goal, Transfer, overlap};
use dfs_client::InodeId;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use dfs_transport::world::World;
use futures_util::future::{FutureExt, LocalBoxFuture};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use tokio::sync::mpsc;

/// Number of planned steps at which a batch is carried out. Each step takes up to a kilobyte.
const STEPS_MAX: usize = 64 * 1024;
/// The batch size if the target is not scanned. Nearly all steps then copy a file, so the last steps of a large batch would be stale.
const ADDED_STEPS_MAX: usize = 4096;
/// Number of results of [`Scan::next_entries`] by which a scan may be ahead of the planner.
const PAGES_AHEAD: usize = 4;

impl<'a> Transfer<'a> {
    /// Does the work. A path that fails is only reported to the observer.
    ///
    /// # Errors
    /// The source is no directory, the trees overlap, a cluster does not respond, or a mirror would delete although its source
    /// has no files.
    #[must_use]
    pub fn run(self) -> LocalBoxFuture<'a, Result<(), Failure>> {
        async move {
            let Transfer { world, source, target, options, .. } = self;
            if let (Side::Local(_), Side::Local(_)) = (source, target) {
                return Err(Failure::new(FailureKind::Usage, "both directories are local"));
            }
            let exclusions = self.exclusions()?;
            let (source_root, target_root) = self.find_roots().await?;
            if options.is_mirror() {
                overlap::check(source, target, &exclusions)?;
            }
            let Comparison { deletes, allows_empty, .. } = options.comparison().unwrap_or_default();
            let scan_source = || self.scan_source(source_root.clone(), &exclusions);
            let may_delete = !deletes || allows_empty || has_file(world, scan_source()).await?;
            let (planned, has_failed, changed, missing) = Default::default();
            let run = Run {
                transfer: self,
                updates: FileUpdates::new(self),
                may_delete,
                planned,
                has_failed,
                changed,
                missing,
            };
            run.compare(scan_source(), Scan::new(target, Role::Target, target_root, &exclusions)).await
        }
        .boxed_local()
    }

    /// Counts the files of the source. Returns `None` if they cannot be listed.
    pub async fn measure(self) -> Option<TreeSize> {
        let (mut scan, mut size) = (self.scan_source(Stamp::default(), &self.exclusions().ok()?), TreeSize::default());
        loop {
            let entries = scan.next_entries(self.world).await.ok()?;
            if entries.is_empty() {
                return Some(size);
            }
            for entry in entries {
                if let Node::File(file) = entry.node {
                    size.add_file(file.size);
                }
            }
        }
    }

    fn exclusions(&self) -> Result<Exclusions, Failure> {
        Exclusions::new(&self.options.exclude).map_err(|error| Failure::new(FailureKind::Usage, error))
    }

    fn scan_source(&self, root: Stamp, exclusions: &Exclusions) -> Scan {
        let role = Role::Source { prefix: self.target.prefix(), links: self.options.links };
        Scan::new(self.source, role, Some(root), exclusions)
    }

    /// Returns the attributes that the root of the target should get, and those that it has if it exists and is scanned.
    async fn find_roots(&self) -> Result<(Stamp, Option<Stamp>), Failure> {
        let Transfer { source, target, options, .. } = *self;
        let find_target = async { if options.is_mirror() { target.find_root().await } else { Ok(None) } };
        let (wanted, found) = tokio::try_join!(source.find_root(), find_target)?;
        let Some(wanted) = wanted else {
            let kind = if let Side::Local(_) = source { FailureKind::LocalFile } else { FailureKind::NotFound };
            return Err(Failure::new(kind, format_args!("no such directory: {source}")));
        };
        // A local directory that the user has made keeps its permissions. The root of a cluster has none.
        let is_fixed = match target {
            Side::Local(local) => options.goal != Goal::Add { sets_root: true } && local.root.exists(),
            Side::Cluster(cluster) => cluster.prefix.is_empty(),
        };
        Ok((if is_fixed { Stamp::default() } else { wanted }, found))
    }
}

/// True if a tree has a file that is not excluded.
async fn has_file(world: &World, mut scan: Scan) -> Result<bool, Failure> {
    loop {
        let entries = scan.next_entries(world).await?;
        if entries.is_empty() || entries.iter().any(|entry| matches!(entry.node, Node::File(_))) {
            return Ok(!entries.is_empty());
        }
    }
}

/// A transfer in progress.
struct Run<'a> {
    transfer: Transfer<'a>,
    updates: FileUpdates<'a>,
    /// False if the source has no files, and the user has not said that this is right.
    may_delete: bool,
    /// The files of all plans so far whose contents are copied or compared.
    planned: Cell<TreeSize>,
    has_failed: Cell<bool>,
    /// The unfinished directories of the target that are new, or whose entries have changed.
    changed: RefCell<BTreeSet<NameBytes>>,
    /// The unfinished directories that could not be created. Something else may have their names.
    missing: RefCell<BTreeSet<NameBytes>>,
}

impl Run<'_> {
    async fn compare(&self, source: Scan, target: Scan) -> Result<(), Failure> {
        let Transfer { world, options, observer, .. } = self.transfer;
        let ((mut source, reading_source), (mut target, reading_target)) =
            (Feed::new(world, source), Feed::new(world, target));
        let Comparison { deletes, keeps_newer, compares_contents, .. } = options.comparison().unwrap_or_default();
        let ignores_set_id = matches!(self.transfer.target, Side::Local(_)) && !options.saving.privileged;
        let mut planner = Planner::new(Rules { deletes, keeps_newer, compares_contents, ignores_set_id });
        let steps_max = if options.is_mirror() { STEPS_MAX } else { ADDED_STEPS_MAX };
        let planning = async move {
            while planner.advance(source.entries().await?, target.entries().await?) {
                if planner.plan.steps() >= steps_max {
                    self.perform(std::mem::take(&mut planner.plan)).await?;
                }
            }
            self.perform(planner.plan).await
        };
        tokio::try_join!(reading_source, reading_target, planning)?;
        self.updates
            .hard_links
            .exceeded_limit()
            .into_iter()
            .for_each(|limit| observer.report(Event::TooManyHardLinks(limit)));
        Ok(())
    }

    async fn perform(&self, plan: Plan) -> Result<(), Failure> {
        let Plan { failures, vanished, obstacles, new_directories, files, surplus, finished_directories, unchanged } =
            plan;
        let Transfer { source, target, observer, .. } = self.transfer;
        observer.report(Event::Unchanged(unchanged));
        failures.into_iter().try_for_each(|(path, failure)| self.record(&path, Err(failure)))?;
        vanished.into_iter().try_for_each(|(path, failure)| self.record(&path, self.vanished(failure)))?;
        if !surplus.is_empty() && !self.may_delete && !self.has_failed.get() {
            let message = format!("{source} has no files; nothing is deleted from {target}");
            return Err(Failure::new(FailureKind::Refused, message)
                .hint("check the path, the patterns and that its disk is mounted, or add --allow-empty"));
        }
        let mut planned = self.planned.get();
        files.iter().filter(|step| step.reads_contents()).for_each(|step| planned.add_file(step.source.size));
        self.planned.set(planned);
        observer.report(Event::Planned(planned));
        self.remove(obstacles).await?;
        for level in by_depth(new_directories, |(path, _)| path) {
            each(level, CHANGES_IN_FLIGHT_MAX, async |(path, stamp)| self.make_directory(path, stamp).await).await?;
        }
        each(files, self.updates.at_once(), async |step| self.update(step).await).await?;
        if self.has_failed.get() {
            observer.report(Event::Spared(surplus.len() as u64));
        } else {
            self.remove(surplus).await?;
        }
        for level in by_depth(finished_directories, |step| &step.path).into_iter().rev() {
            each(level, CHANGES_IN_FLIGHT_MAX, async |step| self.finish(step).await).await?;
        }
        Ok(())
    }

    /// Returns the result for a path that was deleted from the source since the scan. That is a failure, except in a mirror.
    fn vanished(&self, failure: Failure) -> Result<Outcome, Failure> {
        if self.transfer.options.is_mirror() { Ok(Outcome::Vanished) } else { Err(failure) }
    }

    fn changes_target(&self) -> bool {
        self.transfer.options.goal != Goal::Verify && !self.transfer.options.is_dry_run()
    }

    async fn make_directory(&self, path: NameBytes, stamp: Stamp) -> Result<(), Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        let make = async || {
            if options.is_mirror() && !path.is_empty() {
                target.prepare(world, &path, true).await?;
            }
            target.make_directory(world, &path, stamp.clone(), options.saving).await
        };
        let mut made = if self.changes_target() { make().await } else { Ok(()) };
        if let Side::Cluster(to) = target
            && made.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.transfer.make_space(to, &to.name(&path)?, true).await
        {
            made = make().await;
        }
        if path.is_empty() && options.is_mirror() {
            made.clone()?;
        }
        let unfinished = if made.is_ok() { &self.changed } else { &self.missing };
        unfinished.borrow_mut().insert(path.clone());
        // A directory that exists only because of its files is reported with them.
        if !options.is_mirror() && stamp == Stamp::default() && !path.is_empty() {
            return Ok(());
        }
        self.record(&path, made.map(|()| Outcome::Created))
    }

    async fn update(&self, step: FileStep) -> Result<(), Failure> {
        let progress = self.transfer.observer.begin_file();
        let Transfer { world, source, .. } = self.transfer;
        let updated = match self.updates.update(&step, &*progress).await {
            Err(failure) if failure.kind != FailureKind::Unavailable && source.is_gone(world, &step.path).await => {
                self.vanished(failure).map(|outcome| (None, outcome.into()))
            }
            updated => updated,
        };
        if step.reads_contents() {
            progress.end(step.source.size);
        }
        let placed = updated.as_ref().ok().and_then(|(identity, _)| *identity);
        let id = [Some(step.source.identity()), placed].into_iter().find_map(|identity| match identity {
            Some(FileIdentity::Stored(inode)) => Some(inode),
            _ => None,
        });
        let resumed = |done: Transferred| done.resumed_bytes.max(progress.resumed_bytes());
        let result = updated.map(|(_, done)| Transferred { resumed_bytes: resumed(done), ..done });
        self.report(&step.path, id, Some(step.source.size), &result)
    }

    /// Removes files, and then directories from the deepest on.
    async fn remove(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let (mut files, directories): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| matches!(entry.node, Node::File(_)));
        files.sort_by(|one, other| parent(&one.path).cmp(parent(&other.path)));
        let mut requests = Vec::new();
        for siblings in files.chunk_by(|one, other| parent(&one.path) == parent(&other.path)) {
            let longest =
                self.transfer.target.prefix().len() + siblings.iter().map(|entry| entry.path.len()).max().unwrap_or(1);
            requests.extend(siblings.chunks((DELETED_NAMES_BYTES / longest).clamp(1, DELETED_FILES_MAX)));
        }
        each(requests, CHANGES_IN_FLIGHT_MAX, async |siblings| self.remove_siblings(siblings).await).await?;
        for level in by_depth(directories, |entry| &entry.path).into_iter().rev() {
            each(level, CHANGES_IN_FLIGHT_MAX, async |entry| self.remove_siblings(&[entry]).await).await?;
        }
        Ok(())
    }

    async fn remove_siblings(&self, entries: &[Entry]) -> Result<(), Failure> {
        let results = match self.transfer.options.is_dry_run() {
            true => vec![Ok(true); entries.len()],
            false => self.transfer.target.remove(self.transfer.world, entries).await,
        };
        for (Entry { path, .. }, removed) in entries.iter().zip(results) {
            self.changed.borrow_mut().remove(path);
            if removed != Ok(false) {
                self.record(path, removed.map(|_| Outcome::Deleted))?;
            }
        }
        Ok(())
    }

    async fn finish(&self, DirectoryStep { path, stamp, differs }: DirectoryStep) -> Result<(), Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        let has_changed = self.changed.borrow_mut().remove(&path);
        if self.missing.borrow_mut().remove(&path) {
            return Ok(());
        }
        if (differs || has_changed)
            && self.changes_target()
            && let Err(failure) = target.stamp(world, (&path, FileType::Regular), stamp, options.saving).await
        {
            return self.record(&path, Err(failure));
        }
        if differs && !has_changed { self.record(&path, Ok(Outcome::Updated)) } else { Ok(()) }
    }

    /// Like [`Run::report`], without details of a file.
    fn record(&self, path: &NameBytes, result: Result<Outcome, Failure>) -> Result<(), Failure> {
        self.report(path, None, None, &result.map(Transferred::from))
    }

    /// Reports the result for a path. Fails if the transfer cannot go on.
    fn report(
        &self,
        path: &NameBytes,
        id: Option<InodeId>,
        bytes: Option<u64>,
        result: &Result<Transferred, Failure>,
    ) -> Result<(), Failure> {
        let changes_parent = match result {
            Ok(done) if done.outcome != Outcome::Vanished => {
                matches!(done.outcome, Outcome::Copied | Outcome::Linked | Outcome::Created | Outcome::Deleted)
            }
            // Even a failed attempt at a file may have changed the permissions and the mtime of its directory.
            _ => bytes.is_some(),
        };
        if changes_parent {
            self.changed.borrow_mut().insert(parent(path).into());
        }
        self.has_failed.set(self.has_failed.get() || result.is_err());
        self.transfer.observer.report(Event::Done(PathResult { path, id, bytes, result }));
        match result {
            Err(failure) if failure.kind == FailureKind::Unavailable => Err(failure.clone()),
            _ => Ok(()),
        }
    }
}

/// The entries of a scan that runs ahead of the planner.
struct Feed {
    pages: mpsc::Receiver<Vec<Entry>>,
    entries: VecDeque<Entry>,
    is_complete: bool,
}

impl Feed {
    /// Returns a feed, and the future that runs the scan to fill it.
    fn new(world: &World, mut scan: Scan) -> (Feed, impl Future<Output = Result<(), Failure>>) {
        let (sender, pages) = mpsc::channel(PAGES_AHEAD);
        let reading = async move {
            loop {
                let entries = scan.next_entries(world).await?;
                let is_last = entries.is_empty();
                if sender.send(entries).await.is_err() || is_last {
                    return Ok(());
                }
            }
        };
        (Feed { pages, entries: VecDeque::new(), is_complete: false }, reading)
    }

    /// Returns the next entries. There are none only at the end of the tree: a scan that has failed never looks complete.
    async fn entries(&mut self) -> Result<&mut VecDeque<Entry>, Failure> {
        if self.entries.is_empty() && !self.is_complete {
            self.entries = self.pages.recv().await.ok_or_else(Failure::interrupted)?.into();
            self.is_complete = self.entries.is_empty();
        }
        Ok(&mut self.entries)
    }
}

/// Calls `work` for all items, several at once. Stops at the first error.
async fn each<T>(items: Vec<T>, at_once: usize, work: impl AsyncFn(T) -> Result<(), Failure>) -> Result<(), Failure> {
    stream::iter(items).map(async |item| work(item).await).buffer_unordered(at_once).try_collect().await
}

/// Groups steps for directories by their depth, beginning with the root.
fn by_depth<T>(steps: Vec<T>, path: impl Fn(&T) -> &NameBytes) -> Vec<Vec<T>> {
    let mut levels = Vec::<Vec<T>>::new();
    for step in steps {
        let depth = path(&step).iter().filter(|byte| **byte == b'/').count();
        levels.resize_with(levels.len().max(depth + 1), Vec::new);
        levels[depth].push(step);
    }
    levels
}
