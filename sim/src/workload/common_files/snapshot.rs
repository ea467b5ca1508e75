//! Takes snapshots of the common files, and later reads and restores them.

use super::{CommonFile, CommonUser, ROOT, Turn};
use crate::check::verdict::Verdict;
use crate::cluster::User;
use dfs_client::{FileName, RollbackRequest, Snapshots};
use dfs_core::wire::metadata::SnapshotAction;
use std::collections::BTreeMap;

/// Keeps at most one snapshot for each file. Only that file's content in it is known.
pub struct SnapshotUser<'w> {
    user: &'w User,
    /// The acknowledged snapshots, by the number of their file.
    snapshots: BTreeMap<usize, FileSnapshot>,
}

#[derive(Clone)]
struct FileSnapshot {
    name: String,
    /// The file as it was when the snapshot was taken.
    file: CommonFile,
}

impl CommonUser for SnapshotUser<'_> {
    async fn step(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let process = self.user.process();
        let step = async {
            let Some(snapshot) = self.snapshots.get(&turn.file.number).cloned() else {
                return self.take(turn).await;
            };
            match turn.random.index(10) {
                0 => self.delete(snapshot, turn).await,
                1 | 2 => self.restore(snapshot, turn).await,
                3..=5 => self.read(snapshot, turn).await,
                // Give the other users time to change the file.
                _ => Ok(()),
            }
        };

        process.run(Box::pin(step)).await
    }
}

impl<'w> SnapshotUser<'w> {
    pub fn new(user: &'w User) -> SnapshotUser<'w> {
        SnapshotUser { user, snapshots: BTreeMap::new() }
    }

    fn catalog(&self) -> Snapshots {
        self.user.client().snapshots(FileName::new(ROOT).ok())
    }

    async fn take(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let name = format!("common-{}", turn.random.number());
        let result = self.catalog().create(&name).await;

        if turn.record("common-snapshot", result)?.is_some() {
            self.snapshots.insert(turn.file.number, FileSnapshot { name, file: turn.file.clone() });
        }
        Ok(())
    }

    async fn read(&self, snapshot: FileSnapshot, turn: &mut Turn<'_>) -> Verdict {
        let path = format!("{ROOT}/.snapshots/{}/{}", snapshot.name, snapshot.file.key());
        let result = self.user.client().get(&path).await;

        let Some(bytes) = turn.record("common-snapshot-read", result)? else { return Ok(()) };
        turn.files.require(bytes == snapshot.file.content, format_args!("{path} has changed"))
    }

    async fn restore(&self, snapshot: FileSnapshot, turn: &mut Turn<'_>) -> Verdict {
        let FileSnapshot { name, file } = snapshot;
        let part = Some(FileName::new(file.key())?);
        let request = RollbackRequest { snapshot: name, part, to: None };

        let result = self.catalog().roll_back(&request, &|| ()).await;
        let result =
            result.and_then(|report| report.failed.into_values().next().map_or(Ok(()), Err));
        turn.file.blob = file.blob;
        turn.record_write("common-restore", file.content, result).map(drop)
    }

    async fn delete(&mut self, snapshot: FileSnapshot, turn: &mut Turn<'_>) -> Verdict {
        self.snapshots.remove(&snapshot.file.number);
        let result = self.catalog().change(&snapshot.name, SnapshotAction::Delete).await;
        turn.record("common-snapshot-delete", result).map(drop)
    }
}
