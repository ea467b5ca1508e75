//! Messages between storage nodes and the metadata leader.
//!
//! Metadata nodes never connect to storage nodes. The leader gives work to a storage node with an [`Order`] in the
//! reply to the node's heartbeat.

use super::NodeAddress;
use super::metadata::StorageLoad;
use crate::checksum::Digest;
use crate::id::{BlobId, BlobNumber, BootId, ChunkId, ClusterIdentity, Epoch, Incarnation, NodeId, StoreId};
use crate::location::Location;
use crate::settings::ClusterSettings;
use crate::slowness::SlowPeer;
use crate::time::ClusterTime;
use crate::token::{CopyProof, SignedPosition, StoreKey, Token};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Registers a process start of a storage node. A retry with the same boot id returns the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// A random id of this process start.
    pub boot: BootId,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// True if the operator allows this data directory to replace another one of the node.
    pub may_replace: bool,
    /// The cluster that the data directory belongs to; absent if the directory is new.
    pub cluster: Option<ClusterIdentity>,
    /// The newest position of the metadata that a leader has given to the node, if any.
    pub position: Option<SignedPosition>,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// The current load of the node.
    pub load: StorageLoad,
    /// Where the node is.
    pub location: Location,
}

/// The reply to the registration of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// The identity of the cluster. The node stores it in its data directory.
    pub cluster: ClusterIdentity,
    /// The number of this process start (incarnation). It is higher than those of all earlier starts of the node.
    pub incarnation: Incarnation,
    /// The metadata nodes of the cluster.
    pub members: Vec<NodeAddress>,
    /// The settings of the cluster.
    pub settings: ClusterSettings,
    /// The key with which the node checks tokens.
    pub key: StoreKey,
}

/// Shows the leader that a storage node is alive. Also contains the reports of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The incarnation (number of the process start) of the node that sends the heartbeat.
    pub incarnation: Incarnation,
    /// The newest position of the metadata that a leader has given to the node, if any.
    pub position: Option<SignedPosition>,
    /// The current load of the node.
    pub load: StorageLoad,
    /// The reports of the node, at most [`crate::limit::REPORTS_PER_HEARTBEAT_MAX`]. Others wait for the next
    /// heartbeat.
    pub reports: Vec<Report>,
    /// True if the node is about to stop. It gets no new work from now on.
    pub leaving: bool,
    /// The storage nodes that are slow according to the measurements of this node.
    pub slow: Vec<SlowPeer>,
    /// Those of [`HeartbeatReply::probed`] that this node cannot reach.
    pub unreached: Vec<NodeId>,
    /// The ordered copies that the node is sending, each with its target. At most [`crate::limit::COPIES_AT_ONCE_MAX`].
    pub copying: Vec<(ChunkId, NodeId)>,
    /// The node has deleted all blobs before this number in the metadata's list of freed content.
    pub deleted_before: u64,
    /// True while the node deletes the blobs that it has received last. It needs no others now.
    pub is_deleting: bool,
    /// The index of the last Raft log entry in the newest backup of this history of the metadata; absent if this
    /// process has stored none.
    pub backup: Option<u64>,
}

/// A change that has to be recorded in the metadata. A storage node repeats the report until the leader has accepted
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// Copies of a chunk became durable after the client got its reply, or the client has disappeared.
    Copies {
        /// The durable copies.
        report: LateReport,
        /// The proofs of the nodes in [`LateReport::holders`], in the same order.
        proofs: Vec<CopyProof>,
    },
    /// A chunk of an open upload was acknowledged. Its client may be idle or suspended for long before it reports the chunk.
    /// The report is ignored if the chunk is already recorded.
    Written {
        /// The durable copies.
        report: LateReport,
        /// The proofs of the nodes in [`LateReport::holders`], in the same order.
        proofs: Vec<CopyProof>,
    },
    /// The result of an order.
    Receipt {
        /// The result.
        receipt: Receipt,
        /// The proof of the node that has received a copy.
        proof: CopyProof,
    },
    /// The storage node found that its own copy of a chunk is damaged.
    Damaged {
        /// The id of the damaged chunk.
        chunk: ChunkId,
        /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
        epoch: Epoch,
    },
}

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

/// The leader's reply to the heartbeat of a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// The current cluster time.
    pub cluster_time: ClusterTime,
    /// The committed position of the metadata. The node keeps it, and shows it with its next requests.
    pub position: SignedPosition,
    /// Changes when an operator gives up the chunks of other histories. The node then takes an inventory.
    pub discarded_before: BlobNumber,
    /// The metadata nodes of the cluster.
    pub members: Vec<NodeAddress>,
    /// Number of reports in the heartbeat that the leader has accepted, counted from the first. The node sends the
    /// others again.
    pub reports_taken: u32,
    /// New work for the storage node.
    pub orders: Vec<Order>,
    /// The storage nodes that this node should try to reach.
    pub probed: Vec<NodeAddress>,
    /// Blobs to delete, with all their chunks.
    pub freed: FreedBlobs,
    /// The storage node should keep backups of the metadata that are at most this old, in milliseconds; absent if it should
    /// keep none.
    pub backup_age_max_ms: Option<u64>,
    /// The size of a backup of the metadata in bytes, or zero if it is unknown. Every storage node holds space for one.
    pub backup_bytes: u64,
    /// The current settings of the cluster.
    pub settings: ClusterSettings,
    /// Copies of which there are too many. The node asks with [`DropCopies`] before it deletes them.
    pub surplus: Vec<InventoryRecord>,
}

