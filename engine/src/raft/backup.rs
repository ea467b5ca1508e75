//! Backups of the metadata: a snapshot, and the log entries since. See docs/internals/recovery.md.
//!
//! | part of the file | content |
//! |---|---|
//! | snapshot | a snapshot file without its secret; empty if there was none |
//! | entries | frames like those in a snapshot file, each with some encoded log entries, without secrets |
//! | level | a frame with the format level of the cluster (16-bit little-endian) |
//! | last 16 bytes | length of the snapshot (64-bit little-endian), and the magic `DFS-BKP\n` |
//!
//! A storage node fetches a whole backup once, as the *base* of a *chain*. Each *increment* then
//! replaces the file's footer with a separator, newer entries and a new footer. The separator is a
//! frame without entries, so a chain is an ordinary backup. A chain ends when the format level
//! rises.
//!
//! In an encrypted cluster, the pages and commands are sealed. The footer and the leader's
//! positions count a snapshot's bytes without those seals.

mod cursor;
mod increment;
mod newest;
pub(super) mod sealed;
mod serve;
mod source;
mod store;
#[cfg(test)]
mod tests;

pub use cursor::BackupCursor;
pub use increment::{Increment, LogMismatch};
pub use newest::{NoNewestBackup, choose_newest};
pub(super) use serve::{BackupReaders, read_page};
pub use source::{BackupContent, BackupDefect, BackupSource, RestorePoint, RestoreProgress};
#[cfg(test)]
pub(super) use store::StoreRecord;
pub use store::{BackupStore, Chain, DIRECTORY, PartialBase, held_backups, last_entry_in_name};

use super::codec::{self, CodecError};
use super::snapshot::{Frame, SnapshotFile, encode_frame};
use crate::disk::{DiskFile, is_unreadable};
use dfs_core::format::{FormatLevel, LevelRange};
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

/// Encodes a backup file's footer: the format level, the snapshot's length and the magic.
pub(super) fn footer(level: FormatLevel, snapshot_bytes: u64) -> io::Result<Vec<u8>> {
    Ok([&encode_frame(LEVEL, &level.0.to_le_bytes())?[..], &snapshot_bytes.to_le_bytes(), &MAGIC]
        .concat())
}

/// Reads the format level in a backup's footer.
fn read_level(file: &SnapshotFile) -> io::Result<FormatLevel> {
    let offset = file.length.checked_sub(FOOTER_BYTES).ok_or(CodecError::Damaged)?;
    let Frame { kind: LEVEL, payload, .. } = file.frame_at(offset)? else {
        return Err(CodecError::Damaged.into());
    };

    let level = payload.try_into().map_err(|_| CodecError::Damaged)?;
    Ok(FormatLevel(u16::from_le_bytes(level)))
}

/// Builds a frame from encoded log entries.
fn entries_frame(entries: Vec<Vec<u8>>) -> io::Result<Vec<u8>> {
    encode_frame(ENTRIES, &codec::encode(&entries))
}

/// Returns the frame with which each increment begins.
fn separator() -> io::Result<Vec<u8>> {
    entries_frame(Vec::new())
}

/// Returns a reader for the frames in the first `length` bytes of a backup.
fn frames(file: &Arc<dyn DiskFile>, length: u64) -> SnapshotFile {
    SnapshotFile { file: file.clone(), length, header: 0, key: None }
}

/// Returns true if an error means that a file's bytes are wrong or unreadable.
fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || is_unreadable(error)
}

/// Reads and checks a whole backup file.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file is incomplete, damaged, or not a backup.
/// [`io::ErrorKind::Unsupported`] if a build with these `levels` does not support its level.
pub fn verify(file: Arc<dyn DiskFile>, levels: LevelRange) -> io::Result<BackupContent> {
    let content = BackupSource::new(file).check(levels)?;
    content.map_err(|defect| io::Error::new(io::ErrorKind::InvalidData, defect))
}
