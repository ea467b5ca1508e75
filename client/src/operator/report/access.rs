//! The reports about users, groups and grants.

pub use dfs_core::model::UserSettingsReport;

use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{Grant, UserInfo};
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

impl From<UserInfo> for UserReport {
    fn from(UserInfo { name, groups, buckets_max, settings, .. }: UserInfo) -> UserReport {
        UserReport { name, groups, buckets_max, settings: settings.into() }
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
        let rights = rights.words();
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
