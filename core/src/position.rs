//! Positions in the history of the metadata, by which a leader finds out that its metadata is an old copy.
//!
//! A data directory that is put back from a snapshot of its machine looks like any other. Only others know that the
//! metadata had gone further. So the leader gives each storage node its committed position, and the node shows it with
//! every heartbeat. Terms and log indexes would not do: an old copy reaches the same numbers again, with other entries.

use serde::{Deserialize, Serialize};

/// Identifies one term of one metadata leader. It is random, so an old copy does not use it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipId(pub u64);

/// A committed position in the history of the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The leadership that wrote the last log entry.
    pub leadership: LeadershipId,
    /// Number of log entries that have changed the metadata. Entries that only advance cluster time do not count.
    pub changes: u64,
}

impl LogPosition {
    /// Returns true if the same leadership has reached `other`. False leaves open whether an earlier one has.
    #[must_use]
    pub fn covers(self, other: LogPosition) -> bool {
        self.leadership == other.leadership && self.changes >= other.changes
    }
}
