//! Chooses the permissions that a copy has until a round gives it its original's.
//!
//! Shared mounts can read the target during a round, and while one is interrupted. Nobody may read
//! bytes there unless the old state lets them read the old bytes, or the new state the new ones.
//! So a round restricts first, and opens last. See docs/internals/mirrors.md.

use crate::admin::former_access::ROOT_OWNER;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{
    ACCESS_ACL, AttributeChange, DEFAULT_ACL, DirectoryInfo, FileAttributes, FileInfo, FileMode,
    ListEntry, PosixPermissions, SetMirroredFacts,
};

/// A mode that admits only root. It also empties the mask of an ACL.
pub(super) const CLOSED_MODE: u32 = 0;
/// The permission bits of a file's owner.
const OWNER_BITS: u32 = 0o700;

/// What the place of a name adds to its file's own permissions.
#[derive(Clone, Copy, Default)]
pub(super) struct Surroundings {
    /// True if one of the source's directories above the name, except the root, keeps users out.
    pub is_private: bool,
    /// True if a new file at the target may inherit an ACL, from its directory or the replaced file.
    pub passes_on_acl: bool,
}

impl Surroundings {
    /// Returns the surroundings of the entries of `copy`, which has this one's.
    pub fn within(self, copy: &DirectoryInfo, original: &DirectoryInfo) -> Surroundings {
        let permissions = PosixPermissions::of_directory(&original.attributes, &original.extended);
        let is_private = self.is_private || !permissions.admits_everybody();
        Surroundings { is_private, ..Surroundings::within_root(copy, original) }
    }

    /// Returns the surroundings of the entries of the target's root.
    pub fn within_root(copy: &DirectoryInfo, original: &DirectoryInfo) -> Surroundings {
        let has_default_acl = |info: &DirectoryInfo| info.extended.0.contains_key(DEFAULT_ACL);
        let passes_on_acl = has_default_acl(copy) || has_default_acl(original);
        Surroundings { is_private: false, passes_on_acl }
    }

    /// Returns the surroundings of a name that `occupant` has now.
    pub fn replacing(self, occupant: Option<&ListEntry>) -> Surroundings {
        let has_acl = occupant.is_some_and(|entry| entry.extended().0.contains_key(ACCESS_ACL));
        Surroundings { passes_on_acl: self.passes_on_acl || has_acl, ..self }
    }
}

/// Returns true if two files have the same owner, mode and ACL.
pub(super) fn has_equal_permissions(copy: &FileInfo, original: &FileInfo) -> bool {
    copy.attributes.owner == original.attributes.owner
        && copy.attributes.mode == original.attributes.mode
        && copy.extended.0.get(ACCESS_ACL) == original.extended.0.get(ACCESS_ACL)
}

/// Returns the change that gives a file exactly the owner and the mode of `original`.
///
/// It states the defaults, because the cluster would fill in those of the directory or of a replaced
/// file. A stored mode admits nobody whom its file's ACL keeps out.
pub(super) fn permissions_of(original: &FileInfo) -> AttributeChange {
    AttributeChange {
        mode: Some(original.attributes.mode.unwrap_or(FileMode::DEFAULT_FILE)),
        owner: Some(original.attributes.owner.unwrap_or(ROOT_OWNER)),
        ..AttributeChange::default()
    }
}

/// Returns the change that must accompany the bytes of `original` in their commit.
///
/// A commit cannot set an ACL. If the file may have another one, only its owner gets access.
pub(super) fn interim_permissions(original: &FileInfo, may_have_acl: bool) -> AttributeChange {
    let change = permissions_of(original);
    let limit =
        |mode: FileMode| if may_have_acl { (u32::from(mode) & OWNER_BITS).into() } else { mode };
    AttributeChange { mode: change.mode.map(limit), ..change }
}

/// Returns the request that closes `inode`, whose attributes are those of `entry`, to all but root.
pub(super) fn closing(inode: InodeId, entry: &ListEntry) -> SetMirroredFacts {
    let attributes = FileAttributes { mode: Some(CLOSED_MODE.into()), ..entry.attributes() };
    let mut extended = entry.extended().clone();
    extended.0.remove(ACCESS_ACL);
    SetMirroredFacts { inode, attributes, extended, digests: None, is_kept: true }
}
