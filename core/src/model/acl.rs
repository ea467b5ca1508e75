//! POSIX access control lists (acl(5)), stored as extended attributes in Linux's format.
//!
//! With an access list, stat(2) shows its mask in place of the group's permissions. A client that
//! does not enforce the list would give the mask to the whole group. So the stored mode is
//! [`Acl::safe_permissions`], and [`posix_mode`] computes the usual one.

use super::{AttributeChange, ExtendedAttributes, ExtendedChange, FileAttributes, FileMode};
use crate::model::refusal::Refusal;

/// The extended attribute that holds the access ACL of a file or directory.
pub const ACCESS_ACL: &str = "system.posix_acl_access";
/// The extended attribute that holds the ACL that a directory's new entries inherit.
pub const DEFAULT_ACL: &str = "system.posix_acl_default";

/// The format version, stored in the first four bytes.
///
/// The version and the tags are from `include/uapi/linux/posix_acl_xattr.h`.
const ACL_VERSION: u32 = 2;
const OWNER_TAG: u16 = 0x01;
const USER_TAG: u16 = 0x02;
const OWNING_GROUP_TAG: u16 = 0x04;
const GROUP_TAG: u16 = 0x08;
const MASK_TAG: u16 = 0x10;
const OTHER_TAG: u16 = 0x20;

/// The read, write and execute bits.
const RWX: u16 = 0o7;
/// The set-user-ID, set-group-ID and sticky bits of a mode.
const SPECIAL_MODE_BITS: u32 = 0o7000;

/// One entry of an encoded ACL.
struct AclEntry {
    tag: u16,
    /// The id of a named user or group, or `u32::MAX` for other tags.
    id: u32,
    permissions: u16,
}

/// A valid access control list. Permissions are three bits, as in a mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acl {
    /// The permissions of the owner.
    pub owner: u16,
    /// Named users, each with its id and its permissions.
    pub users: Vec<(u32, u16)>,
    /// The permissions of the owning group.
    pub group: u16,
    /// Named groups, each with its id and its permissions.
    pub groups: Vec<(u32, u16)>,
    /// Limits the permissions of named users and of all groups.
    ///
    /// Absent only if there are no named users or groups.
    pub mask: Option<u16>,
    /// The permissions of everybody else.
    pub other: u16,
}

/// Returns true if `attribute` names the access ACL or the default ACL.
#[must_use]
pub fn is_acl(attribute: &str) -> bool {
    attribute == ACCESS_ACL || attribute == DEFAULT_ACL
}

/// Returns the mode that stat(2) shows. An access ACL overrides the stored permission bits.
#[must_use]
pub fn posix_mode(attributes: &FileAttributes, extended: &ExtendedAttributes) -> Option<FileMode> {
    match Acl::stored(extended, ACCESS_ACL) {
        Some(acl) => Some(with_permissions(attributes.mode, acl.permissions())),
        None => attributes.mode,
    }
}

impl AttributeChange {
    /// Applies the change to an inode that may have an access ACL. A new mode updates that ACL.
    pub fn apply_with_acl(
        self,
        attributes: &mut FileAttributes,
        extended: &mut ExtendedAttributes,
    ) {
        *attributes = self.apply(*attributes);

        if let Some((mode, acl)) = self.mode.zip(Acl::stored(extended, ACCESS_ACL)) {
            acl.with_mode(mode).assign(attributes, extended);
        }
    }

    /// Clears a set-group-ID bit that [`AttributeChange::apply`] took for harmless.
    ///
    /// The bit gives privileges if the ACL's mask allows execution, which the stored mode can hide.
    pub fn clear_masked_set_id(
        self,
        attributes: &mut FileAttributes,
        extended: &ExtendedAttributes,
    ) {
        if self.clears_set_id
            && posix_mode(attributes, extended).is_some_and(|mode| mode != mode.unprivileged())
        {
            attributes.mode = attributes.mode.map(FileMode::without_set_id);
        }
    }
}

/// Replaces the nine permission bits of a mode, and keeps its special bits.
fn with_permissions(mode: Option<FileMode>, permissions: u16) -> FileMode {
    let special_bits = mode.map_or(0, u32::from) & SPECIAL_MODE_BITS;
    (special_bits | u32::from(permissions)).into()
}

impl Acl {
    /// Returns the ACL stored in `attribute`, or `None` if it is missing or invalid.
    #[must_use]
    pub fn stored(extended: &ExtendedAttributes, attribute: &str) -> Option<Acl> {
        Acl::decode(extended.0.get(attribute)?)
    }

    /// Parses the value of an extended attribute. Returns `None` if it is not a valid ACL.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Acl> {
        // The version is followed by 8-byte entries, with no bytes left over.
        let (entries, []) = value.strip_prefix(&ACL_VERSION.to_le_bytes())?.as_chunks::<8>() else {
            return None;
        };

