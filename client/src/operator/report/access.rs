//! The reports about users, groups and grants.

use dfs_core::name::NameBytes;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{Grant, Right, Rights, UserInfo};
use dfs_core::wire::metadata::{Quota, UserSettings};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserReport {
    /// The name in the certificates of the user.
    pub name: String,
    /// The groups of the user, without `everyone`.
    pub groups: Vec<String>,
    /// The number of buckets that the user may own.
    pub buckets_max: u32,
    /// What else an administrator has set.
    #[serde(flatten)]
    pub settings: UserSettingsReport,
}

/// The settings of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserSettingsReport {
    /// The uid of the files that the user creates with the command line, S3 or a personal mount.
    pub uid: Option<u32>,
    /// Their gid.
    pub gid: Option<u32>,
    /// The limit for the bytes of the home and all buckets of the user.
    pub limit_bytes: Option<u64>,
    /// The limit for their files and directories.
    pub limit_files: Option<u64>,
    /// The longest retention in a bucket for which the user enables object lock, in days. With 0, the user cannot enable it.
    pub object_lock_days: u32,
    /// True if all requests of the user are refused.
    pub disabled: bool,
}

impl From<UserSettings> for UserSettingsReport {
    fn from(UserSettings { owner, quota, lock_days, is_disabled, .. }: UserSettings) -> UserSettingsReport {
        let (uid, gid) = owner.map(|owner| (owner.user, owner.group)).unzip();
        UserSettingsReport {
            uid,
            gid,
            limit_bytes: quota.bytes,
            limit_files: quota.files,
            object_lock_days: lock_days,
            disabled: is_disabled,
        }
    }
}

impl UserSettingsReport {
    /// Returns a label and a text for each setting that the user has.
    #[must_use]
    pub fn facts(self) -> Vec<(&'static str, String)> {
        let (quota, days) = (Quota { bytes: self.limit_bytes, files: self.limit_files }, self.object_lock_days);
        let facts = [
            self.disabled.then(|| ("state", "disabled".to_owned())),
            self.uid.zip(self.gid).map(|(uid, gid)| ("uid:gid", format!("{uid}:{gid}"))),
            (quota != Quota::default()).then(|| ("limits", format!("{quota} for the home and all buckets"))),
            (days > 0).then(|| ("object lock", format!("for up to {}", count(days.into(), "day", "days")))),
        ];
        facts.into_iter().flatten().collect()
    }

    /// Returns the same as one phrase.
    #[must_use]
    pub fn phrase(self) -> String {
        let facts = Vec::from_iter(self.facts().into_iter().map(|(label, text)| format!("{label} {text}")));
        if facts.is_empty() { "enabled, without a uid, a quota or object lock".to_owned() } else { facts.join("; ") }
    }
}

/// A user, and what it may use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserRightsReport {
    /// The name and the groups.
    #[serde(flatten)]
    pub user: UserReport,
    /// The grants of the user and of its groups, by directory.
    pub grants: Vec<GrantReport>,
}

/// A group that has members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GroupMembersReport {
    /// The name of the group.
    pub name: String,
    /// The names of its members.
    pub members: Vec<String>,
}

/// The rights that a user or group has on a directory and below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GrantReport {
    /// The name of the directory, or `/` for the root.
    #[schemars(with = "String")]
    pub directory: NameBytes,
    /// `user` or `group`.
    pub kind: &'static str,
    /// The name of the user or group.
    pub name: String,
    /// Some of `list`, `read`, `write` and `manage`.
    pub rights: Vec<&'static str>,
}

/// Returns the names of these rights.
pub(super) fn right_words(rights: Rights) -> Vec<&'static str> {
    rights.iter().map(Right::word).collect()
}

impl From<UserInfo> for UserReport {
    fn from(UserInfo { name, groups, buckets_max, settings, .. }: UserInfo) -> UserReport {
        UserReport { name, groups, buckets_max, settings: settings.0.into() }
    }
}

impl UserRightsReport {
    /// Describes a user with the grants that it can use.
    #[must_use]
    pub fn new(user: UserInfo, grants: Vec<Grant>) -> UserRightsReport {
        UserRightsReport { user: user.into(), grants: grants.into_iter().map(GrantReport::from).collect() }
    }
}

impl GroupMembersReport {
    /// Returns the groups of these users, by name.
    #[must_use]
    pub fn all(users: Vec<UserInfo>) -> Vec<GroupMembersReport> {
        let mut groups = BTreeMap::<String, Vec<String>>::new();
        for user in users {
            user.groups.into_iter().for_each(|group| groups.entry(group).or_default().push(user.name.clone()));
        }
        groups.into_iter().map(|(name, members)| GroupMembersReport { name, members }).collect()
    }
}

impl From<Grant> for GrantReport {
    fn from(Grant { name, principal, rights, .. }: Grant) -> GrantReport {
        let (kind, rights) = (principal.kind(), right_words(rights));
        GrantReport { directory: name.or_root(), kind, name: principal.name().to_owned(), rights }
    }
}

/// The user of a client file.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WhoamiReport {
    /// The name, the groups and the grants.
    #[serde(flatten)]
    pub rights: UserRightsReport,
    /// True if the certificate has the role `admin`, which needs no grant.
    pub admin: bool,
    /// The id of the key, for `certs revoke`.
    pub key: String,
    /// When the certificate expires, as in RFC 3339.
    pub certificate_expires: String,
}
