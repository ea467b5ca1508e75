//! Runs a transfer: scans the trees at the same time, and carries out the plan in batches.
//!
//! A failed path is reported and the transfer continues, unless a cluster does not respond or a
//! root is lost.
//!
//! A mirror deletes in a second pass, and only if no path has failed or vanished. Such a file may
//! have been renamed, and then the file under its old name is the target's only copy.

use crate::entry::{Entry, EntryAttributes, FileIdentity, Node, parent};
use crate::exclusion::Exclusions;
use crate::observer::{Event, Outcome, PathResult, Transferred, TreeSize};
use crate::parents::keep_parents;
use crate::plan::{DirectoryStep, FileStep, Plan, Planner, Rules};
use crate::preservation::{Direction, Fidelity, Preservation};
use crate::root::RootGuard;
use crate::scan::{Role, Scan, describe_implicit_directories, mark_lost_files};
use crate::side::{ReadyDirectory, Side};
use crate::surplus::{SURPLUS_PATHS_MAX, SurplusPaths};
use crate::update::{FileUpdate, FileUpdates};
use crate::{Comparison, Goal, Transfer, overlap};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::Omissions;
use dfs_client::{InodeId, ParentCheck};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, DELETED_FILES_MAX, DELETED_NAMES_BYTES};
use dfs_core::model::EntryKind;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use dfs_transport::world::World;
use futures_util::future::{FutureExt, LocalBoxFuture};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tokio::sync::mpsc;

/// Number of planned steps in a batch. Each step takes up to a kilobyte of memory.
const STEPS_MAX: usize = 64 * 1024;
/// Number of planned steps in a batch if the target is not scanned.
///
/// Nearly every step then copies a file, so the source could change before a large batch ends.
const ADDED_STEPS_MAX: usize = 4096;
/// Number of pages of entries that a scan may read ahead of the planner.
const PAGES_AHEAD: usize = 4;

/// The attributes of the two root directories of a transfer.
struct Roots {
    /// The attributes that the target's root should get from the source.
    source: EntryAttributes,
    /// The current attributes of the target's root. Absent if it is missing or not scanned.
    target: Option<EntryAttributes>,
    /// True if a private root is copied into a cluster's top directory, which is open to all.
    is_opened: bool,
}

