//! Changes the grant of one user or group on one directory, and finds out whether it exists.

use super::user;
use crate::access::Access;
use crate::inode::{description, grants, level_4};
use crate::state::{PROVIDERS, Transaction, USERS};
use crate::table::MetadataError;
use crate::tree::{deleted_settings, path};
use dfs_core::limit::{PROVIDERS_MAX, SEARCHED_USERS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ADMINISTRATORS, ANONYMOUS, ChangeGrant, ChangedGrant, EVERYONE, EventPlace, OBSERVERS,
    Principal, Right, SNAPSHOTTERS,
};
use dfs_core::wire::metadata::FindPrincipal;

/// Changes the rights that a user or group has on a directory.
pub fn apply(
    tx: &mut Transaction<'_>,
    request: &ChangeGrant,
) -> Result<ChangedGrant, MetadataError> {
    let ChangeGrant { ref directory, ref principal, added, removed } = *request;
    level_4::can_store(tx, added).ok_or(Refusal::Malformed)?;
    let removed = if level_4::can_store(tx, removed) { removed } else { removed.broadened() };

    // Adding rights needs a user who was not removed. Otherwise, a valid name is enough.
    match principal {
        Principal::User(name) if !added.is_empty() => user::check_usable(&tx.state, name)?,
        _ => user::check_name(principal.name())?,
    }

    let (id, _, record) = path::resolve(&tx.state, Some(tx.counters.time), directory)?;
    record.directory().ok_or(Refusal::NotDirectory)?;

    let before = grants::on(&tx.state, id)?.0.remove(principal).unwrap_or_default();
    let after = (before | added).revoke(removed);
    if after != before {
        grants::set(tx, id, principal, after)?;
    }
    // Granting a right that already exists makes the caller its granter.
    grants::record_granter(tx, id, principal, added & before & after)?;
    deleted_settings::supersede(tx, id, |record| {
        record.grants.remove(principal);
    })?;

    Ok(ChangedGrant {
        place: EventPlace::new(id, &description::path_bytes_of(&tx.state, id, &record)?),
        before,
        after,
    })
}

/// Returns true if a user or group exists, or has a grant already.
///
/// # Errors
/// The caller does not manage the directory. [`Refusal::TooLarge`] if there are more than
/// [`SEARCHED_USERS_MAX`] users, and none of the searched ones is in the group.
pub fn find_principal(access: &Access<'_>, request: &FindPrincipal) -> Result<bool, MetadataError> {
    let (view, principal) = (access.view, &request.principal);
    access.require(&request.directory, Right::Manage)?;
    user::check_name(principal.name())?;
    if grants::of(principal, None).next(view)?.is_some() {
        return Ok(true);
    }

    let group = match principal {
        Principal::User(name) => return Ok(USERS.contains(view, name.clone())?),
        Principal::Group(name) => name,
    };
    let providers = PROVIDERS.range(..).rows(view, PROVIDERS_MAX)?;
    let mut mapped = providers.iter().flat_map(|(_, provider)| &provider.settings.group_map);
    if [EVERYONE, ANONYMOUS, OBSERVERS, SNAPSHOTTERS, ADMINISTRATORS].contains(&group.as_str())
        || mapped.any(|(_, local)| local == group)
    {
        return Ok(true);
    }

    // A group exists only in the records of its members.
    let mut users = USERS.range(..).scan();
    for _ in 0..=SEARCHED_USERS_MAX {
        match users.next(view)? {
            Some((_, user)) if user.groups.contains(group) => return Ok(true),
            Some(_) => {}
            None => return Ok(false),
        }
    }
    Err(Refusal::TooLarge.into())
}
