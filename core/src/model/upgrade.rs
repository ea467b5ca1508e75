//! The commands for upgrading a cluster.

use crate::format::FormatLevel;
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
