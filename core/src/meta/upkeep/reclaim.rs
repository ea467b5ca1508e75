//! Frees the space of bytes that nobody can read any more.
//!
//! 1. An item of the trash expires. Its inode, old version or change loses its extents and its record. A file that a session
//!    claims stays until it is released.
//! 2. A blob that no version uses any more gets the next number in the list of freed blobs, and its groups are deleted.
//! 3. Storage nodes delete the chunks of the listed blobs ([`freed::freed_blobs`]).
//! 4. When all storage nodes have done so, the blob is removed from the list, and its record is deleted.
//!
//! If storage nodes have little free space, the oldest versions and uploads without progress are removed early, but not
//! before [`DELETE_GRACE_MIN_MS`] and [`UPLOAD_EXPIRY_MIN_MS`]. A directory that has more in the trash than its quota loses its
//! oldest items as if a user had purged them.
//!
//! Each entry of the log does a limited part of this work. The leader decides when storage nodes get the list. It first
//! waits for a backup of the metadata that has the blob in this list. Otherwise, a recovery could bring back files
//! whose chunks are deleted. After a purge, and when much displaced or aborted data is freed ([`freed::count_waste`]), the leader
//! asks for this backup at once.
//!
//! The same entries handle the rows of deleted snapshots ([`deletion`]). No snapshot is ever deleted for space.
//!
//! After an upgrade from level 1, the same entries also index the older versions and parts ([`kept_index`]).
//!
//! Uploads that a recovery has closed are kept until an operator gives them up, because they may have been committed after
//! the backup.

use crate::id::UploadNonce;
use crate::limit::{
    DELETE_GRACE_MIN_MS, FREED_EXTENTS_PER_ENTRY_MAX, FREED_VERSIONS_PER_ENTRY_MAX, UPLOAD_EXPIRY_MIN_MS,
    UPLOADS_CHECKED_AT_ONCE,
};
use crate::meta::blob::freed;
use crate::meta::cluster::query;
use crate::meta::commit::upload::UploadRecords;
use crate::meta::commit::{multipart, upload};
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::inode::{extent_removal, hold, inodes, kept_index, trash, version};
use crate::meta::record::{InodePlace, InodeRecord, OldVersion, Retention, TrashItem, TrashKey, UploadRecord};
use crate::meta::snapshot::deletion;
use crate::meta::state::{INODES, OLD_VERSIONS, QuotaAllowance, TRASH, Transaction, UPLOADS};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::meta::tree::deleted;
use crate::refusal::Refusal;
use crate::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Frees some of the space that deleted files and expired uploads use. Returns false if there was nothing to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimSpace {
    /// All storage nodes have deleted the blobs before this number in the list of freed blobs.
    pub deleted_before: u64,
    /// True if storage nodes have little free space. The oldest deleted files, and uploads without progress, are then freed
    /// before their time.
    pub is_short: bool,
    /// Uploads that have expired according to the leader, at most
    /// [`UPLOADS_CHECKED_AT_ONCE`](crate::limit::UPLOADS_CHECKED_AT_ONCE).
    pub expired_uploads: Vec<UploadNonce>,
}

const DELETE_GRACE_MIN: Duration = Duration::from_millis(DELETE_GRACE_MIN_MS);

/// Does the next part of the work. Returns false if there is nothing to do now.
pub fn reclaim(tx: &mut Transaction<'_>, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    if command.expired_uploads.len() > UPLOADS_CHECKED_AT_ONCE {
        return Err(Refusal::Malformed.into());
    }
    // Held files begin to count against their quotas here.
    tx.usage.allowance = QuotaAllowance::Unlimited;
    let is_forgotten = freed::forget_deleted(tx, command.deleted_before)?;
    let is_closed = close_expired_uploads(tx, command)?;
    let is_discarded = multipart::free_ended(tx)?;
    let is_purged = deleted::purge_excess(tx)?;
    let is_expired = expire_trash(tx, command.is_short)?;
    let is_deleted = deletion::advance(tx)?;
    let is_cleared = freed::delete_groups(tx)?;
    let is_indexed = kept_index::catch_up(tx)?;
    Ok(is_indexed || is_deleted || is_forgotten || is_closed || is_discarded || is_purged || is_expired || is_cleared)
}

/// Returns true if [`ReclaimSpace`] has something to do at the cluster time `now`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn can_reclaim(view: &dyn StateReader, now: ClusterTime, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    let mut tx = Transaction::open(view)?;
    tx.advance(now);
    reclaim(&mut tx, command)
}

/// Returns some open uploads that have made no progress for so long that they have expired. Starts after the upload
/// `after`, and returns where to continue, or `None` if all uploads were checked. `is_short` is true if storage nodes have
/// little free space.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn expired_uploads(
    view: &dyn StateReader,
    is_short: bool,
    after: Option<UploadNonce>,
) -> Result<(Vec<UploadNonce>, Option<UploadNonce>), StateError> {
    let (now, expiry) = (query::time(view)?, upload_expiry(view, is_short)?);
    let uploads = UPLOADS.range(..).after_key(after).rows(view, UPLOADS_CHECKED_AT_ONCE)?;
    let (mut expired, mut last) = (Vec::new(), None);
    for &(nonce, UploadRecord { blob, .. }) in &uploads {
        if has_expired(&upload::read(view, blob)?, now, expiry) {
            expired.push(nonce);
        }
        last = Some(nonce);
    }
    Ok((expired, last.filter(|_| uploads.len() == UPLOADS_CHECKED_AT_ONCE)))
}

