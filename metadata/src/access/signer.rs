//! Finds the user and the limits of a request's signer, and issues temporary keys. See
//! docs/internals/identity.md.
//!
//! [`authenticate`] needs the clock and a secret, so the leader calls it when a request arrives.
//! [`resolve`] needs neither, and runs again in the state that the request reads or changes.

use super::{Access, sign_on};
use crate::cluster::{access_key, query};
use crate::inode::level_4;
use crate::inode::requester::{NOBODY, Rules};
use crate::record::Caller;
use crate::state::Transaction;
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::{EXPIRED_CREDENTIALS_PER_ENTRY_MAX, TEMPORARY_KEY_SECONDS};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AccessKeyId, AccessKeyInfo, BucketRefusal, KeyParent, KeyScope, SessionToken, Signer,
    TemporaryKey,
};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{AccessKey, AssumeRole, FetchAccessKey, SignMultipart};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Whose rights a signer has, and their limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignerRights {
    /// The user.
    pub user: String,
    /// When the key expires, if ever.
    pub expires: Option<WallTime>,
    /// The paths to which the key is limited, if any.
    pub scope: Option<KeyScope>,
}

/// Removes some long-expired access keys, and pauses some users who have stopped signing in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireCredentials;

impl SignerRights {
    /// Returns all rights of a user, for ever.
    pub(super) fn of(user: &str) -> SignerRights {
        SignerRights { user: user.to_owned(), expires: None, scope: None }
    }
}

/// Returns a signer's rights. Fails if its key, or the parent of its key, has ended.
pub(super) fn resolve(
    view: &dyn StateReader,
    signer: &Signer,
    rules: Rules,
) -> Result<SignerRights, MetadataError> {
    let read =
        |scope: &KeyScope| if rules == Rules::Level4 { scope.at_level_4() } else { scope.clone() };
    match signer {
        Signer::Anonymous => Ok(SignerRights::of(NOBODY)),
        Signer::Key(id, salt) => {
            let rights = of_key(view, id, *salt)?;
            Ok(SignerRights { scope: rights.scope.as_ref().map(read), ..rights })
        }
        Signer::Temporary(token) => {
            let parent = of_parent(view, &token.key.parent)?;
            let scope = match (parent.scope.as_ref().map(read), token.key.scope.as_ref().map(read))
            {
                (Some(outer), Some(inner)) => Some(outer.intersect(&inner)),
                (outer, inner) => outer.or(inner),
            };
            Ok(SignerRights { user: parent.user, expires: Some(token.key.expires), scope })
        }
    }
}

fn of_key(
    view: &dyn StateReader,
    id: &AccessKeyId,
    salt: u64,
) -> Result<SignerRights, MetadataError> {
    let info = access_key::usable(view, id)?.info;
    // The salt tells this key apart from an earlier key with the same id.
    if info.salt != salt {
        return Err(BucketRefusal::NoSuchAccessKey.into());
    }
    Ok(SignerRights { user: info.user, expires: info.expires, scope: info.scope })
}

fn of_parent(view: &dyn StateReader, parent: &KeyParent) -> Result<SignerRights, MetadataError> {
    match parent {
        KeyParent::Key(id, salt) => of_key(view, id, *salt),
        KeyParent::Binding { user, binding, provider } => {
            if sign_on::is_binding_current(view, user, *binding, *provider)? {
                Ok(SignerRights::of(user))
            } else {
                Err(BucketRefusal::NoSuchAccessKey.into())
            }
        }
    }
}

/// Checks the MAC of a signer's session token and the expiry of its key, and returns its rights.
///
/// # Errors
/// [`BucketRefusal::NoSuchAccessKey`], [`BucketRefusal::KeyExpired`].
pub fn authenticate(
    view: &dyn StateReader,
    signer: &Signer,
    now: WallTime,
) -> Result<SignerRights, MetadataError> {
    if let Signer::Temporary(token) = signer {
        let secret = query::token_secret(view)?.ok_or(Refusal::Unavailable)?;
        if !token.is_authentic(&secret) {
            return Err(BucketRefusal::NoSuchAccessKey.into());
        }
        // Report the expiry even if the parent has been removed since.
        check_expiry(Some(token.key.expires), now)?;
    }

    let rights = resolve(view, signer, Rules::Current)?;
    check_expiry(rights.expires, now)?;
    Ok(rights)
}

