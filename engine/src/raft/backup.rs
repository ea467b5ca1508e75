//! Backups of the metadata: the last snapshot file, and the log entries since.
//!
//! The leader sends a backup in pages, and the requester writes them to a file. The leader
//! remembers nothing about a backup: each page contains the position of the next one.
//!
//! | part of the file | content |
//! |---|---|
//! | snapshot | a snapshot file without its secret; empty if there was none |
//! | entries | frames like those in a snapshot file, each with some encoded log entries, without secrets |
//! | level | a frame with the format level of the cluster (16-bit little-endian) |
//! | last 16 bytes | length of the snapshot (64-bit little-endian), and the magic `DFS-BKP\n` |

use super::codec::{self, CodecError};
use super::local_member::LocalMember;
use super::log_store::{decode_entry, encode_entry};
use super::network::SNAPSHOT_CHUNK_BYTES;
use super::snapshot::{Frame, SnapshotFile, encode_frame};
use super::types::{LogEntry, Payload, StoredMembership};
use crate::directory_level;
use crate::disk::DiskFile;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{BackupPage, BackupPosition};
use std::io;
use std::sync::Arc;

const MAGIC: [u8; 8] = *b"DFS-BKP\n";
/// Size of the footer: the frame with the format level, the snapshot's length and the magic.
///
/// The size is fixed, so that every release can find the level.
const FOOTER_BYTES: u64 = 11 + 16;
/// The kind of the frame that contains the format level.
const LEVEL: u8 = b'F';
/// The kind of a frame that contains log entries.
const ENTRIES: u8 = b'L';
/// Approximate maximum size of a page in bytes. A frame of the snapshot has about half this size.
const PAGE_BYTES: usize = SNAPSHOT_CHUNK_BYTES / 2;

/// Returns the backup page at `position`, or starts a new backup if `position` is `None`.
pub(super) async fn read_page(
    local: &LocalMember,
    position: Option<BackupPosition>,
) -> Result<BackupPage, Refusal> {
    let snapshot = local.network.machine.current_snapshot();
    let snapshot_index = snapshot.as_ref().map(|(index, _)| *index);
    let snapshot_bytes = snapshot.as_ref().map_or(0, |(_, file)| file.length - file.header);

    // A new backup covers the current snapshot and the applied entries after it, which have the
    // indexes `next..end`.
    let next = snapshot_index.map_or(0, |index| index + 1);
    let (applied_index, level) = local.network.machine.applied_level();
    let end = next.max(applied_index + 1);
    let position = position.unwrap_or(BackupPosition {
        snapshot: snapshot_index,
        offset: 0,
        next,
        end,
        level,
    });

    // A backup cannot continue once a newer snapshot has replaced the one that it started with.
    let is_out_of_range = position.offset > snapshot_bytes || position.next > position.end;
    if position.snapshot != snapshot_index || is_out_of_range {
        return Err(Refusal::BackupGone);
    }

    match snapshot {
        Some((_, file)) if position.offset < snapshot_bytes => {
            snapshot_page(local, file, position).await
        }
        _ => entries_page(local, position, snapshot_bytes).await,
    }
}

/// Returns a backup page with the next frames of the snapshot file.
///
/// A read error ends the backup, and is reported to the state machine as possible snapshot damage.
async fn snapshot_page(
    local: &LocalMember,
    file: SnapshotFile,
    position: BackupPosition,
) -> Result<BackupPage, Refusal> {
    // `position.offset` counts from the end of the file's header, which backups omit because it
    // contains a secret.
    let result = local
        .network
        .scope
        .blocking(move || file.read_frames(file.header + position.offset, PAGE_BYTES / 4))
        .await;
    let bytes = result.map_err(|_| Refusal::Stopping)?.map_err(|error| {
        local.network.machine.request_snapshot_check(&error);
        Refusal::BackupGone
    })?;

    let offset = position.offset + bytes.len() as u64;
    Ok(BackupPage { bytes, next: Some(BackupPosition { offset, ..position }) })
}

/// Returns a page with the next log entries, or the footer if all entries were sent.
async fn entries_page(
    local: &LocalMember,
    position: BackupPosition,
    snapshot_bytes: u64,
) -> Result<BackupPage, Refusal> {
    if position.next >= position.end {
        let bytes = footer(position.level, snapshot_bytes).map_err(|_| Refusal::Internal)?;
        return Ok(BackupPage { bytes, next: None });
    }

    let log = local.own().log.reader().ok_or(Refusal::Stopping)?;
    let result = log.read(position.next, position.end, PAGE_BYTES).await;
    let entries: Vec<LogEntry> = result.map_err(|error| {
        // If the log is damaged, ask for a snapshot that makes the damaged entries unnecessary.
        local.network.machine.request_snapshot_after_log_error(&error);
        Refusal::BackupGone
    })?;

    // The entries must be consecutive from `position.next`. Some are missing if the log was purged
    // meanwhile.
    let is_complete =
        (position.next..).zip(&entries).all(|(index, entry)| entry.log_id.index == index);
    if entries.is_empty() || !is_complete {
        return Err(Refusal::BackupGone);
    }

    let next = position.next + entries.len() as u64;
    let encode = |mut entry: LogEntry| {
        if let Payload::Normal(entry) = &mut entry.payload {
            entry.command.hide_secrets();
        }
        encode_entry(&entry)
    };
    let encoded_entries: Vec<Vec<u8>> = entries.into_iter().map(encode).collect();
    let bytes =
        encode_frame(ENTRIES, &codec::encode(&encoded_entries)).map_err(|_| Refusal::TooLarge)?;

    Ok(BackupPage { bytes, next: Some(BackupPosition { next, ..position }) })
}

