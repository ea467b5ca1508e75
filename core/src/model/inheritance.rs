//! What a new inode inherits from its directory and its creator.
//!
//! The state machine applies these rules, and a mount predicts their result.

use super::{
    ACCESS_ACL, Acl, DEFAULT_ACL, ExtendedAttributes, FileAttributes, FileMode, FileOwner,
    FileType, ListEntry, PosixPermissions,
};

const SET_GROUP_ID: u32 = 0o2000;
const STICKY: u32 = 0o1000;
const GROUP_BITS: u32 = 0o070;
const GROUP_AND_OTHER_WRITE: u32 = 0o022;
const OTHER_SEARCH: u32 = 0o001;
/// The mode bits that a new directory can inherit: all except set-user-ID.
const INHERITED_DIRECTORY_BITS: u32 = 0o3777;
/// The mode bits that a new file can inherit: read and write.
const INHERITED_FILE_BITS: u32 = 0o666;

/// The attributes of a new inode. The request sets some, and the state machine adds the rest.
#[derive(Clone, Debug)]
pub struct NewAttributes {
    /// The type, owner, mode and times.
    pub attributes: FileAttributes,
    /// The extended attributes, including the ACLs.
    pub extended: ExtendedAttributes,
}

/// Where a new inode comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InodeOrigin {
    /// A file with new bytes.
    File,
    /// A file that takes its attributes from another file.
    Copy,
    /// A directory.
    Directory,
}

impl NewAttributes {
    /// Returns the attributes that a request states, with no extended attributes.
    #[must_use]
    pub fn stated(attributes: FileAttributes) -> NewAttributes {
        NewAttributes { attributes, extended: ExtendedAttributes::default() }
    }

    /// Removes the permissions that the file `limit` denies.
    pub fn narrow(&mut self, limit: &NewAttributes) {
        let acl = self.permissions().narrowed(&limit.permissions());
        acl.assign(&mut self.attributes, &mut self.extended);
    }

    /// Returns the owner and the access ACL.
    #[must_use]
    pub fn permissions(&self) -> PosixPermissions {
        PosixPermissions::of_file(&self.attributes, &self.extended)
    }

    /// Returns what the state machine will give an inode that replaces nothing.
    ///
    /// `caller` is the owner in the user's settings.
    #[must_use]
    pub fn predict(
        stated: FileAttributes,
        origin: InodeOrigin,
        parent: &ListEntry,
        caller: Option<FileOwner>,
    ) -> NewAttributes {
        let parent =
            NewAttributes { attributes: parent.attributes(), extended: parent.extended().clone() };
        let mut new = NewAttributes::stated(stated);

        if let Some(acl) = new.inherit(origin, &parent, caller) {
            acl.assign(&mut new.attributes, &mut new.extended);
        }
        new
    }

    /// Derives the owner, the mode and the default ACL from the caller and the parent directory.
    ///
    /// Returns the access ACL that the inode inherits.
    pub fn inherit(
        &mut self,
        origin: InodeOrigin,
        parent: &NewAttributes,
        caller: Option<FileOwner>,
    ) -> Option<Acl> {
        let FileAttributes { mode: stated_mode, file_type, .. } = self.attributes;
        let is_directory = origin == InodeOrigin::Directory;
        let parent_mode = parent.attributes.mode.map(u32::from);
        let inherited_bits =
            if is_directory { INHERITED_DIRECTORY_BITS } else { INHERITED_FILE_BITS };

        let mut mode = stated_mode;
        if mode.is_none() && origin != InodeOrigin::Copy {
            mode = parent_mode.map(|mode| (mode & inherited_bits).into());
        }

        if self.attributes.owner.is_none() {
            // A set-group-ID directory passes its group on to new entries.
            let passes_group = parent_mode.is_some_and(|mode| mode & SET_GROUP_ID != 0);
            let group =
                if passes_group { parent.attributes.owner.map(|owner| owner.group) } else { None };
            let owner = caller.or(parent.attributes.owner);
            self.attributes.owner =
                owner.map(|owner| FileOwner { group: group.unwrap_or(owner.group), ..owner });

            if is_directory && passes_group {
                mode = mode.map(|mode| (u32::from(mode) | SET_GROUP_ID).into());
            } else if !is_directory && self.attributes.owner != caller {
                // Clear the set-ID bits. Otherwise the caller could create a program that runs with
                // another user's rights.
                mode = mode.map(FileMode::without_set_id);
            }
        }

        if file_type == FileType::Symlink {
            return None;
        }
        self.attributes.mode = mode;

        let Some(default) = Acl::stored(&parent.extended, DEFAULT_ACL) else {
            if stated_mode.is_none() {
                let excess = excess_bits(parent, self.attributes.owner);
                self.attributes.mode = mode.map(|mode| (u32::from(mode) & !excess).into());
            }
            return None;
        };
        if is_directory {
            self.extended.0.insert(DEFAULT_ACL.to_owned(), default.encode());
        }
        Some(default.inherited(stated_mode.unwrap_or(inherited_bits.into())))
    }
}

/// Returns the bits of a directory's mode that would give more access on an entry with this owner.
fn excess_bits(directory: &NewAttributes, owner: Option<FileOwner>) -> u32 {
    let mode = directory.attributes.mode.map_or(0, u32::from);

    // A sticky directory lets users add entries, but not change each other's.
    let mut excess = if mode & STICKY == 0 { 0 } else { STICKY | GROUP_AND_OTHER_WRITE };

    // If members of another group can reach the entry, give them only what everybody gets.
    let has_other_group =
        owner.map(|owner| owner.group) != directory.attributes.owner.map(|owner| owner.group);
    let admits_others = mode & OTHER_SEARCH != 0 || directory.extended.0.contains_key(ACCESS_ACL);
    if has_other_group && admits_others {
        excess |= GROUP_BITS & !(mode << 3);
    }
    excess
}
