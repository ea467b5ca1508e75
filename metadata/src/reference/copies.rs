//! Changes the replica count of references that `SetReplication` cannot reach by name.

use crate::blob::uses;
use crate::inode::past_file::PastFile;
use crate::inode::reference::{FoundReference, ReferenceRecord};
use crate::inode::trash::RemovalGrace;
use crate::inode::{inodes, need, past, retention};
use crate::record::{InodeBody, InodeRecord, OldVersion};
use crate::state::{BLOBS, OLD_VERSIONS, Transaction};
use crate::table::MetadataError;
use crate::tree::{path, replication};
use dfs_core::limit::REPLICATED_GROUPS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ChangedReplication, EventPlace, Governance, Replication, SetReferenceCopies,
};
use dfs_core::placement::quorum::Redundancy;

/// Changes a reference's replica count. Repair then creates or deletes replicas.
///
/// The count of a locked version cannot be lowered.
pub fn set(
    tx: &mut Transaction<'_>,
    request: &SetReferenceCopies,
) -> Result<ChangedReplication, MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let reference =
        FoundReference::read(&tx.state, &grace, request.reference)?.ok_or(Refusal::NotFound)?;
    reference.role.kind().follows_replication().ok_or(Refusal::NotFound)?;

    let name = reference.name(&tx.state)?;
    let before = reference.record.copies();

    // Validate the new count. The default is inherited from the directory that the file is or was
    // in.
    let past_file =
        if let ReferenceRecord::Past(file) = &reference.record { Some(file) } else { None };
    let live_name = match past_file {
        Some(file) => file.former_name(&tx.state)?,
        None => name.clone(),
    };
    let inherited =
        replication::inherited(&tx.state, path::last_directory(&tx.state, &live_name.into())?)?;
    let copies = replication::allowed(&tx.state, request.copies, inherited)?;
    let redundancy = Redundancy::Copies(copies);

    let version = reference.record.version().ok_or(Refusal::NotFound)?.clone();
    let blobs = match past_file {
        Some(file) => replication::blobs_of(&file.view(&tx.state), &version)?,
        None => replication::blobs_of(&tx.state, &version)?,
    };

    // Store the new count in the reference's record.
    let inode = match reference.record {
        ReferenceRecord::Current(inode, file) => {
            if copies < before {
                retention::check_unlocked(tx, &file, Governance::Enforce)?;
            }
            inodes::put(
                tx,
                inode,
                &InodeRecord { body: InodeBody::File(version, redundancy), ..file },
            )?;
            inode
        }
        ReferenceRecord::Old(inode, old) => {
            tx.put(OLD_VERSIONS, (inode, version.created), &OldVersion { redundancy, ..old });
            inode
        }
        ReferenceRecord::Past(PastFile { snapshot, inode, record }) => {
            let new_record = InodeRecord { body: InodeBody::File(version, redundancy), ..record };
            past::rewrite_inode(tx, snapshot, inode, &new_record)?.ok_or(Refusal::NotFound)?;
            inode
        }
        ReferenceRecord::Upload(..) => return Err(Refusal::NotFound.into()),
    };

    // Raise each blob's count, or lower it as far as its other references allow.
    let mut group_budget = REPLICATED_GROUPS_MAX;
    for blob in blobs {
        let record = BLOBS.referred(&tx.state, blob)?;
        if record.copies() < copies {
            uses::set_redundancy(tx, blob, record, redundancy, &mut group_budget)?;
        } else {
            need::lower(tx, blob, &mut group_budget)?;
        }
    }

    let after = Replication { copies, is_directory: false };
    Ok(ChangedReplication { place: EventPlace::new(inode, name.as_bytes()), before, after })
}
