//! Chooses what a quota purges when its directory's trash exceeds it.
//!
//! If that were always the oldest item, anybody who may write could push the others' files out, by
//! uploading and deleting files. So the quota first *sorts* the items, from the oldest on:
//!
//! - During `purge_after_ms`, it *spares* an item whose bytes were already stored when the trash's
//!   oldest item was removed. All these files existed at the same time, so they fit into one more
//!   quota. They do not count towards the trash's limit.
//! - Every other item joins the queue of the user who wrote it. The longest queue loses its oldest
//!   item.
//!
//! Format level 4 sorts nothing, and purges the oldest item.

use super::trash::{self, RemovalGrace};
use super::{account, usage};
use crate::record::{
    Amount, ChargeRecord, InodePlace, MarkedDirectories, Retention, SortedTrash, TrashItem,
    TrashKey, TrashRecord, VersionRecord,
};
use crate::state::{
    CHARGES, INODES, OLD_VERSIONS, SORTED_TRASH, TRASH, TRASH_BELOW, TRASH_QUEUES, Transaction,
};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Quota, QuotaKind};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::{ClusterTime, whole_milliseconds};

/// Maximum number of a directory's queues. Further writers share the queue of directories and links.
const QUEUES_MAX: usize = 64;

/// The next step in making a directory's trash fit its quota.
pub enum TrashStep {
    /// The trash fits.
    Done,
    /// An item was sorted.
    Sorted,
    /// The caller must purge this item.
    Purge(TrashKey),
}

/// Returns true if a directory whose trash has this total must lose some of it.
pub fn is_excessive(
    view: &dyn StateReader,
    directory: InodeId,
    limits: Option<Quota>,
    total: Amount,
) -> Result<bool, StateError> {
    if !usage::has_excess_trash(limits, total) {
        return Ok(false);
    }
    let spared = read(view, directory)?.spared;
    Ok([spared, total - spared].into_iter().any(|part| usage::has_excess_trash(limits, part)))
}

/// Sorts one more item of a directory's trash, or chooses the item to purge.
pub fn step(tx: &mut Transaction<'_>, directory: InodeId) -> Result<TrashStep, MetadataError> {
    // Include this transaction's pending changes, such as the items that it has already purged.
    let record = CHARGES.referred(&tx.state, directory)?;
    let charges = record.charges + tx.usage.charges.get(&directory).copied().unwrap_or_default();
    let limits = account::lowest_limits(&tx.state, directory)?;
    if !is_excessive(&tx.state, directory, limits, charges.trash)? {
        return Ok(TrashStep::Done);
    }

    // `first_trash` remembers where the last search ended, so that this one can start there.
    let oldest = first_item_from(&tx.state, directory, record.first_trash)?
        .ok_or_else(|| CHARGES.damaged(directory))?;
    tx.put(CHARGES, directory, &ChargeRecord { first_trash: oldest.number, ..record });

    // The spared items exceed only a quota that was lowered.
    let sorted = read(&tx.state, directory)?;
    if tx.state.level < FormatLevel::RELEASE_0_5 || usage::has_excess_trash(limits, sorted.spared) {
        return Ok(TrashStep::Purge(oldest));
    }

    if let Some(key) = first_item_from(&tx.state, directory, sorted.end.max(oldest.number))? {
        sort(tx, directory, sorted, key, oldest.at)?;
        return Ok(TrashStep::Sorted);
    }

    let byte_limit = Quota { files: None, ..limits.unwrap_or_default() };
    let has_too_many_bytes =
        usage::has_excess_trash(Some(byte_limit), charges.trash - sorted.spared);
    let kind = if has_too_many_bytes { QuotaKind::Bytes } else { QuotaKind::Files };
    let longest = sorted.queues.into_iter().max_by_key(|(_, amount)| amount.of(kind));
    let (writer, _) = longest.ok_or_else(|| SORTED_TRASH.damaged(directory))?;

    let queue = (directory, writer.clone(), oldest.number)..=(directory, writer, u64::MAX);
    let first = TRASH_QUEUES.range(queue).rows(&tx.state, 1)?.pop();
    Ok(TrashStep::Purge(first.ok_or_else(|| SORTED_TRASH.damaged(directory))?.1))
}

