//! Deletes objects and versions.
//!
//! Each key is checked before it is changed, so one refused key does not affect the others in a
//! request.

use super::change::{check_write_scope, rights_above};
use crate::inode::requester::Requester;
use crate::inode::{bucket, inodes, mark, quota, retention};
use crate::record::{Amount, EntryTarget, KeptItem, KeptVersion};
use crate::state::{QuotaAllowance, Transaction};
use crate::table::MetadataError;
use crate::tree::object::FoundObject;
use crate::tree::path::NameLookup;
use crate::tree::{directory, object, path, removal, versioning};
use dfs_core::limit::DELETED_FILES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketInfo, BucketRefusal, DeleteFile, DeleteObject, DeleteObjects, DeletionResult, Governance,
    ObjectCondition, ObjectKey, ObjectVersion, Parents, RemovalReason, RemoveDirectory, Right,
    Versioning,
};

/// Deletes the listed objects that the caller may write, and returns one result per object.
pub fn delete_listed(
    tx: &mut Transaction<'_>,
    request: &DeleteObjects,
) -> Result<Vec<DeletionResult>, MetadataError> {
    if request.objects.len() > DELETED_FILES_MAX {
        return Err(Refusal::Malformed.into());
    }

    let mut results = Vec::with_capacity(request.objects.len());
    for deletion in &request.objects {
        let bucket = bucket::existing(&tx.state, deletion.key.bucket)?;
        match delete_checked(tx, &bucket, deletion, request.bypasses_governance) {
            Ok(marker) => results.push(Ok(marker)),
            Err(MetadataError::Refused(Refusal::Bucket(refusal))) => results.push(Err(refusal)),
            Err(error) => return Err(error),
        }
    }
    Ok(results)
}

/// Deletes one object or version after checking the caller's rights and the precondition.
///
/// Returns the id of the delete marker that was created or removed, if any.
fn delete_checked(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    deletion @ DeleteObject { key, version, condition }: &DeleteObject,
    bypasses_governance: bool,
) -> Result<Option<ObjectVersion>, MetadataError> {
    let rights = rights_above(tx, key)?;
    let target = object::find(&tx.state, bucket, key, *version)?;

    // A directory's grants and quota are deleted with it, so deleting one that has such settings
    // needs the `manage` right.
    let is_marked = target
        .as_ref()
        .and_then(|target| target.inode.as_ref())
        .is_some_and(|(_, record)| record.is_marked());
    let missing_rights = Requester::of(tx)?.needed_to_delete(deletion).without(rights);
    if !missing_rights.is_empty() || (is_marked && !rights.has(Right::Manage)) {
        return Err(BucketRefusal::Denied.into());
    }
    if let (Some(target), Some(_)) = (&target, version) {
        check_write_scope(tx, key, target, Right::WriteHistory)?;
    }
    if let Some(target) = &target {
        target.check(condition)?;
    }

    // A deletion must succeed even above the quota.
    tx.usage.allowance = QuotaAllowance::Unlimited;
    match target {
        // As in S3, deleting a missing directory or version succeeds.
        None if key.is_directory || version.is_some() => Ok(None),
        Some(_) if key.is_directory => {
            directory::remove(
                tx,
                &RemoveDirectory { path: key.path(), when_empty: true, expected: None },
            )?;
            Ok(None)
        }
        Some(target) if version.is_some() => {
            let may_bypass = bypasses_governance && rights.has(Right::Manage);
            let governance = if may_bypass { Governance::Bypass } else { Governance::Enforce };
            delete_version(tx, bucket, key, target, governance)
        }
        target => {
            // No version was named. Only older versions and delete markers have a `row`.
            let has_current = target.is_some_and(|target| target.row.is_none());

            // Free a name that an unfinished file has taken. Its writer may have died.
            if *condition == ObjectCondition::default() && object::is_withheld(&tx.state, key)? {
                removal::delete(tx, &DeleteFile { path: key.path(), expected: None })?;
            }

            let current = if has_current { CurrentFile::Exists } else { CurrentFile::Missing };
            delete_latest(tx, bucket, key, current)
        }
    }
}

/// Whether an object key has a current file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CurrentFile {
    /// The key has a current file.
    Exists,
    /// The key has only older versions and delete markers, or nothing.
    Missing,
}

/// Deletes a key without naming a version.
///
/// Returns the new delete marker if the bucket has versioning.
pub fn delete_latest(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    current: CurrentFile,
) -> Result<Option<ObjectVersion>, MetadataError> {
    if current == CurrentFile::Exists {
        removal::delete(tx, &DeleteFile { path: key.path(), expected: None })?;
    }

    if bucket.versioning == Versioning::Off {
        return Ok(None);
    }

    // Deleting a current file has already added the marker. Otherwise add it here.
    if current == CurrentFile::Missing {
        // Check the quota, because a client could otherwise add any number of markers for missing
        // objects. A marker that replaces a file is never refused.
        let marked = mark::above(&tx.state, path::last_directory(&tx.state, &key.path())?)?;
        quota::settle(tx)?;
        match quota::check_space(&tx.state, &marked, Amount::file(0), Amount::default()) {
            Err(MetadataError::Refused(_)) => return Err(BucketRefusal::NoSpace.into()),
            result => result?,
        }
        versioning::add_marker(tx, bucket, key, marked)?;
    }

    Ok(object::find(&tx.state, bucket, key, None)?.map(|marker| marker.version()))
}

/// Removes one version or delete marker. The next older version may become current.
///
/// Returns the removed version's id if it was a delete marker.
pub fn delete_version(
    tx: &mut Transaction<'_>,
    bucket: &BucketInfo,
    key: &ObjectKey,
    target: FoundObject,
    governance: Governance,
) -> Result<Option<ObjectVersion>, MetadataError> {
    let marker = if target.inode.is_none() { Some(target.version()) } else { None };

    match target {
        // Removing an older version leaves the current one unchanged.
        FoundObject { row: Some(row), is_latest: false, .. } => {
            versioning::remove(tx, bucket, key, row, governance)?
        }
        FoundObject { row: Some(row), .. } => {
            // The target is the latest of the key's rows, so the second row becomes current. If
            // that is a file, it needs its name back.
            let older_version = versioning::latest(&tx.state, key, 2)?.into_iter().nth(1);
            let needs_name =
                matches!(older_version, Some((_, KeptVersion { item: KeptItem::File(_), .. })));
            if needs_name && !matches!(path::look(&tx.state, &key.path())?, NameLookup::Free(_)) {
                return Err(BucketRefusal::Conflict(key.text()).into());
            }

            versioning::remove(tx, bucket, key, row, governance)?;
            versioning::restore_latest(tx, key)?;
        }
        FoundObject { inode, .. } => {
            // Only older versions and delete markers have a row, so this is the current file in the
            // tree.
            let (id, _) = inode.ok_or(Refusal::NotFound)?;
            let record = inodes::referred(&tx.state, id)?;
            let (link, _) = path::existing(&tx.state, &key.path(), None)?;
            retention::check_unlocked(tx, &record, governance)?;

            removal::discard(
                tx,
                &link,
                EntryTarget::File(id),
                record,
                RemovalReason::Deleted,
                Parents::Implicit,
            )?;
            versioning::restore_latest(tx, key)?;
            removal::prune(tx, link.directory)?;
        }
    }

    Ok(marker)
}
