//! Finds and lists delegations. Nothing here scans a table.

use super::index;
use crate::access::Access;
use crate::cluster::query::counters;
use crate::inode::{description, inodes};
use crate::record::DelegationRecord;
use crate::state::{DELEGATED, DELEGATIONS, JOURNALLED};
use crate::table::{MetadataError, StateError, StateOverlay, StateReader};
use dfs_core::limit::DELEGATIONS_PAGE_MAX;
use dfs_core::model::{EventPlace, FileTarget};
use dfs_core::types::id::{DelegationId, InodeId};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{DelegationInfo, ListDelegations};
use std::collections::BTreeMap;

/// Returns true if any delegation is in force.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn has_delegations(view: &dyn StateReader) -> Result<bool, StateError> {
    let counts = counters(view)?.delegations;
    Ok(counts.total > counts.revoked)
}

/// Returns all delegations, including the revoked ones.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn delegations(
    view: &dyn StateReader,
) -> Result<BTreeMap<DelegationId, DelegationRecord>, StateError> {
    let ids = index::in_tree(view, InodeId::ROOT)?;
    ids.into_iter().map(|id| Ok((id, DELEGATIONS.referred(view, id)?))).collect()
}

/// Returns the delegations that `state` has changed. A removed one has no record.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn changed_delegations(
    state: &StateOverlay<'_>,
) -> Result<BTreeMap<DelegationId, Option<DelegationRecord>>, StateError> {
    let ids = DELEGATIONS.changed_keys(state)?;
    ids.into_iter().map(|id| Ok((id, DELEGATIONS.get(state, id)?))).collect()
}

/// Returns the delegation that is in force in a directory.
pub fn of_directory(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<(DelegationId, DelegationRecord)>, StateError> {
    let Some(id) = DELEGATED.get(view, directory)? else { return Ok(None) };
    Ok(Some((id, DELEGATIONS.referred(view, id)?)))
}

/// Returns the delegation of a file that has an open journal.
pub fn of_file(
    view: &dyn StateReader,
    file: InodeId,
) -> Result<Option<(DelegationId, DelegationRecord)>, StateError> {
    let Some(id) = JOURNALLED.get(view, file)? else { return Ok(None) };
    Ok(Some((id, DELEGATIONS.referred(view, id)?)))
}

/// Returns true if another mount has the journal of a file directly in a directory.
pub fn has_foreign_journal(
    view: &dyn StateReader,
    directory: InodeId,
    is_own: impl Fn(&DelegationRecord) -> bool,
) -> Result<bool, StateError> {
    Ok(in_tree(view, directory)?.iter().any(|(_, record)| {
        record.journal.is_some() && record.first_directory == directory && !is_own(record)
    }))
}

/// Returns the delegations that may be in force at or below a directory.
pub fn in_tree(
    view: &dyn StateReader,
    root: InodeId,
) -> Result<Vec<(DelegationId, DelegationRecord)>, StateError> {
    let mut delegations = Vec::new();
    for id in index::in_tree(view, root)? {
        let record = DELEGATIONS.referred(view, id)?;
        if !record.is_revoked {
            delegations.push((id, record));
        }
    }
    Ok(delegations)
}

/// Returns the directory with which a delegation began, named by its number if it is gone.
pub fn place_of(
    view: &dyn StateReader,
    record: &DelegationRecord,
) -> Result<EventPlace, StateError> {
    place(view, record.first_directory)
}

/// Returns a file or directory for an event, named by its number if it is gone.
pub fn place(view: &dyn StateReader, id: InodeId) -> Result<EventPlace, StateError> {
    Ok(match inodes::get(view, id)? {
        Some(inode) => EventPlace::new(id, &description::path_bytes_of(view, id, &inode)?),
        None => EventPlace::new(id, FileName::of_nameless(id).as_bytes()),
    })
}

/// Returns one page of the caller's delegations, or of all of them for an observer.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_delegations(
    access: &Access<'_>,
    request: &ListDelegations,
) -> Result<Vec<DelegationInfo>, MetadataError> {
    let is_observer = access.require_observer().is_ok();
    let records = delegations(access.view)?.into_iter().filter(|(id, record)| {
        Some(*id) > request.after
            && record.journal.is_none()
            && (is_observer || access.owns(&record.user))
    });

    let mut page = Vec::new();
    for (id, record) in records.take(DELEGATIONS_PAGE_MAX) {
        let mut place = place_of(access.view, &record)?;
        if !access.permit(&FileTarget::Inode(place.inode))?.shows_name {
            place.name = None;
        }

        let DelegationRecord { user, mount, mode, directories, is_revoked, .. } = record;
        page.push(DelegationInfo { id, user, mount, mode, place, directories, is_revoked });
    }
    Ok(page)
}
