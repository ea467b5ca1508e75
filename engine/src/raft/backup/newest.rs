//! Chooses the backup that a recovery takes from a directory.
//!
//! An older backup silently lacks files, so the operator must name the file if there is any doubt.

use super::store::{ChainNames, EXTENSION, last_entry_in_name, recorded_names};
use crate::disk::DiskFile;
use std::sync::Arc;

/// Why a recovery cannot choose a directory's newest backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoNewestBackup {
    /// The directory contains no backup.
    #[error("it contains no *{EXTENSION} file")]
    Empty,
    /// There are several backups, and an operator named at least one.
    #[error(
        "the name {name} does not show which backup is the newest; compare them with --dry-run, \
         and specify one file"
    )]
    Ambiguous {
        /// A file name without a log index.
        name: String,
    },
    /// The storage node wrote a newer backup, which was deleted or not copied.
    #[error(
        "its newest backup, {name}, is missing; use another storage node's backup, or specify an \
         older file"
    )]
    Missing {
        /// The name of the missing file.
        name: String,
    },
}

/// Returns the newest backup among a directory's file `names`. Blocks the thread.
///
/// `state` is the directory's file of that name, if it has one. Open it before listing the names,
/// because a running storage node may add an increment in between.
///
/// # Errors
/// [`NoNewestBackup`] if there is no backup, or the choice could be wrong.
pub fn choose_newest<'n>(
    names: &'n [String],
    state: Option<&Arc<dyn DiskFile>>,
) -> Result<&'n str, NoNewestBackup> {
    let backups = || names.iter().filter(|name| name.ends_with(EXTENSION));
    let newest = backups().max().ok_or(NoNewestBackup::Empty)?;

    let custom_name = backups().find(|name| last_entry_in_name(name).is_none());
    if let Some(name) = custom_name
        && backups().count() > 1
    {
        return Err(NoNewestBackup::Ambiguous { name: name.clone() });
    }

    if let Some(ChainNames { current, previous }) = state.and_then(recorded_names) {
        let is_current = custom_name.is_none() && *newest >= current;
        let awaits_rename = previous.is_some_and(|name| names.contains(&name));
        if !is_current && !awaits_rename {
            return Err(NoNewestBackup::Missing { name: current });
        }
    }
    Ok(newest)
}
