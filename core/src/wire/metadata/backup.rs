//! Backups of the metadata, which the leader sends in pages, and the end of a recovery.

use crate::format::FormatLevel;
use crate::id::History;
use serde::{Deserialize, Serialize};

/// Requests the next part of a backup of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBackup {
    /// The position that the previous page contained; absent for the first page of a new backup.
    pub position: Option<BackupPosition>,
}

/// A position in a backup of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPosition {
    /// The index of the last log entry in the snapshot that the backup begins with; absent if it has no snapshot.
    pub snapshot: Option<u64>,
    /// Number of bytes of the snapshot that were sent.
    pub offset: u64,
    /// The index of the next log entry to send.
    pub next: u64,
    /// The index after the last log entry of the backup.
    pub end: u64,
    /// The format level of the cluster after that entry.
    pub level: FormatLevel,
}

/// One part of a backup. The bytes of all parts together are the backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPage {
    /// The bytes to append to the backup file.
    #[serde(with = "crate::encoding::bytes")]
    pub bytes: Vec<u8>,
    /// The position of the next part; absent if the backup is complete.
    pub next: Option<BackupPosition>,
}

/// Gives up the chunks that belong to other histories of the metadata. Storage nodes then delete them, so that no backup
/// can bring their files back. Repeating the request does no harm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardUnknown {
    /// The current history. The request is refused if there has been another recovery since.
    pub history: History,
}

/// Asks the leader for a Raft snapshot that includes a log entry. The reply is true once it has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeSnapshot {
    /// The index of the log entry.
    pub index: u64,
}
