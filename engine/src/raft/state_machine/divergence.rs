//! Remembers that the state has diverged from that of the other members, and keeps such a state when it is replaced.

use super::{StateMachine, StateStore, write_snapshot};
use crate::disk::Disk;
use crate::raft::DIRECTORY;
use crate::raft::snapshot::SnapshotFile;
use std::io;
use std::sync::atomic::Ordering;

/// An empty file that exists while the state is known to have diverged.
const MARKER: &str = "raft/state-diverged";
/// The names of the kept states begin with this, and end with the index of their last entry. They are snapshot files.
const KEPT_PREFIX: &str = "diverged-";

pub(super) fn is_marked(disk: &dyn Disk) -> io::Result<bool> {
    match disk.open(MARKER, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        file => file.map(|_| true),
    }
}

impl StateMachine {
    /// Returns true if the state differs from that of a majority. This node must not lead then.
    pub(in crate::raft) fn has_diverged(&self) -> bool {
        self.0.has_diverged.load(Ordering::Acquire)
    }

    fn set_diverged(&self, has_diverged: bool) {
        self.0.has_diverged.store(has_diverged, Ordering::Release);
        self.0.summary.send_modify(|_| ());
    }

    /// Records that the state has diverged, until it is replaced.
    pub(in crate::raft) async fn mark_diverged(&self) -> io::Result<()> {
        self.set_diverged(true);
        let disk = self.0.disk.clone();
        self.0.worker.run(move || disk.open(MARKER, true).and_then(|_| disk.sync_directory(DIRECTORY))).await?
    }

    /// Records that the state can be used again. Blocks the thread.
    pub(super) fn unmark_diverged(&self) -> io::Result<()> {
        if is_marked(self.disk())? {
            self.0.disk.remove(MARKER)?;
            self.0.disk.sync_directory(DIRECTORY)?;
        }
        self.set_diverged(false);
        Ok(())
    }

    /// Replaces a diverged state by a snapshot, unless the current snapshot is newer.
    pub(in crate::raft) async fn go_back_to(&self, snapshot: SnapshotFile) -> io::Result<()> {
        let machine = self.clone();
        let installing = self.0.worker.run(move || {
            let own = machine.0.snapshot.lock().as_ref().and_then(|own| own.position.last);
            if machine.has_diverged() && own <= snapshot.position()?.last { machine.install(&snapshot) } else { Ok(()) }
        });
        installing.await?
    }

    /// Returns the number of diverged states that are kept.
    pub(in crate::raft) async fn kept_states(&self) -> io::Result<usize> {
        let disk = self.0.disk.clone();
        let names = self.0.scope.blocking(move || disk.list(DIRECTORY)).await??;
        Ok(names.iter().filter(|name| name.starts_with(KEPT_PREFIX)).count())
    }

    /// Writes a diverged state to a file that nothing removes. Blocks the thread.
    pub(super) fn keep_diverged(&self, state: &StateStore) -> io::Result<()> {
        let (temporary, snapshot) = write_snapshot(self, state.store.snapshot())?;
        let path = format!("{DIRECTORY}/{KEPT_PREFIX}{}", snapshot.position.last.map_or(0, |last| last.index));
        self.0.disk.rename(&temporary, &path)?;
        self.0.disk.sync_directory(DIRECTORY)?;
        tracing::warn!("the diverged metadata is kept in {path}");
        Ok(())
    }
}
