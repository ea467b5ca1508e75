//! What an administrator sets for a user besides its groups and grants. These exist from format level 2 on.

use super::{AddUser, FileOwner, Quota, QuotaChange};
use crate::id::InodeId;
use serde::{Deserialize, Serialize};

/// The settings of a user. By default a user has none of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserSettings {
    /// The uid and the gid of the files that the user creates without naming an owner.
    pub owner: Option<FileOwner>,
    /// The limits for the home and all buckets of the user together.
    pub quota: Quota,
    /// The longest retention in a bucket for which the user enables object lock, in days. With zero, the user cannot enable it.
    pub lock_days: u32,
    /// True if all requests of the user are refused.
    pub is_disabled: bool,
    /// True for the user of a mirror. No grant to a group applies to it, not even one to everyone.
    pub is_mirror: bool,
}

/// Like [`AddUser`], with settings. A home that did not exist gets the owner in the settings, and then the mode 0700.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetUpUser {
    /// The name and the home.
    pub user: AddUser,
    /// The settings.
    pub settings: UserSettings,
}

/// Changes settings of a user. Absent fields stay as they are. No file changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeUser {
    /// A user that was added.
    pub name: String,
    /// The new [`UserSettings::owner`].
    pub owner: Option<Option<FileOwner>>,
    /// Changes [`UserSettings::quota`].
    pub quota: QuotaChange,
    /// The new [`UserSettings::lock_days`]. Existing retentions stay.
    pub lock_days: Option<u32>,
    /// The new [`UserSettings::is_disabled`].
    pub is_disabled: Option<bool>,
    /// The directory that counts as the home for the quota of the user.
    pub home: Option<InodeId>,
}

/// The result of [`ChangeUser`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedUser {
    /// The settings before the change.
    pub before: UserSettings,
    /// The settings now.
    pub after: UserSettings,
}

/// Gives a bucket to another user, who gets all rights on it. The former owner loses its grant on the bucket itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBucketOwner {
    /// The directory of the bucket.
    pub bucket: InodeId,
    /// A user that was added. The bucket counts for its limits from now on, even if it exceeds them.
    pub owner: String,
}
