//! Requests that show users and grants.

use super::{FileTarget, Principal, Rights};
use crate::format::Added;
use crate::id::InodeId;
use crate::name::NameBytes;
use serde::{Deserialize, Serialize};

/// Asks who the caller is for the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoAmI {}

/// The reply to [`WhoAmI`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerInfo {
    /// The name in the certificate of the caller, and its groups.
    pub user: UserInfo,
    /// True if the caller passes every check.
    pub is_admin: bool,
}

/// Requests a user that was added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowUser {
    /// The name of the user.
    pub name: String,
}

/// Lists the next users that were added, by name. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUsers {
    /// The last user of the page before.
    pub after: Option<String>,
}

/// Describes a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// The name in the certificates of the user.
    pub name: String,
    /// The groups of the user, sorted, without [`EVERYONE`](super::EVERYONE).
    pub groups: Vec<String>,
    /// The number of buckets that the user may own.
    pub buckets_max: u32,
    /// The settings of the user.
    pub settings: Added<2, super::UserSettings>,
    /// The directory that counts as its home for its quota.
    pub home: Added<2, Option<crate::id::InodeId>>,
}

/// Lists the next grants of a user or group. Users can list their own and those of their groups. The reply is empty if there
/// are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListGrants {
    /// Whose grants are listed.
    pub principal: Principal,
    /// The directory of the last grant on the page before.
    pub after: Option<InodeId>,
}

/// Lists the next grants that apply to a file or directory, the nearest first. A caller without `manage` there gets only its
/// own and those of its groups. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowGrants {
    /// The file or directory.
    pub target: FileTarget,
    /// Number of grants on the pages before.
    pub skipped: u32,
}

/// Describes a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The directory that has the grant.
    pub directory: InodeId,
    /// The whole name of that directory; empty for the root.
    pub name: NameBytes,
    /// Who has the rights.
    pub principal: Principal,
    /// What the grant allows.
    pub rights: Rights,
}

impl UserInfo {
    /// Returns the user and all its groups. It has the rights of each.
    pub fn principals(&self) -> impl Iterator<Item = Principal> {
        let groups =
            self.groups.iter().map(String::as_str).chain([super::EVERYONE]).filter(|_| !self.settings.is_mirror);
        [Principal::User(self.name.clone())].into_iter().chain(groups.map(|group| Principal::Group(group.to_owned())))
    }
}
