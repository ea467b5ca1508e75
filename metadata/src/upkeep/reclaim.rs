//! Frees the space of data that can no longer be read.
//!
//! 1. An item of the trash expires. Its inode, old version or change loses its extents and its
//!    record. A file that a session claims stays until it is released.
//! 2. A blob that no version uses any more gets the next number in the list of freed blobs, and its
//!    groups are deleted.
//! 3. Storage nodes delete the chunks of the listed blobs ([`freed::freed_blobs`]).
//! 4. When all storage nodes have done so, the blob is removed from the list, and its record is
//!    deleted.
//!
//! If storage nodes have little free space, the oldest items are purged ([`early_freeing`]), and
//! uploads without progress expire after [`UPLOAD_EXPIRY_MIN_MS`]. A directory that has more in the
//! trash than its quota also loses items as if a user had purged them.
//!
//! Each log entry does a limited part of this work. Before the leader sends a freed blob to the
//! storage nodes, it waits for a metadata backup that lists the blob as freed. Otherwise, a
//! recovery could bring back files whose chunks are deleted. The leader requests this backup at
//! once after a purge, and when a lot of displaced or aborted data is freed
//! ([`freed::count_waste`]).
//!
//! The same entries handle the rows of deleted snapshots ([`deletion`]). No snapshot is ever
//! deleted for space.
//!
//! Uploads that a recovery closed are kept until an operator discards them, because they may have
//! been committed after the backup.

use super::early_freeing;
use crate::blob::freed;
use crate::cluster::query;
use crate::commit::upload::UploadRecords;
use crate::commit::{extent_map, multipart, upload};
use crate::inode::trash::RemovalGrace;
use crate::inode::{
    extent_removal, hold, inodes, reclaimable, trash, trash_loss, trash_move, unfinished, version,
};
use crate::record::{
    InodePlace, InodeRecord, OldVersion, Retention, TrashItem, TrashKey, UploadRecord,
};
use crate::snapshot::deletion;
use crate::state::{INODES, OLD_VERSIONS, QuotaAllowance, Transaction, UPLOADS};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::deleted;
use dfs_core::limit::{
    FREED_EXTENTS_PER_ENTRY_MAX, FREED_VERSIONS_PER_ENTRY_MAX, UPLOAD_EXPIRY_MIN_MS,
    UPLOADS_CHECKED_AT_ONCE,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::UploadNonce;
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Frees some of the space that deleted files and expired uploads use.
///
/// Returns false if there was nothing to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimSpace {
    /// All storage nodes have deleted the blobs before this number in the list of freed blobs.
    pub deleted_before: u64,
    /// True if storage nodes have little free space, so that idle uploads expire early.
    pub is_short: bool,
    /// Whether the trash may have to be freed early. Absent if the leader has not checked that.
    pub is_trash_at_risk: Option<bool>,
    /// The trash items to free early, at most
    /// [`FREED_VERSIONS_PER_ENTRY_MAX`](dfs_core::limit::FREED_VERSIONS_PER_ENTRY_MAX).
    pub early_items: Vec<TrashKey>,
    /// Uploads that have expired according to the leader, at most
    /// [`UPLOADS_CHECKED_AT_ONCE`](dfs_core::limit::UPLOADS_CHECKED_AT_ONCE).
    pub expired_uploads: Vec<UploadNonce>,
}

/// Runs one bounded step of each cleanup task. Returns false if none had work to do.
pub fn reclaim(tx: &mut Transaction<'_>, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    if command.expired_uploads.len() > UPLOADS_CHECKED_AT_ONCE
        || command.early_items.len() > FREED_VERSIONS_PER_ENTRY_MAX
    {
        return Err(Refusal::Malformed.into());
    }

    // Ignore quota limits: an expired file that a session holds open starts to count against its
    // quota again here.
    tx.usage.allowance = QuotaAllowance::Unlimited;

    let mut made_progress = freed::forget_deleted(tx, command.deleted_before)?;
    made_progress |= close_expired_uploads(tx, command)?;
    made_progress |= extent_map::remove_discarded(tx)?;
    made_progress |= multipart::free_ended(tx)?;
    made_progress |= deleted::purge_excess(tx)?;
    if let Some(is_at_risk) = command.is_trash_at_risk {
        made_progress |= early_freeing::set_risk(tx, is_at_risk)?;
    }
    early_freeing::purge(tx, &command.early_items)?;
    made_progress |= expire_trash(tx)?;
    made_progress |= trash_move::advance(tx)?;
    made_progress |= deletion::advance(tx)?;
    made_progress |= freed::delete_groups(tx)?;
    made_progress |= reclaimable::catch_up(tx)?;
    Ok(made_progress)
}

