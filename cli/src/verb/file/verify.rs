//! `verify`: asks storage nodes to check every replica of the selected files, and prints the
//! results.

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::{file_name, name_prefix};
use crate::command::remote_path::remote_path;
use crate::command::runtime::run_reader;
use crate::view::output::{note, show};
use crate::view::progress::{ProgressDisplay, Verbosity};
use crate::view::table::{Table, count};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::VerifyReport;
use dfs_client::{
    AffectedFile, Client, CopyCounts, NameBytes, Progress, Selection, Verification,
    VerificationReport,
};
use dfs_core::types::id::NodeName;
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ByteCount;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const EXAMPLES: &str = "\
Examples:
  dfs-cli verify photos/2026/cat.jpg
  dfs-cli verify photos
  dfs-cli verify --all --json | jq '.affected_files[].name'

Checking a directory includes its older versions, parts, trash, deleted open files and open uploads; \
checking a file includes its older versions. Each storage node reads its copies from its disk; no \
file data is transferred. Damaged and missing copies are replaced from intact ones within \
minutes. Exit code 7 means that some copies were damaged or missing, and 5 that some could not be \
checked. On Ctrl-C, the command prints the results so far and exits. To check only whether a file \
can be read, `dfs-cli download --verify-only` is enough.";

/// Maximum number of files in the printed table. The JSON output lists more.
const FILES_SHOWN_MAX: usize = 20;
/// Interval at which the progress is updated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct VerifyArgs {
    #[command(flatten)]
    target: Target,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// File or directory to verify
    #[arg(value_name = "NAME", value_parser = remote_path())]
    path: Option<RemotePath>,
    /// One file, whose name is taken literally
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Verify all files whose names begin with this text
    #[arg(short, long, value_parser = name_prefix())]
    prefix: Option<NameBytes>,
    /// Verify everything stored in the cluster
    #[arg(long)]
    all: bool,
}

impl VerifyArgs {
    /// Checks all replicas of the selected files, and fails if any is damaged, missing or
    /// unchecked.
    pub fn run(self) -> Result<(), Failure> {
        let results = Verification::default();
        let start_time = Instant::now();
        let outcome = run_reader(
            |world| self.cluster.of(&self.target.path)?.client(world),
            async |_, client| self.verify(client, &results).await,
        );

        let report = results.report();
        let has_results = report != VerificationReport::default();
        if outcome.is_ok()
            && !has_results
            && let Some(prefix) = self.target.prefix
        {
            return Err(Failure::not_found(format_args!("no file name begins with {prefix:?}")));
        }

        // Print the results even if an error or Ctrl-C left them incomplete.
        let error = outcome.as_ref().err();
        let wants_report = self.json || !self.quiet;
        let has_failed = error.is_some_and(|error| error.kind != FailureKind::Interrupted);
        let mut print_result = Ok(());
        if wants_report && (has_results || !has_failed) {
            let json = || VerifyReport::new(&report, error.map(|failure| failure.message.as_str()));
            print_result = show(self.json, json, || report_text(&report, start_time.elapsed()));
        }

        outcome?;
        report.verdict().and(print_result)
    }

    /// Verifies the selected files while showing progress, and adds the findings to `results`.
    async fn verify(&self, client: &Client, results: &Verification) -> Result<(), Failure> {
        let selection = match &self.target {
            Target { path: Some(path), .. } => match path.select(client).await {
                // A deleted S3 key can still have older versions. Verify them if it does.
                Err(failure) if failure.kind == FailureKind::NotFound => {
                    path.select_deleted(client).await?.ok_or(failure)?
                }
                selection => selection?,
            },
            Target { name: Some(name), .. } => Selection::File(name.clone()),
            Target { prefix, .. } => Selection::Prefix(prefix.clone().unwrap_or_default()),
        };

        let prefix = &selection.text();
        let title = &prefix.to_string();
        let title = if title.is_empty() { "all files" } else { title };
        let progress =
            ProgressDisplay::new("verifying", title, Verbosity::quiet_if(self.quiet || self.json));

        let mut work = pin!(async {
            let Selection::File(name) = &selection else {
                return client.verify_all(prefix, results).await;
            };
            client.verify_name(name, results).await
        });

        // The progress display needs the total size. Count it while the verification runs.
        let mut total = Box::pin(client.measure_verification(&selection));
        let mut is_counting = !self.quiet && !self.json;
        let mut reported_bytes = 0;
        let mut next_update = Instant::now() + PROGRESS_INTERVAL;
        progress.started(None);

        // Drive the verification and the count, and update the progress display at intervals.
        loop {
            tokio::select! {
                biased;
                result = &mut work => break result?,
                total = &mut total, if is_counting => {
                    progress.started(total.ok());
                    is_counting = false;
                }
                () = sleep_until(next_update) => {
                    next_update = Instant::now() + PROGRESS_INTERVAL;
                    let bytes = results.distinct_bytes();
                    progress.advanced(bytes - reported_bytes);
                    reported_bytes = bytes;
                }
            }
        }

        drop(progress);
        if !selection.is_file() && client.tree().is_partly_hidden(prefix).await? {
            note(format_args!("covered only the part of {title} that you may list"));
        }
        Ok(())
    }
}

