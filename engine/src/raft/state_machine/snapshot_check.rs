//! Finds damage in the snapshot file and in the log, and writes a new snapshot in their place.
//!
//! Backups, new members and the repair of a damaged state all need these files, a start reads only
//! a part of them, and a quiet cluster may not replace them for months. So each node scrubs them
//! slowly, and checks the snapshot at once when a reader has found damage.

use super::{SNAPSHOT, SnapshotBuilder, StateMachine};
use crate::raft::pace::{Pace, Pacer};
use crate::raft::snapshot::STEP_BYTES;
use openraft::storage::RaftSnapshotBuilder;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Time from the start of a node to its first scrub.
const FIRST_SCRUB_AFTER: Duration = Duration::from_secs(5 * 60);
/// Minimum time between two scrubs.
const SCRUB_INTERVAL_MIN: Duration = Duration::from_secs(60 * 60);
/// The time between two scrubs is at least this many times the duration of the last one.
const SCRUB_PAUSE_FACTOR: u32 = 20;
const SCRUB_PACE: Pace = Pace::Rate(8 * 1024 * 1024);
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
    pub(in crate::raft) async fn watch_snapshot(&self) -> Infallible {
        loop {
            self.0.requests.check.notified().await;
            self.check_snapshot().await;
            sleep(PAUSE).await;
        }
    }

    /// Reads the snapshot file and the log regularly, to find damage.
    pub(in crate::raft) async fn scrub_regularly(&self) -> Infallible {
        sleep(FIRST_SCRUB_AFTER).await;
        loop {
            let start = Instant::now();
            self.scrub().await;
            sleep(SCRUB_INTERVAL_MIN.max(start.elapsed() * SCRUB_PAUSE_FACTOR)).await;
        }
    }

    /// Requests a new snapshot if the current one or the log is damaged.
    pub(super) async fn scrub(&self) {
        self.scrub_snapshot(SCRUB_PACE).await;
        if let Err(error) = self.verify_log().await {
            self.request_snapshot_after_log_error(&error);
        }
    }

    /// Requests a new snapshot if the current one is damaged.
    async fn scrub_snapshot(&self, pace: Pace) {
        if let Err(error) = self.verify_snapshot(pace).await {
            tracing::error!(
                %error,
                "the metadata snapshot on this node's disk is damaged; writing a new one"
            );
            self.0.requests.replace.store(true, Ordering::Relaxed);
            self.0.requests.check.notify_one();
        }
    }

    /// Replaces the snapshot file if it is damaged or too old, or if a new one was requested.
    pub(super) async fn check_snapshot(&self) {
        let requests = &self.0.requests;
        if requests.verify.swap(false, Ordering::Relaxed) {
            self.scrub_snapshot(Pace::Background).await;
        }

        let turn = self.0.building.clone().lock_owned().await;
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

    /// Checks that the current snapshot file, if there is one, still exists and is intact.
    async fn verify_snapshot(&self, pace: Pace) -> io::Result<()> {
        let Some((_, snapshot)) = self.current_snapshot() else { return Ok(()) };
        let file = snapshot.file.clone();

        let disk = self.0.disk.clone();
        let job = self.0.scope.blocking(move || {
            // Check that the path still exists. The open handle can read a deleted file, but the
            // next start cannot.
            let create = false;
            disk.open(SNAPSHOT, create)?;
            snapshot.reader()
        });
        let mut reader = job.await??;

        // Stop if the file is replaced meanwhile: a new snapshot has just been read back.
        let mut pacer = Pacer::new(pace);
        while self.current_snapshot().is_some_and(|(_, current)| Arc::ptr_eq(&current.file, &file))
        {
            let step = move || reader.verify_step().map(|is_done| (!is_done).then_some(reader));
            match self.0.scope.blocking(step).await?? {
                Some(rest) => reader = rest,
                None => break,
            }
            pacer.pause_after(STEP_BYTES).await;
        }
        Ok(())
    }

    /// Checks that the applied entries of the log are readable.
    async fn verify_log(&self) -> io::Result<()> {
        let Some(last) = self.applied() else { return Ok(()) };
        let mut pacer = Pacer::new(SCRUB_PACE);
        let mut first = 0;

        while first <= last {
            let Some(log) = self.log() else { break };
            let Some(next) = log.verify_from(first).await? else { break };
            let bytes = log.bytes_from(first).saturating_sub(log.bytes_from(next));
            drop(log);

            first = next;
            pacer.pause_after(bytes).await;
        }
        Ok(())
    }
}
