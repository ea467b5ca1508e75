//! Adds, changes and removes users.

use super::quota::check_countable;
use super::{ChangeResult, PlannedChange, descent};
use crate::admin::cluster::PreparedDescent;
use crate::files::client::Client;
use crate::files::error::ClientError;
use crate::operator::failure::Failure;
use crate::operator::home::{check_default_home, home_sharers};
use crate::operator::report::UserSettingsReport;
use dfs_core::advice;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::types::name::FileName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{
    ChangeUser, FileTarget, HOMES, LimitChange, MirrorRefusal, Quota, QuotaChange, UserInfo,
    UserSettings,
};

/// The bucket limit of the user that `s3 key create` adds for an administrator.
const FIRST_BUCKETS: u32 = 100;

/// The directory to which a new user gets full access.
#[derive(Debug)]
pub enum NewHome {
    /// No directory.
    None,
    /// `home/NAME`, unless others control it.
    Usual,
    /// This directory, whoever controls it.
    Chosen(FileName),
}

/// A change of a user's settings.
#[derive(Debug, Default)]
pub struct UserEdit {
    /// The size limit.
    pub bytes: LimitChange,
    /// The file limit. Without it, the limit follows the size, unless somebody has chosen it.
    pub files: Option<LimitChange>,
    /// How many buckets the user may own.
    pub buckets: Option<u32>,
    /// The other settings. Its name and quota are ignored.
    pub others: ChangeUser,
}

/// Plans to add a user.
pub async fn plan_addition<'c>(
    client: &'c Client,
    name: &'c str,
    home: NewHome,
    settings: UserSettings,
) -> Result<PlannedChange<'c>, Failure> {
    // Report a name conflict before any other problem.
    match client.users().show(name).await {
        Err(ClientError::Refused(Refusal::UnknownUser { .. })) => {}
        Err(error) => return Err(error.into()),
        Ok(user) => {
            let refusal = Refusal::of_existing_user(name, user.binding.as_deref());
            return Err(ClientError::Refused(refusal).into());
        }
    }

    let home = match home {
        NewHome::None => None,
        NewHome::Usual => {
            let home = FileName::new(format!("{HOMES}/{name}")).map_err(ClientError::from)?;
            check_default_home(client, &home, settings.owner).await?;
            Some(home)
        }
        NewHome::Chosen(home) => Some(home),
    };

    // The home can be an existing directory, whose trash the quota then bounds.
    let deletion = match home.clone().filter(|_| settings.quota != Quota::default()) {
        Some(home) => {
            if settings.quota.bytes.is_some() {
                check_countable(client.tree(), home.clone().into()).await?;
            }
            client.tree().trash().deletion_by_quota(home.into(), settings.quota.into()).await?
        }
        None => None,
    };

    Ok(PlannedChange::new(deletion, async move {
        match client.users().add_with_settings(name, home.clone(), settings).await {
            Err(error @ ClientError::Refused(Refusal::Mirror(MirrorRefusal::ReadOnly))) => {
                return Err(Failure::from(error).hint(advice!(
                    "create the home directory at the mirror's source first, or use {:#} or {:#}",
                    "--home",
                    "--no-home"
                )));
            }
            result => result?,
        }

        let quota = if settings.quota == Quota::default() {
            String::new()
        } else {
            format!(" and a quota of {}", settings.quota)
        };
        let Some(home) = home else {
            return Ok(vec![
                advice!("added {name}; give them access with {}", "grant").to_string(),
            ]);
        };
        let mut lines = vec![format!("added {name} with full access to {home}{quota}")];
        lines.extend(home_sharers(client, name, home).await);
        Ok(lines)
    }))
}

/// Adds a user named after the calling administrator, and returns a line that says so.
///
/// Only users can have access keys. Fails if the caller is not an administrator.
pub async fn add_own_user(client: &Client, user: &str) -> Result<String, Failure> {
    if client.identity().role != Role::Admin {
        let failure =
            Failure::from(ClientError::Refused(Refusal::UnknownUser { user: user.to_owned() }));
        return Err(failure.hint(advice!(
            "a key must belong to an existing user; ask an administrator to run {}",
            ShellCommand::dfs("users add").operand(user)
        )));
    }

    let home_directory = None;
    client.users().add(user, home_directory).await?;
    allow_first_buckets(client, user, FIRST_BUCKETS).await?;
    Ok(format!(
        "added the user {user}, who may own {FIRST_BUCKETS} buckets; an access key never has \
         administrator privileges"
    ))
}

