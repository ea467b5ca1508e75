//! Restores the object locks that a recovery has lost.
//!
//! A bucket or version that the restored state lacks is no error, as in [`super::withdrawal`].

use super::setting;
use crate::inode::{inodes, retention};
use crate::record::{InodeBody, ObjectRecord};
use crate::state::{BUCKETS, LOCK_LIMITS, Transaction};
use crate::table::MetadataError;
use dfs_core::model::{LockedVersion, Locking, Versioning};
use dfs_core::types::id::InodeId;

/// Changes the lock of a version, if it is in a bucket with object lock.
pub fn change_version(
    tx: &mut Transaction<'_>,
    version: LockedVersion,
    change: impl FnOnce(&Transaction<'_>, &mut ObjectRecord),
) -> Result<(), MetadataError> {
    let Some(mut file) = inodes::get(&tx.state, version.inode)? else { return Ok(()) };
    let bucket = retention::bucket_of(&tx.state, &file)?;

    if bucket.is_some_and(|bucket| bucket.locking.is_some())
        && let InodeBody::File(current, _) = &mut file.body
        && current.created == version.created
    {
        // The leader's own entries have no caller's time.
        tx.request.time = tx.request.received.into();
        change(tx, current.object.get_or_insert_default());
        inodes::put(tx, version.inode, &file)?;
    }
    Ok(())
}

/// Gives a bucket its object lock configuration, and the versioning that this needs.
pub fn set_locking(
    tx: &mut Transaction<'_>,
    id: InodeId,
    locking: Locking,
    days_max: Option<u64>,
) -> Result<(), MetadataError> {
    let Some(mut bucket) = tx.get(BUCKETS, id)? else { return Ok(()) };
    match setting::set_versioning(tx, &mut bucket, Versioning::Enabled) {
        // The restored bucket still has hard links.
        Err(MetadataError::Refused(_)) => return Ok(()),
        result => result?,
    }

    if bucket.locking.replace(locking).is_none()
        && let Some(days) = days_max
    {
        tx.put(LOCK_LIMITS, id, &days);
    }
    tx.put(BUCKETS, id, &bucket);
    Ok(())
}