impl<'a> Transfer<'a> {
    /// Runs the transfer. The failure of a single path goes to the observer, not the caller.
    ///
    /// # Errors
    /// Fails if the source is not a directory, the trees overlap, a cluster does not respond, a
    /// root is lost, or a mirror would delete files although its source has none.
    pub fn run(self) -> LocalBoxFuture<'a, Result<(), Failure>> {
        async move {
            let Transfer { world, source, target, options, .. } = self;
            if let (Side::Local(_), Side::Local(_)) = (source, target) {
                return Err(Failure::new(FailureKind::Usage, "both directories are local"));
            }

            let exclusions = self.exclusions()?;
            let roots = self.find_roots().await?;
            let source_root = RootGuard::new(world, source, &exclusions).await?;
            if options.is_mirror() {
                overlap::check(source, target, &exclusions)?;
            } else {
                overlap::check_copy(source, target)?;
            }

            // Do not let an empty source, such as an unmounted disk, wipe the target by accident.
            let Comparison { deletes, allows_empty, .. } = options.comparison().unwrap_or_default();
            let scan_source = || self.scan_source(roots.source.clone(), &exclusions);
            let may_delete = !deletes || allows_empty || has_file(world, scan_source()).await?;

            if roots.is_opened {
                self.observer.report(Event::Omitted(Omissions {
                    directory_modes: 1,
                    ..Omissions::default()
                }));
            }

            let run = Run {
                transfer: self,
                updates: FileUpdates::new(self),
                preservation: self.preservation(),
                exclusions,
                source_root,
                target_root: OnceCell::new(),
                may_delete,
                surplus: RefCell::default(),
                planned: Cell::default(),
                is_incomplete: Cell::new(false),
                changed: RefCell::default(),
                created: RefCell::default(),
                failed: RefCell::default(),
            };
            run.compare(Pass::Copy, roots).await?;
            for file in run.updates.take_deferred_files() {
                run.record(&file.first_path, Err(file.conflict))?;
            }
            if source.is_partly_hidden(b"").await? {
                self.observer.report(Event::PartlyHidden(source));
            }
            run.delete_surplus().await?;

            if let Some(limit) = run.updates.hard_links.exceeded_limit() {
                self.observer.report(Event::TooManyHardLinks(limit));
            }
            Ok(())
        }
        .boxed_local()
    }

    /// Counts the files of the source. Returns `None` if they cannot be listed.
    pub async fn measure(self) -> Option<TreeSize> {
        let mut scan = self.scan_source(EntryAttributes::default(), &self.exclusions().ok()?);
        let mut size = TreeSize::default();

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

    /// Returns the rules for attributes. Both roots must have been looked up.
    pub(crate) fn preservation(&self) -> Preservation {
        let direction = match (self.source, self.target) {
            (Side::Local(_), _) => Direction::Upload,
            (_, Side::Local(_)) => Direction::Download(self.options.saving),
            (source, target) if source.shares_cluster_with(target) => Direction::WithinCluster,
            _ => Direction::BetweenClusters,
        };

        let fidelity = if self.options.archive { Fidelity::Archive } else { Fidelity::Plain };
        let preservation = Preservation::new(direction, fidelity);
        if self.options.is_mirror() { preservation.for_mirror() } else { preservation }
    }

    fn exclusions(&self) -> Result<Exclusions, Failure> {
        Exclusions::new(&self.options.exclude)
            .map_err(|error| Failure::new(FailureKind::Usage, error))
    }

    /// Starts a scan of the source tree. `root` holds the attributes to report for its root.
    fn scan_source(&self, root: EntryAttributes, exclusions: &Exclusions) -> Scan {
        let role = Role::Source { prefix: self.target.prefix(), links: self.options.links };
        Scan::new(self.source, role, Some(root), exclusions)
    }

    /// Looks up the root directories. Fails if the source does not exist.
    async fn find_roots(&self) -> Result<Roots, Failure> {
        let Transfer { source, target, options, .. } = *self;
        // Only a mirror compares with the target's tree, so only it needs the target's root.
        let find_target =
            async { if options.is_mirror() { target.find_root().await } else { Ok(None) } };
        let (source_root, target_root) = tokio::try_join!(source.find_root(), find_target)?;
        let Some(source_root) = source_root else {
            let kind = if let Side::Local(_) = source {
                FailureKind::LocalFile
            } else {
                FailureKind::NotFound
            };
            return Err(Failure::new(kind, format_args!("no such directory: {source}")));
        };

        // Copy no attributes to a cluster's top directory, which has none.
        let is_top = matches!(target, Side::Cluster(cluster) if cluster.prefix.is_empty());
        let top = EntryAttributes { is_directory: true, ..EntryAttributes::default() };
        Ok(Roots {
            is_opened: is_top && top.is_more_open_than(&source_root),
            source: if is_top { EntryAttributes::default() } else { source_root },
            target: target_root,
        })
    }
}

/// True if a tree has a file that is not excluded.
async fn has_file(world: &World, mut scan: Scan) -> Result<bool, Failure> {
    loop {
        let entries = scan.next_entries(world).await?;
        if entries.is_empty() {
            return Ok(false);
        }
        if entries.iter().any(|entry| matches!(entry.node, Node::File(_))) {
            return Ok(true);
        }
    }
}

/// One comparison of the two trees.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// Copies files, and remembers the paths that only the target has.
    Copy,
    /// Deletes those paths, if the source still lacks them and no others.
    Delete,
}

/// A transfer in progress.
struct Run<'a> {
    transfer: Transfer<'a>,
    updates: FileUpdates<'a>,
    preservation: Preservation,
    exclusions: Exclusions,
    source_root: RootGuard<'a>,
    /// Empty until the root exists, and in a run that changes nothing.
    target_root: OnceCell<RootGuard<'a>>,
    surplus: RefCell<SurplusPaths>,
    /// False if the source has no files and the user did not pass `--allow-empty`.
    may_delete: bool,
    /// The running total of the files whose contents are copied or compared.
    planned: Cell<TreeSize>,
    /// True once a path has failed or vanished.
    is_incomplete: Cell<bool>,
    /// The unfinished directories of the target that are new, or whose entries have changed.
    changed: RefCell<BTreeSet<NameBytes>>,
    /// The unfinished directories that the plan listed as new, with the attributes still to set.
    created: RefCell<BTreeMap<NameBytes, EntryAttributes>>,
    /// The unfinished directories that could not be created or restricted.
    ///
    /// Their attributes are not set later, because another entry may be at the same path.
    failed: RefCell<BTreeMap<NameBytes, Failure>>,
}

