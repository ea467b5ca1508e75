//! Requests with which operators find out which files lack copies, or depend on a storage node.

use crate::id::NodeId;
use crate::name::FileName;
use crate::repair::ScanCursor;
use serde::{Deserialize, Serialize};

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
}

/// A file with chunks that lack live copies or are misplaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileAtRisk {
    /// The name of the file.
    pub name: FileName,
    /// Whether the file has this name now.
    pub kind: FileKind,
    /// The number of copies that the file needs.
    pub copies: u8,
    /// The chunks that were checked.
    pub totals: ChunkTotals,
}

/// How a [`FileAtRisk`] relates to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// The file has the name.
    Named,
    /// The upload is open. The file gets the name with its commit.
    Upload,
    /// The version was deleted or replaced, and can be restored.
    Removed,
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
