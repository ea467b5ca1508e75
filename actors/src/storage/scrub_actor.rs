//! `ScrubActor`: checks the chunks that this storage node has on its disk.
//!
//! - It reads every chunk once in `scrub_period_ms`. A damaged chunk is reported to the metadata leader, and repaired.
//! - Some minutes after each start and then daily, it compares all its chunks with the metadata (`inventory`). In between,
//!   it deletes the copies that the leader names as surplus.
//! - It asks about new chunks within seconds, and deletes those that no file can use (`recent_writes`).
//!
//! The first two tasks go through the index in the order of its keys, with pauses.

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
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// Scrubbing saves its position at once if it has spent more time than this on one chunk.
const SAVED_PAUSE: Duration = Duration::from_secs(10);
/// Number of chunks whose keys scrubbing reads from the index at once.
const SCRUB_PAGE: usize = 64;
/// Pause before scrubbing starts from the first chunk again.
const SCRUB_RESTART_PAUSE: Duration = Duration::from_secs(60);
/// Longest pause between two chunks. A small store is read more often than necessary.
const CHUNK_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// The [`ScrubActor`] receives no messages.
pub enum ScrubMessage {}

/// The chunks on a disk that belong to another history of the metadata.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnknownChunks {
    /// Number of chunks.
    pub chunks: u64,
    /// Bytes on disk that they use.
    pub bytes: u64,
}

/// A handle to the [`ScrubActor`], which stays valid when the actor restarts.
#[derive(Clone, Debug)]
pub struct ScrubHandle {
    /// The reference to the actor.
    pub slot: ActorSlot<ScrubMessage>,
    /// The chunks whose ids the metadata has not given out.
    unknown: Arc<Mutex<UnknownChunks>>,
    /// The last value of [`HeartbeatReply::discarded_before`](dfs_core::wire::membership::HeartbeatReply::discarded_before).
    discarded_before: Arc<Mutex<Option<BlobNumber>>>,
    /// The time in which all chunks are read once, in milliseconds.
    period_ms: Arc<AtomicU64>,
    /// The copies that the leader has last named as surplus.
    surplus: watch::Sender<Vec<InventoryRecord>>,
    /// True once the chunks were compared with the metadata since the start of the node.
    is_checked: Arc<AtomicBool>,
    /// Asks for an early inventory.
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
            is_checked: Arc::default(),
            hurry: Arc::default(),
            surplus: watch::Sender::default(),
        }
    }
}

impl ScrubHandle {
    /// Begins an inventory as soon as possible.
    pub fn take_inventory(&self) {
        self.hurry.notify_one();
    }

    /// Deletes these copies if the leader permits it. Replaces an earlier list that was not begun yet.
    pub fn delete_surplus(&self, records: Vec<InventoryRecord>) {
        if !records.is_empty() {
            self.surplus.send_replace(records);
        }
    }

    /// Takes over the current settings of the cluster.
    pub fn change_settings(&self, settings: &ClusterSettings) {
        self.period_ms.store(settings.scrub_period_ms, Ordering::Relaxed);
    }

    /// Returns the chunks that belong to another history of the metadata, according to the last inventory.
    #[must_use]
    pub fn unknown_chunks(&self) -> UnknownChunks {
        *self.unknown.lock()
    }

    /// Returns true if the node has reported all chunks that were missing at its start.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.is_checked.load(Ordering::Relaxed)
    }

    /// Records that the node has reported all chunks that were missing at its start.
    pub fn set_checked(&self) {
        self.is_checked.store(true, Ordering::Relaxed);
    }

    /// Begins an inventory if an operator has given up the chunks of other histories since the last call.
    pub fn follow_discards(&self, before: BlobNumber) {
        let previous = self.discarded_before.lock().replace(before);
        if previous.is_some_and(|previous| previous < before) {
            self.take_inventory();
        }
    }

    /// Returns how long scrubbing may take for a chunk of this size if the store has `total` bytes.
    fn share(&self, bytes: u64, total: u64) -> Duration {
        let period = Duration::from_millis(self.period_ms.load(Ordering::Relaxed));
        period.mul_f64(bytes as f64 / total as f64).min(CHUNK_PAUSE_MAX)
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
    /// Reads all chunks again and again, so slowly that it takes as long as the setting says.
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
        let mut readable = None;
        // New chunks have higher keys. They are read the next time, so that each pass ends.
        let end = store.last().await?;

        loop {
            let chunks = store.list(after, SCRUB_PAGE).await?;
            let total = store.load().chunk_bytes.max(1);
            let known = chunks.iter().take_while(|chunk| Some(chunk.key) <= end);
            for chunk in known.clone() {
                let began = Instant::now();
                if self.verify(chunk, readable).await {
                    readable = Some(chunk.key);
                }
                after = Some(chunk.key);
                // The setting can change meanwhile.
                while began.elapsed() < self.handle.share(chunk.bytes, total) {
                    let rest = self.handle.share(chunk.bytes, total).saturating_sub(began.elapsed());
                    sleep(SCRUB_RESTART_PAUSE.min(rest)).await;
                }
                if began.elapsed() > SAVED_PAUSE {
                    let _ = store.save_scrubbed(after).await;
                }
            }
            // If this fails, for example because the disk is full, an earlier position is saved.
            let _ = store.save_scrubbed(after).await;
            if known.count() < SCRUB_PAGE {
                return Ok(());
            }
        }
    }

    /// Reads a chunk from the disk and checks it. Returns true if it is intact. `readable` is a chunk that the disk has
    /// just read.
    async fn verify(&self, chunk: &StoredChunk, readable: Option<RecordKey>) -> bool {
        let checked = read_from_disk(&self.node, chunk.key, readable, SCRUB_RESTART_PAUSE).await;
        if let Err(refusal) = &checked
            && !matches!(refusal, Refusal::ChunkMissing | Refusal::Stopping)
        {
            tracing::warn!(chunk = %chunk.key, %refusal, "scrubbing cannot verify a chunk");
        }
        checked.is_ok()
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
        let inventories = scope.spawn_permanent(TaskName::Inventory, arguments.clone().take_inventories());
        let recent_writes = scope.spawn_permanent(TaskName::RecentWrites, arguments.clone().check_recent_writes());
        Ok(ScrubState {
            tasks: [inventories, recent_writes, scope.spawn_permanent(TaskName::Scrub, arguments.scrub())],
        })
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
