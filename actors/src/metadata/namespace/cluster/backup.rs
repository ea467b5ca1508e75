//! Serves metadata backups, and discards the chunks that a recovery left behind.
//!
//! A backup contains all file names, so only admins and the chosen backup nodes may read it.

use super::ClusterServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::{
    BackupPage, BackupPosition, Decision, DiscardRisks, DiscardUnknown, NodeMode, ReadBackup,
};
use dfs_metadata::{self as meta, Caller, DiscardChunks, RecordSealedSecret};
use dfs_transport::cipher;
use dfs_transport::identity::PeerIdentity;

impl ClusterServer<'_> {
    /// Returns a page of a metadata backup. Refuses storage nodes not chosen to keep backups.
    pub(crate) async fn read_backup(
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
        match cipher::seal_for_root(root, secret.0, self.entropy) {
            Some(sealed) => self.raft.write(RecordSealedSecret::new(secret, sealed)).await,
            None => Ok(()),
        }
    }

    /// Lets storage nodes delete what recoveries left, if the operator accepts all risks.
    pub(crate) async fn discard_unknown(
        &self,
        DiscardUnknown { history, accepted }: DiscardUnknown,
        client: &Caller,
    ) -> Result<DiscardRisks, Refusal> {
        let ancestry = self.raft.read(|view| meta::ancestry(view)).await?;
        let risks = self.backups.discard_risks(&self.raft.storage_nodes(), history, &ancestry);
        let risks = risks.ok_or(Refusal::Unavailable)?;

        let Some(accepted) = accepted else { return Ok(risks) };
        if !accepted.include(&risks) {
            return Err(Refusal::DiscardRisksNotAccepted);
        }

        // Each log entry handles one batch. Repeat until no work is left.
        let abandoned = risks.backups.keys().copied().collect();
        let command = DiscardChunks { history, offline: risks.offline.clone(), abandoned };
        while self.raft.write_for(client, command.clone()).await? {}

        self.leader
            .record_event(Decision::UnknownChunksDiscarded { by: client.to_string() })
            .await?;
        Ok(risks)
    }
}
