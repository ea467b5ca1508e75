//! Direct reads and synced writes all over one edited file, as by a virtual machine or a database.

use super::meter::Budget;
use super::{BudgetTest, MAIN_THREAD, default_settings, ensure};
use crate::check::verdict::Verdict;
use crate::workload::mount::{Access, Kernel};
use futures_util::future::{FutureExt, TryFutureExt, select_all, try_join_all};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

const PATH: &str = "/image";
/// A file of which no block is cached.
const UNREAD_PATH: &str = "/unread";
const QUIET_TIME: Duration = Duration::from_secs(15);
/// The file has this many records with holes between them, so each is an extent.
const RECORDS: u64 = 20_000;
/// The distance between two records, in bytes. It keeps the file from being merged.
const RECORD_DISTANCE: u64 = 64 * 1024;
const THREADS: u64 = 8;
/// The reads or writes of each thread in one workload.
const TURNS: u64 = 50;
/// The number of requests in a guest's queue.
const QUEUE: u64 = 16;
const WRITE_REQUESTS: [&str; 4] = ["change_batch", "commit", "prepare_blob", "show_space"];

impl BudgetTest<'_> {
    /// Reads a file with many extents at random, first alone and then between synced writes.
    pub async fn use_edited_file(&self) -> Verdict {
        let values: Vec<_> = (0..RECORDS).map(Cell::new).collect();
        let writer = self.mount(default_settings()?).await?;
        let thread = writer.thread(MAIN_THREAD);
        let file = thread.open(PATH, Access::CREATE).await?;
        for record in 0..RECORDS {
            file.write(record * RECORD_DISTANCE, &record.to_le_bytes()).await?;
        }
        file.close().await?;

        let mount = self.mount(default_settings()?).await?;
        let reads = use_records(&mount, &values, |_| false).boxed_local();
        let cost = self.meter.measure("scattered reads", reads).await?;
        self.meter.expect_at_most(&cost, cost.count("list_extents"), 55, "listings");
        self.meter.expect_within(&cost, Budget { calls: 90, entries: None });

        // Only the writes need the leader, apart from a few periodic calls.
        let work = use_records(&mount, &values, |turn| turn % 10 < 3).boxed_local();
        let cost = self.meter.measure("reads between synced writes", work).await?;
        self.meter.expect_at_most(&cost, cost.count("list_extents"), 0, "listings");
        let write_calls: u64 = WRITE_REQUESTS.iter().map(|name| cost.count(name)).sum();
        self.meter.expect_within(&cost, Budget { calls: write_calls + 5, entries: None });

        self.use_queue(&mount, &values).await?;

        // A commit of the first mount ends the second one's map.
        let file = thread.open(PATH, Access::UPDATE).await?;
        for record in (0..RECORDS).step_by(7) {
            file.write(record * RECORD_DISTANCE, &u64::MAX.to_le_bytes()).await?;
            values[record as usize].set(u64::MAX);
        }
        file.close().await?;
        use_records(&mount, &values, |turn| turn % 10 == 0).await?;

        self.read_queue(&writer, &mount).await?;
        self.unmount(&[writer, mount]).await;
        Ok(())
    }

    /// Checks that direct reads need no request for attributes, and that a queue runs at once.
    async fn read_queue(&self, writer: &Kernel, reader: &Kernel) -> Verdict {
        let content = vec![7; (2 * QUEUE * RECORD_DISTANCE) as usize];
        writer.thread(MAIN_THREAD).write_file(UNREAD_PATH, &content).await?;
        // A directory that has just changed gets no lease.
        sleep(QUIET_TIME).await;

        let thread = reader.thread(MAIN_THREAD);
        let file = thread.open(UNREAD_PATH, Access(libc::O_RDONLY | libc::O_DIRECT)).await?;
        let read = async |record: u64| {
            let offset = record * RECORD_DISTANCE;
            let bytes = file.read_directly(offset..offset + 8).await?;
            ensure(bytes[..] == [7; 8], || format!("record {record} is {bytes:?}"))
        };
        read(QUEUE + 9).await?;
        read(QUEUE + 3).await?;
        ensure(file.has_valid_attributes(), || "each read needs a GETATTR".to_owned())?;

        // Cancel the queue when its first read ends. By then, all requests must be under way.
        let first = select_all((0..QUEUE).rev().map(|record| read(record).boxed_local()));
        let cost = self.meter.measure("first read", first.map(|end| end.0).boxed_local()).await?;
        ensure(cost.chunk_reads >= QUEUE, || format!("only {} reads began", cost.chunk_reads))?;
        Ok(file.close().await?)
    }

    /// Sends a queue of direct requests through one handle, as a guest does.
    async fn use_queue(&self, mount: &Kernel, values: &[Cell<u64>]) -> Verdict {
        let thread = mount.thread(MAIN_THREAD);
        let access = Access(libc::O_RDWR | libc::O_DIRECT | libc::O_DSYNC);
        let open_file = thread.open(PATH, access).await?;
        let file = &open_file;
        let queue = |first: u64| (first..first + QUEUE).map(|index| index * 997 % RECORDS);
        let read = async |record: u64| {
            let offset = record * RECORD_DISTANCE;
            let bytes = file.read_directly(offset..offset + 8).await?;
            let is_right = bytes[..] == values[record as usize].get().to_le_bytes();
            ensure(is_right, || format!("record {record} is {bytes:?}"))
        };

        try_join_all(queue(QUEUE).map(read)).await?;

        // A journal needs no commit. Without one, all writes after the first share a commit.
        let writes = queue(0).map(|record| async move {
            values[record as usize].set(0);
            Verdict::Ok(file.write(record * RECORD_DISTANCE, &[0; 8]).await?)
        });
        let at_once = try_join_all(writes).map_ok(drop);
        let cost = self.meter.measure("queued synced writes", at_once.boxed_local()).await?;
        let commits = cost.count("commit") + cost.count("change_batch");
        self.meter.expect_at_most(&cost, commits, 2, "commits");
        Ok(open_file.close().await?)
    }
}

/// Lets each thread read and check its own records, and change those of the turns that `writes`.
async fn use_records(mount: &Kernel, values: &[Cell<u64>], writes: fn(u64) -> bool) -> Verdict {
    let threads = (0..THREADS).map(|index| async move {
        let thread = mount.thread(MAIN_THREAD + index as u32);
        let file = thread.open(PATH, Access(libc::O_RDWR | libc::O_DIRECT)).await?;

        for turn in 0..TURNS {
            let record = (turn * 1237 + index * 311) * THREADS % RECORDS + index;
            let offset = record * RECORD_DISTANCE;
            let value = &values[record as usize];

            if writes(turn + index) {
                value.set(value.get().wrapping_add(RECORDS));
                file.write(offset, &value.get().to_le_bytes()).await?;
                file.sync().await?;
            }

            let bytes = file.read_directly(offset..offset + 8).await?;
            let is_right = bytes[..] == value.get().to_le_bytes();
            ensure(is_right, || format!("record {record} is {bytes:?}, not {value:?}"))?;
        }
        Verdict::Ok(file.close().await?)
    });
    try_join_all(threads).await.map(drop)
}
