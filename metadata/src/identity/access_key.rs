//! Stores access keys, and derives their secrets from the cluster's secret.
//!
//! Each secret is an HMAC-SHA-256 (RFC 2104) of the key's id, user and salt. An imported secret is
//! encrypted with these HMAC values as the key stream, as in counter mode. So neither the log nor a
//! backup reveals a secret. Backups contain the cluster's secret only encrypted for the recovery key.

use crate::access::caller;
use crate::cluster::{origin, secret};
use crate::record::{AccessKeyRecord, SecretRecord};
use crate::state::{
    ACCESS_KEYS, KEY_DEADLINES, PROVIDERS, SECRETS, TARGETS, Transaction, USER_KEYS, USERS,
};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{
    ACCESS_KEYS_PER_USER_MAX, EXPIRED_KEY_KEPT, LINKS_PER_USER_MAX, LIST_PAGE_MAX, PROVIDERS_MAX,
    TARGETS_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AccessKeyId, AccessKeyInfo, AccessSecret, BucketRefusal, CredentialId, ImportKeySecret,
    KeySecret,
};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::AccessKey;
use serde::{Deserialize, Serialize};

/// Adds an access key, whose secret the leader has derived or encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddAccessKey {
    /// The key. Its creation time is set to the time of the request.
    pub record: AccessKeyRecord,
}

/// Returns for each provider's and target's secret, and for each key of the first page, whether it
/// was made with `secret`. That page is a random sample, unless the keys were imported.
pub fn made_with(secret: KeySecret, view: &dyn StateReader) -> Result<Vec<bool>, StateError> {
    let fingerprint = secret.fingerprint();
    let keys = ACCESS_KEYS.range(..).rows(view, LIST_PAGE_MAX)?;
    let providers = PROVIDERS.range(..).rows(view, PROVIDERS_MAX)?;
    let targets = TARGETS.range(..).rows(view, TARGETS_MAX)?;

    let sealed = providers.iter().filter_map(|(_, record)| record.settings.client_secret.as_ref());
    let sealed = sealed.chain(targets.iter().map(|(_, record)| &record.sealed));
    let keys = keys.iter().map(|(_, key)| key.fingerprint == fingerprint);
    Ok(keys.chain(sealed.map(|sealed| secret.open(sealed).is_some())).collect())
}

/// Returns true if a user belongs to a mirror. Such a user has no working access keys.
pub fn is_mirror_user(view: &dyn StateReader, user: &str) -> Result<bool, StateError> {
    Ok(USERS.get(view, user.to_owned())?.is_some_and(|record| record.settings.is_mirror))
}

/// Builds the command that adds an access key, and encrypts the secret if it is imported.
pub fn seal(
    view: &dyn StateReader,
    info: AccessKeyInfo,
    imported: Option<&AccessSecret>,
) -> Result<AddAccessKey, MetadataError> {
    if is_mirror_user(view, &info.user)? {
        return Err(Refusal::NotPermitted.into());
    }

    let secret = secret::cluster_secret(view)?;
    let encrypted =
        secret.apply_stream(&info, imported.map_or("", AccessSecret::reveal).as_bytes());
    Ok(AddAccessKey {
        record: AccessKeyRecord { info, fingerprint: secret.fingerprint(), encrypted },
    })
}

/// Returns an access key with its secret. The caller must be a gateway, or have created this key.
///
/// # Errors
/// [`BucketRefusal::NoSuchAccessKey`], [`BucketRefusal::SecretLost`].
pub fn access_key(view: &dyn StateReader, id: &AccessKeyId) -> Result<AccessKey, MetadataError> {
    let AccessKeyRecord { info, fingerprint, encrypted } = caller::usable_access_key(view, id)?;
    // A mirror's user never signs S3 requests.
    if is_mirror_user(view, &info.user)? {
        return Err(BucketRefusal::NoSuchAccessKey.into());
    }

    let secret = secret::cluster_secret(view)?;
    // The key was made with a different cluster secret, which a recovery has lost.
    if fingerprint != secret.fingerprint() {
        return Err(BucketRefusal::SecretLost.into());
    }

    // An imported secret is stored encrypted. Any other is derived from the cluster secret.
    let secret = if info.is_imported {
        let text = String::from_utf8(secret.apply_stream(&info, &encrypted)).unwrap_or_default();
        text.try_into().map_err(|_| ACCESS_KEYS.damaged(id.as_str().to_owned()))?
    } else {
        secret.access_secret(&info)
    };
    Ok(AccessKey { info, secret, token: None })
}

/// Returns true if access keys or client secrets were made with a secret that the cluster has lost.
///
/// # Errors
/// The state cannot be read.
pub fn lacks_key_secret(view: &dyn StateReader) -> Result<bool, StateError> {
    Ok(made_with(SecretRecord::read(view)?.keys, view)?.contains(&false))
}

