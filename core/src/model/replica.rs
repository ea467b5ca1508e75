//! Storage nodes' reports about their replicas, and the results of repair orders.

use crate::types::checksum::Digest;
use crate::types::id::{ChunkId, Epoch, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// Reports durable replicas of a chunk that the client has not reported.
///
/// Sent by the chunk's primary, the storage node that received it from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateReport {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written.
    ///
    /// Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The length of the chunk in bytes.
    pub length: u32,
    /// The checksum of the chunk.
    pub checksum: Digest,
    /// The storage nodes that have a durable replica of the chunk.
    pub holders: Vec<NodeId>,
}

/// A chunk on the disk of a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InventoryRecord {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written.
    ///
    /// Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
}

/// The fencing token of an order: the leader's Raft term and log index.
///
/// Storage nodes refuse an order whose mark is lower than the highest they have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderMark {
    /// The Raft term of the leader that gave the order.
    pub term: u64,
    /// The leader's last applied log index when it started to plan the order.
    pub index: u64,
}

/// The details of an order to copy a chunk, which the receipt repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOrder {
    /// The storage node that receives the new replica.
    pub target: NodeId,
    /// The target's incarnation. The replica counts only if the node has not restarted since.
    pub incarnation: Incarnation,
    /// The target's counter of permissions to delete surplus replicas, when the order was issued.
    ///
    /// If the counter has changed since, the new replica is ignored, because the node may have
    /// deleted it as surplus.
    pub drops: u32,
    /// The node whose lost replica the new one replaces, if any.
    pub replaces: Option<NodeId>,
    /// Why the copy is made.
    pub reason: CopyReason,
}

/// Why repair copies a chunk. Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CopyReason {
    /// A storage node with a replica is dead.
    NodeDead,
    /// A storage node with a replica registered with a different data directory.
    StoreLost,
    /// The chunk never had enough replicas, or one of them was damaged.
    TooFew,
    /// Nothing was copied: the node found the chunk on its disk.
    Found,
    /// A storage node with a replica is draining.
    Drain,
    /// The chunk's replicas share more failure domains than necessary.
    Misplaced,
    /// A node with a replica is fuller than the target.
    Rebalance,
    /// A replica is on the wrong class of disk.
    WrongClass,
}

impl CopyReason {
    /// Returns true if the copy only relocates a replica, so an old one is deleted afterwards.
    #[must_use]
    pub fn is_move(self) -> bool {
        matches!(self, CopyReason::Misplaced | CopyReason::Rebalance | CopyReason::WrongClass)
    }
}

impl OrderMark {
    /// The fencing token in a report that no order asked for, such as one of a damaged replica.
    pub const NONE: OrderMark = OrderMark { term: 0, index: 0 };
}

/// Reports the result of an order, or a damaged replica that the node found on its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The order's fencing token, or [`OrderMark::NONE`] if there was no order.
    pub mark: OrderMark,
    /// The id of the chunk that was copied or checked.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written.
    ///
    /// Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
    /// The details of the copy order; absent if the node checked its own replica.
    pub copy: Option<CopyOrder>,
    /// Whether the order succeeded, or why it failed.
    pub outcome: OrderOutcome,
}

impl Receipt {
    /// Returns true if the reporting node's own replica is missing or damaged.
    #[must_use]
    pub fn reports_loss(&self) -> bool {
        matches!(
            self.outcome,
            OrderOutcome::SourceMissing
                | OrderOutcome::SourceDamaged
                | OrderOutcome::FoundDamaged { .. }
        )
    }

    /// Creates a storage node's report of a damaged replica that it found on its own.
    ///
    /// The leader gave no order, so the report has no fencing token (`mark`) and no `copy` details.
    #[must_use]
    pub fn of_damage(chunk: ChunkId, epoch: Epoch) -> Receipt {
        Receipt {
            mark: OrderMark::NONE,
            chunk,
            epoch,
            copy: None,
            outcome: OrderOutcome::SourceDamaged,
        }
    }

    /// Creates the receipt for a replica that was reported as damaged, but later read intact.
    ///
    /// `read_back` is the checksum of the bytes that were read.
    #[must_use]
    pub fn of_intact(chunk: ChunkId, epoch: Epoch, read_back: Digest) -> Receipt {
        Receipt { outcome: OrderOutcome::Done { read_back }, ..Receipt::of_damage(chunk, epoch) }
    }

    /// Creates the receipt for a replica that the storage node should have, but does not.
    #[must_use]
    pub fn of_missing(chunk: ChunkId, epoch: Epoch) -> Receipt {
        Receipt { outcome: OrderOutcome::SourceMissing, ..Receipt::of_damage(chunk, epoch) }
    }
}

/// Whether an order succeeded, or why it failed.
///
/// Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderOutcome {
    /// The storage node executed the order.
    Done {
        /// The checksum that was read back from disk; for a copy order, from the new replica.
        read_back: Digest,
    },
    /// The node that should copy or check the chunk does not have it.
    SourceMissing,
    /// The replica to copy or check is damaged.
    SourceDamaged,
    /// The target did not store the replica in time.
    TargetFailed,
    /// The target has different data for the same chunk and epoch, or a damaged replica.
    TargetConflicts,
    /// The replica to copy or check cannot be read now, but may be intact.
    SourceUnreadable,
    /// The node rebuilt the chunk from its stripe, and the checksum did not match.
    Disagrees,
    /// The node found a replica on its disk that is not recorded, and that has damaged blocks.
    FoundDamaged {
        /// The checksum that is stored with the replica.
        checksum: Digest,
    },
}
