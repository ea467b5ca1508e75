//! Counts the results of uploads and downloads, prints them, and derives the exit code.

use crate::view::omission::note_omissions;
use crate::view::output::{Format, JsonLines, note};
use crate::view::progress::SharedProgress;
use crate::view::table::count;
use dfs_client::failure::{Failure, FailureKind, try_salvage};
use dfs_client::report::{LostRangeReport, Omissions, TransferReport, TransferTotalsReport};
use dfs_client::{FileInfo, LostRange, NameBytes};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ByteCount;
use dfs_transfer::{Event, FileProgress, Observer, Outcome, PathResult, SaveObserver, Transferred};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The result of uploading or downloading one file. Unknown details are absent.
#[derive(Clone, Copy, Debug)]
pub struct FileResult<'a> {
    pub name: Option<&'a FileName>,
    pub path: Option<&'a Path>,
    pub id: Option<InodeId>,
    /// Size of the file, or of the requested range, in bytes.
    pub bytes: Option<u64>,
    pub result: &'a Result<Transferred, Failure>,
}

impl FileResult<'_> {
    /// Returns the ranges for which a salvage saved zeros.
    fn lost(&self) -> &[LostRange] {
        self.result.as_ref().map_or(&[], |transferred| &transferred.lost)
    }

    /// Returns the result for `--json`. `past_verb` is the word for success, such as `uploaded`.
    pub fn report(&self, past_verb: &'static str) -> TransferReport {
        let lost_ranges = self.lost().iter().map(|range| LostRangeReport {
            offset: range.span.offset,
            length: range.span.length,
            offline: range.is_offline,
        });

        TransferReport {
            outcome: match self.result.as_ref().map(|transfer| transfer.outcome) {
                Ok(_) if !self.lost().is_empty() => "salvaged",
                Ok(Outcome::Unchanged) => "unchanged",
                Ok(Outcome::Linked) => "linked",
                Ok(Outcome::SkippedLink | Outcome::SkippedDevice) => "skipped",
                Ok(_) => past_verb,
                Err(_) => "failed",
            },
            name: self.name.cloned(),
            path: self.path.map(|path| NameBytes::from(path).to_json_text()),
            id: self.id,
            bytes: self.bytes,
            resumed_bytes: self.result.as_ref().map_or(0, |transferred| transferred.resumed_bytes),
            lost_ranges: lost_ranges.collect(),
            error: self.result.as_ref().err().map(|failure| failure.message.clone()),
        }
    }
}

/// The combined results of many uploads or downloads.
///
/// With `--json`, prints a line for each file and then the totals, even after an interruption.
#[derive(Debug)]
pub struct TransferTotals {
    /// The word for success, such as `uploaded`.
    past_verb: &'static str,
    /// Prints one JSON value per line. Absent without `--json`.
    lines: Option<JsonLines>,
    /// Number of files that were transferred or linked.
    done: u64,
    unchanged: u64,
    skipped_links: u64,
    skipped_devices: u64,
    salvaged: u64,
    failed: u64,
    bytes: u64,
    resumed_bytes: u64,
    omissions: Omissions,
    /// True with `--archive`.
    is_archive: bool,
    /// The source and the target of a copy within a cluster, which has no speed to report.
    copy_paths: Option<String>,
    /// The kinds of the failures so far, which determine the exit code.
    kinds: BTreeSet<FailureKind>,
}

impl TransferTotals {
    pub fn new(past_verb: &'static str, format: Format) -> TransferTotals {
        TransferTotals {
            past_verb,
            lines: (format == Format::Json).then(JsonLines::default),
            done: 0,
            unchanged: 0,
            skipped_links: 0,
            skipped_devices: 0,
            salvaged: 0,
            failed: 0,
            bytes: 0,
            resumed_bytes: 0,
            omissions: Omissions::default(),
            is_archive: false,
            copy_paths: None,
            kinds: BTreeSet::new(),
        }
    }

    /// Returns the totals of a copy within a cluster. `paths` is a phrase such as `a/ to b/`.
    pub fn of_copy(paths: String) -> TransferTotals {
        let mut totals = TransferTotals::new("copied", Format::Text);
        totals.copy_paths = Some(paths);
        totals
    }

