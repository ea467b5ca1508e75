//! Measures snapshot operations.
//!
//! The snapshots cover the directory of round 0, which also contains the files of `--files`. Each
//! round deletes its snapshots, so the small writes, reads and listings at the start of a round are
//! a baseline without snapshots.

use super::{Bench, Measurement, Task, file_name, repeat};
use dfs_client::failure::Failure;
use dfs_client::{FileName, Replace, RollbackRequest, Snapshots, UploadRequest};
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::{SNAPSHOTS_DIRECTORY, SnapshotAction};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of snapshots that [`SnapshotTask::Take`] takes in each round.
const SNAPSHOTS: u64 = 100;
/// Number of files that are replaced before a comparison.
const CHANGES: u64 = 1000;
/// The snapshot that is read, compared and restored.
const LAST: &str = "last";
/// Interval between checks whether the deleted snapshots are gone.
const DELETION_POLL: Duration = Duration::from_millis(20);

/// The tasks of one round, in order.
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
    /// Upload small files to a directory that has snapshots.
    WriteBelow,
    /// Download the small files from a snapshot.
    Read,
    /// List the first page of the small files in a snapshot.
    List,
    /// Find [`CHANGES`] replaced files.
    Compare,
    /// Restore the replaced files.
    Restore,
    /// Delete all snapshots.
    ///
    /// Each file name that changed since a snapshot counts as one operation, and frees about two
    /// rows of metadata.
    Free,
    /// The small writes that ran during [`SnapshotTask::Free`].
    WriteMeanwhile,
}

/// The state that the tasks of a round pass on to later tasks.
#[derive(Default)]
pub struct Progress {
    has_snapshots: Cell<bool>,
    /// Number of files that were written to the directory with snapshots.
    files: Cell<u64>,
    /// The measurement of the writes that ran during [`SnapshotTask::Free`].
    written_meanwhile: Cell<Option<Measurement>>,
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
    /// Returns the directory that the benchmark snapshots, which holds the files of round 0.
    fn root(&self) -> Result<FileName, Failure> {
        file_name(format!("{}0", self.prefix))
    }

    fn snapshots(&self) -> Result<Snapshots, Failure> {
        Ok(self.client.snapshots(Some(self.root()?)))
    }

    /// Returns this round's subdirectory of the snapshotted directory.
    ///
    /// `snapshot_path` selects a snapshot, or is empty for the live tree. The snapshotted directory
    /// is always named `0`.
    fn round_directory(&self, snapshot_path: &str) -> String {
        format!("{}0/{snapshot_path}below-{}/", self.prefix, self.round.get())
    }

    /// Creates or replaces a small test file, and returns its size.
    async fn put_small(&self, directory: &str, number: u64) -> Result<u64, Failure> {
        let request =
            UploadRequest::new(file_name(format!("{directory}small-{number}"))?, WallTime(0));
        Ok(self
            .client
            .upload(self.small.clone(), UploadRequest { replace: Replace::Any, ..request })
            .await?
            .size)
    }

    /// Creates the files and the snapshot that `task` needs. This time is not measured.
    pub(super) async fn prepare_snapshots(&self, task: SnapshotTask) -> Result<(), Failure> {
        let directory = self.round_directory("");
        let file_count = self.snapshots.files.get();
        let parallel = super::SMALL_PARALLEL;

        if task == SnapshotTask::Read {
            // Add files until there are enough for `Compare` to replace, and snapshot them.
            let add = async |number| self.put_small(&directory, file_count + number).await;
            repeat(parallel, CHANGES.saturating_sub(file_count), Duration::MAX, add).await?;
            self.snapshots.files.set(file_count.max(CHANGES));
            self.snapshots()?.create(LAST).await?;
        } else if task == SnapshotTask::Compare {
            // Replace files, so that the live tree differs from the last snapshot.
            repeat(parallel, CHANGES, Duration::MAX, async |number| {
                self.put_small(&directory, number).await
            })
            .await?;
        }
        Ok(())
    }

