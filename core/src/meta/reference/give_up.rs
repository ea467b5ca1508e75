//! Gives up references whose bytes are lost.
//!
//! A file or version goes to the trash like a deleted one, so it can be restored if a copy returns. A locked version stays where
//! it is. Both get a row in `GIVEN_UP`, so that they raise no alarm and block no drain. Repair still takes care of every chunk that has a copy.

use crate::id::{InodeId, NodeId};
use crate::location::Domains;
use crate::meta::commit::upload;
use crate::meta::inode::reference::{FoundReference, ReferenceRecord};
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::inode::{bucket, retention};
use crate::meta::record::KeptAs;
use crate::meta::replica::group_facts;
use crate::meta::state::PAST_GIVEN_UP;
use crate::meta::state::{GIVEN_UP, PARTS, QuotaAllowance, Transaction};
use crate::meta::table::MetadataError;
use crate::meta::tree::{removal, versioning};
use crate::model::{
    AbortUpload, DeleteFile, EventPlace, GiveUp, GivenUp, ObjectKey, ObjectVersion, ReferenceFate, ReferenceId,
    ReferenceRole,
};
use crate::name::FileName;
use crate::refusal::Refusal;
use crate::repair::GroupFacts;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// [`GiveUp`], with what the leader knows about the storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonReference {
    /// What the administrator has asked for.
    pub request: GiveUp,
    /// The storage nodes that are not dead, or are in maintenance. A chunk that can be read or decoded from them is not lost.
    pub present: BTreeSet<NodeId>,
}

/// Gives up a reference, if the group of the request is one of its own and has a lost chunk.
pub fn give_up(tx: &mut Transaction<'_>, command: &AbandonReference) -> Result<GivenUp, MetadataError> {
    let GiveUp { reference: id, lost } = command.request;
    let reference = existing(tx, id)?;
    if !reference.keeps(&tx.state, lost.0)? {
        return Err(Refusal::NotFound.into());
    }
    let present = |node| command.present.contains(&node).then(Domains::default);
    let lacks_chunk = |group: &GroupFacts| group.chunks.iter().any(|chunk| group.worth(chunk, &present).copies == 0);
    let has_lost = group_facts::group_facts(&tx.state, &[lost])?.iter().any(lacks_chunk);
    let name = reference.name(&tx.state)?;
    let place = EventPlace::new(id.inode().unwrap_or(InodeId::ROOT), name.as_bytes());
    if !has_lost {
        return Ok(GivenUp { place, role: reference.role, fate: ReferenceFate::NotLost });
    }
    tx.usage.allowance = QuotaAllowance::Unlimited;
    let fate = if is_locked(tx, &reference)? { ReferenceFate::Locked } else { remove(tx, &reference, name)? };
    // Mark the version as given up, unless the file lives on under another hard link, where its loss must still be reported.
    if let ReferenceId::Version(_, created) = id
        && (fate == ReferenceFate::Locked || existing(tx, id)?.role != ReferenceRole::File)
    {
        tx.put(GIVEN_UP, created, &());
    }
    Ok(GivenUp { place, role: reference.role, fate })
}

fn existing(tx: &Transaction<'_>, id: ReferenceId) -> Result<FoundReference, MetadataError> {
    Ok(FoundReference::read(&tx.state, &RemovalGrace::read(&tx.state, tx.counters.time)?, id)?
        .ok_or(Refusal::NotFound)?)
}

fn is_locked(tx: &Transaction<'_>, reference: &FoundReference) -> Result<bool, MetadataError> {
    let ReferenceRecord::Current(_, file) = &reference.record else { return Ok(false) };
    match retention::check_unlocked(tx, file, false) {
        Err(MetadataError::Refused(_)) => Ok(true),
        checked => checked.map(|()| false),
    }
}

/// Removes a reference in the usual way of its kind.
fn remove(
    tx: &mut Transaction<'_>,
    reference: &FoundReference,
    name: FileName,
) -> Result<ReferenceFate, MetadataError> {
    match reference.role {
        ReferenceRole::File => {
            // In a bucket with versioning, the key gets a delete marker. So no older content takes its place unnoticed.
            removal::delete(tx, &DeleteFile { path: name.into(), expected: reference.id.inode() })?;
            let deleted = existing(tx, reference.id)?;
            if let ReferenceRole::OlderVersion(version) = deleted.role {
                remove_version(tx, &deleted, version)?;
            }
            Ok(ReferenceFate::Deleted)
        }
        ReferenceRole::OlderVersion(version) => remove_version(tx, reference, version).map(|()| ReferenceFate::Deleted),
        ReferenceRole::Part(upload, number) => {
            tx.delete(PARTS, (upload, number.into()));
            versioning::discard(tx, reference.id.inode().ok_or(Refusal::NotFound)?, None)?;
            Ok(ReferenceFate::Discarded)
        }
        ReferenceRole::Upload => {
            let ReferenceId::Upload(blob) = reference.id else { return Err(Refusal::NotFound.into()) };
            upload::abort(tx, &AbortUpload { blob, nonce: None }).map(|_| ReferenceFate::Discarded)
        }
        ReferenceRole::Snapshot => {
            let (ReferenceRecord::Past(file), Some(version)) = (&reference.record, reference.record.version()) else {
                return Err(Refusal::NotFound.into());
            };
            tx.put(PAST_GIVEN_UP, (file.snapshot.root, version.created), &());
            Ok(ReferenceFate::InSnapshot)
        }
        ReferenceRole::Held(_) | ReferenceRole::Trash | ReferenceRole::Displaced => Ok(ReferenceFate::Expires),
    }
}

fn remove_version(
    tx: &mut Transaction<'_>,
    reference: &FoundReference,
    version: ObjectVersion,
) -> Result<(), MetadataError> {
    // Shortly after an upgrade, the index may lack its key.
    let KeptAs { bucket, key, .. } = reference.kept.as_ref().ok_or(Refusal::Unavailable)?;
    let name = FileName::new(key).map_err(|_| Refusal::NotFound)?;
    let (info, key) = (bucket::existing(&tx.state, *bucket)?, ObjectKey { bucket: *bucket, name, is_directory: false });
    let row = versioning::find(&tx.state, &key, version)?.ok_or(Refusal::NotFound)?;
    versioning::remove(tx, &info, &key, row, false)
}
