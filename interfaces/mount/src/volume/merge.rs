//! Merges a file's extents in the background when a commit has left it fragmented.
//!
//! A merge does not lock the inode or change its revision, so reads and writes continue. It keeps
//! running after the file is closed. Abandoning a merge is harmless, because a later commit
//! requests it again.

use super::Volume;
use crate::job::run_jobs_during;
use crate::limit::{MERGE_BACKOFF, MERGE_TRIES_MAX, MERGES_WAIT_MAX};
use dfs_client::{FileMerge, InodeId};
use dfs_core::wire::metadata::Committed;
use futures_util::stream::FuturesUnordered;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a stopping mount checks whether its merges have finished.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Volume {
    /// Queues a background merge of a file's extents if the commit left it fragmented.
    pub(super) fn plan_merge(&self, committed: &Committed) {
        if let Some(merge) = FileMerge::after(committed) {
            self.merges.lock().add(committed.file.inode, merge);
        }
    }

    /// Runs the queued merges.
    pub(super) async fn run_merges(self: Arc<Self>) -> Infallible {
        // Forget the merges that a panic has cancelled.
        self.merges.lock().forget_running();
        let mut jobs = FuturesUnordered::new();

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            while let Some((id, merge)) = self.next_merge() {
                jobs.push(self.merge(id, merge));
            }
        }
    }

    /// Waits a limited time for the remaining merges before the mount stops.
    ///
    /// Their files may never get another commit that would request them again.
    pub(super) async fn finish_merges(&self) {
        let wait_until_idle = async {
            while !self.merges.lock().is_empty() {
                sleep(IDLE_CHECK_INTERVAL).await;
            }
        };

        if timeout(MERGES_WAIT_MAX, wait_until_idle).await.is_err() {
            tracing::info!(
                "some files are not merged yet; merging resumes when they are next written"
            );
        }
    }

    fn next_merge(&self) -> Option<(InodeId, FileMerge)> {
        self.merges.lock().start()
    }

    /// Merges a file's extents, with retries, and then continues with the other queued files.
    async fn merge(&self, id: InodeId, merge: FileMerge) {
        let mut next = Some((id, merge));
        while let Some((id, mut merge)) = next {
            for failures in 1..=MERGE_TRIES_MAX {
                match Box::pin(self.client.merge(&mut merge)).await {
                    Ok(()) => break,
                    Err(error) if failures == MERGE_TRIES_MAX => {
                        tracing::warn!(inode = %id, %error, "could not merge a file")
                    }
                    Err(_) => {
                        sleep(MERGE_BACKOFF.after(failures, self.world.entropy.number())).await
                    }
                }
            }

            self.merges.lock().finish(id);
            next = self.next_merge();
        }
    }
}
