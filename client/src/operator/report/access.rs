//! The reports about users, groups and grants.

pub use dfs_core::model::UserSettingsReport;

use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{EffectiveGrant, Grant, UserInfo};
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
    /// The user's binding to an identity provider; null for a local user.
    pub sign_on: Option<BindingReport>,
    /// The user's other settings.
    #[serde(flatten)]
    pub settings: UserSettingsReport,
}

/// A user's binding to a person at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BindingReport {
    /// The provider's issuer.
    pub issuer: String,
    /// The person's subject at the provider.
    pub subject: String,
    /// The last recorded sign-in, in RFC 3339 format. It can be a day old.
    pub signed_in: String,
    /// True if the user's credentials are refused until the next sign-in.
    pub paused: bool,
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
    /// Those of `list`, `read`, `write` and `manage` that apply to the current files.
    pub rights: Vec<&'static str>,
    /// The rights in the words of `grant`, which include `read-current`, `add` and the like.
    pub exact_rights: Vec<&'static str>,
    /// The part of `exact_rights` that has no effect, because a public access block cancels it.
    pub cancelled: Vec<&'static str>,
    /// What gave the rights: `owner`, `grant`, `acl` or `policy`. Empty if the leader runs 0.4.0.
    pub sources: Vec<&'static str>,
}

impl From<UserInfo> for UserReport {
    fn from(UserInfo { name, groups, buckets_max, settings, binding, .. }: UserInfo) -> UserReport {
        let sign_on = binding.map(|binding| BindingReport {
            issuer: binding.identity.issuer,
            subject: binding.identity.subject,
            signed_in: super::rfc3339(binding.signed_in),
            paused: binding.is_paused,
        });
        UserReport { name, groups, buckets_max, sign_on, settings: settings.into() }
    }
}

impl UserReport {
    /// Returns `disabled` or `paused` if the cluster refuses the user's requests.
    #[must_use]
    pub fn suspension(&self) -> Option<&'static str> {
        let is_paused = self.sign_on.as_ref().is_some_and(|binding| binding.paused);
        self.settings.disabled.then_some("disabled").or(is_paused.then_some("paused"))
    }
}

impl UserRightsReport {
    /// Describes a user with its own grants and those of its groups.
    #[must_use]
    pub fn new(user: UserInfo, grants: Vec<EffectiveGrant>) -> UserRightsReport {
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

impl From<EffectiveGrant> for GrantReport {
    fn from(effective: EffectiveGrant) -> GrantReport {
        let cancelled = effective.cancelled().words();
        let sources = effective.sources.into_keys().map(Into::into).collect();

        let Grant { name, principal, rights, .. } = effective.grant;
        let kind = principal.kind();
        GrantReport {
            directory: name.or_root(),
            kind,
            name: principal.name().to_owned(),
            rights: rights.broadened().words(),
            exact_rights: rights.words(),
            cancelled,
            sources,
        }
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
