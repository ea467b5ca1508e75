//! Keeps the tables that lead from directories and trees to their delegations, and back.
//!
//! A delegation is indexed at each of its directories, and at all their ancestors. So one lookup
//! finds the delegations in a tree. Former ancestors stay indexed, which costs at most a recall.

use crate::limit::INDEXED_DIRECTORIES_MAX;
use crate::meta::state::{DELEGATED, DELEGATED_TREES, DELEGATION_INDEX, DELEGATIONS, Transaction};
use crate::meta::table::{StateError, StateReader};
use crate::meta::tree::path;
use crate::types::id::{DelegationId, InodeId};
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
        tx.put(DELEGATION_INDEX, (id, root), &());
    }
    Ok(true)
}

/// Moves a directory into a delegation. Returns false if it does not fit.
pub fn delegate(
    tx: &mut Transaction<'_>,
    id: DelegationId,
    directory: InodeId,
) -> Result<bool, StateError> {
    if !add_path(tx, id, directory)? {
        return Ok(false);
    }
    take_out(tx, directory)?;

    let mut record = DELEGATIONS.referred(&tx.state, id)?;
    record.directories += 1;
    tx.put(DELEGATIONS, id, &record);
    tx.put(DELEGATED, directory, &id);
    Ok(true)
}

/// Takes a directory out of its delegation, if it has one.
pub fn take_out(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    let Some(id) = DELEGATED.get(&tx.state, directory)? else { return Ok(()) };

    let mut record = DELEGATIONS.referred(&tx.state, id)?;
    record.directories -= 1;
    tx.put(DELEGATIONS, id, &record);
    tx.delete(DELEGATED, directory);
    Ok(())
}

/// Deletes all rows about a directory that was removed.
pub fn remove_directory(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    take_out(tx, directory)?;

    for id in in_tree(&tx.state, directory)? {
        let mut record = DELEGATIONS.referred(&tx.state, id)?;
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
        if DELEGATED.get(&tx.state, directory)? == Some(id) {
            tx.delete(DELEGATED, directory);
        }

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
