//! Lists [delegations](crate::lease::delegation).

use crate::model::{DelegationMode, EventPlace};
use crate::types::id::{DelegationId, MountId};
use serde::{Deserialize, Serialize};

/// Lists the caller's delegations, or all for an observer. An empty page is the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDelegations {
    /// The last delegation of the previous page.
    pub after: Option<DelegationId>,
}

/// A delegation that its mount has not returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationInfo {
    /// The delegation.
    pub id: DelegationId,
    /// The mount's user.
    pub user: String,
    /// The mount.
    pub mount: MountId,
    /// Which changes the mount defers.
    pub mode: DelegationMode,
    /// The directory with which the delegation began.
    pub place: EventPlace,
    /// Number of delegated directories.
    pub directories: u32,
    /// True if the leader has revoked the delegation, which then blocks nobody.
    pub is_revoked: bool,
}
