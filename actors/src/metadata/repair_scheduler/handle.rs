//! The handle through which other actors and requests reach the `RepairScheduler`.

use super::{NodeOrders, Observation, OtherNodes, RepairMessage, RepairStatus};
use crate::metadata::scan_store::ScanStatuses;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::{InventoryRecord, Receipt, RepairActivity};
use dfs_metadata::repair::{HeartbeatPace, LateReplicas};
use dfs_supervision::slot::{ActorSlot, AskError};
use dfs_transport::lock::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::time::Instant;

/// A handle to the `RepairScheduler`, which stays valid when the actor restarts.
#[derive(Clone, Debug, Default)]
pub struct RepairHandle {
    /// Where the actor receives its messages.
    pub slot: ActorSlot<RepairMessage>,
    /// The progress of the leader's paced scans.
    pub scans: ScanStatuses,
    /// The small blobs whose last replicas are on their way.
    pub late: Arc<Mutex<LateReplicas>>,
    /// The last time at which repair was known not to be copying any chunks.
    pub(super) no_copies_at: Arc<Mutex<Option<Instant>>>,
    /// True if some chunks had no usable replica at the last observation.
    pub(super) lacks_chunks: Arc<AtomicBool>,
    /// True while erasure coding is waiting for a metadata backup.
    pub(super) awaits_backup: Arc<AtomicBool>,
    /// The number of client requests since the last observation.
    pub(super) client_requests: Arc<AtomicU64>,
    /// The timing of heartbeats while many orders are in progress.
    pub(super) heartbeat_pace: Arc<Mutex<Option<HeartbeatPace>>>,
}

impl RepairHandle {
    /// Returns the last time at which repair was known not to be copying any chunks.
    ///
    /// All later orders are based on metadata that was read after this time.
    #[must_use]
    pub fn no_copies_at(&self) -> Option<Instant> {
        *self.no_copies_at.lock()
    }

    /// Returns true if some chunks have no usable replica.
    #[must_use]
    pub fn lacks_chunks(&self) -> bool {
        self.lacks_chunks.load(Ordering::Relaxed)
    }

    /// Returns true while erasure coding is waiting for a metadata backup.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        self.awaits_backup.load(Ordering::Relaxed)
    }

    /// Counts a client's request. Repair slows down while there are many.
    pub fn count_client_request(&self) {
        self.client_requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the timing of heartbeats, if many orders are in progress.
    #[must_use]
    pub fn heartbeat_pace(&self) -> Option<HeartbeatPace> {
        *self.heartbeat_pace.lock()
    }

    /// Returns the orders for a storage node's heartbeat reply, and marks them as sent.
    ///
    /// Also renews the leases of the running transfers in `activity`.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn orders(
        &self,
        node: NodeId,
        activity: RepairActivity,
        deadline: Instant,
    ) -> Result<NodeOrders, AskError> {
        self.slot.ask(|port| RepairMessage::Heartbeat(node, activity, port), deadline).await
    }

    /// Corrects receipts (results of repair orders) before they are written to the Raft log.
    ///
    /// A new replica may replace another node's replica only if that node is dead, is draining or
    /// has lost its data. Otherwise the corrected receipt adds the new replica and keeps the old
    /// one.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn judge(
        &self,
        receipts: Vec<Receipt>,
        deadline: Instant,
    ) -> Result<Vec<Receipt>, AskError> {
        self.slot.ask(|port| RepairMessage::Judge(receipts, port), deadline).await
    }

    /// Returns the live, active nodes whose replicas count when `node` deletes surplus ones.
    ///
    /// The set is empty while repair is copying chunks to `node`, so that the node does not undo
    /// that work.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn alive_without_copies_to(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<OtherNodes, AskError> {
        self.slot.ask(|port| RepairMessage::Alive(node, None, port), deadline).await
    }

    /// Like [`RepairHandle::alive_without_copies_to`], but only copies of `records` matter.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn alive_for_deletion(
        &self,
        node: NodeId,
        records: Vec<InventoryRecord>,
        deadline: Instant,
    ) -> Result<OtherNodes, AskError> {
        self.slot.ask(|port| RepairMessage::Alive(node, Some(records), port), deadline).await
    }

    /// Returns the state of repair. Empty on a follower.
    ///
    /// # Errors
    /// Returns an error if the scheduler is restarting, or did not reply by `deadline`.
    pub async fn summary(&self, deadline: Instant) -> Result<RepairStatus, AskError> {
        self.slot.ask(RepairMessage::Summary, deadline).await
    }

    /// Notifies the scheduler that a storage node's receipts are now in the Raft log.
    ///
    /// If the scheduler is restarting, the message is lost. Its next scan then finds the new
    /// replicas.
    pub fn recorded(&self, node: NodeId, receipts: Vec<Receipt>) {
        let _ = self.slot.cast(RepairMessage::Recorded(node, receipts));
    }

    /// Notifies the scheduler that blobs may have got another class of disks.
    ///
    /// If the message is lost, the scheduler notices the change in its next round.
    pub fn classes_changed(&self) {
        let _ = self.slot.cast(RepairMessage::ClassesChanged);
    }

    /// Reports the current health of all storage nodes to the scheduler.
    pub fn observed(&self, observation: Observation) {
        let _ = self.slot.cast(RepairMessage::Observed(observation));
    }

    /// Makes the scheduler forget its progress, because the leadership may have changed.
    pub fn reset_progress(&self) {
        let _ = self.slot.cast(RepairMessage::Deposed);
    }
}