    /// Records whether the command has `--archive`, which changes the advice about omissions.
    pub fn with_archive(mut self, is_archive: bool) -> TransferTotals {
        self.is_archive = is_archive;
        self
    }

    /// Counts one file's result, and prints it with `--json`.
    pub fn add(&mut self, file: &FileResult<'_>) {
        match file.result {
            Ok(_) if !file.lost().is_empty() => self.salvaged += 1,
            Ok(Transferred { outcome: Outcome::Unchanged, .. }) => self.unchanged += 1,
            Ok(Transferred { outcome: Outcome::SkippedLink, .. }) => self.skipped_links += 1,
            Ok(Transferred { outcome: Outcome::SkippedDevice, .. }) => self.skipped_devices += 1,
            // A hard link or a change of attributes transfers no bytes.
            Ok(Transferred { outcome: Outcome::Linked | Outcome::Updated, .. }) => self.done += 1,
            Ok(transferred) => {
                self.done += 1;
                self.bytes += file.bytes.unwrap_or(0);
                self.resumed_bytes += transferred.resumed_bytes;
            }
            Err(failure) => {
                self.failed += 1;
                self.kinds.insert(failure.kind);
            }
        }

        if let Some(lines) = &mut self.lines {
            lines.print(&file.report(self.past_verb));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.files() == 0
    }

    fn files(&self) -> u64 {
        let skipped = self.skipped_links + self.skipped_devices;
        self.done + self.unchanged + skipped + self.salvaged + self.failed
    }

    /// Prints the totals, and fails if any file failed.
    ///
    /// `fatal_error` is the failure that stopped the transfer before it had tried all files.
    pub fn conclude(
        mut self,
        progress: &SharedProgress,
        fatal_error: Option<Failure>,
    ) -> Result<(), Failure> {
        progress.clear();
        let had_nothing_to_do = self.is_empty() && fatal_error.is_none();
        if self.done > 0 || had_nothing_to_do {
            let files = count(self.done, "file", "files");
            match &self.copy_paths {
                // `finish` appends the directory's name, as in `uploaded 7 files under photos`.
                None => progress.finish(&format!("{} {files} under", self.past_verb)),
                Some(_) if progress.is_quiet() => {}
                Some(paths) => note(format_args!(
                    "copied {paths} within the cluster: {files}, {}",
                    ByteCount(self.bytes)
                )),
            }
        }

        if self.unchanged > 0 && !progress.is_quiet() {
            note(format_args!(
                "skipped {} with no changes",
                count(self.unchanged, "file", "files")
            ));
        }
        if self.skipped_links > 0 && !progress.is_quiet() {
            let links = count(self.skipped_links, "symbolic link", "symbolic links");
            note(format_args!(
                "skipped {links} pointing outside the directory; --all-links restores them too"
            ));
        }
        if self.skipped_devices > 0 && !progress.is_quiet() {
            let devices = count(self.skipped_devices, "device node", "device nodes");
            note(format_args!("skipped {devices}; --privileged creates them too"));
        }
        if !progress.is_quiet() {
            note_omissions(self.omissions, self.is_archive);
        }

        let lines = self.print_totals(fatal_error.as_ref()).unwrap_or_default();
        let result = match fatal_error {
            Some(failure) => Err(failure),
            None => self.check_failures(),
        };
        lines.conclude(result)
    }

    fn report(&self, fatal_error: Option<&Failure>) -> TransferTotalsReport {
        TransferTotalsReport {
            done: self.done,
            unchanged: self.unchanged,
            skipped: self.skipped_links + self.skipped_devices,
            salvaged: self.salvaged,
            failed: self.failed,
            bytes: self.bytes,
            resumed_bytes: self.resumed_bytes,
            left_out: self.omissions,
            error: fatal_error.map(|failure| failure.message.clone()),
        }
    }

    /// Prints the totals as the last line of JSON, and returns the printer.
    ///
    /// Returns `None` without `--json`, or if the totals were already printed.
    fn print_totals(&mut self, fatal_error: Option<&Failure>) -> Option<JsonLines> {
        let mut lines = self.lines.take()?;
        lines.print(&self.report(fatal_error));
        Some(lines)
    }

    /// Fails if any file failed. If all failures have the same exit code, uses that code.
    fn check_failures(&self) -> Result<(), Failure> {
        let file_count = self.files();
        let kind = match (self.kinds.first(), self.kinds.len()) {
            (None, _) if self.salvaged == 0 => return Ok(()),
            (None, _) => {
                let message = format!(
                    "{} of {file_count} files were saved with zeros in place of the ranges above",
                    self.salvaged
                );
                return Err(Failure::new(FailureKind::Salvaged, message));
            }
            (Some(kind), 1) => *kind,
            _ => FailureKind::Other,
        };

        let message = format!("{} of {file_count} files were not {}", self.failed, self.past_verb);
        let has_damage = self.kinds.contains(&FailureKind::Integrity);
        let hint = if has_damage { try_salvage() } else { "the reasons are listed above".into() };
        Err(Failure::new(kind, message).hint(hint))
    }
}

impl Drop for TransferTotals {
    /// Prints the JSON totals of an interrupted run. Does nothing if they were already printed.
    fn drop(&mut self) {
        self.print_totals(Some(&Failure::interrupted()));
    }
}

/// Shows the upload, download or copy of a tree.
#[derive(Debug)]
pub struct TreeView<'a> {
    pub progress: SharedProgress,
    pub totals: RefCell<TransferTotals>,
    /// The local directory, if there is one.
    pub root: Option<&'a Path>,
    /// The common prefix of the files' names in the cluster.
    pub prefix: NameBytes,
    pub is_upload: bool,
}