impl Run<'_> {
    /// Feeds both scans to the planner, and carries out its plan in batches.
    async fn compare(&self, pass: Pass, roots: Roots) -> Result<(), Failure> {
        let Transfer { world, options, .. } = self.transfer;
        let has_target_root = match self.transfer.target {
            Side::Local(local) => local.root.exists(),
            Side::Cluster(_) => roots.target.is_some(),
        };
        if has_target_root {
            self.guard_target_root().await?;
        }

        let source = self.transfer.scan_source(roots.source, &self.exclusions);
        let target = Scan::new(self.transfer.target, Role::Target, roots.target, &self.exclusions);
        // Each `reading_*` future scans ahead, and fills the queue that the planner reads.
        let (mut source, reading_source) = Feed::new(world, source, async |entries| {
            let Transfer { source, target, .. } = self.transfer;
            // A copy within a cluster reads no data, so it would not notice a loss.
            if self.transfer.options.goal != Goal::Verify && source.shares_cluster_with(target) {
                mark_lost_files(source, entries).await?;
            }
            describe_implicit_directories(source, entries).await
        });
        let (mut target, reading_target) = Feed::new(world, target, async |entries| {
            mark_lost_files(self.transfer.target, entries).await
        });

        let Comparison { deletes, keeps_newer, compares_contents, .. } =
            options.comparison().unwrap_or_default();
        let defers_replacements = deletes && pass == Pass::Copy && !options.is_dry_run();
        let shares_blobs = self.transfer.source.shares_cluster_with(self.transfer.target);
        let rules =
            Rules { deletes, defers_replacements, keeps_newer, compares_contents, shares_blobs };
        let mut planner = Planner::new(rules, self.preservation.clone());
        let steps_max = if options.is_mirror() { STEPS_MAX } else { ADDED_STEPS_MAX };

        let planning = async move {
            while planner.advance(source.entries().await?, target.entries().await?) {
                if planner.plan.steps() >= steps_max {
                    self.perform(pass, std::mem::take(&mut planner.plan)).await?;
                }
            }
            self.perform(pass, planner.plan).await
        };
        tokio::try_join!(reading_source, reading_target, planning)?;

        self.check_roots().await
    }

    /// Deletes the surplus that the first pass found, if that pass copied everything.
    async fn delete_surplus(&self) -> Result<(), Failure> {
        let count = self.surplus.borrow().count();
        if count == 0 {
            return Ok(());
        }
        if self.is_incomplete.get() {
            self.transfer.observer.report(Event::Spared(count));
            return Ok(());
        }

        self.compare(Pass::Delete, self.transfer.find_roots().await?).await?;

        if self.surplus.borrow().has_overflowed() {
            let message = format!("one run deletes at most {SURPLUS_PATHS_MAX} of {count} paths");
            return Err(Failure::new(FailureKind::Other, message).hint("run the command again"));
        }
        Ok(())
    }

    /// Fails a surplus path that the source may hide from this user, which stops all deletions.
    async fn check_surplus_is_absent(&self, plan: &mut Plan) -> Result<(), Failure> {
        let source = self.transfer.source;
        if plan.surplus.is_empty()
            || self.is_incomplete.get()
            || !source.is_partly_hidden(b"").await?
        {
            return Ok(());
        }

        let paths_by_parent: BTreeMap<_, _> =
            plan.surplus.iter().map(|entry| (parent(&entry.path), &entry.path)).collect();
        let mut last_visible = None::<&[u8]>;
        for (directory, path) in paths_by_parent {
            // Subdirectories inherit the right to list.
            if last_visible.is_some_and(|visible| directory.starts_with(visible)) {
                continue;
            }
            if source.is_partly_hidden(directory).await? {
                let reason = "the source may still have it, in a directory that you may not list";
                plan.failures.push((path.clone(), Failure::new(FailureKind::Denied, reason)));
                break;
            }
            last_visible = Some(directory);
        }
        Ok(())
    }

    /// Moves the deletions out of a batch of the first pass.
    fn defer_deletions(&self, plan: &mut Plan) {
        let mut surplus = self.surplus.borrow_mut();
        let mut changed = self.changed.borrow_mut();

        for Entry { path, .. } in plan.surplus.drain(..) {
            surplus.insert(&path);
            // The deletion explains the parent's other mtime, so that is no update to report.
            changed.remove(&path);
            changed.insert(parent(&path).into());
        }
    }

    /// Reduces a batch of the second pass to confirmed deletions and missing files.
    fn confirm_deletions(&self, plan: &mut Plan) -> Result<(), Failure> {
        let surplus = self.surplus.borrow();
        for entries in [&mut plan.obstacles, &mut plan.surplus] {
            for entry in entries.extract_if(.., |entry| !surplus.contains(&entry.path)) {
                if !surplus.has_overflowed() {
                    self.record(&entry.path, Ok(Outcome::Vanished))?;
                }
            }
        }

        // Copy the files that the target still lacks. The first scan misses a file that moves to a
        // path which it has passed, and takes the old name for surplus.
        plan.files.retain(|step| {
            let is_regular = step.source.attributes.file_type == FileType::Regular;
            let replaces_directory = surplus.contains(&NameBytes::concat(&[&step.path, b"/"]));
            step.target.is_none() && (is_regular || replaces_directory)
        });

        if self.is_incomplete.get() || !plan.failures.is_empty() || !plan.vanished.is_empty() {
            // Spare the obstacles too, and create nothing that might need their paths.
            plan.surplus.append(&mut plan.obstacles);
            plan.new_directories.clear();
            plan.files.clear();
        }

        // The first pass has reported these.
        plan.unchanged = 0;
        plan.omissions = Omissions::default();
        let restricted_paths = plan.restricted_directories.iter().map(|(path, _)| path.clone());
        self.changed.borrow_mut().extend(restricted_paths);
        for step in &mut plan.finished_directories {
            step.differs = false;
        }
        Ok(())
    }

    /// Remembers the target's root, once it exists.
    async fn guard_target_root(&self) -> Result<(), Failure> {
        let Transfer { world, target, .. } = self.transfer;
        if self.target_root.get().is_none() && self.changes_target() {
            let guard = RootGuard::of_target(world, target, &self.exclusions).await?;
            self.target_root.get_or_init(|| guard);
        }
        Ok(())
    }

    /// Fails if either tree has lost its root, or a file system below it.
    async fn check_roots(&self) -> Result<(), Failure> {
        for root in std::iter::once(&self.source_root).chain(self.target_root.get()) {
            root.check_with_mounts(self.transfer.world).await?;
        }
        Ok(())
    }

    /// Carries out one batch of steps.
    async fn perform(&self, pass: Pass, mut plan: Plan) -> Result<(), Failure> {
        self.check_surplus_is_absent(&mut plan).await?;

        let has_surplus = !plan.surplus.is_empty();
        match pass {
            // A dry run has only one pass, which also lists the deletions.
            Pass::Copy if self.transfer.options.is_dry_run() => {}
            Pass::Copy => self.defer_deletions(&mut plan),
            Pass::Delete => {
                self.check_roots().await?;
                self.confirm_deletions(&mut plan)?;
            }
        }

        let Plan {
            failures,
            vanished,
            obstacles,
            restricted_directories,
            new_directories,
            files,
            surplus,
            finished_directories,
            unchanged,
            omissions,
        } = plan;
        let Transfer { source, target, observer, .. } = self.transfer;

        observer.report(Event::Unchanged(unchanged));
        if self.transfer.options.goal != Goal::Verify {
            observer.report(Event::Omitted(omissions));
        }
        for (path, failure) in failures {
            self.record(&path, Err(failure))?;
        }
        for (path, failure) in vanished {
            self.record(&path, self.vanished(failure))?;
        }

        if has_surplus && !self.may_delete && !self.is_incomplete.get() {
            let message = format!("{source} has no files; nothing was deleted from {target}");
            return Err(Failure::new(FailureKind::Refused, message).hint(
                "check the path, the patterns and that its disk is mounted, or add --allow-empty",
            ));
        }

        let mut total = self.planned.get();
        for step in files.iter().filter(|step| step.reads_contents()) {
            total.add_file(step.source.size);
        }
        self.planned.set(total);
        observer.report(Event::Planned(total));

        // Clear the way, create directories from the top down, and then transfer the files.
        if self.changes_target() {
            Box::pin(keep_parents(self.transfer.world, target, &obstacles)).await;
        }
        self.remove(obstacles).await?;
        run_concurrently(restricted_directories, CHANGES_IN_FLIGHT_MAX, async |(path, interim)| {
            self.restrict(path, interim).await
        })
        .await?;
        for level in by_depth(new_directories, |(path, _)| path) {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |(path, attributes)| {
                self.make_directory(path, attributes).await
            })
            .await?;
        }
        self.guard_target_root().await?;
        run_concurrently(files, self.updates.at_once(), async |step| self.update(step).await)
            .await?;

        if self.is_incomplete.get() {
            observer.report(Event::Spared(surplus.len() as u64));
        } else {
            self.remove(surplus).await?;
        }

        // Set directory attributes last, because changing an entry updates its directory's mtime.
        for level in by_depth(finished_directories, |step| &step.path).into_iter().rev() {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |step| self.finish(step).await)
                .await?;
        }
        Ok(())
    }

    /// Returns the result for a path that was deleted from the source after the scan.
    ///
    /// A mirror has an outcome for this. Other transfers report `failure`.
    fn vanished(&self, failure: Failure) -> Result<Outcome, Failure> {
        if self.transfer.options.is_mirror() { Ok(Outcome::Vanished) } else { Err(failure) }
    }

    fn changes_target(&self) -> bool {
        self.transfer.options.goal != Goal::Verify && !self.transfer.options.is_dry_run()
    }

    /// Fails if a directory above `path` has failed, because that may be more open than its source.
    fn check_ancestors(&self, path: &NameBytes) -> Result<(), Failure> {
        let failed = self.failed.borrow();
        let mut ends = (0..path.len()).filter(|end| *end == 0 || path[end - 1] == b'/');
        let failure = ends.find_map(|end| failed.get(&NameBytes::from(&path[..end])));
        failure.cloned().map_or(Ok(()), Err)
    }

    /// Closes an existing directory to the users whom its source keeps out.
    async fn restrict(&self, path: NameBytes, interim: EntryAttributes) -> Result<(), Failure> {
        let Transfer { world, target, .. } = self.transfer;
        if self.changes_target()
            && let Err(failure) = target
                .set_attributes(world, &path, FileType::Regular, interim, &self.preservation)
                .await
        {
            self.failed.borrow_mut().insert(path.clone(), failure.clone());
            return self.record(&path, Err(failure));
        }
        Ok(())
    }

    /// Creates a directory in the target, and reports the result.
    async fn make_directory(
        &self,
        path: NameBytes,
        attributes: EntryAttributes,
    ) -> Result<(), Failure> {
        let Transfer { world, target, options, .. } = self.transfer;
        // A directory without attributes exists only to hold files. A cluster creates it with them.
        let is_implicit = !options.is_mirror() && attributes == EntryAttributes::default();
        if is_implicit && matches!(target, Side::Cluster(_)) {
            self.updates.implicit_directories.insert(path);
            return Ok(());
        }

        let make = async || {
            self.check_ancestors(&path)?;
            // Make sure that the parent is writable. The root, whose path is empty, has no parent.
            if options.is_mirror() && !path.is_empty() {
                target.prepare(world, &path, options.is_mirror()).await?;
            }

            let check = match target {
                Side::Cluster(to) => {
                    self.updates.implicit_directories.check_parent(to, &path).await?
                }
                Side::Local(_) => ParentCheck::Nothing,
            };
            target.make_directory(world, &path, check, &attributes, &self.preservation).await
        };
        let mut result =
            if self.changes_target() { make().await } else { Ok(ReadyDirectory::default()) };

        // If a file is in the way and may be replaced, delete it and retry.
        if let Side::Cluster(to) = target
            && result.as_ref().is_err_and(|failure| failure.kind == FailureKind::AlreadyExists)
            && self.transfer.remove_obstacles(to, &to.name(&path)?, EntryKind::Directory).await
        {
            result = make().await;
        }

        // A mirror cannot continue without its root.
        if path.is_empty() && options.is_mirror() {
            result.clone()?;
        }

        match &result {
            Ok(ReadyDirectory { remaining, omissions }) => {
                self.changed.borrow_mut().insert(path.clone());
                self.created.borrow_mut().insert(path.clone(), remaining.clone());
                self.transfer.observer.report(Event::Omitted(*omissions));
            }
            Err(failure) => drop(self.failed.borrow_mut().insert(path.clone(), failure.clone())),
        }

        if is_implicit && !path.is_empty() {
            return Ok(());
        }
        self.record(&path, result.map(|_| Outcome::Created))
    }

    /// Updates one file in the target, and reports the result.
    async fn update(&self, step: FileStep) -> Result<(), Failure> {
        let Transfer { world, source, target, .. } = self.transfer;
        // Do not fill the directory under a disk that was unmounted.
        if let (Side::Local(_), Some(root)) = (target, self.target_root.get()) {
            root.check(world).await?;
        }

        let progress = self.transfer.observer.begin_file();
        let update = async {
            self.check_ancestors(&step.path)?;
            self.updates.update(&step, &*progress).await
        };
        let result = match update.await {
            // The update failed because the source file was deleted after the scan.
            Err(failure)
                if failure.kind != FailureKind::Unavailable
                    && source.is_gone(world, &step.path).await =>
            {
                self.source_root.check(world).await?;
                self.vanished(failure).map(|outcome| FileUpdate::new(None, outcome))
            }
            result => result,
        };
        if step.reads_contents() {
            progress.end(step.source.size);
        }

        let outcome = result.as_ref().map(|update| update.transferred.outcome);
        if let (Ok(Outcome::Copied | Outcome::Linked), Some(root)) =
            (outcome, self.target_root.get())
        {
            root.handle_file_stored(world).await?;
        }

        // Report the file's inode in the source if that is a cluster, and otherwise in the target.
        let target_identity = result.as_ref().ok().and_then(|update| update.identity);
        let id = match (step.source.identity(), target_identity) {
            (FileIdentity::Stored(inode), _) | (_, Some(FileIdentity::Stored(inode))) => {
                Some(inode)
            }
            _ => None,
        };

        // A download returns its resumed bytes, but an upload reports them through `progress`.
        let result = result.map(|FileUpdate { transferred, .. }| {
            let resumed_bytes = transferred.resumed_bytes.max(progress.resumed_bytes());
            Transferred { resumed_bytes, ..transferred }
        });
        self.report(&step.path, id, Some(step.source.size), &result)
    }

    /// Removes entries from the target: first the files, then the directories, deepest first.
    async fn remove(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        let (mut files, directories): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| matches!(entry.node, Node::File(_)));

        // Batch the files by directory, within a request's limits on names and bytes.
        files.sort_by(|one, other| parent(&one.path).cmp(parent(&other.path)));
        let mut requests = Vec::new();
        for siblings in files.chunk_by(|one, other| parent(&one.path) == parent(&other.path)) {
            let path_bytes_max = siblings.iter().map(|entry| entry.path.len()).max().unwrap_or(1);
            let name_bytes_max = self.transfer.target.prefix().len() + path_bytes_max;
            let files_per_request =
                (DELETED_NAMES_BYTES / name_bytes_max).clamp(1, DELETED_FILES_MAX);
            requests.extend(siblings.chunks(files_per_request));
        }
        run_concurrently(requests, CHANGES_IN_FLIGHT_MAX, async |siblings| {
            self.remove_siblings(siblings).await
        })
        .await?;

        for level in by_depth(directories, |entry| &entry.path).into_iter().rev() {
            run_concurrently(level, CHANGES_IN_FLIGHT_MAX, async |entry| {
                self.remove_siblings(&[entry]).await
            })
            .await?;
        }
        Ok(())
    }

    /// Removes files of one directory, or one empty directory, and reports the results.
    async fn remove_siblings(&self, entries: &[Entry]) -> Result<(), Failure> {
        // Each result says whether the entry existed. A dry run pretends that all were removed.
        let results = if self.transfer.options.is_dry_run() {
            vec![Ok(true); entries.len()]
        } else {
            self.transfer.target.remove(self.transfer.world, entries).await
        };

        for (Entry { path, .. }, result) in entries.iter().zip(results) {
            // A removed directory no longer needs its attributes restored.
            self.changed.borrow_mut().remove(path);
            let was_already_gone = result == Ok(false);
            if !was_already_gone {
                self.record(path, result.map(|_| Outcome::Deleted))?;
            }
        }
        Ok(())
    }

    /// Sets a directory's attributes after all of its entries are done.
    async fn finish(&self, step: DirectoryStep) -> Result<(), Failure> {
        let DirectoryStep { path, attributes, differs } = step;
        let Transfer { world, target, .. } = self.transfer;
        self.updates.implicit_directories.remove(&path);
        let attributes = self.created.borrow_mut().remove(&path).unwrap_or(attributes);

        // `differs` means that the scan found other attributes. `has_changed` means that this run
        // created the directory or changed its entries, and thus its mtime.
        let has_changed = self.changed.borrow_mut().remove(&path);

        // Skip a directory that could not be created.
        if self.failed.borrow_mut().remove(&path).is_some() {
            return Ok(());
        }

        if (differs || has_changed)
            && self.changes_target()
            && let Err(failure) = target
                .set_attributes(world, &path, FileType::Regular, attributes, &self.preservation)
                .await
        {
            return self.record(&path, Err(failure));
        }

        // Report the directory only if nothing but its own attributes changed.
        if differs && !has_changed { self.record(&path, Ok(Outcome::Updated)) } else { Ok(()) }
    }

    /// Reports the result for a path that has no inode or size to show, such as a directory.
    fn record(&self, path: &NameBytes, result: Result<Outcome, Failure>) -> Result<(), Failure> {
        self.report(path, None, None, &result.map(Transferred::from))
    }

    /// Reports the result for a path. Fails if a cluster is unavailable, which ends the run.
    fn report(
        &self,
        path: &NameBytes,
        id: Option<InodeId>,
        bytes: Option<u64>,
        result: &Result<Transferred, Failure>,
    ) -> Result<(), Failure> {
        // Remember a changed parent directory, so that its attributes are restored later.
        let changes_parent = match result {
            Ok(transferred) if transferred.outcome != Outcome::Vanished => {
                matches!(
                    transferred.outcome,
                    Outcome::Copied | Outcome::Linked | Outcome::Created | Outcome::Deleted
                )
            }
            // Even a failed attempt at a file may have changed the permissions and the mtime of its
            // directory. Only attempts to copy a file have `bytes`.
            _ => bytes.is_some(),
        };
        if changes_parent {
            self.changed.borrow_mut().insert(parent(path).into());
        }

        if matches!(result, Err(_) | Ok(Transferred { outcome: Outcome::Vanished, .. })) {
            self.is_incomplete.set(true);
        }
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
    /// Returns a queue of scanned entries, and the future that runs `scan` to fill it.
    ///
    /// An empty page marks the end of the tree. `complete` adds the facts that a scan lacks.
    fn new(
        world: &World,
        mut scan: Scan,
        complete: impl AsyncFn(&mut [Entry]) -> Result<(), Failure>,
    ) -> (Feed, impl Future<Output = Result<(), Failure>>) {
        let (sender, pages) = mpsc::channel(PAGES_AHEAD);
        let reading = async move {
            loop {
                let mut entries = scan.next_entries(world).await?;
                complete(&mut entries).await?;

                let is_last = entries.is_empty();
                if sender.send(entries).await.is_err() || is_last {
                    return Ok(());
                }
            }
        };

        (Feed { pages, entries: VecDeque::new(), is_complete: false }, reading)
    }

    /// Returns the queue of the next entries, and refills it if it is empty.
    ///
    /// The queue stays empty only at the end of the tree. A failed scan returns an error, so it
    /// never looks complete.
    async fn entries(&mut self) -> Result<&mut VecDeque<Entry>, Failure> {
        if self.entries.is_empty() && !self.is_complete {
            self.entries = self.pages.recv().await.ok_or_else(Failure::interrupted)?.into();
            self.is_complete = self.entries.is_empty();
        }
        Ok(&mut self.entries)
    }
}

/// Calls `work` for each item, with up to `at_once` in flight. Stops at the first error.
async fn run_concurrently<T>(
    items: Vec<T>,
    at_once: usize,
    work: impl AsyncFn(T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    stream::iter(items)
        .map(async |item| work(item).await)
        .buffer_unordered(at_once)
        .try_collect()
        .await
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
