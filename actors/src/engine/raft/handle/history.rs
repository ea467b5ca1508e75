//! The position of this metadata node in the history of the metadata.

use super::RaftHandle;
use dfs_core::meta::HistoryProgress;
use dfs_core::position::LeadershipId;
use dfs_core::refusal::Refusal;

impl RaftHandle {
    /// Returns how far the history has come in the log entries that this node has applied.
    #[must_use]
    pub fn history(&self) -> HistoryProgress {
        self.0.machine.history()
    }

    /// Returns the id with which this node marks its log entries if it leads in the current term.
    #[must_use]
    pub fn leadership_id(&self) -> LeadershipId {
        self.0.clock.leadership(self.0.states.borrow().term)
    }

    /// Checks that the metadata is not known to be an old copy.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`].
    pub fn check_history(&self) -> Result<(), Refusal> {
        self.history().outdated_by.map_or(Ok(()), |_| Err(Refusal::RecoveryNeeded))
    }
}
