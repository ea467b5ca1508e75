//! Compares the position that a storage node shows with the history of this leader, and gives the node the next one.

use super::WatcherArguments;
use dfs_core::id::{NodeId, NodeName};
use dfs_core::meta::Tick;
use dfs_core::refusal::Refusal;
use dfs_core::token::SignedPosition;

impl WatcherArguments {
    /// Checks that this leader has everything that was committed when `node` received `known`.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`] if this or another storage node has proved that the metadata is an old copy.
    pub(super) async fn check_position(&self, node: NodeId, known: Option<SignedPosition>) -> Result<(), Refusal> {
        self.raft.check_history()?;
        let own = self.raft.history().position;
        let Some(known) = known.filter(|known| !own.covers(known.position)) else { return Ok(()) };
        let key = self.raft.storage_nodes().leader_key().ok_or(Refusal::Unavailable)?;
        // Positions from before a recovery have another signature, and so have forged ones.
        let Some(position) = key.verify_position(&known) else { return Ok(()) };
        self.raft.confirm_position(NodeName::storage(node), position).await
    }

    /// Returns the committed position of this leadership. No copy from before the election has it.
    pub(super) async fn position(&self) -> Result<SignedPosition, Refusal> {
        if self.raft.history().position.leadership != self.raft.leadership_id() {
            self.raft.write(Tick).await?;
        }
        let key = self.raft.storage_nodes().leader_key().ok_or(Refusal::Unavailable)?;
        Ok(key.sign_position(self.raft.history().position))
    }
}
