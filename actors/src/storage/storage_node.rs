//! The data and connections that all actors and transfers of one storage node share.

use crate::storage::journal_table::JournalTable;
use crate::storage::replicator::ReplicatorHandle;
use crate::storage::stripe_memory::StripeMemory;
use dfs_core::health::slowness::{ReplicaLatencies, StragglerAllowance};
use dfs_core::limit::LATE_WRITES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::{CopyProof, Permission, Token};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BootId, ChunkId, Epoch, NodeId};
use dfs_core::types::time::ClusterTime;
use dfs_core::types::traffic::Traffic;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::{InventoryRecord, SlowPeer};
use dfs_engine::chunk_store::ChunkStore;
use dfs_engine::report_outbox::ReportOutbox;
use dfs_metadata::repair::recent_writes::RecentWrites;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{Destination, Peers};
use dfs_transport::world::{Entropy, Scope};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

/// The state that all actors and transfers of a storage node share. Clones share it too.
#[derive(Clone)]
pub struct StorageNode {
    /// The number of this storage node in the cluster.
    pub id: NodeId,
    /// Owns the background tasks of this node.
    pub scope: Scope,
    /// The source of random numbers for this node.
    pub entropy: Entropy,
    /// The chunks that this node stores.
    pub store: ChunkStore,
    /// The connections from this node to other nodes.
    pub peers: Peers,
    /// Copies chunks to other nodes in the background, after uploads and for repair.
    pub replicator: ReplicatorHandle,
    /// Reports about new or damaged replicas. Heartbeats carry them to the metadata leader.
    pub reports: ReportOutbox,
    /// How long other storage nodes take to store the chunks that this node sends them.
    pub latencies: MeasuredLatencies,
    /// Tracks whether clients are reading or writing chunks on this node.
    pub clients: ClientActivity,
    /// Totals of the completed transfers. Heartbeats carry them to the metadata leader.
    pub traffic: Arc<Mutex<Traffic>>,
    /// Recently uploaded chunks, which are deleted if it turns out that no file can use them.
    pub writes: Arc<Mutex<RecentWrites>>,
    /// Starts a check of `writes` early, because a chunk was sent again to a full disk.
    pub write_check: Arc<Notify>,
    /// Memory for the stripes of the leader's orders.
    pub order_stripes: StripeMemory,
    /// Memory for the stripes that this node decodes for readers.
    pub read_stripes: StripeMemory,
    /// The cluster time in the last reply of the metadata leader.
    pub time: LastClusterTime,
    /// The journals that this process has opened or closed.
    pub journals: Arc<Mutex<JournalTable>>,
    /// Set when the node stops. The streams of journals would otherwise outlast its wait for requests.
    pub is_stopping: watch::Sender<bool>,
    /// The random id of this process.
    pub boot: BootId,
}

/// The latest cluster time that a storage node knows. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LastClusterTime(Arc<AtomicU64>);

impl LastClusterTime {
    /// Records a cluster time that the metadata leader has sent.
    pub fn advance(&self, time: ClusterTime) {
        self.0.fetch_max(time.0, Ordering::Relaxed);
    }

    /// Resets the time to zero, because a metadata recovery can set the cluster time back.
    pub fn restart(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> ClusterTime {
        ClusterTime(self.0.load(Ordering::Relaxed))
    }
}

impl StorageNode {
    /// Returns the same node for an actor whose tasks belong to `scope`.
    #[must_use]
    pub fn with_scope(&self, scope: Scope) -> StorageNode {
        StorageNode { scope, ..self.clone() }
    }

    /// Checks that a request's token grants `permission`.
    ///
    /// Expiry is checked against the cluster time in the leader's last reply, so tokens do not
    /// expire while the leader is unreachable.
    ///
    /// # Errors
    /// [`Refusal::TokenInvalid`], [`Refusal::TokenExpired`] or [`Refusal::WaitingForKey`].
    pub fn check_token(
        &self,
        permission: &Permission<'_>,
        token: Option<&Token>,
    ) -> Result<(), Refusal> {
        if self.store.is_waiting_for_key() {
            return Err(Refusal::WaitingForKey);
        }

        let (key, token) = self.store.key().zip(token).ok_or(Refusal::TokenInvalid)?;
        key.check(permission, token, self.time.get())
    }

