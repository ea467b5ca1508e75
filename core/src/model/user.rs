//! Per-user settings other than groups and grants.

mod report;

pub use report::UserSettingsReport;

use super::{FileOwner, Quota, QuotaChange};
use crate::types::id::InodeId;
use serde::{Deserialize, Serialize};

/// The settings of a user. All are unset by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserSettings {
    /// The uid and the gid of the files that the user creates without naming an owner.
    pub owner: Option<FileOwner>,
    /// The combined quota of the user's home directory and buckets.
    pub quota: Quota,
    /// The maximum retention, in days, in buckets for which the user enables object lock.
    ///
    /// Zero means that the user cannot enable object lock.
    pub lock_days: u32,
    /// True if all requests of the user are refused.
    pub is_disabled: bool,
    /// True if the user runs a mirror.
    ///
    /// Grants to groups, including `everyone`, do not apply to such a user.
    pub is_mirror: bool,
}

/// Changes a user's settings. Absent fields and existing files are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeUser {
    /// The name of an existing user.
    pub name: String,
    /// The new [`UserSettings::owner`].
    pub owner: Option<Option<FileOwner>>,
    /// Changes [`UserSettings::quota`].
    pub quota: QuotaChange,
    /// The new [`UserSettings::lock_days`]. Existing retentions stay.
    pub lock_days: Option<u32>,
    /// The new [`UserSettings::is_disabled`].
    pub is_disabled: Option<bool>,
    /// The home directory to count against the user's quota.
    pub home: Option<InodeId>,
}

/// Turns a user's home into a plain directory, which the user's quota no longer covers.
///
/// The directory keeps its files and grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearHome {
    /// The name of an existing user.
    pub user: String,
    /// The home. Nothing changes if the user has a different one.
    pub directory: InodeId,
}

/// The result of [`ChangeUser`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedUser {
    /// The settings before the change.
    pub before: UserSettings,
    /// The settings after the change.
    pub after: UserSettings,
}

/// Gives a bucket to another user, who gets all rights on it.
///
/// The former owner loses its grant on the bucket itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBucketOwner {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// The new owner, who must be an existing user.
    ///
    /// The bucket counts against this user's limits from now on, even if that exceeds them.
    pub owner: String,
}