/// Returns true if [`ReclaimSpace`] has something to do at the cluster time `now`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn can_reclaim(
    view: &dyn StateReader,
    now: ClusterTime,
    command: &ReclaimSpace,
) -> Result<bool, MetadataError> {
    // Do a dry run: the transaction's changes are dropped.
    let mut tx = Transaction::open(view)?;
    tx.advance(now);
    reclaim(&mut tx, command)
}

/// Checks the page of open uploads that follows `after`, and returns the expired ones.
///
/// Also returns the cursor for the next page, or `None` if all uploads were checked. Uploads expire
/// sooner if the cluster `is_low_on_space`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn expired_uploads(
    view: &dyn StateReader,
    is_low_on_space: bool,
    after: Option<UploadNonce>,
) -> Result<(Vec<UploadNonce>, Option<UploadNonce>), StateError> {
    let now = query::time(view)?;
    let expiry = upload_expiry(view, is_low_on_space)?;
    let uploads = UPLOADS.range(..).after_key(after).rows(view, UPLOADS_CHECKED_AT_ONCE)?;

    let mut expired_nonces = Vec::new();
    let mut cursor = None;
    for &(nonce, UploadRecord { blob, .. }) in &uploads {
        if has_expired(&upload::read(view, blob)?, now, expiry) {
            expired_nonces.push(nonce);
        }
        cursor = Some(nonce);
    }

    let has_more = uploads.len() == UPLOADS_CHECKED_AT_ONCE;
    Ok((expired_nonces, if has_more { cursor } else { None }))
}

/// Returns how long an upload may be idle, which is less if free space is short.
fn upload_expiry(view: &dyn StateReader, is_low_on_space: bool) -> Result<Duration, StateError> {
    let settings = query::cluster(view)?.map_or_default(|(_, settings)| settings);
    let expiry = Duration::from_millis(settings.upload_expiry_ms);
    Ok(if is_low_on_space {
        expiry.min(Duration::from_millis(UPLOAD_EXPIRY_MIN_MS))
    } else {
        expiry
    })
}

/// Returns true if an upload has been idle for too long.
///
/// An S3 gateway's uploads (`is_signed`) expire sooner. If the gateway is killed, they are never
/// resumed or aborted, and would keep using quota.
fn has_expired(records: &UploadRecords, now: ClusterTime, expiry: Duration) -> bool {
    let idle = now.since(records.open.progress);
    idle >= expiry
        || (records.upload.is_signed && idle >= Duration::from_millis(UPLOAD_EXPIRY_MIN_MS))
}

/// Closes the command's uploads, and returns true if it closed any.
///
/// Skips uploads that have made progress since the leader listed them.
fn close_expired_uploads(
    tx: &mut Transaction<'_>,
    command: &ReclaimSpace,
) -> Result<bool, MetadataError> {
    let expiry = upload_expiry(&tx.state, command.is_short)?;
    let mut closed_any = false;

    for nonce in &command.expired_uploads {
        let Some(UploadRecord { blob: number, .. }) = tx.get(UPLOADS, *nonce)? else { continue };
        let records = upload::read(&tx.state, number)?;
        if has_expired(&records, tx.counters.time, expiry) {
            upload::close(tx, *nonce)?;
            freed::free(tx, freed::uploaded_so_far(number, &records.blob, &records.open))?;
            closed_any = true;
        }
    }

    Ok(closed_any)
}

