//! Keeps new files from pushing older ones out of a quota's trash.
//!
//! A quota purges the oldest items once the trash exceeds it. Anybody who may write could use that
//! to get around `purge_after_ms`, by uploading and deleting files. So the quota *spares* an item
//! whose bytes were already stored when the trash's oldest item was removed.
//!
//! All these files existed at the same time, so they fit into one more quota. A spared item does
//! not count towards the trash's limit, and stays until it expires or somebody purges it.

use super::trash::RemovalGrace;
use super::{account, usage};
use crate::format::FormatLevel;
use crate::meta::record::{
    Amount, InodePlace, MarkedDirectories, Retention, SparedTrash, TrashItem, TrashKey, TrashRecord,
};
use crate::meta::state::{INODES, OLD_VERSIONS, SPARED_TRASH, TRASH, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::types::id::InodeId;
use crate::types::time::{ClusterTime, whole_milliseconds};

/// Returns the part of a directory's trash that its quota spares.
pub fn read(view: &dyn StateReader, directory: InodeId) -> Result<SparedTrash, StateError> {
    Ok(SPARED_TRASH.get(view, directory)?.unwrap_or_default())
}

/// Spares the first item that is not spared yet, or returns false if the quota may purge it.
///
/// `oldest` is the oldest item in the directory's trash.
pub fn spare(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    key: TrashKey,
    oldest: TrashKey,
) -> Result<bool, MetadataError> {
    if tx.state.level < FormatLevel::RELEASE_0_5 || key.retention != Retention::Grace {
        return Ok(false);
    }
    let age = RemovalGrace::read(&tx.state, tx.counters.time)?.age(key.at);
    if whole_milliseconds(age) >= tx.cluster()?.settings.purge_after_ms {
        return Ok(false);
    }

    let item = TRASH.referred(&tx.state, key)?;
    let is_older = stored_at(&tx.state, key, &item)?.is_some_and(|time| time <= oldest.at);
    let amount = read(&tx.state, directory)?.amount + Amount::file(item.stored_bytes);
    if !is_older || usage::has_excess_trash(account::lowest_limits(&tx.state, directory)?, amount) {
        return Ok(false);
    }

    tx.put(SPARED_TRASH, directory, &SparedTrash { end: key.number + 1, amount });
    // Add an empty difference, so that the trash is compared with the quota again.
    tx.usage.charges.entry(directory).or_default();
    Ok(true)
}

/// Records that `key` is the first item after the `spared` ones, to skip the purged ones between.
pub fn skip_to(tx: &mut Transaction<'_>, directory: InodeId, spared: SparedTrash, key: TrashKey) {
    tx.put(SPARED_TRASH, directory, &SparedTrash { end: key.number, ..spared });
}

/// Returns when an item's bytes were stored. Returns `None` for a directory or a further hard link.
fn stored_at(
    view: &dyn StateReader,
    key: TrashKey,
    item: &TrashRecord,
) -> Result<Option<ClusterTime>, StateError> {
    Ok(match item.item {
        TrashItem::Entry(target) => INODES
            .get(view, target.inode())?
            .filter(|file| file.place == InodePlace::Trash(key))
            .and_then(|file| Some(file.version()?.stored_at)),
        TrashItem::Version(id) => {
            Some(OLD_VERSIONS.referred(view, (id.inode, id.created))?.version.stored_at)
        }
        TrashItem::Change(_) => None,
    })
}

/// Adds a change of the item `key` to the totals of those `marked` directories that spare it.
pub(super) fn record_change(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    marked: &MarkedDirectories,
    difference: Amount,
) -> Result<(), StateError> {
    for &directory in &marked.0 {
        let spared = read(&tx.state, directory)?;
        if key.number >= spared.end {
            continue;
        }

        match spared.amount + difference {
            Amount { files: 0, .. } => tx.delete(SPARED_TRASH, directory),
            amount => tx.put(SPARED_TRASH, directory, &SparedTrash { amount, ..spared }),
        }
    }
    Ok(())
}

/// Makes a directory's quota examine all items again, after its limits have changed.
pub(super) fn reset(tx: &mut Transaction<'_>, directory: InodeId) {
    if tx.state.level >= FormatLevel::RELEASE_0_5 {
        tx.delete(SPARED_TRASH, directory);
    }
}
