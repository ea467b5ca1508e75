//! The position of this metadata node in the history of the metadata.

use super::RaftHandle;
use dfs_core::id::NodeName;
use dfs_core::meta::{self, ConfirmPosition, HistoryProgress};
use dfs_core::position::{LeadershipId, LogPosition};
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

    /// Checks that this leader has a position that `witness` knows to be committed. Otherwise, stops the metadata.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`] if the metadata is an old copy, and the refusals of a write.
    pub async fn confirm_position(&self, witness: NodeName, position: LogPosition) -> Result<(), Refusal> {
        self.check_history()?;
        if self.read_local(move |view| meta::has_position(view, position)).await?
            || self.write(ConfirmPosition { witness, position }).await?
        {
            return Ok(());
        }
        tracing::error!("{witness} has seen newer metadata: {}", Refusal::RecoveryNeeded);
        Err(Refusal::RecoveryNeeded)
    }
}
