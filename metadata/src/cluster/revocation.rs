//! The revocation list: the users, keys and metadata nodes that the cluster refuses.
//!
//! It also has the revoked access keys, and the withdrawn rights and privileges, so that a recovery
//! does not bring them back. Object locks are withdrawals too: they take away the right to delete.
//!
//! The list only grows. So a node with a prefix of the list needs only the rest, and two lists can
//! be merged in any order.

use super::origin;
use crate::state::{ORIGINS, REVOCATIONS, REVOKED, Transaction, WAITING_KEYS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{REVOCATIONS_MAX, REVOCATIONS_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{CredentialId, Maker, Revoked};
use dfs_core::types::id::{KeyId, NodeId};

/// Adds an entry to the revocation list. Returns false if the list has it already.
///
/// # Errors
/// [`Refusal::OwnAccess`] if the caller revokes its own name. [`Refusal::TooManyRevocations`].
pub fn revoke(tx: &mut Transaction<'_>, revoked: &Revoked) -> Result<bool, MetadataError> {
    if matches!(revoked, Revoked::User(name) if *name == tx.request.user) {
        return Err(Refusal::OwnAccess.into());
    }
    if is_revoked(&tx.state, revoked)? {
        return Ok(false);
    }

    let number = tx.counters.revocations;
    if number >= REVOCATIONS_MAX && !matches!(revoked, Revoked::Unlisted { .. }) {
        return Err(Refusal::TooManyRevocations.into());
    }
    tx.put(REVOCATIONS, number, revoked);
    tx.put(REVOKED, revoked.clone(), &());
    tx.counters.revocations += 1;

    // A revoked key no longer waits for admission.
    if let Revoked::Key(key) = *revoked
        && WAITING_KEYS.contains(&tx.state, key)?
    {
        tx.delete(WAITING_KEYS, key);
        origin::delete(tx, CredentialId::Key(key));
    }

    Ok(true)
}

/// Returns true if the list has this entry.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn is_revoked(view: &dyn StateReader, revoked: &Revoked) -> Result<bool, StateError> {
    REVOKED.contains(view, revoked.clone())
}

/// Returns up to `limit` metadata nodes that were once removed. Some may have been added again.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn removed_members(view: &dyn StateReader, limit: usize) -> Result<Vec<NodeId>, StateError> {
    let range = REVOKED.range(Revoked::Member(NodeId(0))..=Revoked::Member(NodeId(u64::MAX)));
    let node_of = |entry| if let Revoked::Member(node) = entry { Some(node) } else { None };
    Ok(range.keys(view, limit)?.into_iter().filter_map(node_of).collect())
}

/// Returns up to [`REVOCATIONS_PAGE_MAX`] entries, starting at position `first`.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn revocations(view: &dyn StateReader, first: u64) -> Result<Vec<Revoked>, StateError> {
    let rows = REVOCATIONS.range(first..).rows(view, REVOCATIONS_PAGE_MAX)?;
    Ok(rows.into_iter().map(|(_, revoked)| revoked).collect())
}

/// Returns true if the key that made a credential is no longer valid, or its user is removed.
pub fn is_maker_revoked(view: &dyn StateReader, id: CredentialId) -> Result<bool, StateError> {
    ORIGINS.get(view, id)?.map_or(Ok(false), |origin| has_maker_ended(view, &origin.maker))
}

/// Returns true if a maker is a key that is no longer valid, or whose user is removed.
pub fn has_maker_ended(view: &dyn StateReader, maker: &Maker) -> Result<bool, StateError> {
    match maker {
        Maker::Key { key, name } => {
            Ok(has_public_key_ended(view, *key)? || is_revoked(view, &Revoked::User(name.clone()))?)
        }
        Maker::Unknown | Maker::RecoveryKey | Maker::Issuer(_) => Ok(false),
    }
}

/// Returns true if a key is revoked, or the issuer recorded as having certified it is.
pub fn has_public_key_ended(view: &dyn StateReader, key: KeyId) -> Result<bool, StateError> {
    if is_revoked(view, &Revoked::Key(key))? {
        return Ok(true);
    }

    match ORIGINS.get(view, CredentialId::Key(key))?.map(|origin| origin.maker) {
        Some(Maker::Issuer(issuer)) => is_revoked(view, &Revoked::Key(issuer)),
        Some(Maker::Unknown | Maker::RecoveryKey | Maker::Key { .. }) | None => Ok(false),
    }
}
