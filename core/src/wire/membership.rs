//! Messages between storage nodes and the metadata leader.
//!
//! Metadata nodes never connect to storage nodes. The leader gives work to a storage node with an [`Order`] in the
//! reply to the node's heartbeat.

pub use crate::model::replica::*;

use super::NodeAddress;
use super::metadata::StorageLoad;
use crate::checksum::Digest;
use crate::erasure::Stripe;
use crate::format::FormatLevel;
use crate::id::GroupIndex;
use crate::id::{BlobId, BlobNumber, BootId, ChunkId, ClusterId, ClusterIdentity, Epoch, Incarnation, NodeId, StoreId};
use crate::location::Location;
use crate::model::Revoked;
use crate::settings::ClusterSettings;
use crate::slowness::SlowPeer;
use crate::time::ClusterTime;
use crate::token::{CopyProof, SignedPosition, StoreKey, Token};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
    /// The format level of the cluster. The node stores it in its data directory before it uses it.
    pub level: FormatLevel,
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
    /// The result of [`OrderTask::Encode`].
    Encoded {
        /// The group of data chunks.
        group: (BlobNumber, GroupIndex),
        /// The checksums of its parity chunks. Empty if the data could not be read.
        checksums: Vec<Digest>,
    },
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
    /// The length of the revocation list. The node requests the entries that it lacks with [`FetchRevocations`].
    pub revocations: u64,
    /// See [`Registered::level`].
    pub level: FormatLevel,
    /// True if some chunks have no usable copy. A node that was away takes an inventory then: it may have copies that repair
    /// has replaced.
    pub lacks_chunks: crate::format::Added<2, bool>,
}

/// Requests up to [`REVOCATIONS_PAGE_MAX`](crate::limit::REVOCATIONS_PAGE_MAX) entries of the revocation list, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRevocations {
    /// The number of entries to skip.
    pub first: u64,
}

/// Returns entries of the revocation list that the metadata has lost in a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReturnRevocations(pub SignedRevocations);

/// Reports that a storage node has fetched the revocation list, and has returned the entries that the leader's list lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportRevocations {
    /// The incarnation (number of the process start) of the node.
    pub incarnation: Incarnation,
    /// The number of entries that the node has on its disk, with signatures of keys that are not revoked.
    pub saved: u64,
}

/// A page of the revocation list, signed by a metadata leader. So a stolen storage node cannot invent entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRevocations {
    /// The entries, oldest first.
    pub entries: Vec<Revoked>,
    /// The signature of [`SignedRevocations::message`].
    pub signature: CertifiedSignature,
}

impl SignedRevocations {
    /// Returns the bytes that a leader of `cluster` signs. Nothing that TLS signs begins like them (RFC 8446, section 4.4.3).
    #[must_use]
    pub fn message(cluster: ClusterId, entries: &[Revoked]) -> Vec<u8> {
        crate::encoding::encode_after(b"dfs revocations\0", &(cluster, entries))
    }
}

/// A signature with the key of a certificate. The certificate of the authority is enough to check it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertifiedSignature {
    /// The certificate of the signer, and any intermediate ones, as DER.
    pub chain: Vec<Vec<u8>>,
    /// The signature, in the form that TLS 1.3 uses for this kind of key.
    pub bytes: Vec<u8>,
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

/// Asks whether files use the chunks that clients have recently written to a storage node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckWrites {
    /// The chunks, at most [`INVENTORY_PAGE_MAX`](crate::limit::INVENTORY_PAGE_MAX).
    pub records: Vec<InventoryRecord>,
    /// See [`Heartbeat::deleted_before`]. Chunks of these blobs were written after their deletion.
    pub deleted_before: u64,
}

/// The reply to [`CheckWrites`]. The node keeps the chunks that are in neither list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedWrites {
    /// The indexes in `records` of the chunks that no file can ever use. The node deletes them.
    pub left_over: Vec<u32>,
    /// The indexes in `records` of the chunks about which the node should ask again.
    pub undecided: Vec<u32>,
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
    /// Compute a member of a stripe from the others, and send it to another storage node as [`OrderTask::Copy`] does. It exists from format
    /// level 2 on.
    Rebuild {
        /// The id of the member.
        chunk: ChunkId,
        /// Its epoch.
        epoch: Epoch,
        /// Its checksum. The node sends the result only if it has this checksum.
        checksum: Digest,
        /// The address of the node that receives it.
        address: SocketAddr,
        /// That node, and the reason.
        copy: CopyOrder,
        /// True if the stripe can lose no further disk.
        is_urgent: bool,
        /// The other members.
        sources: StripeSources,
    },
    /// Compute the parity of a group, and report only its checksums. It exists from format level 2 on.
    Encode {
        /// The first parity chunk.
        chunk: ChunkId,
        /// The data chunks of each stripe.
        stripes: Vec<StripeSources>,
    },
}

/// Where a storage node can read shards of one stripe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeSources {
    /// The stripe.
    pub stripe: Stripe,
    /// The shards that can be read, the preferred ones first.
    pub shards: Vec<ShardSource>,
    /// A token to read from each of their holders. Empty until the order is sent.
    pub tokens: BTreeMap<NodeId, Token>,
}

/// Where a storage node can read one shard of a stripe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardSource {
    /// Its number in the stripe.
    pub shard: u8,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its checksum.
    pub checksum: Digest,
    /// The nodes with a copy, the preferred ones first.
    pub holders: Vec<NodeAddress>,
}

impl OrderTask {
    /// Returns the chunk with its epoch, and the details of the copy to make, if any. Orders for the same work have the same
    /// key, even if it has become urgent.
    #[must_use]
    pub fn key(&self) -> (ChunkId, Epoch, Option<CopyOrder>) {
        match self {
            OrderTask::Copy { chunk, epoch, copy, .. } | OrderTask::Rebuild { chunk, epoch, copy, .. } => {
                (*chunk, *epoch, Some(*copy))
            }
            OrderTask::Encode { chunk, .. } => (*chunk, Epoch(0), None),
            OrderTask::Verify { chunk, epoch, .. } => (*chunk, *epoch, None),
        }
    }
}

impl From<Receipt> for Report {
    /// Creates the report of a result that needs no proof of another node.
    fn from(receipt: Receipt) -> Report {
        Report::Receipt { receipt, proof: CopyProof::default() }
    }
}
