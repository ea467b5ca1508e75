//! The options that `users add` and `users set` share.

use crate::command::deletion::DeletionArgs;
use crate::verb::file::quota::file_limit;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::input::byte_limit;
use dfs_client::operation::user::{UserEdit, plan_edit};
use dfs_client::report::moment::parse_span;
use dfs_client::{Client, FileName, World};
use dfs_core::limit::RETENTION_DAYS_MAX;
use dfs_core::wire::metadata::{
    ChangeUser, FileOwner, LimitChange, Quota, QuotaChange, UserSettings,
};

#[derive(Args, Debug)]
pub struct SettingArgs {
    /// Owner of a new home directory and of the files that the user creates with the command line,
    /// S3 or a personal mount
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    uid: Option<u32>,
    /// Group of those files [default: the uid]
    #[arg(long, value_name = "N", requires = "uid", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    gid: Option<u32>,
    /// Combined size limit for the user's home directory and buckets, such as 100GiB, or none
    #[arg(long, value_name = "SIZE", value_parser = byte_limit)]
    quota: Option<LimitChange>,
    /// Maximum number of files and directories in them, such as 1M, or none [default: one per 16
    /// KiB of --quota, at least 10k]
    #[arg(long, value_name = "N", value_parser = file_limit)]
    files: Option<LimitChange>,
    /// Maximum number of S3 buckets that the user can own
    #[arg(long, value_name = "N")]
    pub buckets: Option<u32>,
    /// Let the user enable object lock, with this maximum retention period, such as 90d, or none
    #[arg(long, value_name = "TIME", value_parser = lock_days)]
    object_lock: Option<u32>,
    #[command(flatten)]
    pub deletion: DeletionArgs,
}

/// Parses the argument of `--object-lock` into days, rounded up. `none` means 0.
fn lock_days(text: &str) -> Result<u32, String> {
    const SECONDS_PER_DAY: u64 = 24 * 3600;

    let seconds = if text == "none" {
        0
    } else {
        parse_span(text).map_err(|error| error.to_string())?.as_secs()
    };
    match u32::try_from(seconds.div_ceil(SECONDS_PER_DAY)) {
        Ok(days) if u64::from(days) <= RETENTION_DAYS_MAX => Ok(days),
        _ => Err(format!("the maximum retention period is {RETENTION_DAYS_MAX}d")),
    }
}

impl SettingArgs {
    fn owner(&self) -> Option<FileOwner> {
        self.uid.map(|user| FileOwner { user, group: self.gid.unwrap_or(user) })
    }

    /// Returns the settings for a new user, with defaults for the options that were not given.
    pub fn of_new_user(&self) -> UserSettings {
        let change = QuotaChange::of_user(self.quota.unwrap_or_default(), self.files);
        let quota = Quota::default().changed(change);
        let lock_days = self.object_lock.unwrap_or(0);
        UserSettings { owner: self.owner(), quota, lock_days, ..UserSettings::default() }
    }

    /// Applies the options to the existing user `name`. `drops_owner` is `--no-uid`.
    pub async fn set(
        &self,
        world: &World,
        client: &Client,
        name: &str,
        drops_owner: bool,
        home: Option<&FileName>,
    ) -> Result<(), Failure> {
        // `Some(None)` clears the owner, and `None` leaves it unchanged.
        let owner = match self.owner() {
            Some(owner) => Some(Some(owner)),
            None if drops_owner => Some(None),
            None => None,
        };
        let seen = client.users().show(name).await?;
        let mut others = ChangeUser { owner, lock_days: self.object_lock, ..ChangeUser::default() };
        if let Some(home) = home {
            others.home = Some(client.find_home(home).await?);
        }

        let bytes = self.quota.unwrap_or_default();
        let edit = UserEdit { bytes, files: self.files, buckets: self.buckets, others };
        self.deletion.apply(world, plan_edit(client, &seen, edit).await?).await
    }
}
