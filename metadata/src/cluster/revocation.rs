//! The revocation list: the users, keys and metadata nodes that the cluster refuses.
//!
//! It also has the revoked access keys, and the withdrawn rights and privileges, so that a recovery
//! does not bring them back. Object locks are withdrawals too: they take away the right to delete.
//!
//! The list only grows. So a node with a prefix of the list needs only the rest, and two lists can
//! be merged in any order.

use super::{issuer, origin, unlisted};
use crate::state::{RESERVED_REVOCATIONS, REVOCATIONS, REVOKED, Transaction, WAITING_KEYS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{
    ADMIN_REVOCATIONS_MAX, LOCK_REVOCATIONS_MAX, RESERVED_REVOCATIONS_MAX, REVOCATION_RESERVE_END,
    REVOCATIONS_MAX, REVOCATIONS_PAGE_MAX, USER_REVOCATIONS_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{CredentialId, JoinRefusal, Privilege, Revoked, WithdrawalKind};
use dfs_core::types::id::{KeyId, NodeId};
use serde::{Deserialize, Serialize};

/// Revokes a key for an admin. Returns false if it was revoked before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedRevokeKey {
    /// The key to revoke.
    pub key: KeyId,
    /// The key with which the admin has sent the request.
    pub sender: KeyId,
}

/// Adds entries that the leader has checked. Returns how many of them are new.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRevocations {
    /// At most [`REVOCATIONS_PAGE_MAX`] entries.
    pub entries: Vec<Revoked>,
}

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

/// Lists a withdrawal, so that a recovery cannot undo it.
///
/// Once the list has [`USER_REVOCATIONS_MAX`] entries, a user can add only a share of its reserve.
/// An administrator can continue up to [`ADMIN_REVOCATIONS_MAX`]. The withdrawals that do not fit
/// are [`unlisted`].
pub fn remember_deleted(tx: &mut Transaction<'_>, deleted: &Revoked) -> Result<(), MetadataError> {
    if deleted.level() > tx.state.level {
        return Ok(());
    }

    // The cluster itself is privileged too, but has no key.
    let is_administrator =
        tx.request.is_privileged && matches!(tx.request.credential, Some(CredentialId::Key(_)));
    let entries = tx.counters.revocations;

    let (kind, fits) = match deleted {
        Revoked::Retention { .. }
        | Revoked::Privilege { privilege: Privilege::Deletion(_), .. } => {
            (WithdrawalKind::Locks, entries < LOCK_REVOCATIONS_MAX)
        }
        // Administrators and nodes do not wait for a confirmation, so these must be listed.
        Revoked::Privilege {
            privilege: Privilege::Login(_) | Privilege::StorageNode(_), ..
        } if tx.state.level >= FormatLevel::RELEASE_0_5 => {
            (WithdrawalKind::Rights, entries < REVOCATIONS_MAX)
        }
        _ => {
            let entries_max =
                if is_administrator { ADMIN_REVOCATIONS_MAX } else { USER_REVOCATIONS_MAX };
            (WithdrawalKind::Rights, entries < entries_max || take_from_reserve(tx)?)
        }
    };

    if fits { revoke(tx, deleted).map(drop) } else { unlisted::record(tx, kind) }
}

/// Counts one entry towards the caller's share of the reserve. Returns false if none is left.
fn take_from_reserve(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    let has_reserve = tx.state.level >= FormatLevel::RELEASE_0_5
        && tx.counters.revocations < REVOCATION_RESERVE_END;
    let user = tx.request.user.clone();
    let entries = tx.get(RESERVED_REVOCATIONS, user.clone())?.unwrap_or(0);
    if !has_reserve || entries >= RESERVED_REVOCATIONS_MAX {
        return Ok(false);
    }

    tx.put(RESERVED_REVOCATIONS, user, &(entries + 1));
    Ok(true)
}

/// Revokes a key, unless it is the sender's own key or the current issuer's.
///
/// If two admins revoke each other at once, the second request fails, so one admin remains.
pub fn revoke_key(
    tx: &mut Transaction<'_>,
    command: &CheckedRevokeKey,
) -> Result<bool, MetadataError> {
    let CheckedRevokeKey { key, sender } = *command;
    if is_revoked(&tx.state, &Revoked::Key(sender))? {
        return Err(Refusal::Revoked.into());
    }
    if key == sender {
        return Err(Refusal::OwnAccess.into());
    } else if issuer::issuers(&tx.state)?.last().is_some_and(|issuer| issuer.id == key) {
        return Err(JoinRefusal::IssuerInUse.into());
    }

    revoke(tx, &Revoked::Key(key))
}

/// Adds the entries that the revocation list lacks, and returns how many were new.
pub fn record(tx: &mut Transaction<'_>, command: &RecordRevocations) -> Result<u64, MetadataError> {
    // A removed metadata node still knows the certificate signing keys, so flag them as exposed.
    for entry in &command.entries {
        if let Revoked::Member(node) = entry {
            issuer::expose(tx, *node)?;
        }
    }

    let mut new_entries = 0;
    for entry in &command.entries {
        if revoke(tx, entry)? {
            new_entries += 1;
        }
    }
    Ok(new_entries)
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
