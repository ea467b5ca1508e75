//! Counts each user's consumption of each [`Resource`], so that no user can starve the others.

use crate::record::Resource;
use crate::state::{ALLOTMENTS, Transaction};
use crate::table::StateError;

/// Returns how much of a resource the caller uses.
pub fn of_caller(tx: &Transaction<'_>, resource: Resource) -> Result<u64, StateError> {
    Ok(ALLOTMENTS.get(&tx.state, (tx.request.user.clone(), resource))?.unwrap_or(0))
}

/// Adds `difference` to a user's consumption of a resource.
pub fn add(
    tx: &mut Transaction<'_>,
    user: &str,
    resource: Resource,
    difference: i64,
) -> Result<(), StateError> {
    if difference == 0 {
        return Ok(());
    }

    let key = (user.to_owned(), resource);
    match ALLOTMENTS.get(&tx.state, key.clone())?.unwrap_or(0).saturating_add_signed(difference) {
        0 => tx.delete(ALLOTMENTS, key),
        amount => tx.put(ALLOTMENTS, key, &amount),
    }
    Ok(())
}
