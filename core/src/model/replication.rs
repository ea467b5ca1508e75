//! The replication factor of a file or directory.

use super::{EventPlace, FileTarget};
use serde::{Deserialize, Serialize};

/// Changes the replication factor of a file, or of future uploads below a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplication {
    /// The file or directory.
    pub target: FileTarget,
    /// The number of replicas; absent to inherit it from a parent directory or the cluster.
    pub copies: Option<u8>,
}

/// The replication factor of a file, or of new files below a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// The number of replicas.
    pub copies: u8,
    /// True if the target is a directory.
    pub is_directory: bool,
}

/// The result of [`SetReplication`] in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedReplication {
    /// The file or directory with its full path, which the caller may have no right to see.
    pub place: EventPlace,
    /// The replication factor before the change.
    pub before: u8,
    /// The replication factor after the change.
    pub after: Replication,
}