/// Spares an item, or adds it to its writer's queue. The oldest item was removed at `since`.
fn sort(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    mut sorted: SortedTrash,
    key: TrashKey,
    since: ClusterTime,
) -> Result<(), MetadataError> {
    let item = TRASH.referred(&tx.state, key)?;
    let amount = Amount::file(item.stored_bytes);
    let version = version_of(&tx.state, key, &item)?;

    let age = RemovalGrace::read(&tx.state, tx.counters.time)?.age(key.at);
    let limits = account::lowest_limits(&tx.state, directory)?;
    let is_spared = key.retention == Retention::Grace
        && whole_milliseconds(age) < tx.cluster()?.settings.purge_after_ms
        && version.as_ref().is_some_and(|version| version.stored_at <= since)
        && !usage::has_excess_trash(limits, sorted.spared + amount);

    if is_spared {
        sorted.spared += amount;
        // Add an empty difference, so that the trash is compared with the quota again.
        tx.usage.charges.entry(directory).or_default();
    } else {
        let has_queue =
            |user: &String| sorted.queues.len() < QUEUES_MAX || sorted.queues.contains_key(user);
        let writer = version.map(|version| version.user).filter(has_queue).unwrap_or_default();
        tx.put(TRASH_QUEUES, (directory, writer.clone(), key.number), &key);
        *sorted.queues.entry(writer).or_default() += amount;
    }

    tx.put(SORTED_TRASH, directory, &SortedTrash { end: key.number + 1, ..sorted });
    Ok(())
}

/// Refuses a user's new quota if it would purge what only administrators may purge yet.
pub fn check_lowering(
    tx: &Transaction<'_>,
    directory: InodeId,
    before: Quota,
    after: Quota,
) -> Result<(), MetadataError> {
    if tx.state.level < FormatLevel::RELEASE_0_5 || tx.request.is_privileged {
        return Ok(());
    }
    let lowered =
        |kind| after.limit(kind).filter(|new| before.limit(kind).is_none_or(|old| *new < old));
    let lowered = Quota { bytes: lowered(QuotaKind::Bytes), files: lowered(QuotaKind::Files) };
    if !usage::has_excess_trash(Some(lowered), usage::charges(&tx.state, directory)?.trash) {
        return Ok(());
    }

    // Items are numbered in the order of their removal.
    let after_ms = tx.cluster()?.settings.purge_after_ms;
    let at = ClusterTime((tx.counters.time.0 + 1).saturating_sub(after_ms));
    let recent =
        trash::keys_from(&tx.state, TrashKey { retention: Retention::Grace, at, number: 0 })?;
    match recent.first() {
        Some(first) if first_item_from(&tx.state, directory, first.number)?.is_some() => {
            Err(Refusal::TooYoungToPurge { after_ms }.into())
        }
        _ => Ok(()),
    }
}

/// Adds a change of the item `key` to the totals of those `marked` directories that have sorted it.
pub(super) fn record_change(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    marked: &MarkedDirectories,
    difference: Amount,
) -> Result<(), StateError> {
    for &directory in &marked.0 {
        let mut sorted = read(&tx.state, directory)?;
        if key.number >= sorted.end {
            continue;
        }

        // An item is spared unless it is in a queue.
        let mut total = &mut sorted.spared;
        for (writer, amount) in &mut sorted.queues {
            let row = (directory, writer.clone(), key.number);
            if TRASH_QUEUES.contains(&tx.state, row.clone())? {
                if difference.files < 0 {
                    tx.delete(TRASH_QUEUES, row);
                }
                total = amount;
                break;
            }
        }
        *total += difference;

        sorted.queues.retain(|_, amount| amount.files > 0);
        if sorted.spared.files == 0 && sorted.queues.is_empty() {
            tx.delete(SORTED_TRASH, directory);
        } else {
            tx.put(SORTED_TRASH, directory, &sorted);
        }
    }
    Ok(())
}

fn read(view: &dyn StateReader, directory: InodeId) -> Result<SortedTrash, StateError> {
    Ok(SORTED_TRASH.get(view, directory)?.unwrap_or_default())
}

/// Returns the first purgeable item of a directory's trash from `number` on.
fn first_item_from(
    view: &dyn StateReader,
    directory: InodeId,
    number: u64,
) -> Result<Option<TrashKey>, StateError> {
    let items = TRASH_BELOW.range((directory, number)..=(directory, u64::MAX));
    Ok(items.rows(view, 1)?.pop().map(|(_, key)| key))
}

/// Returns an item's contents. Returns `None` for a directory or a further hard link.
pub fn version_of(
    view: &dyn StateReader,
    key: TrashKey,
    item: &TrashRecord,
) -> Result<Option<VersionRecord>, StateError> {
    Ok(match item.item {
        TrashItem::Entry(target) => INODES
            .get(view, target.inode())?
            .filter(|file| file.place == InodePlace::Trash(key))
            .and_then(|file| file.version().cloned()),
        TrashItem::Version(id) => {
            Some(OLD_VERSIONS.referred(view, (id.inode, id.created))?.version)
        }
        TrashItem::Change(_) => None,
    })
}
