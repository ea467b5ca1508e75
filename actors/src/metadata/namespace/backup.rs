//! Serves metadata backups.
//!
//! A backup contains all file names, so only admins and the chosen backup nodes may read it.

use super::NamespaceServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{BackupPage, NodeMode, ReadBackup};
use dfs_transport::identity::PeerIdentity;

impl NamespaceServer {
    /// Returns a page of a metadata backup. Refuses storage nodes not chosen to keep backups.
    pub(super) async fn read_backup(
        &self,
        request: ReadBackup,
        sender: PeerIdentity,
    ) -> Result<BackupPage, Refusal> {
        let reader = sender.node().filter(|_| sender.role == Role::Storage);

        if let Some(node) = reader {
            // Only the leader knows which storage nodes it chose to keep backups.
            let is_chosen = match self.raft.check_leadership() {
                Ok(()) => self.backups.is_chosen(node),
                Err(_) if self.raft.continues_backup(reader, request.position) => true,
                Err(refusal) => return Err(refusal),
            };
            let is_registered = self
                .raft
                .storage_nodes()
                .get(node)
                .is_some_and(|node| node.mode != NodeMode::Removed);
            if !is_registered || !is_chosen {
                return Err(Refusal::NotPermitted);
            }
        }

        self.raft.read_backup(reader, request.position).await
    }
}
