//! Stores the grants of directories, and their index by user and group.

use super::mark;
use crate::id::InodeId;
use crate::limit::DIRECTORY_GRANTS_MAX;
use crate::meta::record::DirectoryGrants;
use crate::meta::state::{GRANTED_TO, GRANTS, Transaction};
use crate::meta::table::{MetadataError, RowScan, StateError, StateReader};
use crate::model::{Principal, Rights};
use crate::refusal::Refusal;

/// Returns the grants on a directory itself.
pub fn on(view: &dyn StateReader, directory: InodeId) -> Result<DirectoryGrants, StateError> {
    Ok(GRANTS.get(view, directory)?.unwrap_or_default())
}

/// Starts to read the grants of a user or group, by directory. Some directories may be in the trash.
pub fn of(principal: &Principal, after: Option<InodeId>) -> RowScan<(Principal, InodeId), Rights> {
    let key = |directory| (principal.clone(), directory);
    GRANTED_TO.range(key(InodeId(0))..=key(InodeId(u64::MAX))).after_key(after.map(key)).scan()
}

/// Replaces a grant on a directory in the tree. The directory is marked while it has any.
pub fn set(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), MetadataError> {
    let mut grants = on(&tx.state, directory)?;
    let had_grants = !grants.0.is_empty();
    if rights.is_empty() {
        grants.0.remove(principal);
        tx.delete(GRANTED_TO, (principal.clone(), directory));
    } else {
        grants.0.insert(principal.clone(), rights);
        tx.put(GRANTED_TO, (principal.clone(), directory), &rights);
    }
    match grants.0.len() {
        0 => tx.delete(GRANTS, directory),
        1..=DIRECTORY_GRANTS_MAX => tx.put(GRANTS, directory, &grants),
        _ => return Err(Refusal::TooManyGrants.into()),
    }
    if had_grants == grants.0.is_empty() {
        mark::change(tx, directory, |marks| marks.has_grants = !had_grants)?;
    }
    Ok(())
}

/// Deletes the grants of a directory that is deleted for good.
pub fn delete_all(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    on(&tx.state, directory)?.0.into_keys().for_each(|principal| tx.delete(GRANTED_TO, (principal, directory)));
    tx.delete(GRANTS, directory);
    Ok(())
}
