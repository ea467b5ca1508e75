//! Requests with which a recovery finds the storage nodes and their backups. See
//! docs/internals/recovery.md.

use crate::types::backup::BackupId;
use crate::types::id::History;
use crate::wire::NodeAddress;
use crate::wire::membership::CertifiedSignature;
use serde::{Deserialize, Serialize};

/// The nodes of the cluster. Each storage node keeps a copy, for the day when no leader is left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The state of the metadata that the roster describes.
    pub as_of: BackupId,
    /// The metadata nodes.
    pub members: Vec<NodeAddress>,
    /// The storage nodes that are not removed, each with the name of its host.
    pub storage: Vec<(NodeAddress, String)>,
}

impl Roster {
    /// Returns the bytes that a leader signs. Their prefix differs from that of other messages.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        crate::format::encoding::encode_after(b"dfs roster\0", self)
    }
}

/// A roster with a leader's signature, so that a stolen storage node cannot invent or hide hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRoster {
    /// The roster.
    pub roster: Roster,
    /// The signature of [`Roster::message`].
    pub signature: CertifiedSignature,
}

/// Requests the current roster from the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRoster {}

/// Asks a storage node what it knows about the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListBackups {}

/// The reply to [`ListBackups`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupList {
    /// The latest history that the node knows of.
    pub history: History,
    /// The node's roster, if it has an intact one.
    pub roster: Option<SignedRoster>,
    /// The node's newest backup of each history.
    pub backups: Vec<ListedBackup>,
}

/// A backup, as its holder describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBackup {
    /// The backup's history and last log entry.
    pub id: BackupId,
    /// The log entries after this one only advance the cluster time.
    pub last_change: u64,
    /// The size of the file in bytes.
    pub bytes: u64,
}

/// Requests a part of a storage node's backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownloadBackup {
    /// The backup.
    pub id: BackupId,
    /// The file offset of the first byte.
    pub offset: u64,
}

/// A part of a backup file. Only the last one is shorter than [`BackupBytes::PART_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupBytes(#[serde(with = "crate::format::encoding::bytes")] pub Vec<u8>);

impl BackupBytes {
    /// The size of each part of a download in bytes.
    pub const PART_BYTES: usize = crate::limit::MESSAGE_BYTES_MAX / 2;
}
