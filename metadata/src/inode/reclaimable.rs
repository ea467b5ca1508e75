//! Sums up the disk space that only the trash keeps, which `df` shows as available. See
//! docs/internals/namespace.md.
//!
//! A blob is *reclaimable* if the expiry of the trash would free it: no named file, older S3
//! version, part, open file or snapshot refers to it. A transaction notes the blobs and versions
//! whose references it changes, and [`settle`] judges these again. A version can have any number of
//! blobs, so later log entries [`catch_up`] with those that exceed one entry's budget.
//!
//! Nothing here frees a blob. An error in the sum would misstate the free space, but lose no data.

use super::past_view::{PastView, Snapshot};
use super::reference::ReferenceRecord;
use super::{hold, past};
use crate::blob::freed;
use crate::blob::uses::{self, BlobUsers};
use crate::cluster::query;
use crate::record::{
    BlobRecord, InodePlace, InodeRecord, PastKey, PastRow, VersionId, VersionLayout,
};
use crate::state::{BLOBS, INODES, RECLAIMABLE, RECOUNTS, ROOTS, SHARES, Transaction};
use crate::table::{Record, StateError, StateReader};
use dfs_core::limit::{RECLAIMABLE_USERS_MAX, RECOUNTED_USES_PER_ENTRY};
use dfs_core::types::id::{BlobNumber, CommitNumber, InodeId};

/// Returns the disk space that deleted data occupies in the cluster, in bytes, with redundancy.
///
/// This covers the reclaimable blobs, and the freed blobs from the queue position `deleted_before`
/// on, which a storage node at that position has yet to delete.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn reclaimable_bytes(view: &dyn StateReader, deleted_before: u64) -> Result<u64, StateError> {
    let totals = query::counters(view)?.trash;
    let freed_bytes = freed::listed_disk_bytes(view, deleted_before)?;
    Ok(totals.reclaimable_bytes.saturating_add(freed_bytes))
}

/// Notes a file's version if the change from `old` to `new` moves it into or out of the trash.
pub fn handle_inode(tx: &mut Transaction<'_>, id: InodeId, old: &InodeRecord, new: &InodeRecord) {
    if is_in_trash(old) != is_in_trash(new) {
        tx.changed_versions.extend(new.version().map(|version| version.id(id)));
    }
}

/// Notes the version of a file in the trash that a session has claimed or released.
pub fn handle_claim(tx: &mut Transaction<'_>, id: InodeId) -> Result<(), StateError> {
    if let Some(file) = INODES.get(&tx.state, id)?.filter(is_in_trash) {
        tx.changed_versions.extend(file.version().map(|version| version.id(id)));
    }
    Ok(())
}

/// Notes a version in the trash whose extents a snapshot read through the removed `row`.
pub fn handle_past_row(
    tx: &mut Transaction<'_>,
    key: &PastKey,
    row: &PastRow,
) -> Result<(), StateError> {
    let (PastKey::Inode(id), Some(value)) = (key, &row.value) else { return Ok(()) };

    if let Some(file) = InodeRecord::from_bytes(value)
        && let Some(version) = file.version()
        && matches!(version.layout, VersionLayout::Extents(_))
        && let Some(record) = ReferenceRecord::of_version(&tx.state, version.id(*id))?
        && is_discarded(&tx.state, &record)?
    {
        tx.changed_versions.insert(version.id(*id));
    }
    Ok(())
}

/// Judges the blobs and versions that the transaction has noted. Call it after each command.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    // The command's own limits bound the number of blobs, so these are never postponed.
    let mut budget = RECOUNTED_USES_PER_ENTRY;
    for blob in std::mem::take(&mut tx.changed_blobs) {
        recount_blob(tx, blob, &mut budget)?;
    }

    for version in std::mem::take(&mut tx.changed_versions) {
        recount_version(tx, version, BlobNumber(0), &mut budget)?;
    }
    Ok(())
}

/// Judges a batch of the blobs that [`settle`] postponed. Returns false if there are none.
pub fn catch_up(tx: &mut Transaction<'_>) -> Result<bool, StateError> {
    if tx.counters.trash.pending_recounts == 0 {
        return Ok(false);
    }

    let mut budget = RECOUNTED_USES_PER_ENTRY;
    let mut recounts = RECOUNTS.range(..).scan();
    while budget > 0
        && let Some((key @ (inode, created), next_blob)) = recounts.next(&tx.state)?
    {
        tx.delete(RECOUNTS, key);
        tx.counters.trash.pending_recounts -= 1;
        recount_version(tx, VersionId { inode, created }, next_blob, &mut budget)?;
        budget = budget.saturating_sub(1);
    }
    Ok(true)
}

