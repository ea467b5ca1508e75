//! Requests with which operators find out what the cluster has decided, and why.

use crate::id::{BlobNumber, ChunkIndex, NodeId};
use crate::meta::ReceiptRecord;
use crate::repair::ChunkExplanation;
use serde::{Deserialize, Serialize};

/// Lists the next events with their numbers, oldest first. The reply is empty if there are no more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListEvents {
    /// The lowest number to list.
    pub first: u64,
}

/// Selects receipts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptFilter {
    /// Those about a chunk.
    Chunk(BlobNumber, ChunkIndex),
    /// Those about copies that a storage node has sent, received or lost.
    Node(NodeId),
}

/// Searches the next receipts, from the newest to the oldest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindReceipts {
    /// What to search for.
    pub filter: ReceiptFilter,
    /// Only receipts with lower numbers are searched.
    pub before: u64,
}

/// The reply to [`FindReceipts`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundReceipts {
    /// The receipts that fit, newest first.
    pub receipts: Vec<ReceiptRecord>,
    /// Where the search continues; absent at its end.
    pub before: Option<u64>,
}

/// Explains which of the next chunks of a blob is in the worst state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainChunks {
    /// The blob that has the chunks.
    pub blob: BlobNumber,
    /// The first chunk to look at.
    pub first: ChunkIndex,
    /// The last chunk to look at.
    pub last: ChunkIndex,
}

/// The reply to [`ExplainChunks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedChunks {
    /// The chunk in the worst state; absent if there are no such chunks.
    pub worst: Option<ChunkExplanation>,
    /// The first chunk that was not looked at; absent if there is none.
    pub next: Option<ChunkIndex>,
}