/// Adds an access key. Fails if its id is taken, or if its user has too many keys.
pub fn add(
    tx: &mut Transaction<'_>,
    record: &AccessKeyRecord,
) -> Result<AccessKeyInfo, MetadataError> {
    let id = record.info.id.as_str().to_owned();
    let info = AccessKeyInfo { created: tx.request.time, ..record.info.clone() };

    // Links and other keys have separate limits.
    let is_link = info.id.is_link();
    let limit = if is_link { LINKS_PER_USER_MAX } else { ACCESS_KEYS_PER_USER_MAX };
    let mut own_ids = of_user(&tx.state, &info.user)?;
    own_ids.retain(|id| id.parse::<AccessKeyId>().is_ok_and(|id| id.is_link() == is_link));
    let mut own_count = own_ids.len();

    // Keys that have ended must not block the id, and give way when the user is at the limit.
    if own_count >= limit {
        for other_id in &own_ids {
            own_count -= usize::from(remove_if_ended(tx, other_id)?);
        }
    }
    remove_if_ended(tx, &id)?;

    if ACCESS_KEYS.contains(&tx.state, id.clone())? {
        return Err(BucketRefusal::AccessKeyExists.into());
    } else if own_count >= limit {
        let refusal =
            if is_link { BucketRefusal::TooManyLinks } else { BucketRefusal::TooManyAccessKeys };
        return Err(refusal.into());
    }

    if let Some(expires) = info.expires {
        tx.put(KEY_DEADLINES, (expires.0, id.clone()), &());
    }
    tx.put(USER_KEYS, (info.user.clone(), id.clone()), &());
    tx.put(ACCESS_KEYS, id, &AccessKeyRecord { info: info.clone(), ..record.clone() });
    origin::set_to_caller(tx, CredentialId::AccessKey(info.id.clone()))?;
    Ok(info)
}

/// Deletes an access key if it has expired, or its creator was revoked. Returns true if it did.
fn remove_if_ended(tx: &mut Transaction<'_>, id: &str) -> Result<bool, MetadataError> {
    let Some(AccessKeyRecord { info, .. }) = tx.get(ACCESS_KEYS, id.to_owned())? else {
        return Ok(false);
    };

    let has_expired = info.expires.is_some_and(|time| time <= tx.request.received);
    let is_over = has_expired || caller::has_access_key_ended(&tx.state, &info.id)?;
    if is_over {
        remove(tx, id)?;
    }
    Ok(is_over)
}

/// Deletes an access key that exists.
pub fn remove(tx: &mut Transaction<'_>, id: &str) -> Result<(), StateError> {
    let info = ACCESS_KEYS.referred(&tx.state, id.to_owned())?.info;
    if let Some(expires) = info.expires {
        tx.delete(KEY_DEADLINES, (expires.0, id.to_owned()));
    }

    origin::delete(tx, CredentialId::AccessKey(info.id));
    tx.delete(ACCESS_KEYS, id.to_owned());
    tx.delete(USER_KEYS, (info.user, id.to_owned()));
    Ok(())
}

/// Returns up to `limit` access keys that expired more than [`EXPIRED_KEY_KEPT`] before `now`.
pub fn long_expired(
    view: &dyn StateReader,
    now: WallTime,
    limit: usize,
) -> Result<Vec<String>, StateError> {
    let first_kept = (now.0.saturating_sub(whole_milliseconds(EXPIRED_KEY_KEPT)), String::new());
    let keys = KEY_DEADLINES.range(..first_kept).keys(view, limit)?;
    Ok(keys.into_iter().map(|(_, id)| id).collect())
}

/// Returns the ids of a user's access keys.
pub fn of_user(view: &dyn StateReader, user: &str) -> Result<Vec<String>, StateError> {
    let key = |id: &str| (user.to_owned(), id.to_owned());
    // "~" sorts after every key id.
    let keys = USER_KEYS
        .range(key("")..key("~"))
        .keys(view, ACCESS_KEYS_PER_USER_MAX + LINKS_PER_USER_MAX)?;
    Ok(keys.into_iter().map(|(_, id)| id).collect())
}

/// Restores the secret from which access keys are derived, after a recovery lost it.
///
/// Fails unless an existing access key or client secret was made with this secret.
pub fn import(
    tx: &mut Transaction<'_>,
    &ImportKeySecret { secret }: &ImportKeySecret,
) -> Result<(), MetadataError> {
    // This also refuses the command when it is replayed from a backup, where its secret is a
    // placeholder. The recovery then draws a new secret.
    made_with(secret, &tx.state)?.contains(&true).ok_or(Refusal::NotFound)?;

    tx.put(SECRETS, (), &SecretRecord { keys: secret, ..SecretRecord::read(&tx.state)? });
    Ok(())
}
