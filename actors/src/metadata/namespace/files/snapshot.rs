//! Serves reads in snapshots by id, and records those that keep a mirror's checkpoint.

use super::FileServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{CommitNumber, Revision};
use dfs_core::wire::metadata::{
    EntryPage, ExtentList, ListEntry, ListExtents, ListInSnapshot, OpenInSnapshot, OpenedEntry,
    SnapshotRefusal,
};
use dfs_metadata::{self as meta, Caller, RecordCheckpointRead};

impl FileServer<'_> {
    /// Looks up a file or directory in a snapshot.
    pub(crate) async fn open_in_snapshot(
        &self,
        request: OpenInSnapshot,
        client: &Caller,
    ) -> Result<OpenedEntry, Refusal> {
        let mut may_retry = true;

        loop {
            let request = request.clone();
            let reply =
                self.open(client, move |access| meta::open_in_snapshot(access, &request)).await?;
            let Some(revision) = reply.entry.as_ref().and_then(ListEntry::in_snapshot) else {
                return Ok(reply);
            };

            // Look again if a round deleted the checkpoint before the read was recorded.
            if self.record_read(revision, client).await || !may_retry {
                return Ok(reply);
            }
            may_retry = false;
        }
    }

    /// Returns one page of a directory in a snapshot.
    pub(crate) async fn list_in_snapshot(
        &self,
        request: ListInSnapshot,
        client: &Caller,
    ) -> Result<EntryPage, Refusal> {
        let directory = request.directory;
        let page = self
            .leader
            .read(client, move |access| meta::list_in_snapshot(access, &request))
            .await?;

        self.record_read(directory, client).await;
        Ok(page)
    }

    /// Returns one page of a file's extents. For an S3 gateway, this is also the keep-alive.
    pub(crate) async fn list_extents(
        &self,
        request: ListExtents,
        client: &Caller,
    ) -> Result<ExtentList, Refusal> {
        let revision = request.revision;
        let page =
            self.leader.read(client, move |access| meta::list_extents(access, &request)).await?;

        if revision.inode.is_in_snapshots() {
            self.record_read(revision, client).await;
        }
        Ok(page)
    }

    /// Records a read of an inode in a checkpoint if due. Returns false if its snapshot is gone.
    ///
    /// Ignores other failures: reading must also work while the metadata disks are full.
    pub(super) async fn record_read(&self, inode: Revision, client: &Caller) -> bool {
        // `NOW` stands for the directory that lists the snapshots.
        if inode.commit == CommitNumber::NOW {
            return true;
        }

        let command = RecordCheckpointRead { number: inode.commit };
        let user = client.name().to_owned();
        let now = self.raft.cluster_time();
        let result =
            match self.raft.look_up_local(move |view| command.is_due(view, &user, now)).await {
                Ok(true) => Box::pin(self.raft.write(command)).await,
                result => result.map(drop),
            };
        !matches!(result, Err(Refusal::Snapshot(SnapshotRefusal::NoSuchSnapshot)))
    }
}
