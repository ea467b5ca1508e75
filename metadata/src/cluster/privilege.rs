//! Records withdrawn privileges in the revocation list, so that they survive a recovery.
//!
//! Unlike a key, a privilege can be given back. A later entry then supersedes the withdrawal. See
//! docs/internals/identity.md.

use super::{returned_lists, withdrawal};
use crate::state::{REVOKED, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::{Privilege, Revoked};
use dfs_core::types::time::ClusterTime;

/// The latest entry that the revocation list has for a privilege.
struct LatestChange {
    limit: u32,
    time: ClusterTime,
}

/// Records that a privilege was withdrawn entirely.
pub fn withdraw(tx: &mut Transaction<'_>, privilege: Privilege) -> Result<(), MetadataError> {
    record_change(tx, privilege, true, false)
}

/// Records that a privilege was given, which supersedes its earlier withdrawals.
pub fn give(tx: &mut Transaction<'_>, privilege: Privilege) -> Result<(), MetadataError> {
    record_change(tx, privilege, false, true)
}

/// Records the new value of a privilege, if a recovery would need it.
pub fn record_change<V: Into<u32>>(
    tx: &mut Transaction<'_>,
    privilege: Privilege,
    before: V,
    after: V,
) -> Result<(), MetadataError> {
    let limit: u32 = after.into();
    let latest = latest_change(&tx.state, &privilege)?;

    // An increase needs an entry only to supersede another, which a storage node may yet return.
    let is_reduction = limit < before.into();
    let supersedes_entry = latest.as_ref().is_some_and(|latest| latest.limit != limit);
    if !is_reduction && !supersedes_entry && returned_lists::awaited(&tx.state)?.is_empty() {
        return Ok(());
    }

    // Keep the order of changes within one millisecond.
    let time_min = ClusterTime(latest.map_or(0, |latest| latest.time.0.saturating_add(1)));
    let time = tx.counters.time.max(time_min);
    withdrawal::remember_deleted(tx, &Revoked::Privilege { privilege, limit, time })
}

/// Returns true if the revocation list has a change of the privilege from after `time`.
pub fn has_changed_since(
    view: &dyn StateReader,
    privilege: &Privilege,
    time: ClusterTime,
) -> Result<bool, StateError> {
    Ok(latest_change(view, privilege)?.is_some_and(|latest| latest.time > time))
}

/// Returns true if the privilege was withdrawn, and not given back.
pub fn is_withdrawn(view: &dyn StateReader, privilege: &Privilege) -> Result<bool, StateError> {
    Ok(latest_change(view, privilege)?.is_some_and(|latest| latest.limit == 0))
}

fn latest_change(
    view: &dyn StateReader,
    privilege: &Privilege,
) -> Result<Option<LatestChange>, StateError> {
    // The table sorts the entries of a privilege by descending time.
    let entry = |time, limit| Revoked::Privilege { privilege: privilege.clone(), limit, time };
    let entries = REVOKED.range(entry(ClusterTime(u64::MAX), 0)..=entry(ClusterTime(0), u32::MAX));

    Ok(match entries.keys(view, 1)?.pop() {
        Some(Revoked::Privilege { limit, time, .. }) => Some(LatestChange { limit, time }),
        _ => None,
    })
}
