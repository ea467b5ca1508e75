//! Stores the grants of directories, and their indexes by user and group.

use super::mark;
use crate::id::InodeId;
use crate::limit::DIRECTORY_GRANTS_MAX;
use crate::meta::cluster::{origin, revocation};
use crate::meta::record::{DirectoryGrants, IndexedGrant, OriginRecord};
use crate::meta::state::{GRANTED_BY, GRANTED_TO, GRANTS, ORIGINS, Transaction};
use crate::meta::table::{MetadataError, RowScan, StateError, StateReader};
use crate::model::{CredentialId, Principal, Revoked, Rights};
use crate::refusal::Refusal;

/// Returns the grants on a directory itself.
pub fn on(view: &dyn StateReader, directory: InodeId) -> Result<DirectoryGrants, StateError> {
    Ok(GRANTS.get(view, directory)?.unwrap_or_default())
}

/// Starts to read the grants of a user or group, by directory. Some directories may be in the trash.
pub fn of(principal: &Principal, after: Option<InodeId>) -> RowScan<(Principal, InodeId), IndexedGrant> {
    let key = |directory| (principal.clone(), directory);
    GRANTED_TO.range(key(InodeId(0))..=key(InodeId(u64::MAX))).after_key(after.map(key)).scan()
}

/// Like [`of`], by author. The grants of administrators come first.
pub fn by_author(principal: &Principal, after: Option<String>) -> RowScan<(Principal, String, InodeId), Rights> {
    let last_of = |author| (principal.clone(), author, InodeId(u64::MAX));
    let first = (principal.clone(), String::new(), InodeId(0));
    GRANTED_BY.range(first..=last_of(char::MAX.to_string())).after_key(after.map(last_of)).scan()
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
    let before = grants.0.remove(principal);
    if before.is_some() {
        remove_from_indexes(tx, directory, principal.clone())?;
    }
    record_change(tx, directory, principal, before.unwrap_or_default(), rights)?;
    if !rights.is_empty() {
        grants.0.insert(principal.clone(), rights);
        let author = if tx.request.is_privileged { String::new() } else { tx.request.user.clone() };
        tx.put(GRANTED_BY, (principal.clone(), author.clone(), directory), &rights);
        tx.put(GRANTED_TO, (principal.clone(), directory), &IndexedGrant { rights, author });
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

/// Records who has added rights, and remembers withdrawn ones for a recovery.
fn record_change(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    before: Rights,
    after: Rights,
) -> Result<(), MetadataError> {
    let (rights, time) = (before.without(after), tx.counters.time);
    origin_ids(directory, principal, rights).for_each(|id| origin::delete(tx, id));
    record_maker(tx, directory, principal, after.without(before))?;
    match principal {
        _ if rights.is_empty() => Ok(()),
        Principal::User(name) if revocation::is_revoked(&tx.state, &Revoked::User(name.clone()))? => Ok(()),
        _ => {
            revocation::remember_deleted(tx, &Revoked::Rights { directory, principal: principal.clone(), rights, time })
        }
    }
}

/// Records that the caller has granted these rights. That includes rights that are granted again.
pub fn record_maker(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<(), StateError> {
    origin_ids(directory, principal, rights).try_for_each(|id| origin::set_to_caller(tx, id))
}

/// Returns the key of the origin of each of these rights.
fn origin_ids(directory: InodeId, principal: &Principal, rights: Rights) -> impl Iterator<Item = CredentialId> {
    rights.iter().map(move |right| CredentialId::Grant(directory, principal.clone(), right.into()))
}

/// Divides a grant into the rights that were granted together, each with its origin. They are in the order of [`Rights`].
pub fn by_origin(
    view: &dyn StateReader,
    directory: InodeId,
    principal: &Principal,
    rights: Rights,
) -> Result<Vec<(Rights, Option<OriginRecord>)>, StateError> {
    let mut parts: Vec<(Rights, Option<OriginRecord>)> = Vec::new();
    for (right, id) in rights.iter().zip(origin_ids(directory, principal, rights)) {
        let origin = ORIGINS.get(view, id)?;
        match parts.iter_mut().find(|(_, other)| *other == origin) {
            Some((rights, _)) => *rights = *rights | right.into(),
            None => parts.push((right.into(), origin)),
        }
    }
    parts.sort_by_key(|(rights, _)| *rights);
    Ok(parts)
}

/// Deletes the grants of a directory that is deleted for good.
pub fn delete_all(tx: &mut Transaction<'_>, directory: InodeId) -> Result<(), StateError> {
    for (principal, rights) in on(&tx.state, directory)?.0 {
        origin_ids(directory, &principal, rights).for_each(|id| origin::delete(tx, id));
        remove_from_indexes(tx, directory, principal)?;
    }
    tx.delete(GRANTS, directory);
    Ok(())
}

fn remove_from_indexes(tx: &mut Transaction<'_>, directory: InodeId, principal: Principal) -> Result<(), StateError> {
    let author = GRANTED_TO.referred(&tx.state, (principal.clone(), directory))?.author;
    tx.delete(GRANTED_BY, (principal.clone(), author, directory));
    tx.delete(GRANTED_TO, (principal, directory));
    Ok(())
}