/// Formats a table of nodes, a table of affected files, and a summary line.
fn report_text(report: &VerificationReport, elapsed: Duration) -> String {
    let VerificationReport { nodes, affected, affected_files, .. } = report;
    let mut text = String::new();

    if !nodes.is_empty() {
        let mut table =
            Table::new(["NODE", ">COPIES", ">SIZE", ">DAMAGED", ">MISSING", ">NOT CHECKED"]);
        for (node, replicas) in nodes {
            let CopyCounts { intact_bytes, damaged, missing, unchecked, .. } = replicas;
            let name = NodeName::storage(*node);
            table.row([
                &name,
                &replicas.checked(),
                &ByteCount(*intact_bytes),
                damaged,
                missing,
                unchecked,
            ]);
        }
        text += &format!("{table}\n");
    }

    if !affected.is_empty() {
        let mut table =
            Table::new(["FILE", ">DAMAGED", ">MISSING", ">NOT CHECKED", ">LOST CHUNKS"]);
        for file @ AffectedFile { problems, .. } in affected.iter().take(FILES_SHOWN_MAX) {
            table.row([
                &file.label(),
                &problems.damaged,
                &problems.missing,
                &problems.unchecked,
                &problems.lost_chunks,
            ]);
        }
        text += &table.to_string();

        let omitted_files = affected_files.saturating_sub(FILES_SHOWN_MAX as u64);
        if omitted_files > 0 {
            text += &format!("and {}\n", count(omitted_files, "other file", "other files"));
        }
        text.push('\n');
    }

    text + &report.summary(elapsed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::value;
    use dfs_client::CopyProblems;
    use dfs_core::types::id::NodeId;
    use dfs_core::wire::metadata::ReferenceRole;

    /// Returns a report in which all replicas are on storage node 1.
    fn report(copies: CopyCounts, lost_chunks: u64) -> VerificationReport {
        VerificationReport {
            nodes: [(NodeId(1), copies)].into(),
            lost_chunks,
            ..VerificationReport::default()
        }
    }

    #[test]
    fn the_exit_code_says_whether_all_copies_are_intact() {
        let intact = CopyCounts { intact: 3, ..CopyCounts::default() };
        // Returns the command's result for these replica counts and this number of lost chunks.
        let outcome = |copies, lost| {
            report(copies, lost).verdict().map_err(|failure| (failure.kind, failure.message))
        };
        assert_eq!(outcome(intact, 0), Ok(()));

        let unchecked = CopyCounts { unchecked: 1, ..intact };
        assert_eq!(
            outcome(unchecked, 0),
            Err((FailureKind::Unavailable, "1 copy was not checked".to_owned()))
        );
        let damaged = CopyCounts { damaged: 1, missing: 1, ..unchecked };
        assert_eq!(
            outcome(damaged, 0),
            Err((FailureKind::Integrity, "2 copies are damaged or missing".to_owned()))
        );
        assert_eq!(
            outcome(intact, 1),
            Err((FailureKind::Integrity, "1 chunk has no intact copy".to_owned()))
        );
    }

    #[test]
    fn a_report_names_nodes_and_files() {
        let copies =
            CopyCounts { intact: 2, intact_bytes: 2048, damaged: 1, ..CopyCounts::default() };
        let problems = CopyProblems { damaged: 1, ..CopyProblems::default() };
        let file = AffectedFile {
            name: FileName::new("a/b").unwrap(),
            role: ReferenceRole::File,
            inode: None,
            problems,
        };
        let affected = vec![file; FILES_SHOWN_MAX + 1];
        let report = VerificationReport {
            files: 30,
            chunks: 3,
            bytes: 3072,
            affected_files: affected.len() as u64,
            affected,
            ..report(copies, 0)
        };

        let text = report_text(&report, Duration::from_secs(2));
        let lines: Vec<&str> = text.lines().collect();

        // Check the node's row, the first of the 20 file rows, the line after them, and the
        // summary.
        assert_eq!(lines[1], "storage-1       3  2 KiB        1        0            0");
        assert_eq!(lines[4], "a/b         1        0            0            0");
        assert_eq!(lines[24], "and 1 other file");
        assert_eq!(lines[26], "checked 3 copies of 3 chunks in 30 files (3 KiB) in 2.0 s");
        assert_eq!(value(&VerifyReport::new(&report, None))["affected_files"][0]["name"], "a/b");
    }
}
