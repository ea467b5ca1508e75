//! Requests that read metadata backups from the leader, and that finish a recovery.

use crate::format::FormatLevel;
use crate::types::backup::BackupId;
use crate::types::id::{History, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Requests the next part of a backup of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBackup {
    /// [`BackupPage::next`] of the previous page; absent for the first page of a new backup.
    pub position: Option<BackupPosition>,
}

/// A position in a backup of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPosition {
    /// The index of the last log entry in the snapshot that the backup begins with; absent if it
    /// has no snapshot.
    pub snapshot: Option<u64>,
    /// Number of bytes of the snapshot that were sent.
    pub offset: u64,
    /// The index of the next log entry to send.
    pub next: u64,
    /// The index after the last log entry of the backup.
    pub end: u64,
    /// The cluster's format level at the end of the backup.
    pub level: FormatLevel,
}

impl BackupPosition {
    /// Returns the position that asks for all applied log entries from the index `next` on.
    ///
    /// `next` must not be zero. The position ends before it begins, unlike that of a whole backup.
    #[must_use]
    pub fn increment(next: u64) -> BackupPosition {
        BackupPosition { snapshot: None, offset: 0, next, end: 0, level: FormatLevel::OLDEST }
    }

    /// Returns true for a position from [`BackupPosition::increment`].
    #[must_use]
    pub fn is_increment(self) -> bool {
        self.next > 0 && self == BackupPosition::increment(self.next)
    }
}

/// One part of a backup. The bytes of all parts together are the backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPage {
    /// The bytes to append to the backup file.
    #[serde(with = "crate::format::encoding::bytes")]
    pub bytes: Vec<u8>,
    /// The position of the next part; absent if the backup is complete.
    pub next: Option<BackupPosition>,
}

/// Backups, each with the storage nodes that hold it.
pub type HeldBackups = BTreeMap<BackupId, Vec<NodeId>>;

/// Discards the chunks of files that were lost in recoveries, and the backups of earlier histories.
///
/// Storage nodes then delete them, after which no backup can bring their files back. The request is
/// idempotent. The reply lists the current risks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardUnknown {
    /// Identifies the latest recovery. The request is refused if there has been another since.
    pub history: History,
    /// The risks that the operator accepts. The request is refused if there are others.
    ///
    /// If absent, nothing is discarded.
    pub accepted: Option<DiscardRisks>,
}

/// The reasons why [`DiscardUnknown`] may destroy files that a recovery could still bring back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardRisks {
    /// The backups of earlier histories that have changes which the metadata lacks.
    pub backups: HeldBackups,
    /// The storage nodes that may hold such a backup, but do not report. A discard skips them.
    pub offline: BTreeSet<NodeId>,
}

impl DiscardRisks {
    /// Returns true if these risks include all of the `other` ones.
    #[must_use]
    pub fn include(&self, other: &DiscardRisks) -> bool {
        self.offline.is_superset(&other.offline)
            && other.backups.keys().all(|backup| self.backups.contains_key(backup))
    }
}

/// Asks the leader to take a Raft snapshot that includes a given log entry.
///
/// The reply is true once such a snapshot exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeSnapshot {
    /// The index of the log entry.
    pub index: u64,
}
