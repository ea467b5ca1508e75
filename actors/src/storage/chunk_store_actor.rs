//! `ChunkStoreActor`: serves chunk reads and writes, and makes the node exit if its disk fails.
//!
//! The actor receives requests from clients ([`Service::Chunks`]) and from other storage nodes
//! ([`Service::Replicas`]). It is part of the storage node's supervision tree. After a disk
//! failure, the actor fails at every restart, until it reaches the supervisor's restart limit and
//! the node exits with that reason.
//!
//! There are separate concurrency limits for reads, replica checks, writes from clients, and writes
//! from other storage nodes. A single client can use only a share of the first three.

use crate::runtime::listener::{AdmittedRequest, Route};
use crate::runtime::meter::Meter;
use crate::storage::storage_node::StorageNode;
use crate::storage::transfer::{
    check, held, journal, ordered_write, primary_write, read, read_ranges, replica_write,
};
use dfs_core::limit::{
    COPY_CHECKS_MAX, COPY_CHECKS_PER_CLIENT_MAX, PRIMARY_WRITES_MAX, PRIMARY_WRITES_PER_CLIENT_MAX,
    REPLICA_WRITES_MAX, STORE_READS_MAX, STORE_READS_PER_CLIENT_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;
use dfs_core::wire::chunk::{
    CheckCopies, CopyChunks, HeldChunks, ReadChunks, ReadRanges, WriteChunk, WriteReplica,
};
use dfs_core::wire::journal::{CloseJournal, WriteJournal};
use dfs_core::wire::request::{CHUNKS, REPLICAS};
use dfs_core::wire::{Request, Service};
use dfs_supervision::slot::ActorSlot;
use dfs_transport::identity::PeerIdentity;
use dfs_transport::share::ClientShares;
use dfs_transport::world::OwnedTask;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The actor's error after a disk failure. The failure lasts until the process exits.
const DISK_FAILED: &str = "the disk failed; the store no longer accepts requests";
/// The listener admits this many times more client requests than can run at once. The rest queue.
const CLIENT_ADMISSION_FACTOR: usize = 4;
/// The listener admits this many times more replica writes than can run at once. The rest queue.
const REPLICA_ADMISSION_FACTOR: usize = 2;

/// A message to the [`ChunkStoreActor`].
pub enum ChunkStoreMessage {
    /// Serve this request to read or write chunks.
    Serve(AdmittedRequest),
}

/// Creates the listener's routes to the [`ChunkStoreActor`] in `slot`.
#[must_use]
pub fn routes(slot: &ActorSlot<ChunkStoreMessage>) -> Vec<Route> {
    let transfers = STORE_READS_MAX + PRIMARY_WRITES_MAX;
    let transfers_per_client = STORE_READS_PER_CLIENT_MAX + PRIMARY_WRITES_PER_CLIENT_MAX;

    let route = |requests, permits| {
        Route::new(requests, "ChunkStoreActor", permits, slot, ChunkStoreMessage::Serve)
    };
    vec![
        route(CHUNKS, CLIENT_ADMISSION_FACTOR * transfers)
            .shared(CLIENT_ADMISSION_FACTOR * transfers_per_client),
        route(REPLICAS, REPLICA_ADMISSION_FACTOR * REPLICA_WRITES_MAX),
    ]
}

/// The actor that serves chunk reads and writes. It reports its pools' usage to the meter.
pub struct ChunkStoreActor(pub Meter);

/// Limits the concurrent transfers of one kind, such as reads, in total and per client.
#[derive(Clone)]
struct Pool {
    permits: Arc<Semaphore>,
    shares: Arc<ClientShares>,
}

/// The permits that a transfer holds until it ends.
struct TransferPermits {
    /// Counts towards the client's own limit. `None` if the peer is a node.
    _share: Option<OwnedSemaphorePermit>,
    /// Counts towards the pool's total limit.
    _total: OwnedSemaphorePermit,
}

impl Pool {
    /// Waits until a transfer for `peer` may start.
    async fn permit(&self, peer: &PeerIdentity) -> TransferPermits {
        const OPEN: &str = "pools are never closed";

        // Wait for the client's share first, so that a client at its limit does not delay others.
        let share = match self.shares.of(peer) {
            Some(share) => Some(share.acquire_owned().await.expect(OPEN)),
            None => None,
        };
        let total = self.permits.clone().acquire_owned().await.expect(OPEN);

        TransferPermits { _share: share, _total: total }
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
        let reads = self.reads.clone();
        let primary_writes = self.primary_writes.clone();
        let replica_writes = self.replica_writes.clone();
        let checks = self.checks.clone();

        admitted.serve(&self.node.scope, move |inbound| async move {
            let peer = inbound.peer.clone();
            let is_client_transfer = inbound.service == Service::Chunks
                && [ReadChunks::METHOD, ReadRanges::METHOD, WriteChunk::METHOD]
                    .contains(&inbound.method)
                && peer.role != Role::Storage;
            let is_forwarded_write =
                (inbound.service, inbound.method) == (Service::Replicas, WriteReplica::METHOD);
            // Count the transfer as client activity, which throttles repair.
            let _transfer =
                (is_client_transfer || is_forwarded_write).then(|| node.clients.begin());

            // Box each handler. Otherwise every request's future would be as large as the largest
            // one.
            match (inbound.service, inbound.method) {
                (Service::Chunks, ReadChunks::METHOD) => {
                    Box::pin(read::serve(node, reads.permit(&peer), inbound)).await
                }
                (Service::Chunks, ReadRanges::METHOD) => {
                    let rebuild_permit = checks.permit(&peer);
                    Box::pin(read_ranges::serve(node, reads.permit(&peer), rebuild_permit, inbound))
                        .await
                }
                (Service::Chunks, HeldChunks::METHOD) => {
                    Box::pin(held::serve(node, reads.permit(&peer), inbound)).await
                }
                (Service::Chunks, CheckCopies::METHOD) => {
                    Box::pin(check::serve(node, checks.permit(&peer), inbound)).await
                }
                (Service::Chunks, WriteChunk::METHOD) => {
                    Box::pin(primary_write::serve(node, primary_writes.permit(&peer), inbound))
                        .await;
                }
                (Service::Chunks, WriteJournal::METHOD) => {
                    Box::pin(journal::serve_stream(node, inbound)).await;
                }
                (Service::Chunks, CloseJournal::METHOD) => {
                    Box::pin(journal::serve_closing(node, inbound)).await;
                }
                (Service::Replicas, WriteReplica::METHOD) => {
                    Box::pin(replica_write::serve(node, replica_writes.permit(&peer), inbound))
                        .await;
                }
                (Service::Replicas, CopyChunks::METHOD) => {
                    Box::pin(ordered_write::serve(node, replica_writes.permit(&peer), inbound))
                        .await;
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

        let pool = |name, limit, per_client| {
            let permits = Arc::new(Semaphore::new(limit));
            self.0.watch_pool(name, &permits, limit);
            Pool { permits, shares: Arc::new(ClientShares::new(per_client).with_gateways(limit)) }
        };
        Ok(ChunkStoreState {
            node,
            reads: pool("chunk_reads", STORE_READS_MAX, STORE_READS_PER_CLIENT_MAX),
            checks: pool("copy_checks", COPY_CHECKS_MAX, COPY_CHECKS_PER_CLIENT_MAX),
            primary_writes: pool(
                "primary_writes",
                PRIMARY_WRITES_MAX,
                PRIMARY_WRITES_PER_CLIENT_MAX,
            ),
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
