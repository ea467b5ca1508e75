//! Keeps a recovery from silently losing the withdrawals that did not fit in the revocation list.
//!
//! One entry, [`Revoked::Unlisted`], stands for all such withdrawals of a period, and reaches the
//! storage nodes like any other. A state from before the end of that period may lack some of them.
//! After a recovery from it, the cluster waits until an administrator confirms:
//!
//! - For rights, it serves only administrators.
//! - For locks, it deletes no recovered version in a bucket with object lock.

use super::revocation;
use crate::state::{REVOKED, Transaction, UNCONFIRMED_RECOVERY};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::{UNLISTED_FOR_GOOD_FROM, UNLISTED_PERIOD_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ConfirmRecovery, Revoked, WithdrawalKind};
use dfs_core::types::time::ClusterTime;

/// Records that the revocation list lacks a withdrawal of this transaction.
pub fn record(tx: &mut Transaction<'_>, kind: WithdrawalKind) -> Result<(), MetadataError> {
    tx.request.needs_backup = true;
    if tx.state.level < FormatLevel::RELEASE_0_5 || is_covered(tx, kind)? {
        return Ok(());
    }

    let is_last = tx.counters.revocations >= UNLISTED_FOR_GOOD_FROM;
    let period_ms = if is_last { u64::MAX } else { UNLISTED_PERIOD_MS };
    let until = ClusterTime(tx.counters.time.0.saturating_add(period_ms));
    revocation::revoke(tx, &Revoked::Unlisted { kind, until }).map(drop)
}

/// Returns true if an entry stands for the unlisted withdrawals at the state's time.
fn is_covered(tx: &Transaction<'_>, kind: WithdrawalKind) -> Result<bool, StateError> {
    // The table sorts these entries by descending time.
    let entry = |until| Revoked::Unlisted { kind, until };
    let entries = REVOKED.range(entry(ClusterTime(u64::MAX))..=entry(tx.counters.time));
    Ok(!entries.keys(&tx.state, 1)?.is_empty())
}

/// Asks for a confirmation if unlisted withdrawals may have followed a restored state.
pub fn check_restored(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for kind in WithdrawalKind::ALL {
        if is_covered(tx, kind)? {
            await_confirmation(tx, kind);
        }
    }
    Ok(())
}

/// Records that a recovery may have lost withdrawals of this kind.
pub fn await_confirmation(tx: &mut Transaction<'_>, kind: WithdrawalKind) {
    tx.put(UNCONFIRMED_RECOVERY, kind, &());
}

/// Executes [`ConfirmRecovery`].
pub fn confirm(
    tx: &mut Transaction<'_>,
    &ConfirmRecovery { kind }: &ConfirmRecovery,
) -> Result<bool, MetadataError> {
    let was_awaited = is_unconfirmed(&tx.state, kind)?;
    if was_awaited {
        tx.delete(UNCONFIRMED_RECOVERY, kind);
    }
    Ok(was_awaited)
}

/// Returns true if a recovery may have lost withdrawals of this kind, and nobody has confirmed it.
///
/// # Errors
/// The state cannot be read.
pub fn is_unconfirmed(view: &dyn StateReader, kind: WithdrawalKind) -> Result<bool, StateError> {
    UNCONFIRMED_RECOVERY.contains(view, kind)
}

/// Fails while the cluster may have rights that were withdrawn before a recovery.
///
/// # Errors
/// [`Refusal::RightsUnconfirmed`].
pub fn check_rights_confirmed(view: &dyn StateReader) -> Result<(), MetadataError> {
    if is_unconfirmed(view, WithdrawalKind::Rights)? {
        return Err(Refusal::RightsUnconfirmed.into());
    }
    Ok(())
}
