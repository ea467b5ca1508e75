//! Decides how far a recovery restores a backup.
//!
//! Chunks are deleted once a backup lists them as freed, so an earlier restore point can contain
//! files without content. A recovery therefore never falls back to one by itself.

use super::cursor::{BackupCursor, FrameContent};
use super::sealed::{self, EntryContent};
use super::{FOOTER_BYTES, frames, is_damage, read_level, separator};
use crate::directory_level;
use crate::disk::DiskFile;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::types::{LogEntry, Payload, StoredMembership};
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::types::id::NodeName;
use dfs_core::types::time::WallTime;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// Maximum number of restore points in a [`BackupContent`].
const LISTED_POINTS_MAX: usize = 10_000;

/// A backup file, and how much of it to restore.
#[derive(Clone)]
pub struct BackupSource {
    /// The open file.
    pub file: Arc<dyn DiskFile>,
    /// The log index in the file's name, if a storage node has named it.
    ///
    /// The node has reported no later entry to the leader, so damage after this entry is harmless.
    pub named_last: Option<u64>,
    /// The last log entry to restore. By default, all are restored.
    pub until: Option<u64>,
    /// Receives the progress. It is called often, and from any thread.
    pub progress: Arc<dyn Fn(RestoreProgress) + Send + Sync>,
}

/// The step that the restore of a backup has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreProgress {
    /// This percentage of the file was downloaded from a storage node.
    Downloading(NodeName, u64),
    /// This percentage of the file was checked.
    Checking(u64),
    /// The snapshot is being loaded.
    LoadingSnapshot,
    /// This percentage of the log entries was applied.
    Applying(u64),
    /// The recovered metadata is being written to a new snapshot.
    Finishing,
}

/// The end of a base or of an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The index of its last log entry.
    pub index: u64,
    /// When the leader wrote the last command before it, if the backup says so.
    pub time: Option<WallTime>,
}

/// Why a backup cannot be restored as requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupDefect {
    /// The file is damaged or incomplete.
    #[error("the backup is damaged or incomplete{}", describe_loss(.intact_until, .named_last))]
    Damaged {
        /// The last log entry that can be restored, if any.
        intact_until: Option<u64>,
        /// The last log entry according to the file's name.
        named_last: Option<u64>,
    },
    /// The requested log entry is not in the backup.
    #[error("the backup can restore only the log entries {first} to {last}")]
    OutOfRange {
        /// The earliest log entry that can be restored.
        first: u64,
        /// The last log entry in the backup.
        last: u64,
    },
}

fn describe_loss(intact_until: &Option<u64>, named_last: &Option<u64>) -> String {
    match (*intact_until, *named_last) {
        (None, _) => String::new(),
        (Some(intact), Some(last)) if last == intact + 1 => format!(": log entry {last} is lost"),
        (Some(intact), Some(last)) if last > intact => {
            format!(": the log entries {} to {last} are lost", intact + 1)
        }
        (Some(intact), _) => format!(": any log entries after {intact} are lost"),
    }
}

/// The verified part of a backup that a recovery restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupContent {
    /// The index of the last log entry to restore.
    pub last: u64,
    /// The latest restore points in the file, oldest first.
    pub points: VecDeque<RestorePoint>,
    /// The number of unusable bytes at the end of the file.
    pub ignored_bytes: u64,
    /// The metadata nodes of the cluster.
    pub(in crate::raft) members: StoredMembership,
    /// The position after the snapshot.
    pub(in crate::raft) first_entries: BackupCursor,
    /// The first sealed part, if the backup is encrypted.
    first_sealed: Option<Vec<u8>>,
}

impl BackupContent {
    /// Returns true if the backup has a sealed part.
    pub(in crate::raft) fn is_encrypted(&self) -> bool {
        self.first_sealed.is_some()
    }

    /// Returns true if the backup is plain, or was sealed with `key`.
    ///
    /// The tested part has passed its CRC, so a failure does not mean damage.
    pub(in crate::raft) fn opens_with(&self, key: Option<EncryptionKey>) -> bool {
        self.first_sealed.as_ref().is_none_or(|part| sealed::open(key, part).is_ok())
    }

    fn add_point(&mut self, cursor: &BackupCursor, time: Option<WallTime>) {
        let point = cursor.last_index().map(|index| RestorePoint { index, time });
        if point != self.points.back().copied() {
            self.points.extend(point);
        }
        if self.points.len() > LISTED_POINTS_MAX {
            self.points.pop_front();
        }
    }
}

impl BackupSource {
    /// Restores all of `file`, without reporting progress.
    #[must_use]
    pub fn new(file: Arc<dyn DiskFile>) -> BackupSource {
        BackupSource { file, named_last: None, until: None, progress: Arc::new(|_| ()) }
    }

    /// Checks the format level in the footer, and returns it unless the footer is damaged.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if the level is not among `levels`.
    pub fn check_level(&self, levels: LevelRange) -> io::Result<Option<FormatLevel>> {
        let level = unless_damaged(read_level(&frames(&self.file, self.file.length()?)))?;
        if let Some(level) = level {
            levels.check(level).map_err(directory_level::into_io)?;
        }
        Ok(level)
    }

