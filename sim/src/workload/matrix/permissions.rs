//! Computes what an owner, a mode and an ACL allow each local account.
//!
//! This follows acl(5). It shares no code with `dfs-core`, so it cannot repeat a mistake there.

use std::collections::BTreeMap;
use std::ops::{BitAnd, BitOr};

pub const READ: u32 = 4;
pub const WRITE: u32 = 2;
const SEARCH: u32 = 1;
const ALL_BITS: u32 = READ | WRITE | SEARCH;

/// The user ids that the matrix uses, without root, and one that it never uses.
const USERS: [u32; 7] = [1, 2, 3, 4, 7, 10, 99];
/// The group ids that the matrix uses, and one that it never uses.
const GROUPS: [u32; 7] = [0, 1, 2, 3, 4, 20, 99];
const ACCOUNT_COUNT: usize = USERS.len() * GROUPS.len();

/// A user id and a group id, of a process or of a file's owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    pub user: u32,
    pub group: u32,
}

impl Account {
    fn at(index: usize) -> Account {
        Account { user: USERS[index / GROUPS.len()], group: GROUPS[index % GROUPS.len()] }
    }
}

/// The permission bits of each combination of [`USERS`] and [`GROUPS`].
#[derive(Clone, Copy)]
pub struct Permissions([u32; ACCOUNT_COUNT]);

impl Permissions {
    pub const NONE: Permissions = Permissions([0; ACCOUNT_COUNT]);
    pub const ALL: Permissions = Permissions([ALL_BITS; ACCOUNT_COUNT]);

    /// Returns all bits for the accounts that can search this directory, and none for the others.
    pub fn passage(self) -> Permissions {
        Permissions(self.0.map(|bits| if bits & SEARCH == 0 { 0 } else { ALL_BITS }))
    }

    /// Returns an account that has `bit` here, but not in `limit`.
    pub fn find_excess(self, limit: Permissions, bit: u32) -> Option<Account> {
        (0..ACCOUNT_COUNT)
            .find(|&index| self.0[index] & !limit.0[index] & bit != 0)
            .map(Account::at)
    }
}

impl BitAnd for Permissions {
    type Output = Permissions;

    fn bitand(self, other: Permissions) -> Permissions {
        Permissions(std::array::from_fn(|index| self.0[index] & other.0[index]))
    }
}

impl BitOr for Permissions {
    type Output = Permissions;

    fn bitor(self, other: Permissions) -> Permissions {
        Permissions(std::array::from_fn(|index| self.0[index] | other.0[index]))
    }
}

/// A POSIX ACL. A mode is an ACL without named entries and without a mask.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acl {
    pub owner: u32,
    pub users: BTreeMap<u32, u32>,
    pub group: u32,
    pub groups: BTreeMap<u32, u32>,
    pub mask: Option<u32>,
    pub other: u32,
}

impl Acl {
    // The layout of the extended attribute, from Linux's `posix_acl_xattr.h` and `posix_acl.h`
    const HEADER: [u8; 4] = [2, 0, 0, 0];
    const OWNER_TAG: u8 = 1;
    const NAMED_USER_TAG: u8 = 2;
    const GROUP_TAG: u8 = 4;
    const NAMED_GROUP_TAG: u8 = 8;
    const MASK_TAG: u8 = 16;
    const OTHER_TAG: u8 = 32;

    pub fn from_mode(mode: u32) -> Acl {
        Acl::default().with_mode(mode)
    }

    /// Parses the value of an extended attribute. Panics if it is malformed.
    pub fn decode(value: &[u8]) -> Acl {
        let mut acl = Acl::default();
        for &[tag, _, bits, _, id @ ..] in value[Acl::HEADER.len()..].as_chunks::<8>().0 {
            let bits = u32::from(bits);
            let id = u32::from_le_bytes(id);
            match tag {
                Acl::OWNER_TAG => acl.owner = bits,
                Acl::NAMED_USER_TAG => acl.users.extend([(id, bits)]),
                Acl::GROUP_TAG => acl.group = bits,
                Acl::NAMED_GROUP_TAG => acl.groups.extend([(id, bits)]),
                Acl::MASK_TAG => acl.mask = Some(bits),
                Acl::OTHER_TAG => acl.other = bits,
                _ => panic!("an ACL has the tag {tag}"),
            }
        }
        acl
    }

    /// Returns the value of the extended attribute.
    pub fn encode(&self) -> Vec<u8> {
        let mut value = Acl::HEADER.to_vec();
        let mut add = |tag, id: Option<u32>, bits: u32| {
            value.extend([tag, 0, bits as u8, 0]);
            value.extend(id.unwrap_or(u32::MAX).to_le_bytes());
        };

        add(Acl::OWNER_TAG, None, self.owner);
        for (&user, &bits) in &self.users {
            add(Acl::NAMED_USER_TAG, Some(user), bits);
        }
        add(Acl::GROUP_TAG, None, self.group);
        for (&group, &bits) in &self.groups {
            add(Acl::NAMED_GROUP_TAG, Some(group), bits);
        }
        if let Some(mask) = self.mask {
            add(Acl::MASK_TAG, None, mask);
        }
        add(Acl::OTHER_TAG, None, self.other);

        value
    }

    /// Returns the permission bits that `stat` shows, in which the mask stands for the group.
    pub fn mode(&self) -> u32 {
        self.owner << 6 | self.mask.unwrap_or(self.group) << 3 | self.other
    }

    /// Returns the permission bits with those that the owning group really has.
    pub fn effective_mode(&self) -> u32 {
        self.mode() & (0o707 | self.group << 3)
    }

    /// Returns the ACL after a `chmod`.
    pub fn with_mode(&self, mode: u32) -> Acl {
        let mut acl = Acl { owner: mode >> 6 & ALL_BITS, other: mode & ALL_BITS, ..self.clone() };
        *acl.mask.as_mut().unwrap_or(&mut acl.group) = mode >> 3 & ALL_BITS;
        acl
    }

    /// Returns what the ACL allows on a file that belongs to `owner`.
    pub fn permissions(&self, owner: Account) -> Permissions {
        Permissions(std::array::from_fn(|index| self.bits_of(Account::at(index), owner)))
    }

    fn bits_of(&self, account: Account, owner: Account) -> u32 {
        // The owner can change the mode, and so has every right.
        if account.user == owner.user {
            return ALL_BITS;
        }

        let mask = self.mask.unwrap_or(ALL_BITS);
        if let Some(bits) = self.users.get(&account.user) {
            return bits & mask;
        }

        let owning_group = (account.group == owner.group).then_some(self.group);
        let named_group = self.groups.get(&account.group).copied();
        let group_bits = owning_group.into_iter().chain(named_group).reduce(BitOr::bitor);
        group_bits.map_or(self.other, |bits| bits & mask)
    }
}
