//! The system calls with which SQLite inserts one row in each transaction.
//!
//! Source: strace(1) of SQLite 3 with `synchronous=full`, run as root. Adjacent writes are joined.

use super::ensure;
use crate::check::verdict::Verdict;
use crate::workload::mount::{Access, Thread};
use dfs_core::wire::metadata::{Lock, LockMode};
use dfs_mount::{AttributeRequest, Errno};
use std::ops::Range;

pub const JOURNAL_DATABASE: &str = "/journal.db";
pub const WAL_DATABASE: &str = "/wal.db";

const PAGE_BYTES: u64 = 4096;
const JOURNAL_HEADER_BYTES: u64 = 512;
const FRAME_HEADER_BYTES: u64 = 24;
const WAL_INDEX_BYTES: u64 = 32 * 1024;

const READ: Option<LockMode> = Some(LockMode::Shared);
const WRITE: Option<LockMode> = Some(LockMode::Exclusive);
const UNLOCK: Option<LockMode> = None;

// The locks in a database, with SQLite's names.
const PENDING: Range<u64> = 0x4000_0000..0x4000_0001;
const RESERVED: Range<u64> = 0x4000_0001..0x4000_0002;
const SHARED: Range<u64> = 0x4000_0002..0x4000_0200;

// The locks in a WAL index.
const WAL_WRITER: Range<u64> = 120..121;
const WAL_READER: Range<u64> = 124..125;
const WAL_IN_USE: Range<u64> = 128..129;

/// Returns the page that a transaction writes. The first has the number 1.
pub fn page(transaction: usize) -> Vec<u8> {
    vec![transaction as u8; PAGE_BYTES as usize]
}

/// Commits `count` transactions with a rollback journal. Each changes two pages.
pub async fn insert_with_journal(thread: &Thread, count: usize) -> Verdict {
    let journal_path = format!("{JOURNAL_DATABASE}-journal");
    let wal_path = format!("{JOURNAL_DATABASE}-wal");
    let owner = AttributeRequest { user: Some(0), group: Some(0), ..Default::default() };
    let database = thread.open(JOURNAL_DATABASE, Access::CREATE).await?;

    for transaction in 1..=count {
        // Begin to read: look for the files of a crashed writer, and read the change counter.
        database.lock(READ, PENDING).await?;
        database.lock(READ, SHARED).await?;
        database.lock(UNLOCK, PENDING).await?;
        for path in [&journal_path, &wal_path] {
            let result = thread.stat(path).await;
            ensure(result == Err(Errno::NOENT), || format!("stat of {path} returned {result:?}"))?;
        }
        database.read(24..40).await?;

        // Save the old pages.
        database.lock(WRITE, RESERVED).await?;
        thread.stat(JOURNAL_DATABASE).await?;
        let journal = thread.open(&journal_path, Access::CREATE).await?;
        journal.stat().await?;
        journal.set_attributes(owner).await?;
        journal.write(0, &[1; (JOURNAL_HEADER_BYTES + PAGE_BYTES) as usize]).await?;
        database.lock(WRITE, PENDING).await?;
        database.lock(WRITE, SHARED).await?;
        journal.write(JOURNAL_HEADER_BYTES + PAGE_BYTES, &page(transaction)).await?;
        journal.stat().await?;

        // Make them durable, and then mark the journal as valid.
        journal.sync().await?;
        thread.sync_directory("/").await?;
        journal.write(0, &[2; 12]).await?;
        journal.sync().await?;

        // Write the new pages. Removing the journal commits them.
        database.write(0, &page(transaction).repeat(2)).await?;
        database.sync().await?;
        journal.close().await?;
        thread.unlink(&journal_path).await?;

        database.lock(READ, SHARED).await?;
        database.lock(UNLOCK, PENDING.start..RESERVED.end).await?;
        database.lock(UNLOCK, Lock::WHOLE_FILE).await?;
    }
    Ok(database.close().await?)
}

/// Commits `count` transactions with a write-ahead log. Each appends one page.
pub async fn insert_with_wal(thread: &Thread, count: usize) -> Verdict {
    let log_path = format!("{WAL_DATABASE}-wal");
    let index_path = format!("{WAL_DATABASE}-shm");

    let database = thread.open(WAL_DATABASE, Access::CREATE).await?;
    database.lock(READ, SHARED).await?;
    let log = thread.open(&log_path, Access::CREATE).await?;
    let index = thread.open(&index_path, Access::CREATE).await?;
    index.lock(READ, WAL_IN_USE).await?;
    index.write(WAL_INDEX_BYTES - 1, &[0]).await?;

    for transaction in 1..=count {
        index.lock(WRITE, WAL_READER).await?;
        index.lock(UNLOCK, WAL_READER).await?;
        index.lock(READ, WAL_READER).await?;
        index.lock(WRITE, WAL_WRITER).await?;

        let offset = (transaction as u64 - 1) * (FRAME_HEADER_BYTES + PAGE_BYTES);
        log.write(offset, &[1; FRAME_HEADER_BYTES as usize]).await?;
        log.write(offset + FRAME_HEADER_BYTES, &page(transaction)).await?;
        log.sync().await?;

        index.lock(UNLOCK, WAL_WRITER).await?;
        index.lock(UNLOCK, WAL_READER).await?;
    }

    // Each transaction changed the mapped index, which the kernel writes back only now.
    index.write_mapped(0, &page(count)).await?;

    // The last connection makes a checkpoint, and removes the log.
    database.lock(WRITE, SHARED).await?;
    database.write(0, &page(count)).await?;
    database.sync().await?;
    thread.unlink(&index_path).await?;
    index.close().await?;
    log.close().await?;
    thread.unlink(&log_path).await?;
    Ok(database.close().await?)
}
