//! Deletes objects and versions. A refusal for one key comes before any change of it, so the other keys are not affected.

use super::change::rights_above;
use crate::limit::DELETED_FILES_MAX;
use crate::meta::inode::{bucket, mark, quota, retention};
use crate::meta::record::{Amount, EntryTarget, KeptItem, KeptVersion};
use crate::meta::state::{QuotaAllowance, Transaction};
use crate::meta::table::MetadataError;
use crate::meta::tree::object::FoundObject;
use crate::meta::tree::path::NameLookup;
use crate::meta::tree::{directory, object, path, removal, versioning};
use crate::model::{
    BucketInfo, BucketRefusal, DeleteFile, DeleteObject, DeleteObjects, DeletionResult, ObjectKey, ObjectVersion,
    Parents, RemovalReason, RemoveDirectory, Right, Versioning,
};
use crate::refusal::Refusal;

/// Deletes each object on which the caller has `write`.
pub fn delete_listed(tx: &mut Transaction<'_>, request: &DeleteObjects) -> Result<Vec<DeletionResult>, MetadataError> {
    if request.objects.len() > DELETED_FILES_MAX {
        return Err(Refusal::Malformed.into());
    }
    let delete = |listed: &DeleteObject| {
        let bucket = bucket::existing(&tx.state, listed.key.bucket)?;
        match delete_checked(tx, &bucket, listed, request.bypasses_governance) {
            Err(MetadataError::Refused(Refusal::Bucket(refusal))) => Ok(Err(refusal)),
            deleted => deleted.map(Ok),
        }
    };
    request.objects.iter().map(delete).collect()
}

fn delete_checked(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    DeleteObject { key, version, condition }: &DeleteObject,
    bypasses: bool,
) -> Result<Option<ObjectVersion>, MetadataError> {
    let (rights, found) = (rights_above(tx, key)?, object::find(&tx.state, bucket, key, *version)?);
    // A marked directory takes its grants and its quota along.
    let is_marked = found.as_ref().and_then(|it| it.inode.as_ref()).is_some_and(|(_, record)| record.is_marked());
    if !rights.has(Right::Write) || is_marked && !rights.has(Right::Manage) {
        return Err(BucketRefusal::Denied.into());
    }
    found.iter().try_for_each(|found| found.check(condition))?;
    tx.usage.allowance = QuotaAllowance::Unlimited;
    match found {
        None if key.is_directory || version.is_some() => Ok(None),
        Some(_) if key.is_directory => {
            directory::remove(tx, &RemoveDirectory { path: key.path(), when_empty: true, expected: None })
                .map(|()| None)
        }
        Some(found) if version.is_some() => {
            delete_version(tx, bucket, key, found, bypasses && rights.has(Right::Manage))
        }
        found => delete_latest(tx, bucket, key, found.is_some_and(|found| found.row.is_none())),
    }
}

/// Deletes a key without naming a version. Returns the new delete marker, if the bucket has versioning.
pub fn delete_latest(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    has_current: bool,
) -> Result<Option<ObjectVersion>, MetadataError> {
    if has_current {
        removal::delete(tx, &DeleteFile { path: key.path(), expected: None })?;
    }
    if bucket.versioning == Versioning::Off {
        return Ok(None);
    } else if !has_current {
        // A marker for a file is never refused, but these could be added without end.
        let marked = mark::above(&tx.state, path::last_directory(&tx.state, &key.path())?)?;
        quota::settle(tx)?;
        match quota::check_space(&tx.state, &marked, Amount::file(0), Amount::default()) {
            Err(MetadataError::Refused(_)) => return Err(BucketRefusal::NoSpace.into()),
            checked => checked?,
        }
        versioning::add_marker(tx, bucket, key, marked)?;
    }
    Ok(object::find(&tx.state, bucket, key, None)?.map(|marker| marker.version()))
}

/// Removes a version of a file, or a delete marker, and returns the marker. The next older version may become the current one.
pub fn delete_version(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    found: FoundObject,
    bypasses: bool,
) -> Result<Option<ObjectVersion>, MetadataError> {
    let marker = found.inode.is_none().then(|| found.version());
    match found {
        FoundObject { row: Some(row), is_latest: false, .. } => versioning::remove(tx, bucket, key, row, bypasses)?,
        FoundObject { row: Some(row), .. } => {
            let next = versioning::latest(&tx.state, key, 2)?.into_iter().nth(1);
            let needs_name = matches!(next, Some((_, KeptVersion { item: KeptItem::File(_), .. })));
            if needs_name && !matches!(path::look(&tx.state, &key.path())?, NameLookup::Free(_)) {
                return Err(BucketRefusal::Conflict(key.text()).into());
            }
            versioning::remove(tx, bucket, key, row, bypasses)?;
            versioning::restore_latest(tx, key)?;
        }
        FoundObject { inode, .. } => {
            let ((id, record), (link, _)) =
                (inode.ok_or(Refusal::NotFound)?, path::existing(&tx.state, &key.path(), None)?);
            retention::check_unlocked(tx, &record, bypasses)?;
            removal::discard(tx, &link, (EntryTarget::File(id), record), RemovalReason::Deleted, Parents::Implicit)?;
            versioning::restore_latest(tx, key)?;
            removal::prune(tx, link.directory)?;
        }
    }
    Ok(marker)
}
