//! Lists and sends this node's backups to a recovery. This needs no leader. See
//! docs/internals/recovery.md.

use super::BackupArguments;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::backup::BackupId;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::{
    BackupBytes, BackupList, DownloadBackup, ListBackups, ListedBackup, SignedRoster,
};
use dfs_engine::disk::Disk;
use dfs_engine::raft::backup::{DIRECTORY, held_backups};
use dfs_engine::revocation_file::load_roster;
use dfs_transport::endpoint::InboundRequest;
use std::io;

impl BackupArguments {
    /// Serves one request of a recovery.
    pub(super) async fn serve(self, inbound: InboundRequest) {
        match inbound.method {
            ListBackups::METHOD => {
                let outcome = self.list(&inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            DownloadBackup::METHOD => {
                let outcome = self.read_part(&inbound).await;
                inbound.exchange.respond(outcome).await;
            }
            _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
        }
    }

    /// Refuses a metadata key unless it is a member's, or the root authority itself certified it.
    ///
    /// A thief with an administrator's key can obtain a metadata key that nothing lists, and that
    /// nobody would revoke. The endpoint has already refused revoked keys.
    async fn check_sender(&self, inbound: &InboundRequest) -> Result<(), Refusal> {
        if inbound.signed_after.is_some() {
            return Ok(());
        }

        let members = self.roster().await.map_or_default(|signed| signed.roster.members);
        let is_member = members.iter().any(|member| Some(member.node) == inbound.peer.node());
        is_member.ok_or(Refusal::NotPermitted)
    }

    async fn roster(&self) -> Option<SignedRoster> {
        self.on_disk(load_roster).await.ok()?
    }

    async fn list(&self, inbound: &InboundRequest) -> Result<BackupList, Refusal> {
        self.check_sender(inbound).await?;

        // Only the current chain is known to end with entries that change nothing.
        let chain = self.handle.status.lock().chain;
        let describe = move |disk: &dyn Disk, id: BackupId| {
            let chain = chain.filter(|chain| {
                chain.history.number() == id.history && chain.tip.last_index() == Some(id.entry)
            });
            let last_change = chain.map_or(id.entry, |chain| chain.tip.last_change);
            let bytes = disk.open(&format!("{DIRECTORY}/{id}"))?.length()?;
            Ok(ListedBackup { id, last_change, bytes })
        };
        let list = move |disk: &dyn Disk| {
            held_backups(disk)?.into_iter().map(|id| describe(disk, id)).collect()
        };

        Ok(BackupList {
            history: self.endpoint.cluster().map_or_default(|cluster| cluster.history),
            roster: self.roster().await,
            backups: self.on_disk(list).await?,
        })
    }

    async fn read_part(&self, inbound: &InboundRequest) -> Result<BackupBytes, Refusal> {
        self.check_sender(inbound).await?;
        let DownloadBackup { id, offset } = inbound.decode()?;

        self.on_disk(move |disk| {
            let mut bytes = vec![0; BackupBytes::PART_BYTES];
            let length = disk.open(&format!("{DIRECTORY}/{id}"))?.read_at(offset, &mut bytes)?;
            bytes.truncate(length);
            Ok(BackupBytes(bytes))
        })
        .await
    }

    /// Reads from the disk on another thread.
    async fn on_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn Disk) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Refusal> {
        let disk = self.disk.clone();
        let outcome = self.scope.blocking(move || read(&*disk)).await;
        outcome.map_err(|_| Refusal::Stopping)?.map_err(|error| {
            tracing::warn!(%error, "cannot read a file that a recovery asked for");
            Refusal::Internal
        })
    }
}
