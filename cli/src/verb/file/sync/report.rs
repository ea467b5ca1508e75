//! Counts and prints the changes that `sync` makes.

use super::SyncOptions;
use crate::view::omission::note_omissions;
use crate::view::output::{JsonLines, note, print};
use crate::view::progress::{SharedProgress, Verbosity};
use crate::view::table::count;
use crate::view::transfer::too_open_warning;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::Omissions;
use dfs_client::report::moment::span;
use dfs_core::types::name::NameBytes;
use dfs_core::types::unit::ByteCount;
use dfs_transfer::{Event, FileProgress, Observer, Outcome, PathResult, SaveObserver};
use schemars::JsonSchema;
use serde::Serialize;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use tokio::time::Instant;

/// What happens to a path of the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SyncAction {
    /// A file is created or replaced.
    Copy,
    /// A name becomes a hard link to another file of the target.
    Link,
    /// A file's or directory's attributes are updated, such as its modification time or mode.
    Update,
    /// A directory is created.
    Mkdir,
    /// A file or directory is deleted.
    Delete,
    /// A device node, or a symbolic link that points outside a local target, is not created.
    Skip,
    /// The path was deleted from the source during the run. The target keeps it until the next run.
    Vanish,
    /// The path cannot be synchronised.
    Fail,
}

/// One change of `sync`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SyncChangeReport {
    /// What happens to the path.
    pub action: SyncAction,
    /// The path relative to the target. A directory's path ends with a slash, and the target itself
    /// is `./`.
    pub path: String,
    /// The size of a copied file; otherwise zero.
    pub bytes: u64,
    /// Why the path cannot be synchronised.
    pub error: Option<String>,
}

/// The totals of `sync`.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct SyncTotalsReport {
    /// True if the changes were only listed.
    pub dry_run: bool,
    /// Number of files that were created or replaced.
    pub copied: u64,
    /// Total size of the copied files.
    pub bytes: u64,
    /// Number of hard links that were created.
    pub linked: u64,
    /// Number of files and directories where only the attributes changed.
    pub updated: u64,
    /// Number of directories that were created.
    pub directories: u64,
    /// Number of files and directories that were deleted.
    pub deleted: u64,
    /// Number of files that were up to date.
    pub unchanged: u64,
    /// Number of symbolic links and device nodes that were not created.
    pub skipped: u64,
    /// Number of paths that were deleted from the source during the run.
    pub vanished: u64,
    /// Number of paths that failed.
    pub failed: u64,
    /// The attributes that were not copied to the target.
    pub left_out: Omissions,
    /// The error that stopped the run before it had tried all paths.
    pub error: Option<String>,
}

/// Prints the progress and the results of a `sync` run.
#[derive(Debug)]
pub struct SyncView {
    target: String,
    progress: SharedProgress,
    journal: RefCell<Journal>,
}

impl SyncView {
    pub fn new(options: &SyncOptions, target: String) -> SyncView {
        let hides_progress = options.quiet || options.json || options.dry_run || options.verbose;
        SyncView {
            progress: SharedProgress::new("syncing", &target, Verbosity::quiet_if(hides_progress)),
            target,
            journal: Journal::new(options).into(),
        }
    }

    /// Prints the totals, and fails if any path failed or vanished.
    ///
    /// `fatal_error` is the failure that stopped the run before it had tried all paths.
    pub fn conclude(self, fatal_error: Option<Failure>) -> Result<(), Failure> {
        drop(self.progress);
        self.journal.into_inner().conclude(&self.target, fatal_error)
    }
}

impl SaveObserver for SyncView {
    fn too_open(&self, path: &Path) {
        self.progress.warn(format_args!("{}", too_open_warning(path)));
    }
}