/// Judges a version's blobs from `first_blob` on, and postpones those that exceed `budget`.
fn recount_version(
    tx: &mut Transaction<'_>,
    id: VersionId,
    first_blob: BlobNumber,
    budget: &mut usize,
) -> Result<(), StateError> {
    if *budget == 0 {
        return postpone(tx, id, first_blob);
    }

    let record = ReferenceRecord::of_version(&tx.state, id)?;
    let Some(version) = record.as_ref().and_then(ReferenceRecord::version) else { return Ok(()) };
    match version.layout {
        VersionLayout::Whole(blob) => return recount_blob(tx, blob, budget),
        VersionLayout::Extents(totals) if totals.count == 0 => return Ok(()),
        VersionLayout::Extents(_) => {}
    }

    let keys = (id.created, first_blob)..=(id.created, BlobNumber(u64::MAX));
    let mut shares = SHARES.range(keys).scan();
    while let Some(((_, blob), _)) = shares.next(&tx.state)? {
        if *budget == 0 {
            return postpone(tx, id, blob);
        }
        recount_blob(tx, blob, budget)?;
    }
    Ok(())
}

/// Leaves a version's blobs from `next_blob` on to [`catch_up`].
fn postpone(
    tx: &mut Transaction<'_>,
    VersionId { inode, created }: VersionId,
    next_blob: BlobNumber,
) -> Result<(), StateError> {
    let is_new = !RECOUNTS.contains(&tx.state, (inode, created))?;
    tx.counters.trash.pending_recounts += u64::from(is_new);
    tx.put(RECOUNTS, (inode, created), &next_blob);
    Ok(())
}

/// Updates a blob's row and the sum. Subtracts the references that it reads from `budget`.
fn recount_blob(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    budget: &mut usize,
) -> Result<(), StateError> {
    let old_bytes = RECLAIMABLE.get(&tx.state, number)?.unwrap_or(0);
    let new_bytes = if let Some(record) = BLOBS.get(&tx.state, number)?
        && let Some(length) = record.length()
        && is_reclaimable(tx, number, &record, budget)?
    {
        freed::disk_bytes(tx, number, &record, length)?
    } else {
        0
    };
    if new_bytes == old_bytes {
        return Ok(());
    }

    match new_bytes {
        0 => tx.delete(RECLAIMABLE, number),
        bytes => tx.put(RECLAIMABLE, number, &bytes),
    }
    let total_bytes = &mut tx.counters.trash.reclaimable_bytes;
    *total_bytes = total_bytes.wrapping_sub(old_bytes).wrapping_add(new_bytes);
    Ok(())
}

/// Returns true if only the trash refers to a stored blob.
fn is_reclaimable(
    tx: &Transaction<'_>,
    number: BlobNumber,
    record: &BlobRecord,
    budget: &mut usize,
) -> Result<bool, StateError> {
    let mut users = BlobUsers::of(number, record);
    let mut user_count = 0;
    while let Some(user) = users.next(&tx.state)? {
        *budget = budget.saturating_sub(1);
        user_count += 1;
        if user_count > RECLAIMABLE_USERS_MAX || outlasts_trash(tx, user, number)? {
            return Ok(false);
        }
    }

    let has_snapshots = tx.counters.snapshot_roots > 0;
    Ok(!has_snapshots || uses::past_uses(number, InodeId(0)).keys(&tx.state, 1)?.is_empty())
}

/// Returns true if a version, or a snapshot of it, would keep a blob after the trash has expired.
fn outlasts_trash(
    tx: &Transaction<'_>,
    user: VersionId,
    blob: BlobNumber,
) -> Result<bool, StateError> {
    let record = ReferenceRecord::of_user(&tx.state, user)?;
    let is_live = !is_discarded(&tx.state, &record)?;
    if record.version().is_some_and(|version| matches!(version.layout, VersionLayout::Whole(_))) {
        return Ok(is_live);
    }

    // A live version loses a blob that holds only overwritten bytes when its edit expires.
    let has_current_bytes = |view: &dyn StateReader| -> Result<bool, StateError> {
        Ok(SHARES.get(view, (user.created, blob))?.is_some_and(|share| share.current > 0))
    };
    if is_live {
        return has_current_bytes(&tx.state);
    }

    // Snapshots read the extents of a version in the trash, and save them only when it expires.
    if tx.counters.snapshot_roots > 0 {
        for root in past::former_roots(&tx.state, user.inode)? {
            let snapshots = ROOTS.referred(&tx.state, root)?;
            let home = past::home_of_extents(&tx.state, root, &snapshots, user, CommitNumber::NOW)?;
            if let Some(number) = home
                && has_current_bytes(&PastView::new(&tx.state, Snapshot { root, number }))?
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns true if a version is in the trash, and neither a session nor S3 uses it.
fn is_discarded(view: &dyn StateReader, record: &ReferenceRecord) -> Result<bool, StateError> {
    Ok(match record {
        ReferenceRecord::Old(..) => !record.is_served(view)?,
        ReferenceRecord::Current(id, InodeRecord { place: InodePlace::Trash(key), .. }) => {
            !hold::keeps(view, *id, *key)?
        }
        ReferenceRecord::Current(..) | ReferenceRecord::Upload(..) | ReferenceRecord::Past(_) => {
            false
        }
    })
}

fn is_in_trash(record: &InodeRecord) -> bool {
    matches!(record.place, InodePlace::Trash(_))
}