    /// Measures one snapshot task.
    ///
    /// `repeat` takes the concurrency and the maximum number of runs. Each run returns the number
    /// of file bytes that it transferred.
    pub(super) async fn measure_snapshots(
        &self,
        task: SnapshotTask,
        parallel: u16,
    ) -> Result<Measurement, Failure> {
        let snapshots = self.snapshots()?;
        let progress = &self.snapshots;
        let round = self.round.get();
        let live_directory = self.round_directory("");
        let snapshot_directory = self.round_directory(&format!("{SNAPSHOTS_DIRECTORY}/{LAST}/"));

        match task {
            SnapshotTask::Take => {
                progress.has_snapshots.set(true);
                let take = async |number: u64| {
                    snapshots.create(&number.to_string()).await.map(|_| 0).map_err(Failure::from)
                };
                repeat(1, SNAPSHOTS, Duration::MAX, take).await
            }
            SnapshotTask::WriteBeside => {
                let other_directory = format!("{}beside-{round}/", self.prefix);
                self.repeat(parallel, u64::MAX, async |number| {
                    self.put_small(&other_directory, number).await
                })
                .await
            }
            SnapshotTask::WriteBelow => {
                let measurement = self
                    .repeat(parallel, u64::MAX, async |number| {
                        self.put_small(&live_directory, number).await
                    })
                    .await?;
                progress.files.set(measurement.latencies.len());
                Ok(measurement)
            }
            SnapshotTask::Read => {
                let name = |number| {
                    file_name(format!(
                        "{snapshot_directory}small-{}",
                        number % progress.files.get()
                    ))
                };
                self.repeat(parallel, u64::MAX, async |number| Ok(self.get(name(number)?).await?))
                    .await
            }
            SnapshotTask::List => {
                let list = async |_| {
                    Ok(self
                        .client
                        .tree()
                        .list(snapshot_directory.clone())
                        .next()
                        .await
                        .map(|_| 0)?)
                };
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
            SnapshotTask::Free => self.measure_deletion_during_writes(parallel).await,
            // These writes were already measured while the previous task deleted the snapshots.
            SnapshotTask::WriteMeanwhile => {
                Ok(progress.written_meanwhile.take().expect("the task before has run"))
            }
        }
    }

    /// Measures the deletion of all snapshots while small files are written elsewhere.
    ///
    /// Saves the measurement of the writes for [`SnapshotTask::WriteMeanwhile`].
    async fn measure_deletion_during_writes(&self, parallel: u16) -> Result<Measurement, Failure> {
        let other_directory = format!("{}meanwhile-{}/", self.prefix, self.round.get());
        let snapshots = self.snapshots()?;

        // Before measuring, delete all numbered snapshots but the newest. No file changed between
        // them, so they have no metadata to free.
        for number in 0..SNAPSHOTS - 1 {
            snapshots.change(&number.to_string(), SnapshotAction::Delete).await?;
        }

        // `repeat` takes the concurrency, the maximum number of runs and the time limit. Each run
        // returns the number of bytes that it transferred.
        let free = repeat(1, 1, Duration::MAX, async |_| self.delete_snapshots().await.map(|()| 0));
        let write = async {
            let start = Instant::now();
            // Start with an empty measurement, and add short batches until the snapshots are gone.
            let mut total = repeat(1, 0, Duration::ZERO, async |_| Ok(0)).await?;
            while self.snapshots.has_snapshots.get() || total.latencies.is_empty() {
                let first = total.latencies.len();
                let put = async |number| self.put_small(&other_directory, first + number).await;
                let batch = repeat(parallel, u64::MAX, 10 * DELETION_POLL, put).await?;
                total.bytes += batch.bytes;
                total.elapsed = start.elapsed();
                total.latencies += batch.latencies;
            }
            Ok(total)
        };

        let (mut deletion, writes) = tokio::try_join!(biased; free, write)?;
        self.snapshots.written_meanwhile.set(Some(writes));

        // Report a rate of freed file names: add samples until there is one for each file that was
        // created (`files`) or replaced (`CHANGES`) after a snapshot.
        deletion.latencies.saturating_record_n(
            deletion.latencies.max(),
            self.snapshots.files.get() + CHANGES - 1,
        );
        Ok(deletion)
    }

    /// Deletes the benchmark's snapshots, oldest first, and waits until their metadata is freed.
    pub(super) async fn delete_snapshots(&self) -> Result<(), Failure> {
        if !self.snapshots.has_snapshots.get() {
            return Ok(());
        }

        let snapshots = self.snapshots()?;
        let root = self.root()?;
        for info in snapshots.list().await? {
            snapshots.change(&info.name, SnapshotAction::Delete).await?;
        }

        // A directory stays in `snapshot_roots` until its last snapshot is freed.
        let is_root = |directory: &[u8]| directory == root.as_bytes();
        while self
            .client
            .tree()
            .snapshot_roots()
            .await?
            .iter()
            .any(|entry| is_root(&entry.directory[..]))
        {
            sleep(DELETION_POLL).await;
        }
        self.snapshots.has_snapshots.set(false);
        Ok(())
    }
}
