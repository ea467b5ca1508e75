//! Authenticates the signer of an S3 request, and issues temporary keys. See
//! docs/internals/identity.md.
//!
//! [`authenticate`] needs the clock and a secret, so the leader calls it when a request arrives.
//! [`Access`] checks the rest again in the state that the request reads or changes.

use super::access_key;
use crate::access::Access;
use crate::access::caller::{self, SignerRights};
use crate::cluster::query;
use crate::inode::level_4;
use crate::inode::requester::Rules;
use crate::record::Caller;
use crate::table::{MetadataError, StateReader};
use dfs_core::limit::TEMPORARY_KEY_SECONDS;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AccessKeyId, AccessKeyInfo, BucketRefusal, KeyParent, SessionToken, Signer, TemporaryKey,
};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{AccessKey, AssumeRole, FetchAccessKey, SignMultipart};
use std::time::Duration;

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
        token.is_authentic(&secret).ok_or(BucketRefusal::NoSuchAccessKey)?;
        // Report the expiry even if the parent has been removed since.
        check_expiry(Some(token.key.expires), now)?;
    }

    let rights = caller::resolve(view, signer, Rules::Current)?;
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
    TEMPORARY_KEY_SECONDS.contains(&limits.seconds).ok_or(Refusal::Malformed)?;
    if let Some(scope) = &limits.scope {
        scope.check().map_err(BucketRefusal::Scope)?;
        level_4::check_scope(view, scope)?;
    }

    let SignerRights { user, expires: parent_expiry, .. } = caller::of_parent(view, &parent)?;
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
