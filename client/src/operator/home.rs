//! Checks whether an existing directory is safe as a new user's home.

use crate::files::client::Client;
use crate::operator::failure::Failure;
use dfs_core::advice;
use dfs_core::types::name::FileName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{FileAttributes, FileOwner, Grant, Principal};

/// The mode bit that lets all users write.
const OTHER_WRITE: u32 = 0o002;

/// Says how a home's owner or mode lets others than `user` and root change it in a shared mount.
fn home_exposure(home: FileAttributes, user: Option<FileOwner>) -> Option<String> {
    if let Some((owner, user)) = home.owner.zip(user)
        && ![0, user.user].contains(&owner.user)
    {
        return Some(format!("belongs to uid {}", owner.user));
    }

    let is_open = home.mode.is_some_and(|mode| u32::from(mode) & OTHER_WRITE != 0);
    is_open.then(|| "is writable by all users".to_owned())
}

/// Refuses an existing directory as a new user's default home if others control it.
///
/// # Errors
/// That refusal, or the cluster cannot be asked.
pub async fn check_default_home(
    client: &Client,
    home: &FileName,
    user: Option<FileOwner>,
) -> Result<(), Failure> {
    let entry = client.tree().find(home.clone()).await?;
    let Some(exposure) = entry.and_then(|entry| home_exposure(entry.attributes(), user)) else {
        return Ok(());
    };

    let failure = Failure::already_exists(format_args!("{home} exists and {exposure}"));
    let accept = ShellCommand::dfs("users add").option("--home", home);
    Err(failure.hint(advice!("move it aside, or accept it with {}", accept)))
}

/// Names the other users and groups that have rights in a new user's home.
pub async fn home_sharers(client: &Client, user: &str, home: FileName) -> Vec<String> {
    let grants = match client.grants().on(home).await {
        Ok(grants) => grants,
        // Only warn: the user exists now, and still needs a way to sign in.
        Err(error) => return vec![format!("cannot list who else has rights there: {error}")],
    };

    let new_user = Principal::User(user.to_owned());
    let others = grants.into_iter().filter(|grant| grant.principal != new_user);
    Vec::from_iter(others.map(|Grant { name, principal, rights, .. }| {
        format!(
            "note: {principal} also has {rights} there, through its grant on {}",
            name.or_root()
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallTime;

    #[test]
    fn a_home_is_exposed_by_another_owner_or_an_open_mode() {
        let owner = |user| Some(FileOwner { user, group: 100 });
        let is_exposed = |user, mode: u32| {
            let home = FileAttributes {
                owner: owner(user),
                mode: Some(mode.into()),
                ..WallTime(1).into()
            };
            home_exposure(home, owner(1001)).is_some()
        };

        assert!(!is_exposed(1001, 0o755) && !is_exposed(0, 0o755));
        assert!(is_exposed(1002, 0o700) && is_exposed(1001, 0o777));
    }
}
