//! Tracks when the certificate of each key expires, and finds keys that nobody renews.
//!
//! The leader records a key's first certificate, and a renewed one once it is in use. The rows stay
//! for as long as their keys are listed, even through a recovery. See docs/internals/mirrors.md.

use super::holder;
use crate::state::{HOLDERS, KEY_EXPIRIES, ORIGINS, Transaction, USERS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::health::EXPIRY_WARNING;
use dfs_core::limit::CERTIFICATE_VALIDITY_MS;
use dfs_core::model::CredentialId;
use dfs_core::types::id::{KeyId, Role};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::{ExpiringKeys, KeyExpiry};
use dfs_core::wire::problem::Problem;
use serde::{Deserialize, Serialize};

/// Records that keys have certificates that are valid until some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordExpiry {
    /// The keys. Unknown ones, and those with a later certificate, are skipped.
    pub keys: Vec<KeyId>,
    /// When the certificates expire.
    pub expires: WallTime,
}

/// The result of [`scan_expiries`].
#[derive(Clone, Debug, Default)]
pub struct ExpiryScan {
    /// The problems with users' keys.
    pub problems: Vec<Problem>,
    /// Number of keys that were read.
    pub key_count: u32,
}

/// Applies [`RecordExpiry`].
pub fn record(tx: &mut Transaction<'_>, command: &RecordExpiry) -> Result<(), MetadataError> {
    for &key in &command.keys {
        if is_expiry_new(&tx.state, key, command.expires)? {
            tx.put(KEY_EXPIRIES, key, &command.expires.0);
        }
    }
    Ok(())
}

/// Returns true if [`RecordExpiry`] would change the key's expiry.
///
/// # Errors
/// The state cannot be read.
pub fn is_expiry_new(
    view: &dyn StateReader,
    key: KeyId,
    expires: WallTime,
) -> Result<bool, StateError> {
    Ok(KEY_EXPIRIES.get(view, key)? < Some(expires.0)
        && holder::accepted_holder(view, key)?.is_some())
}

/// Returns a key's expiry. Without a record, estimates it from the key's first certificate.
pub fn of_key(
    view: &dyn StateReader,
    key: KeyId,
    now: WallTime,
) -> Result<Option<KeyExpiry>, StateError> {
    let expiry = |time_ms: u64, is_estimate| KeyExpiry {
        time: WallTime(time_ms),
        is_estimate,
        has_passed: time_ms <= now.0,
    };

    if let Some(time_ms) = KEY_EXPIRIES.get(view, key)? {
        return Ok(Some(expiry(time_ms, false)));
    }
    // An external authority can choose any validity.
    if !HOLDERS.contains(view, key)? {
        return Ok(None);
    }

    let origin = ORIGINS.get(view, CredentialId::Key(key))?;
    Ok(origin.map(|origin| expiry(origin.made.0.saturating_add(CERTIFICATE_VALIDITY_MS), true)))
}

/// Finds the users' keys that are within [`EXPIRY_WARNING`] of their expiry, before or after it.
///
/// The key of an administrator or a mirror is a warning during that time, and then a notice until
/// it is revoked. Other keys are only a notice.
///
/// # Errors
/// The state cannot be read.
pub fn scan_expiries(view: &dyn StateReader, now: WallTime) -> Result<ExpiryScan, StateError> {
    let mut warning = None;
    let mut notice = None;
    let mut key_count = 0;
    let mut holders = HOLDERS.range(..).scan();
    while let Some((key, holder)) = holders.next(view)? {
        key_count += 1;
        if !matches!(holder.role, Role::Client | Role::Admin) {
            continue;
        }

        let Some(expiry) = of_key(view, key, now)? else { continue };
        let is_near = expiry.time.0.abs_diff(now.0) <= whole_milliseconds(EXPIRY_WARNING);
        if !(is_near || expiry.has_passed) || holder::is_ended(view, key, &holder)? {
            continue;
        }

        let user = USERS.get(view, holder.name.clone())?;
        let settings = user.map_or_default(|user| user.settings);
        let is_essential = holder.role == Role::Admin || settings.is_mirror;
        if settings.is_disabled || !(is_essential || is_near) {
            continue;
        }

        let group = if is_essential && is_near { &mut warning } else { &mut notice };
        add(group, ExpiringKeys { count: 1, key, holder, is_mirror: settings.is_mirror, expiry });
    }

    let problems = [warning.map(Problem::KeysExpire), notice.map(Problem::IdleKeys)];
    Ok(ExpiryScan { problems: problems.into_iter().flatten().collect(), key_count })
}

/// Adds a key to a group, which names the next key to expire: that one can still be saved.
fn add(group: &mut Option<Box<ExpiringKeys>>, key: ExpiringKeys) {
    let rank = |keys: &ExpiringKeys| (keys.expiry.has_passed, keys.expiry.time);
    match group {
        None => *group = Some(Box::new(key)),
        Some(keys) if rank(&key) < rank(keys) => {
            **keys = ExpiringKeys { count: keys.count + 1, ..key };
        }
        Some(keys) => keys.count += 1,
    }
}