/// Says that the file system of a downloaded file does not keep permissions.
pub fn too_open_warning(path: &Path) -> String {
    format!(
        "warning: {} is more permissive than its source, because its file system has fixed \
         permissions",
        NameBytes::from(path.as_os_str())
    )
}

impl SaveObserver for TreeView<'_> {
    fn too_open(&self, path: &Path) {
        self.progress.warn(format_args!("{}", too_open_warning(path)));
    }

    fn resuming(&self, file: &FileInfo, bytes: u64) {
        if !self.progress.is_quiet() {
            note_resuming(file, bytes);
        }
    }
}

impl Observer for TreeView<'_> {
    /// Adds each finished file to the totals, and warns if it failed.
    fn report(&self, event: Event<'_>) {
        match event {
            // The totals count only files, so ignore created directories.
            Event::Done(PathResult {
                result: Ok(Transferred { outcome: Outcome::Created, .. }),
                ..
            }) => {}
            Event::Done(PathResult { path, id, bytes, result }) => {
                // `path` is relative to the tree's root. Derive the name in the cluster and the
                // local path.
                let full_name = NameBytes::concat(&[&self.prefix, path]);
                let path = self.root.map(|root| root.join(OsStr::from_bytes(path.without_slash())));
                let name = FileName::new(full_name.without_slash()).ok();
                let path = path.as_deref();

                let mut totals = self.totals.borrow_mut();
                if let Err(failure) = result {
                    let source = match path {
                        Some(path) if self.is_upload => {
                            NameBytes::from(path.as_os_str()).to_string()
                        }
                        _ => full_name.to_string(),
                    };
                    self.progress
                        .warn(format_args!("not {}: {source}: {failure}", totals.past_verb));
                }

                let file = FileResult { name: name.as_ref(), path, id, bytes, result };
                for line in lost_lines(&full_name, file.lost()) {
                    self.progress.warn(format_args!("{line}"));
                }
                totals.add(&file);
            }
            // Ignore this size: the progress bar gets its total from a separate scan of the whole
            // source.
            Event::Planned(_) => {}
            Event::Omitted(omissions) => self.totals.borrow_mut().omissions += omissions,
            other => self.progress.show(other),
        }
    }

    fn begin_file(&self) -> Box<dyn FileProgress + '_> {
        Box::new(self.progress.file())
    }
}

