//! `ScrubActor`: checks the chunks that this storage node has on its disk.
//!
//! - It reads every chunk once in `scrub_period_ms`. A damaged chunk is reported to the metadata
//!   leader, and repaired (`scrub`).
//! - After a crash, it looks for replicas that the disk should have, but lacks (`disk_check`).
//! - Some minutes after each start, and regularly, it compares all its chunks with the metadata
//!   (`inventory`). In between, it deletes the replicas that the leader lists as surplus.
//! - Within seconds of a write, it asks the leader about the new chunk, and deletes it if no file
//!   can use it (`recent_writes`).
//!
//! The first three are [paced scans](dfs_metadata::repair::scan) of the chunk index, in key order.

mod disk_check;
mod inventory;
mod recent_writes;
mod scan_log;
mod scrub;

use crate::storage::storage_node::StorageNode;
use dfs_core::model::{ScanKind, ScanStatus};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::BlobNumber;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::membership::InventoryRecord;
use dfs_metadata::repair::disk_scan::{RollbackDetector, UnknownChunks};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::world::OwnedTask;
use disk_check::DiskCheck;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Maximum number of surplus replicas that wait for their deletion. An inventory finds the rest.
const SURPLUS_MAX: usize = 16 * 1024;

/// The [`ScrubActor`] receives no messages.
pub enum ScrubMessage {}

/// A handle to the [`ScrubActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug)]
pub struct ScrubHandle {
    /// The reference to the actor.
    pub slot: ActorSlot<ScrubMessage>,
    /// The chunks whose ids the current metadata never allocated.
    unknown: Arc<Mutex<UnknownChunks>>,
    /// The leader's last reported blob number below which unknown chunks may be deleted.
    discarded_before: Arc<Mutex<Option<BlobNumber>>>,
    /// The time in which all chunks are read once, in milliseconds.
    period_ms: Arc<AtomicU64>,
    /// The replicas that the leader has listed as surplus, until the inventory task takes them.
    surplus: watch::Sender<BTreeSet<InventoryRecord>>,
    /// The latest progress of each scan.
    scans: Arc<Mutex<BTreeMap<ScanKind, ScanStatus>>>,
    /// The progress of the search for missing replicas.
    check: watch::Sender<DiskCheck>,
    rollbacks: Arc<Mutex<RollbackDetector>>,
    /// The time from which the clock of `rollbacks` counts.
    created_at: Instant,
    /// A lower bound on the replicas that recovered metadata lacks, until all are read back.
    unrecorded: Arc<AtomicU64>,
    /// Wakes the inventory task before its next run is due.
    hurry: Arc<Notify>,
}

impl Default for ScrubHandle {
    fn default() -> ScrubHandle {
        let period_ms = Arc::new(ClusterSettings::default().scrub_period_ms.into());
        ScrubHandle {
            slot: ActorSlot::default(),
            unknown: Arc::default(),
            discarded_before: Arc::default(),
            period_ms,
            check: watch::Sender::default(),
            rollbacks: Arc::default(),
            created_at: Instant::now(),
            unrecorded: Arc::default(),
            hurry: Arc::default(),
            scans: Arc::default(),
            surplus: watch::Sender::default(),
        }
    }
}

impl ScrubHandle {
    /// Starts an inventory, which compares the stored chunks with the metadata, as soon as
    /// possible.
    pub fn take_inventory(&self) {
        self.hurry.notify_one();
    }

    /// Schedules these surplus replicas for deletion, which the leader still has to confirm.
    pub fn delete_surplus(&self, records: Vec<InventoryRecord>) {
        if !records.is_empty() {
            self.surplus.send_modify(|queue| {
                let free_slots = SURPLUS_MAX - queue.len();
                queue.extend(records.into_iter().take(free_slots));
            });
        }
    }

    /// Returns the progress of scrubbing, the inventory and the disk check.
    #[must_use]
    pub fn scans(&self) -> Vec<ScanStatus> {
        self.scans.lock().values().copied().collect()
    }

