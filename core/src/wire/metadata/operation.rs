//! Requests with which operators find out which files lack copies, or depend on a storage node.

use super::{BlobReference, ReferenceKind, ReferenceRole};
use crate::format::Added;
use crate::id::NodeId;
use crate::limit::REPLICATION_MAX;
use crate::name::FileName;
use crate::repair::{GroupId, ScanCursor};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Counts the live copies of the next chunks. Reads only metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountCopies {
    /// If present, only the chunks on this storage node are checked, and its copies do not count. Copies on other
    /// draining nodes then keep a chunk available, but not fully replicated.
    pub without: Option<NodeId>,
    /// Where the previous page ended; absent for the first page.
    pub after: Option<ScanCursor>,
}

/// One page of the reply to [`CountCopies`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountedCopies {
    /// All chunks of this page.
    pub totals: ChunkTotals,
    /// The files with chunks that lack copies or are misplaced. A file can be listed more than once, for different chunks.
    pub files: Vec<FileAtRisk>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<ScanCursor>,
    /// The references at risk whose chunks are not in `totals`, because they raise no alarm or no drain waits for them.
    pub others: Added<2, Vec<FileAtRisk>>,
}

/// A reference with chunks that lack live copies or are misplaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    /// See [`FileKind::of`].
    pub name: FileName,
    /// Whether the file has this name now.
    pub kind: FileKind,
    /// The number of copies that the file needs.
    pub copies: u8,
    /// The chunks that were checked.
    pub totals: ChunkTotals,
    /// The reference; absent at format level 1.
    pub found: Added<2, Option<ReferenceAtRisk>>,
}

/// What format level 2 adds to a [`FileAtRisk`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceAtRisk {
    /// The reference.
    pub reference: BlobReference,
    /// One of its groups with a chunk that has no live copy, if there is one.
    pub lost: Option<GroupId>,
    /// True if an administrator has given it up.
    pub is_given_up: bool,
}

impl FileAtRisk {
    /// Returns the reference, if the cluster names it.
    #[must_use]
    pub fn reference(&self) -> Option<&BlobReference> {
        self.found.as_ref().map(|found| &found.reference)
    }

    /// Returns true if an administrator has given it up.
    #[must_use]
    pub fn is_given_up(&self) -> bool {
        self.found.as_ref().is_some_and(|found| found.is_given_up)
    }
}

impl fmt::Display for FileAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.reference(), self.kind) {
            (Some(reference), _) => reference.fmt(f),
            (None, FileKind::Named) => self.name.fmt(f),
            (None, FileKind::Upload) => f.pad(&format!("{}{}", self.name, ReferenceRole::Upload.suffix())),
            (None, FileKind::Removed) => f.pad(&format!("{}{}", self.name, ReferenceRole::Trash.suffix())),
        }
    }
}

/// Lists the files that the leader's repair has found to lack the most copies. It does not scan the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDegradedFiles {}

/// The reply to [`ListDegradedFiles`]. It is empty until the leader knows which storage nodes are dead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradedFiles {
    /// The files, those with the fewest live copies first.
    pub files: Vec<DegradedFile>,
    /// True if more files lack copies. [`CountCopies`] finds all.
    pub more: bool,
}

/// A file with chunks that lack live copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DegradedFile {
    /// See [`FileKind::of`].
    pub name: FileName,
    /// Whether the file has this name now.
    pub kind: FileKind,
    /// The number of copies that the file needs.
    pub copies: u8,
    /// Its chunks that have fewer.
    pub lacking: LackingChunks,
    /// The reference; absent at format level 1.
    pub reference: Added<2, Option<BlobReference>>,
}

/// Numbers of chunks with too few live copies. The index is the number of their live copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LackingChunks(pub [u64; REPLICATION_MAX as usize]);

impl LackingChunks {
    /// Returns the number of all these chunks.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the number of live copies of the worst chunk, or `None` if no chunk lacks copies.
    #[must_use]
    pub fn fewest_live(&self) -> Option<usize> {
        self.0.iter().position(|chunks| *chunks > 0)
    }
}

impl std::ops::AddAssign for LackingChunks {
    fn add_assign(&mut self, other: LackingChunks) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, chunks)| *sum += chunks);
    }
}

/// How a [`FileAtRisk`] or a [`DegradedFile`] relates to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// The file has the name.
    Named,
    /// The upload is open. The file gets the name with its commit.
    Upload,
    /// The version was deleted or replaced, and can be restored.
    Removed,
}

impl FileKind {
    /// Describes a reference for format level 1, which has fewer kinds. The name then says what the reference is, so that nobody takes
    /// an older version for the current one.
    #[must_use]
    pub fn of(reference: &BlobReference) -> (FileKind, FileName) {
        let name = reference.name.clone();
        match reference.role.kind() {
            ReferenceKind::File | ReferenceKind::Snapshot => (FileKind::Named, name),
            ReferenceKind::Upload => (FileKind::Upload, name),
            ReferenceKind::Trash | ReferenceKind::Displaced => (FileKind::Removed, name),
            ReferenceKind::OlderVersion | ReferenceKind::Part | ReferenceKind::Held => {
                let whole = FileName::new([name.as_bytes(), reference.role.suffix().as_bytes()].concat());
                (FileKind::Named, whole.ok().or(reference.id.inode().map(FileName::of_nameless)).unwrap_or(name))
            }
        }
    }
}

/// Numbers of chunks, by their live copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkTotals {
    /// Number of chunks that were checked.
    pub chunks: u64,
    /// Number of chunks with fewer live copies than they should have, including those without any.
    pub under_replicated: u64,
    /// Total size of the under-replicated chunks in bytes, without replication.
    pub under_replicated_bytes: u64,
    /// Number of chunks without a live copy.
    pub unavailable: u64,
    /// Number of chunks of named files without a live copy on a node that is neither draining nor in maintenance.
    pub without_active_copy: u64,
    /// Number of chunks with all their copies, of which one should move to another failure domain.
    pub misplaced: u64,
    /// Number of live copies, each confirmed by its node.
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
