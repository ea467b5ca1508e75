//! Records who may have [read leases](dfs_core::lease::read_lease), so that a new leader can wait for them.
//!
//! The leader bounds the number of holders, and removes those that have ended or expired.

use crate::record::LeaseHolderRecord;
use crate::state::{LEASE_HOLDERS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::types::id::HolderId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Records a holder, before it gets its first lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddLeaseHolder {
    /// The new holder.
    pub holder: HolderId,
    /// The only user who may act in the holder's name.
    pub user: String,
}

/// Removes holders that can no longer use any lease. Unknown ones are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveLeaseHolders {
    /// The holders that have ended or expired.
    pub holders: Vec<HolderId>,
}

/// Executes [`AddLeaseHolder`].
pub fn add(tx: &mut Transaction<'_>, command: &AddLeaseHolder) -> Result<(), MetadataError> {
    tx.put(LEASE_HOLDERS, command.holder, &LeaseHolderRecord { user: command.user.clone() });
    Ok(())
}

/// Executes [`RemoveLeaseHolders`].
pub fn remove(tx: &mut Transaction<'_>, command: &RemoveLeaseHolders) -> Result<(), MetadataError> {
    for holder in &command.holders {
        tx.delete(LEASE_HOLDERS, *holder);
    }
    Ok(())
}

/// Removes all holders in a recovery, which outlasts their leases.
pub fn remove_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for holder in lease_holders(&tx.state)?.into_keys() {
        tx.delete(LEASE_HOLDERS, holder);
    }
    Ok(())
}

/// Returns the holders that may have read leases, with their users.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn lease_holders(view: &dyn StateReader) -> Result<BTreeMap<HolderId, String>, StateError> {
    let rows = LEASE_HOLDERS.range(..).rows(view, usize::MAX)?;
    Ok(rows.into_iter().map(|(holder, record)| (holder, record.user)).collect())
}