    /// Applies the current cluster settings.
    pub fn change_settings(&self, settings: &ClusterSettings) {
        self.period_ms.store(settings.scrub_period_ms, Ordering::Relaxed);
    }

    /// Returns the last inventory's count of chunks that the metadata lost track of in a recovery.
    #[must_use]
    pub fn unknown_chunks(&self) -> UnknownChunks {
        *self.unknown.lock()
    }

    /// Returns true once this process has compared its disk with the metadata and reported any
    /// losses.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        *self.check.borrow() == DiskCheck::Done
    }

    /// Records that this process has compared its disk with the metadata and reported any losses.
    pub fn set_checked(&self) {
        self.check.send_replace(DiskCheck::Done);
    }

    /// Returns a lower bound on the replicas that this node must report because of a recovery.
    #[must_use]
    pub fn unrecorded_replicas(&self) -> u64 {
        self.unrecorded.load(Ordering::Relaxed)
    }

    /// Starts a search for missing replicas. The node is unchecked until it has ended.
    pub fn check_disk(&self) {
        self.check.send_replace(DiskCheck::Pending);
    }

    /// Checks the disk if the leader's `time` shows that this machine may have been rolled back.
    pub fn follow_time(&self, time: ClusterTime) {
        if self.rollbacks.lock().handle_time(time, self.created_at.elapsed()) {
            tracing::warn!("this machine was paused or rolled back; checking its disk");
            self.check_disk();
        }
    }

    /// Waits until the node [is checked](Self::is_checked).
    pub async fn until_checked(&self) {
        let _ = self.check.subscribe().wait_for(|check| *check == DiskCheck::Done).await;
    }

    /// Starts an inventory if `discarded_before` increased since the last call.
    ///
    /// It increases when an operator discards the chunks that the metadata lost track of in a
    /// recovery. The inventory then deletes them.
    pub fn follow_discards(&self, discarded_before: BlobNumber) {
        let previous = self.discarded_before.lock().replace(discarded_before);
        if previous.is_some_and(|previous| previous < discarded_before) {
            self.take_inventory();
        }
    }
}

/// The arguments for starting a [`ScrubActor`].
#[derive(Clone)]
pub struct ScrubArguments {
    /// The handle through which others reach this actor.
    pub handle: ScrubHandle,
    /// The storage node whose chunks are checked.
    pub node: StorageNode,
    /// The network endpoint of this node.
    pub endpoint: Endpoint,
    /// The configured addresses of metadata nodes, used to find the leader.
    pub seeds: Vec<HostAddress>,
}

/// The actor that checks the chunks of a storage node.
pub struct ScrubActor;

/// The state of a running [`ScrubActor`].
pub struct ScrubState {
    #[allow(dead_code, reason = "held: they end with the actor")]
    tasks: [OwnedTask<()>; 3],
}

impl ScrubArguments {
    /// Runs disk checks and inventories side by side, so that neither waits for the other.
    async fn compare_with_metadata(self) -> ! {
        self.node.store.until_unlocked().await;
        tokio::select! {
            biased;
            never = self.check_disk_on_request() => never,
            never = self.take_inventories() => never,
        }
    }
}

impl Actor for ScrubActor {
    type Msg = ScrubMessage;
    type State = ScrubState;
    type Arguments = ScrubArguments;

    async fn pre_start(
        &self,
        _: ActorRef<ScrubMessage>,
        arguments: ScrubArguments,
    ) -> Result<ScrubState, ActorProcessingErr> {
        let scope = arguments.node.scope.clone();
        let inventories =
            scope.spawn_permanent(TaskName::Inventory, arguments.clone().compare_with_metadata());
        let recent_writes =
            scope.spawn_permanent(TaskName::RecentWrites, arguments.clone().check_recent_writes());
        let scrubbing = scope.spawn_permanent(TaskName::Scrub, arguments.scrub());

        Ok(ScrubState { tasks: [inventories, recent_writes, scrubbing] })
    }

    async fn handle(
        &self,
        _: ActorRef<ScrubMessage>,
        message: ScrubMessage,
        _: &mut ScrubState,
    ) -> Result<(), ActorProcessingErr> {
        match message {}
    }
}
