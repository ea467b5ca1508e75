//! The attributes of files and directories, and their changes.

use super::FileTarget;
use crate::types::id::{InodeId, SessionId};
use crate::types::time::{FileTime, WallTime};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The extended attribute that holds a program's capabilities. See capabilities(7).
pub const CAPABILITY_ATTRIBUTE: &str = "security.capability";

/// Returns true for the attributes in which the CSI driver records a volume's identity and size.
#[must_use]
pub fn is_volume_attribute(name: &str) -> bool {
    name.starts_with("csi.")
}

/// Returns true for the attributes of the CSI driver and of mirrors, which only a cluster stores.
#[must_use]
pub fn is_internal_attribute(name: &str) -> bool {
    is_volume_attribute(name) || name == super::KEPT_ROOTS_ATTRIBUTE
}

/// Returns true for the extended attributes that Linux lets only privileged programs set.
#[must_use]
pub fn is_privileged_attribute(name: &str) -> bool {
    name.starts_with("security.") || name.starts_with("trusted.")
}

/// Returns true for an attribute that restricts access, such as an SELinux label or Samba's ACL.
///
/// Capabilities and signatures are not labels: they belong to a file's bytes.
#[must_use]
pub fn is_security_label(name: &str) -> bool {
    name.starts_with("security.")
        && ![CAPABILITY_ATTRIBUTE, "security.ima", "security.evm"].contains(&name)
}

/// The attributes that a client can give to a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileAttributes {
    /// The type of a file. It never changes, and is `Regular` for a directory.
    pub file_type: FileType,
    /// The modification time.
    pub modified: FileTime,
    /// The access time, if a client has set it. Reads do not change it.
    pub accessed: Option<FileTime>,
    /// The permissions; absent if neither the source file nor the parent directory had any.
    ///
    /// If there is an access control list, see [`posix_mode`](super::posix_mode).
    pub mode: Option<FileMode>,
    /// The owner; absent if the request, its user and the parent directory all have none.
    pub owner: Option<FileOwner>,
}

/// The type of an inode that is not a directory. See inode(7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FileType {
    /// A regular file.
    Regular,
    /// A symbolic link. Its bytes are the target.
    Symlink,
    /// A named pipe.
    Fifo,
    /// A Unix domain socket.
    Socket,
    /// A character device with this number (`st_rdev`).
    CharacterDevice(u64),
    /// A block device with this number.
    BlockDevice(u64),
}

/// The lowest twelve bits of a mode: permissions, sticky, set-group-ID and set-user-ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Display)]
#[serde(from = "u32")]
#[display("{:04o}", self.0)]
pub struct FileMode(u32);

impl From<u32> for FileMode {
    fn from(mode: u32) -> FileMode {
        FileMode(mode & 0o7777)
    }
}

impl FileMode {
    /// The mode that a mount shows for a file without one.
    pub const DEFAULT_FILE: FileMode = FileMode(0o644);
    /// The mode that a mount shows for a directory without one.
    pub const DEFAULT_DIRECTORY: FileMode = FileMode(0o755);
    /// The mode of a directory that only its owner can use.
    pub const PRIVATE_DIRECTORY: FileMode = FileMode(0o700);

    const SET_USER_ID: u32 = 0o4000;
    const SET_GROUP_ID: u32 = 0o2000;
    const GROUP_EXECUTE: u32 = 0o010;

    /// Returns the mode without the bits that give privileges.
    ///
    /// Set-group-ID stays if the group cannot execute the file, because it then gives no privilege.
    /// See inode(7).
    #[must_use]
    pub fn unprivileged(self) -> FileMode {
        if self.0 & FileMode::GROUP_EXECUTE == 0 {
            FileMode(self.0 & !FileMode::SET_USER_ID)
        } else {
            self.without_set_id()
        }
    }

    /// Returns the mode without the set-user-ID and set-group-ID bits.
    #[must_use]
    pub fn without_set_id(self) -> FileMode {
        FileMode(self.0 & !(FileMode::SET_USER_ID | FileMode::SET_GROUP_ID))
    }
}

impl From<FileMode> for u32 {
    fn from(mode: FileMode) -> u32 {
        mode.0
    }
}

impl From<WallTime> for FileAttributes {
    /// Returns the attributes of content that has no source file and was written at this time.
    fn from(written: WallTime) -> FileAttributes {
        FileTime::from(written).into()
    }
}

impl From<FileTime> for FileAttributes {
    fn from(modified: FileTime) -> FileAttributes {
        FileAttributes {
            file_type: FileType::Regular,
            modified,
            accessed: None,
            mode: None,
            owner: None,
        }
    }
}

/// The numeric user and group that own a file.
///
/// Only mounts enforce permissions; the cluster does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileOwner {
    /// The user id.
    pub user: u32,
    /// The group id.
    pub group: u32,
}

/// New values for some attributes. The others stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeChange {
    /// The modification time.
    pub modified: Option<FileTime>,
    /// The access time.
    pub accessed: Option<FileTime>,
    /// The permissions.
    pub mode: Option<FileMode>,
    /// The user and the group.
    pub owner: Option<FileOwner>,
    /// True to clear the set-ID bits, as a write by an unprivileged program does.
    ///
    /// The cluster clears them, because the client may not know the current mode.
    pub clears_set_id: bool,
}

