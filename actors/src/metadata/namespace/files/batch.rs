//! Serves the batches in which mounts store their changes, and ask for or return delegations.
//!
//! Each commit gets the same checks as a single one. The batch is cut before the first change that
//! fails them, or that does not fit in the log entry.

use super::FileServer;
use super::commit::ProvenCommit;
use dfs_core::format::encoding;
use dfs_core::limit::{
    AMPLE_SPACE_BYTES, BATCH_CHANGES_MAX, COMMAND_BYTES_MAX, REQUESTED_DIRECTORIES_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BatchResult, BatchedChange, Change, CommitTarget, DelegationStep, NewInode};
use dfs_core::placement::capacity;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{ChangeBatch, UploadedBytes};
use dfs_metadata::{self as meta, Caller, CheckedBatch, CheckedUpload, NodeRecord};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum size of one entry's changes, in bytes. The rest is for its caller and its other fields.
const CHANGES_BYTES_MAX: usize = COMMAND_BYTES_MAX - 4096;
/// How long a measurement of the free space decides about grants.
const SPACE_CACHE_TIME: Duration = Duration::from_secs(1);

/// Whether the storage nodes had enough free space for delegations.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpaceMeasurement {
    is_ample: bool,
    taken_at: Instant,
}

/// The leading changes of a batch that may be proposed.
struct CheckedPrefix {
    changes: Vec<BatchedChange<CheckedUpload>>,
    /// Why the next change failed its checks, if it did.
    refusal: Option<Refusal>,
}

/// Finds the stored directories from which a batch's new inodes inherit their replication factor.
#[derive(Default)]
struct NewInodes {
    /// The nearest stored directory above each new directory.
    directories: BTreeMap<InodeId, InodeId>,
    /// An equivalent stored target for each new file.
    files: BTreeMap<InodeId, CommitTarget>,
}

impl NewInodes {
    fn add(&mut self, change: &Change<CheckedUpload>) {
        match change {
            Change::MakeDirectory { request, id: Some(id) } => {
                let parent = request.path.start;
                let ancestor = self.directories.get(&parent).copied().unwrap_or(parent);
                self.directories.insert(*id, ancestor);
            }
            Change::Commit(commit) => {
                if let CommitTarget::Path(_, NewInode { id: Some(id), .. }) = commit.target {
                    self.files.insert(id, self.stored_target(&commit.target));
                }
            }
            _ => {}
        }
    }

    /// Returns a target that exists before the batch, and needs as many replicas as `target`.
    fn stored_target(&self, target: &CommitTarget) -> CommitTarget {
        let substitute = match target {
            CommitTarget::Path(path, new_file) => {
                let ancestor = self.directories.get(&path.start);
                ancestor.map(|ancestor| CommitTarget::Nameless(*ancestor, *new_file))
            }
            CommitTarget::Inode(id) => self.files.get(id).cloned(),
            _ => None,
        };
        substitute.unwrap_or_else(|| target.clone())
    }
}

