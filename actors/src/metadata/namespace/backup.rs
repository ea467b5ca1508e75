//! Serves metadata backups.
//!
//! A backup contains all file names, so only admins and the chosen backup nodes may read it.

use super::NamespaceServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{BackupPage, BackupPosition, NodeMode, ReadBackup};
use dfs_metadata::{self as meta, RecordSealedSecret};
use dfs_transport::cipher;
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

        if request.position.is_none_or(BackupPosition::is_increment) {
            self.seal_key_secret().await?;
        }
        self.raft.read_backup(reader, request.position).await
    }

    /// Encrypts the secret of the access keys for the recovery key, unless the state has it so.
    async fn seal_key_secret(&self) -> Result<(), Refusal> {
        let Some(secret) = self.raft.read_local(|view| meta::unsealed_secret(view)).await? else {
            return Ok(());
        };

        // A cluster with the operator's own certificate authority has no recovery key.
        let root = self.endpoint.credentials().root();
        match cipher::seal_for_root(root, secret.0, &self.entropy) {
            Some(sealed) => self.raft.write(RecordSealedSecret::new(secret, sealed)).await,
            None => Ok(()),
        }
    }
}
