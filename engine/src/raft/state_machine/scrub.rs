//! Reads the snapshot file and the applied log slowly, to find damage.
//!
//! A start reads only a part of these files, and a quiet cluster may not replace them for months.
//! A new snapshot repairs both, because the state has all their content.

use super::{SNAPSHOT, StateMachine};
use crate::disk::Disk;
use crate::raft::snapshot::{PagePosition, STEP_BYTES};
use dfs_core::format::encoding;
use dfs_core::model::{ScanKind, ScanStatus};
use dfs_core::types::checksum::crc32c;
use dfs_core::types::time::WallTime;
use dfs_metadata::repair::scan::{PacedScan, ScanPace, ScanRecord};
use serde::{Deserialize, Serialize};
use std::io::{self, IoSlice};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The file with a CRC32C and the scrub's record. If it is lost, the pass starts over.
const RECORD: &str = "raft/scrub";
/// Time from the start of a node to its first page.
const START_DELAY: Duration = Duration::from_secs(60);
/// The time for one item of [`STEP_BYTES`], which makes 8 MiB/s.
const ITEM_TIME: Duration = Duration::from_millis(125);
/// The pause between two passes is this many times the duration of a pass.
const PASS_PAUSE_FACTOR: u64 = 20;
const PASS_PAUSE_MIN: Duration = Duration::from_secs(60 * 60);
/// A shorter pass is not stored.
const STORED_ITEMS_MIN: u64 = 64;

/// Where a pass continues.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum ScrubCursor {
    /// In the snapshot whose last entry is `index`, and which has `length` bytes.
    Snapshot { index: u64, length: u64, page: PagePosition },
    /// At the log entry `first`. The pass ends before the entry `end`.
    Log { first: u64, end: u64 },
}

/// The outcome of one step of a pass.
pub(super) struct ScrubbedPage {
    bytes: u64,
    /// `None` at the end of the pass.
    pub next: Option<ScrubCursor>,
}

impl StateMachine {
    /// Returns the scrub's progress in MiB, once it has started.
    pub(in crate::raft) fn scrub_status(&self) -> Option<ScanStatus> {
        *self.0.scrub_status.lock()
    }

    /// Scrubs from the stored position on, pass after pass. `wall_time` is the current time.
    pub(in crate::raft) async fn scrub_regularly(&self, wall_time: WallTime) -> ! {
        let start = Instant::now();
        sleep(START_DELAY).await;

        let disk = self.0.disk.clone();
        let record = self.0.scope.blocking(move || read_record(&*disk)).await.ok().flatten();
        let pace = self.scrub_pace(0);
        let mut scan =
            PacedScan::resume(ScanKind::RaftScrub, pace, record, Duration::ZERO, wall_time);

        loop {
            *self.0.scrub_status.lock() = Some(scan.status(Some(self.scrub_items())));
            sleep_until(start + scan.due_at().expect("the pace plans further passes")).await;

            let page = self.scrub_page(scan.cursor()).await;
            let items = page.bytes / STEP_BYTES;
            scan.set_pace(self.scrub_pace(items));
            scan.handle_page(items, page.next.as_ref(), start.elapsed());

            if let Some(record) = scan.take_record_to_store(start.elapsed()) {
                let disk = self.0.disk.clone();
                let outcome = self.0.scope.blocking(move || write_record(&*disk, &record)).await;
                if !matches!(outcome, Ok(Ok(()))) {
                    scan.handle_store_failure();
                }
            }
        }
    }

    /// Returns the number of items in a whole pass.
    fn scrub_items(&self) -> u64 {
        (self.snapshot_bytes() + self.log().map_or(0, |log| log.bytes_from(0))) / STEP_BYTES
    }

