//! Runs a transfer: scans the trees at the same time, and carries out the plan in batches.
//!
//! A failed path is reported and the transfer continues, unless a cluster does not respond or a
//! root is lost.

mod batch;
mod deletion;
mod directory;
mod feed;
mod file;
mod outcome;
mod setup;

use crate::entry::EntryAttributes;
use crate::exclusion::Exclusions;
use crate::observer::{Event, TreeSize};
use crate::plan::{Planner, Rules};
use crate::preservation::Preservation;
use crate::root::RootGuard;
use crate::scan::{Role, Scan, describe_implicit_directories, mark_lost_files};
use crate::side::Side;
use crate::surplus::SurplusPaths;
use crate::update::FileUpdates;
use crate::{Comparison, Goal, Transfer, overlap};
use dfs_client::failure::Failure;
use dfs_client::report::Omissions;
use dfs_core::types::name::NameBytes;
use feed::Feed;
use futures_util::future::{FutureExt, LocalBoxFuture};
use setup::{Roots, has_file};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Number of planned steps in a batch. Each step takes up to a kilobyte of memory.
const STEPS_MAX: usize = 64 * 1024;
/// Number of planned steps in a batch if the target is not scanned.
///
/// Nearly every step then copies a file, so the source could change before a large batch ends.
const ADDED_STEPS_MAX: usize = 4096;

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
                return Err(Failure::usage("both directories are local"));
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

    fn changes_target(&self) -> bool {
        self.transfer.options.goal != Goal::Verify && !self.transfer.options.is_dry_run()
    }
}