    /// Reads the whole file, and returns what a recovery would restore. Blocks the thread.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if a build with these `levels` does not support the backup.
    /// Damage is a [`BackupDefect`], and not an error.
    pub fn check(&self, levels: LevelRange) -> io::Result<Result<BackupContent, BackupDefect>> {
        let file = frames(&self.file, self.file.length()?);
        let level = self.check_level(levels)?;

        let (cursor, mut content) = self.read_intact_frames(&file, level)?;
        let intact_until = cursor.last_index();
        let damage = BackupDefect::Damaged { intact_until, named_last: self.named_last };
        let Some(last) = intact_until else { return Ok(Err(damage)) };

        let has_end = is_at_end(&file, &cursor, level)?;
        let is_whole = self.named_last.map_or(has_end, |named_last| last >= named_last);
        if !has_end {
            content.ignored_bytes = file.length - cursor.offset;
        }

        let first = cursor.snapshot.unwrap_or(0);
        Ok(match self.until {
            Some(until) if (first..=last).contains(&until) => {
                Ok(BackupContent { last: until, ..content })
            }
            Some(until) if is_whole || until < first => {
                Err(BackupDefect::OutOfRange { first, last })
            }
            None if is_whole => Ok(BackupContent { last, ..content }),
            _ => Err(damage),
        })
    }

    /// Reads up to the footer or the first damage, and returns that position with the findings.
    fn read_intact_frames(
        &self,
        file: &SnapshotFile,
        level: Option<FormatLevel>,
    ) -> io::Result<(BackupCursor, BackupContent)> {
        let mut cursor = BackupCursor::default();
        let mut content = BackupContent::default();
        let mut time = None;

        while !is_at_end(file, &cursor, level)?
            && let Some(frame) = unless_damaged(cursor.advance(file))?
        {
            (self.progress)(RestoreProgress::Checking(cursor.offset * 100 / file.length));
            match frame {
                FrameContent::Snapshot if cursor.snapshot_bytes == 0 => {}
                FrameContent::Snapshot => {
                    content.members = file.position()?.membership;
                    content.first_entries = cursor;
                }
                FrameContent::SealedPage(part) => {
                    content.first_sealed.get_or_insert(part);
                }
                FrameContent::Separator => content.add_point(&cursor, time),
                FrameContent::Entries(entries) => {
                    for entry in entries {
                        time = entry.command_time.or(time);
                        let is_restored = self.until.is_none_or(|last| entry.index <= last);
                        match entry.content {
                            EntryContent::Plain(LogEntry {
                                log_id,
                                payload: Payload::Membership(members),
                            }) if is_restored => {
                                content.members = StoredMembership::new(Some(log_id), members);
                            }
                            EntryContent::Plain(_) => {}
                            EntryContent::Sealed(part) => {
                                content.first_sealed.get_or_insert(part);
                            }
                        }
                    }
                }
            }
        }

        content.add_point(&cursor, time);
        Ok((cursor, content))
    }

    /// Returns the snapshot, or `None` if the backup contains only log entries.
    pub(in crate::raft) fn snapshot(
        &self,
        content: &BackupContent,
        key: Option<EncryptionKey>,
    ) -> Option<SnapshotFile> {
        let length = content.first_entries.snapshot_bytes;
        (length > 0).then(|| SnapshotFile { key, ..frames(&self.file, length) })
    }

    /// Reads the frame at `cursor`, and returns its log entries and the position after it.
    pub(in crate::raft) fn entries_at(
        &self,
        mut cursor: BackupCursor,
        key: Option<EncryptionKey>,
    ) -> io::Result<(Vec<LogEntry>, BackupCursor)> {
        match cursor.advance(&frames(&self.file, self.file.length()?))? {
            FrameContent::Entries(entries) => {
                let entries = entries.into_iter().map(|entry| entry.open(key));
                Ok((entries.collect::<Result<_, _>>()?, cursor))
            }
            FrameContent::Snapshot | FrameContent::SealedPage(_) | FrameContent::Separator => {
                Ok((Vec::new(), cursor))
            }
        }
    }
}

/// Returns true if only the footer follows `cursor`. `level` is the one in the footer.
///
/// The start of an increment in place of the footer counts too: scp and rsync copy as many bytes
/// as the file had when they began, and the chain may have grown since.
fn is_at_end(
    file: &SnapshotFile,
    cursor: &BackupCursor,
    level: Option<FormatLevel>,
) -> io::Result<bool> {
    if cursor.file_bytes() != file.length {
        return Ok(false);
    }

    let rest = file.read_part(cursor.offset, FOOTER_BYTES as usize);
    let rest = unless_damaged(rest)?.unwrap_or_default();
    let expected_footer = level.map(|level| cursor.footer(level)).transpose()?;
    Ok(rest.starts_with(&separator()?) || Some(rest) == expected_footer)
}

/// Turns damage into `None`, and keeps other errors.
fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_damage(&error) => Ok(None),
        result => result.map(Some),
    }
}