/// Sets the bucket limit of a user who was just added, and returns a line that says so.
pub async fn allow_first_buckets(
    client: &Client,
    name: &str,
    buckets: u32,
) -> Result<String, Failure> {
    let set = ShellCommand::dfs("users set").operand(name).option("--buckets", buckets.to_string());
    let hint = advice!("finish with {}", set);
    allow_buckets(client, name, 0, buckets).await.map_err(|failure| failure.hint(hint))
}

async fn allow_buckets(
    client: &Client,
    name: &str,
    seen: u32,
    buckets: u32,
) -> Result<String, Failure> {
    client.edits().bucket_limit(name, seen, buckets).await?;
    Ok(format!("{name} may own {}", count(buckets.into(), "bucket", "buckets")))
}

/// Plans to change the settings of a user, as they were `seen`.
pub async fn plan_edit<'c>(
    client: &'c Client,
    seen: &'c UserInfo,
    edit: UserEdit,
) -> Result<PlannedChange<'c>, Failure> {
    let UserEdit { bytes, files, buckets, others } = edit;
    let name = &seen.name;
    let quota = seen.settings.quota;
    let usual = quota.changed(QuotaChange::of_user(LimitChange::Set(quota.bytes), None));
    let files = files.or((quota != usual).then_some(LimitChange::Keep));

    let nothing = ChangeUser { name: name.clone(), ..ChangeUser::default() };
    let change =
        ChangeUser { name: name.clone(), quota: QuotaChange::of_user(bytes, files), ..others };

    // A bucket has no hard links to the outside, but a home can.
    let newly_limited_home = change.home.or(seen.home.filter(|_| quota.bytes.is_none()));
    if let Some(home) = newly_limited_home
        && quota.changed(change.quota).bytes.is_some()
    {
        check_countable(client.tree(), FileTarget::Inode(home)).await?;
    }
    let deletions = client.deletions_by_user_change(&change).await?;

    Ok(PlannedChange::new(deletions, async move {
        let mut lines = Vec::new();
        if change != nothing {
            client.edits().user_quota(quota, change).await?;
            let settings = client.users().show(name).await?.settings;
            lines.push(format!("{name}: {}", UserSettingsReport::from(settings).phrase()));
        }
        if let Some(buckets) = buckets {
            lines.push(allow_buckets(client, name, seen.buckets_max, buckets).await?);
        }
        Ok(lines)
    }))
}

/// Fails if one of `users` is not among those who were removed from `group`.
pub fn check_were_members(
    group: &str,
    users: &[String],
    removed_users: &[String],
) -> Result<(), Failure> {
    match users.iter().find(|user| !removed_users.contains(user)) {
        Some(user) => Err(Failure::not_found(format_args!("{user} was not a member of {group}"))
            .hint(advice!("see {}", "groups list"))),
        None => Ok(()),
    }
}

/// Checks the name of a user who is to be removed. `force` accepts one that was never added.
pub async fn check_removal(client: &Client, name: &str, force: bool) -> Result<(), Failure> {
    match client.users().show(name).await {
        // Reject an unknown name: a typo would ban that name permanently, and the intended user
        // would keep access.
        Err(error @ ClientError::Refused(Refusal::UnknownUser { .. })) if !force => {
            return Err(Failure::from(error).hint(advice!(
                "see {}; {:#} blocks a name that was never added",
                "users list",
                "--force"
            )));
        }
        // Accept an already removed user, because an earlier run may have exited before it revoked
        // the grants.
        Ok(_)
        | Err(ClientError::Refused(Refusal::UnknownUser { .. } | Refusal::UserRemoved { .. })) => {}
        Err(error) => return Err(error.into()),
    }

    Ok(())
}

/// Removes a user permanently, and revokes the credentials that end with the user.
pub async fn remove(client: &Client, name: &str, descendants: PreparedDescent) -> ChangeResult {
    client.users().remove(name).await?;
    let mut lines = vec![format!("removed {name}; their files were kept")];
    lines.extend(descent::finish(client, descendants).await?);
    Ok(lines)
}
