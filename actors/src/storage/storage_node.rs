//! The data and connections that all actors and transfers of one storage node share.

use crate::storage::replicator::ReplicatorHandle;
use dfs_core::checksum::Digest;
use dfs_core::id::{ChunkId, Epoch, NodeId, Role};
use dfs_core::recent_writes::RecentWrites;
use dfs_core::refusal::Refusal;
use dfs_core::slowness::{ReplicaLatencies, SlowPeer};
use dfs_core::time::ClusterTime;
use dfs_core::token::{CopyProof, Permission, Token};
use dfs_core::traffic::Traffic;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::membership::InventoryRecord;
use dfs_engine::chunk_store::ChunkStore;
use dfs_engine::report_outbox::ReportOutbox;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{Destination, Peers};
use dfs_transport::world::{Entropy, Scope};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The data and connections that all actors and transfers of a storage node share. Clones refer to the same ones.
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
    /// Reports about chunks, such as new or damaged copies. Heartbeats send them to the metadata leader.
    pub reports: ReportOutbox,
    /// How long other storage nodes take to store copies that this node sends.
    pub latencies: MeasuredLatencies,
    /// The transfers of clients that use this node now.
    pub clients: ClientActivity,
    /// The transfers that this node has completed. Heartbeats send the totals to the metadata leader.
    pub traffic: Arc<Mutex<Traffic>>,
    /// The chunks of uploads that may turn out to be left over.
    pub writes: Arc<Mutex<RecentWrites>>,
    /// The cluster time in the last reply of the metadata leader.
    pub time: LastClusterTime,
}

/// The latest cluster time that a storage node knows. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LastClusterTime(Arc<AtomicU64>);

impl LastClusterTime {
    /// Records a cluster time that the metadata leader has sent.
    pub fn advance(&self, time: ClusterTime) {
        self.0.fetch_max(time.0, Ordering::Relaxed);
    }

    /// Forgets the time. A recovery of the metadata can continue with an earlier one.
    pub fn restart(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn get(&self) -> ClusterTime {
        ClusterTime(self.0.load(Ordering::Relaxed))
    }
}

impl StorageNode {
    /// Returns the same node for an actor whose tasks belong to `scope`.
    #[must_use]
    pub fn with_scope(&self, scope: Scope) -> StorageNode {
        StorageNode { scope, ..self.clone() }
    }

    /// Checks that the token of a request permits it. Without a reply of the metadata leader, tokens do not expire.
    ///
    /// # Errors
    /// [`Refusal::TokenInvalid`] or [`Refusal::TokenExpired`].
    pub fn check_token(&self, permission: &Permission<'_>, token: Option<&Token>) -> Result<(), Refusal> {
        let (key, token) = self.store.key().zip(token).ok_or(Refusal::TokenInvalid)?;
        key.check(permission, token, self.time.get())
    }

    /// Proves to the metadata leader that this node has a durable copy of a chunk.
    #[must_use]
    pub fn prove(&self, chunk: ChunkId, epoch: Epoch, checksum: Digest, length: u32) -> CopyProof {
        self.store.key().map_or(CopyProof::default(), |key| key.prove(chunk, epoch, checksum, length))
    }

    /// Records that a write for an upload has ended, whether it has succeeded or not.
    pub fn record_write(&self, chunk: ChunkId, epoch: Epoch) {
        self.writes.lock().handle_write(InventoryRecord { chunk, epoch });
    }

    /// Records how long a replica took to store a chunk after it had received the last byte.
    ///
    /// If this node gave up waiting, `took` is the time that it waited.
    pub fn record_latency(&self, replica: NodeAddress, took: Duration) {
        let round_trip = self.peers.round_trip(&destination(replica)).unwrap_or_default();
        let now = self.latencies.started.elapsed();
        self.latencies.paces.lock().record(replica.node, took, round_trip, now);
    }
}

/// How long after a transfer of a client the next one probably follows.
const CLIENT_PAUSE: Duration = Duration::from_millis(100);

/// The transfers of clients that use this storage node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClientActivity(Arc<Mutex<ClientTransfers>>);

#[derive(Debug, Default)]
struct ClientTransfers {
    running: usize,
    last_end: Option<Instant>,
}

/// A running transfer of a client. It ends when this is dropped.
pub struct ClientTransfer(ClientActivity);

impl ClientActivity {
    /// Records that a client begins to read or write a chunk.
    #[must_use]
    pub fn begin(&self) -> ClientTransfer {
        self.0.lock().running += 1;
        ClientTransfer(self.clone())
    }

    /// Returns true if a client uses this node now.
    #[must_use]
    pub fn are_active(&self) -> bool {
        let transfers = self.0.lock();
        transfers.running > 0 || transfers.last_end.is_some_and(|end| end.elapsed() < CLIENT_PAUSE)
    }
}

impl Drop for ClientTransfer {
    fn drop(&mut self) {
        let mut transfers = self.0.0.lock();
        transfers.running -= 1;
        transfers.last_end = Some(Instant::now());
    }
}

/// How long other storage nodes take to store copies, measured by this node. Clones share the measurements.
#[derive(Clone, Debug)]
pub struct MeasuredLatencies {
    started: Instant,
    paces: Arc<Mutex<ReplicaLatencies>>,
}

impl Default for MeasuredLatencies {
    fn default() -> MeasuredLatencies {
        MeasuredLatencies { started: Instant::now(), paces: Arc::default() }
    }
}

impl MeasuredLatencies {
    /// Returns the storage nodes that store copies much more slowly than others, as measured by this node.
    #[must_use]
    pub fn slow(&self) -> Vec<SlowPeer> {
        self.paces.lock().slow(self.started.elapsed())
    }
}

/// Returns where to connect to a storage node, and which role and node number its certificate must show.
#[must_use]
pub fn destination(address: NodeAddress) -> Destination {
    Destination { address: address.address, role: Role::Storage, node: Some(address.node) }
}