/// Removes a batch of expired trash items, and returns true if there were any.
fn expire_trash(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let old_bounds = tx.counters.first_in_trash;
    let mut item_count = 0;
    let mut extent_budget = FREED_EXTENTS_PER_ENTRY_MAX;

    // Each retention class expires in order of removal time. `first_in_trash` follows its oldest
    // item, so that a scan starts only when it may find work, and after the tombstones.
    for retention in Retention::EXPIRING.into_iter().rev() {
        let first = trash::oldest_key(&tx.counters, retention);
        if !grace.is_over(first) {
            continue;
        }

        // Move the bound past this batch. The items that stay lower it again.
        let keys = trash::keys_from(&tx.state, first)?;
        let batch_end = keys.get(FREED_VERSIONS_PER_ENTRY_MAX - 1);
        tx.counters.first_in_trash[retention as usize] =
            batch_end.map_or(tx.counters.time, |key| key.at);

        for key in keys {
            let has_budget = item_count < FREED_VERSIONS_PER_ENTRY_MAX && extent_budget > 0;
            if !has_budget || !grace.is_over(key) {
                let bound = &mut tx.counters.first_in_trash[retention as usize];
                *bound = key.at.min(*bound);
                break;
            }

            let freed_before = tx.counters.freed_bytes;
            item_count += 1;
            expire(tx, key, &mut extent_budget)?;

            // Decide how soon the storage nodes must delete the freed chunks.
            match retention {
                Retention::Grace | Retention::Served => {}
                Retention::Brief => freed::count_waste(tx, tx.counters.freed_bytes - freed_before)?,
                // Purged data must be deleted soon. So must a partly removed (`Expired`) item,
                // because it may have been purged.
                Retention::Purged | Retention::Expired => freed::hurry(tx)?,
            }
        }
    }

    // An entry without work must not change the state.
    if item_count == 0 {
        tx.counters.first_in_trash = old_bounds;
    }
    Ok(item_count > 0)
}

/// Removes one trash item and its data, or as many extents as `extent_budget` allows.
///
/// A partly removed version is marked as expired. It then cannot be read or restored, even if the
/// settings or the free space change.
fn expire(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    extent_budget: &mut usize,
) -> Result<(), MetadataError> {
    let item = trash::take(tx, key)?;
    trash_loss::record(tx, key, &item)?;
    let expired_key = TrashKey { retention: Retention::Expired, ..key };

    // The removal functions return false if the budget ran out. The item then goes back into the
    // trash for a later log entry.
    match item.item {
        TrashItem::Change(change) => {
            if !extent_removal::remove_change(tx, change, extent_budget)? {
                trash::put(tx, key, &item);
            }
        }
        TrashItem::Version(id) if unfinished::is_served(&tx.state, id)? => {
            unfinished::keep(tx, id, Retention::Served, &item)?;
        }
        TrashItem::Version(id) => {
            let old = OLD_VERSIONS.referred(&tx.state, (id.inode, id.created))?;
            if extent_removal::remove_version(tx, id, &old.version, extent_budget)? {
                version::delete_old(tx, id, &old.version);
            } else {
                tx.put(
                    OLD_VERSIONS,
                    (id.inode, id.created),
                    &OldVersion { trash: expired_key, ..old },
                );
                trash::put(tx, expired_key, &item);
            }
        }
        TrashItem::Entry(target) => {
            let id = target.inode();
            // Keep the inode if it has another name, or if a later removal moved it to the trash.
            let Some(record) =
                tx.get(INODES, id)?.filter(|record| record.place == InodePlace::Trash(key))
            else {
                return Ok(());
            };

            // A file that a session has open or locked stays until it is released.
            if record.version().is_some() && hold::keeps(&tx.state, id, key)? {
                inodes::put(
                    tx,
                    id,
                    &InodeRecord { place: InodePlace::Held(item.marked), ..record },
                )?;
                return Ok(());
            }

            let is_fully_removed = match record.version() {
                Some(version) => {
                    extent_removal::remove_version(tx, version.id(id), version, extent_budget)?
                }
                None => true,
            };
            if is_fully_removed {
                inodes::delete(tx, id)?;
            } else {
                inodes::put(
                    tx,
                    id,
                    &InodeRecord { place: InodePlace::Trash(expired_key), ..record },
                )?;
                trash::put(tx, expired_key, &item);
            }
        }
    }

    Ok(())
}
