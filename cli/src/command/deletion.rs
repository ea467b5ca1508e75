//! Lists the data that a new setting would delete, and asks first.
//!
//! The list and the question go to standard error, so they never mix with `--json`. A change that
//! deletes nothing needs neither a terminal nor `--yes`.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::span_ms;
use dfs_client::{Deletion, Excerpt, World};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{DeletedFile, OpenUpload, QuotaAmount, SnapshotInfo};

// The option of each command whose setting can delete data.
#[derive(Args, Debug)]
pub struct DeletionArgs {
    /// Do not ask for confirmation if the change deletes data
    #[arg(short, long)]
    yes: bool,
}

impl DeletionArgs {
    /// Prints `deletions`, and fails unless there are none or the user accepts them.
    pub async fn confirm(&self, world: &World, deletions: &[Deletion]) -> Result<(), Failure> {
        print_deletions(deletions);
        if deletions.is_empty() || self.yes {
            return Ok(());
        }

        check_can_confirm(self.yes).map_err(|failure| {
            failure
                .hint("nothing was changed; use --yes only if you no longer need the listed data")
        })?;
        if confirmed(world, "permanently delete this data? [y/N] ".to_owned()).await? {
            Ok(())
        } else {
            Err(Failure::new(FailureKind::Other, "nothing was changed"))
        }
    }
}

/// Lists the data that a change would delete, on standard error.
pub fn print_deletions(deletions: &[Deletion]) {
    deletions.iter().flat_map(lines).for_each(note);
}

/// Formats a deletion as a heading, and one indented line for each item.
fn lines(deletion: &Deletion) -> Vec<String> {
    let (subject, items) = match deletion {
        Deletion::Snapshots(snapshots) => (
            count(snapshots.len() as u64, "snapshot", "snapshots"),
            snapshots.iter().map(snapshot_line).collect(),
        ),
        Deletion::ExpiredTrash(items) => (
            format!("{} from the trash", count(items.count, "item", "items")),
            excerpt_lines(items, trash_line),
        ),
        Deletion::IdleUploads(uploads) => (
            count(uploads.count, "unfinished upload", "unfinished uploads"),
            excerpt_lines(uploads, upload_line),
        ),
        Deletion::ExcessTrash { directory, excess, oldest } => (
            format!(
                "at least {} from the trash of {}, oldest first",
                amount_text(*excess),
                directory.or_root()
            ),
            oldest.iter().map(trash_line).collect(),
        ),
    };

    let mut lines = vec![format!("this change deletes {subject}")];
    lines.extend(items.iter().map(|item| format!("  {item}")));
    lines
}

fn excerpt_lines<T>(excerpt: &Excerpt<T>, line: fn(&T) -> String) -> Vec<String> {
    let mut lines: Vec<_> = excerpt.first.iter().map(line).collect();
    let omitted_count = excerpt.count - lines.len() as u64;
    if omitted_count > 0 {
        lines.push(format!("and {omitted_count} more"));
    }
    lines
}

fn snapshot_line(snapshot: &SnapshotInfo) -> String {
    let files = count(snapshot.files, "file", "files");
    format!("{} ({files}, {})", snapshot.name, ByteCount(snapshot.bytes))
}

fn trash_line(item: &DeletedFile) -> String {
    format!("{} (removed {} ago)", item.entry.text(), span_ms(item.removed_ms))
}

fn upload_line(upload: &OpenUpload) -> String {
    format!("{} (idle for {})", upload.name, span_ms(upload.idle_ms))
}

fn amount_text(amount: QuotaAmount) -> String {
    let bytes = ByteCount(amount.bytes);
    let items = count(amount.files, "item", "items");
    match amount {
        QuotaAmount { files: 0, .. } => bytes.to_string(),
        QuotaAmount { bytes: 0, .. } => items,
        _ => format!("{bytes} and {items}"),
    }
}
