//! Requests with which operators find out which files lack replicas, or depend on a storage node.

use super::{BlobReference, ReferenceKind};
use crate::format::Added;
use crate::id::NodeId;
use crate::limit::REPLICATION_MAX;
use crate::name::FileName;
use crate::repair::{GroupId, ScanCursor};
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
    pub others: Added<2, Vec<FileAtRisk>>,
}

/// A file, or another reference to a blob, with under-replicated or misplaced chunks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    /// The path to display, with a suffix for an older version, a part or a deleted open file.
    pub name: FileName,
    /// Whether the file is current, still being uploaded, or deleted.
    pub kind: FileKind,
    /// The number of replicas that the file needs.
    pub copies: u8,
    /// The chunks that were checked.
    pub totals: ChunkTotals,
    /// Exactly which file, version or upload is at risk. Every supported leader sends it.
    pub found: Added<2, Option<ReferenceAtRisk>>,
}

/// The details of a [`FileAtRisk`] that were added in format level 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceAtRisk {
    /// The file, version or upload that is at risk.
    pub reference: BlobReference,
    /// A group in which some chunk has no live replica, if there is one.
    pub lost: Option<GroupId>,
    /// True if an administrator has written this item off as lost.
    pub is_given_up: bool,
}

impl FileAtRisk {
    /// Returns the file, version or upload at risk, or `None` if the sender's format is too old.
    #[must_use]
    pub fn reference(&self) -> Option<&BlobReference> {
        self.found.as_ref().map(|found| &found.reference)
    }

    /// Returns true if an administrator has given up on this item, accepting its data as lost.
    #[must_use]
    pub fn is_given_up(&self) -> bool {
        self.found.as_ref().is_some_and(|found| found.is_given_up)
    }
}

impl fmt::Display for FileAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reference() {
            Some(reference) => reference.fmt(f),
            None => self.name.fmt(f),
        }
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
    /// The path to display, with a suffix for an older version, a part or a deleted open file.
    pub name: FileName,
    /// Whether the file is current, still being uploaded, or deleted.
    pub kind: FileKind,
    /// The number of replicas that the file needs.
    pub copies: u8,
    /// The file's under-replicated chunks.
    pub lacking: LackingChunks,
    /// Exactly which file, version or upload is degraded. Every supported leader sends it.
    pub reference: Added<2, Option<BlobReference>>,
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

/// Whether a listed file is current, still being uploaded, or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// The file currently exists under the listed name.
    Named,
    /// The upload is open. The file gets the name with its commit.
    Upload,
    /// The version was deleted or replaced, and can be restored.
    Removed,
}

impl FileKind {
    /// Describes a file, version or upload for the fields that have only three kinds.
    ///
    /// Older versions, parts and deleted open files appear as named files, with a suffix that
    /// distinguishes them from the current file.
    #[must_use]
    pub fn of(reference: &BlobReference) -> (FileKind, FileName) {
        let name = reference.name.clone();
        match reference.role.kind() {
            ReferenceKind::File | ReferenceKind::Snapshot => (FileKind::Named, name),
            ReferenceKind::Upload => (FileKind::Upload, name),
            ReferenceKind::Trash | ReferenceKind::Displaced => (FileKind::Removed, name),
            ReferenceKind::OlderVersion | ReferenceKind::Part | ReferenceKind::Held => {
                // If the suffix makes the name invalid, identify the file by its inode instead.
                let suffixed_name =
                    FileName::new([name.as_bytes(), reference.role.suffix().as_bytes()].concat());
                let fallback = reference.id.inode().map_or(name, FileName::of_nameless);
                (FileKind::Named, suffixed_name.unwrap_or(fallback))
            }
        }
    }
}

/// Chunk counts by replication health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl std::ops::AddAssign for ChunkTotals {
    fn add_assign(&mut self, other: ChunkTotals) {
        self.chunks += other.chunks;
        self.under_replicated += other.under_replicated;
        self.under_replicated_bytes += other.under_replicated_bytes;
        self.unavailable += other.unavailable;
        self.without_active_copy += other.without_active_copy;
        self.misplaced += other.misplaced;
        self.copies += other.copies;
    }
}
