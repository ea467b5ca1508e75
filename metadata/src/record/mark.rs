//! Marked directories: buckets, and directories with grants, a quota or snapshots.
//!
//! A marked directory is a boundary for rights and usage, and is never removed automatically.

use dfs_core::types::id::InodeId;
use serde::{Deserialize, Serialize};

/// The properties that make a directory *marked*: a boundary for rights, usage and hard links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// True if the directory has at least one grant.
    pub has_grants: bool,
    /// True if the directory has a quota.
    pub has_quota: bool,
    /// True if the directory is a bucket.
    pub is_bucket: bool,
    /// True if the directory counts against a user's quota.
    pub has_account: bool,
    /// True if the directory is a snapshot root, and so has a [`RootRecord`](super::RootRecord).
    pub has_snapshots: bool,
}

/// The marked directories above a place in the tree, nearest first.
///
/// A marked directory is a bucket, or has grants, a quota or snapshots. Uploads, nameless files and
/// trash items store this list. A stored list is never updated, so its directories may have been
/// removed or moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedDirectories(pub Vec<InodeId>);

impl Marks {
    /// Returns true if any of the flags is set.
    pub fn any(self) -> bool {
        self != Marks::default()
    }
}

impl MarkedDirectories {
    /// Returns the nearest marked directory, if there is one.
    pub fn nearest(&self) -> Option<InodeId> {
        self.0.first().copied()
    }
}
