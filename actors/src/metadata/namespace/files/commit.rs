//! Serves commits.
//!
//! The leader checks the proofs for the uploaded replicas, and that a copy's source is readable.
//! The state machine does all other checks.

use super::FileServer;
use super::small_file::SpareBlobUse;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Revision;
use dfs_core::wire::metadata::{
    Commit, CommitTarget, Committed, Expect, FindLostFiles, FinishedUpload, GroupReport, Once,
    RequestKey, UploadedBytes,
};
use dfs_metadata::{
    self as meta, Caller, CheckedCommit, CheckedUpload, MetadataError, PlaceGroup, StateReader,
};
use tokio::time::Instant;

/// A commit whose proofs are checked.
pub(super) struct ProvenCommit {
    pub commit: CheckedCommit,
    /// Present if the blob's number of replicas must still be compared with the target's.
    pub spare: Option<SpareBlobUse>,
}

/// Returns the source of a commit that is an S3 copy or a mount's `copy_file_range`.
///
/// Other copies check their source themselves: a restore must continue after a lost file, and a
/// mirror must be able to undo a round.
fn shared_source(commit: &Commit, client: &Caller) -> Option<Revision> {
    let shares_base =
        commit.upload.is_none() && (commit.ranges.is_empty() || commit.copies_ranges());
    let source = commit.base.filter(|_| shares_base)?;
    let is_copy = match &commit.target {
        CommitTarget::Object(_) | CommitTarget::Part(_) => matches!(client, Caller::Signed { .. }),
        CommitTarget::Inode(id) => {
            *id != source.inode && matches!(commit.expect, Expect::Revision(_))
        }
        CommitTarget::Path(..) | CommitTarget::Nameless(..) => false,
    };
    is_copy.then_some(source)
}

/// Returns true if a commit shares the data of another file, and uploads none.
fn is_copy(commit: &CheckedCommit) -> bool {
    let is_other = |base: Revision| commit.target != CommitTarget::Inode(base.inode);
    commit.upload.is_none() && commit.base.is_some_and(is_other)
}

impl FileServer<'_> {
    /// Commits uploaded data to a file in a single log entry.
    pub(crate) async fn commit(
        &self,
        request: Once<Commit>,
        client: &Caller,
        deadline: Instant,
    ) -> Result<Committed, Refusal> {
        let key = request.key;
        if let Some(source) = shared_source(&request.request, client) {
            Box::pin(self.check_shared_source(source, key, client, deadline)).await?;
        }

        let ProvenCommit { commit, spare } = self.check_upload(request, client).await?;
        if self.first_unsuitable_spare(vec![spare], client).await?.is_some() {
            return Err(Refusal::PreparedForOtherTarget);
        }
        if is_copy(&commit) {
            Box::pin(self.check_shared_copies(key.of(commit.clone()), client)).await?;
        }

        let upload = commit.upload.clone();
        let result = self.raft.write_for(client, key.of(commit)).await;
        self.finish_upload(upload, result.as_ref().err(), client).await?;
        result
    }

    /// Refuses to share data that may be lost or offline, unless the request was already executed.
    ///
    /// The client then transfers the bytes. So the copy fails like a read, and still succeeds if
    /// its own range is readable.
    async fn check_shared_source(
        &self,
        source: Revision,
        key: RequestKey,
        client: &Caller,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let known = self.repair.slot.ask(RepairMessage::Losses, deadline).await.ok().flatten();
        let Some(known) = known.filter(|known| !known.is_intact) else { return Ok(()) };

        // Leave all other refusals to the state machine.
        let caller = client.clone();
        let request = FindLostFiles { revisions: vec![source] };
        let reply = self
            .leader
            .read_on_leader(move |view| {
                meta::find_lost_files(&meta::Access::of(view, &caller)?, &request, &known)
            })
            .await;
        if !reply.is_ok_and(|reply| !reply.lost.is_empty() || !reply.doubtful.is_empty()) {
            return Ok(());
        }

        let was_executed = self.raft.look_up(move |view| meta::was_executed(view, key)).await?;
        was_executed.ok_or(Refusal::NotShareable)
    }

    /// Refuses to share data that has fewer replicas than a write to the target is stored on.
    ///
    /// The client then transfers the bytes, so that the copy is durable when it is acknowledged.
    async fn check_shared_copies(
        &self,
        commit: Once<CheckedCommit>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let caller = client.clone();
        let has_too_few = move |view: &dyn StateReader| {
            let access = meta::Access::of(view, &caller)?;
            Ok::<_, MetadataError>(
                meta::shares_too_few_copies(&access, &commit.request)?
                    && !meta::was_executed(view, commit.key)?,
            )
        };
        if self.raft.look_up_local(has_too_few.clone()).await != Ok(true) {
            return Ok(());
        }

        // Confirm with a linearizable read, because a new leader's local state may be stale.
        let raft = self.raft.clone().ignoring_delegations();
        (!raft.look_up(has_too_few).await?).ok_or(Refusal::NotShareable)
    }

    /// Checks that storage nodes have confirmed the replicas of a commit's upload.
    pub(super) async fn check_upload(
        &self,
        request: Once<Commit>,
        client: &Caller,
    ) -> Result<ProvenCommit, Refusal> {
        let Once { key, request: mut commit } = request;
        let is_prepared_ahead = commit.upload.as_ref().is_some_and(UploadedBytes::is_ahead);
        let mut spare = None;

        let upload = match commit.upload.take() {
            Some(UploadedBytes::Small(small) | UploadedBytes::Ahead(small)) => {
                let blob = self.confirm(*small, client).await?;
                if blob.chunk.holders.len() < blob.nodes.len() {
                    let now = self.raft.cluster_time();
                    self.repair.late.lock().handle_commit(blob.blob.number, blob.until, now);
                }
                if is_prepared_ahead {
                    let commit = key.of(commit.clone().with_upload(None));
                    spare = Some(SpareBlobUse { commit, replication: blob.replication });
                }
                Some(CheckedUpload::Small(Box::new(blob)))
            }
            Some(UploadedBytes::Open(mut open)) => {
                open.reports = self.check_reports(open.blob, open.reports).await?;
                Some(CheckedUpload::Open(open))
            }
            // Changing an existing file without new data needs no check of the free space.
            None if matches!(commit.target, CommitTarget::Inode(_)) => None,
            // Check the metadata's free space. For a commit with an upload, this happened before
            // the data was sent.
            None => {
                self.leader.check_space_for(key).await?;
                None
            }
        };
        Ok(ProvenCommit { commit: commit.with_upload(upload), spare })
    }

    /// Updates the records of an upload whose commit has succeeded, or has met `refusal`.
    pub(super) async fn finish_upload(
        &self,
        upload: Option<CheckedUpload>,
        refusal: Option<&Refusal>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        match (upload, refusal) {
            // A committed blob no longer counts towards the client's limit of prepared blobs.
            (Some(CheckedUpload::Small(small)), None) => {
                self.memory.ids.handle_stored(client, small.blob.number)
            }
            (Some(CheckedUpload::Open(open)), Some(Refusal::CopiesPending { .. })) => {
                self.record_reports(open, client).await?;
            }
            _ => {}
        }
        Ok(())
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
