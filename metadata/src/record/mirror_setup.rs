//! The records in which a mirror's target keeps its source's setup.

use dfs_core::model::{SetupEntry, SetupVersion};
use dfs_core::types::id::InodeId;
use serde::{Deserialize, Serialize};

/// Describes a target's record of its source's setup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupRecord {
    /// The state that was recorded.
    pub version: SetupVersion,
    /// The sum of [`SetupEntry::bytes`] over all entries.
    pub bytes: u64,
}

/// One entry of a source's setup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetupEntryRecord {
    /// The entry, as the source sent it.
    pub entry: SetupEntry,
    /// The target's directory that had the entry's path. The entry follows it when it moves.
    pub directory: Option<InodeId>,
}
