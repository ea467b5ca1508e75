//! Gives and withdraws rights on a directory.

use super::ChangeResult;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::Failure;
use crate::operator::naming::remote_path::RemotePath;
use dfs_core::advice;
use dfs_core::model::ANONYMOUS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::InodeId;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{ChangedGrant, FileTarget, InvalidRights, Principal, Right, Rights};
use std::str::FromStr;

/// The two meanings of a list of rights.
#[derive(Clone, Copy, Debug)]
pub struct AllowedRights {
    /// For users, the main rights include history and `lock`.
    for_users: Rights,
    /// For the group `anonymous`, they do not.
    for_strangers: Rights,
}

impl FromStr for AllowedRights {
    type Err = InvalidRights;

    fn from_str(text: &str) -> Result<AllowedRights, InvalidRights> {
        Ok(AllowedRights {
            for_users: Rights::parse_complete(text)?,
            for_strangers: Rights::parse_narrowly(text)?,
        })
    }
}

/// What becomes of the rights that a grant had before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Earlier {
    /// The new rights are added to them.
    Kept,
    /// The grant has only the new rights.
    Replaced,
}

/// Gives a user or group rights on a directory.
pub async fn grant(
    client: &Client,
    path: &RemotePath,
    principal: Principal,
    allow: AllowedRights,
    earlier: Earlier,
) -> ChangeResult {
    let rights = if principal.is_anonymous() { allow.for_strangers } else { allow.for_users };
    // Ask first, because a name with a grant counts as known. The change reports any error.
    let is_known =
        client.grants().is_known(path.target(), principal.clone()).await.unwrap_or(Some(true));
    let outcome = match earlier {
        Earlier::Kept => client.grants().grant(path.target(), principal.clone(), rights).await,
        Earlier::Replaced => {
            client.grants().replace(path.target(), principal.clone(), rights).await
        }
    };
    let ChangedGrant { place, after, .. } = outcome.map_err(|error| explain(error, path))?;
    let after = if principal.is_anonymous() {
        client.grants().confirm(place.inode, &principal, rights).await?
    } else {
        after
    };

    let mut lines = vec![format!("{principal} has {after} on {path}")];
    if rights.has(Right::ListHistory) || rights.has(Right::ReadHistory) {
        lines.extend(note_snapshots(client, place.inode).await);
    }

    if earlier == Earlier::Replaced {
        let others = Rights::ALL.without(rights);
        lines.extend(note_inherited(client, path, &principal, place.inode, others).await);
    }

    // A grant to an unknown name succeeds, so warn in case it is a typo.
    if is_known.is_none() {
        lines.push(format!(
            "note: there are too many users to check that the {principal} has members"
        ));
    } else if is_known == Some(false) {
        lines.push(match principal {
            Principal::User(_) => format!(
                "note: there is no {principal}; the grant applies to any certificate with that name"
            ),
            Principal::Group(_) => format!("note: the {principal} has no members"),
        });
    }

    Ok(lines)
}

/// Removes rights from a user's or group's grant on a directory, and reports what remains.
pub async fn revoke(
    client: &Client,
    path: &RemotePath,
    principal: Principal,
    rights: Rights,
) -> ChangeResult {
    let outcome = client.grants().revoke(path.target(), principal.clone(), rights).await;
    let ChangedGrant { place, before, after } = outcome.map_err(|error| explain(error, path))?;

    // Fail if there was no grant, so that a mistyped name does not look like a success.
    if before.is_empty() {
        return Err(Failure::not_found(format_args!("{principal} has no grant on {path}")).hint(
            advice!(
                "{} shows where each right comes from",
                path.add_to(ShellCommand::dfs("grants"))
            ),
        ));
    }

    let mut lines = vec![if after.is_empty() {
        format!("{principal} no longer has a grant on {path}")
    } else {
        format!("{principal} has {after} on {path}")
    }];

    lines.extend(note_inherited(client, path, &principal, place.inode, rights).await);
    Ok(lines)
}

/// Warns about those of `rights` that a principal still has through a parent, or may through a group.
///
/// Ignores errors: a user who has just given up their own rights can no longer list the grants.
async fn note_inherited(
    client: &Client,
    path: &RemotePath,
    principal: &Principal,
    directory: InodeId,
    rights: Rights,
) -> Vec<String> {
    let mut lines = Vec::new();
    for grant in client.grants().on(path.target()).await.unwrap_or_default() {
        let (kept, place) = (grant.rights & rights, grant.name.or_root());
        if kept.is_empty() {
            continue;
        }
        match (&grant.principal, principal) {
            (own, _) if own == principal && grant.directory != directory => {
                lines.push(format!("note: it keeps {kept} there through its grant on {place}"));
            }
            (Principal::Group(group), Principal::User(_)) if group != ANONYMOUS => {
                lines.push(format!("note: members of {group} keep {kept} there, from {place}"));
            }
            _ => {}
        }
    }
    lines
}

/// Says that a new grant also opens snapshots, if there are any above, on or below its directory.
///
/// Ignores errors, because the grant has succeeded.
async fn note_snapshots(client: &Client, directory: InodeId) -> Option<String> {
    let grants = client.grants().on(FileTarget::Inode(directory)).await.unwrap_or_default();
    let grant = grants.iter().find(|grant| grant.directory == directory)?;

    let mut roots = client.tree().snapshot_roots().await.unwrap_or_default();
    roots.retain(|root| are_nested(&root.directory, &grant.name));
    let first = roots.first()?;

    Some(format!(
        "note: this also applies to the snapshots of {}{}, which may contain files that have \
         since been deleted or changed",
        first.directory.or_root(),
        if roots.len() > 1 { " and of other directories" } else { "" },
    ))
}

/// Returns true if two paths are equal, or one is below the other.
fn are_nested(first: &[u8], second: &[u8]) -> bool {
    fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
        path.split(|byte| *byte == b'/').filter(|component| !component.is_empty())
    }
    components(first).zip(components(second)).all(|(left, right)| left == right)
}

/// Converts an error of `grant` or `revoke` into a failure with a hint for the user.
fn explain(error: ClientError, path: &RemotePath) -> Failure {
    match error {
        ClientError::NotFound { .. } => Failure::not_found(format_args!(
            "no such directory: {path}"
        ))
        .hint(advice!("see {} for existing names, or create it with {}", "ls", "mkdir")),
        ClientError::Refused(Refusal::NotDirectory) => {
            Failure::refused(format_args!("{path} is a file, and only directories have grants"))
                .hint("specify its directory, or move it to a directory of its own")
        }
        other => other.into(),
    }
}
