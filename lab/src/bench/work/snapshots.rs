//! Measures snapshots. They are taken of the directory of the first round, which also has the files of `--files`.
//!
//! Each round deletes all of them. So the small writes, reads and listings at its start run in a cluster without any.

use super::{Bench, Task, Took, file_name, repeat};
use dfs_client::failure::Failure;
use dfs_client::{FileName, Replace, RollbackRequest, Snapshots, UploadRequest};
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{SNAPSHOTS_DIRECTORY, SnapshotAction};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SNAPSHOTS: u64 = 100;
/// Number of files that are replaced before a comparison.
const CHANGES: u64 = 1000;
/// The snapshot that is read, compared and restored.
const LAST: &str = "last";
const DELETION_POLL: Duration = Duration::from_millis(20);

pub const TASKS: &[Task] = {
    use SnapshotTask::*;
    use Task::Snapshot;
    &[
        Task::SmallWrite,
        Task::SmallRead,
        Task::List,
        Snapshot(Take),
        Snapshot(WriteBeside),
        Snapshot(WriteBelow),
        Snapshot(Read),
        Snapshot(List),
        Snapshot(Compare),
        Snapshot(Restore),
        Snapshot(Free),
        Snapshot(WriteMeanwhile),
    ]
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotTask {
    /// Take [`SNAPSHOTS`] snapshots, one at a time.
    Take,
    /// Upload small files to a directory without snapshots.
    WriteBeside,
    /// Upload small files below the snapshots.
    WriteBelow,
    /// Download the small files from a snapshot.
    Read,
    /// List the first page of their names there.
    List,
    /// Find [`CHANGES`] replaced files.
    Compare,
    /// Restore the replaced files.
    Restore,
    /// Delete all snapshots. Each changed name counts as one operation, and has about two rows of metadata.
    Free,
    /// The small writes that ran during [`SnapshotTask::Free`].
    WriteMeanwhile,
}

/// What the tasks of one round leave to the later ones.
#[derive(Default)]
pub struct Progress {
    has_snapshots: Cell<bool>,
    /// Number of files that were written below the snapshots.
    files: Cell<u64>,
    written_meanwhile: Cell<Option<Took>>,
}

impl SnapshotTask {
    pub fn name(self) -> &'static str {
        match self {
            SnapshotTask::Take => "take snapshot",
            SnapshotTask::WriteBeside => "write beside snapshots",
            SnapshotTask::WriteBelow => "write below snapshots",
            SnapshotTask::Read => "read in snapshot",
            SnapshotTask::List => "list in snapshot",
            SnapshotTask::Compare => "diff of 1,000 files",
            SnapshotTask::Restore => "restore 1,000 files",
            SnapshotTask::Free => "free changed name",
            SnapshotTask::WriteMeanwhile => "write while freeing",
        }
    }
}

impl Bench {
    fn root(&self) -> Result<FileName, Failure> {
        file_name(format!("{}0", self.prefix))
    }

    fn snapshots(&self) -> Result<Snapshots, Failure> {
        Ok(self.client.snapshots(Some(self.root()?)))
    }

    /// Returns the directory of this round below the snapshots. `way` is the path into a snapshot, or empty for the live tree.
    fn below(&self, way: &str) -> String {
        format!("{}0/{way}below-{}/", self.prefix, self.round.get())
    }

    async fn put_small(&self, directory: &str, number: u64) -> Result<u64, Failure> {
        let request = UploadRequest::new(file_name(format!("{directory}small-{number}"))?, WallTime(0));
        Ok(self.client.upload(self.small.clone(), UploadRequest { replace: Replace::Any, ..request }).await?.size)
    }

    pub(super) async fn prepare_snapshots(&self, task: SnapshotTask) -> Result<(), Failure> {
        let (below, written) = (self.below(""), self.snapshots.files.get());
        let parallel = super::SMALL_PARALLEL;
        if task == SnapshotTask::Read {
            let add = async |number| self.put_small(&below, written + number).await;
            repeat(parallel, CHANGES.saturating_sub(written), Duration::MAX, add).await?;
            self.snapshots.files.set(written.max(CHANGES));
            self.snapshots()?.create(LAST).await?;
        } else if task == SnapshotTask::Compare {
            repeat(parallel, CHANGES, Duration::MAX, async |number| self.put_small(&below, number).await).await?;
        }
        Ok(())
    }