/// Describes each range of the file `name` for which a salvage saved zeros.
pub fn lost_lines(name: &impl Display, lost: &[LostRange]) -> impl Iterator<Item = String> {
    lost.iter().map(move |LostRange { span, is_offline }| {
        let state = if *is_offline { "on offline nodes, which may come back" } else { "lost" };
        let size = ByteCount(span.length);
        format!("{name}: bytes {}-{} ({size}) are {state}", span.offset, span.end() - 1)
    })
}

/// Tells the user that a download resumes at the offset `bytes`.
pub fn note_resuming(file: &FileInfo, bytes: u64) {
    note(format_args!(
        "resuming {}: {} of {} are already downloaded",
        file.name,
        ByteCount(bytes),
        ByteCount(file.size)
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::value;
    use crate::view::progress::Verbosity;

    /// Returns the totals of one copied file, one unchanged file, and a failure of each kind.
    fn totals(kinds: &[FailureKind]) -> TransferTotals {
        let mut totals = TransferTotals::new("uploaded", Format::Text);
        let mut add = |result: Result<Transferred, Failure>| {
            totals.add(&FileResult {
                name: None,
                path: None,
                id: None,
                bytes: Some(7),
                result: &result,
            });
        };

        add(Ok(Transferred { resumed_bytes: 2, ..Outcome::Copied.into() }));
        add(Ok(Outcome::Unchanged.into()));
        for kind in kinds {
            add(Err(Failure::new(*kind, "broken")));
        }
        totals
    }

    #[test]
    fn the_exit_code_is_that_of_the_failures_if_they_are_alike() {
        let progress = SharedProgress::new("downloading", "a", Verbosity::Quiet);
        // `totals` has two successful files, plus one failed file for each element of `kinds`.
        let verdict = |kinds: &[FailureKind]| totals(kinds).conclude(&progress, None);
        assert_eq!(verdict(&[]), Ok(()));

        let alike = verdict(&[FailureKind::Integrity, FailureKind::Integrity]).unwrap_err();
        assert_eq!(
            (alike.kind, alike.message.as_str()),
            (FailureKind::Integrity, "2 of 4 files were not uploaded")
        );
        assert_eq!(
            verdict(&[FailureKind::Integrity, FailureKind::LocalFile]).unwrap_err().kind,
            FailureKind::Other
        );

        // An error that stops the whole transfer takes precedence over the failures of single
        // files.
        let stopped = totals(&[FailureKind::Integrity])
            .conclude(&progress, Some(Failure::unavailable("gone")));
        assert_eq!(stopped.unwrap_err().kind, FailureKind::Unavailable);

        assert!(
            TransferTotals::new("uploaded", Format::Text).is_empty() && !totals(&[]).is_empty()
        );
    }

    #[test]
    fn hard_links_and_skipped_files_add_no_bytes() {
        // The totals start with one copied file of 7 bytes, and one unchanged file.
        let mut totals = totals(&[]);
        for outcome in [Outcome::Linked, Outcome::SkippedLink, Outcome::SkippedDevice] {
            totals.add(&FileResult {
                name: None,
                path: None,
                id: None,
                bytes: Some(7),
                result: &Ok(outcome.into()),
            });
        }

        let json = value(&totals.report(None));
        assert_eq!(
            (&json["done"], &json["skipped"], &json["bytes"]),
            (&2.into(), &2.into(), &7.into())
        );
    }

    #[test]
    fn a_file_is_printed_with_its_outcome_and_its_error() {
        let name = FileName::new("a/b").unwrap();
        let printed = |result: &Result<Transferred, Failure>| {
            value(
                &FileResult { name: Some(&name), path: None, id: None, bytes: None, result }
                    .report("uploaded"),
            )
        };

        let uploaded = printed(&Ok(Transferred { resumed_bytes: 1, ..Outcome::Copied.into() }));
        assert!(uploaded["outcome"] == "uploaded" && uploaded["error"].is_null(), "{uploaded}");

        let failed = printed(&Err(Failure::not_found("none")));
        assert!(failed["outcome"] == "failed" && failed["error"] == "none", "{failed}");
    }
}
