//! Detects outdated metadata by exchanging positions with storage nodes.
//!
//! The leader gives each node a signed position in the metadata's history. If a node later shows a
//! position that the leader lacks, the leader's metadata is an old copy.

use super::WatcherArguments;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::SignedPosition;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_metadata::Tick;

impl WatcherArguments {
    /// Checks that this leader has all metadata changes up to the position that `node` last saw.
    ///
    /// # Errors
    /// [`Refusal::RecoveryNeeded`] if this or another storage node has proved that the metadata is
    /// an old copy.
    pub(super) async fn check_position(
        &self,
        node: NodeId,
        node_position: Option<SignedPosition>,
    ) -> Result<(), Refusal> {
        self.raft.check_history()?;

        let own_position = self.raft.history().position;
        let Some(node_position) = node_position else { return Ok(()) };
        if own_position.covers(node_position.position) {
            return Ok(());
        }

        // The node claims to have seen newer metadata than this leader has. Verify the claim.
        let key = self.raft.storage_nodes().leader_key().ok_or(Refusal::Unavailable)?;
        // Ignore a position with an invalid signature: it is forged, or from before a recovery.
        let Some(position) = key.verify_position(&node_position) else { return Ok(()) };
        self.raft.confirm_position(NodeName::storage(node), position).await
    }

    /// Returns a signed record of how far the metadata has advanced, for a storage node to keep.
    ///
    /// The node shows it to later leaders, which reveals a leader that runs on an old copy.
    pub(super) async fn position(&self) -> Result<SignedPosition, Refusal> {
        // Commit an entry in this term first, so that the position is newer than any copy of the
        // metadata from before the election.
        if self.raft.history().position.leadership != self.raft.leadership_id() {
            self.raft.write(Tick).await?;
        }

        let key = self.raft.storage_nodes().leader_key().ok_or(Refusal::Unavailable)?;
        Ok(key.sign_position(self.raft.history().position))
    }
}
