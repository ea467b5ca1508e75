//! Reads and changes the replication factor of files and directories.
//!
//! A blob that several files share gets the highest factor among them.

use super::path;
use crate::blob::uses;
use crate::cluster::query;
use crate::inode::reference::ReferenceRecord;
use crate::inode::requester::Requester;
use crate::inode::{description, inodes, need, retention};
use crate::record::{InodeBody, InodeRecord, VersionLayout, VersionRecord};
use crate::state::{BLOBS, SHARES, Transaction};
use crate::table::{MetadataError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{REPLICATED_GROUPS_MAX, REPLICATION_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ChangedReplication, EventPlace, FileTarget, Governance, Replication, Right, SetReplication,
};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobNumber, InodeId};

/// Returns the replication factor for new files in a directory.
///
/// The nearest directory that sets a factor decides. Without one, the cluster's default applies.
pub fn inherited(view: &dyn StateReader, directory: InodeId) -> Result<u8, MetadataError> {
    match path::find_above(view, directory, |_, state| state.redundancy)? {
        Some(redundancy) => Ok(redundancy.copies()),
        None => {
            let (_, settings) = query::cluster(view)?.ok_or(Refusal::Unavailable)?;
            Ok(settings.replication)
        }
    }
}

/// Validates a requested replication factor, or returns `default` if there is none.
pub fn allowed(
    view: &dyn StateReader,
    factor: Option<u8>,
    default: u8,
) -> Result<u8, MetadataError> {
    // Always allow the default, even if too few storage nodes have registered for it.
    let Some(factor) = factor.filter(|factor| *factor != default) else { return Ok(default) };

    let nodes = query::counters(view)?.storage_nodes;
    match factor {
        0 => Err(Refusal::Malformed.into()),
        _ if factor <= REPLICATION_MAX && u64::from(factor) <= nodes => Ok(factor),
        _ => Err(Refusal::TooManyCopies {
            asked: factor,
            nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
        }
        .into()),
    }
}

/// Returns the replication factor of a file, or of new files below a directory.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file or directory. Also fails if the state cannot be
/// read.
pub fn show_replication(
    view: &dyn StateReader,
    target: &FileTarget,
) -> Result<Replication, MetadataError> {
    let (id, _, record) = path::resolve(view, None, target)?;
    of_inode(view, id, &record)
}

/// Returns a file's replication factor, or the one that new files in a directory inherit.
pub fn of_inode(
    view: &dyn StateReader,
    id: InodeId,
    record: &InodeRecord,
) -> Result<Replication, MetadataError> {
    Ok(match record.body {
        InodeBody::File(_, redundancy) => {
            Replication { copies: redundancy.copies(), is_directory: false }
        }
        InodeBody::Directory(_) => Replication { copies: inherited(view, id)?, is_directory: true },
    })
}

/// Changes the replication factor of a file or directory.
///
/// Repair creates or deletes the replicas later.
pub fn set(
    tx: &mut Transaction<'_>,
    request: &SetReplication,
) -> Result<ChangedReplication, MetadataError> {
    let (id, _, mut record) = path::resolve(&tx.state, Some(tx.counters.time), &request.target)?;
    let directory = path::nearest_directory(&tx.state, &request.target, id, &record)?;
    let before = of_inode(&tx.state, id, &record)?.copies;
    let new_redundancy =
        Redundancy::Copies(allowed(&tx.state, request.copies, inherited(&tx.state, directory)?)?);

    // An object lock forbids lowering the factor.
    if new_redundancy.copies() < before {
        // `false` means that a retention in governance mode is not bypassed.
        retention::check_unlocked(tx, &record, Governance::Enforce)?;
    }

    match &mut record.body {
        InodeBody::File(_, redundancy) => *redundancy = new_redundancy,
        InodeBody::Directory(state) => {
            state.redundancy = request.copies.map(Redundancy::Copies);
            // A directory with its own setting must stay when it becomes empty.
            state.is_kept |= request.copies.is_some();
        }
    }
    record.touch(tx.request.time);
    inodes::put(tx, id, &record)?;

    if let Some(version) = record.version() {
        let mut group_budget = REPLICATED_GROUPS_MAX;
        for blob in blobs_of(&tx.state, version)? {
            adjust_blob(tx, blob, id, new_redundancy, &mut group_budget)?;
        }
    }

    let place = EventPlace::new(id, &description::path_bytes_of(&tx.state, id, &record)?);
    Ok(ChangedReplication { place, before, after: of_inode(&tx.state, id, &record)? })
}

/// Returns the blobs that a version uses. Fails if they are too many for one log entry.
pub fn blobs_of(
    view: &dyn StateReader,
    version: &VersionRecord,
) -> Result<Vec<BlobNumber>, MetadataError> {
    if let VersionLayout::Whole(blob) = version.layout {
        return Ok(vec![blob]);
    }

    // `SHARES` has one row per blob. Read one more than the limit, to detect an excess.
    let shares =
        SHARES.range((version.created, BlobNumber(0))..=(version.created, BlobNumber(u64::MAX)));
    let shares = shares.keys(view, REPLICATED_GROUPS_MAX as usize + 1)?;
    if shares.len() as u64 > REPLICATED_GROUPS_MAX {
        return Err(Refusal::TooLarge.into());
    }

    Ok(shares.into_iter().map(|(_, blob)| blob).collect())
}

/// Gives a blob the redundancy that `file` requests, or more if another file needs it.
///
/// `group_budget` is the number of groups that the log entry may still change.
fn adjust_blob(
    tx: &mut Transaction<'_>,
    blob: BlobNumber,
    file: InodeId,
    redundancy: Redundancy,
    group_budget: &mut u64,
) -> Result<(), MetadataError> {
    let record = BLOBS.referred(&tx.state, blob)?;

    // Ignore this file's old versions. Otherwise the factor could not fall until they expire.
    // Those that were replaced where the caller has no `manage` still count.
    let is_other = |reference: &ReferenceRecord| match reference {
        ReferenceRecord::Old(inode, old) if *inode == file => Ok(tx.state.level
            >= FormatLevel::RELEASE_0_5
            && !Requester::of(tx)?.on_old_version(&tx.state, old)?.has(Right::Manage)),
        ReferenceRecord::Current(inode, _) => Ok(*inode != file),
        _ => Ok(true),
    };
    let copies_for_others = need::highest_replication(&tx.state, blob, &record, u8::MAX, is_other)?;
    let copies = redundancy.copies().max(copies_for_others);

    if copies == record.copies() {
        Ok(())
    } else {
        uses::set_redundancy(tx, blob, record, Redundancy::Copies(copies), group_budget)
    }
}
