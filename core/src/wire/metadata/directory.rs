//! Requests that create and remove directories.

use super::FileAttributes;
use crate::name::FileName;
use serde::{Deserialize, Serialize};

/// Creates a directory, and the directories in its path that do not exist. It stays when it is empty. If the directory
/// exists, this replaces its attributes. A request without permissions does not change a directory that was created
/// explicitly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MakeDirectory {
    /// The name of the directory, without a slash at the end.
    pub name: FileName,
    /// The modification time and the permissions of the directory.
    pub attributes: FileAttributes,
    /// If true, the request is refused if the directory exists.
    pub is_exclusive: bool,
}

/// Removes a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveDirectory {
    /// The name of the directory, without a slash at the end.
    pub name: FileName,
    /// What happens if the directory is not empty. If true, it is removed together with its last entry. If false, the
    /// request is refused.
    pub when_empty: bool,
}
