//! What storage nodes report about their replicas, and the results of repair orders.

use crate::checksum::Digest;
use crate::id::{ChunkId, Epoch, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// Reports durable copies of a chunk that the client has not reported. Sent by the primary of the chunk, the storage
/// node that received it from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateReport {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The storage nodes that have a durable copy of the chunk.
    pub holders: Vec<NodeId>,
}

/// A chunk on the disk of a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InventoryRecord {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
}

/// Shows how recent an order is, by the leader's Raft term and the log index. Storage nodes refuse an order with a
/// lower mark than the highest they have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderMark {
    /// The Raft term of the leader that gave the order.
    pub term: u64,
    /// The index of the last Raft log entry that the leader had applied when it started to plan the order.
    pub index: u64,
}

/// Details of an order to copy a chunk. The order and the receipt with its result both contain them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrder {
    /// The storage node that receives the copy.
    pub target: NodeId,
    /// The incarnation (process start) of the node that receives the copy. The copy counts only if the node has not
    /// restarted since.
    pub incarnation: Incarnation,
    /// How often that node had been permitted to delete surplus copies. The copy counts only if this has not happened
    /// since, because the node may have deleted the new copy as well.
    pub drops: u32,
    /// The node whose lost copy is replaced by the new one, if any.
    pub replaces: Option<NodeId>,
    /// Why the copy is made.
    pub reason: CopyReason,
}

/// Why repair copies a chunk. Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CopyReason {
    /// A storage node with a copy of the chunk is dead.
    NodeDead,
    /// A storage node with a copy of the chunk has registered with another data directory.
    StoreLost,
    /// The chunk never had enough copies, or one of its copies was damaged.
    TooFew,
    /// Nothing was copied: the node has found the chunk on its disk.
    Found,
    /// A storage node with a copy of the chunk is draining.
    Drain,
    /// The copies of the chunk share more failure domains than they have to.
    Misplaced,
    /// A node with a copy is fuller than the node that gets the new one.
    Rebalance,
}

impl CopyReason {
    /// Returns true if the chunk had all its copies, so that one is deleted afterwards.
    #[must_use]
    pub fn is_move(self) -> bool {
        matches!(self, CopyReason::Misplaced | CopyReason::Rebalance)
    }
}

impl OrderMark {
    /// The mark of a receipt that belongs to no order, because the storage node found a damaged copy on its own.
    pub const NONE: OrderMark = OrderMark { term: 0, index: 0 };
}

/// Reports the result of an order, or a damaged copy that the storage node found without an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The mark of the order (Raft term and log index on which it is based); [`OrderMark::NONE`] if there was no order.
    pub mark: OrderMark,
    /// The id of the chunk that was copied or checked.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The details of the ordered copy; absent if the node checked its own copy.
    pub copy: Option<CopyOrder>,
    /// Whether the order succeeded, or why it failed.
    pub outcome: OrderOutcome,
}

impl Receipt {
    /// Creates the receipt for a damaged copy that the storage node found without an order.
    #[must_use]
    pub fn of_damage(chunk: ChunkId, epoch: Epoch) -> Receipt {
        Receipt { mark: OrderMark::NONE, chunk, epoch, copy: None, outcome: OrderOutcome::SourceDamaged }
    }

    /// Creates the receipt for a copy that the storage node has reported as damaged, and has read completely since.
    #[must_use]
    pub fn of_intact(chunk: ChunkId, epoch: Epoch, read_back: Digest) -> Receipt {
        Receipt { outcome: OrderOutcome::Done { read_back }, ..Receipt::of_damage(chunk, epoch) }
    }

    /// Creates the receipt for a copy that the storage node should have, but does not.
    #[must_use]
    pub fn of_missing(chunk: ChunkId, epoch: Epoch) -> Receipt {
        Receipt { outcome: OrderOutcome::SourceMissing, ..Receipt::of_damage(chunk, epoch) }
    }
}

/// Whether an order succeeded, or why it failed. Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderOutcome {
    /// The storage node has executed the order.
    Done {
        /// The checksum that was read back from disk. If a chunk was copied, it is the checksum of the new copy.
        read_back: Digest,
    },
    /// The node that should copy or check the chunk does not have it.
    SourceMissing,
    /// The copy on the node that should copy or check the chunk is damaged.
    SourceDamaged,
    /// The node that should receive the copy did not store it in time.
    TargetFailed,
    /// The node that should receive the copy has other data for the same chunk and epoch, or a damaged copy.
    TargetConflicts,
    /// The node that should copy or check the chunk cannot read its copy now. The copy itself may be intact.
    SourceUnreadable,
    /// The node has computed the chunk from its stripe, and has got another checksum. It exists from format level 2 on.
    Disagrees,
}
