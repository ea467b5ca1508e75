//! Makes, checks and revokes invitations.

use crate::cluster::revocation::{self, is_revoked};
use crate::cluster::{origin, query};
use crate::state::{INVITATIONS, ORIGINS, Transaction, USERS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::INVITATIONS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    CredentialId, InvitationInfo, InvitedRole, JoinRefusal, Maker, Principal, RevokeInvitation,
    Revoked,
};
use dfs_core::types::id::KeyId;
use dfs_core::types::time::WallTime;
use serde::{Deserialize, Serialize};

/// Adds an invitation, and drops the expired ones. Returns false if the cluster has it already.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddInvitation {
    /// The invitation.
    pub info: InvitationInfo,
    /// The leader's wall-clock time.
    pub now: WallTime,
}

/// Adds an invitation, and deletes the expired ones. Returns false if it already exists.
pub fn add(
    tx: &mut Transaction<'_>,
    AddInvitation { info, now }: &AddInvitation,
) -> Result<bool, MetadataError> {
    if INVITATIONS.contains(&tx.state, info.key)? {
        return Ok(false);
    }
    check_user(&tx.state, &info.role)?;
    // An administrator would share what it owns with that person, and pause with them.
    if let InvitedRole::Admin(name) = &info.role
        && let Some(binding) = tx.get(USERS, name.clone())?.and_then(|record| record.binding)
    {
        return Err(Refusal::of_existing_user(name, Some(&binding)).into());
    }

    let mut kept_count = 0;
    for invitation in invitations(&tx.state)? {
        // A user has one personal invitation at a time.
        let is_replaced =
            info.is_personal() && invitation.is_personal() && invitation.by == info.by;
        if is_replaced || (invitation.expires <= *now && has_run_out(&tx.state, &invitation)?) {
            delete(tx, invitation.key);
        } else {
            kept_count += 1;
        }
    }
    // Users must leave room for the invitations of administrators.
    if kept_count >= if info.is_personal() { INVITATIONS_MAX / 2 } else { INVITATIONS_MAX } {
        return Err(JoinRefusal::TooManyInvitations.into());
    }

    tx.put(INVITATIONS, info.key, info);
    origin::set(tx, CredentialId::Invitation(info.key), maker_of(info), *now)?;
    Ok(true)
}

/// Returns true if an invitation's validity has passed in cluster time.
fn has_run_out(view: &dyn StateReader, info: &InvitationInfo) -> Result<bool, StateError> {
    let now = query::time(view)?;
    let origin = ORIGINS.get(view, CredentialId::Invitation(info.key))?;
    Ok(origin.is_none_or(|origin| now.since(origin.time) >= info.expires.since(origin.made)))
}

/// Deletes an invitation.
pub fn delete(tx: &mut Transaction<'_>, key: KeyId) {
    tx.delete(INVITATIONS, key);
    origin::delete(tx, CredentialId::Invitation(key));
}

/// Returns the creator of an invitation, who also counts as the creator of keys that join with it.
pub fn maker_of(info: &InvitationInfo) -> Maker {
    Maker::Key { key: info.by_key, name: info.by.clone() }
}

/// Revokes an invitation. Returns false if it was already revoked.
pub fn revoke(
    tx: &mut Transaction<'_>,
    &RevokeInvitation { key }: &RevokeInvitation,
) -> Result<bool, MetadataError> {
    let info = tx.get(INVITATIONS, key)?.ok_or(JoinRefusal::UnknownInvitation)?;
    let is_new = !info.is_revoked;
    tx.put(INVITATIONS, key, &InvitationInfo { is_revoked: true, ..info });
    Ok(is_new)
}

/// Returns all invitations, including expired ones that have not been deleted yet.
///
/// # Errors
/// The state cannot be read.
pub fn invitations(view: &dyn StateReader) -> Result<Vec<InvitationInfo>, StateError> {
    Ok(INVITATIONS
        .range(..)
        .rows(view, INVITATIONS_MAX)?
        .into_iter()
        .map(|(_, info)| info)
        .collect())
}

/// Returns the invitation with this key, if it is valid at the time `now`. It may be used up.
///
/// # Errors
/// A [`JoinRefusal`] that says why the invitation is invalid.
pub fn valid_invitation(
    view: &dyn StateReader,
    key: KeyId,
    now: WallTime,
) -> Result<InvitationInfo, MetadataError> {
    let info = INVITATIONS.get(view, key)?.ok_or(JoinRefusal::UnknownInvitation)?;

    // Check the inviter too, so that a removed admin or a key thief cannot return with an
    // invitation made in advance.
    if info.is_revoked
        || is_revoked(view, &Revoked::User(info.by.clone()))?
        || revocation::has_public_key_ended(view, info.by_key)?
    {
        return Err(JoinRefusal::Revoked.into());
    } else if info.expires <= now || has_run_out(view, &info)? {
        return Err(JoinRefusal::Expired.into());
    }

    check_user(view, &info.role)?;
    Ok(info)
}

/// Fails if an invitation is for a user whose name is invalid or revoked.
fn check_user(view: &dyn StateReader, role: &InvitedRole) -> Result<(), MetadataError> {
    let (InvitedRole::User(user) | InvitedRole::Admin(user)) = role else { return Ok(()) };
    if !Principal::is_name(user) {
        return Err(Refusal::Malformed.into());
    } else if is_revoked(view, &Revoked::User(user.clone()))? {
        return Err(Refusal::UserRemoved { user: user.clone() }.into());
    }
    Ok(())
}
