//! The head of a simulated HDD, which serves one read at a time.
//!
//! A read costs a seek unless it continues the previous one. There is no page cache, and the disk
//! does not reorder its queue. Writes take no time, but move the head.

use super::SimDisk;
use super::file_content::FileContent;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

const SEEK_TIME: Duration = Duration::from_millis(8);
/// The time to read one byte, in nanoseconds: 200 MB/s.
const BYTE_NS: u64 = 5;

/// The position and the queue of an HDD's head.
pub(super) struct Head {
    file: Weak<Mutex<FileContent>>,
    offset: u64,
    /// When all reads so far will have ended.
    idle_at: Instant,
    /// True if the running job has read something.
    has_new_reads: bool,
}

impl Head {
    /// Queues a read behind all earlier ones.
    pub fn read(&mut self, file: &Arc<Mutex<FileContent>>, offset: u64, length: u64) {
        let file = Arc::downgrade(file);
        let is_sequential = self.file.ptr_eq(&file) && self.offset == offset;
        let seek_time = if is_sequential { Duration::ZERO } else { SEEK_TIME };

        let start = self.idle_at.max(Instant::now());
        let idle_at = start + seek_time + Duration::from_nanos(length * BYTE_NS);
        *self = Head { file, offset: offset + length, idle_at, has_new_reads: true };
    }

    /// Makes the next read seek.
    pub fn move_away(&mut self) {
        self.file = Weak::new();
    }
}

impl SimDisk {
    /// Turns the disk into an HDD. A node detects that at its next start.
    pub fn make_hdd(&self) {
        let head =
            Head { file: Weak::new(), offset: 0, idle_at: Instant::now(), has_new_reads: false };
        self.state().head = Some(head);
    }

    /// Returns when an HDD finishes the reads since the last call, if there were any.
    pub fn take_reads_end(&self) -> Option<Instant> {
        let mut state = self.state();
        let head = state.head.as_mut()?;
        std::mem::take(&mut head.has_new_reads).then_some(head.idle_at)
    }
}
