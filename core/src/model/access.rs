//! Users, groups, and their grants on directories.

use super::{FileTarget, Quota, Rights};
use crate::limit::{EVENT_NAME_BYTES_MAX, PRINCIPAL_NAME_BYTES_MAX};
use crate::types::id::InodeId;
use crate::types::name::{FileName, NameBytes};
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::IntoStaticStr;

/// The built-in group of all users.
pub const EVERYONE: &str = "everyone";
/// The built-in group of callers without a certificate. No client of the cluster belongs to it.
pub const ANONYMOUS: &str = "anonymous";
/// The built-in group whose members see the state of the cluster.
pub const OBSERVERS: &str = "observers";
/// The built-in group whose members are administrators when they sign in to the console.
pub const ADMINISTRATORS: &str = "administrators";
/// The top-level directory that holds users' home directories by default.
///
/// Only an administrator can create a bucket with this name.
pub const HOMES: &str = "home";

/// The user or group that a grant applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Principal {
    /// The client with this name in its certificate.
    User(String),
    /// The members of this group.
    Group(String),
}

impl Principal {
    /// Returns true if a user or group can have this name.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        let is_allowed =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        (1..=PRINCIPAL_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
    }

    /// Returns the name of the user or group.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Principal::User(name) | Principal::Group(name)) = self;
        name
    }

    /// Returns true for the groups [`ANONYMOUS`] and [`EVERYONE`].
    #[must_use]
    pub fn is_public(&self) -> bool {
        matches!(self, Principal::Group(group) if group == EVERYONE || group == ANONYMOUS)
    }

    /// Returns true for the group [`ANONYMOUS`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        matches!(self, Principal::Group(group) if group == ANONYMOUS)
    }

    /// Returns `user` or `group`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind(), self.name().escape_debug())
    }
}

/// Adds a user, so that it can be a member of groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddUser {
    /// The name in the user's certificates.
    pub name: String,
    /// A directory on which the user gets all rights.
    pub home: Option<Home>,
    /// The user's settings. If they have an owner, a new home gets that owner and the mode 0700.
    pub settings: super::UserSettings,
}

/// An existing grant that would give others access to a new user's home directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the {principal} has a grant on {directory} and would have access to this home directory")]
pub struct SharedHome {
    /// The home, or a directory above it.
    pub directory: NameBytes,
    /// The user or group that has the grant.
    pub principal: Principal,
}

/// The home directory of a new user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// The directory's path. The directory is created if it does not exist.
    pub directory: FileName,
    /// The directory's quota. If this sets no limit, an existing directory keeps its quota.
    pub quota: Quota,
}

impl From<FileName> for Home {
    fn from(directory: FileName) -> Home {
        Home { directory, quota: Quota::default() }
    }
}

/// Removes a user from all groups, and revokes the name permanently.
///
/// This also works for a user who was never added. The user's files stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveUser {
    /// The name of the user.
    pub name: String,
}

/// Adds users to a group, or removes them from it.
///
/// A group exists while it has members. Returns the users whose membership changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMembership {
    /// The name of the group.
    pub group: String,
    /// At most [`CHANGED_MEMBERS_MAX`](crate::limit::CHANGED_MEMBERS_MAX) users.
    pub users: Vec<String>,
    /// True to add the users, and false to remove them.
    pub is_member: bool,
}

/// Changes the rights that a user or group has on a directory.
///
/// A grant that is left without rights is removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeGrant {
    /// The directory.
    pub directory: FileTarget,
    /// The user or group whose grant changes.
    pub principal: Principal,
    /// The rights that the grant gets.
    pub added: Rights,
    /// The rights that the grant loses, even if they are in `added`.
    #[serde(with = "super::withdrawal")]
    pub removed: Rights,
}

/// The result of [`ChangeGrant`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedGrant {
    /// The directory.
    pub place: EventPlace,
    /// The rights of the grant before the change.
    pub before: Rights,
    /// The rights of the grant after the change.
    pub after: Rights,
}

/// The file or directory that an event is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventPlace {
    /// The inode's id.
    pub inode: InodeId,
    /// The full path at the time of the event, possibly truncated; empty for the root.
    ///
    /// Absent if the reader may not see the path.
    pub name: Option<NameBytes>,
}

impl EventPlace {
    /// Describes an inode by its full path. A long path is truncated and ends with `...`.
    #[must_use]
    pub fn new(inode: InodeId, name: &[u8]) -> EventPlace {
        let name = if name.len() > EVENT_NAME_BYTES_MAX {
            NameBytes::concat(&[&name[..EVENT_NAME_BYTES_MAX], b"..."])
        } else {
            name.into()
        };
        EventPlace { inode, name: Some(name) }
    }
}

impl fmt::Display for EventPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => name.or_root().fmt(f),
            None => FileName::of_nameless(self.inode).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_in_an_event_is_short() {
        // Returns the displayed length of a path of `bytes` bytes. An empty path is shown as `/`,
        // and a truncated one has `...` appended.
        let length = |bytes| EventPlace::new(InodeId(7), &vec![b'x'; bytes]).to_string().len();
        assert_eq!(
            [0, EVENT_NAME_BYTES_MAX, 9999].map(length),
            [1, EVENT_NAME_BYTES_MAX, EVENT_NAME_BYTES_MAX + 3]
        );
    }
}
