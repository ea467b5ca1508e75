//! Records that this node's state has diverged from the other members', and saves it before it is
//! replaced.

use super::builder::write_snapshot;
use super::{StateMachine, StateStore};
use crate::disk::{Disk, if_exists};
use crate::raft::DIRECTORY;
use crate::raft::snapshot::SnapshotFile;
use std::io;
use std::sync::atomic::Ordering;

/// An empty file that exists while the state is known to have diverged.
const MARKER: &str = "raft/state-diverged";
/// Prefix of the snapshot files that preserve diverged states. The last entry's index follows.
const KEPT_PREFIX: &str = "diverged-";

/// Returns true if the data directory marks its state as diverged.
pub(super) fn is_marked(disk: &dyn Disk) -> io::Result<bool> {
    Ok(if_exists(disk.open(MARKER))?.is_some())
}

impl StateMachine {
    /// Returns true if the state differs from the majority's. This node must not lead then.
    pub(in crate::raft) fn has_diverged(&self) -> bool {
        self.0.has_diverged.load(Ordering::Acquire)
    }

    fn set_diverged(&self, has_diverged: bool) {
        self.0.has_diverged.store(has_diverged, Ordering::Release);
        // Wake the summary's receivers, so that the engine's state is published again.
        self.0.summary.send_modify(|_| ());
    }

    /// Durably marks the state as diverged. The mark stays until the state is replaced.
    pub(in crate::raft) async fn mark_diverged(&self) -> io::Result<()> {
        self.set_diverged(true);

        // On disk, the mark is an empty file.
        let disk = self.0.disk.clone();
        self.0
            .worker
            .run(move || disk.open_or_create(MARKER).and_then(|_| disk.sync_directory(DIRECTORY)))
            .await?
    }

    /// Clears the "state has diverged" flag, on disk and in memory. Blocks the thread.
    pub(super) fn unmark_diverged(&self) -> io::Result<()> {
        if is_marked(self.disk())? {
            self.0.disk.remove(MARKER)?;
            self.0.disk.sync_directory(DIRECTORY)?;
        }

        self.set_diverged(false);
        Ok(())
    }

    /// Replaces a diverged state by `snapshot`, if that is at least as new as this node's own
    /// snapshot.
    ///
    /// An older one is ignored, because the log entries after it may already be purged.
    pub(in crate::raft) async fn roll_back_to(&self, snapshot: SnapshotFile) -> io::Result<()> {
        let machine = self.clone();
        let job = self.0.worker.run(move || {
            let own_snapshot_end = machine
                .0
                .snapshot
                .lock()
                .as_ref()
                .and_then(|own_snapshot| own_snapshot.position.last);
            if machine.has_diverged() && own_snapshot_end <= snapshot.position()?.last {
                machine.install(&snapshot)
            } else {
                Ok(())
            }
        });

        job.await?
    }

    /// Returns the number of diverged states that are saved in the data directory.
    pub(in crate::raft) async fn count_saved_states(&self) -> io::Result<usize> {
        let disk = self.0.disk.clone();
        let names = self.0.scope.blocking(move || disk.list(DIRECTORY)).await??;
        Ok(names.iter().filter(|name| name.starts_with(KEPT_PREFIX)).count())
    }

    /// Saves a diverged state in a file that is never removed automatically. Blocks the thread.
    pub(super) fn save_diverged_state(&self, state: &StateStore) -> io::Result<()> {
        let temporary_path = self.new_temporary_path();
        let snapshot = write_snapshot(self, state.store.snapshot(), &temporary_path)?;
        let path = format!(
            "{DIRECTORY}/{KEPT_PREFIX}{}",
            snapshot.position.last.map_or(0, |last| last.index)
        );
        self.0.disk.rename(&temporary_path, &path)?;
        self.0.disk.sync_directory(DIRECTORY)?;

        tracing::warn!("the diverged metadata is kept in {path}");
        Ok(())
    }
}
