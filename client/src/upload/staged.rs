//! An upload between its last chunk and its commit.

use crate::context::ClientContext;
use crate::error::{ClientError, Subject};
use crate::progress::Progress;
use dfs_core::limit::COMMIT_PAUSE_MS;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{CommitFile, Edit, FileInfo, StoreFile};
use std::time::Duration;
use tokio::time::sleep;

/// Uploaded bytes that are durable, and not yet part of a file.
#[derive(Clone, Debug)]
pub struct StagedUpload(pub(super) CommitRequest);

#[derive(Clone, Debug)]
pub(super) enum CommitRequest {
    Small(Box<StoreFile>),
    Large(FileName, CommitFile),
}

impl StagedUpload {
    pub(crate) async fn commit(
        self,
        client: &ClientContext,
        edit: Option<Edit>,
        progress: &dyn Progress,
    ) -> Result<FileInfo, ClientError> {
        let edit = edit.map(Box::new);
        match self.0 {
            CommitRequest::Small(mut store) => {
                store.edit = edit;
                client.leader.ask(&*store, Subject::Upload(&store.create.name)).await
            }
            CommitRequest::Large(name, commit) => {
                commit_when_safe(client, &name, CommitFile { edit, ..commit }, progress).await
            }
        }
    }
}

/// Commits an upload. If chunks have lost copies, waits for repair while it makes progress: a pipe cannot be read again.
async fn commit_when_safe(
    client: &ClientContext,
    name: &FileName,
    mut commit: CommitFile,
    progress: &dyn Progress,
) -> Result<FileInfo, ClientError> {
    let pause = Duration::from_millis(COMMIT_PAUSE_MS);
    // Pauses are added up, so that time in which this process did not run is not counted.
    let (mut fewest, mut waited) = (u64::MAX, Duration::ZERO);
    loop {
        let chunks = match client.leader.ask(&commit, Subject::Upload(name)).await {
            Err(ClientError::Refused(Refusal::CopiesPending { chunks })) if waited < client.settings.repair_timeout => {
                chunks
            }
            ended => return ended,
        };
        if fewest == u64::MAX {
            tracing::info!(%name, chunks, "the commit waits until repair has replaced lost copies");
            progress.waits_for_repair(chunks);
        }
        waited = if chunks < fewest { pause } else { waited + pause };
        fewest = fewest.min(chunks);
        // Repeated reports would count copies again that were found damaged since.
        commit.reports.clear();
        sleep(pause).await;
    }
}
