//! Many files that one mount reads or writes in order, within its memory for buffers.

use super::meter::Cost;
use super::{BudgetTest, HOME, MAIN_THREAD, default_settings, ensure};
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::content::Content;
use crate::workload::mount::{Access, Kernel};
use dfs_mount::MountSettings;
use futures_util::future::{FutureExt, try_join_all};
use std::time::Duration;
use tokio::time::sleep;

const MIB: u64 = 1024 * 1024;
const FILE_MIB: u64 = 16;
/// An idle read-ahead has returned its memory after this time.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// The start of a line in the metrics that counts reads of chunks.
const READS_PREFIX: &str = "dfs_requests_total{service=\"chunks\",method=\"read";

impl BudgetTest<'_> {
    /// Writes and then reads `count` files in turns of 1 MiB. All of them must stream.
    ///
    /// The mount has no temporary directory, so a write that needs one fails.
    pub async fn stream_files(&self, count: u64) -> Verdict {
        let mount = self.mount_with_buffers(256 * MIB).await?;
        let thread = mount.thread(MAIN_THREAD);
        let writing = async {
            let mut files = Vec::new();
            for number in 0..count {
                files.push(thread.open(&format!("/{number}"), Access::REWRITE).await?);
            }

            // One thread writes all files, so no stream may wait for the memory of another.
            for offset in (0..FILE_MIB).map(|index| index * MIB) {
                for (file, number) in files.iter().zip(0..) {
                    file.write(offset, &content(number, offset, MIB)).await?;
                }
            }
            for file in files {
                file.close().await?;
            }
            Ok(())
        };
        self.meter.measure("streams write", writing.boxed_local()).await?;

        // An overwrite is buffered first. Its write-back of several chunks borrows memory too.
        let file = thread.open("/0", Access::UPDATE).await?;
        file.write(0, &content(0, 0, 9 * MIB)).await?;
        file.close().await?;

        self.read_streams("streams read", &mount, count).await?;
        Ok(mount.files().stop().await?)
    }

    /// Starts `count` readers that pause at once, on a mount with little memory.
    ///
    /// What they read ahead must fit in that memory, and must not slow down a later reader.
    pub async fn pause_readers(&self, count: u64) -> Verdict {
        const BUFFER_BYTES: u64 = 64 * MIB;
        const READ_BYTES: u64 = MIB / 4;

        self.user.client().put(&format!("{HOME}/0"), &content(0, 0, FILE_MIB * MIB)[..]).await?;
        let mount = self.mount_with_buffers(BUFFER_BYTES).await?;
        let baseline = self.read_streams("a reader alone", &mount, 1).await?;

        let thread = mount.thread(MAIN_THREAD);
        let files = try_join_all((0..count).map(|_| thread.open("/0", Access::READ))).await?;
        let reading = async {
            for offset in [0, READ_BYTES] {
                let range = offset..offset + READ_BYTES;
                try_join_all(files.iter().map(|file| file.read_uncached(range.clone()))).await?;
            }
            sleep(IDLE_TIME).await;
            Ok(())
        };
        let cost = self.meter.measure("readers pause", reading.boxed_local()).await?;
        let ahead_bytes = cost.bytes.saturating_sub(count * 2 * READ_BYTES);
        self.meter.expect_at_most(&cost, ahead_bytes, BUFFER_BYTES, "bytes of read-ahead");

        let cost = self.read_streams("a reader among idle ones", &mount, 1).await?;
        self.meter.expect_at_most(&cost, cost.time_ms, baseline.time_ms * 3 / 2, "ms");
        for file in files {
            file.close().await?;
        }
        Ok(mount.files().stop().await?)
    }

    /// Reads the first `count` files in turns of 1 MiB. That may take 0.6 requests for each MiB.
    async fn read_streams(&self, name: &str, mount: &Kernel, count: u64) -> Result<Cost, AnyError> {
        let thread = mount.thread(MAIN_THREAD);
        let reading = async {
            let mut files = Vec::new();
            for number in 0..count {
                files.push(thread.open(&format!("/{number}"), Access::READ).await?);
            }

            for offset in (0..FILE_MIB).map(|index| index * MIB) {
                for (file, number) in files.iter().zip(0..) {
                    let bytes = file.read_uncached(offset..offset + MIB).await?;
                    let is_right = bytes == content(number, offset, MIB);
                    ensure(is_right, || format!("file {number} is wrong at {offset}"))?;
                }
            }
            for file in files {
                file.close().await?;
            }
            Ok(())
        };

        let reads_before = self.chunk_reads().await?;
        let cost = self.meter.measure(name, reading.boxed_local()).await?;
        let reads = self.chunk_reads().await? - reads_before;
        ensure(reads > 0, || "the metrics lack reads of chunks".to_owned())?;

        let unit = format!("reads of chunks ({reads})");
        self.meter.expect_at_most(&cost, reads, count * FILE_MIB * 3 / 5, &unit);
        self.meter.expect_at_most(&cost, cost.bytes, count * FILE_MIB * MIB * 5 / 4, "bytes");
        Ok(cost)
    }

    async fn mount_with_buffers(&self, bytes: u64) -> Result<Kernel, AnyError> {
        self.mount(MountSettings { buffer_bytes: bytes as usize, ..default_settings()? }).await
    }

    /// Returns the number of read requests that all storage nodes have served.
    async fn chunk_reads(&self) -> Result<u64, AnyError> {
        let mut reads = 0;
        for node in &self.cluster.cluster.storage {
            for line in node.metrics().await.lines().filter(|line| line.starts_with(READS_PREFIX)) {
                reads += line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?;
            }
        }
        Ok(reads)
    }
}

/// Returns `length` bytes of the file with this number.
fn content(number: u64, offset: u64, length: u64) -> Vec<u8> {
    let mut bytes = vec![0; length as usize];
    Content::new(number, FILE_MIB * MIB).fill(offset, &mut bytes);
    bytes
}