/// Fails with [`BucketRefusal::KeyExpired`] if `expires` has passed.
///
/// # Errors
/// That refusal.
pub fn check_expiry(expires: Option<WallTime>, now: WallTime) -> Result<(), Refusal> {
    if expires.is_some_and(|time| time <= now) {
        Err(BucketRefusal::KeyExpired.into())
    } else {
        Ok(())
    }
}

/// Returns a key with its secret, for a gateway that checks a signature.
///
/// # Errors
/// The key is unknown or has expired, or a recovery lost its secret.
pub fn fetch_access_key(
    view: &dyn StateReader,
    request: &FetchAccessKey,
    now: WallTime,
) -> Result<AccessKey, MetadataError> {
    match request {
        FetchAccessKey::Stored(id) => {
            let key = access_key::access_key(view, id)?;
            check_expiry(key.info.expires, now)?;
            Ok(key)
        }
        FetchAccessKey::Temporary(token) => temporary_key(view, token.clone(), now),
    }
}

fn temporary_key(
    view: &dyn StateReader,
    token: Box<SessionToken>,
    now: WallTime,
) -> Result<AccessKey, MetadataError> {
    let rights = authenticate(view, &Signer::Temporary(token.clone()), now)?;
    let secret = token.access_secret(&query::token_secret(view)?.ok_or(Refusal::Unavailable)?);

    // Leave out the scope: gateways cache this key, and its token already has one.
    let info = AccessKeyInfo {
        expires: rights.expires,
        ..AccessKeyInfo::new(token.key.id.clone(), rights.user)
    };
    Ok(AccessKey { info, secret, token: Some(token) })
}

/// Returns the MAC of a multipart upload's id. It proves that an anonymous caller began the upload.
///
/// # Errors
/// The cluster is not initialised.
pub fn sign_multipart(
    view: &dyn StateReader,
    SignMultipart(id): SignMultipart,
) -> Result<u64, MetadataError> {
    let secret = query::token_secret(view)?.ok_or(Refusal::Unavailable)?;
    Ok(secret.sign_multipart(id))
}

/// Issues a temporary key. `random` must be random, and determines the key's id.
///
/// # Errors
/// The limits are invalid, the parent has ended, or its user is disabled.
pub fn issue_temporary_key(
    view: &dyn StateReader,
    parent: KeyParent,
    limits: &AssumeRole,
    random: u128,
    now: WallTime,
) -> Result<AccessKey, MetadataError> {
    if !TEMPORARY_KEY_SECONDS.contains(&limits.seconds) {
        return Err(Refusal::Malformed.into());
    }
    if let Some(scope) = &limits.scope {
        scope.check().map_err(BucketRefusal::Scope)?;
        level_4::check_scope(view, scope)?;
    }

    let SignerRights { user, expires: parent_expiry, .. } = of_parent(view, &parent)?;
    Access::of(view, &Caller::Client(user))?;

    let requested_expiry = now.plus(Duration::from_secs(limits.seconds.into()));
    let key = TemporaryKey {
        id: AccessKeyId::temporary(random),
        parent,
        expires: parent_expiry.map_or(requested_expiry, |time| time.min(requested_expiry)),
        scope: limits.scope.clone(),
    };
    let secret = query::token_secret(view)?.ok_or(Refusal::Unavailable)?;
    temporary_key(view, Box::new(SessionToken::issue(&secret, key)), now)
}

impl ExpireCredentials {
    /// Returns true if the command would change anything at the time `now`.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn is_due(view: &dyn StateReader, now: WallTime) -> Result<bool, MetadataError> {
        Ok(!access_key::long_expired(view, now, 1)?.is_empty()
            || !sign_on::pausing_users(view, now, 1)?.is_empty())
    }
}

/// Executes [`ExpireCredentials`]. Expired keys need no revocation, as a recovery keeps their expiry.
pub fn expire(tx: &mut Transaction<'_>, _: &ExpireCredentials) -> Result<(), MetadataError> {
    let now = tx.request.received;
    for id in access_key::long_expired(&tx.state, now, EXPIRED_CREDENTIALS_PER_ENTRY_MAX)? {
        access_key::remove(tx, &id)?;
    }
    sign_on::pause_absent_users(tx)
}