impl Observer for SyncView {
    /// Adds a transfer event to the totals, and warns about paths that failed or vanished.
    fn report(&self, event: Event<'_>) {
        let mut journal = self.journal.borrow_mut();
        // `record` takes the path, the action, the number of copied bytes and an error message.
        match event {
            Event::Unchanged(files) => journal.totals.unchanged += files,
            Event::Omitted(omissions) => journal.totals.left_out += omissions,
            // `--delete` left these paths in place because a path failed or vanished.
            Event::Spared(paths) => journal.spared += paths,
            Event::Done(PathResult { path, bytes, result: Ok(transfer), .. }) => match transfer
                .outcome
            {
                Outcome::Unchanged | Outcome::Verified => journal.totals.unchanged += 1,
                Outcome::Copied => journal.record(path, SyncAction::Copy, bytes.unwrap_or(0), None),
                Outcome::Vanished => {
                    if !journal.is_quiet && !journal.lists_changes {
                        self.progress
                            .warn(format_args!("vanished from the source: {}", display_path(path)));
                    }
                    journal.record(path, SyncAction::Vanish, 0, None);
                }
                Outcome::Linked => journal.record(path, SyncAction::Link, 0, None),
                Outcome::Updated => journal.record(path, SyncAction::Update, 0, None),
                Outcome::Created => journal.record(path, SyncAction::Mkdir, 0, None),
                Outcome::Deleted => journal.record(path, SyncAction::Delete, 0, None),
                Outcome::SkippedLink | Outcome::SkippedDevice => {
                    journal.record(path, SyncAction::Skip, 0, None)
                }
            },
            // Print nothing here: this failure aborts the command, which prints it on exit.
            Event::Done(PathResult { result: Err(failure), .. })
                if failure.kind == FailureKind::Unavailable => {}
            Event::Done(PathResult { path, result: Err(failure), .. }) => {
                self.progress.warn(format_args!("not synced: {}: {failure}", display_path(path)));
                journal.failure_kinds.insert(failure.kind);
                journal.record(path, SyncAction::Fail, 0, Some(failure.message.clone()));
            }
            other => self.progress.show(other),
        }
    }

    fn begin_file(&self) -> Box<dyn FileProgress + '_> {
        Box::new(self.progress.file())
    }
}

/// The results of a `sync` run so far.
///
/// With `--json`, dropping the journal prints the totals, so an interrupted run reports them too.
#[derive(Debug)]
struct Journal {
    totals: SyncTotalsReport,
    /// Number of files and directories that `--delete` kept because a path failed or vanished.
    spared: u64,
    /// The JSON output. `None` without `--json`, and after the totals are printed.
    lines: Option<JsonLines>,
    /// True if each change is printed as a line of text.
    lists_changes: bool,
    is_quiet: bool,
    is_archive: bool,
    /// The kinds of the failures so far, which determine the exit code.
    failure_kinds: BTreeSet<FailureKind>,
    start_time: Instant,
}

impl Journal {
    fn new(options: &SyncOptions) -> Journal {
        let is_quiet = options.quiet || options.json;
        Journal {
            totals: SyncTotalsReport { dry_run: options.dry_run, ..SyncTotalsReport::default() },
            spared: 0,
            lines: options.json.then(JsonLines::default),
            lists_changes: !is_quiet && (options.verbose || options.dry_run),
            is_quiet,
            is_archive: options.preservation.archive,
            failure_kinds: BTreeSet::new(),
            start_time: Instant::now(),
        }
    }

    /// Adds one change to the totals, and prints it if the options ask for that.
    fn record(&mut self, path: &NameBytes, action: SyncAction, bytes: u64, error: Option<String>) {
        let totals = &mut self.totals;
        let (counter, word) = match action {
            SyncAction::Copy => (&mut totals.copied, "copy"),
            SyncAction::Link => (&mut totals.linked, "link"),
            SyncAction::Update => (&mut totals.updated, "update"),
            SyncAction::Mkdir => (&mut totals.directories, "mkdir"),
            SyncAction::Delete => (&mut totals.deleted, "delete"),
            SyncAction::Skip => (&mut totals.skipped, "skip"),
            SyncAction::Vanish => (&mut totals.vanished, "vanish"),
            SyncAction::Fail => (&mut totals.failed, "fail"),
        };
        *counter += 1;
        totals.bytes = totals.bytes.saturating_add(bytes);

        let path = display_path(path);
        if self.lists_changes && error.is_none() {
            // If printing fails, for example on a closed pipe, stop listing but keep synchronising.
            self.lists_changes = print(format_args!("{word:<6} {path}\n")).is_ok();
        }
        if let Some(lines) = &mut self.lines {
            lines.print(&SyncChangeReport { action, path, bytes, error });
        }
    }

