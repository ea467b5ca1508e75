//! Requests with which operators find out which files lack replicas, or depend on a storage node.

use super::BlobReference;
use crate::limit::REPLICATION_MAX;
use crate::types::id::{GroupId, NodeId};
use crate::wire::metadata::ScanCursor;
use derive_more::AddAssign;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Counts the live replicas of a page of chunks. Reads only metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountCopies {
    /// If present, checks only the chunks on this storage node, as if the node were gone.
    ///
    /// Replicas on other draining nodes then count as available, but not towards full replication.
    /// Those on nodes that have not checked their disks yet do not count at all.
    pub without: Option<NodeId>,
    /// Where the previous page ended; absent for the first page.
    pub after: Option<ScanCursor>,
}

/// One page of the reply to [`CountCopies`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountedCopies {
    /// The totals over all chunks of this page.
    pub totals: ChunkTotals,
    /// The files with under-replicated or misplaced chunks.
    ///
    /// A file can be listed more than once, for different chunks.
    pub files: Vec<FileAtRisk>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<ScanCursor>,
    /// Items at risk that `totals` excludes, because they raise no alarm or do not block a drain.
    pub others: Vec<FileAtRisk>,
}

/// A file, or another reference to a blob, with under-replicated or misplaced chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    /// The file, version or upload that is at risk.
    pub reference: BlobReference,
    /// The number of replicas that the file needs.
    pub copies: u8,
    /// The chunks that were checked.
    pub totals: ChunkTotals,
    /// A group in which some chunk has no live replica, if there is one.
    pub lost: Option<GroupId>,
    /// True if an administrator has accepted the loss of this item.
    pub is_abandoned: bool,
}

impl fmt::Display for FileAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reference.fmt(f)
    }
}

/// Lists the most degraded files in the leader's repair backlog, without scanning the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDegradedFiles {}

/// The reply to [`ListDegradedFiles`]. It is empty until the leader knows which storage nodes are
/// dead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradedFiles {
    /// The files, ordered by their number of live replicas, lowest first.
    pub files: Vec<DegradedFile>,
    /// True if more files are degraded. [`CountCopies`] finds all of them.
    pub more: bool,
}

/// A file with chunks that lack live replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradedFile {
    /// The file, version or upload that is degraded.
    pub reference: BlobReference,
    /// The number of replicas that the file needs.
    pub copies: u8,
    /// The file's under-replicated chunks.
    pub lacking: LackingChunks,
}

/// A histogram of under-replicated chunks, indexed by their number of live replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackingChunks(pub [u64; REPLICATION_MAX as usize]);

impl LackingChunks {
    /// Returns the total number of under-replicated chunks.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the number of live replicas of the worst chunk, or `None` if no chunk lacks
    /// replicas.
    #[must_use]
    pub fn fewest_live(&self) -> Option<usize> {
        // The array counts chunks by their number of live replicas, so find the first nonzero
        // entry.
        self.0.iter().position(|chunks| *chunks > 0)
    }
}

impl std::ops::AddAssign for LackingChunks {
    fn add_assign(&mut self, other: LackingChunks) {
        for (sum, chunks) in self.0.iter_mut().zip(other.0) {
            *sum += chunks;
        }
    }
}

/// Chunk counts by replication health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct ChunkTotals {
    /// Number of chunks that were checked.
    pub chunks: u64,
    /// Number of chunks with fewer live replicas than they should have, including those without
    /// any.
    pub under_replicated: u64,
    /// Total size of the under-replicated chunks in bytes, without replication.
    pub under_replicated_bytes: u64,
    /// Number of chunks without a live replica.
    pub unavailable: u64,
    /// Number of chunks of named files that have no live replica, except on nodes that are draining
    /// or in maintenance.
    pub without_active_copy: u64,
    /// Number of fully replicated chunks with a replica that should move to another failure domain.
    pub misplaced: u64,
    /// Number of live replicas, each confirmed by its node.
    pub copies: u64,
}
