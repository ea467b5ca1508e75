//! Collects the log entries that a backup lacks, and checks that they belong to its log.

use super::{BackupCursor, ENTRIES, entries_frame, sealed};
use crate::raft::codec;
use crate::raft::snapshot::decode_frame;
use dfs_core::types::checksum::crc32c_append;
use dfs_core::wire::metadata::{BackupPage, BackupPosition};

/// The leader's log does not contain the entries with which a backup ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata leader's log differs from the stored backup")]
pub struct LogMismatch;

/// Log entries that continue a backup. They are held in memory.
#[derive(Clone, Debug)]
pub struct Increment {
    /// The end of the backup.
    tip: BackupCursor,
    next_page: Option<BackupPosition>,
    /// The index of the next entry that the leader sends.
    next_index: u64,
    /// The checksum of the received entries that the backup already has.
    overlap_checksum: u32,
    /// The frames with the new entries.
    pub(super) frames: Vec<u8>,
}

impl Increment {
    /// Starts an increment from `tip` up to the leader's newest entry.
    #[must_use]
    pub fn to_newest(tip: BackupCursor) -> Increment {
        Increment::starting_at(tip, BackupPosition::increment(tip.overlap.first_index))
    }

    /// Starts an increment from `tip` up to the end of the whole backup that `plan` belongs to.
    #[must_use]
    pub fn within(tip: BackupCursor, plan: BackupPosition) -> Increment {
        let next = tip.overlap.first_index;
        Increment::starting_at(tip, BackupPosition { offset: tip.snapshot_offset(), next, ..plan })
    }

    fn starting_at(tip: BackupCursor, position: BackupPosition) -> Increment {
        Increment {
            tip,
            next_page: Some(position),
            next_index: position.next,
            overlap_checksum: 0,
            frames: Vec::new(),
        }
    }

    /// Returns the page to request next, or `None` if the increment is complete.
    #[must_use]
    pub fn next_page(&self) -> Option<BackupPosition> {
        self.next_page
    }

    /// Returns the size of the new entries in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.frames.len() as u64
    }

    /// Adds the leader's reply to [`Increment::next_page`].
    ///
    /// # Errors
    /// [`LogMismatch`] if the backup cannot be continued from this leader's log.
    pub fn add_page(&mut self, page: &BackupPage) -> Result<(), LogMismatch> {
        // A page without a successor contains only a footer.
        let mut entries: Vec<Vec<u8>> = Vec::new();
        if page.next.is_some() {
            let payload = decode_frame(ENTRIES, &page.bytes).ok_or(LogMismatch)?;
            entries = codec::decode(payload).map_err(|_| LogMismatch)?;
        }
        self.next_page = page.next.filter(|position| position.next < position.end);

        let overlap_count = self.tip.next_index.saturating_sub(self.next_index) as usize;
        self.next_index += entries.len() as u64;
        for bytes in entries.drain(..overlap_count.min(entries.len())) {
            self.overlap_checksum =
                crc32c_append(self.overlap_checksum, sealed::stable_bytes(&bytes));
        }

        if self.next_index < self.tip.next_index {
            return self.next_page.is_some().ok_or(LogMismatch);
        }
        if self.overlap_checksum != self.tip.overlap.checksum {
            return Err(LogMismatch);
        }

        if !entries.is_empty() {
            self.frames.extend(entries_frame(entries).map_err(|_| LogMismatch)?);
        }
        Ok(())
    }
}
