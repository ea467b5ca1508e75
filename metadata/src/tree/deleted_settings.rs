//! Records the grants and quotas of the directories that a mirror's rounds delete.
//!
//! The records outlast a promotion, and end with the last snapshot of the mirrored directory.

use super::kept_root;
use crate::inode::past_file::{PastFile, prefix_of};
use crate::inode::past_view::Snapshot;
use crate::inode::{account, fence, grants, past};
use crate::state::{BUCKETS, DELETED_SETTINGS, QUOTAS, Transaction, USERS};
use crate::table::{StateError, StateReader};
use dfs_core::limit::DELETED_SETTINGS_MAX;
use dfs_core::model::{DeletedSettings, Principal, Quota, Versioning};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;

/// Records the settings of a directory that is about to be removed, if a round removes it.
///
/// At [`DELETED_SETTINGS_MAX`] records, the oldest is dropped.
pub fn record(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    let Some((root, target)) = fence::target_above(&tx.state, directory)? else { return Ok(()) };

    // Prefer the path in the checkpoint: the round has moved the directory to its work directory.
    let mut path = path_below(&tx.state, root, directory)?;
    if let Some(checkpoint) = target.checkpoint
        && let Some(past_directory) =
            PastFile::read(&tx.state, Snapshot { root, number: checkpoint.number }, directory)?
    {
        path = past_directory.name_below_root(&tx.state)?.without_slash().into();
    }

    let grants = grants::on(&tx.state, directory)?.0;
    let mut home_of = Vec::new();
    for principal in grants.keys() {
        if let Principal::User(name) = principal
            && USERS.get(&tx.state, name.clone())?.is_some_and(|user| user.home == Some(directory))
        {
            home_of.push(name.clone());
        }
    }

    let quota = QUOTAS.get(&tx.state, directory)?.unwrap_or_default();
    let time = tx.request.received;
    store(tx, root, &DeletedSettings { path, directory, time, grants, quota, home_of });

    let records = stored(&tx.state, root)?;
    if records.len() > DELETED_SETTINGS_MAX
        && let Some(oldest) = records.into_iter().min_by_key(|record| record.time)
    {
        forget(tx, root, oldest.path);
    }
    Ok(())
}

/// Returns a root's records by path, except those whose directory is back from the trash.
pub fn all(view: &dyn StateReader, root: InodeId) -> Result<Vec<DeletedSettings>, StateError> {
    let mut records = Vec::new();
    for record in stored(view, root)? {
        // A deleted directory stays in the tree if it has versions or snapshots.
        let bucket = BUCKETS.get(view, record.directory)?;
        if !account::is_linked(view, record.directory)?
            || bucket.is_some_and(|bucket| bucket.versioning != Versioning::Off)
            || kept_root::is_kept(view, record.directory)?
            || is_reused(view, root, &record)?
        {
            records.push(record);
        }
    }
    Ok(records)
}

/// Returns true if a round took the record's grants, and left their directory at its path.
fn is_reused(
    view: &dyn StateReader,
    root: InodeId,
    record: &DeletedSettings,
) -> Result<bool, StateError> {
    let live_grants = grants::on(view, record.directory)?.0;
    Ok(record.grants.keys().any(|principal| !live_grants.contains_key(principal))
        && path_below(view, root, record.directory)? == record.path)
}

/// Lets `clear` drop a setting from the records of `directory`, and of the path that it has now.
///
/// Call it when somebody decides that setting again, so that the old one is no longer offered. A
/// directory has a record of its own if it was deleted, but stays for its snapshots or versions.
pub fn supersede(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    clear: impl Fn(&mut DeletedSettings),
) -> Result<(), StateError> {
    if tx.counters.snapshot_roots == 0 {
        return Ok(());
    }

    for root in past::find_roots(&tx.state, directory)? {
        let path = path_below(&tx.state, root, directory)?;
        for mut record in stored(&tx.state, root)? {
            if record.path == path || record.directory == directory {
                clear(&mut record);
                store(tx, root, &record);
            }
        }
    }
    Ok(())
}

/// Deletes the record for one path.
pub fn forget(tx: &mut Transaction<'_>, root: InodeId, path: NameBytes) {
    tx.delete(DELETED_SETTINGS, (root, path));
}

/// Deletes all records of a root.
pub fn forget_all(tx: &mut Transaction<'_>, root: InodeId) -> Result<(), StateError> {
    for record in stored(&tx.state, root)? {
        forget(tx, root, record.path);
    }
    Ok(())
}

/// Returns a directory's path below its ancestor `root`, without a trailing slash.
pub fn path_below(
    view: &dyn StateReader,
    root: InodeId,
    directory: InodeId,
) -> Result<NameBytes, StateError> {
    let root_bytes = prefix_of(view, root)?.len();
    Ok(prefix_of(view, directory)?.without_slash().get(root_bytes..).unwrap_or_default().into())
}

fn store(tx: &mut Transaction<'_>, root: InodeId, record: &DeletedSettings) {
    if record.grants.is_empty() && record.quota == Quota::default() {
        forget(tx, root, record.path.clone());
    } else {
        tx.put(DELETED_SETTINGS, (root, record.path.clone()), record);
    }
}

fn stored(view: &dyn StateReader, root: InodeId) -> Result<Vec<DeletedSettings>, StateError> {
    let first_key = |id| (InodeId(id), NameBytes::default());
    let range = DELETED_SETTINGS.range(first_key(root.0)..first_key(root.0.saturating_add(1)));
    let rows = range.rows(view, DELETED_SETTINGS_MAX + 1)?;
    Ok(rows.into_iter().map(|(_, record)| record).collect())
}