        let mut acl = Acl::default();
        let mut tags = Vec::new();
        // An entry has a 2-byte tag, 2 bytes of permissions and a 4-byte id, all little-endian.
        for &[tag, tag_high, permissions, permissions_high, ref id @ ..] in entries {
            let tag = u16::from_le_bytes([tag, tag_high]);
            let id = u32::from_le_bytes(*id);
            let permissions = u16::from_le_bytes([permissions, permissions_high]);
            if permissions > RWX {
                return None;
            }

            match tag {
                OWNER_TAG => acl.owner = permissions,
                USER_TAG => acl.users.push((id, permissions)),
                OWNING_GROUP_TAG => acl.group = permissions,
                GROUP_TAG => acl.groups.push((id, permissions)),
                MASK_TAG => acl.mask = Some(permissions),
                OTHER_TAG => acl.other = permissions,
                _ => return None,
            }
            tags.push(tag);
        }

        // Comparing the tags with the canonical sequence detects missing, repeated and misordered
        // tags.
        let is_canonical = acl.entries().map(|entry| entry.tag).eq(tags);
        // An ACL with named users or groups must have a mask.
        let lacks_mask = acl.mask.is_none() && acl.named().next().is_some();
        (is_canonical && !lacks_mask).then_some(acl)
    }

    /// Encodes the ACL as the value of an extended attribute.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut value = ACL_VERSION.to_le_bytes().to_vec();
        for AclEntry { tag, id, permissions } in self.entries() {
            value.extend(tag.to_le_bytes());
            value.extend(permissions.to_le_bytes());
            value.extend(id.to_le_bytes());
        }
        value
    }

    /// Returns the entries in the order that Linux requires.
    fn entries(&self) -> impl Iterator<Item = AclEntry> {
        let unnamed = |tag, permissions| AclEntry { tag, id: u32::MAX, permissions };

        [unnamed(OWNER_TAG, self.owner)]
            .into_iter()
            .chain(self.users.iter().map(|&(id, permissions)| AclEntry {
                tag: USER_TAG,
                id,
                permissions,
            }))
            .chain([unnamed(OWNING_GROUP_TAG, self.group)])
            .chain(self.groups.iter().map(|&(id, permissions)| AclEntry {
                tag: GROUP_TAG,
                id,
                permissions,
            }))
            .chain(self.mask.map(|mask| unnamed(MASK_TAG, mask)))
            .chain([unnamed(OTHER_TAG, self.other)])
    }

    /// Returns the permissions of all named users and groups.
    fn named(&self) -> impl Iterator<Item = u16> {
        self.users.iter().chain(&self.groups).map(|(_, permissions)| *permissions)
    }

    /// Returns the nine mode bits that stat(2) shows. The mask, if any, gives the group bits.
    #[must_use]
    pub fn permissions(&self) -> u16 {
        self.owner << 6 | self.mask.unwrap_or(self.group) << 3 | self.other
    }

    /// Returns the widest permission bits that grant no user more than the ACL does.
    #[must_use]
    pub fn safe_permissions(&self) -> u16 {
        let mask = self.mask.unwrap_or(RWX);

        // A mode cannot name users or groups. A named user falls under its group bits or its other
        // bits, so intersect both with that user's permissions. A named group limits only the other
        // bits.
        let group = self
            .users
            .iter()
            .fold(self.group & mask, |least, (_, permissions)| least & permissions);
        let other = self.named().fold(self.other, |least, permissions| least & permissions & mask);
        self.owner << 6 | group << 3 | other
    }

    /// Returns the list after chmod(2).
    #[must_use]
    pub fn with_mode(mut self, mode: FileMode) -> Acl {
        // Extracts one rwx triple from the mode.
        let bits = |shift: u32| (u32::from(mode) >> shift & 7) as u16;
        self.owner = bits(6);
        self.other = bits(0);

        // The group bits set the mask if there is one, and otherwise the owning group's
        // permissions.
        *self.mask.as_mut().unwrap_or(&mut self.group) = bits(3);
        self
    }

    /// Derives the access ACL of a new entry with this mode from its directory's default ACL.
    #[must_use]
    pub fn inherited(self, mode: FileMode) -> Acl {
        let common_bits = u32::from(mode) & u32::from(self.permissions());
        self.with_mode(common_bits.into())
    }

    /// Stores this ACL as the access ACL of a file or directory.
    ///
    /// An ACL without a mask has no named users or groups, so the mode alone represents it.
    pub fn assign(&self, attributes: &mut FileAttributes, extended: &mut ExtendedAttributes) {
        attributes.mode = Some(with_permissions(attributes.mode, self.safe_permissions()));
        match self.mask {
            Some(_) => extended.0.insert(ACCESS_ACL.to_owned(), self.encode()),
            None => extended.0.remove(ACCESS_ACL),
        };
    }
}

