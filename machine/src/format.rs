//! Refuses the directories and backups that this build does not support, before anything changes.
//!
//! A refusal is a usage error, so that systemd does not restart the service. See ADR 0110.

use crate::system::System;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::format::{LevelRange, UnsupportedLevel};
use dfs_nodes::{BackupSource, directory_level};
use std::path::Path;

/// Returns the level of a data directory, if it is not among `levels`.
///
/// Ignores disk errors. Whatever uses the directory next reports them, and a node checks again.
pub(crate) fn unsupported_level(
    system: &dyn System,
    directory: &Path,
    levels: LevelRange,
) -> Option<UnsupportedLevel> {
    let names = system.list(directory).ok()?;
    let read = |name: &str| system.read(&directory.join(name));
    directory_level::unsupported_level(&directory_level::check_entries(&names, read, levels).err()?)
}

/// Fails if a data directory has a format level that is not among `levels`.
pub(crate) fn check_data(
    system: &dyn System,
    directory: &Path,
    levels: LevelRange,
) -> Result<(), Failure> {
    match unsupported_level(system, directory, levels) {
        Some(unsupported) => Err(refusal(directory, unsupported)),
        None => Ok(()),
    }
}

/// Fails if the backup at `path` has a format level that is not among `levels`.
pub fn check_backup(backup: &BackupSource, path: &Path, levels: LevelRange) -> Result<(), Failure> {
    let Err(cause) = backup.check_level(levels) else { return Ok(()) };

    Err(match directory_level::unsupported_level(&cause) {
        Some(unsupported) => refusal(path, unsupported)
            .hint("a backup needs its own release: run `dfs-cli meta recover` with that one"),
        None => Failure::local_file("read", path, &cause),
    })
}

/// Returns the refusal of a directory that release 0.3.0 or an earlier one wrote.
pub fn earlier_release(path: &Path) -> Failure {
    let message = format!(
        "{} belongs to release 0.3.0 or earlier, which this build cannot upgrade",
        path.display()
    );
    Failure::new(FailureKind::Usage, message).hint(
        "nothing was changed; copy the files through a mount of that release, as the changelog \
         describes",
    )
}

fn refusal(path: &Path, unsupported: UnsupportedLevel) -> Failure {
    if unsupported.predates_upgrades() {
        return earlier_release(path);
    }

    let UnsupportedLevel { level, supported } = unsupported;
    let message =
        format!("{} has format level {level}, but this build supports {supported}", path.display());
    Failure::new(FailureKind::Usage, message).hint(unsupported.fix())
}
