//! The number of copies of a file or directory.

use super::{EventPlace, FileTarget};
use serde::{Deserialize, Serialize};

/// Changes the number of copies of a file, or of the files that are uploaded below a directory from now on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplication {
    /// The file or directory.
    pub target: FileTarget,
    /// The number of copies; absent for that of the directories above, or of the cluster.
    pub copies: Option<u8>,
}

/// The number of copies of a file, or of new files below a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The number of copies.
    pub copies: u8,
    /// True if the name is that of a directory.
    pub is_directory: bool,
}

/// The result of [`SetReplication`] in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedReplication {
    /// The file or directory. The caller may not know this name.
    pub place: EventPlace,
    /// The number of copies before the change.
    pub before: u8,
    /// The number of copies after it.
    pub after: Replication,
}
