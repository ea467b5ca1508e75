//! Stores the grants of directories, and their indexes by user and group.

use super::mark;
use crate::cluster::{origin, revocation, withdrawal};
use crate::record::{DirectoryGrants, IndexedGrant, OriginRecord};
use crate::state::{GRANTED_BY, GRANTED_TO, GRANTS, ORIGINS, Transaction};
use crate::table::{MetadataError, RowScan, StateError, StateReader};
use dfs_core::limit::DIRECTORY_GRANTS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{CredentialId, Principal, Revoked, Rights};
use dfs_core::types::id::InodeId;

/// Returns the grants on a directory itself.
pub fn on(view: &dyn StateReader, directory: InodeId) -> Result<DirectoryGrants, StateError> {
    Ok(GRANTS.get(view, directory)?.unwrap_or_default())
}

/// Scans the grants to a user or group by directory. Some directories may be in the trash.
pub fn of(
    principal: &Principal,
    after: Option<InodeId>,
) -> RowScan<(Principal, InodeId), IndexedGrant> {
    let key = |directory| (principal.clone(), directory);
    GRANTED_TO.range(key(InodeId(0))..=key(InodeId(u64::MAX))).after_key(after.map(key)).scan()
}

/// Scans the grants to a user or group, ordered by author and starting after the author `after`.
///
/// Grants from administrators have an empty author, so they come first.
pub fn by_author(
    principal: &Principal,
    after: Option<String>,
) -> RowScan<(Principal, String, InodeId), Rights> {
    // A key is (grantee, author, directory). `char::MAX` sorts after every author.
    let last_of = |author| (principal.clone(), author, InodeId(u64::MAX));
    let first = (principal.clone(), String::new(), InodeId(0));
    GRANTED_BY.range(first..=last_of(char::MAX.to_string())).after_key(after.map(last_of)).scan()
}

/// Sets a principal's rights on a directory. Empty rights remove the grant.
///
/// The directory must be in the tree. Its `has_grants` flag is updated to match.
pub fn set(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), MetadataError> {
    let author = if tx.request.is_privileged { String::new() } else { tx.request.user.clone() };
    set_as(tx, author, directory, principal, rights)
}

/// Sets rights like [`set`], but lists the grant under `author` instead of the caller.
pub fn set_as(
    tx: &mut Transaction<'_>,
    author: String,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), MetadataError> {
    let old_rights = on(&tx.state, directory)?.0.remove(principal).unwrap_or_default();
    record_change(tx, directory, principal, old_rights, rights)?;
    store(tx, author, directory, principal, rights)
}

/// Sets rights like [`set_as`], but records neither who gave them nor that any were withdrawn.
pub fn store(
    tx: &mut Transaction<'_>,
    author: String,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), MetadataError> {
    let mut grants = on(&tx.state, directory)?;
    let had_grants = !grants.0.is_empty();
    if grants.0.remove(principal).is_some() {
        remove_from_indexes(tx, directory, principal.clone())?;
    }

    if !rights.is_empty() {
        grants.0.insert(principal.clone(), rights);
        tx.put(GRANTED_BY, (principal.clone(), author.clone(), directory), &rights);
        tx.put(GRANTED_TO, (principal.clone(), directory), &IndexedGrant { rights, author });
    }

    match grants.0.len() {
        0 => tx.delete(GRANTS, directory),
        1..=DIRECTORY_GRANTS_MAX => tx.put(GRANTS, directory, &grants),
        _ => return Err(Refusal::TooManyGrants.into()),
    }

    let has_grants = !grants.0.is_empty();
    if has_grants != had_grants {
        mark::change(tx, directory, |marks| marks.has_grants = has_grants)?;
    }
    Ok(())
}

/// Records who added rights, and lists withdrawn rights so that a recovery cannot restore them.
fn record_change(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    before: Rights,
    after: Rights,
) -> Result<(), MetadataError> {
    // `origin` records who granted each right.
    let withdrawn_rights = before.without(after);
    let time = tx.counters.time;
    let remaining_parts: Rights = after.broad_rights().collect();
    for id in origin_ids(directory, principal, before.without(remaining_parts)) {
        origin::delete(tx, id);
    }
    record_granter(tx, directory, principal, after.without(before))?;

    if withdrawn_rights.is_empty() {
        return Ok(());
    }
    // A removed user is already on the revocation list, so its rights need no entry.
    if let Principal::User(name) = principal
        && revocation::is_revoked(&tx.state, &Revoked::User(name.clone()))?
    {
        return Ok(());
    }

    let entry =
        Revoked::Rights { directory, principal: principal.clone(), rights: withdrawn_rights, time };
    withdrawal::remember_deleted(tx, &entry)
}

/// Records the caller as the granter of these rights, replacing any earlier granter.
pub fn record_granter(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), StateError> {
    for id in origin_ids(directory, principal, rights) {
        origin::set_to_caller(tx, id)?;
    }
    Ok(())
}

/// Returns the keys in `ORIGINS` that record who last added to each broad right.
pub fn origin_ids(
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> impl Iterator<Item = CredentialId> {
    rights.broad_rights().map(move |broad| CredentialId::Grant(directory, principal.clone(), broad))
}

/// Groups a grant's rights by origin (who granted them, and when), sorted by [`Rights`].
pub fn by_origin(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<Vec<(Rights, Option<OriginRecord>)>, StateError> {
    let mut parts: Vec<(Rights, Option<OriginRecord>)> = Vec::new();
    for (broad, id) in rights.broad_rights().zip(origin_ids(directory, principal, rights)) {
        let part = rights & broad;
        let origin = ORIGINS.get(view, id)?;
        match parts.iter_mut().find(|(_, other)| *other == origin) {
            Some((rights, _)) => *rights = *rights | part,
            None => parts.push((part, origin)),
        }
    }

    parts.sort_by_key(|(rights, _)| *rights);
    Ok(parts)
}

/// Deletes the grants of a directory that is deleted for good.
pub fn delete_all(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    for (principal, rights) in on(&tx.state, directory)?.0 {
        for id in origin_ids(directory, &principal, rights) {
            origin::delete(tx, id);
        }
        remove_from_indexes(tx, directory, principal)?;
    }

    tx.delete(GRANTS, directory);
    Ok(())
}

/// Removes a grant from the indexes by grantee and by author.
fn remove_from_indexes(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: Principal,
) -> Result<(), StateError> {
    let author = GRANTED_TO.referred(&tx.state, (principal.clone(), directory))?.author;
    tx.delete(GRANTED_BY, (principal.clone(), author, directory));
    tx.delete(GRANTED_TO, (principal, directory));
    Ok(())
}
