//! Checks owners, modes and access control lists where the kernel cannot.
//!
//! The kernel checks the inode that it knows. If the mount continues with another one, it must
//! repeat that check (docs/internals/mount.md).

use dfs_core::wire::metadata::{Acl, FileOwner, PosixPermissions};

/// The permission to read, within the three bits of one class of users.
pub const READ: u16 = 0o4;
/// The permission to write.
pub const WRITE: u16 = 0o2;
/// The permission to look up names in a directory.
pub const SEARCH: u16 = 0o1;

/// The user id that passes every check.
pub const ROOT_USER: u32 = 0;

/// The user and the groups of a program.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub user: u32,
    pub group: u32,
    /// The supplementary groups, or `None` if they are unknown.
    pub groups: Option<Vec<u32>>,
}

/// All attributes of an inode that decide who may use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permissions {
    pub owner: FileOwner,
    /// True for a directory with the sticky bit.
    pub is_sticky: bool,
    /// The access control list, or the one that is equivalent to the mode.
    acl: Acl,
}

impl Permissions {
    /// Completes an inode's stored permissions. It belongs to `default_owner` if it has no owner.
    pub fn new(stored: PosixPermissions, default_owner: FileOwner) -> Permissions {
        Permissions {
            owner: stored.owner.unwrap_or(default_owner),
            is_sticky: false,
            acl: stored.acl,
        }
    }

    /// Returns true if `user` may change these permissions.
    pub fn is_controlled_by(&self, user: u32) -> bool {
        user == ROOT_USER || user == self.owner.user
    }

    /// Returns true if a program has all of the permission `bits`, or could grant them to itself.
    ///
    /// Source: the access check algorithm of acl(5).
    pub fn allows(&self, program: &Credentials, bits: u16) -> bool {
        if self.is_controlled_by(program.user) {
            return true;
        }

        let acl = &self.acl;
        let is_enough = |entry: &(u32, u16)| entry.1 & acl.mask.unwrap_or(bits) & bits == bits;
        if let Some(entry) = acl.users.iter().find(|(user, _)| *user == program.user) {
            return is_enough(entry);
        }

        let is_member = |(group, _): &(u32, u16)| {
            *group == program.group || program.groups.iter().flatten().any(|id| id == group)
        };
        let groups = acl.groups.iter().copied().chain([(self.owner.group, acl.group)]);
        let (own_groups, other_groups): (Vec<_>, Vec<_>) = groups.partition(is_member);
        if !own_groups.is_empty() {
            return own_groups.iter().any(is_enough);
        }

        // A program with unknown groups may be in one that has fewer permissions than others.
        let may_be_excluded = program.groups.is_none() && !other_groups.iter().all(is_enough);
        acl.other & bits == bits && !may_be_excluded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_entry_decides_and_unknown_groups_grant_nothing() {
        // User 2 may only read. The owning group 10 may write, and group 11 is excluded.
        let acl = Acl {
            owner: 6,
            users: vec![(2, 4)],
            group: 6,
            groups: vec![(11, 0)],
            mask: Some(6),
            other: 4,
        };
        let file = Permissions { owner: FileOwner { user: 1, group: 10 }, is_sticky: false, acl };
        let reads_and_writes = |user, groups| {
            let program = Credentials { user, group: 99, groups };
            [READ, WRITE].map(|bits| file.allows(&program, bits))
        };

        assert_eq!(reads_and_writes(1, None), [true, true]);
        assert_eq!(reads_and_writes(2, Some(vec![10])), [true, false]);
        assert_eq!(reads_and_writes(3, Some(vec![10, 11])), [true, true]);
        assert_eq!(reads_and_writes(3, Some(vec![11])), [false, false]);
        assert_eq!(reads_and_writes(3, Some(vec![])), [true, false]);
        assert_eq!(reads_and_writes(3, None), [false, false]);
    }
}
