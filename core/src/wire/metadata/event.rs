//! Requests with which operators find out what the cluster has decided, and why.

use crate::model::ReceiptRecord;
use crate::types::id::{BlobNumber, ChunkIndex, NodeId};
use crate::wire::metadata::ChunkExplanation;
use serde::{Deserialize, Serialize};

/// Lists a page of events with their numbers, oldest first. An empty page ends the list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListEvents {
    /// The lowest number to list.
    pub first: u64,
}

/// Selects receipts, the recorded results of repair orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptFilter {
    /// The receipts for one chunk.
    Chunk(BlobNumber, ChunkIndex),
    /// The receipts for replicas that a storage node sent, received or lost.
    Node(NodeId),
}

/// Searches a part of the receipts, from the newest to the oldest.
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
    /// The matching receipts, newest first.
    pub receipts: Vec<ReceiptRecord>,
    /// Where the search continues; absent at its end.
    pub before: Option<u64>,
}

/// Finds the least healthy chunk in a range of a blob, and explains its state.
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
    /// The first chunk that was not examined; absent if the whole range was.
    pub next: Option<ChunkIndex>,
}
