//! Writes snapshots of the state, in paced steps, while entries continue to be applied.

use super::{CurrentSnapshot, StateMachine, StateStore, TemporaryFile, store};
use crate::key_value::{KeyValueView, Pages};
use crate::raft::pace::{Pace, Pacer};
use crate::raft::snapshot::{PageReader, STEP_BYTES, SnapshotFile, SnapshotWriter};
use crate::raft::types::TypeConfig;
use dfs_core::types::unit::ByteCount;
use dfs_metadata::SECRET_KEY;
use openraft::storage::RaftSnapshotBuilder;
use openraft::type_config::alias::SnapshotOf;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// Writes a snapshot of the state as it was when the builder was created.
pub(in crate::raft) struct SnapshotBuilder {
    machine: StateMachine,
    /// The state to write. Without one, the builder returns the current snapshot.
    source: Option<FrozenState>,
    /// The right to write the only background snapshot. Without it, the builder is not paced.
    turn: Option<OwnedMutexGuard<()>>,
}

struct FrozenState {
    state: Arc<StateStore>,
    view: Arc<dyn KeyValueView>,
}

impl SnapshotBuilder {
    /// Freezes a view of the current state.
    pub(super) fn new(
        machine: &StateMachine,
        turn: Option<OwnedMutexGuard<()>>,
    ) -> SnapshotBuilder {
        let state = machine.current().ok();
        let source = state.map(|state| FrozenState { view: state.store.snapshot(), state });
        SnapshotBuilder { machine: machine.clone(), source, turn }
    }

    /// Returns a builder that only reports the current snapshot to openraft.
    pub(super) fn of_current(machine: &StateMachine) -> SnapshotBuilder {
        SnapshotBuilder { machine: machine.clone(), source: None, turn: None }
    }

    /// Writes a snapshot and makes it current, unless the state is replaced or closed meanwhile.
    async fn write(&self, FrozenState { state, view }: FrozenState) -> io::Result<()> {
        let scope = self.machine.scope();
        let file = TemporaryFile::new(&self.machine);
        let mut pacer = Pacer::new(if self.turn.is_some() { Pace::Background } else { Pace::Full });

        // Make the state durable first, because the log may be purged up to the snapshot.
        let store = state.store.clone();
        scope.blocking(move || store.persist()).await?.map_err(io::Error::other)?;

        let mut phase = BuildPhase::Starting(view);
        let snapshot = loop {
            let machine = self.machine.clone();
            let path = file.path().to_owned();
            match scope.blocking(move || phase.step(&machine, &path)).await?? {
                Continue(next_phase) => phase = next_phase,
                Break(snapshot) => break snapshot,
            }

            if !self.machine.is_current(&state) {
                // Wait for the end of the installation, which brings its own snapshot.
                return Ok(self.machine.0.worker.run(move || drop(phase)).await?);
            }
            pacer.pause_after(STEP_BYTES).await;
        };

        let machine = self.machine.clone();
        let path = file.path().to_owned();
        let job = scope.blocking(move || -> io::Result<()> {
            // Discard the snapshot of a replaced state, which may have diverged.
            let _replacing = machine.0.replacing.lock();
            if !machine.is_current(&state) {
                return machine.disk().remove(&path);
            }

            let entry = snapshot.position.last.map(|last| last.index);
            let bytes = snapshot.file.length;
            machine.make_snapshot_current(&path, snapshot)?;
            tracing::info!(entry, size = %ByteCount(bytes), "took a metadata snapshot");
            Ok(())
        });
        job.await??;

        file.release();
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotFile>, io::Error> {
        if let Some(source) = self.source.take() {
            self.write(source).await?;
        }
        self.turn = None;

        // Fail if the engine was shut down.
        self.machine.current()?;
        let snapshot = self.machine.0.snapshot.lock().clone();
        Ok(snapshot.ok_or(io::ErrorKind::NotFound)?.into_openraft())
    }
}

/// How far a snapshot file is written and read back.
enum BuildPhase {
    Starting(Arc<dyn KeyValueView>),
    Writing { writer: SnapshotWriter, pages: Pages },
    Verifying { file: SnapshotFile, reader: PageReader },
}

impl BuildPhase {
    /// Does a bounded amount of work on the file at `path`. Blocks the thread.
    fn step(
        self,
        machine: &StateMachine,
        path: &str,
    ) -> io::Result<ControlFlow<CurrentSnapshot, BuildPhase>> {
        let next_phase = match self {
            BuildPhase::Starting(view) => {
                let position =
                    store::position(&*view).map_err(io::Error::other)?.unwrap_or_default();
                let secret = view.get(&SECRET_KEY).map_err(io::Error::other)?;
                let writer = SnapshotWriter::create(machine.disk(), path, &position, secret)?;
                BuildPhase::Writing { writer, pages: view.into_pages() }
            }
            BuildPhase::Writing { mut writer, mut pages } => {
                if writer.write_step(&mut pages)? {
                    let file = writer.finish()?;
                    BuildPhase::Verifying { reader: file.reader()?, file }
                } else {
                    BuildPhase::Writing { writer, pages }
                }
            }
            BuildPhase::Verifying { file, mut reader } => {
                if reader.verify_step()? {
                    return Ok(Break(CurrentSnapshot { position: file.position()?, file }));
                }
                BuildPhase::Verifying { file, reader }
            }
        };

        Ok(Continue(next_phase))
    }
}

/// Writes a state to a snapshot file at `path`, and reads the file back. Blocks the thread.
pub(super) fn write_snapshot(
    machine: &StateMachine,
    view: Arc<dyn KeyValueView>,
    path: &str,
) -> io::Result<CurrentSnapshot> {
    let mut phase = BuildPhase::Starting(view);
    loop {
        match phase.step(machine, path)? {
            Continue(next_phase) => phase = next_phase,
            Break(snapshot) => return Ok(snapshot),
        }
    }
}
