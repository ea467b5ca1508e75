//! Reads a backup frame by frame, and checks that each frame fits those before it.
//!
//! Storage nodes and recoveries share this reader, so a node counts only what a recovery accepts.

use super::sealed::{self, BackupEntry};
use super::{ENTRIES, FOOTER_BYTES, footer};
use crate::key_value::Pairs;
use crate::raft::codec::{self, CodecError};
use crate::raft::snapshot::{END, Frame, HEADER, PAGE, SEALED_PAGE, SnapshotFile, decode_frame};
use dfs_core::format::FormatLevel;
use dfs_core::types::checksum::{crc32c, crc32c_append};
use dfs_core::wire::metadata::{BackupPage, BackupPosition};
use serde::{Deserialize, Serialize};
use std::io;

/// A chain with fewer bytes of log entries is not worth a new base.
const OUTGROWN_BYTES_MIN: u64 = 64 * 1024;

/// A position between two frames of a backup, with a summary of the frames before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCursor {
    /// The file offset of the next frame.
    pub offset: u64,
    /// The index of the last log entry in the snapshot, if the backup has one.
    pub snapshot: Option<u64>,
    /// The snapshot's length. Zero until its last frame was read.
    pub snapshot_bytes: u64,
    /// The bytes that the seals of the snapshot's pages take so far.
    seal_bytes: u64,
    /// The index of the next log entry.
    pub next_index: u64,
    /// The log entries after this one only advance the cluster time.
    pub last_change: u64,
    /// The number of increments that have begun.
    pub(super) increments: u64,
    pub(super) overlap: Overlap,
    /// The number of key-value pairs so far. `None` outside the snapshot.
    pairs: Option<u64>,
    /// The checksum of the snapshot's header, which contains a digest of all earlier changes.
    header_checksum: u32,
    last_frame_offset: u64,
    last_frame_checksum: u32,
}

/// A backup's last log entries, which the next increment fetches again and compares.
///
/// Terms and indexes cannot identify a log, because an old copy of the metadata reuses them. Each
/// command has its leader's random id, so the overlap begins at the last command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Overlap {
    pub first_index: u64,
    /// The checksum of the encoded entries.
    pub checksum: u32,
    /// False if no command follows the snapshot. The overlap then begins after the snapshot.
    has_command: bool,
}

/// What a frame of a backup contains.
pub(super) enum FrameContent {
    Snapshot,
    SealedPage(Vec<u8>),
    Entries(Vec<BackupEntry>),
    Separator,
}

