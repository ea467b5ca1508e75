//! `ChunkStoreActor`: serves reads and writes of stored chunks, and ends the node if its disk has failed.
//!
//! The actor receives requests of clients ([`Service::Chunks`]) and of other storage nodes ([`Service::Replicas`]). It
//! is part of the storage node's supervision tree. If the disk has failed, the actor fails at every restart, so that
//! the supervisor gives up and the node ends with that reason.
//!
//! There are separate limits for concurrent reads, checks of copies, writes from clients, and writes from other storage
//! nodes. One client can use only a part of the first three.

use crate::runtime::listener::{AdmittedRequest, Route};
use crate::runtime::meter::Meter;
use crate::storage::storage_node::StorageNode;
use crate::storage::transfer::{check, held, primary_write, read, replica_write};
use dfs_core::id::Role;
use dfs_core::limit::{
    COPY_CHECKS_MAX, COPY_CHECKS_PER_CLIENT_MAX, PRIMARY_WRITES_MAX, PRIMARY_WRITES_PER_CLIENT_MAX, REPLICA_WRITES_MAX,
    STORE_READS_MAX, STORE_READS_PER_CLIENT_MAX,
};
use dfs_core::refusal::Refusal;
use dfs_core::task::TaskName;
use dfs_core::wire::chunk::{CheckCopies, HeldChunks, ReadChunk, WriteChunk, WriteReplica};
use dfs_core::wire::request::{CHUNKS, REPLICAS};
use dfs_core::wire::{Request, Service};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::identity::PeerIdentity;
use dfs_transport::share::ClientShares;
use dfs_transport::world::OwnedTask;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Why the actor fails, and cannot start again while this process runs.
const DISK_FAILED: &str = "the disk failed; the store takes no more work";

/// A message to the [`ChunkStoreActor`].
pub enum ChunkStoreMessage {
    /// Serve this request to read or write chunks.
    Serve(AdmittedRequest),
}

/// Returns the routes by which the `ListenerActor` passes requests for chunks to the [`ChunkStoreActor`]. `slot` refers
/// to that actor.
#[must_use]
pub fn routes(slot: &ActorSlot<ChunkStoreMessage>) -> Vec<Route> {
    let transfers = STORE_READS_MAX + PRIMARY_WRITES_MAX;
    let of_one_client = STORE_READS_PER_CLIENT_MAX + PRIMARY_WRITES_PER_CLIENT_MAX;
    let route = |requests, permits| Route::new(requests, "ChunkStoreActor", permits, slot, ChunkStoreMessage::Serve);
    vec![route(CHUNKS, 4 * transfers).shared(4 * of_one_client), route(REPLICAS, 2 * REPLICA_WRITES_MAX)]
}

/// The actor that serves reads and writes of chunks. Its meter shows how many of them run.
pub struct ChunkStoreActor(pub Meter);

/// Limits how many transfers of one kind, such as reads, run at the same time, in total and for each client.
#[derive(Clone)]
struct Pool {
    permits: Arc<Semaphore>,
    shares: Arc<ClientShares>,
}

impl Pool {
    /// Waits until a transfer for `peer` may start, and returns the permits to hold until it ends. The first one counts
    /// towards the client's own limit, and is `None` for nodes. The second one counts towards the limit of all
    /// transfers. A client that has reached its limit does not delay others.
    async fn permit(&self, peer: &PeerIdentity) -> (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit) {
        const OPEN: &str = "pools are never closed";
        let share = match self.shares.of(peer) {
            Some(share) => Some(share.acquire_owned().await.expect(OPEN)),
            None => None,
        };
        (share, self.permits.clone().acquire_owned().await.expect(OPEN))
    }
}

/// The state of a running [`ChunkStoreActor`].
pub struct ChunkStoreState {
    node: StorageNode,
    reads: Pool,
    checks: Pool,
    primary_writes: Pool,
    replica_writes: Pool,
    #[allow(dead_code, reason = "held: the watch ends with the actor")]
    watch: OwnedTask<()>,
}

impl ChunkStoreState {
    /// Starts a task that serves the request once it gets a permit.
    fn serve(&self, admitted: AdmittedRequest) {
        let node = self.node.clone();
        let (reads, primary_writes) = (self.reads.clone(), self.primary_writes.clone());
        let (replica_writes, checks) = (self.replica_writes.clone(), self.checks.clone());
        admitted.serve(&self.node.scope, move |inbound| async move {
            let peer = inbound.peer.clone();
            let is_transfer =
                [ReadChunk::METHOD, WriteChunk::METHOD].contains(&inbound.method) && peer.role != Role::Storage;
            let _transfer = (inbound.service == Service::Chunks && is_transfer).then(|| node.clients.begin());
            // Without the boxes, every request would copy the largest of the futures.
            match (inbound.service, inbound.method) {
                (Service::Chunks, ReadChunk::METHOD) => Box::pin(read::serve(node, reads.permit(&peer), inbound)).await,
                (Service::Chunks, HeldChunks::METHOD) => {
                    Box::pin(held::serve(node, reads.permit(&peer), inbound)).await
                }
                (Service::Chunks, CheckCopies::METHOD) => {
                    Box::pin(check::serve(node, checks.permit(&peer), inbound)).await
                }
                (Service::Chunks, WriteChunk::METHOD) => {
                    Box::pin(primary_write::serve(node, primary_writes.permit(&peer), inbound)).await;
                }
                (Service::Replicas, WriteReplica::METHOD) => {
                    Box::pin(replica_write::serve(node, replica_writes.permit(&peer), inbound)).await;
                }
                _ => drop(inbound.exchange.refuse(Refusal::UnknownMethod).await),
            }
        });
    }
}

impl Actor for ChunkStoreActor {
    type Msg = ChunkStoreMessage;
    type State = ChunkStoreState;
    type Arguments = StorageNode;

    async fn pre_start(
        &self,
        _: ActorRef<ChunkStoreMessage>,
        node: StorageNode,
    ) -> Result<ChunkStoreState, ActorProcessingErr> {
        if node.store.is_failed() {
            return Err(DISK_FAILED.into());
        }

        let store = node.store.clone();
        let watch = node.scope.spawn_permanent(TaskName::StoreHealth, async move {
            store.failed().await;
            DISK_FAILED
        });
        let pool = |name, limit, each| {
            let permits = Arc::new(Semaphore::new(limit));
            self.0.watch_pool(name, &permits, limit);
            Pool { permits, shares: Arc::new(ClientShares::new(each).with_gateways(limit)) }
        };
        Ok(ChunkStoreState {
            node,
            reads: pool("chunk_reads", STORE_READS_MAX, STORE_READS_PER_CLIENT_MAX),
            checks: pool("copy_checks", COPY_CHECKS_MAX, COPY_CHECKS_PER_CLIENT_MAX),
            primary_writes: pool("primary_writes", PRIMARY_WRITES_MAX, PRIMARY_WRITES_PER_CLIENT_MAX),
            replica_writes: pool("replica_writes", REPLICA_WRITES_MAX, REPLICA_WRITES_MAX),
            watch,
        })
    }

    async fn handle(
        &self,
        _: ActorRef<ChunkStoreMessage>,
        message: ChunkStoreMessage,
        state: &mut ChunkStoreState,
    ) -> Result<(), ActorProcessingErr> {
        let ChunkStoreMessage::Serve(admitted) = message;
        state.serve(admitted);
        Ok(())
    }
}
