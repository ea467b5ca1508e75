//! File names: slash-separated paths without a leading slash, such as `photos/2026/cat.jpg`.
//!
//! As on a local disk, a component can contain any byte except `/` and NUL. Names are checked when
//! they are created or decoded, so a [`FileName`] is always valid.

mod bytes;

pub use bytes::{NameBytes, is_invisible};

use crate::limit::{COMPONENT_BYTES_MAX, DEPTH_MAX, NAME_BYTES_MAX};
use crate::types::id::{BlobNumber, InodeId};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// A valid file path: one or more non-empty components, separated by `/`.
///
/// Like [`NameBytes`], it is displayed with escapes. So build other names from its bytes, never
/// from the displayed text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "NameBytes")]
pub struct FileName(NameBytes);

/// Why a string is not a valid file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The text is empty.
    #[error("a name must not be empty")]
    Empty,
    /// The name starts with a slash.
    #[error("a name must not begin with '/'; names are relative to the root")]
    Absolute,
    /// The name has two consecutive slashes, or ends with one.
    #[error("a name must not have empty components ('a//b' or 'a/')")]
    EmptyComponent,
    /// A component of the name (the part between two slashes) is `.` or `..`.
    #[error("a name must not have '.' or '..' as a component")]
    DotComponent,
    /// The name has a NUL.
    #[error("a name must not contain a NUL character")]
    Nul,
    /// The name has more than [`DEPTH_MAX`] components.
    #[error("a name must not have more than {DEPTH_MAX} components")]
    TooDeep,
    /// The whole name is longer than [`NAME_BYTES_MAX`] bytes.
    #[error("a name must not be longer than {NAME_BYTES_MAX} bytes")]
    TooLong,
    /// A component of the name (the part between two slashes) is longer than
    /// [`COMPONENT_BYTES_MAX`] bytes.
    #[error("a name component must not be longer than {COMPONENT_BYTES_MAX} bytes")]
    ComponentTooLong,
}

impl FileName {
    /// Validates `text` as a file name.
    pub fn new(text: impl Into<NameBytes>) -> Result<FileName, InvalidName> {
        let text = text.into();
        if text.is_empty() {
            return Err(InvalidName::Empty);
        }
        if text.len() > NAME_BYTES_MAX {
            return Err(InvalidName::TooLong);
        }
        if text.starts_with(b"/") {
            return Err(InvalidName::Absolute);
        }
        if text.contains(&0) {
            return Err(InvalidName::Nul);
        }

        for (index, component) in text.split(|byte| *byte == b'/').enumerate() {
            if index == DEPTH_MAX {
                return Err(InvalidName::TooDeep);
            }
            match component {
                b"" => return Err(InvalidName::EmptyComponent),
                b"." | b".." => return Err(InvalidName::DotComponent),
                long if long.len() > COMPONENT_BYTES_MAX => {
                    return Err(InvalidName::ComponentTooLong);
                }
                _ => {}
            }
        }

        Ok(FileName(text))
    }

    /// Returns the placeholder for an inode that has never had a name, such as `#17`.
    #[must_use]
    pub fn of_nameless(inode: InodeId) -> FileName {
        FileName(format!("#{inode}").into())
    }

    /// Returns the placeholder for an upload whose name is hidden, such as `#upload-17`.
    #[must_use]
    pub fn of_upload(blob: BlobNumber) -> FileName {
        FileName(format!("#upload-{blob}").into())
    }

    /// Returns the whole name as bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the name with a trailing slash, which is the prefix of all names below it.
    #[must_use]
    pub fn prefix(&self) -> NameBytes {
        NameBytes::concat(&[&self.0, b"/"])
    }

    /// Appends a relative path. Fails if the result is not a valid name.
    pub fn join(&self, relative_path: &[u8]) -> Result<FileName, InvalidName> {
        FileName::new(NameBytes::concat(&[&self.0, b"/", relative_path]))
    }

    /// Returns the parts between the slashes, starting with the outermost directory.
    pub fn components(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b'/')
    }

    /// Returns the last component of the name, after the last slash.
    #[must_use]
    pub fn base(&self) -> &[u8] {
        self.components().next_back().unwrap_or(&self.0)
    }

    /// Returns the directory that has this name, unless that is the root.
    #[must_use]
    pub fn parent(&self) -> Option<FileName> {
        let slash = self.0.iter().rposition(|byte| *byte == b'/')?;
        Some(FileName(self.0[..slash].into()))
    }
}

impl FromStr for FileName {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        FileName::new(text)
    }
}

impl TryFrom<NameBytes> for FileName {
    type Error = InvalidName;

    fn try_from(text: NameBytes) -> Result<Self, InvalidName> {
        FileName::new(text)
    }
}

impl From<&FileName> for NameBytes {
    fn from(name: &FileName) -> NameBytes {
        name.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_names_are_refused() {
        let long_component = "x".repeat(256);
        let long_name = format!("{}/", "x".repeat(127)).repeat(256) + "c";
        let deep_name = "a/".repeat(DEPTH_MAX) + "c";

        // Both names become valid when they are shortened by one byte or one component.
        assert!(FileName::new(&long_name[1..]).is_ok() && FileName::new(&deep_name[2..]).is_ok());
        assert!(FileName::new(&b"caf\xe9/a\nb"[..]).is_ok());

        for (text, why) in [
            ("", InvalidName::Empty),
            ("/etc/passwd", InvalidName::Absolute),
            ("a//b", InvalidName::EmptyComponent),
            ("a/", InvalidName::EmptyComponent),
            ("./a", InvalidName::DotComponent),
            ("a/../b", InvalidName::DotComponent),
            ("a\0b", InvalidName::Nul),
            (&deep_name, InvalidName::TooDeep),
            (&long_component, InvalidName::ComponentTooLong),
            (&long_name, InvalidName::TooLong),
        ] {
            assert_eq!(FileName::new(text), Err(why), "{text:?}");
        }
    }

    #[test]
    fn decoded_names_are_checked_too() {
        let bytes = postcard::to_vec("a/../b").unwrap();
        assert!(postcard::from_bytes::<FileName>(&bytes).is_err());

        let bytes = postcard::to_vec("a/b…/c").unwrap();
        let name: FileName = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(name.components().collect::<Vec<_>>(), ["a", "b…", "c"].map(str::as_bytes));
        assert_eq!(name.base(), b"c");
    }
}
