//! Serves commits.
//!
//! The leader checks the proofs for the uploaded replicas. The state machine does all other checks.

use super::NamespaceServer;
use dfs_core::meta::{self, Caller, CheckedUpload, PlaceGroup};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    Commit, CommitTarget, Committed, FinishedUpload, GroupReport, Once, RequestKey, UploadedBytes,
};

impl NamespaceServer {
    /// Commits uploaded data to a file in a single log entry.
    pub(super) async fn commit(
        &self,
        request: Once<Commit>,
        client: &Caller,
    ) -> Result<Committed, Refusal> {
        let Once { key, request: mut commit } = request;
        let mut finished_upload = None;
        let mut small_blob = None;
        let is_prepared_ahead = commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead);

        // Check that storage nodes have confirmed the upload's replicas.
        let upload = match commit.upload.take() {
            Some(UploadedBytes::Small(small) | UploadedBytes::Ahead(small)) => {
                small_blob = Some(small.prepared.placement.blob.number);
                let blob = self.confirm(*small, client).await?;
                // A blob that was prepared before its file was known may have the wrong replica
                // count.
                if is_prepared_ahead {
                    self.check_prepared(
                        key.of(commit.clone().with_upload(None)),
                        blob.replication,
                        client,
                    )
                    .await?;
                }
                Some(CheckedUpload::Small(Box::new(blob)))
            }
            Some(UploadedBytes::Open(mut open)) => {
                open.reports = self.check_reports(open.blob, open.reports).await?;
                finished_upload = Some(open.clone());
                Some(CheckedUpload::Open(open))
            }
            // Changing an existing file without new data needs no check of the free space.
            None if matches!(commit.target, CommitTarget::Inode(_)) => None,
            // Check the metadata's free space. For a commit with an upload, this happened before
            // the data was sent.
            None => {
                self.check_space_for(key).await?;
                None
            }
        };

        let result = self.raft.write_for(client, key.of(commit.with_upload(upload))).await;

        // The commit was refused for lack of replicas. Record its chunks, so that repair can copy
        // them.
        if let (Err(Refusal::CopiesPending { .. }), Some(finished_upload)) =
            (&result, finished_upload)
        {
            self.record_reports(finished_upload, client).await?;
        }

        // A committed blob no longer counts towards the client's limit of prepared blobs.
        if let (Ok(_), Some(blob)) = (&result, small_blob) {
            self.ids.handle_stored(client, blob);
        }

        result
    }

    /// Checks that the metadata has space for new records, unless the request was already executed.
    pub(super) async fn check_space_for(&self, key: RequestKey) -> Result<(), Refusal> {
        let Err(refusal) = self.raft.check_space().await else { return Ok(()) };
        let was_executed = self.raft.look_up(move |view| meta::was_executed(view, key)).await?;
        if was_executed { Ok(()) } else { Err(refusal) }
    }

    /// Records the chunks of an upload whose commit was refused for lack of replicas.
    ///
    /// Repair can only replicate chunks that are in the metadata.
    async fn record_reports(&self, upload: FinishedUpload, client: &Caller) -> Result<(), Refusal> {
        let FinishedUpload { blob, nonce, reports, .. } = upload;
        let Some(&GroupReport { group, epoch, .. }) = reports.first() else { return Ok(()) };
        // With an empty node list, `PlaceGroup` only records the reports.
        let command = PlaceGroup { blob, nonce, group, epoch, reports, nodes: Vec::new() };

        match self.raft.write_for(client, command).await {
            // Another attempt may have committed the upload meanwhile. The client learns that when
            // it retries.
            Ok(_) | Err(Refusal::UploadGone) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }
}
