//! Serves commits. The leader checks the proofs of the uploaded copies, and the Raft state machine decides all the rest.

use super::NamespaceServer;
use dfs_core::meta::{self, Caller, CheckedUpload, PlaceGroup};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    Commit, CommitTarget, Committed, FinishedUpload, GroupReport, Once, RequestKey, UploadedBytes,
};

impl NamespaceServer {
    /// Gives bytes to a file, with one log entry.
    pub(super) async fn commit(&self, request: Once<Commit>, client: &Caller) -> Result<Committed, Refusal> {
        let Once { key, request: mut commit } = request;
        let (mut finished, mut prepared) = (None, None);
        let is_ahead = commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead);
        let upload = match commit.upload.take() {
            Some(UploadedBytes::Small(small) | UploadedBytes::Ahead(small)) => {
                prepared = Some(small.prepared.placement.blob.number);
                let blob = self.confirm(*small, client).await?;
                if is_ahead {
                    self.check_prepared(key.of(commit.clone().with_upload(None)), blob.replication, client).await?;
                }
                Some(CheckedUpload::Small(Box::new(blob)))
            }
            Some(UploadedBytes::Open(mut open)) => {
                open.reports = self.check_reports(open.blob, open.reports).await?;
                finished = Some(open.clone());
                Some(CheckedUpload::Open(open))
            }
            None if matches!(commit.target, CommitTarget::Inode(_)) => None,
            // With an upload, the space was checked before the bytes were sent.
            None => {
                self.check_space_for(key).await?;
                None
            }
        };
        let committed = self.raft.write_for(client, key.of(commit.with_upload(upload))).await;
        if let (Err(Refusal::CopiesPending { .. }), Some(finished)) = (&committed, finished) {
            self.record_reports(finished, client).await?;
        }
        if let (Ok(_), Some(blob)) = (&committed, prepared) {
            self.ids.handle_stored(client, blob);
        }
        committed
    }

    /// Checks that the metadata has room for new records. A retry of an executed request needs none.
    pub(super) async fn check_space_for(&self, key: RequestKey) -> Result<(), Refusal> {
        let Err(refusal) = self.raft.check_space().await else { return Ok(()) };
        let was_executed = self.raft.look_up(move |view| meta::was_executed(view, key)).await?;
        if was_executed { Ok(()) } else { Err(refusal) }
    }

    /// Records the chunks that a refused commit has reported, because repair copies only recorded chunks.
    async fn record_reports(&self, upload: FinishedUpload, client: &Caller) -> Result<(), Refusal> {
        let FinishedUpload { blob, nonce, reports, .. } = upload;
        let Some(&GroupReport { group, epoch, .. }) = reports.first() else { return Ok(()) };
        let command = PlaceGroup { blob, nonce, group, epoch, reports, nodes: Vec::new() };
        match self.raft.write_for(client, command).await {
            // Another try may have committed the upload meanwhile. The next one finds out.
            Ok(_) | Err(Refusal::UploadGone) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }
}
