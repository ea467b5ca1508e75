//! Finds the holder of a certified key, and whether the key is still valid. Revokes keys.
//!
//! An attacker with an earlier issuer's key can forge certificates, but lacks the holders' private
//! keys. So a renewal trusts only the cluster's record of a key, and ignores the contents of the
//! old certificate.

use super::issuer;
use crate::cluster::revocation::{self, is_revoked};
use crate::state::{HOLDERS, HOSTS, NODES, Transaction, USED_KEYS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{JoinRefusal, KeyHolder, NodeMode, Revoked};
use dfs_core::types::id::{KeyId, Role};
use serde::{Deserialize, Serialize};

/// Returns the holder of a key that the cluster accepts.
pub fn accepted_holder(
    view: &dyn StateReader,
    key: KeyId,
) -> Result<Option<KeyHolder>, StateError> {
    // `HOLDERS` has the keys whose certificates the cluster renews, and `USED_KEYS` the others.
    match HOLDERS.get(view, key)? {
        Some(holder) => Ok(Some(holder)),
        None => USED_KEYS.get(view, key),
    }
}

/// Returns true if a key is no longer valid: it, its issuer or its user is revoked.
pub fn is_ended(
    view: &dyn StateReader,
    key: KeyId,
    holder: &KeyHolder,
) -> Result<bool, StateError> {
    let is_user = matches!(holder.role, Role::Client | Role::Admin);
    Ok(revocation::has_public_key_ended(view, key)?
        || is_user && is_revoked(view, &Revoked::User(holder.name.clone()))?)
}

/// Returns the holder of a key, if the cluster may renew its certificate.
///
/// # Errors
/// [`JoinRefusal::UnknownKey`], [`Refusal::NodeRemoved`], and [`Refusal::Revoked`], also for a key
/// that its host has replaced.
pub fn renewable_holder(view: &dyn StateReader, key: KeyId) -> Result<KeyHolder, MetadataError> {
    let holder = HOLDERS.get(view, key)?.ok_or(JoinRefusal::UnknownKey)?;
    if is_ended(view, key, &holder)? || is_replaced_member_key(view, key, &holder)? {
        return Err(Refusal::Revoked.into());
    }

    if let Some(node) = holder.node().filter(|node| node.role == Role::Storage)
        && NODES.get(view, node.id)?.is_some_and(|record| record.mode == NodeMode::Removed)
    {
        return Err(Refusal::NodeRemoved.into());
    }
    Ok(holder)
}

/// Returns true if `key` belonged to a metadata node, but its host no longer lists it.
pub fn is_replaced_member_key(
    view: &dyn StateReader,
    key: KeyId,
    holder: &KeyHolder,
) -> Result<bool, StateError> {
    let (Role::Metadata, Some(name)) = (holder.role, &holder.host) else { return Ok(false) };
    Ok(HOSTS
        .get(view, name.clone())?
        .is_none_or(|host| host.nodes.values().all(|current| *current != key)))
}

/// Returns up to [`LIST_PAGE_MAX`] certified keys that follow the key `after`.
///
/// # Errors
/// The state cannot be read.
pub fn holders(
    view: &dyn StateReader,
    after: Option<KeyId>,
) -> Result<Vec<(KeyId, KeyHolder)>, StateError> {
    HOLDERS.range(..).after_key(after).rows(view, LIST_PAGE_MAX)
}

/// Revokes a key for an admin. Returns false if it was revoked before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedRevokeKey {
    /// The key to revoke.
    pub key: KeyId,
    /// The key with which the admin has sent the request.
    pub sender: KeyId,
}

/// Revokes a key, unless it is the sender's own key or the current issuer's.
///
/// If two admins revoke each other at once, the second request fails, so one admin remains.
pub fn revoke_key(
    tx: &mut Transaction<'_>,
    command: &CheckedRevokeKey,
) -> Result<bool, MetadataError> {
    let CheckedRevokeKey { key, sender } = *command;
    if revocation::is_revoked(&tx.state, &Revoked::Key(sender))? {
        return Err(Refusal::Revoked.into());
    }
    if key == sender {
        return Err(Refusal::OwnAccess.into());
    } else if issuer::issuers(&tx.state)?.last().is_some_and(|issuer| issuer.id == key) {
        return Err(JoinRefusal::IssuerInUse.into());
    }

    revocation::revoke(tx, &Revoked::Key(key))
}
