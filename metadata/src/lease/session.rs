//! Decides when sessions expire (Gray and Cheriton, "Leases", SOSP 1989).
//!
//! The leader keeps renewals only in memory, so a new leader grants every session a full lease.
//! Time during which the leader could not receive renewals does not count.

use dfs_core::types::id::SessionId;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the leader checks the sessions.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Tracks how long each session has gone without a renewal.
#[derive(Debug, Default)]
pub struct LeaseTable {
    silences: BTreeMap<SessionId, Duration>,
}

impl LeaseTable {
    /// Records a renewal.
    pub fn handle_renewal(&mut self, session: SessionId) {
        self.silences.remove(&session);
    }

    /// Adds `elapsed` to each session's silence, and returns the sessions that expired.
    ///
    /// `elapsed` is the time since the previous check. Call this only while the leader has a
    /// quorum.
    pub fn handle_check(
        &mut self,
        sessions: &[SessionId],
        elapsed: Duration,
        lease: Duration,
    ) -> Vec<SessionId> {
        // Cap the step: after a long gap, the leader itself may have been paused.
        let step = elapsed.min(2 * CHECK_INTERVAL);

        // A session without an entry is new or was just renewed, so its silence starts at zero.
        let silence =
            |session| self.silences.get(session).map_or(Duration::ZERO, |silence| *silence + step);
        self.silences = sessions.iter().map(|session| (*session, silence(session))).collect();

        self.silences
            .iter()
            .filter(|(_, silence)| **silence >= lease)
            .map(|(session, _)| *session)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [SessionId; 2] = [SessionId(1), SessionId(2)];

    #[test]
    fn only_a_silent_session_expires_and_not_before_its_time() {
        // Of two sessions, only the first renews. The second expires when its lease of ten checks
        // ends.
        let mut table = LeaseTable::default();
        for check in 0..=10 {
            table.handle_renewal(BOTH[0]);
            let expired = table.handle_check(&BOTH, CHECK_INTERVAL, 10 * CHECK_INTERVAL);
            assert_eq!(expired, if check < 10 { &[] } else { &BOTH[1..] });
        }
    }

    #[test]
    fn a_pause_of_the_leader_is_not_counted_as_silence() {
        let mut table = LeaseTable::default();
        let leader_pause = Duration::from_secs(3600);
        let lease = Duration::from_secs(5);

        // No session expires, although each gap between checks is far longer than the lease.
        for _ in 0..3 {
            assert_eq!(table.handle_check(&BOTH, leader_pause, lease), []);
        }
    }
}
