//! Marks. A bucket, or a directory with grants, a quota or snapshots, is *marked*: it is a boundary for rights and usage, and never
//! disappears by itself.

use crate::format::Added;
use crate::id::InodeId;
use serde::{Deserialize, Serialize};

/// Why a directory is marked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// True if it has at least one grant.
    pub has_grants: bool,
    /// True if it has a quota.
    pub has_quota: bool,
    /// True if it is a bucket.
    pub is_bucket: bool,
    /// True if it counts against the quota of a user.
    pub has_account: Added<2, bool>,
    /// True if it has a [`RootRecord`](super::RootRecord).
    pub has_snapshots: Added<2, bool>,
}

/// The marked directories above a place in the tree, nearest first.
///
/// Records of things outside of the tree store this list. It then never changes, so its directories may be gone or have moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedDirectories(pub Vec<InodeId>);

impl Marks {
    /// Returns true if the directory is marked.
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
