//! Changes the number of copies of a reference that has no name by which `SetReplication` could find it.

use crate::limit::REPLICATED_GROUPS_MAX;
use crate::meta::blob::uses;
use crate::meta::inode::past_file::PastFile;
use crate::meta::inode::reference::{FoundReference, ReferenceRecord};
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::inode::{inodes, need, past, retention};
use crate::meta::record::{InodeBody, InodeRecord, OldVersion};
use crate::meta::state::{BLOBS, OLD_VERSIONS, Transaction};
use crate::meta::table::MetadataError;
use crate::meta::tree::{path, replication};
use crate::model::{ChangedReplication, EventPlace, ReferenceKind, Replication, SetReferenceCopies};
use crate::quorum::Redundancy;
use crate::refusal::Refusal;

/// Changes the number of copies of a reference. Repair then makes or deletes copies. A locked version never gets fewer.
pub fn set(tx: &mut Transaction<'_>, request: &SetReferenceCopies) -> Result<ChangedReplication, MetadataError> {
    let found = FoundReference::read(&tx.state, &RemovalGrace::read(&tx.state, tx.counters.time)?, request.reference)?;
    let reference = found.filter(|reference| reference.role.kind().follows_replication()).ok_or(Refusal::NotFound)?;
    if reference.role.kind() == ReferenceKind::OlderVersion && reference.kept.is_none() {
        // The version is not indexed yet after an upgrade, so its key is unknown. A retry succeeds soon.
        return Err(Refusal::Unavailable.into());
    }
    let (name, before) = (reference.name(&tx.state)?, reference.record.copies());
    let past = if let ReferenceRecord::Past(file) = &reference.record { Some(file) } else { None };
    let former = past.map_or(Ok(name.clone()), |file| file.former_name(&tx.state))?;
    let inherited = replication::inherited(&tx.state, path::last_directory(&tx.state, &former.into())?)?;
    let copies = replication::allowed(&tx.state, request.copies, inherited)?;
    let (redundancy, version) =
        (Redundancy::Copies(copies), reference.record.version().ok_or(Refusal::NotFound)?.clone());
    let blobs = match past {
        Some(file) => replication::blobs_of(&file.view(&tx.state), &version)?,
        None => replication::blobs_of(&tx.state, &version)?,
    };
    let inode = match reference.record {
        ReferenceRecord::Current(inode, file) => {
            if copies < before {
                retention::check_unlocked(tx, &file, false)?;
            }
            inodes::put(tx, inode, &InodeRecord { body: InodeBody::File(version, redundancy), ..file })?;
            inode
        }
        ReferenceRecord::Old(inode, old) => {
            tx.put(OLD_VERSIONS, (inode, version.created), &OldVersion { redundancy, ..old });
            inode
        }
        ReferenceRecord::Past(PastFile { snapshot, inode, record }) => {
            let changed = InodeRecord { body: InodeBody::File(version, redundancy), ..record };
            past::rewrite_inode(tx, snapshot, inode, &changed)?.then_some(inode).ok_or(Refusal::NotFound)?
        }
        ReferenceRecord::Upload(..) => return Err(Refusal::NotFound.into()),
    };
    let mut room = REPLICATED_GROUPS_MAX;
    for blob in blobs {
        let record = BLOBS.referred(&tx.state, blob)?;
        if record.copies() < copies {
            uses::set_redundancy(tx, (blob, record), redundancy, &mut room)?;
        } else {
            need::lower(tx, blob, &mut room)?;
        }
    }
    let after = Replication { copies, is_directory: false };
    Ok(ChangedReplication { place: EventPlace::new(inode, name.as_bytes()), before, after })
}
