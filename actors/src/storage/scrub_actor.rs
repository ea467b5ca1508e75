//! `ScrubActor`: checks the chunks that this storage node has on its disk.
//!
//! - It reads every chunk once in `scrub_period_ms`. A damaged chunk is reported to the metadata
//!   leader, and repaired.
//! - At each start, it looks for replicas that the disk should have, but lacks (`disk_check`).
//! - Some minutes after each start and then daily, it compares all its chunks with the metadata
//!   (`inventory`). In between, it deletes the replicas that the leader lists as surplus.
//! - Within seconds of a write, it asks the leader about the new chunk, and deletes it if no file
//!   can use it (`recent_writes`).
//!
//! The first three walk the chunk index in key order, with pauses.

mod disk_check;
mod inventory;
mod recent_writes;

use crate::storage::storage_node::StorageNode;
use crate::storage::transfer::read_back::read_from_disk;
use dfs_core::id::BlobNumber;
use dfs_core::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::task::TaskName;
use dfs_core::wire::membership::InventoryRecord;
use dfs_engine::chunk_store::{RecordKey, StoreError, StoredChunk};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::address::HostAddress;
use dfs_transport::endpoint::Endpoint;
use dfs_transport::lock::Mutex;
use dfs_transport::world::OwnedTask;
use disk_check::DiskCheck;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// Scrubbing saves its position after any chunk that took longer than this, including the pause.
const SAVE_POSITION_AFTER: Duration = Duration::from_secs(10);
/// Number of chunks whose keys scrubbing reads from the index at once.
const SCRUB_PAGE: usize = 64;
/// Pause before scrubbing starts from the first chunk again.
const SCRUB_RESTART_PAUSE: Duration = Duration::from_secs(60);
/// The longest pause between two chunks. A small store therefore finishes its pass early.
const CHUNK_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// The [`ScrubActor`] receives no messages.
pub enum ScrubMessage {}

/// Counts the chunks that the metadata does not know, such as those it lost in a recovery.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnknownChunks {
    /// Number of chunks.
    pub chunks: u64,
    /// The disk space that the chunks use, in bytes.
    pub bytes: u64,
}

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
    /// The leader's latest list of surplus replicas on this node.
    surplus: watch::Sender<Vec<InventoryRecord>>,
    /// The progress of the search for missing replicas.
    check: watch::Sender<DiskCheck>,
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
            unrecorded: Arc::default(),
            hurry: Arc::default(),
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
    ///
    /// Replaces an earlier list if work on that list has not started yet.
    pub fn delete_surplus(&self, records: Vec<InventoryRecord>) {
        if !records.is_empty() {
            self.surplus.send_replace(records);
        }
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

    /// Returns a chunk's share of the scrub period, which is proportional to its size.
    fn time_budget(&self, chunk_bytes: u64, store_bytes: u64) -> Duration {
        let period = Duration::from_millis(self.period_ms.load(Ordering::Relaxed));
        period.mul_f64(chunk_bytes as f64 / store_bytes as f64).min(CHUNK_PAUSE_MAX)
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
    async fn compare_with_metadata(self) -> Infallible {
        tokio::select! {
            biased;
            never = self.check_disk_on_request() => never,
            never = self.take_inventories() => never,
        }
    }

    /// Reads all chunks in an endless loop, at a pace of one pass per scrub period.
    async fn scrub(self) -> Infallible {
        // If the saved position cannot be read, start with the first chunk.
        let mut saved_position = self.node.store.scrubbed().await.unwrap_or_default();

        loop {
            if let Err(error) = self.scrub_pass(saved_position.take()).await {
                tracing::warn!(%error, "cannot list the chunks for scrubbing; starting again");
            }

            let _ = self.node.store.save_scrubbed(None).await;
            sleep(self.node.entropy.jitter(SCRUB_RESTART_PAUSE)).await;
        }
    }

    /// Reads all chunks whose keys follow `after`.
    async fn scrub_pass(&self, mut after: Option<RecordKey>) -> Result<(), StoreError> {
        let store = &self.node.store;
        let mut last_readable = None;
        // Stop at the current last key, so that the pass ends even while new chunks arrive. The
        // next pass reads them.
        let end = store.last().await?;

        loop {
            let chunks = store.list(after, SCRUB_PAGE).await?;
            let store_bytes = store.load().chunk_bytes.max(1);
            let chunks_in_pass = chunks.iter().take_while(|chunk| Some(chunk.key) <= end);

            for chunk in chunks_in_pass.clone() {
                let start = Instant::now();
                if self.verify(chunk, last_readable).await {
                    last_readable = Some(chunk.key);
                }
                after = Some(chunk.key);

                // Sleep for the rest of the chunk's time budget. Do so in steps, because the scrub
                // period may change.
                let budget = || self.handle.time_budget(chunk.bytes, store_bytes);
                while start.elapsed() < budget() {
                    let remaining_time = budget().saturating_sub(start.elapsed());
                    sleep(SCRUB_RESTART_PAUSE.min(remaining_time)).await;
                }

                if start.elapsed() > SAVE_POSITION_AFTER {
                    let _ = store.save_scrubbed(after).await;
                }
            }

            // Ignore errors such as a full disk: after a restart, scrubbing merely resumes from an
            // earlier position.
            let _ = store.save_scrubbed(after).await;
            if chunks_in_pass.count() < SCRUB_PAGE {
                return Ok(());
            }
        }
    }

    /// Reads a chunk from disk, and returns true if it is intact.
    ///
    /// `last_readable` is a chunk that was read successfully just before. It helps to tell a
    /// damaged chunk from an offline disk.
    async fn verify(&self, chunk: &StoredChunk, last_readable: Option<RecordKey>) -> bool {
        let outcome =
            read_from_disk(&self.node, chunk.key, last_readable, SCRUB_RESTART_PAUSE).await;
        if let Err(refusal) = &outcome
            && !matches!(refusal, Refusal::ChunkMissing | Refusal::Stopping)
        {
            tracing::warn!(chunk = %chunk.key, %refusal, "scrubbing cannot verify a chunk");
        }

        outcome.is_ok()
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