    /// Prints the summary and the totals, and returns the result of the command.
    fn conclude(mut self, target: &str, fatal_error: Option<Failure>) -> Result<(), Failure> {
        let changes = self.changes();
        let is_complete =
            fatal_error.is_none() && self.totals.failed == 0 && self.totals.vanished == 0;
        // Without changes, the summary says "up to date", so print it then only if the run
        // succeeded.
        if !self.is_quiet && (!changes.is_empty() || is_complete) {
            note(self.summary(target, changes, is_complete));
        }

        if !self.is_quiet && self.totals.skipped > 0 {
            note(format_args!(
                "skipped {}: links that point outside {target} need --all-links, and device nodes \
                 need --privileged",
                count(self.totals.skipped, "file", "files")
            ));
        }
        if !self.is_quiet {
            note_omissions(self.totals.left_out, self.is_archive);
        }

        let lines = self.print_totals(fatal_error.as_ref()).unwrap_or_default();
        let result = match fatal_error {
            Some(failure) => Err(failure),
            None => self.check_failures(),
        };
        lines.conclude(result)
    }

    /// Returns a phrase such as "3 deleted" for each kind of change that occurred.
    fn changes(&self) -> Vec<String> {
        let SyncTotalsReport {
            copied, bytes, linked, updated, directories, deleted, vanished, ..
        } = self.totals;
        let phrases = [
            (copied, format!("{} copied ({})", count(copied, "file", "files"), ByteCount(bytes))),
            (linked, format!("{linked} linked")),
            (directories, format!("{} created", count(directories, "directory", "directories"))),
            (updated, format!("{updated} updated")),
            (deleted, format!("{deleted} deleted")),
            (vanished, format!("{vanished} vanished from the source")),
        ];

        phrases.into_iter().filter(|(number, _)| *number > 0).map(|(_, text)| text).collect()
    }

    /// Formats the line that sums up the run.
    fn summary(&self, target: &str, mut changes: Vec<String>, is_complete: bool) -> String {
        let unchanged = self.totals.unchanged;
        if changes.is_empty() {
            return format!(
                "{target} is up to date: {} unchanged",
                count(unchanged, "file", "files")
            );
        }

        if unchanged > 0 {
            changes.push(format!("{unchanged} unchanged"));
        }
        if self.totals.dry_run {
            return format!("dry run for {target}: {}", changes.join(", "));
        }

        let verb = if is_complete { "synced" } else { "partly synced" };
        format!("{verb} {target} in {}: {}", span(self.start_time.elapsed()), changes.join(", "))
    }

    /// With `--json`, prints the totals and returns the JSON writer. Later calls return `None`.
    fn print_totals(&mut self, fatal_error: Option<&Failure>) -> Option<JsonLines> {
        let mut lines = self.lines.take()?;
        lines.print(&SyncTotalsReport {
            error: fatal_error.map(|failure| failure.message.clone()),
            ..self.totals.clone()
        });
        Some(lines)
    }

    /// Fails if any path failed or vanished. If all failures have the same exit code, uses that.
    fn check_failures(&self) -> Result<(), Failure> {
        let SyncTotalsReport { failed, vanished, .. } = self.totals;
        let consequence = match self.spared {
            0 => String::new(),
            spared => format!(", so {} not deleted", count(spared, "path was", "paths were")),
        };

        if let Some(&first_kind) = self.failure_kinds.first() {
            let kind = if self.failure_kinds.len() == 1 { first_kind } else { FailureKind::Other };
            let paths = count(failed, "path was", "paths were");
            return Err(Failure::new(kind, format_args!("{paths} not synced{consequence}"))
                .hint("the reasons are listed above; use --exclude to skip paths"));
        }

        if vanished > 0 {
            let paths = count(vanished, "path", "paths");
            let message = format!("{paths} vanished from the source during the run{consequence}");
            return Err(Failure::new(FailureKind::Vanished, message)
                .hint("check that the source is complete before you run the command again"));
        }
        Ok(())
    }
}

/// Formats a path relative to the target. The target itself is `./`.
fn display_path(path: &NameBytes) -> String {
    if path.is_empty() { "./".to_owned() } else { path.to_string() }
}

impl Drop for Journal {
    /// Prints the JSON totals of an interrupted run. Does nothing if they were already printed.
    fn drop(&mut self) {
        self.print_totals(Some(&Failure::interrupted()));
    }
}
