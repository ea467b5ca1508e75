//! Small writes into a large file, each followed by `fsync`, as databases and disk images make them.

use super::meter::{Budget, Cost};
use super::{BudgetTest, HOME, MAIN_THREAD, ensure, sqlite};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::mount::{Access, Kernel};
use bytes::Bytes;
use dfs_client::{Client, ClientError, FileChange, FileName, StageRequest, StagedUpload};
use dfs_core::limit::{PENDING_COPY_LEASE_MS, SWEEP_PAUSE_MS};
use dfs_core::types::id::InodeId;
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect, UploadTarget};
use futures_util::future::{FutureExt, TryFutureExt, try_join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const IMAGE: &str = "/image";
const BLOCK_BYTES: usize = 4096;
const IMAGE_BLOCKS: u64 = 512;
/// The number of writes in one measured run.
const WRITES: u64 = 100;
/// The calls and entries that do not belong to any write, such as a check of the free space.
const FIXED_CALLS: u64 = 10;

/// How much longer each sync of the slow disk takes.
const SLOW_SYNC: Duration = Duration::from_millis(50);
/// A commit that waits this long after its upload is overtaken by a heartbeat.
const COMMIT_DELAY: Duration = Duration::from_secs(4);

/// The start of the lines in the metrics that count chunks from clients.
const CLIENT_WRITES: &str = "dfs_requests_total{service=\"chunks\",method=\"write";
/// The same for chunks from other storage nodes.
const REPLICA_WRITES: &str = "dfs_requests_total{service=\"replicas\"";
const SYNCS: &str = "dfs_disk_operation_duration_seconds_count{operation=\"fsync\"}";

impl BudgetTest<'_> {
    /// Counts the steps of a synced write on three storage nodes.
    pub async fn write_and_sync(&self) -> Verdict {
        let mount = self.mount_image().await?;
        let budgets = [(CLIENT_WRITES, WRITES), (REPLICA_WRITES, 2 * WRITES), (SYNCS, 3 * WRITES)];
        let mut limits = Vec::new();
        for (series, count) in budgets {
            limits.push((series, self.storage_total(series).await? + count + FIXED_CALLS));
        }

        let cost = self.measure_synced_writes("on equal disks", &mount).await?;
        self.meter.expect_within(&cost, synced_budget());
        for (series, limit) in limits {
            self.meter.expect_at_most(&cost, self.storage_total(series).await?, limit, series);
        }

        self.keep_queue_full(&mount).await?;
        self.unmount(&[mount]).await;
        Ok(())
    }

    /// Replaces each write of a queue with `O_DSYNC` as soon as it ends, as a guest does.
    async fn keep_queue_full(&self, mount: &Kernel) -> Verdict {
        const QUEUE: u64 = 16;
        const TURNS: u64 = 20;

        let thread = mount.thread(MAIN_THREAD);
        let access = Access(libc::O_RDWR | libc::O_DIRECT | libc::O_DSYNC);
        let open_file = thread.open(IMAGE, access).await?;
        let file = &open_file;
        let slots = (0..QUEUE).map(|slot| async move {
            for turn in 0..TURNS {
                // Let new writes arrive between the steps of the waiting ones.
                for _ in 0..(slot * 7 + turn * 3) % 5 {
                    tokio::task::yield_now().await;
                }
                let block = (slot * TURNS + turn) * 37 % IMAGE_BLOCKS;
                file.write(block * BLOCK_BYTES as u64, &[4; BLOCK_BYTES]).await?;
            }
            Verdict::Ok(())
        });
        let work = try_join_all(slots).map_ok(drop).boxed_local();
        let cost = self.meter.measure("a full queue of synced writes", work).await?;

        // A write waits for at most the running commit and its own.
        let commits = cost.count("commit") + cost.count("change_batch");
        self.meter.expect_at_most(&cost, commits, 2 * TURNS + FIXED_CALLS, "commits");
        Ok(open_file.close().await?)
    }

    /// Runs SQLite in a directory that is not delegated, as if another mount had just read it.
    pub async fn commit_without_delegation(&self) -> Verdict {
        const TRANSACTIONS: usize = 30;

        let mount = self.mount_holder(None).await?;
        let thread = mount.thread(MAIN_THREAD);
        let work = sqlite::insert_with_journal(&thread, TRANSACTIONS).boxed_local();
        let cost = self.meter.measure("SQLite without a delegation", work).await?;

        // Three syncs, and the journal's creation, owner and removal. The first locks are not
        // cached.
        self.meter.expect_within(&cost, Budget::writing(TRANSACTIONS, 8.0, 6.0).plus(40));
        self.unmount(&[mount]).await;
        Ok(())
    }

    /// Slows down one of three disks. Writes must stay quick, and get all replicas without repair.
    pub async fn write_beside_slow_disk(&self) -> Verdict {
        let mount = self.mount_image().await?;
        let baseline = self.measure_synced_writes("on equal disks", &mount).await?;
        self.slow_down_first_disk();

        // The first writes use up the primaries' allowance, and show the client which one is slow.
        for _ in 0..3 {
            write_blocks(&mount, WRITES).await?;
        }
        let copies_before = self.storage_total(REPLICA_WRITES).await?;
        let cost = self.measure_synced_writes("beside a slow disk", &mount).await?;
        self.meter.expect_within(&cost, synced_budget());
        self.meter.expect_at_most(&cost, cost.time_ms, 2 * baseline.time_ms, "ms");

        let copies = self.storage_total(REPLICA_WRITES).await? - copies_before;
        self.meter.expect_at_most(&cost, copies, 2 * WRITES + FIXED_CALLS, "transfers");

        tokio::try_join!(biased; self.write_and_watch_status(&mount), self.commit_late())?;
        self.unmount(&[mount]).await;

        // Wait until repair would have replaced any replica that was not reported.
        sleep(Duration::from_millis(PENDING_COPY_LEASE_MS + 3 * SWEEP_PAUSE_MS)).await;
        let status = self.admin.user.client().admin().status().await?;
        let margin = status.survival.all.tolerance().map(|tolerance| tolerance.disks);
        ensure(margin == Some(2) && status.repair.copies_made == 0, || format!("{status:?}"))
    }

    /// Writes beside a slow disk, and returns before the last replicas are recorded.
    pub async fn leave_replicas_late(&self) -> Verdict {
        let mount = self.mount_image().await?;
        self.slow_down_first_disk();

        let admin = self.admin.user.client().admin();
        for _ in 0..WRITES {
            write_blocks(&mount, 5).await?;
            let margin = admin.status().await?.survival.all.tolerance();
            if margin.is_some_and(|tolerance| tolerance.disks == 1) {
                self.unmount(&[mount]).await;
                return Ok(());
            }
        }
        ensure(false, || "the status never showed that a replica was late".to_owned())
    }

    fn slow_down_first_disk(&self) {
        self.cluster.cluster.storage[0].machine().disk().set_sync_time(SLOW_SYNC);
    }

    /// Writes during two of repair's scans. No chunk may count as under-replicated.
    async fn write_and_watch_status(&self, mount: &Kernel) -> Verdict {
        let end = Instant::now() + Duration::from_millis(2 * SWEEP_PAUSE_MS);
        while Instant::now() < end {
            write_blocks(mount, 5).await?;
            let repair = self.admin.user.client().admin().status().await?.repair;
            ensure(repair.chunks_below == 0, || format!("late replicas raise alarm: {repair:?}"))?;
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }

    /// Replaces some files by commits that arrive after the reports of their late replicas.
    async fn commit_late(&self) -> Verdict {
        let client = self.user.client();
        let writes = (0..10).map(|number| async move {
            sleep(SLOW_SYNC * number).await;
            let name = format!("{HOME}/late-{number}");
            client.put(&name, name.as_bytes()).await?;

            let entry = client.tree().find(FileName::new(name)?).await?;
            let inode = entry.ok_or("the new file is missing")?.inode();
            client.writer().write(&mut DelayedCommit { client, inode }).await?;
            Ok::<(), AnyError>(())
        });
        try_join_all(writes).await.map(drop)
    }

    /// Starts a mount without journals, creates the image, and writes until blobs are prepared ahead.
    async fn mount_image(&self) -> Result<Kernel, AnyError> {
        let mount = self.mount_holder(None).await?;
        let content = vec![1; IMAGE_BLOCKS as usize * BLOCK_BYTES];
        mount.thread(MAIN_THREAD).write_file(IMAGE, &content).await?;

        write_blocks(&mount, WRITES).await?;
        Ok(mount)
    }

    async fn measure_synced_writes(&self, place: &str, mount: &Kernel) -> Result<Cost, AnyError> {
        let work = write_blocks(mount, WRITES).boxed_local();
        self.meter.measure(&format!("synced writes {place}"), work).await
    }

    /// Sums the storage nodes' counters whose lines start with `prefix`.
    async fn storage_total(&self, prefix: &str) -> Result<u64, AnyError> {
        let mut total = 0;
        for node in &self.cluster.cluster.storage {
            for line in node.metrics().await.lines().filter(|line| line.starts_with(prefix)) {
                total += line.rsplit_once(' ').ok_or("a line has no value")?.1.parse::<u64>()?;
            }
        }

        ensure(total > 0, || format!("the metrics lack {prefix}"))?;
        Ok(total)
    }
}

/// One commit for each write, and a few requests for blobs.
fn synced_budget() -> Budget {
    Budget::writing(WRITES as usize, 1.1, 1.0).plus(FIXED_CALLS)
}

/// Writes and syncs scattered blocks of the image.
async fn write_blocks(mount: &Kernel, count: u64) -> Verdict {
    let thread = mount.thread(MAIN_THREAD);
    let file = thread.open(IMAGE, Access::UPDATE).await?;

    for number in 0..count {
        let block = number * 37 % IMAGE_BLOCKS;
        file.write(block * BLOCK_BYTES as u64, &[2; BLOCK_BYTES]).await?;
        file.sync().await?;
    }
    Ok(file.close().await?)
}

/// Replaces a file's content with one block, and commits it [`COMMIT_DELAY`] after the upload.
struct DelayedCommit<'c> {
    client: &'c Client,
    inode: InodeId,
}

impl FileChange for DelayedCommit<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(Commit::whole(CommitTarget::Inode(self.inode), Expect::Any, BLOCK_BYTES as u64))
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        let request = StageRequest::new(UploadTarget::Inode(self.inode));
        let upload = self.client.stage(Bytes::from_static(&[3; BLOCK_BYTES]), request).await?;
        sleep(COMMIT_DELAY).await;
        Ok(upload)
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}
