//! Creates and unwraps the data keys of encrypted stores. See docs/internals/storage.md.
//!
//! The metadata has no row for these keys, because a restored backup may not know a disk.

use super::WatcherArguments;
use dfs_core::model::encryption::WrappedKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{KeyWithheld, UnwrapKey, UnwrappedKey};
use dfs_metadata as meta;
use dfs_transport::cipher::DataKeyOwner;
use dfs_transport::endpoint::InboundRequest;

impl WatcherArguments {
    /// Returns a new wrapped data key for a store of this encrypted cluster.
    pub(super) async fn new_data_key(&self, owner: DataKeyOwner) -> Result<WrappedKey, Refusal> {
        let wrapping_key = self.raft.read_local(|view| meta::wrapping_key(view)).await?;
        Ok(owner.new_data_key(&wrapping_key.ok_or(Refusal::Unavailable)?, &self.entropy))
    }

    /// Unwraps a data key for the storage node that it belongs to, unless that may be revoked.
    pub(super) async fn unwrap_key(
        &self,
        node: NodeId,
        inbound: &InboundRequest,
    ) -> Result<UnwrappedKey, Refusal> {
        let UnwrapKey { store, wrapped_key } = inbound.decode()?;
        self.raft.check_history()?;

        // Confirm the leadership, because a deposed leader may have missed a revocation.
        let waits = self.raft.read(|view| meta::admission_waits(view)).await?;
        if !waits.lists.is_empty() {
            return Ok(Err(KeyWithheld::RevocationsAwaited));
        }

        // Check the sender again: the last list may have revoked it since its request arrived.
        self.revocations.check(&inbound.peer, inbound.key).await?;
        self.check_not_removed(node).await?;
        if wrapped_key.node != node {
            return Ok(Err(KeyWithheld::OtherNode(wrapped_key.node)));
        }

        let owner = DataKeyOwner { cluster: self.cluster()?, node, store };
        let wrapping_key = self.raft.read_local(|view| meta::wrapping_key(view)).await?;
        let data_key = wrapping_key.and_then(|key| owner.unwrap_key(&key, wrapped_key));
        Ok(data_key.ok_or(KeyWithheld::Mismatch))
    }
}
