//! Writes a new snapshot on request, and in place of a damaged snapshot or log.
//!
//! Backups, new members and the repair of a damaged state all need these files. Their readers and
//! the [scrub](super::scrub) report damage. The state is the source of the new file.

use super::{SnapshotBuilder, StateMachine};
use crate::raft::pace::{Pace, Pacer};
use crate::raft::snapshot::STEP_BYTES;
use openraft::storage::RaftSnapshotBuilder;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Minimum time between two checks.
const PAUSE: Duration = Duration::from_secs(10);

/// Requests to check or to replace the snapshot file.
#[derive(Debug, Default)]
pub(super) struct SnapshotRequests {
    check: Notify,
    /// True if a reader could not read the snapshot.
    verify: AtomicBool,
    /// True if openraft does not know of the newest snapshot, and so would not purge up to it.
    is_unreported: AtomicBool,
    /// True if a new snapshot is needed even if the present one is intact.
    replace: AtomicBool,
    /// The highest log index that a caller has asked the snapshot to include.
    required_index: AtomicU64,
}

impl StateMachine {
    /// Starts a check of the snapshot file, because a part of it could not be read.
    pub(in crate::raft) fn request_snapshot_check(&self, error: &io::Error) {
        tracing::warn!(%error, "cannot read the metadata snapshot; checking it");
        self.0.requests.verify.store(true, Ordering::Relaxed);
        self.0.requests.check.notify_one();
    }

    /// Requests a new snapshot, because a part of the log is unreadable.
    pub(in crate::raft) fn request_snapshot_after_log_error(&self, error: &io::Error) {
        tracing::error!(
            %error,
            "cannot read the Raft log on this node's disk; writing a new snapshot"
        );
        self.retention().discard_up_to(self.applied().unwrap_or(0));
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

    /// Returns true if a snapshot was written that openraft has not asked for, and does not know.
    pub(in crate::raft) fn has_unreported_snapshot(&self) -> bool {
        self.0.requests.is_unreported.load(Ordering::Relaxed)
    }

    /// Like [`StateMachine::has_unreported_snapshot`], for a caller that reports the snapshot.
    pub(super) fn take_unreported_snapshot(&self) -> bool {
        self.0.requests.is_unreported.swap(false, Ordering::Relaxed)
    }

    /// Serves the requests to check or to replace the snapshot file.
    pub(in crate::raft) async fn watch_snapshot(&self) -> ! {
        loop {
            self.0.requests.check.notified().await;
            self.check_snapshot().await;
            sleep(PAUSE).await;
        }
    }

    /// Requests a new snapshot, because the current one is damaged.
    pub(super) fn replace_damaged_snapshot(&self, error: &io::Error) {
        tracing::error!(
            %error,
            "the metadata snapshot on this node's disk is damaged; writing a new one"
        );
        self.0.requests.replace.store(true, Ordering::Relaxed);
        self.0.requests.check.notify_one();
    }

    /// Replaces the snapshot file if it is damaged or too old, or if a new one was requested.
    pub(super) async fn check_snapshot(&self) {
        let requests = &self.0.requests;
        if requests.verify.swap(false, Ordering::Relaxed) {
            let mut pacer = Pacer::new(Pace::Background);
            let mut cursor = None;
            while let Some(next) = self.scrub_snapshot(cursor).await {
                cursor = Some(next);
                pacer.pause_after(STEP_BYTES).await;
            }
        }

        let turn = self.0.building.clone().lock_owned().await;

        // Wait until a diverged state is replaced. Its snapshot could be newer than the leader's,
        // and would then stay and bring that state back.
        if self.has_diverged() {
            requests.check.notify_one();
            return;
        }

        let is_too_old = !self.snapshot_includes(requests.required_index.load(Ordering::Relaxed));
        let is_requested = requests.replace.swap(false, Ordering::Relaxed);
        if !is_requested && !is_too_old {
            return;
        }

        match SnapshotBuilder::new(self, Some(turn)).build_snapshot().await {
            Ok(_) => requests.is_unreported.store(true, Ordering::Relaxed),
            Err(error) => {
                tracing::error!(%error, "cannot write a new metadata snapshot; trying again");
                // Restore the request that was cleared above, and schedule another check.
                requests.replace.fetch_or(is_requested, Ordering::Relaxed);
                requests.check.notify_one();
            }
        }
    }
}
