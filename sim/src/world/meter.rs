//! Counts the rows that each task reads, the bytes that it writes to files, and the disk flushes
//! that it causes, on all machines.

use dfs_core::types::task::TaskName;
use dfs_transport::world::Scope;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The work of one task.
#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub rows_read: u64,
    pub bytes_written: u64,
    /// How often a disk had to flush its write cache.
    pub flushes: u64,
    /// How often a file was synced. Directories and key-value stores do not count.
    pub file_syncs: u64,
}

/// What a sync must make durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncKind {
    /// Only blocks that were overwritten in place. That takes one flush.
    Overwrite,
    /// Also new blocks, a length or a name. The file system's journal takes a second flush.
    Journal,
}

/// The work of each task. `None` stands for requests, and for the start of a node.
pub type WorkByTask = BTreeMap<Option<TaskName>, Work>;

thread_local! {
    /// The running measurement, if any. A simulation has only one thread.
    static MEASUREMENT: RefCell<Option<WorkByTask>> = const { RefCell::new(None) };
}

/// Returns the work that all machines do while `period` runs.
pub async fn measure(period: impl Future<Output = ()>) -> WorkByTask {
    MEASUREMENT.set(Some(WorkByTask::new()));
    period.await;
    MEASUREMENT.take().expect("measurements do not overlap")
}

/// Returns true while [`measure`] runs.
pub fn is_measuring() -> bool {
    MEASUREMENT.with_borrow(Option::is_some)
}

/// Counts rows that the current task has read from a key-value store, including tombstones.
pub fn count_rows_read(rows: usize) {
    count(|work| work.rows_read += rows as u64);
}

/// Counts bytes that the current task has written to a file.
pub fn count_bytes_written(bytes: u64) {
    count(|work| work.bytes_written += bytes);
}

/// Counts the disk flushes of a sync that the current task has made.
pub fn count_sync(kind: SyncKind) {
    count(|work| work.flushes += if kind == SyncKind::Journal { 2 } else { 1 });
}

/// Counts a sync of a file by the current task.
pub fn count_file_sync() {
    count(|work| work.file_syncs += 1);
}

fn count(add: impl FnOnce(&mut Work)) {
    MEASUREMENT.with_borrow_mut(|measurement| {
        if let Some(tasks) = measurement {
            add(tasks.entry(Scope::current_task()).or_default());
        }
    });
}
