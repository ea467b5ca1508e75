//! Changes of the attributes of files and directories.

use super::{FileAttributes, FileMode, FileTarget};
use crate::limit::EXTENDED_ATTRIBUTES_BYTES_MAX;
use crate::refusal::Refusal;
use crate::time::FileTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The numeric user and group that own a file. Only mounts enforce permissions; the cluster does not.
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
    /// The permissions.
    pub mode: Option<FileMode>,
    /// The user and the group.
    pub owner: Option<FileOwner>,
}

impl AttributeChange {
    /// Returns the attributes after the change.
    #[must_use]
    pub fn apply(self, old: FileAttributes) -> FileAttributes {
        let modified = self.modified.unwrap_or(old.modified);
        FileAttributes { modified, mode: self.mode.or(old.mode), owner: self.owner.or(old.owner), ..old }
    }

    /// Returns the change that has the effect of this one and then of `later`.
    #[must_use]
    pub fn then(self, later: AttributeChange) -> AttributeChange {
        let modified = later.modified.or(self.modified);
        AttributeChange { modified, mode: later.mode.or(self.mode), owner: later.owner.or(self.owner) }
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
    /// Returns the size of all names and values, with their lengths, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(name, value)| name.len() + value.len() + 4).sum()
    }

    /// Returns the attributes after a change.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`] if they would exceed [`EXTENDED_ATTRIBUTES_BYTES_MAX`].
    pub fn changed(mut self, change: Option<&ExtendedChange>) -> Result<ExtendedAttributes, Refusal> {
        match change {
            Some(ExtendedChange { name, value: Some(value) }) => self.0.insert(name.clone(), value.clone()),
            Some(ExtendedChange { name, value: None }) => self.0.remove(name),
            None => None,
        };
        if self.bytes() <= EXTENDED_ATTRIBUTES_BYTES_MAX { Ok(self) } else { Err(Refusal::TooLarge) }
    }
}

/// Changes the attributes of a file or directory. The directory then stays when it is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAttributes {
    /// The name of a file or directory, or the id of a file that has a name.
    pub target: FileTarget,
    /// The new time, permissions and owner.
    pub change: AttributeChange,
    /// The extended attribute to change, if any.
    pub extended: Option<ExtendedChange>,
}
