//! Counters and totals of the whole cluster, in one record.

use crate::erasure::CodingTotals;
use crate::format::Added;
use crate::id::{BlobNumber, CommitNumber, InodeId, NodeName, SessionId};
use crate::position::LogPosition;
use crate::quorum::Topology;
use crate::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Counters and totals of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Cluster time: the highest time of all applied log entries.
    pub time: ClusterTime,
    /// How far the history of the metadata has come.
    pub history: HistoryProgress,
    /// The number that the next blob gets.
    pub next_blob: BlobNumber,
    /// The id that the next new file or directory gets, unless a client has reserved one.
    pub next_inode: InodeId,
    /// The number that the next commit gets.
    pub next_commit: CommitNumber,
    /// The id that the next session gets.
    pub next_session: SessionId,
    /// Number of sessions.
    pub sessions: u64,
    /// Number of files with a name. One with several names counts once.
    pub files: u64,
    /// Total size of these files, and of older versions and parts in buckets, in bytes and without replication.
    pub file_bytes: u64,
    /// Number of chunks in all groups that were reported as durable.
    pub chunks: u64,
    /// Number of open uploads.
    pub open_uploads: u64,
    /// Number of buckets with versioning. While there is none, nothing has to look for a bucket above a file.
    pub versioned_buckets: u64,
    /// Number of storage nodes, without removed ones.
    pub storage_nodes: u64,
    /// The failure domains of these nodes.
    pub topology: Topology,
    /// Number of entries in the revocation list.
    pub revocations: u64,
    /// Total size of the kept request results in bytes, with their keys.
    pub request_bytes: u64,
    /// When the oldest request with a kept result was executed, in cluster time. Absent if none is kept.
    pub oldest_request: Option<ClusterTime>,
    /// Results of requests that were executed before this cluster time may no longer be kept. A retry of
    /// such a request is refused.
    pub forgotten_before: ClusterTime,
    /// Number of copies that repair has made.
    pub copies_made: u64,
    /// Number of receipts (results of repair orders) that were ignored because they were obsolete.
    pub receipts_passed_over: u64,
    /// The number that the next item of the trash gets.
    pub next_trash: u64,
    /// For each [`Retention`](super::Retention), the trash has nothing from before this cluster time.
    pub first_in_trash: [ClusterTime; 4],
    /// Freed blobs before this number should be deleted soon, because a user has purged some of them, or because they have
    /// much displaced data. The leader asks for the backup that this needs.
    pub urgent_before: u64,
    /// Total size of the displaced blobs and aborted uploads that were freed since `urgent_before` was set, in bytes, without replication.
    pub displaced_bytes: u64,
    /// The groups of freed blobs before this number are deleted, so that storage nodes can delete the chunks.
    pub next_deletable: u64,
    /// Total size of the files and versions in the trash, in bytes.
    pub removed_bytes: u64,
    /// Total size of the freed blobs whose chunks may still exist, in bytes, without replication.
    pub freed_bytes: u64,
    /// How often recorded copies were lost, because a node registered with another data directory or a copy was missing
    /// or damaged, or may have become too few for the write quorum. A commit checks the copies of its chunks only if this number has changed.
    pub losses: u64,
    /// Blob numbers that metadata leaders have reserved for small files, oldest first.
    pub reserved: Vec<ReservedIds>,
    /// Number of directories with snapshots. While there is none, no write has to look for one.
    pub snapshot_roots: Added<2, u64>,
    /// Total size of the blobs that nothing but snapshots keeps, in bytes, without replication.
    pub snapshot_bytes: Added<2, u64>,
    /// Number of directories with a role in a mirror.
    pub mirrors: Added<2, u64>,
    /// The bytes of the groups with parity.
    pub coding: Added<2, CodingTotals>,
}

/// Blob numbers that a metadata leader has reserved for small files. Storage nodes may have chunks of files with these ids
/// that metadata does not know yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservedIds {
    /// The reserved ids.
    pub ids: Range<BlobNumber>,
    /// Until when files with these ids can be stored, in cluster time.
    pub until: ClusterTime,
}

impl Counters {
    /// Returns the ranges of reserved ids with which files can still be stored.
    pub fn reserved_now(&self) -> impl Iterator<Item = &ReservedIds> {
        self.reserved.iter().filter(|reserved| self.time <= reserved.until)
    }

    /// Returns true if a small file with this reserved id can still be stored.
    #[must_use]
    pub fn is_reserved(&self, blob: BlobNumber) -> bool {
        self.reserved_now().any(|reserved| reserved.ids.contains(&blob))
    }
}

impl Default for Counters {
    fn default() -> Self {
        Counters {
            time: ClusterTime::default(),
            history: HistoryProgress::default(),
            next_blob: BlobNumber(1),
            next_inode: InodeId(InodeId::ROOT.0 + 1),
            next_commit: CommitNumber(1),
            next_session: SessionId(1),
            sessions: 0,
            files: 0,
            file_bytes: 0,
            chunks: 0,
            open_uploads: 0,
            versioned_buckets: 0,
            storage_nodes: 0,
            topology: Topology::of(&[]),
            revocations: 0,
            request_bytes: 0,
            oldest_request: None,
            forgotten_before: ClusterTime::default(),
            copies_made: 0,
            receipts_passed_over: 0,
            next_trash: 0,
            first_in_trash: [ClusterTime::default(); 4],
            urgent_before: 0,
            displaced_bytes: 0,
            next_deletable: 0,
            removed_bytes: 0,
            freed_bytes: 0,
            losses: 0,
            reserved: Vec::new(),
            snapshot_roots: Added::default(),
            snapshot_bytes: Added::default(),
            mirrors: Added::default(),
            coding: Added::default(),
        }
    }
}

/// How far the history of the metadata has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryProgress {
    /// The position after the last log entry.
    pub position: LogPosition,
    /// The node that has proved that this metadata lacks committed entries, if any.
    pub outdated_by: Option<NodeName>,
    /// An operator has given up the chunks of other histories that have lower blob numbers.
    pub discarded_before: BlobNumber,
}
