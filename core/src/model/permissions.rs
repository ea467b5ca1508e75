//! Compares and intersects the POSIX permissions of two inodes.
//!
//! The cluster does not know which users are in which Unix groups, so each result holds for all
//! possible memberships.

use super::{ACCESS_ACL, Acl, ExtendedAttributes, FileAttributes, FileMode, FileOwner};
use crate::types::id::InodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The read, write and execute bits.
const RWX: u16 = 0o7;
/// The execute bits of the owner, the group and others. On a directory, they allow lookups.
const SEARCH_BITS: u16 = 0o111;

/// A directory on the path of a trash item, at the time of the item's removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashParent {
    /// The directory. It may have been moved or deleted since.
    pub inode: InodeId,
    /// True if its mode or ACL kept some users out. The item must then not return without it.
    pub is_private: bool,
}

/// Who may use an inode through a shared mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PosixPermissions {
    /// The owning user and group, if the inode has any.
    pub owner: Option<FileOwner>,
    /// The access ACL, or the minimal ACL that equals the mode.
    pub acl: Acl,
}

impl PosixPermissions {
    /// Returns a file's permissions.
    #[must_use]
    pub fn of_file(attributes: &FileAttributes, extended: &ExtendedAttributes) -> Self {
        let mode = attributes.mode.unwrap_or(FileMode::DEFAULT_FILE);
        let acl =
            Acl::stored(extended, ACCESS_ACL).unwrap_or_else(|| Acl::default().with_mode(mode));
        PosixPermissions { owner: attributes.owner, acl }
    }

    /// Returns a directory's permissions.
    #[must_use]
    pub fn of_directory(attributes: &FileAttributes, extended: &ExtendedAttributes) -> Self {
        let mode = attributes.mode.or(Some(FileMode::DEFAULT_DIRECTORY));
        Self::of_file(&FileAttributes { mode, ..*attributes }, extended)
    }

    /// Returns this ACL without the permissions that `limit` denies.
    ///
    /// The two owners' entries are compared with each other, whoever the owners are. If `limit` has
    /// no owner, the same goes for the owning groups.
    #[must_use]
    pub fn narrowed(&self, limit: &PosixPermissions) -> Acl {
        let own_group = self.owner.map(|owner| owner.group);
        let limit_group = limit.owner.map(|owner| owner.group).or(own_group);
        let user_limits = masked_users(&limit.acl);
        let group_limits = masked_groups(&limit.acl, limit_group);

        // Somebody whom `limit` does not name can be in any of its groups, or in none.
        let unnamed_bits = group_limits.values().fold(limit.acl.other, |all, bits| all & bits);
        let group_bits = |id| group_limits.get(&id).copied().unwrap_or(unnamed_bits);

        // Those whom only `limit` names fall under this ACL's more general entries.
        let extra_user_bits = common_bits(&user_limits, &masked_users(&self.acl));
        let extra_group_bits = common_bits(&group_limits, &masked_groups(&self.acl, own_group));

        let mut acl = self.acl.clone();
        acl.owner &= limit.acl.owner;
        for (id, bits) in &mut acl.users {
            *bits &= user_limits.get(&*id).copied().unwrap_or(unnamed_bits);
        }
        acl.group &= group_bits(own_group) & extra_user_bits;
        for (id, bits) in &mut acl.groups {
            *bits &= group_bits(Some(*id)) & extra_user_bits;
        }
        acl.other &= limit.acl.other & extra_user_bits & extra_group_bits;
        acl
    }

    /// Returns true if all users may enter this directory.
    #[must_use]
    pub fn admits_everybody(&self) -> bool {
        self.acl.safe_permissions() & SEARCH_BITS == SEARCH_BITS
    }

    /// Returns true if this directory may let in a user whom the directory `other` keeps out.
    #[must_use]
    pub fn admits_more_than(&self, other: &PosixPermissions) -> bool {
        if other.admits_everybody() {
            return false;
        }

        // An owner can change the mode. Root, who also stands for a missing owner, enters anyway.
        let user = self.owner.map_or(0, |owner| owner.user);
        if user != 0 && other.owner.is_none_or(|owner| owner.user != user) {
            return true;
        }

        let searchers = |acl: &Acl| -> Vec<bool> {
            let named_bits = acl.users.iter().chain(&acl.groups).map(|(_, bits)| *bits);
            let masked_bits =
                named_bits.chain([acl.group]).map(|bits| bits & acl.mask.unwrap_or(RWX));
            masked_bits.chain([acl.other]).map(|bits| bits & SEARCH_BITS != 0).collect()
        };
        searchers(&self.acl) != searchers(&self.narrowed(other))
    }
}

/// Returns the effective permissions of the named users, by id.
fn masked_users(acl: &Acl) -> BTreeMap<u32, u16> {
    acl.users.iter().map(|&(id, bits)| (id, bits & acl.mask.unwrap_or(RWX))).collect()
}

/// Returns the effective permissions of the named groups and the owning group, by id.
fn masked_groups(acl: &Acl, owning_group: Option<u32>) -> BTreeMap<Option<u32>, u16> {
    let mask = acl.mask.unwrap_or(RWX);
    let mut groups = BTreeMap::from([(owning_group, acl.group & mask)]);
    for &(id, bits) in &acl.groups {
        *groups.entry(Some(id)).or_default() |= bits & mask;
    }
    groups
}

/// Returns the permissions that all `entries` share, ignoring the ids in `exceptions`.
fn common_bits<Id: Ord>(entries: &BTreeMap<Id, u16>, exceptions: &BTreeMap<Id, u16>) -> u16 {
    entries
        .iter()
        .filter(|(id, _)| !exceptions.contains_key(*id))
        .fold(RWX, |common, (_, bits)| common & bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permissions(user: u32, group: u32, mode: u32) -> PosixPermissions {
        let acl = Acl::default().with_mode(mode.into());
        PosixPermissions { owner: Some(FileOwner { user, group }), acl }
    }

    #[test]
    fn one_group_does_not_get_the_permissions_of_another() {
        let file = permissions(1, 10, 0o666);
        assert_eq!(file.narrowed(&permissions(2, 10, 0o640)).permissions(), 0o640);
        assert_eq!(file.narrowed(&permissions(2, 20, 0o640)).permissions(), 0o600);
        assert_eq!(file.narrowed(&permissions(2, 20, 0o604)).permissions(), 0o600);
    }

    #[test]
    fn a_directory_admits_more_with_another_owner_another_group_or_a_wider_mode() {
        let directory = permissions(1, 10, 0o750);
        assert!(permissions(2, 10, 0o700).admits_more_than(&directory));
        assert!(permissions(1, 20, 0o750).admits_more_than(&directory));
        assert!(permissions(1, 10, 0o751).admits_more_than(&directory));

        assert!(!permissions(1, 20, 0o700).admits_more_than(&directory));
        assert!(!directory.admits_more_than(&directory));
        assert!(!directory.admits_more_than(&permissions(2, 20, 0o755)));
    }
}
