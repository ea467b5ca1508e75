//! The changes that belong to upgrades.

use crate::format::FormatLevel;
use serde::{Deserialize, Serialize};

/// Raises the format level of the cluster. It is refused while a node that is not removed lacks support for it. The result
/// is false if the cluster already has this level or a higher one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The new level.
    pub level: FormatLevel,
}

/// Stores a number in the record of a user, and returns the one before. It has no other use than to be the command of
/// [`FormatLevel::TRIAL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNote {
    /// The name of the user.
    pub user: String,
    /// The number. It is cut to [`trial_note_max`](crate::settings::ClusterSettings::trial_note_max).
    pub note: u64,
}
