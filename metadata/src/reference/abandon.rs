//! Abandons references whose bytes are lost.
//!
//! A file or version moves to the trash as if it were deleted, so it can be restored if a replica
//! returns. A locked version stays in place. Both get a row in `ABANDONED_VERSIONS`, so that they raise no
//! alarm and block no drain. Repair still maintains every chunk that has a replica.

use crate::commit::upload;
use crate::inode::reference::{FoundReference, ReferenceRecord};
use crate::inode::trash::RemovalGrace;
use crate::inode::{bucket, retention};
use crate::record::KeptAs;
use crate::repair::GroupFacts;
use crate::replica::group_facts;
use crate::state::{ABANDONED_VERSIONS, PARTS, PAST_ABANDONED, QuotaAllowance, Transaction};
use crate::table::MetadataError;
use crate::tree::{removal, versioning};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    Abandon, AbandonedReference, AbortUpload, DeleteFile, EventPlace, Governance, ObjectKey,
    ObjectVersion, ReferenceFate, ReferenceId, ReferenceRole,
};
use dfs_core::placement::location::Domains;
use dfs_core::types::id::{InodeId, NodeId};
use dfs_core::types::name::FileName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A [`Abandon`] request, together with the leader's view of the storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonReference {
    /// The administrator's request.
    pub request: Abandon,
    /// The storage nodes that are not dead, or are in maintenance. A chunk that can be read or
    /// decoded from them is not lost.
    pub present: BTreeSet<NodeId>,
}

/// Abandons a file or other reference whose data is lost, so that it no longer raises the alarm.
///
/// The request names a chunk group of the reference. If every chunk of that group is still
/// readable, nothing changes. Otherwise the reference is removed, unless an object lock protects
/// it.
pub fn abandon(
    tx: &mut Transaction<'_>,
    command: &AbandonReference,
) -> Result<AbandonedReference, MetadataError> {
    let Abandon { reference: id, lost: lost_group } = command.request;
    let reference = existing(tx, id)?;
    reference.keeps(&tx.state, lost_group.0)?.ok_or(Refusal::NotFound)?;

    // A chunk is lost if the present nodes can neither read it nor decode it from parity.
    let domains_if_present = |node| command.present.contains(&node).then(Domains::default);
    let lacks_chunk = |group: &GroupFacts| {
        group.chunks.iter().any(|chunk| group.worth(chunk, &domains_if_present).copies == 0)
    };
    let has_lost_chunk =
        group_facts::group_facts(&tx.state, &[lost_group])?.iter().any(lacks_chunk);

    let name = reference.name(&tx.state)?;
    let place = EventPlace::new(id.inode().unwrap_or(InodeId::ROOT), name.as_bytes());
    if !has_lost_chunk {
        return Ok(AbandonedReference {
            place,
            role: reference.role,
            fate: ReferenceFate::NotLost,
        });
    }

    tx.usage.allowance = QuotaAllowance::Unlimited;
    let fate = if is_locked(tx, &reference)? {
        ReferenceFate::Locked
    } else {
        remove(tx, &reference, name)?
    };

    // Mark the version as abandoned, unless the file still has another hard link, where its loss
    // must still be reported.
    if let ReferenceId::Version(_, created) = id
        && (fate == ReferenceFate::Locked || existing(tx, id)?.role != ReferenceRole::File)
    {
        tx.put(ABANDONED_VERSIONS, created, &());
    }
    Ok(AbandonedReference { place, role: reference.role, fate })
}

/// Reads a reference, or fails with [`Refusal::NotFound`].
fn existing(tx: &Transaction<'_>, id: ReferenceId) -> Result<FoundReference, MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    Ok(FoundReference::read(&tx.state, &grace, id)?.ok_or(Refusal::NotFound)?)
}

/// Returns true if a retention or a legal hold protects the reference.
fn is_locked(tx: &Transaction<'_>, reference: &FoundReference) -> Result<bool, MetadataError> {
    let ReferenceRecord::Current(_, file) = &reference.record else { return Ok(false) };
    match retention::check_unlocked(tx, file, Governance::Enforce) {
        Ok(()) => Ok(false),
        Err(MetadataError::Refused(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Deletes, discards or aborts a reference, depending on its role.
fn remove(
    tx: &mut Transaction<'_>,
    reference: &FoundReference,
    name: FileName,
) -> Result<ReferenceFate, MetadataError> {
    match reference.role {
        ReferenceRole::File => {
            // In a versioned bucket this adds a delete marker, so that an older version does not
            // silently become current.
            removal::delete(tx, &DeleteFile { path: name.into(), expected: reference.id.inode() })?;
            // There, the lost file survives as an older version, which must be removed too.
            let deleted_file = existing(tx, reference.id)?;
            if let ReferenceRole::OlderVersion(version) = deleted_file.role {
                remove_version(tx, &deleted_file, version)?;
            }
            Ok(ReferenceFate::Deleted)
        }
        ReferenceRole::OlderVersion(version) => {
            remove_version(tx, reference, version).map(|()| ReferenceFate::Deleted)
        }
        ReferenceRole::Part(upload, number) => {
            tx.delete(PARTS, (upload, number.into()));
            versioning::discard(tx, reference.id.inode().ok_or(Refusal::NotFound)?, None)?;
            Ok(ReferenceFate::Discarded)
        }
        ReferenceRole::Upload => {
            let ReferenceId::Upload(blob) = reference.id else {
                return Err(Refusal::NotFound.into());
            };
            upload::abort(tx, &AbortUpload { blob, nonce: None }).map(|_| ReferenceFate::Discarded)
        }
        ReferenceRole::Snapshot => {
            let (ReferenceRecord::Past(file), Some(version)) =
                (&reference.record, reference.record.version())
            else {
                return Err(Refusal::NotFound.into());
            };
            // A snapshot cannot change, so only record that the version is abandoned.
            tx.put(PAST_ABANDONED, (file.snapshot.root, version.created), &());
            Ok(ReferenceFate::InSnapshot)
        }
        ReferenceRole::Held(_) | ReferenceRole::Trash | ReferenceRole::Displaced => {
            Ok(ReferenceFate::Expires)
        }
    }
}

/// Removes an older version of an object from its bucket.
fn remove_version(
    tx: &mut Transaction<'_>,
    reference: &FoundReference,
    version: ObjectVersion,
) -> Result<(), MetadataError> {
    let KeptAs { bucket, key, .. } = reference.kept.as_ref().ok_or(Refusal::NotFound)?;
    let name = FileName::new(key).map_err(|_| Refusal::NotFound)?;
    let bucket_info = bucket::existing(&tx.state, *bucket)?;
    let key = ObjectKey { bucket: *bucket, name, is_directory: false };

    let row = versioning::find(&tx.state, &key, version)?.ok_or(Refusal::NotFound)?;
    versioning::remove(tx, &bucket_info, &key, row, Governance::Enforce)
}
