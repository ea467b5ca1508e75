//! The commands for upgrading a cluster.

use super::{Principal, Rights};
use crate::format::FormatLevel;
use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use serde::{Deserialize, Serialize};

/// Raises the cluster's format level.
///
/// Refused unless all nodes support the level, apart from removed ones. Returns false if the
/// cluster already has this level or a higher one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The new level.
    pub level: FormatLevel,
}

/// A grant of format level 4 that allows more than was meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NarrowedGrant {
    /// The directory, or its bucket if it is missing.
    pub directory: InodeId,
    /// The directory's full path.
    pub name: NameBytes,
    /// True for a policy's grant on a directory that does not exist now.
    pub is_missing: bool,
    /// The user or group that has the grant.
    pub principal: Principal,
    /// The stored rights.
    pub before: Rights,
    /// The rights that remain.
    pub after: Rights,
    /// The most that the bucket's policy names there, if it has asked for more.
    pub policy_limit: Option<Rights>,
}

/// Stores a number in a user's record, and returns the previous number.
///
/// This command exists only to test upgrades to [`FormatLevel::TRIAL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNote {
    /// The name of the user.
    pub user: String,
    /// The number, capped at [`trial_note_max`](crate::settings::ClusterSettings::trial_note_max).
    pub note: u64,
}
