//! The options that `users add` and `users set` share.

use crate::verb::file::quota::{byte_limit, file_limit};
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::UserSettingsReport;
use dfs_client::report::moment::parse_span;
use dfs_client::{Client, ClientError, FileName};
use dfs_core::limit::RETENTION_DAYS_MAX;
use dfs_core::wire::metadata::{
    ChangeUser, FileOwner, HOMES, LimitChange, ListEntry, Quota, QuotaChange, UserSettings,
};

/// The bytes of a quota for which a user gets one file by default. The same as the default of mke2fs(8).
const BYTES_PER_FILE: u64 = 16 * 1024;
const FILES_MIN: u64 = 10_000;

#[derive(Args, Debug)]
pub struct SettingArgs {
    /// Owner of a new home, and of the files that the user creates with the command line, S3 or a personal mount
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    uid: Option<u32>,
    /// Their group [default: the uid]
    #[arg(long, value_name = "N", requires = "uid", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    gid: Option<u32>,
    /// Limit for the home and all buckets of the user together, such as 100GiB, or none
    #[arg(long, value_name = "SIZE", value_parser = byte_limit)]
    quota: Option<LimitChange>,
    /// Limit for their files and directories, such as 1M, or none [default: one per 16 KiB of --quota, at least 10k]
    #[arg(long, value_name = "N", value_parser = file_limit)]
    files: Option<LimitChange>,
    /// Number of S3 buckets that the user may own
    #[arg(long, value_name = "N")]
    pub buckets: Option<u32>,
    /// Let the user enable object lock, with retentions of up to this time, such as 90d, or none
    #[arg(long, value_name = "TIME", value_parser = lock_days)]
    object_lock: Option<u32>,
}

fn lock_days(text: &str) -> Result<u32, String> {
    let seconds = if text == "none" { 0 } else { parse_span(text).map_err(|error| error.to_string())?.as_secs() };
    let days = Some(seconds.div_ceil(24 * 3600)).filter(|days| *days <= RETENTION_DAYS_MAX);
    days.and_then(|days| days.try_into().ok()).ok_or_else(|| format!("the longest retention is {RETENTION_DAYS_MAX}d"))
}

impl SettingArgs {
    fn owner(&self) -> Option<FileOwner> {
        self.uid.map(|user| FileOwner { user, group: self.gid.unwrap_or(user) })
    }

    /// Returns the change of a quota. A limit of bytes alone would let the user fill the metadata with empty files.
    fn quota_change(&self) -> QuotaChange {
        let usual = match self.quota {
            Some(LimitChange::Set(bytes)) => {
                LimitChange::Set(bytes.map(|bytes| (bytes / BYTES_PER_FILE).max(FILES_MIN)))
            }
            Some(LimitChange::Keep) | None => LimitChange::Keep,
        };
        QuotaChange { bytes: self.quota.unwrap_or_default(), files: self.files.unwrap_or(usual) }
    }

    pub fn of_new_user(&self) -> UserSettings {
        let (quota, lock_days) = (Quota::default().changed(self.quota_change()), self.object_lock.unwrap_or(0));
        UserSettings { owner: self.owner(), quota, lock_days, is_disabled: false }
    }

    pub async fn set(
        &self,
        client: &Client,
        name: &str,
        drops_owner: bool,
        home: Option<&FileName>,
    ) -> Result<(), Failure> {
        let owner = self.owner().map(Some).or(drops_owner.then_some(None));
        let mut change =
            ChangeUser { owner, quota: self.quota_change(), lock_days: self.object_lock, ..ChangeUser::default() };
        if let Some(home) = home {
            let found = client.tree().find(home.clone()).await?;
            change.home = Some(found.ok_or_else(|| ClientError::NotFound { target: home.clone().into() })?.inode());
        } else if change.quota != QuotaChange::default() && client.users().show(name).await?.home.is_none() {
            // Version 0.1.0 has not recorded the homes of its users.
            let usual = FileName::new(format!("{HOMES}/{name}")).map_err(ClientError::from)?;
            change.home = client
                .tree()
                .find(usual)
                .await?
                .filter(|it| matches!(it, ListEntry::Directory(_)))
                .map(|it| it.inode());
        }
        if change != ChangeUser::default() {
            let settings = client.users().change(&ChangeUser { name: name.to_owned(), ..change }).await?;
            note(format_args!("{name}: {}", UserSettingsReport::from(settings).phrase()));
        }
        match self.buckets {
            Some(buckets) => allow_buckets(client, name, buckets).await,
            None => Ok(()),
        }
    }
}

pub async fn allow_buckets(client: &Client, name: &str, buckets: u32) -> Result<(), Failure> {
    client.buckets().set_limit(name, buckets).await?;
    note(format_args!("{name} may own {}", count(buckets.into(), "bucket", "buckets")));
    Ok(())
}