fn upload_expiry(view: &dyn StateReader, is_short: bool) -> Result<Duration, StateError> {
    let settings = query::cluster(view)?.map(|(_, settings)| settings).unwrap_or_default();
    let expiry = Duration::from_millis(settings.upload_expiry_ms);
    Ok(if is_short { expiry.min(Duration::from_millis(UPLOAD_EXPIRY_MIN_MS)) } else { expiry })
}

/// If a gateway is killed, nobody resumes or aborts its uploads. So they do not keep their part of a quota for long.
fn has_expired(records: &UploadRecords, now: ClusterTime, expiry: Duration) -> bool {
    let idle = now.since(records.open.progress);
    idle >= expiry || records.upload.is_signed && idle >= Duration::from_millis(UPLOAD_EXPIRY_MIN_MS)
}

/// Closes uploads that have expired. Others are left out, because they have made progress since they were listed.
fn close_expired_uploads(tx: &mut Transaction<'_>, command: &ReclaimSpace) -> Result<bool, MetadataError> {
    let expiry = upload_expiry(&tx.state, command.is_short)?;
    let mut is_closed = false;
    for nonce in &command.expired_uploads {
        let Some(UploadRecord { blob: number, .. }) = tx.get(UPLOADS, *nonce)? else { continue };
        let records = upload::read(&tx.state, number)?;
        if has_expired(&records, tx.counters.time, expiry) {
            upload::close(tx, *nonce)?;
            freed::free(tx, freed::uploaded_so_far(number, &records.blob, &records.open))?;
            is_closed = true;
        }
    }
    Ok(is_closed)
}

/// Removes the items of the trash that have expired. If `is_short` is true, others follow that were removed some time ago.
fn expire_trash(tx: &mut Transaction<'_>, is_short: bool) -> Result<bool, MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let (mut work, mut room) = (0, FREED_EXTENTS_PER_ENTRY_MAX);
    for retention in Retention::ALL.into_iter().rev() {
        let first = TrashKey { retention, at: tx.counters.first_in_trash[retention as usize], number: 0 };
        let last = TrashKey { retention, at: ClusterTime(u64::MAX), number: u64::MAX };
        for key in TRASH.range(first..=last).keys(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)? {
            let is_over = grace.is_over(key) || is_short && grace.age(key.at) >= DELETE_GRACE_MIN;
            if !is_over || work >= FREED_VERSIONS_PER_ENTRY_MAX || room == 0 {
                break;
            }
            tx.counters.first_in_trash[retention as usize] = key.at;
            let freed_before = tx.counters.freed_bytes;
            work += 1;
            expire(tx, key, &mut room)?;
            match retention {
                Retention::Grace => {}
                Retention::Brief => freed::count_waste(tx, tx.counters.freed_bytes - freed_before)?,
                // An item that takes several entries may have been purged.
                Retention::Purged | Retention::Expired => freed::hurry(tx)?,
            }
        }
    }
    Ok(work > 0)
}

/// Removes one item of the trash with what it keeps, or as many of its extents as `room` allows. A version that has lost some is
/// marked as expired, so that nobody can read or restore it, whatever the settings and the free space are later.
fn expire(tx: &mut Transaction<'_>, key: TrashKey, room: &mut usize) -> Result<(), MetadataError> {
    let (item, expired) = (trash::take(tx, key)?, TrashKey { retention: Retention::Expired, ..key });
    match item.item {
        TrashItem::Change(change) => {
            if !extent_removal::remove_change(tx, change, room)? {
                trash::put(tx, key, &item);
            }
        }
        TrashItem::Version(id) => {
            let old = OLD_VERSIONS.referred(&tx.state, (id.inode, id.created))?;
            if extent_removal::remove_version(tx, id, &old.version, room)? {
                version::delete_old(tx, id, &old.version);
            } else {
                tx.put(OLD_VERSIONS, (id.inode, id.created), &OldVersion { trash: expired, ..old });
                trash::put(tx, expired, &item);
            }
        }
        TrashItem::Entry(target) => {
            let id = target.inode();
            // The file may have other names, or may have lost one later.
            let Some(record) = tx.get(INODES, id)?.filter(|record| record.place == InodePlace::Trash(key)) else {
                return Ok(());
            };
            if record.version().is_some() && hold::keeps(&tx.state, id, key)? {
                inodes::put(tx, id, &InodeRecord { place: InodePlace::Held(item.marked), ..record })?;
            } else if record.version().map_or(Ok(true), |it| extent_removal::remove_version(tx, it.id(id), it, room))? {
                inodes::delete(tx, id)?;
            } else {
                inodes::put(tx, id, &InodeRecord { place: InodePlace::Trash(expired), ..record })?;
                trash::put(tx, expired, &item);
            }
        }
    }
    Ok(())
}
