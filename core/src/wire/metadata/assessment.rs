//! The request that finds the chunks at risk without reading all of them.

use super::{ChunkTotals, FileAtRisk};
use crate::types::id::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Like [`CountCopies`](super::CountCopies), but skips the chunks that the census proves safe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssessCopies {
    /// If present, checks only the chunks on this storage node, as if the node were gone.
    ///
    /// A chunk is then safe if active nodes can still serve it, and only files with unavailable
    /// chunks are listed. Otherwise a chunk is safe if it is fully replicated and well placed.
    pub without: Option<NodeId>,
    /// Whether safe chunks are skipped.
    pub method: CountMethod,
    /// Where the previous page ended; absent for the first page.
    pub after: Option<AssessmentCursor>,
}

/// Whether an assessment relies on the census.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CountMethod {
    /// It does if that saves work.
    Quick,
    /// It does whenever it can. This is for tools that test the census.
    Census,
    /// It reads the records of all chunks.
    Full,
}

/// A set of groups that the leader can read in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupSource {
    /// The groups with replicas in one data directory.
    Store {
        /// The storage node.
        node: NodeId,
        /// The generation of its data directory.
        generation: u32,
    },
    /// The groups in the census's index. They come after the stores, because a group that loses
    /// its replica in a store enters the index.
    WeakGroups,
    /// All groups.
    AllGroups,
}

/// A position in an assessment. It stays valid when the leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssessmentCursor {
    /// The sources that were read to their ends.
    pub finished: BTreeSet<GroupSource>,
    /// The source that is being read.
    pub source: GroupSource,
    /// The last group that was read from it.
    pub after: Option<GroupId>,
    /// The nodes that have been live on every page, each with the generation of its data directory.
    /// Empty unless [`AssessCopies::without`] names a node.
    pub trusted_stores: BTreeMap<NodeId, u32>,
}

/// One page of the reply to [`AssessCopies`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssessedCopies {
    /// The totals over the chunks that this page has read.
    pub totals: ChunkTotals,
    /// The files at risk. A file can be listed more than once, for different chunks.
    pub files: Vec<FileAtRisk>,
    /// Items at risk that `totals` excludes, because they raise no alarm or do not block a drain.
    pub others: Vec<FileAtRisk>,
    /// The totals of the census, if it is complete.
    pub stored: Option<StoredChunks>,
    /// The number of groups that this page has read.
    pub read_groups: u64,
    /// An estimate of the number of groups that all pages read, if there is one.
    pub expected_groups: Option<u64>,
    /// True if the earlier pages no longer count, because they relied on a disk that has failed.
    /// This happens only if [`AssessCopies::without`] names a node.
    pub has_restarted: bool,
    /// True on the last page if no chunk was skipped.
    pub is_exhaustive: bool,
    /// Where the next page begins; absent after the last one.
    pub next: Option<AssessmentCursor>,
}

/// The chunks of a cluster or a node, including those of uploads and the trash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChunks {
    /// The number of data chunks in the cluster, or of data and parity chunks on the node.
    pub chunks: u64,
    /// The number of live replicas of the cluster's data chunks. Zero for a node.
    pub copies: u64,
}

/// How far a running assessment has come, as a client sums it up from the pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AssessmentProgress {
    /// The number of groups of chunks that were read.
    pub read_groups: u64,
    /// An estimate of the number of all groups to read, if there is one.
    pub expected_groups: Option<u64>,
}