impl BackupCursor {
    /// Returns the last log entry that the frames so far can restore, if any.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.next_index.checked_sub(1).filter(|_| self.pairs.is_none())
    }

    /// Returns the length of a backup file whose last frame ends here.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.offset + FOOTER_BYTES
    }

    /// Returns how many bytes of the leader's snapshot the frames so far contain.
    #[must_use]
    pub fn snapshot_offset(&self) -> u64 {
        let end = if self.pairs.is_some() { self.offset } else { self.snapshot_bytes };
        end - self.seal_bytes
    }

    /// Returns the footer of a backup whose last frame ends here.
    pub(super) fn footer(&self, level: FormatLevel) -> io::Result<Vec<u8>> {
        footer(level, self.snapshot_bytes.saturating_sub(self.seal_bytes))
    }

    /// Returns true if the log entries take more space than the snapshot.
    #[must_use]
    pub fn has_outgrown_snapshot(&self) -> bool {
        self.offset - self.snapshot_bytes > self.snapshot_bytes.max(OUTGROWN_BYTES_MIN)
    }

    /// Returns the position of the snapshot's header, if only that identifies the backup's log.
    ///
    /// Pass that page to [`BackupCursor::matches_header`] before adding anything to the backup.
    #[must_use]
    pub fn header_to_compare(&self) -> Option<BackupPosition> {
        let snapshot = self.snapshot.filter(|_| !self.overlap.has_command)?;
        Some(BackupPosition {
            snapshot: Some(snapshot),
            offset: 0,
            next: snapshot + 1,
            end: snapshot + 1,
            level: Default::default(),
        })
    }

    /// Returns true if `page` begins with the header of this backup's snapshot.
    #[must_use]
    pub fn matches_header(&self, page: &BackupPage) -> bool {
        decode_frame(HEADER, &page.bytes)
            .is_some_and(|payload| crc32c(payload) == self.header_checksum)
    }

    /// Reads and checks the next frame. After an error, the cursor is unchanged.
    pub(super) fn advance(&mut self, file: &SnapshotFile) -> io::Result<FrameContent> {
        let Frame { kind, payload, end } = file.frame_at(self.offset)?;
        let mut next = BackupCursor {
            offset: end,
            last_frame_offset: self.offset,
            last_frame_checksum: crc32c(&payload),
            ..*self
        };

        let mut content = FrameContent::Snapshot;
        match (kind, self.pairs) {
            (HEADER, None) if self.offset == 0 => {
                next.snapshot = file.position()?.last.map(|last| last.index);
                next.next_index = next.snapshot.map_or(0, |index| index + 1);
                next.last_change = next.snapshot.unwrap_or(0);
                next.overlap.first_index = next.next_index;
                next.header_checksum = next.last_frame_checksum;
                next.pairs = Some(0);
            }
            (PAGE, Some(count)) => {
                next.pairs = Some(count + codec::decode::<Pairs>(&payload)?.len() as u64);
            }
            (SEALED_PAGE, Some(count)) => {
                next.pairs = Some(count + sealed::pair_count(&payload)?);
                next.seal_bytes += sealed::PAGE_OVERHEAD_BYTES;
                content = FrameContent::SealedPage(payload);
            }
            (END, Some(count)) if codec::decode::<u64>(&payload)? == count => {
                next.pairs = None;
                next.snapshot_bytes = end;
            }
            (ENTRIES, None) => content = next.add_entries(codec::decode(&payload)?)?,
            _ => return Err(CodecError::Damaged.into()),
        }

        *self = next;
        Ok(content)
    }

    /// Checks the frames that begin before `end`, as they are on the disk and not in its cache.
    pub(super) fn advance_to(&mut self, file: &SnapshotFile, end: u64) -> io::Result<()> {
        if self.offset < end {
            file.file.drop_cached(self.offset, end - self.offset);
        }
        while self.offset < end {
            self.advance(file)?;
        }
        Ok(())
    }

    /// Checks that `file` still has the frame that this cursor read last.
    pub(super) fn check_last_frame(&self, file: &SnapshotFile) -> io::Result<()> {
        let Frame { payload, end, .. } = file.frame_at(self.last_frame_offset)?;
        let is_same = end == self.offset && crc32c(&payload) == self.last_frame_checksum;
        is_same.ok_or(CodecError::Damaged.into())
    }

    /// Decodes a frame's log entries, which must follow the earlier ones without a gap.
    fn add_entries(&mut self, encoded_entries: Vec<Vec<u8>>) -> Result<FrameContent, CodecError> {
        if encoded_entries.is_empty() {
            self.increments += 1;
            return Ok(FrameContent::Separator);
        }

        let mut entries = Vec::new();
        for bytes in encoded_entries {
            let entry = BackupEntry::decode(&bytes)?;
            if entry.index != self.next_index {
                return Err(CodecError::Damaged);
            }

            if entry.is_change {
                self.last_change = self.next_index;
            }
            if entry.command_time.is_some() {
                self.overlap =
                    Overlap { first_index: self.next_index, checksum: 0, has_command: true };
            }
            self.overlap.checksum =
                crc32c_append(self.overlap.checksum, sealed::stable_bytes(&bytes));
            self.next_index += 1;
            entries.push(entry);
        }
        Ok(FrameContent::Entries(entries))
    }
}