impl AttributeChange {
    /// Returns the attributes after the change.
    #[must_use]
    pub fn apply(self, old: FileAttributes) -> FileAttributes {
        FileAttributes {
            modified: self.modified.unwrap_or(old.modified),
            accessed: self.accessed.or(old.accessed),
            mode: self
                .mode
                .or(old.mode)
                .map(|mode| if self.clears_set_id { mode.unprivileged() } else { mode }),
            owner: self.owner.or(old.owner),
            ..old
        }
    }

    /// Combines this change and a `later` one into a single change with the same effect.
    #[must_use]
    pub fn then(self, later: AttributeChange) -> AttributeChange {
        AttributeChange {
            modified: later.modified.or(self.modified),
            accessed: later.accessed.or(self.accessed),
            mode: later.mode.or(self.mode),
            owner: later.owner.or(self.owner),
            // A later chmod overrides an earlier clearing of the set-ID bits.
            clears_set_id: later.clears_set_id || (self.clears_set_id && later.mode.is_none()),
        }
    }
}

/// The extended attributes of a file or directory, by name: xattr(7).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedAttributes(pub BTreeMap<String, Vec<u8>>);

/// Sets or removes one extended attribute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedChange {
    /// The name of the attribute.
    pub name: String,
    /// The new value; absent to remove the attribute.
    pub value: Option<Vec<u8>>,
}

impl ExtendedAttributes {
    /// Returns the total size of all names and values in bytes, including length fields.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const LENGTH_FIELDS_BYTES: usize = 4;
        self.0.iter().map(|(name, value)| name.len() + value.len() + LENGTH_FIELDS_BYTES).sum()
    }

    /// Sets or removes one attribute. Does not update the file mode if the attribute is an ACL.
    pub(super) fn change(&mut self, ExtendedChange { name, value }: &ExtendedChange) {
        match value {
            Some(value) => self.0.insert(name.clone(), value.clone()),
            None => self.0.remove(name),
        };
    }
}

/// Changes the attributes of a file or directory.
///
/// A directory that was created implicitly is no longer removed when it becomes empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAttributes {
    /// The file or directory.
    pub target: FileTarget,
    /// The new time, permissions and owner.
    pub change: AttributeChange,
    /// Sets only a part of the owner, and takes precedence over `change.owner`.
    pub owner: Option<OwnerChange>,
    /// The extended attribute to change, if any.
    pub extended: Option<ExtendedChange>,
}

impl SetAttributes {
    /// Returns the full attribute change for a file with the `stored` owner.
    #[must_use]
    pub fn completed(&self, stored: Option<FileOwner>) -> AttributeChange {
        let owner = self.owner.map(|change| change.apply(stored)).or(self.change.owner);
        AttributeChange { owner, ..self.change }
    }
}

/// Sets the modification times of files whose new bytes a mount has not stored yet.
///
/// The revisions stay the same. The result lists the files that were skipped, because they have
/// changed or the caller may not write them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TouchFiles {
    /// At most [`TOUCHED_FILES_MAX`](crate::limit::TOUCHED_FILES_MAX) files.
    pub files: Vec<FileTouch>,
}

/// A new modification time for one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTouch {
    /// The file.
    pub inode: InodeId,
    /// The ctime that the file must still have, so that a delayed request undoes no later change.
    pub expected_ctime: FileTime,
    /// The new mtime. The ctime advances to it too.
    pub time: FileTime,
    /// The session whose locks protect the new bytes, if any.
    pub session: Option<SessionId>,
}

/// Changes a file's user id, group id or both, as chown(2) does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerChange {
    /// The new user id, if any.
    pub user: Option<u32>,
    /// The new group id, if any.
    pub group: Option<u32>,
    /// The owner that is assumed if the file has none.
    pub default: FileOwner,
}

impl OwnerChange {
    /// Returns the new owner, taking missing ids from the `stored` one.
    #[must_use]
    pub fn apply(self, stored: Option<FileOwner>) -> FileOwner {
        let old = stored.unwrap_or(self.default);
        FileOwner { user: self.user.unwrap_or(old.user), group: self.group.unwrap_or(old.group) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_clears_set_id_bits_of_the_present_mode_unless_a_chmod_follows() {
        let write = AttributeChange { clears_set_id: true, ..AttributeChange::default() };
        // Applies `change` to a file with this mode, and returns the resulting mode.
        let after = |change: AttributeChange, mode: u32| {
            change
                .apply(FileAttributes { mode: Some(mode.into()), ..FileTime(0).into() })
                .mode
                .map(u32::from)
        };

        // A write clears set-user-ID (0o4000). It clears set-group-ID (0o2000) only if the group
        // may execute the file, and never the sticky bit (0o1000).
        assert_eq!(
            [0o6755, 0o6745, 0o1777, 0o600].map(|mode| after(write, mode)),
            [0o755, 0o2745, 0o1777, 0o600].map(Some)
        );

        // If a write and a chmod are combined, the later one decides about set-user-ID.
        let chmod = AttributeChange { mode: Some(0o4711.into()), ..AttributeChange::default() };
        assert_eq!(
            [write.then(chmod), chmod.then(write)].map(|change| after(change, 0)),
            [Some(0o4711), Some(0o711)]
        );
    }
}