impl ExtendedChange {
    /// Applies the change, and keeps the mode consistent with the access ACL.
    ///
    /// Does not check the size of the attributes.
    ///
    /// # Errors
    /// [`Refusal::Malformed`] if the value of a list is not valid.
    pub fn apply(
        &self,
        attributes: &mut FileAttributes,
        extended: &mut ExtendedAttributes,
    ) -> Result<(), Refusal> {
        let acl = match &self.value {
            Some(value) if is_acl(&self.name) => {
                Some(Acl::decode(value).ok_or(Refusal::Malformed)?)
            }
            _ => None,
        };

        match (self.name.as_str(), acl) {
            (ACCESS_ACL, Some(acl)) => acl.assign(attributes, extended),
            (ACCESS_ACL, None) => {
                // The ACL is being removed, so store the mode that stat(2) has shown until now.
                attributes.mode = posix_mode(attributes, extended);
                extended.change(self);
            }
            _ => extended.change(self),
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::PosixPermissions;
    use proptest::prelude::*;

    /// Generates ACLs with a mask, up to two named users and up to two named groups.
    fn lists() -> impl Strategy<Value = Acl> {
        // Named entries have ids from 1 to 3. The range `0..8` covers all combinations of rwx.
        let named =
            || proptest::collection::btree_map(1..4_u32, 0..8_u16, 0..3).prop_map(Vec::from_iter);
        (0..8_u16, named(), 0..8_u16, named(), 0..8_u16, 0..8_u16).prop_map(
            |(owner, users, group, groups, mask, other)| Acl {
                owner,
                users,
                group,
                groups,
                mask: Some(mask),
                other,
            },
        )
    }

    /// Returns true if the ACL grants all rwx bits in `access` to a user who is not the owner.
    ///
    /// As in acl(5), the user's own entry decides first, then the entries of the user's `groups`,
    /// and finally the entry for others. The owning group has the id zero.
    fn allows(acl: &Acl, user: u32, groups: &[u32], access: u16) -> bool {
        let mask = acl.mask.unwrap_or(7);
        if let Some((_, permissions)) = acl.users.iter().find(|(id, _)| *id == user) {
            return access & !(permissions & mask) == 0;
        }

        let group_entries = [(0, acl.group)].into_iter().chain(acl.groups.iter().copied());
        let matches: Vec<_> = group_entries.filter(|(id, _)| groups.contains(id)).collect();
        if matches.is_empty() {
            access & !acl.other == 0
        } else {
            matches.iter().any(|(_, permissions)| access & !(permissions & mask) == 0)
        }
    }

    proptest! {
        #[test]
        fn a_narrowed_list_gives_nobody_more_than_either_list(
            acl in lists(),
            limit in lists(),
            user in 1..5_u32,
            groups in proptest::collection::vec(0..4_u32, 0..3),
        ) {
            let file = PosixPermissions { owner: None, acl };
            let limit = PosixPermissions { owner: None, acl: limit };

            for access in [1, 2, 4] {
                let is_allowed = |acl: &Acl| allows(acl, user, &groups, access);
                let both_allow = is_allowed(&file.acl) && is_allowed(&limit.acl);
                prop_assert!(both_allow || !is_allowed(&file.narrowed(&limit)));
                prop_assert_eq!(is_allowed(&file.narrowed(&file)), is_allowed(&file.acl));
            }
        }

        #[test]
        fn the_stored_mode_gives_nobody_more_than_the_list(
            acl in lists(),
            user in 1..5_u32,
            groups in proptest::collection::vec(0..4_u32, 0..3),
        ) {
            let safe = acl.safe_permissions();
            // Members of the owning group (id 0) get the group bits, and the rest the other bits.
            let by_mode = if groups.contains(&0) { safe >> 3 & 7 } else { safe & 7 };

            prop_assert!(allows(&acl, user, &groups, by_mode));
            prop_assert_eq!(Acl::decode(&acl.encode()), Some(acl));
        }
    }

    #[test]
    fn only_the_lists_that_linux_accepts_are_valid() {
        // The entries after `setfacl -m u:1000:rw` on a file with the mode 0640: owner, user 1000,
        // owning group, mask and other.
        let entries: [[u8; 8]; 5] = [
            [1, 0, 6, 0, 255, 255, 255, 255],
            [2, 0, 6, 0, 232, 3, 0, 0],
            [4, 0, 4, 0, 255, 255, 255, 255],
            [16, 0, 6, 0, 255, 255, 255, 255],
            [32, 0, 0, 0, 255, 255, 255, 255],
        ];
        // Encodes an ACL: the format version, then the entries with the given indexes.
        let value = |order: &[usize]| {
            [vec![2, 0, 0, 0], order.iter().flat_map(|at| entries[*at]).collect()].concat()
        };

        let acl = Acl::decode(&value(&[0, 1, 2, 3, 4])).unwrap();
        assert_eq!(
            (acl.permissions(), acl.safe_permissions(), &acl.users[..]),
            (0o660, 0o640, &[(1000, 6)][..])
        );
        assert_eq!(acl.encode(), value(&[0, 1, 2, 3, 4]));

        // The cases: no mask, wrong order, repeated owner, no entry for others, and no entries.
        for invalid in [&[0, 1, 2, 4][..], &[1, 0, 2, 3, 4], &[0, 0, 2, 4], &[0, 2], &[]] {
            assert_eq!(Acl::decode(&value(invalid)), None, "{invalid:?}");
        }
        // A trailing byte is invalid too.
        assert_eq!(Acl::decode(&[value(&[0, 2, 4]), vec![0]].concat()), None);
    }
}
