//! Merges a file's extents in the background when a commit has left it fragmented.
//!
//! A merge does not lock the inode or change its revision, so reads and writes continue. It keeps
//! running after the file is closed. Abandoning a merge is harmless, because a later commit
//! requests it again.

use super::merge_queue::MergeQueue;
use crate::context::Context;
use crate::job::Jobs;
use crate::limit::{MERGE_BACKOFF, MERGE_TRIES_MAX, MERGES_WAIT_MAX};
use dfs_client::{FileMerge, InodeId};
use dfs_core::wire::metadata::Committed;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a stopping mount checks whether its merges have finished.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The files whose extents are being merged, or wait for that.
pub struct Merges {
    context: Arc<Context>,
    waiting: Mutex<MergeQueue>,
}

impl Merges {
    pub fn new(context: &Arc<Context>) -> Arc<Merges> {
        Arc::new(Merges { context: Arc::clone(context), waiting: Mutex::default() })
    }

    /// Queues a background merge of a file's extents if the commit left it fragmented.
    pub(super) fn plan_merge(&self, committed: &Committed) {
        if let Some(merge) = FileMerge::after(committed) {
            self.waiting.lock().add(committed.file.inode, merge);
        }
    }

    /// Adds a job for each queued merge that may start now.
    pub fn start_merges<'a>(&'a self, jobs: &mut Jobs<'a>) {
        while let Some((id, merge)) = self.next_merge() {
            jobs.add(self.merge(id, merge));
        }
    }

    /// Forgets the merges whose jobs a panic has cancelled.
    pub fn forget_running(&self) {
        self.waiting.lock().forget_running();
    }

    /// Waits a limited time for the remaining merges before the mount stops.
    ///
    /// Their files may never get another commit that would request them again.
    pub async fn finish_merges(&self) {
        let wait_until_idle = async {
            while !self.waiting.lock().is_empty() {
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
        self.waiting.lock().start()
    }

    /// Merges a file's extents, with retries, and then continues with the other queued files.
    async fn merge(&self, id: InodeId, merge: FileMerge) {
        let mut next = Some((id, merge));
        while let Some((id, mut merge)) = next {
            for failures in 1..=MERGE_TRIES_MAX {
                match Box::pin(self.context.client.merge(&mut merge)).await {
                    Ok(()) => break,
                    Err(error) if failures == MERGE_TRIES_MAX => {
                        tracing::warn!(inode = %id, %error, "could not merge a file")
                    }
                    Err(_) => {
                        sleep(MERGE_BACKOFF.after(failures, self.context.world.entropy.number()))
                            .await
                    }
                }
            }

            self.waiting.lock().finish(id);
            next = self.next_merge();
        }
    }
}
