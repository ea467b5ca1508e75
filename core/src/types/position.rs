//! Log positions, which let a leader detect that its metadata was rolled back.
//!
//! A data directory that was restored from a machine snapshot looks like any other. Only other
//! nodes know that the metadata had advanced further. So the leader sends its committed position to
//! each storage node, which returns it with every heartbeat. Raft terms and log indexes are not
//! enough: an old copy reaches the same numbers again, with different entries.

use crate::types::time::ClusterTime;
use serde::{Deserialize, Serialize};

/// Identifies one term of one metadata leader.
///
/// The id is random, so a restored old copy of the metadata does not reuse it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipId(pub u64);

/// A committed position in the history of the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The leader's term of office in which the last log entry was written.
    pub leadership: LeadershipId,
    /// Number of log entries that have changed the metadata.
    ///
    /// Entries that only advance cluster time do not count.
    pub changes: u64,
}

impl LogPosition {
    /// Returns true if this position is at or after `other` within the same leadership.
    ///
    /// Returns false for different leaderships, even if `other` is earlier in the same history.
    #[must_use]
    pub fn covers(self, other: LogPosition) -> bool {
        self.leadership == other.leadership && self.changes >= other.changes
    }
}

/// A reading of the clock of one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderTime {
    /// Identifies the leader's term.
    pub leadership: LeadershipId,
    /// The cluster time on that leader's clock.
    pub time: ClusterTime,
}
