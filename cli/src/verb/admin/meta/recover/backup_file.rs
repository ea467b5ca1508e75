//! Opens the backup for `meta recover --from`, and lists its restore points.

use crate::command::build;
use crate::view::output::{note, print};
use crate::view::table::Table;
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_core::types::unit::ByteCount;
use dfs_nodes::{BackupDefect, BackupSource, RestoreProgress, find_backup, list_backups};
use dfs_transport::lock::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum time between two progress reports, and before the first.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Opens the backup at `path`, or the newest one in that directory.
pub fn open(path: &Path, until: Option<u64>) -> Result<BackupSource, Failure> {
    let read_failure = |cause: io::Error| Failure::local_file("read", path, &cause);
    let backup =
        BackupSource { until, progress: progress(), ..find_backup(path).map_err(read_failure)? };
    dfs_machine::format::check_backup(&backup, path, build::current().levels)?;
    Ok(backup)
}

/// Returns a callback that prints the progress of a slow restore.
pub fn progress() -> Arc<dyn Fn(RestoreProgress) + Send + Sync> {
    let last_report = Mutex::new(None);
    Arc::new(move |progress| {
        let mut last_report = last_report.lock();
        if last_report.get_or_insert_with(Instant::now).elapsed() < PROGRESS_INTERVAL {
            return;
        }

        *last_report = Some(Instant::now());
        note(match progress {
            RestoreProgress::Downloading(node, percent) => {
                format!("downloading the backup of {node}: {percent}%")
            }
            RestoreProgress::Checking(percent) => format!("checking the backup: {percent}%"),
            RestoreProgress::LoadingSnapshot => "loading the backup's snapshot".to_owned(),
            RestoreProgress::Applying(percent) => format!("applying the backup's log: {percent}%"),
            RestoreProgress::Finishing => "finishing the restore".to_owned(),
        });
    })
}

/// Checks the backups at `path`, and prints their restore points.
///
/// Fails if any is damaged, or the newest is missing.
pub fn list_restore_points(path: &Path) -> Result<(), Failure> {
    let mut defects = Vec::new();
    if let Err(cause) = find_backup(path)
        && cause.kind() == io::ErrorKind::NotFound
    {
        defects.push(format!("{}: {cause}", path.display()));
    }

    // Open all files first, because a running storage node renames the newest.
    let files = list_backups(path).map_err(Failure::cannot("read", path))?;
    let backups = files.iter().map(|file| open(file, None)).collect::<Result<Vec<_>, _>>()?;

    let mut table = Table::new(["LOG ENTRY", "TIME (UTC)", "FILE"]);
    for (file, backup) in files.iter().zip(backups) {
        let outcome = backup.check(build::current().levels);
        match outcome.map_err(Failure::cannot("read", file))? {
            Ok(content) => {
                if content.ignored_bytes > 0 {
                    note(format_args!(
                        "the last {} of {} are incomplete or damaged, and a recovery ignores them",
                        ByteCount(content.ignored_bytes),
                        file.display()
                    ));
                }
                for point in content.points {
                    let time = point.time.map_or("-".to_owned(), utc);
                    table.row([&point.index, &time, &file.display()]);
                }
            }
            Err(defect) => {
                if let BackupDefect::Damaged { intact_until: Some(index), .. } = defect {
                    table.row([&index, &"-", &file.display()]);
                }
                defects.push(format!("{}: {defect}", file.display()));
            }
        }
    }

    print(table)?;
    if defects.is_empty() {
        return Ok(());
    }
    Err(Failure::other(defects.join("; ")).hint("check the backups on the other storage nodes"))
}
