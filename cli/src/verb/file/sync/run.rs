//! Runs a synchronisation: scans both trees at the same time, and carries out the plan in batches.
//!
//! Paths that fail are reported and the others continue, unless a cluster does not respond. After the first failure,
//! `--delete` removes nothing more: a file that could not be copied may be the new name of one that would be deleted.

use super::entry::{Entry, Node, Stamp, parent};
use super::exclusion::Exclusions;
use super::plan::{DirectoryStep, FileStep, Plan, Planner, Rules};
use super::report::{Journal, SyncAction, shown};
use super::scan::{Role, Scan};
use super::side::Side;
use super::transfer::FileTransfers;
use super::{SyncOptions, overlap};
use crate::local::part_file::Kept;
use crate::view::progress::{SharedProgress, TreeSize};
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use dfs_transport::world::World;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use tokio::sync::mpsc;

/// Number of steps at which a plan is carried out before more are planned. Each takes up to a kilobyte.
const STEPS_MAX: usize = 64 * 1024;
/// Number of results of [`Scan::next_entries`] by which a scan may be ahead of the planner.
const PAGES_AHEAD: usize = 4;

/// Makes the directory `target` equal to `source`, and prints the result.
pub async fn run(world: &World, sides: [&Side; 2], options: &SyncOptions, kept: &Kept) -> Result<(), Failure> {
    let [source, target] = sides;
    let exclusions = Exclusions::new(&options.exclude).map_err(|error| Failure::new(FailureKind::Usage, error))?;
    let (source_root, target_root) = find_roots(source, target).await?;
    overlap::check(source, target, &exclusions)?;
    let scan_source = || Scan::new(source, Role::Source, Some(source_root), &exclusions);
    let may_delete = !options.delete || options.allow_empty || has_file(world, scan_source()).await?;
    let name = target.to_string();
    let progress =
        SharedProgress::new("syncing", &name, options.quiet || options.json || options.dry_run || options.verbose);
    let (journal, changed) = (RefCell::new(Journal::new(options)), RefCell::default());
    let run = Run { world, sides, options, kept, may_delete, progress, planned: Cell::default(), journal, changed };
    let outcome = run.compare(scan_source(), Scan::new(target, Role::Target, target_root, &exclusions)).await;
    drop(run.progress);
    run.journal.into_inner().conclude(&name, outcome.err())
}

