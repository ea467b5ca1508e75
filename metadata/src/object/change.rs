//! S3 changes that write no data: creating directories, and setting tags and locks.

use super::version_scope::VersionScope;
use crate::inode::requester::Requester;
use crate::inode::{bucket, facts, inodes, retention};
use crate::record::{InodeBody, InodeRecord};
use crate::state::Transaction;
use crate::table::{MetadataError, StateError};
use crate::tree::object::FoundObject;
use crate::tree::{directory, object, path};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketRefusal, ChangeObject, Governance, LockedVersion, MakeDirectory, ObjectChange, ObjectKey,
    ObjectLock, ObjectVersion, PutDirectory, Right, Rights, S3_ATTRIBUTES, StoredObject,
    TAG_ATTRIBUTE, Versioning,
};
use dfs_core::types::id::InodeId;

/// Returns the caller's rights in the deepest existing directory above a key, within its scope.
pub fn rights_above(tx: &Transaction<'_>, key: &ObjectKey) -> Result<Rights, StateError> {
    let requester = Requester::of(tx)?;
    let rights =
        requester.in_directory(&tx.state, path::last_directory(&tx.state, &key.path())?)?;
    Ok(rights & requester.scope_at(&tx.state, key.bucket, &key.text())?)
}

/// Refuses a change to a version that the caller's `right` on its key does not cover.
pub fn check_write_scope(
    tx: &Transaction<'_>,
    key: &ObjectKey,
    version: &FoundObject,
    right: Right,
) -> Result<(), MetadataError> {
    let requester = Requester::of(tx)?;
    let scope = VersionScope::of(&tx.state, &requester, key.bucket, &key.text(), right)?;
    (rights_above(tx, key)?.has(right) && scope.covers(version)).ok_or(BucketRefusal::Denied.into())
}

/// Creates the directory of a key, or replaces its headers, user metadata and tags.
pub fn put_directory(
    tx: &mut Transaction<'_>,
    request: &PutDirectory,
) -> Result<StoredObject, MetadataError> {
    let PutDirectory { key, condition, extended } = request;
    let bucket = bucket::existing(&tx.state, key.bucket)?;
    key.is_directory.ok_or(Refusal::Malformed)?;
    object::check_write(&tx.state, key, condition)?;

    let make =
        MakeDirectory { path: key.path(), attributes: tx.request.time.into(), is_exclusive: false };
    let id = match directory::make(tx, &make) {
        // An existing directory is accepted, so the name must belong to a file.
        Err(MetadataError::Refused(Refusal::NameExists)) => {
            return Err(Refusal::NameConflict.into());
        }
        result => result?.inode,
    };

    // Replace the S3 attributes, and keep all other extended attributes.
    let mut record = inodes::referred(&tx.state, id)?;
    record.extended.0.retain(|name, _| !name.starts_with(S3_ATTRIBUTES));
    record.extended.0.extend(extended.0.clone());
    write(tx, id, record)?;

    Ok(object::existing(&tx.state, &bucket, key, None)?.stored(&bucket)?)
}

/// Changes an object version's tags or lock. Returns its id if the bucket has versioning.
pub fn change(
    tx: &mut Transaction<'_>,
    request: &ChangeObject,
) -> Result<Option<ObjectVersion>, MetadataError> {
    let ChangeObject { key, version, change } = request;
    let bucket = bucket::existing(&tx.state, key.bucket)?;
    if !matches!(change, ObjectChange::Tags(_)) {
        bucket.locking.ok_or(BucketRefusal::NoLocking)?;
    }

    let target = object::existing(&tx.state, &bucket, key, *version)?;
    if version.is_some() {
        let needs_history =
            matches!(change, ObjectChange::Tags(_)) || tx.state.level < FormatLevel::RELEASE_0_5;
        let right = if needs_history { Right::WriteHistory } else { Right::Lock };
        check_write_scope(tx, key, &target, right)?;
    }
    let reported_version =
        if bucket.versioning == Versioning::Off { None } else { Some(target.version()) };

    // Check a new lock against the bucket's limit.
    match change {
        ObjectChange::Tags(_) => {}
        &ObjectChange::Retention { retention, .. } => {
            retention::check_allowed(tx, &bucket, ObjectLock { retention, legal_hold: None })?;
        }
        &ObjectChange::LegalHold(is_held) => {
            retention::check_allowed(
                tx,
                &bucket,
                ObjectLock { retention: None, legal_hold: Some(is_held) },
            )?;
        }
    }

    // A delete marker has no inode.
    let (id, _) = target.inode.ok_or(BucketRefusal::IsMarker)?;
    let mut record = inodes::referred(&tx.state, id)?;
    let is_manager = rights_above(tx, key)?.has(Right::Manage);
    let old_object = record.version().and_then(|version| version.object.as_deref());
    let old_lock = old_object.map_or_default(|object| object.lock);
    match (change, &mut record.body) {
        (ObjectChange::Tags(tags), _) => {
            record.extended.0.retain(|name, _| !name.starts_with(TAG_ATTRIBUTE));
            for (name, value) in tags.iter() {
                record.extended.0.insert(format!("{TAG_ATTRIBUTE}{name}"), value.clone().into());
            }
        }
        (_, InodeBody::Directory(_)) => return Err(Refusal::NotRegularFile.into()),
        (
            &ObjectChange::Retention { retention, bypasses_governance },
            InodeBody::File(file_version, _),
        ) => {
            let governance = if bypasses_governance && is_manager {
                Governance::Bypass
            } else {
                Governance::Enforce
            };
            retention::set(tx, file_version.object.get_or_insert_default(), retention, governance)?;
        }
        (&ObjectChange::LegalHold(is_held), InodeBody::File(file_version, _)) => {
            let was_held =
                file_version.object.get_or_insert_default().lock.legal_hold.replace(is_held);
            let releases_hold = was_held == Some(true) && !is_held;
            if releases_hold && !is_manager {
                return Err(BucketRefusal::Locked.into());
            }
        }
    }

    if let InodeBody::File(file_version, _) = &record.body
        && let Some(object) = file_version.object.as_ref().filter(|new| new.lock != old_lock)
    {
        let version = LockedVersion { inode: id, created: file_version.created };
        retention::list_change(tx, version, old_lock, object)?;
    }

    write(tx, id, record)?;
    Ok(reported_version)
}

/// Stores an inode with a new ctime. Fails if its extended attributes are too large.
fn write(
    tx: &mut Transaction<'_>,
    id: InodeId,
    mut record: InodeRecord,
) -> Result<(), MetadataError> {
    facts::check_size(&record.extended)?;
    record.touch(tx.request.time);
    Ok(inodes::put(tx, id, &record)?)
}
