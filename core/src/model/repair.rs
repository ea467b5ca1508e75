//! What the log and the state record about repair, rebalancing and erasure coding.

use crate::model::CopyReason;
use crate::types::checksum::Digest;
use crate::types::id::{ChunkId, Epoch, GroupId, NodeId};
use crate::types::time::ClusterTime;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use strum::IntoStaticStr;

/// Why a missing replica is not made now. Once released, variants can only be added at the end.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
pub enum WaitReason {
    /// The leader is new and does not know yet which nodes are dead.
    #[display("the new leader is waiting for storage nodes to report")]
    Listening,
    /// The file is still being uploaded.
    #[display("the upload is still in progress")]
    UploadUnderWay,
    /// The primary of the chunk (the node that received it from the client) may still make the
    /// replica.
    #[display("the primary may still be making the copy")]
    LeftToPrimary,
    /// All nodes that had a replica of the chunk are dead or have lost it.
    #[display("no live copy is left")]
    NoCopyLeft,
    /// No node with a replica can send it now: each is silent, shutting down, or failed to read the
    /// chunk recently.
    #[display("the nodes with a live copy are not responding")]
    NoSource,
    /// No other node can store a replica of the chunk.
    #[display("no other node can take a copy")]
    NoTarget,
    /// The nodes that could send a replica are at their limit of concurrent copies.
    #[display("the nodes with a live copy are at their limit")]
    SourcesBusy,
    /// The nodes that could store a replica are at their limit of concurrent copies.
    #[display("the nodes that could take a copy are at their limit")]
    TargetsBusy,
    /// The cluster is at its limit of concurrent copies.
    #[display("the cluster is at its limit of concurrent copies")]
    ClusterBusy,
    /// The missing replicas are already being made.
    #[display("copies are in progress")]
    UnderWay,
    /// The missing replicas are on nodes that are offline for maintenance.
    #[display("a node with a copy is in maintenance")]
    Maintenance,
    /// Only hosts that already have a replica could take one, and another host may return soon.
    #[display("no other host can take a copy, and a second copy on the same host is deferred")]
    HostAwaited,
    /// Only hosts that already have a replica could take one, and they need their free space for
    /// uploads.
    #[display("no other host can take a copy, and the others are too full for second copies")]
    HostsTooFull,
    /// The last replica of the chunk is damaged or missing.
    #[display("the last copy is damaged or missing")]
    LastCopyBad,
    /// The missing replicas are on a host that seems to be rebooting.
    #[display("a host with a copy is expected back")]
    HostAway,
}

impl WaitReason {
    /// Returns true if the wait may last until a node recovers, joins or changes its mode.
    #[must_use]
    pub fn is_stuck(self) -> bool {
        matches!(
            self,
            WaitReason::NoCopyLeft
                | WaitReason::LastCopyBad
                | WaitReason::NoSource
                | WaitReason::NoTarget
                | WaitReason::Maintenance
                | WaitReason::HostAwaited
                | WaitReason::HostsTooFull
                | WaitReason::HostAway
        )
    }

    /// Returns true if the wait ends as soon as a running copy finishes.
    #[must_use]
    pub fn is_busy(self) -> bool {
        matches!(self, WaitReason::SourcesBusy | WaitReason::TargetsBusy | WaitReason::ClusterBusy)
    }
}

/// The progress of rebalancing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceSummary {
    /// What rebalancing is doing.
    pub state: BalanceState,
    /// Number of moves that this leader has ordered.
    pub moves: u64,
    /// Total size of these moves in bytes.
    pub bytes: u64,
}

/// What rebalancing is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum BalanceState {
    /// It is not known yet whether replicas should move.
    #[default]
    Checking,
    /// Copies are moving.
    Moving,
    /// No move would improve anything.
    Balanced,
    /// The setting `rebalance_mib_per_s` is 0.
    Off,
}

impl BalanceState {
    /// Returns the name of the state in lower case.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}

/// An estimate of what rebalancing still has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceLeft {
    /// The bytes to move.
    pub bytes: u64,
    /// The estimated time to move them.
    pub time: Duration,
}

/// Moves groups to their next coding stage. Skips steps whose conditions no longer hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceCoding {
    /// Groups of data chunks with their steps, at most
    /// [`CODING_STEPS_MAX`](crate::limit::CODING_STEPS_MAX).
    pub steps: Vec<(GroupId, CodingStep)>,
    /// The storage nodes that the leader considers alive and active. Only their replicas count.
    pub alive: BTreeSet<NodeId>,
}

/// A transition between a group's coding stages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CodingStep {
    /// Records the parity chunks, which have no replicas yet.
    Begin {
        /// The storage node that computed the parity.
        encoder: NodeId,
        /// The checksums of the parity chunks, in order.
        checksums: Vec<Digest>,
    },
    /// Makes the extra replicas of the data chunks surplus. The leader first checks that metadata
    /// backups on W hosts include the parity.
    Complete,
    /// Starts the return to replication: repair restores the replicas of the data chunks.
    Leave,
    /// Deletes the parity's record.
    Finish,
}

/// A change to a chunk's replicas, caused by a repair order or by the discovery of damage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRecord {
    /// When the change was recorded, in cluster time.
    pub at: ClusterTime,
    /// The id of the chunk.
    pub chunk: ChunkId,
    /// The epoch in which the chunk was written. Each new assignment of storage nodes starts an
    /// epoch.
    pub epoch: Epoch,
    /// The storage node that read its replica and reported the result.
    pub source: NodeId,
    /// How the chunk's replicas changed.
    pub change: CopyChange,
}

/// A change to a chunk's recorded replicas. New variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyChange {
    /// Repair created a new replica.
    Made {
        /// The storage node that has the new replica.
        target: NodeId,
        /// The node whose lost replica the new one replaced, if any.
        replaced: Option<NodeId>,
        /// Why the replica was created.
        reason: CopyReason,
        /// The checksum of the new replica, as read back from disk.
        read_back: Digest,
    },
    /// The node's replica is missing, and no longer counts.
    Missing,
    /// The node's replica is damaged, and no longer counts.
    Damaged,
}
