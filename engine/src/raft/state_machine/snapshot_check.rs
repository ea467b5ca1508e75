//! Replaces a snapshot file that was damaged after it was written.
//!
//! Backups, new members and the repair of a damaged state all need this file, and a quiet cluster
//! may not write the next one for months. So each node reads its file regularly, and at once when a
//! reader has found damage. The state is the source of the new file.

use super::{SNAPSHOT, StateMachine};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Maximum time between two checks of the snapshot file.
const CHECK_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Minimum time between two checks.
const PAUSE: Duration = Duration::from_secs(10);

/// Requests to check or to replace the snapshot file.
#[derive(Debug, Default)]
pub(super) struct SnapshotRequests {
    check: Notify,
    /// True if a new snapshot is needed even if the present one is intact.
    replace: AtomicBool,
    /// The highest log index that a caller has asked the snapshot to include.
    required_index: AtomicU64,
}

impl StateMachine {
    /// Starts a check of the snapshot file, because a part of it could not be read.
    pub(in crate::raft) fn request_snapshot_check(&self, error: &io::Error) {
        tracing::warn!(%error, "cannot read the metadata snapshot; checking it");
        self.0.requests.check.notify_one();
    }

    /// Requests a new snapshot, because the log after the current snapshot is unreadable.
    pub(in crate::raft) fn request_snapshot_after_log_error(&self, error: &io::Error) {
        tracing::error!(
            %error,
            "cannot read the Raft log on this node's disk; writing a new snapshot"
        );
        self.0.requests.replace.store(true, Ordering::Relaxed);
        self.0.requests.check.notify_one();
    }

    /// Returns true if the snapshot includes the log entry at `index`.
    ///
    /// If it does not, starts a new snapshot in the background.
    pub(in crate::raft) fn request_snapshot(&self, index: u64) -> bool {
        if self.snapshot_includes(index) {
            return true;
        }

        // A snapshot can only include entries that are applied.
        let required_index = index.min(self.applied().unwrap_or(0));
        self.0.requests.required_index.fetch_max(required_index, Ordering::Relaxed);
        self.0.requests.check.notify_one();
        false
    }

    fn snapshot_includes(&self, index: u64) -> bool {
        self.current_snapshot().map_or(0, |(last, _)| last) >= index
    }

    /// Checks the snapshot file regularly and on request, and replaces it if necessary.
    pub(in crate::raft) async fn watch_snapshot(&self) -> Infallible {
        loop {
            // Wait for a request, or until the next regular check is due.
            let _ = timeout(CHECK_INTERVAL, self.0.requests.check.notified()).await;
            self.check_snapshot().await;
            sleep(PAUSE).await;
        }
    }

    /// Replaces the snapshot file if it is damaged or too old, or if a new one was requested.
    pub(super) async fn check_snapshot(&self) {
        let verification = self.verify_snapshot().await.inspect_err(|error| {
            tracing::error!(
                %error,
                "the metadata snapshot on this node's disk is damaged; writing a new one"
            );
        });

        let requests = &self.0.requests;
        let is_too_old = !self.snapshot_includes(requests.required_index.load(Ordering::Relaxed));
        let is_requested = requests.replace.swap(false, Ordering::Relaxed);
        if is_requested || is_too_old || verification.is_err() {
            let mut builder = self.clone().get_snapshot_builder().await;
            if let Err(error) = builder.build_snapshot().await {
                tracing::error!(%error, "cannot write a new metadata snapshot; trying again");
                // Restore the request that was cleared above, and schedule another check.
                requests.replace.fetch_or(is_requested, Ordering::Relaxed);
                requests.check.notify_one();
            }
        }
    }

    /// Checks that the current snapshot file, if there is one, still exists and is intact.
    async fn verify_snapshot(&self) -> io::Result<()> {
        let Some((_, file)) = self.current_snapshot() else { return Ok(()) };

        let disk = self.0.disk.clone();
        let job = self.0.scope.blocking(move || {
            // Check that the path still exists. The open handle can read a deleted file, but the
            // next start cannot.
            let create = false;
            disk.open(SNAPSHOT, create)?;
            file.verify().map(drop)
        });
        job.await?
    }
}
