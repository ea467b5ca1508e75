//! Merges the extents of files in the background, when their commits call for it.
//!
//! A merge takes no lock of the inode and changes no revision, so reads and writes go on. It outlasts the handles of its file.
//! A merge that is given up loses nothing: a later commit calls for it again.

use super::Volume;
use crate::job::run_jobs_during;
use crate::limit::{MERGE_BACKOFF, MERGE_TRIES_MAX, MERGES_MAX, MERGES_WAIT_MAX, MERGES_WAITING_MAX};
use dfs_client::{FileMerge, InodeId};
use dfs_core::wire::metadata::Committed;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the end of a mount checks whether merges are left.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The merges of a mount. A file has at most one that runs, and one that waits.
#[derive(Default)]
pub struct MergeQueue {
    waiting: BTreeMap<InodeId, FileMerge>,
    running: BTreeSet<InodeId>,
    /// The file whose merge has started last. Files take turns in the order of their ids.
    last: Option<InodeId>,
}

impl MergeQueue {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }

    fn add(&mut self, id: InodeId, merge: FileMerge) {
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.add(merge);
        } else if self.waiting.len() < MERGES_WAITING_MAX {
            self.waiting.insert(id, merge);
        }
    }

    /// Returns the next merge, if one can start.
    fn start(&mut self) -> Option<(InodeId, FileMerge)> {
        if self.running.len() >= MERGES_MAX {
            return None;
        }
        let ready = self.waiting.keys().copied().filter(|id| !self.running.contains(id));
        let id = ready.min_by_key(|id| (Some(*id) <= self.last, *id))?;
        self.running.insert(id);
        self.last = Some(id);
        self.waiting.remove_entry(&id)
    }
}

impl Volume {
    /// Queues the merge that a commit calls for.
    pub(super) fn plan_merge(&self, committed: &Committed) {
        if let Some(merge) = FileMerge::after(committed) {
            self.merges.lock().add(committed.file.inode, merge);
        }
    }

    /// Runs the queued merges.
    pub(super) async fn run_merges(self: Arc<Self>) -> Infallible {
        // Forget the merges that a panic has cancelled.
        self.merges.lock().running.clear();
        let mut jobs = FuturesUnordered::new();

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            while let Some((id, merge)) = self.next_merge() {
                jobs.push(self.merge(id, merge));
            }
        }
    }

    /// Gives the merges some time before the mount ends. No later commit may come that calls for them again.
    pub(super) async fn finish_merges(&self) {
        let idle = async {
            while !self.merges.lock().is_empty() {
                sleep(IDLE_CHECK_INTERVAL).await;
            }
        };
        if timeout(MERGES_WAIT_MAX, idle).await.is_err() {
            tracing::info!("some files are not merged yet; their next writer continues");
        }
    }

    fn next_merge(&self) -> Option<(InodeId, FileMerge)> {
        self.merges.lock().start()
    }

    /// Runs a merge, and then those that wait.
    async fn merge(&self, id: InodeId, merge: FileMerge) {
        let mut next = Some((id, merge));
        while let Some((id, mut merge)) = next {
            for failures in 1..=MERGE_TRIES_MAX {
                match Box::pin(self.client.merge(&mut merge)).await {
                    Ok(()) => break,
                    Err(error) if failures == MERGE_TRIES_MAX => {
                        tracing::warn!(inode = %id, %error, "could not merge a file")
                    }
                    Err(_) => sleep(MERGE_BACKOFF.after(failures, self.world.entropy.number())).await,
                }
            }
            self.merges.lock().running.remove(&id);
            next = self.next_merge();
        }
    }
}