    /// Returns the pauses after a page of `items` items.
    fn scrub_pace(&self, items: u64) -> ScanPace {
        let time_for = |items: u64| ITEM_TIME * u32::try_from(items).unwrap_or(u32::MAX);
        ScanPace {
            page_pause: time_for(items.max(1)),
            pass_pause: Some(PASS_PAUSE_MIN.max(time_for(self.scrub_items() * PASS_PAUSE_FACTOR))),
            stored_items_min: STORED_ITEMS_MIN,
        }
    }

    /// Checks the page at `cursor`, or a pass's first one. Requests a snapshot if it is damaged.
    pub(super) async fn scrub_page(&self, cursor: Option<ScrubCursor>) -> ScrubbedPage {
        if let Some(ScrubCursor::Log { first, end }) = cursor {
            return self.scrub_log(first, end).await;
        }

        let next = self.scrub_snapshot(cursor).await.unwrap_or_else(|| ScrubCursor::Log {
            first: 0,
            end: self.applied().map_or(0, |applied| applied + 1),
        });
        ScrubbedPage { bytes: STEP_BYTES, next: Some(next) }
    }

    /// Checks about [`STEP_BYTES`] of the snapshot, and requests a new one if they are damaged.
    ///
    /// Returns `None` if nothing of the snapshot is left to check.
    pub(super) async fn scrub_snapshot(&self, cursor: Option<ScrubCursor>) -> Option<ScrubCursor> {
        let (current_index, snapshot) = self.current_snapshot()?;
        let page = match cursor {
            None => None,
            Some(ScrubCursor::Snapshot { index, length, page })
                if index == current_index && length == snapshot.length =>
            {
                Some(page)
            }
            // The file was replaced meanwhile, and the new one was read back.
            Some(_) => return None,
        };

        let disk = self.0.disk.clone();
        let job = self.0.scope.blocking(move || -> io::Result<_> {
            // Check that the path still exists. The open handle can read a deleted file, but the
            // next start cannot.
            disk.open(SNAPSHOT)?;

            let mut reader = snapshot.reader()?;
            reader.position = page.unwrap_or(reader.position);
            let is_done = reader.verify_step()?;
            let next = ScrubCursor::Snapshot {
                index: current_index,
                length: snapshot.length,
                page: reader.position,
            };
            Ok((!is_done).then_some(next))
        });

        job.await.ok()?.inspect_err(|error| self.replace_damaged_snapshot(error)).ok()?
    }

    /// Checks some log entries from index `first` on. The pass ends before the entry `end`.
    async fn scrub_log(&self, first: u64, end: u64) -> ScrubbedPage {
        let end_of_pass = ScrubbedPage { bytes: 0, next: None };
        let Some(log) = self.log().filter(|_| first < end) else { return end_of_pass };

        match log.verify_from(first).await {
            Ok(Some(next)) => ScrubbedPage {
                bytes: log.bytes_from(first).saturating_sub(log.bytes_from(next)),
                next: Some(ScrubCursor::Log { first: next, end }),
            },
            Ok(None) => end_of_pass,
            Err(error) => {
                self.request_snapshot_after_log_error(&error);
                end_of_pass
            }
        }
    }
}

/// Returns the stored record, unless it is missing or damaged.
fn read_record(disk: &dyn Disk) -> Option<ScanRecord> {
    let mut bytes = [0; 512];
    let length = disk.open(RECORD).ok()?.read_at(0, &mut bytes).ok()?;

    let (checksum, content) = bytes[..length].split_first_chunk()?;
    encoding::decode(content).ok().filter(|_| crc32c(content) == u32::from_le_bytes(*checksum))
}

fn write_record(disk: &dyn Disk, record: &ScanRecord) -> io::Result<()> {
    let content = encoding::encode(record);
    let checksum = crc32c(&content).to_le_bytes();

    let file = disk.open_or_create(RECORD)?;
    file.write_at(0, &[IoSlice::new(&checksum), IoSlice::new(&content)])?;
    file.set_length((checksum.len() + content.len()) as u64)
}
