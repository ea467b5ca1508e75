//! The records of sessions, and of the files that they lock or hold.

use dfs_core::limit::SESSION_SLOTS;
use dfs_core::model::Lock;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{InodeId, SessionId};
use dfs_core::types::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A session that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The user who opened the session.
    pub user: String,
    /// True if the user is an administrator.
    pub is_privileged: bool,
    /// The client's description of the session.
    pub label: String,
    /// When the session was opened, by the client's clock.
    pub opened: FileTime,
    /// Number of files that the session has locked or holds open, including those taken away from
    /// it.
    pub files: u32,
    /// Number of locks that the session holds. Each claimed file counts as at least one.
    pub locks: u64,
    /// For each request slot, the sequence number of the last request to lock or hold a file. It
    /// detects retries and late requests.
    pub slots: [u64; SESSION_SLOTS],
}

/// A session that has expired, and can still be resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredSession {
    /// The session's record at the time of expiry.
    pub record: SessionRecord,
    /// When the session expired.
    pub since: ClusterTime,
    /// The files that the session had locked. Each has an [`ExpiredLocks`] until another session
    /// locks it.
    pub locked: Vec<InodeId>,
    /// The files that the session held open without a lock.
    pub held: Vec<InodeId>,
}

/// The locks that an expired session had on a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredLocks {
    /// The locks; never empty.
    pub locks: Vec<Lock>,
    /// The file's fingerprint when the session expired. Absent if the file was not stored.
    pub file: Option<FileFingerprint>,
}

/// A value that changes whenever a file changes, or a directory above it moves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileFingerprint {
    /// The file's ctime, which increases with each change.
    pub changed: FileTime,
    /// The digest of the file's full path. Absent if the file has no name.
    pub name: Option<Digest>,
}

/// The sessions that have a file open or locked, with their locks. Other files have no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileClaims(pub BTreeMap<SessionId, Vec<Lock>>);

impl FileClaims {
    /// Returns a lock that conflicts with `lock`.
    #[must_use]
    pub fn conflict(&self, lock: &Lock) -> Option<&Lock> {
        self.0.values().flatten().find(|other| other.conflicts_with(lock))
    }
}

/// A mount that may have [read leases](dfs_core::lease::read_lease).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseHolderRecord {
    /// The mount's user. Empty for the placeholder that a recovery leaves.
    pub user: String,
}
