//! Keeps the tables that lead from directories and trees to their delegations, and back.
//!
//! A delegation is indexed at each of its directories, and at all their ancestors. So one lookup
//! finds the delegations in a tree. Former ancestors stay indexed, which costs at most a recall.

use crate::state::{
    DELEGATED, DELEGATED_TREES, DELEGATION_INDEX, DELEGATIONS, REVOKED_DIRECTORIES, Transaction,
};
use crate::table::{StateError, StateReader};
use crate::tree::path;
use dfs_core::limit::INDEXED_DIRECTORIES_MAX;
use dfs_core::types::id::{DelegationId, InodeId};
use std::collections::BTreeSet;

/// Returns the delegations that may have directories at or below `root`.
pub fn in_tree(
    view: &dyn StateReader,
    root: InodeId,
) -> Result<BTreeSet<DelegationId>, StateError> {
    Ok(DELEGATED_TREES.get(view, root)?.unwrap_or_default().0)
}

/// Returns the directories at which a delegation is indexed.
pub fn directories_of(
    view: &dyn StateReader,
    id: DelegationId,
) -> Result<Vec<InodeId>, StateError> {
    let rows = DELEGATION_INDEX.range((id, InodeId(0))..=(id, InodeId(u64::MAX)));
    Ok(rows.keys(view, usize::MAX)?.into_iter().map(|(_, directory)| directory).collect())
}

/// Returns true if a delegation, which may be revoked, has a directory.
pub fn covers(
    view: &dyn StateReader,
    id: DelegationId,
    directory: InodeId,
) -> Result<bool, StateError> {
    Ok(DELEGATED.get(view, directory)? == Some(id)
        || REVOKED_DIRECTORIES.contains(view, (directory, id))?)
}

/// Indexes a delegation at a directory and its ancestors. Returns false if they do not fit.
pub fn add_path(
    tx: &mut Transaction<'_>,
    id: DelegationId,
    directory: InodeId,
) -> Result<bool, StateError> {
    let mut new_roots = Vec::new();
    for root in path::ancestors_of(&tx.state, directory)?.into_iter().chain([directory]) {
        if !DELEGATION_INDEX.contains(&tx.state, (id, root))? {
            new_roots.push(root);
        }
    }

    let mut record = DELEGATIONS.referred(&tx.state, id)?;
    record.indexed_directories += new_roots.len() as u32;
    if record.indexed_directories > INDEXED_DIRECTORIES_MAX {
        return Ok(false);
    }
    tx.put(DELEGATIONS, id, &record);

    for root in new_roots {
        let mut delegations = DELEGATED_TREES.get(&tx.state, root)?.unwrap_or_default();
        delegations.0.insert(id);
        tx.put(DELEGATED_TREES, root, &delegations);
        tx.put(DELEGATION_INDEX, (id, root), &false);
    }
    Ok(true)
}

/// Adds a directory without a delegation to one. Returns false if it does not fit.
pub fn delegate(
    tx: &mut Transaction<'_>,
    id: DelegationId,
    directory: InodeId,
) -> Result<bool, StateError> {
    if !add_path(tx, id, directory)? {
        return Ok(false);
    }

    let mut record = DELEGATIONS.referred(&tx.state, id)?;
    if record.is_revoked {
        tx.put(REVOKED_DIRECTORIES, (directory, id), &());
    } else {
        record.directories += 1;
        tx.put(DELEGATIONS, id, &record);
        tx.put(DELEGATED, directory, &id);
    }
    Ok(true)
}

/// Frees the directories of a delegation for other clients, and remembers them as revoked.
pub fn revoke(tx: &mut Transaction<'_>, id: DelegationId) -> Result<(), StateError> {
    for directory in directories_of(&tx.state, id)? {
        if take_out(tx, id, directory)? {
            tx.put(REVOKED_DIRECTORIES, (directory, id), &());
        }
    }
    Ok(())
}

/// Deletes all rows about a directory that was removed.
pub fn remove_directory(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    for id in in_tree(&tx.state, directory)? {
        let mut record = DELEGATIONS.referred(&tx.state, id)?;
        record.directories -= u32::from(take_out(tx, id, directory)?);
        record.indexed_directories -= 1;
        tx.put(DELEGATIONS, id, &record);
        tx.delete(DELEGATION_INDEX, (id, directory));
        tx.delete(DELEGATED_TREES, directory);
    }
    Ok(())
}

/// Deletes all rows that lead to a delegation from directories.
pub fn remove_delegation(tx: &mut Transaction<'_>, id: DelegationId) -> Result<(), StateError> {
    for directory in directories_of(&tx.state, id)? {
        tx.delete(DELEGATION_INDEX, (id, directory));
        take_out(tx, id, directory)?;

        let mut delegations = DELEGATED_TREES.referred(&tx.state, directory)?;
        delegations.0.remove(&id);
        if delegations.0.is_empty() {
            tx.delete(DELEGATED_TREES, directory);
        } else {
            tx.put(DELEGATED_TREES, directory, &delegations);
        }
    }
    Ok(())
}

/// Takes a directory out of a delegation. Returns true if the delegation was in force there.
fn take_out(
    tx: &mut Transaction<'_>,
    id: DelegationId,
    directory: InodeId,
) -> Result<bool, StateError> {
    let is_in_force = DELEGATED.get(&tx.state, directory)? == Some(id);
    if is_in_force {
        tx.delete(DELEGATED, directory);
    } else if REVOKED_DIRECTORIES.contains(&tx.state, (directory, id))? {
        tx.delete(REVOKED_DIRECTORIES, (directory, id));
    }
    Ok(is_in_force)
}
