//! Pauses users who have stopped signing in, and removes long-expired access keys.

use super::{access_key, binding};
use crate::cluster::{event, query};
use crate::state::{SIGN_INS, Transaction, USERS};
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::EXPIRED_CREDENTIALS_PER_ENTRY_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Binding, Decision};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Removes some long-expired access keys, and pauses some users who have stopped signing in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireCredentials;

impl ExpireCredentials {
    /// Returns true if the command would change anything at the time `now`.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn is_due(view: &dyn StateReader, now: WallTime) -> Result<bool, MetadataError> {
        Ok(!access_key::long_expired(view, now, 1)?.is_empty()
            || !pausing_users(view, now, 1)?.is_empty())
    }
}

/// Executes [`ExpireCredentials`]. Expired keys need no revocation, as a recovery keeps their expiry.
pub fn expire(tx: &mut Transaction<'_>, _: &ExpireCredentials) -> Result<(), MetadataError> {
    let now = tx.request.received;
    for id in access_key::long_expired(&tx.state, now, EXPIRED_CREDENTIALS_PER_ENTRY_MAX)? {
        access_key::remove(tx, &id)?;
    }
    pause_absent_users(tx)
}

/// Returns the time without a sign-in after which a bound user's credentials pause.
pub fn pause_after(view: &dyn StateReader) -> Result<Duration, MetadataError> {
    let (_, settings) = query::cluster(view)?.ok_or(Refusal::Unavailable)?;
    Ok(Duration::from_millis(settings.sign_in_pause_ms))
}

/// Returns up to `limit` users who pause by `time` unless they sign in, and when, soonest first.
///
/// # Errors
/// The state cannot be read.
pub fn pausing_users(
    view: &dyn StateReader,
    time: WallTime,
    limit: usize,
) -> Result<Vec<(String, WallTime)>, MetadataError> {
    let delay = pause_after(view)?;
    let first_spared = (time.0.saturating_sub(whole_milliseconds(delay)), String::new());
    let keys = SIGN_INS.range(..first_spared).keys(view, limit)?;
    Ok(keys.into_iter().map(|(signed_in, user)| (user, WallTime(signed_in).plus(delay))).collect())
}

/// Pauses some of the users who have not signed in for too long.
fn pause_absent_users(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let now = tx.request.received;
    for (user, _) in pausing_users(&tx.state, now, EXPIRED_CREDENTIALS_PER_ENTRY_MAX)? {
        let binding = USERS.referred(&tx.state, user.clone())?.binding;
        let binding = binding.ok_or_else(|| USERS.damaged(user.clone()))?;
        binding::store_binding(tx, &user, Some(Binding { is_paused: true, ..*binding }))?;
        event::add_for_request(tx, Decision::UserPaused { user })?;
    }
    Ok(())
}
