//! The reports about users, groups and grants.

use dfs_core::name::NameBytes;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{Grant, Quota, Right, Rights, UserInfo, UserSettings};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserReport {
    /// The name in the user's certificates.
    pub name: String,
    /// The user's groups, excluding `everyone`.
    pub groups: Vec<String>,
    /// The number of buckets that the user may own.
    pub buckets_max: u32,
    /// The user's other settings.
    #[serde(flatten)]
    pub settings: UserSettingsReport,
}

/// The settings of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserSettingsReport {
    /// The uid of the files that the user creates with the command line, S3 or a personal mount.
    pub uid: Option<u32>,
    /// The gid of the files that the user creates.
    pub gid: Option<u32>,
    /// The combined byte quota for the user's home directory and buckets.
    pub limit_bytes: Option<u64>,
    /// The combined quota of files and directories for the user's home directory and buckets.
    pub limit_files: Option<u64>,
    /// The longest retention, in days, in buckets where the user enables object lock.
    ///
    /// 0 means that the user cannot enable object lock.
    pub object_lock_days: u32,
    /// True if all requests from the user are refused.
    pub disabled: bool,
}

impl From<UserSettings> for UserSettingsReport {
    fn from(
        UserSettings { owner, quota, lock_days, is_disabled, .. }: UserSettings,
    ) -> UserSettingsReport {
        UserSettingsReport {
            uid: owner.map(|owner| owner.user),
            gid: owner.map(|owner| owner.group),
            limit_bytes: quota.bytes,
            limit_files: quota.files,
            object_lock_days: lock_days,
            disabled: is_disabled,
        }
    }
}

impl UserSettingsReport {
    /// Returns a label and a text for each setting that differs from the default.
    #[must_use]
    pub fn labelled_lines(self) -> Vec<(&'static str, String)> {
        let quota = Quota { bytes: self.limit_bytes, files: self.limit_files };
        let days = self.object_lock_days;

        let mut lines = Vec::new();
        if self.disabled {
            lines.push(("state", "disabled".to_owned()));
        }
        if let (Some(uid), Some(gid)) = (self.uid, self.gid) {
            lines.push(("uid:gid", format!("{uid}:{gid}")));
        }
        if quota != Quota::default() {
            lines.push(("limits", format!("{quota} for the home and all buckets")));
        }
        if days > 0 {
            lines.push(("object lock", format!("for up to {}", count(days.into(), "day", "days"))));
        }
        lines
    }

    /// Describes the settings in one phrase.
    #[must_use]
    pub fn phrase(self) -> String {
        let settings: Vec<String> = self
            .labelled_lines()
            .into_iter()
            .map(|(label, text)| match label {
                "state" => text,
                "limits" => format!("limited to {text}"),
                _ => format!("{label} {text}"),
            })
            .collect();
        if settings.is_empty() {
            "enabled, with no uid, quota or object lock".to_owned()
        } else {
            settings.join("; ")
        }
    }
}

/// A user, with the grants that apply to that user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UserRightsReport {
    /// The name and the groups.
    #[serde(flatten)]
    pub user: UserReport,
    /// The grants to the user and their groups, by directory.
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
    /// A subset of `list`, `read`, `write` and `manage`.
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
        UserRightsReport {
            user: user.into(),
            grants: grants.into_iter().map(GrantReport::from).collect(),
        }
    }
}

impl GroupMembersReport {
    /// Returns the groups that these users belong to, sorted by name.
    #[must_use]
    pub fn all(users: Vec<UserInfo>) -> Vec<GroupMembersReport> {
        let mut groups = BTreeMap::<String, Vec<String>>::new();
        for user in users {
            for group in user.groups {
                groups.entry(group).or_default().push(user.name.clone());
            }
        }

        groups.into_iter().map(|(name, members)| GroupMembersReport { name, members }).collect()
    }
}

impl From<Grant> for GrantReport {
    fn from(Grant { name, principal, rights, .. }: Grant) -> GrantReport {
        let kind = principal.kind();
        let rights = right_words(rights);
        GrantReport { directory: name.or_root(), kind, name: principal.name().to_owned(), rights }
    }
}

/// The user that the client authenticates as.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WhoamiReport {
    /// The name, the groups and the grants.
    #[serde(flatten)]
    pub rights: UserRightsReport,
    /// True if the certificate has the role `admin`, which needs no grant.
    pub admin: bool,
    /// The id of the key, for `certs revoke`.
    pub key: String,
    /// When the certificate expires, in RFC 3339 format.
    pub certificate_expires: String,
}