    pub(super) async fn measure_snapshots(&self, task: SnapshotTask, parallel: u16) -> Result<Took, Failure> {
        let (snapshots, progress, round) = (self.snapshots()?, &self.snapshots, self.round.get());
        let (below, past) = (self.below(""), self.below(&format!("{SNAPSHOTS_DIRECTORY}/{LAST}/")));
        match task {
            SnapshotTask::Take => {
                progress.has_snapshots.set(true);
                let take =
                    async |number: u64| snapshots.create(&number.to_string()).await.map(|_| 0).map_err(Failure::from);
                repeat(1, SNAPSHOTS, Duration::MAX, take).await
            }
            SnapshotTask::WriteBeside => {
                let beside = format!("{}beside-{round}/", self.prefix);
                self.repeat(parallel, u64::MAX, async |number| self.put_small(&beside, number).await).await
            }
            SnapshotTask::WriteBelow => {
                let took = self.repeat(parallel, u64::MAX, async |number| self.put_small(&below, number).await).await?;
                progress.files.set(took.latencies.len());
                Ok(took)
            }
            SnapshotTask::Read => {
                let name = |number| file_name(format!("{past}small-{}", number % progress.files.get()));
                self.repeat(parallel, u64::MAX, async |number| Ok(self.get(name(number)?).await?)).await
            }
            SnapshotTask::List => {
                let list = async |_| Ok(self.client.tree().list(past.clone()).next().await.map(|_| 0)?);
                self.repeat(parallel, u64::MAX, list).await
            }
            SnapshotTask::Compare => {
                self.repeat(1, 10, async |_| Ok(snapshots.diff(LAST, None).await.map(|_| 0)?)).await
            }
            SnapshotTask::Restore => {
                let request = RollbackRequest { snapshot: LAST.to_owned(), part: None, to: None };
                self.repeat(1, 1, async |_| {
                    snapshots.roll_back(&request, &|| ()).await?.check()?;
                    Ok(0)
                })
                .await
            }
            SnapshotTask::Free => self.free_beside_writes(parallel).await,
            SnapshotTask::WriteMeanwhile => Ok(progress.written_meanwhile.take().expect("the task before has run")),
        }
    }

    async fn free_beside_writes(&self, parallel: u16) -> Result<Took, Failure> {
        let (beside, snapshots) = (format!("{}meanwhile-{}/", self.prefix, self.round.get()), self.snapshots()?);
        // Delete all snapshots but the last two before measuring: they have no rows to free.
        for number in 0..SNAPSHOTS - 1 {
            snapshots.change(&number.to_string(), SnapshotAction::Delete).await?;
        }
        let free = repeat(1, 1, Duration::MAX, async |_| self.delete_snapshots().await.map(|()| 0));
        let write = async {
            let (began, mut all) = (Instant::now(), repeat(1, 0, Duration::ZERO, async |_| Ok(0)).await?);
            while self.snapshots.has_snapshots.get() || all.latencies.is_empty() {
                let first = all.latencies.len();
                let put = async |number| self.put_small(&beside, first + number).await;
                let took = repeat(parallel, u64::MAX, 10 * DELETION_POLL, put).await?;
                (all.bytes, all.elapsed) = (all.bytes + took.bytes, began.elapsed());
                all.latencies += took.latencies;
            }
            Ok(all)
        };
        let (mut freed, written) = tokio::try_join!(biased; free, write)?;
        self.snapshots.written_meanwhile.set(Some(written));
        freed.latencies.saturating_record_n(freed.latencies.max(), self.snapshots.files.get() + CHANGES - 1);
        Ok(freed)
    }

    /// Deletes all snapshots of the benchmark, the oldest first, and waits until their rows are gone.
    pub(super) async fn delete_snapshots(&self) -> Result<(), Failure> {
        if !self.snapshots.has_snapshots.get() {
            return Ok(());
        }
        let (snapshots, root) = (self.snapshots()?, self.root()?);
        for info in snapshots.list().await? {
            snapshots.change(&info.name, SnapshotAction::Delete).await?;
        }
        while self.client.tree().snapshot_roots().await?.iter().any(|other| other.directory[..] == *root.as_bytes()) {
            sleep(DELETION_POLL).await;
        }
        self.snapshots.has_snapshots.set(false);
        Ok(())
    }
}
