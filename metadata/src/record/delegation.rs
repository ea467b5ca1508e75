//! The records of [delegations](dfs_core::lease::delegation).

use dfs_core::format::{Added, FormatLevel};
use dfs_core::model::DelegationMode;
use dfs_core::types::id::{BlobNumber, DelegationId, HolderId, InodeId, MountId};
use dfs_core::types::time::FileTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A delegation that its mount has not returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationRecord {
    /// The mount's user.
    pub user: String,
    /// The mount.
    pub mount: MountId,
    /// The epoch of the mount's read leases in which the delegation began.
    pub holder: HolderId,
    /// Which changes the mount defers.
    pub mode: DelegationMode,
    /// Number of delegated directories. Zero after a revocation.
    pub directories: u32,
    /// True if the delegation blocks nobody, and only records what others change.
    pub is_revoked: bool,
    /// When the delegation began, by the mount's clock. Zero if that batch had no change.
    pub granted_at: FileTime,
    /// The directory with which the delegation began. It may be gone.
    pub first_directory: InodeId,
    /// Number of indexed directories: the delegated ones, and their present and former ancestors.
    pub indexed_directories: u32,
    /// Number of names that other clients have used since the revocation.
    pub used_names: u32,
    /// Present if the delegation covers one file in `first_directory`, instead of directories.
    pub journal: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<DelegatedJournal>>,
}

/// The journal for which a file is delegated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegatedJournal {
    /// The number of the journal's first blob.
    pub number: BlobNumber,
    /// Why the leader must replay it without waiting for the mount, if it must.
    pub closing: Option<Closing>,
}

/// Why a journal must be replayed at once. A later reason replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Closing {
    /// The mount cannot fold it, or the metadata was recovered.
    Requested,
    /// The mount may no longer write the file.
    Withdrawn,
    /// An administrator accepts the loss of the records that cannot be read now.
    Abandoned,
}

impl DelegationRecord {
    /// Returns true if this user's mount has the delegation.
    #[must_use]
    pub fn belongs_to(&self, user: &str, mount: Option<MountId>) -> bool {
        self.user == user && Some(self.mount) == mount
    }
}

/// The delegations that have, or had, a directory in one tree. Never empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeDelegations(pub BTreeSet<DelegationId>);

/// The delegations of one user's mounts. Never empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserDelegations(pub BTreeMap<MountId, DelegationId>);

/// The counters of delegations. While there are none, requests skip the search for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationCounts {
    /// The id of the latest delegation.
    pub last_id: DelegationId,
    /// Number of delegations, including the revoked ones.
    pub total: u32,
    /// Number of revoked delegations.
    pub revoked: u32,
}
