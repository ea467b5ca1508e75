//! Begins, revokes and ends delegations.
//!
//! A revoked delegation stays until its mount returns it, or the leader forgets it. Until then, the
//! mount can still store the deferred changes that [`revocation`] allows.

use super::{index, query, revocation};
use crate::cluster::event;
use crate::record::DelegationRecord;
use crate::state::{DELEGATIONS, Transaction, USED_NAMES, USER_DELEGATIONS};
use crate::table::{MetadataError, StateError};
use dfs_core::limit::{
    DELEGATIONS_MAX, INDEXED_DIRECTORIES_MAX, STOP_REASON_CHARS_MAX, USER_DELEGATIONS_MAX,
};
use dfs_core::model::{Decision, ReportStoppedQueue};
use dfs_core::types::id::{DelegationId, InodeId};
use serde::{Deserialize, Serialize};

/// Lets others use the directories of a delegation that was not returned in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeDelegation {
    /// The delegation. An unknown or revoked one is ignored.
    pub id: DelegationId,
}

/// Deletes revoked delegations, as many as fit in one log entry and at least one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetDelegations {
    /// The delegations. Those that are unknown or not revoked are ignored.
    pub ids: Vec<DelegationId>,
}

/// Returns the delegation of the mount that sent the request, which may be revoked.
pub fn of_sender(
    tx: &Transaction<'_>,
) -> Result<Option<(DelegationId, DelegationRecord)>, StateError> {
    let mounts = USER_DELEGATIONS.get(&tx.state, tx.request.user.clone())?.unwrap_or_default();
    let Some(&id) = tx.request.mount.and_then(|mount| mounts.0.get(&mount)) else {
        return Ok(None);
    };
    Ok(Some((id, DELEGATIONS.referred(&tx.state, id)?)))
}

/// Begins a delegation with its first directory, unless the user or the cluster has too many.
pub fn begin(tx: &mut Transaction<'_>, record: &DelegationRecord) -> Result<(), StateError> {
    let mut mounts = USER_DELEGATIONS.get(&tx.state, record.user.clone())?.unwrap_or_default();
    if mounts.0.len() >= USER_DELEGATIONS_MAX || tx.counters.delegations.total >= DELEGATIONS_MAX {
        return Ok(());
    }

    tx.counters.delegations.total += 1;
    tx.counters.delegations.last_id.0 += 1;
    let id = tx.counters.delegations.last_id;

    mounts.0.insert(record.mount, id);
    tx.put(USER_DELEGATIONS, record.user.clone(), &mounts);
    tx.put(DELEGATIONS, id, record);

    let has_fit = index::delegate(tx, id, record.first_directory)?;
    assert!(has_fit, "the index has space for the deepest path");
    Ok(())
}

/// Deletes an existing delegation.
pub fn end(tx: &mut Transaction<'_>, id: DelegationId) -> Result<(), StateError> {
    let record = DELEGATIONS.referred(&tx.state, id)?;
    index::remove_delegation(tx, id)?;
    for key in revocation::used_names(&tx.state, id)? {
        tx.delete(USED_NAMES, key);
    }

    tx.delete(DELEGATIONS, id);
    tx.counters.delegations.total -= 1;
    tx.counters.delegations.revoked -= u32::from(record.is_revoked);

    if record.journal.is_some() {
        return Ok(());
    }

    let mut mounts = USER_DELEGATIONS.referred(&tx.state, record.user.clone())?;
    mounts.0.remove(&record.mount);
    if mounts.0.is_empty() {
        tx.delete(USER_DELEGATIONS, record.user);
    } else {
        tx.put(USER_DELEGATIONS, record.user, &mounts);
    }
    Ok(())
}

/// Ends the delegations of directories in a recovery, which may have lost changes there.
pub fn remove_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for id in index::in_tree(&tx.state, InodeId::ROOT)? {
        if DELEGATIONS.referred(&tx.state, id)?.journal.is_none() {
            end(tx, id)?;
        }
    }
    Ok(())
}

/// Executes [`RevokeDelegation`].
pub fn revoke(tx: &mut Transaction<'_>, command: &RevokeDelegation) -> Result<(), MetadataError> {
    let Some(mut record) = tx
        .get(DELEGATIONS, command.id)?
        .filter(|record| !record.is_revoked && record.journal.is_none())
    else {
        return Ok(());
    };

    index::revoke(tx, command.id)?;
    record.is_revoked = true;
    record.directories = 0;
    tx.put(DELEGATIONS, command.id, &record);
    tx.counters.delegations.revoked += 1;

    let place = query::place_of(&tx.state, &record)?;
    let decision = Decision::DelegationRevoked { user: record.user, place };
    let time = tx.request.received;
    Ok(event::add(tx, time, decision)?)
}

/// Executes [`ForgetDelegations`].
pub fn forget(tx: &mut Transaction<'_>, command: &ForgetDelegations) -> Result<(), MetadataError> {
    let mut deleted_rows = 0;
    for &id in &command.ids {
        if deleted_rows < INDEXED_DIRECTORIES_MAX
            && let Some(record) = tx.get(DELEGATIONS, id)?.filter(|record| record.is_revoked)
        {
            deleted_rows += record.indexed_directories + record.used_names;
            end(tx, id)?;
        }
    }
    Ok(())
}

/// Executes [`ReportStoppedQueue`].
pub fn report_stopped_queue(
    tx: &mut Transaction<'_>,
    report: &ReportStoppedQueue,
) -> Result<(), MetadataError> {
    let decision = Decision::QueueStopped {
        user: tx.request.user.clone(),
        local_user: report.local_user,
        changes: report.changes,
        saved_files: report.saved_files,
        reason: report.reason.chars().take(STOP_REASON_CHARS_MAX).collect(),
    };
    let time = tx.request.received;
    Ok(event::add(tx, time, decision)?)
}
