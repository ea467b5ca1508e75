//! Backups of the metadata: the last snapshot file, and the log entries since.
//!
//! The leader sends a backup in pages, and whoever requests them writes their bytes to a file. The leader remembers
//! nothing about a backup: each page contains the position of the next one.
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
use super::snapshot::{SnapshotFile, encode_frame};
use super::types::{LogEntry, Payload, StoredMembership};
use crate::directory_level;
use crate::disk::DiskFile;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{BackupPage, BackupPosition};
use std::io;
use std::sync::Arc;

const MAGIC: [u8; 8] = *b"DFS-BKP\n";
/// The size of the frame with the level, and of what follows it. Every release finds the level there.
const FOOTER_BYTES: u64 = 11 + 16;
const LEVEL: u8 = b'F';
const ENTRIES: u8 = b'L';
/// Approximate maximum size of a page in bytes. A frame of the snapshot has about half this size.
const PAGE_BYTES: usize = SNAPSHOT_CHUNK_BYTES / 2;

/// Returns the next part of a backup, or the first part of a new one.
pub(super) async fn read_page(local: &LocalMember, position: Option<BackupPosition>) -> Result<BackupPage, Refusal> {
    let snapshot = local.network.machine.current_snapshot();
    let (last, length) = snapshot.as_ref().map(|(last, file)| (*last, file.length - file.header)).unzip();
    let length = length.unwrap_or(0);
    let next = last.map_or(0, |last| last + 1);
    let (applied, level) = local.network.machine.applied_level();
    let end = next.max(applied + 1);
    let position = position.unwrap_or(BackupPosition { snapshot: last, offset: 0, next, end, level });
    if position.snapshot != last || position.offset > length || position.next > position.end {
        return Err(Refusal::BackupGone);
    }
    match snapshot {
        Some((_, file)) if position.offset < length => snapshot_page(local, file, position).await,
        _ => entries_page(local, position, length).await,
    }
}

async fn snapshot_page(
    local: &LocalMember,
    file: SnapshotFile,
    position: BackupPosition,
) -> Result<BackupPage, Refusal> {
    let reading =
        local.network.scope.blocking(move || file.read_frames(file.header + position.offset, PAGE_BYTES / 4)).await;
    let bytes = reading.map_err(|_| Refusal::Stopping)?.map_err(|error| {
        local.network.machine.suspect_snapshot(&error);
        Refusal::BackupGone
    })?;
    let offset = position.offset + bytes.len() as u64;
    Ok(BackupPage { bytes, next: Some(BackupPosition { offset, ..position }) })
}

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
    let read = log.read(position.next, position.end, PAGE_BYTES).await;
    let entries: Vec<LogEntry> = read.map_err(|error| {
        local.network.machine.supersede_log(&error);
        Refusal::BackupGone
    })?;
    // Entries are missing if the log was purged meanwhile.
    let is_complete = (position.next..).zip(&entries).all(|(index, entry)| entry.log_id.index == index);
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
    let encoded: Vec<Vec<u8>> = entries.into_iter().map(encode).collect();
    let bytes = encode_frame(ENTRIES, &codec::encode(&encoded)).map_err(|_| Refusal::TooLarge)?;
    Ok(BackupPage { bytes, next: Some(BackupPosition { next, ..position }) })
}

/// Returns the last bytes of a backup file.
pub(super) fn footer(level: FormatLevel, snapshot_bytes: u64) -> io::Result<Vec<u8>> {
    Ok([&encode_frame(LEVEL, &level.0.to_le_bytes())?[..], &snapshot_bytes.to_le_bytes(), &MAGIC].concat())
}

/// A complete backup file.
pub(super) struct Backup {
    /// The whole file.
    file: SnapshotFile,
    snapshot_bytes: u64,
    level: FormatLevel,
}

impl Backup {
    /// Opens a backup file, and checks that it has an end.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the file is incomplete or not a backup.
    pub(super) fn open(file: Arc<dyn DiskFile>) -> io::Result<Backup> {
        let file = SnapshotFile::of(file)?;
        let end = file.length.checked_sub(FOOTER_BYTES).ok_or(CodecError::Damaged)?;
        let last = file.read_part(end, FOOTER_BYTES as usize)?;
        let (snapshot_bytes, magic) =
            last.last_chunk::<16>().and_then(|last| last.split_first_chunk()).ok_or(CodecError::Damaged)?;
        let snapshot_bytes = u64::from_le_bytes(*snapshot_bytes);
        if magic != MAGIC || snapshot_bytes > end {
            return Err(CodecError::Damaged.into());
        }
        let (kind, level, _) = file.frame_at(end)?;
        let level = level.try_into().ok().filter(|_| kind == LEVEL).ok_or(CodecError::Damaged)?;
        Ok(Backup { file, snapshot_bytes, level: FormatLevel(u16::from_le_bytes(level)) })
    }

    /// Returns the snapshot, or `None` if the backup contains only log entries.
    pub(super) fn snapshot(&self) -> Option<SnapshotFile> {
        let length = self.snapshot_bytes;
        (length > 0).then(|| SnapshotFile { file: self.file.file.clone(), length, header: 0 })
    }

    /// Returns the position of the first log entries in the file, for [`Backup::entries_at`].
    pub(super) fn first_entries(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Reads the log entries at a position in the file. Returns them and the position of the next ones, or `None` at the
    /// end.
    pub(super) fn entries_at(&self, offset: u64) -> io::Result<Option<(Vec<LogEntry>, u64)>> {
        if offset == self.file.length - FOOTER_BYTES {
            return Ok(None);
        }
        let (kind, payload, next) = self.file.frame_at(offset)?;
        if kind != ENTRIES {
            return Err(CodecError::Damaged.into());
        }
        let encoded: Vec<Vec<u8>> = codec::decode(&payload)?;
        Ok(Some((encoded.iter().map(|bytes| decode_entry(bytes)).collect::<Result<_, _>>()?, next)))
    }
}

/// What a complete backup contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupContent {
    /// The index of the last log entry.
    pub last: u64,
    /// The metadata nodes of the cluster.
    pub(super) members: StoredMembership,
}

impl BackupContent {
    /// Returns the highest number of a metadata node.
    #[must_use]
    pub fn last_member(&self) -> u64 {
        self.members.nodes().map(|(id, _)| id.node.0).max().unwrap_or(0)
    }
}

/// Reads and checks a whole backup file.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file is incomplete, damaged, or not a backup. [`io::ErrorKind::Unsupported`]
/// if it is too new for a build with these `levels`.
pub fn verify(file: Arc<dyn DiskFile>, levels: LevelRange) -> io::Result<BackupContent> {
    let backup = Backup::open(file)?;
    levels.check_readable(backup.level).map_err(directory_level::into_io)?;
    let snapshot = backup.snapshot().map(|snapshot| snapshot.verify()).transpose()?;
    let (last, mut members) = snapshot.map(|meta| (meta.last_log_id, meta.last_membership)).unwrap_or_default();
    let mut next = last.map_or(0, |last| last.index + 1);
    let mut offset = backup.first_entries();
    while let Some((entries, after)) = backup.entries_at(offset)? {
        for entry in entries {
            if entry.log_id.index != next {
                return Err(CodecError::Damaged.into());
            }
            if let Payload::Membership(changed) = entry.payload {
                members = StoredMembership::new(Some(entry.log_id), changed);
            }
            next += 1;
        }
        offset = after;
    }
    let last = next.checked_sub(1).ok_or(CodecError::Damaged)?;
    Ok(BackupContent { last, members })
}