/// Returns the attributes that the root of the target should get, and those that it has if it exists.
async fn find_roots(source: &Side, target: &Side) -> Result<(Stamp, Option<Stamp>), Failure> {
    let (wanted, found) = tokio::try_join!(source.find_root(), target.find_root())?;
    let Some(wanted) = wanted else {
        let kind = if let Side::Local(_) = source { FailureKind::LocalFile } else { FailureKind::NotFound };
        return Err(Failure::new(kind, format_args!("no such directory: {source}")));
    };
    // As in a download, a local directory that the user has made keeps its permissions. The root of a cluster has none.
    let is_fixed = match target {
        Side::Local(_) => found.is_some(),
        Side::Cluster(cluster) => cluster.prefix.is_empty(),
    };
    Ok((if is_fixed { Stamp::default() } else { wanted }, found))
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

/// A synchronisation in progress.
struct Run<'a> {
    world: &'a World,
    sides: [&'a Side; 2],
    options: &'a SyncOptions,
    kept: &'a Kept,
    /// False if the source has no files, and the user has not said that this is right.
    may_delete: bool,
    progress: SharedProgress,
    /// The files of all plans so far whose contents are copied or compared.
    planned: Cell<TreeSize>,
    journal: RefCell<Journal>,
    /// The unfinished directories of the target that are new, or whose entries have changed.
    changed: RefCell<BTreeSet<NameBytes>>,
}

impl Run<'_> {
    async fn compare(&self, source: Scan, target: Scan) -> Result<(), Failure> {
        let ((mut source, reading_source), (mut target, reading_target)) =
            (Feed::new(self.world, source), Feed::new(self.world, target));
        let SyncOptions { delete, update, checksum, privileged, .. } = *self.options;
        let ignores_set_id = matches!(self.sides[1], Side::Local(_)) && !privileged;
        let mut planner =
            Planner::new(Rules { deletes: delete, keeps_newer: update, compares_contents: checksum, ignores_set_id });
        let transfers = FileTransfers::new(self.world, self.sides, self.options, self.kept);
        let planning = async move {
            while planner.advance(source.entries().await?, target.entries().await?) {
                if planner.plan.steps() >= STEPS_MAX {
                    self.perform(std::mem::take(&mut planner.plan), &transfers).await?;
                }
            }
            self.perform(planner.plan, &transfers).await
        };
        tokio::try_join!(reading_source, reading_target, planning).map(drop)
    }

    async fn perform(&self, plan: Plan, transfers: &FileTransfers<'_>) -> Result<(), Failure> {
        let Plan { failures, obstacles, new_directories, files, surplus, finished_directories, unchanged } = plan;
        self.journal.borrow_mut().totals.unchanged += unchanged;
        failures.into_iter().try_for_each(|(path, failure)| self.record(&path, Err(failure)))?;
        if !surplus.is_empty() && !self.may_delete && !self.has_failed() {
            let [source, target] = self.sides;
            return Err(Failure::new(
                FailureKind::Refused,
                format_args!("{source} has no files; nothing is deleted from {target}"),
            )
            .hint("check the path, the patterns and that its disk is mounted, or add --allow-empty"));
        }
        let mut planned = self.planned.get();
        files.iter().filter(|step| step.reads_contents()).for_each(|step| planned.add_file(step.source.size));
        self.planned.set(planned);
        self.progress.expect(planned);
        self.remove(obstacles).await?;
        for level in by_depth(new_directories, |(path, _)| path) {
            each(level, CHANGES_IN_FLIGHT_MAX, async |(path, stamp)| self.make_directory(path, stamp).await).await?;
        }
        each(files, transfers.at_once(), async |step| self.update(step, transfers).await).await?;
        if self.has_failed() {
            self.journal.borrow_mut().spared += surplus.len() as u64;
        } else {
            self.remove(surplus).await?;
        }
        for level in by_depth(finished_directories, |step| &step.path).into_iter().rev() {
            each(level, CHANGES_IN_FLIGHT_MAX, async |step| self.finish(step).await).await?;
        }
        Ok(())
    }

    async fn make_directory(&self, path: NameBytes, stamp: Stamp) -> Result<(), Failure> {
        if !self.options.dry_run
            && let Err(failure) = self.sides[1].make_directory(self.world, &path, stamp).await
        {
            return if path.is_empty() { Err(failure) } else { self.record(&path, Err(failure)) };
        }
        self.changed.borrow_mut().insert(path.clone());
        self.record(&path, Ok(SyncAction::Mkdir))
    }

    async fn update(&self, step: FileStep, transfers: &FileTransfers<'_>) -> Result<(), Failure> {
        let progress = self.progress.file();
        let updated = transfers.update(&step, &progress).await;
        if step.reads_contents() {
            progress.end(step.source.size);
        }
        match updated {
            Ok(None) => self.journal.borrow_mut().totals.unchanged += 1,
            Ok(Some(SyncAction::Copy)) => {
                self.changed.borrow_mut().insert(parent(&step.path).into());
                self.journal.borrow_mut().add(&step.path, SyncAction::Copy, step.source.size);
            }
            Ok(Some(action)) => self.record(&step.path, Ok(action))?,
            Err(failure) => {
                // The attempt may have changed the permissions and the time of the directory.
                self.changed.borrow_mut().insert(parent(&step.path).into());
                self.record(&step.path, Err(failure))?;
            }
        }
        Ok(())
    }

    /// Removes files, and then directories from the deepest on.
    async fn remove(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let (mut files, directories): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| matches!(entry.node, Node::File(_)));
        files.sort_by(|one, other| parent(&one.path).cmp(parent(&other.path)));
        let mut requests = Vec::new();
        for siblings in files.chunk_by(|one, other| parent(&one.path) == parent(&other.path)) {
            let prefix = if let Side::Cluster(cluster) = self.sides[1] { cluster.prefix.len() } else { 0 };
            let longest = prefix + siblings.iter().map(|entry| entry.path.len()).max().unwrap_or(1);
            requests.extend(siblings.chunks((DELETED_NAMES_BYTES / longest).clamp(1, DELETED_FILES_MAX)));
        }
        each(requests, CHANGES_IN_FLIGHT_MAX, async |siblings| self.remove_siblings(siblings).await).await?;
        for level in by_depth(directories, |entry| &entry.path).into_iter().rev() {
            each(level, CHANGES_IN_FLIGHT_MAX, async |entry| self.remove_siblings(&[entry]).await).await?;
        }
        Ok(())
    }

    async fn remove_siblings(&self, entries: &[Entry]) -> Result<(), Failure> {
        let results = match self.options.dry_run {
            true => vec![Ok(true); entries.len()],
            false => self.sides[1].remove(self.world, entries).await,
        };
        for (Entry { path, .. }, removed) in entries.iter().zip(results) {
            self.changed.borrow_mut().remove(path);
            if removed != Ok(false) {
                self.record(path, removed.map(|_| SyncAction::Delete))?;
            }
        }
        Ok(())
    }

    async fn finish(&self, DirectoryStep { path, stamp, differs }: DirectoryStep) -> Result<(), Failure> {
        let has_changed = self.changed.borrow_mut().remove(&path);
        if (differs || has_changed)
            && !self.options.dry_run
            && let Err(failure) =
                self.sides[1].stamp(self.world, (&path, FileType::Regular), stamp, self.options.privileged).await
        {
            return self.record(&path, Err(failure));
        }
        if differs && !has_changed { self.record(&path, Ok(SyncAction::Update)) } else { Ok(()) }
    }

    /// Records the result for a path. Fails if the synchronisation cannot go on.
    fn record(&self, path: &NameBytes, result: Result<SyncAction, Failure>) -> Result<(), Failure> {
        match result {
            Ok(action) => {
                if matches!(action, SyncAction::Link | SyncAction::Mkdir | SyncAction::Delete) {
                    self.changed.borrow_mut().insert(parent(path).into());
                }
                self.journal.borrow_mut().add(path, action, 0);
            }
            Err(failure) if failure.kind == FailureKind::Unavailable => return Err(failure),
            Err(failure) => {
                self.progress.warn(format_args!("not synced: {}: {}", shown(path), failure.message));
                self.journal.borrow_mut().fail(path, &failure);
            }
        }
        Ok(())
    }

    fn has_failed(&self) -> bool {
        self.journal.borrow().totals.failed > 0
    }
}

/// The entries of a scan that runs ahead of the planner.
struct Feed {
    pages: mpsc::Receiver<Vec<Entry>>,
    entries: VecDeque<Entry>,
    is_complete: bool,
}

impl Feed {
    /// Also returns the future that runs the scan.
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
