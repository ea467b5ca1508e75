//! What a mirror's target remembers about its directories. See docs/internals/mirrors.md.

use super::{Principal, Quota, Rights};
use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A directory of the source, and its copy at the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryPair {
    /// The directory's id in the source's live tree.
    pub original: InodeId,
    /// The copy's id in the target's live tree.
    pub copy: InodeId,
}

/// Records the originals of a target's directories, so that a resync recognises renamed ones.
///
/// Only the session that runs the round may do this. It records the root last, once all marked
/// directories have an original.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordOriginals {
    /// The target.
    pub root: InodeId,
    /// At most [`DIRECTORY_PAIRS_MAX`](crate::limit::DIRECTORY_PAIRS_MAX) pairs.
    pub pairs: Vec<DirectoryPair>,
    /// True if the copies may have had other originals until now, and so lose their grants.
    ///
    /// A bucket also loses its policy. Format level 4 accepts only buckets.
    pub reuses_buckets: bool,
}

/// The grants and the quota that a target's directory had when a round deleted it.
///
/// They apply to nothing until an administrator sets them again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedSettings {
    /// The directory's path below the target, without a trailing slash.
    pub path: NameBytes,
    /// The deleted directory.
    pub directory: InodeId,
    /// When it was deleted.
    pub time: WallTime,
    /// Its grants, except those of a bucket policy.
    pub grants: BTreeMap<Principal, Rights>,
    /// Its own quota.
    pub quota: Quota,
    /// The users in `grants` whose home it was.
    pub home_of: Vec<String>,
}