impl FileServer<'_> {
    /// Applies as many of a batch's changes as possible, in one log entry.
    pub(crate) async fn apply_batch(
        &self,
        batch: ChangeBatch,
        client: &Caller,
        deadline: Instant,
    ) -> Result<BatchResult, Refusal> {
        let change_count = batch.changes.len();
        let directory_count = match &batch.delegation {
            DelegationStep::Extend(request) => request.directories.len(),
            DelegationStep::Keep | DelegationStep::Return(_) => 0,
        };
        if change_count > BATCH_CHANGES_MAX || directory_count > REQUESTED_DIRECTORIES_MAX {
            return Err(Refusal::TooLarge);
        }

        let CheckedPrefix { changes, refusal } = self.check_changes(batch.changes, client).await?;
        let uploads: Vec<_> = changes.iter().map(|batched| upload_of(&batched.change)).collect();

        // A delegation must not be returned before its last change is applied.
        let is_cut = changes.len() < change_count;
        let is_declined = directory_count > 0 && !self.has_ample_space(deadline).await;
        let delegation =
            if is_cut || is_declined { DelegationStep::Keep } else { batch.delegation };

        let mut result =
            self.raft.write_batch(client, CheckedBatch { changes, delegation }).await?;
        if result.results.len() == uploads.len() {
            result.refusal = result.refusal.or(refusal);
        }

        let mut uploads = uploads.into_iter();
        for upload in uploads.by_ref().take(result.results.len()) {
            self.finish_upload(upload, None, client).await?;
        }
        if let Some(refusal) = &result.refusal {
            // An error must not hide the applied changes. The commit's retry repeats this step.
            let _ = self.finish_upload(uploads.next().flatten(), Some(refusal), client).await;
        }
        Ok(result)
    }

    /// Checks the uploads of a batch's commits. Fails if the whole batch should be retried.
    async fn check_changes(
        &self,
        changes: Vec<BatchedChange<UploadedBytes>>,
        client: &Caller,
    ) -> Result<CheckedPrefix, Refusal> {
        let mut prefix = CheckedPrefix { changes: Vec::new(), refusal: None };
        let mut spares = Vec::new();
        let mut new_inodes = NewInodes::default();
        let mut bytes = 0;

        for BatchedChange { key, fence, change } in changes {
            let (change, mut spare) = match change {
                Change::Commit(commit) => match self.check_upload(key.of(*commit), client).await {
                    Ok(ProvenCommit { commit, spare }) => (Change::Commit(Box::new(commit)), spare),
                    Err(refusal) if refusal.is_retryable() => return Err(refusal),
                    Err(refusal) => {
                        prefix.refusal = Some(refusal);
                        break;
                    }
                },
                change => (change.with_upload(None), None),
            };

            if let Some(commit) = spare.as_mut().map(|spare| &mut spare.commit.request) {
                commit.target = new_inodes.stored_target(&commit.target);
            }
            new_inodes.add(&change);

            let change = BatchedChange { key, fence, change };
            bytes += encoding::size(&change);
            if bytes > CHANGES_BYTES_MAX && !prefix.changes.is_empty() {
                break;
            }
            prefix.changes.push(change);
            spares.push(spare);
        }

        if let Some(index) = self.first_unsuitable_spare(spares, client).await? {
            prefix.changes.truncate(index);
            prefix.refusal = Some(Refusal::PreparedForOtherTarget);
        }
        Ok(prefix)
    }

    /// Returns true if deferred files will very likely find space on the storage nodes.
    pub(super) async fn has_ample_space(&self, deadline: Instant) -> bool {
        let measurement = *self.memory.ample_space.lock();
        if let Some(SpaceMeasurement { is_ample, taken_at }) = measurement
            && taken_at.elapsed() < SPACE_CACHE_TIME
        {
            return is_ample;
        }

        let free_bytes = self.writable_bytes(deadline).await;
        let is_ample = free_bytes.is_ok_and(|bytes| bytes >= AMPLE_SPACE_BYTES);
        *self.memory.ample_space.lock() =
            Some(SpaceMeasurement { is_ample, taken_at: Instant::now() });
        is_ample
    }

    /// Returns the size of the files that fit on the live nodes without freeing deleted data.
    async fn writable_bytes(&self, deadline: Instant) -> Result<u64, Refusal> {
        let settings = self.raft.state().settings.ok_or(Refusal::Unavailable)?;
        let counters = self.raft.look_up_local(|view| meta::counters(view)).await?;
        let quorum = WriteQuorum::new(settings.replication, counters.topology, &settings);

        let records: Vec<NodeRecord> = self.raft.storage_nodes().iter().cloned().collect();
        let status = self.survey.node_status(&records, deadline).await?;
        let space = self.survey.cluster_space(&records, &status).await?;
        Ok(capacity::for_uploads(&space.targets, settings.replication, quorum).free_bytes)
    }
}

fn upload_of(change: &Change<CheckedUpload>) -> Option<CheckedUpload> {
    match change {
        Change::Commit(commit) => commit.upload.clone(),
        _ => None,
    }
}