/// Encodes a backup file's footer: the format level, the snapshot's length and the magic.
pub(super) fn footer(level: FormatLevel, snapshot_bytes: u64) -> io::Result<Vec<u8>> {
    Ok([&encode_frame(LEVEL, &level.0.to_le_bytes())?[..], &snapshot_bytes.to_le_bytes(), &MAGIC]
        .concat())
}

/// A complete backup file.
pub(super) struct Backup {
    /// The whole file.
    file: SnapshotFile,
    snapshot_bytes: u64,
    level: FormatLevel,
}

impl Backup {
    /// Opens a backup file, and checks its footer.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the file is incomplete or not a backup.
    pub(super) fn open(file: Arc<dyn DiskFile>) -> io::Result<Backup> {
        let file = SnapshotFile::of(file)?;
        let footer_offset = file.length.checked_sub(FOOTER_BYTES).ok_or(CodecError::Damaged)?;
        let footer = file.read_part(footer_offset, FOOTER_BYTES as usize)?;

        // The last 16 bytes are the snapshot's length and the magic, 8 bytes each.
        let (snapshot_bytes, magic) = footer
            .last_chunk::<16>()
            .and_then(|tail| tail.split_first_chunk())
            .ok_or(CodecError::Damaged)?;
        let snapshot_bytes = u64::from_le_bytes(*snapshot_bytes);
        if magic != MAGIC || snapshot_bytes > footer_offset {
            return Err(CodecError::Damaged.into());
        }

        // The footer starts with a frame that holds the format level.
        let Frame { kind, payload: level, .. } = file.frame_at(footer_offset)?;
        if kind != LEVEL {
            return Err(CodecError::Damaged.into());
        }
        let level = level.try_into().map_err(|_| CodecError::Damaged)?;
        Ok(Backup { file, snapshot_bytes, level: FormatLevel(u16::from_le_bytes(level)) })
    }

    /// Returns the snapshot, or `None` if the backup contains only log entries.
    pub(super) fn snapshot(&self) -> Option<SnapshotFile> {
        if self.snapshot_bytes == 0 {
            return None;
        }
        // The snapshot is the first part of the backup file, and is stored without a header.
        Some(SnapshotFile { file: self.file.file.clone(), length: self.snapshot_bytes, header: 0 })
    }

    /// Returns the file offset of the first log entries, which directly follow the snapshot.
    pub(super) fn first_entries(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Reads the frame of log entries at `offset`.
    ///
    /// Returns the entries and the offset of the next frame, or `None` at the footer.
    pub(super) fn entries_at(&self, offset: u64) -> io::Result<Option<(Vec<LogEntry>, u64)>> {
        if offset == self.file.length - FOOTER_BYTES {
            return Ok(None);
        }

        let Frame { kind, payload, end: next } = self.file.frame_at(offset)?;
        if kind != ENTRIES {
            return Err(CodecError::Damaged.into());
        }

        let encoded_entries: Vec<Vec<u8>> = codec::decode(&payload)?;
        let entries =
            encoded_entries.iter().map(|bytes| decode_entry(bytes)).collect::<Result<_, _>>()?;
        Ok(Some((entries, next)))
    }
}

/// A summary of a verified backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupContent {
    /// The index of the last log entry.
    pub last: u64,
    /// The metadata nodes of the cluster.
    pub(super) members: StoredMembership,
}

impl BackupContent {
    /// Returns the highest node id among the backup's metadata nodes, or 0 if there are none.
    #[must_use]
    pub fn last_member(&self) -> u64 {
        self.members.nodes().map(|(id, _)| id.node.0).max().unwrap_or(0)
    }
}

/// Reads and checks a whole backup file.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file is incomplete, damaged, or not a backup.
/// [`io::ErrorKind::Unsupported`] if it is too new for a build with these `levels`.
pub fn verify(file: Arc<dyn DiskFile>, levels: LevelRange) -> io::Result<BackupContent> {
    let backup = Backup::open(file)?;
    levels.check_readable(backup.level).map_err(directory_level::into_io)?;

    let snapshot = backup.snapshot().map(|snapshot| snapshot.verify()).transpose()?;
    let last_in_snapshot = snapshot.as_ref().and_then(|meta| meta.last_log_id);
    let mut members = snapshot.map(|meta| meta.last_membership).unwrap_or_default();

    // The entries must follow the snapshot without a gap.
    let mut next_index = last_in_snapshot.map_or(0, |last| last.index + 1);
    let mut offset = backup.first_entries();
    while let Some((entries, next_offset)) = backup.entries_at(offset)? {
        for entry in entries {
            if entry.log_id.index != next_index {
                return Err(CodecError::Damaged.into());
            }
            if let Payload::Membership(membership) = entry.payload {
                members = StoredMembership::new(Some(entry.log_id), membership);
            }
            next_index += 1;
        }
        offset = next_offset;
    }

    // A backup with neither a snapshot nor an entry is invalid.
    let last = next_index.checked_sub(1).ok_or(CodecError::Damaged)?;
    Ok(BackupContent { last, members })
}
