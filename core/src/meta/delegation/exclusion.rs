//! Keeps other clients' changes out of delegated directories, and deferred changes inside them.
//!
//! The checks run around every command, so that no command can forget them.

use super::write_set::WriteSet;
use super::{index, lifetime, query};
use crate::meta::state::{DELEGATED, Transaction};
use crate::meta::table::MetadataError;
use crate::model::refusal::Refusal;
use crate::model::{DelegationConflict, DelegationFence};

/// Runs before a command: checks that its sender still has the delegation that it relies on.
///
/// Also keeps the ctime of a deferred change from predating the delegation.
pub fn check_fence(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let Some(fence) = tx.request.fence else { return Ok(()) };
    let (own_id, record) = lifetime::of_sender(tx)?.ok_or(Refusal::DelegationLost)?;

    match fence {
        DelegationFence::Covers(id) if id == own_id => {
            tx.request.time = tx.request.time.max(record.granted_at);
            Ok(())
        }
        DelegationFence::Holds(id) if id == own_id && !record.is_revoked => Ok(()),
        _ => Err(Refusal::DelegationLost.into()),
    }
}

/// Runs after a command: checks its writes, and updates the delegations that they affect.
///
/// # Errors
/// [`Refusal::DelegationLost`] for a deferred change, and [`Refusal::Delegated`] for any other.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    if tx.counters.delegations.total == 0 {
        return Ok(());
    }
    let writes = WriteSet::of(&tx.state)?;
    check_covered(tx, &writes)?;

    let own_id = lifetime::of_sender(tx)?.map(|(id, _)| id);
    let mut conflicts = Vec::new();
    for &directory in &writes.directories {
        let Some(delegation) = tx.get(DELEGATED, directory)?.filter(|id| Some(*id) != own_id)
        else {
            continue;
        };

        if query::of_directory(&tx.state, directory)?.is_some() {
            conflicts.push(DelegationConflict { delegation, directory, is_tree: false });
        } else {
            // The delegation is revoked. Its deferred changes must not overwrite this one.
            index::take_out(tx, directory)?;
        }
    }

    for &directory in &writes.trees {
        for (delegation, _) in query::in_tree(&tx.state, directory)? {
            // A mount may move its own directories, if their new ancestors fit in the index.
            if Some(delegation) != own_id || !index::add_path(tx, delegation, directory)? {
                conflicts.push(DelegationConflict { delegation, directory, is_tree: true });
            }
        }
    }
    if !conflicts.is_empty() {
        return Err(Refusal::Delegated(conflicts).into());
    }

    for directory in writes.removed_directories {
        index::remove_directory(tx, directory)?;
    }
    Ok(())
}

/// Fails if a deferred change has written anything outside of its delegation.
fn check_covered(tx: &Transaction<'_>, writes: &WriteSet) -> Result<(), MetadataError> {
    let Some(DelegationFence::Covers(id)) = tx.request.fence else { return Ok(()) };

    let mut is_covered = writes.trees.is_empty() && !writes.has_hard_link;
    for &directory in &writes.directories {
        is_covered &= tx.get(DELEGATED, directory)? == Some(id);
    }
    if is_covered { Ok(()) } else { Err(Refusal::DelegationLost.into()) }
}
