//! The file of a snapshot that is being written or received.

use super::StateMachine;
use crate::disk::{Disk, DiskFile};
use crate::raft::snapshot::SnapshotFile;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Scope;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The paths that [`TemporaryFile`]s own, each with its open file once it is offered.
#[derive(Default)]
pub(super) struct TemporaryFiles(Mutex<BTreeMap<String, Option<Arc<dyn DiskFile>>>>);

impl TemporaryFiles {
    /// Takes over a snapshot's file and returns its path, if a [`TemporaryFile`] has offered it.
    pub(super) fn claim(&self, snapshot: &SnapshotFile) -> Option<String> {
        let mut files = self.0.lock();
        let is_same = |file: &Arc<dyn DiskFile>| Arc::ptr_eq(file, &snapshot.file);
        let (path, _) = files.iter().find(|(_, file)| file.as_ref().is_some_and(is_same))?;

        let path = path.clone();
        files.remove(&path);
        Some(path)
    }
}

/// Owns a temporary path, and removes its file when dropped. After a crash, the next start does.
pub(in crate::raft) struct TemporaryFile {
    scope: Scope,
    disk: Arc<dyn Disk>,
    files: Arc<TemporaryFiles>,
    path: String,
}

impl TemporaryFile {
    /// Chooses a path, without creating the file.
    pub(in crate::raft) fn new(machine: &StateMachine) -> TemporaryFile {
        let path = machine.new_temporary_path();
        let files = machine.0.temporary_files.clone();
        files.0.lock().insert(path.clone(), None);
        TemporaryFile { scope: machine.0.scope.clone(), disk: machine.0.disk.clone(), files, path }
    }

    pub(in crate::raft) fn path(&self) -> &str {
        &self.path
    }

    /// Lets an installation of `snapshot`, this file's durable content, keep the file.
    pub(in crate::raft) fn offer(&self, snapshot: &SnapshotFile) {
        self.files.0.lock().insert(self.path.clone(), Some(snapshot.file.clone()));
    }

    /// Gives up the path, after its file was renamed.
    pub(super) fn release(self) {
        self.files.0.lock().remove(&self.path);
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if self.files.0.lock().remove(&self.path).is_none() {
            return;
        }

        let scope = self.scope.clone();
        let disk = self.disk.clone();
        let path = std::mem::take(&mut self.path);
        self.scope.spawn_request(async move {
            // If this fails, the next start removes the file.
            let _ = scope.blocking(move || disk.remove(&path)).await;
        });
    }
}