    /// Signs a proof for the metadata leader that this node has a durable replica of a chunk.
    #[must_use]
    pub fn prove(&self, chunk: ChunkId, epoch: Epoch, checksum: Digest, length: u32) -> CopyProof {
        self.store
            .key()
            .map_or(CopyProof::default(), |key| key.prove(chunk, epoch, checksum, length))
    }

    /// Remembers an upload's write, even a failed one, so that the chunk is deleted if no file uses
    /// it.
    pub fn record_write(&self, chunk: ChunkId, epoch: Epoch) {
        self.writes.lock().handle_write(InventoryRecord { chunk, epoch });

        // Free the earlier replicas before the upload fails for the space that they take.
        if epoch > Epoch::FIRST && self.store.load().is_full() {
            self.write_check.notify_one();
        }
    }

    /// Records how long a replica took to store a chunk after it had received the last byte.
    ///
    /// If the wait timed out, `latency` is the time that this node waited.
    pub fn record_latency(&self, replica: NodeAddress, latency: Duration) {
        let round_trip = self.peers.round_trip(&destination(replica)).unwrap_or_default();
        let now = self.latencies.started.elapsed();
        self.latencies.measurements.lock().record(replica.node, latency, round_trip, now);
    }
}

/// Clients count as active for this long after a transfer, because another one often follows.
///
/// Heartbeats only sample the activity, and one without clients ends a host's pause in repair.
const CLIENT_PAUSE: Duration = Duration::from_secs(1);

/// Tracks whether clients are using this storage node. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct ClientActivity(Arc<Mutex<ClientTransfers>>);

#[derive(Debug, Default)]
struct ClientTransfers {
    running: usize,
    last_end: Option<Instant>,
}

/// A guard that counts a client's transfer as running until it is dropped.
pub struct ClientTransfer(ClientActivity);

impl ClientActivity {
    /// Records that a client begins to read or write a chunk.
    #[must_use]
    pub fn begin(&self) -> ClientTransfer {
        self.0.lock().running += 1;
        ClientTransfer(self.clone())
    }

    /// Returns true if a client's transfer is running or has just ended.
    #[must_use]
    pub fn are_active(&self) -> bool {
        let transfers = self.0.lock();
        transfers.running > 0 || transfers.last_end.is_some_and(|end| end.elapsed() < CLIENT_PAUSE)
    }
}

impl Drop for ClientTransfer {
    fn drop(&mut self) {
        let ClientTransfer(activity) = self;
        let mut transfers = activity.0.lock();
        transfers.running -= 1;
        transfers.last_end = Some(Instant::now());
    }
}

/// The write latencies of other storage nodes, and the limits on waiting for slow ones.
///
/// Clones share them.
#[derive(Clone, Debug)]
pub struct MeasuredLatencies {
    /// The time from which the timestamps of the measurements count.
    started: Instant,
    measurements: Arc<Mutex<ReplicaLatencies>>,
    allowance: Arc<Mutex<StragglerAllowance>>,
    /// One permit for each acknowledged write that may wait for its replicas outside the pool.
    pub late_writes: Arc<Semaphore>,
}

impl Default for MeasuredLatencies {
    fn default() -> MeasuredLatencies {
        MeasuredLatencies {
            started: Instant::now(),
            measurements: Arc::default(),
            allowance: Arc::default(),
            late_writes: Arc::new(Semaphore::new(LATE_WRITES_MAX)),
        }
    }
}

impl MeasuredLatencies {
    /// Returns the storage nodes that store replicas much more slowly than the others.
    #[must_use]
    pub fn slow(&self) -> Vec<SlowPeer> {
        self.measurements.lock().slow(self.started.elapsed())
    }

    /// Returns what is left of the [`StragglerAllowance`].
    #[must_use]
    pub fn allowance(&self) -> Duration {
        self.allowance.lock().available(self.started.elapsed())
    }

    /// Subtracts a wait from the [`StragglerAllowance`].
    pub fn spend_allowance(&self, wait: Duration) {
        self.allowance.lock().spend(wait, self.started.elapsed());
    }
}

/// Returns a storage node's address, with the role and id that its certificate must show.
#[must_use]
pub fn destination(address: NodeAddress) -> Destination {
    Destination::storage(address.node, address.address)
}
