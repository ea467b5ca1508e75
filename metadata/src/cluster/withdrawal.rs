//! Lists withdrawals in the revocation list, within the share that their author may fill.

use super::{revocation, unlisted};
use crate::state::{RESERVED_REVOCATIONS, Transaction};
use crate::table::MetadataError;
use dfs_core::format::FormatLevel;
use dfs_core::limit::{
    ADMIN_REVOCATIONS_MAX, LOCK_REVOCATIONS_MAX, RESERVED_REVOCATIONS_MAX, REVOCATION_RESERVE_END,
    REVOCATIONS_MAX, USER_REVOCATIONS_MAX,
};
use dfs_core::model::{CredentialId, Privilege, Revoked, WithdrawalKind};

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

    if fits { revocation::revoke(tx, deleted).map(drop) } else { unlisted::record(tx, kind) }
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
