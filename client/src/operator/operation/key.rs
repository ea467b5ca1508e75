//! Creates access keys, and checks share links.

use super::user::add_own_user;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{AccessKey, KeyLimits, Right, UserInfo};

/// Creates a key for `user`, or else for the caller.
///
/// An administrator without a user gets one first. The second result then says so.
pub async fn create_key(
    client: &Client,
    user: Option<&str>,
    limits: KeyLimits,
) -> Result<(AccessKey, Option<String>), Failure> {
    let keys = client.access_keys();
    match keys.create_limited(user, limits.clone()).await {
        Err(ClientError::Refused(Refusal::UnknownUser { user: name })) if user.is_none() => {
            let line = add_own_user(client, &name).await?;
            Ok((keys.create_limited(user, limits).await?, Some(line)))
        }
        result => Ok((result?, None)),
    }
}

/// Fails unless `user` can share `name`. A link's key has no administrator's rights.
pub async fn check_readable(
    client: &Client,
    user: &UserInfo,
    name: &FileName,
) -> Result<(), Failure> {
    let grants = client.grants().usable_by(user).await?;
    let covers = |directory: &NameBytes| {
        directory.is_empty() || name.as_bytes().starts_with(&[directory, &b"/"[..]].concat())
    };
    if grants.iter().any(|grant| grant.rights.has(Right::Read) && covers(&grant.name)) {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Denied,
        format_args!("no grant lets {} read this file", user.name),
    )
    .hint("a link has the rights of your grants, even if you are an administrator"))
}