/// A part of the metadata's list of freed content, which no file uses any more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreedBlobs {
    /// The blobs to delete, at most [`FREED_BLOBS_PER_HEARTBEAT_MAX`](crate::limit::FREED_BLOBS_PER_HEARTBEAT_MAX).
    pub blobs: Vec<BlobId>,
    /// The number in the list after these blobs. The node reports it as [`Heartbeat::deleted_before`].
    pub next: u64,
}

/// Compares chunks on the disk of a storage node with the copies that the metadata counts there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckInventory {
    /// The chunk after which `records` begins; absent if it begins with the first chunk on the disk.
    pub after: Option<InventoryRecord>,
    /// All chunks on the disk that follow `after`, in their order, at most
    /// [`INVENTORY_PAGE_MAX`](crate::limit::INVENTORY_PAGE_MAX).
    pub records: Vec<InventoryRecord>,
    /// True if no other chunks follow on the disk.
    pub is_last: bool,
}

/// A chunk on the disk of a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InventoryRecord {
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
    pub epoch: Epoch,
}

/// The reply to an inventory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedInventory {
    /// The indexes in `records` of the chunks that no file can ever use. The node deletes them.
    pub garbage: Vec<u32>,
    /// The indexes in `records` of the chunks that have enough other copies. The node can ask with [`DropCopies`] whether
    /// it may delete them.
    pub surplus: Vec<u32>,
    /// The indexes in `records` of the chunks that the node should read back and report, because its copy does not count
    /// or because the chunk has more copies than necessary.
    pub unverified: Vec<u32>,
    /// The copies that the metadata counts on this node, but that are not in `records`.
    pub missing: Vec<InventoryRecord>,
    /// The indexes in `records` of the chunks that may belong to files of another history of the metadata. They are kept.
    pub unknown: Vec<u32>,
    /// True if a later inventory can find more, because the leader could not look for surplus copies, or small files may still be
    /// stored with some of the chunks.
    pub is_partial: bool,
    /// The current value for [`CopyOrder::drops`] of copies that the node finds on its own disk.
    pub drops: u32,
}

/// Asks whether a storage node may delete its copies of these chunks, because there are enough others. Nobody must be able
/// to write the chunks on this node until they are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DropCopies {
    /// The incarnation (number of the process start) of the node.
    pub incarnation: Incarnation,
    /// The chunks, at most [`DROPPED_COPIES_MAX`](crate::limit::DROPPED_COPIES_MAX).
    pub records: Vec<InventoryRecord>,
}

/// The copies that a storage node must delete now. They no longer count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedCopies {
    /// The indexes in [`DropCopies::records`].
    pub dropped: Vec<u32>,
    /// The new value of [`CheckedInventory::drops`].
    pub drops: u32,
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

/// Work that the leader gives to a storage node, in the reply to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Shows how recent the order is. Storage nodes refuse outdated orders.
    pub mark: OrderMark,
    /// The work that the storage node has to do.
    pub task: OrderTask,
    /// Permits the copy at the node that receives it. Absent if the order is not to copy a chunk, and until the order is
    /// sent.
    pub token: Option<Token>,
}

/// The work that a storage node has to do for an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderTask {
    /// Copy a chunk from this storage node to another one.
    Copy {
        /// The id of the chunk to copy.
        chunk: ChunkId,
        /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
        epoch: Epoch,
        /// The checksum of the chunk. Both nodes check the data against it.
        checksum: Digest,
        /// The address of the node that receives the copy.
        address: SocketAddr,
        /// The node that receives the copy, and the reason for the copy.
        copy: CopyOrder,
        /// True if the chunk has only one copy left. It is copied without regard to clients.
        is_urgent: bool,
    },
    /// Read this node's own copy of a chunk from disk, and check it.
    Verify {
        /// The id of the chunk to check.
        chunk: ChunkId,
        /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an epoch.
        epoch: Epoch,
        /// The expected checksum of the chunk.
        checksum: Digest,
    },
}

impl OrderTask {
    /// Returns the chunk with its epoch, and the details of the copy to make, if any. Orders for the same work have the same
    /// key, even if it has become urgent.
    #[must_use]
    pub fn key(&self) -> (ChunkId, Epoch, Option<CopyOrder>) {
        match self {
            OrderTask::Copy { chunk, epoch, copy, .. } => (*chunk, *epoch, Some(*copy)),
            OrderTask::Verify { chunk, epoch, .. } => (*chunk, *epoch, None),
        }
    }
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

impl From<Receipt> for Report {
    /// Creates the report of a result that needs no proof of another node.
    fn from(receipt: Receipt) -> Report {
        Report::Receipt { receipt, proof: CopyProof::default() }
    }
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
}
