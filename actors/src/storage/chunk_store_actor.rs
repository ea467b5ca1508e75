//! `ChunkStoreActor`: serves chunk reads and writes, and makes the node exit if its disk fails.
//!
//! Requests come from clients ([`Service::Chunks`]) and from other storage nodes
//! ([`Service::Replicas`]), and are served only while the actor runs. They skip its mailbox: the
//! [`TransferServer`] starts each on the thread that received it.
//!
//! The actor is part of the storage node's supervision tree. After a disk failure, it fails at every
//! restart, until it reaches the supervisor's restart limit and the node exits with that reason.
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
    CheckCopies, CopyChunks, HeldChunks, ReadChunks, ReadLocal, ReadRanges, WriteChunk,
    WriteReplica,
};
use dfs_core::wire::journal::{CloseJournal, SpreadRecord, WriteJournal};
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

/// Creates the listener's routes to the [`ChunkStoreActor`] in `slot`.
#[must_use]
pub fn routes(slot: &ActorSlot<!>, server: &Arc<TransferServer>) -> Vec<Route> {
    let transfers = STORE_READS_MAX + PRIMARY_WRITES_MAX;
    let transfers_per_client = STORE_READS_PER_CLIENT_MAX + PRIMARY_WRITES_PER_CLIENT_MAX;

    let route = |requests, permits| {
        let server = server.clone();
        let deliver = move |admitted| server.clone().serve(admitted);
        Route::without_mailbox(requests, "ChunkStoreActor", permits, slot, deliver)
    };
    vec![
        route(CHUNKS, CLIENT_ADMISSION_FACTOR * transfers)
            .shared(CLIENT_ADMISSION_FACTOR * transfers_per_client),
        route(REPLICAS, REPLICA_ADMISSION_FACTOR * REPLICA_WRITES_MAX),
    ]
}

/// The actor that watches the disk. No transfer starts while it is not running.
pub struct ChunkStoreActor;

/// Limits the concurrent transfers of one kind, such as reads, in total and per client.
struct Pool {
    permits: Arc<Semaphore>,
    shares: ClientShares,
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

/// Starts the transfers of all threads, within the node's limits.
pub struct TransferServer {
    node: StorageNode,
    reads: Pool,
    checks: Pool,
    primary_writes: Pool,
    replica_writes: Pool,
}

impl TransferServer {
    /// Creates a server that reports the usage of its pools to `meter`.
    #[must_use]
    pub fn new(node: StorageNode, meter: &Meter) -> Arc<TransferServer> {
        let pool = |name, limit, per_client| {
            let permits = Arc::new(Semaphore::new(limit));
            meter.watch_pool(name, &permits, limit);
            Pool { permits, shares: ClientShares::new(per_client).with_gateways(limit) }
        };

        Arc::new(TransferServer {
            node,
            reads: pool("chunk_reads", STORE_READS_MAX, STORE_READS_PER_CLIENT_MAX),
            checks: pool("copy_checks", COPY_CHECKS_MAX, COPY_CHECKS_PER_CLIENT_MAX),
            primary_writes: pool(
                "primary_writes",
                PRIMARY_WRITES_MAX,
                PRIMARY_WRITES_PER_CLIENT_MAX,
            ),
            replica_writes: pool("replica_writes", REPLICA_WRITES_MAX, REPLICA_WRITES_MAX),
        })
    }

    /// Starts a task on the request's thread that serves it once it gets a permit.
    fn serve(self: Arc<Self>, admitted: AdmittedRequest) {
        let peers = admitted.inbound().peers.clone();
        let scope = peers.scope().clone();
        let node = StorageNode { scope: scope.clone(), peers, ..self.node.clone() };

        admitted.serve(&scope, move |inbound| async move {
            let TransferServer { reads, checks, primary_writes, replica_writes, .. } = &*self;
            let peer = inbound.peer.clone();
            let is_client_transfer = inbound.service == Service::Chunks
                && [ReadChunks::METHOD, ReadLocal::METHOD, ReadRanges::METHOD, WriteChunk::METHOD]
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
                (Service::Chunks, ReadChunks::METHOD | ReadLocal::METHOD) => {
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
                (Service::Chunks, SpreadRecord::METHOD) => {
                    Box::pin(journal::serve_spreading(node, inbound)).await;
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
    type Msg = !;
    /// The task that watches the disk.
    type State = OwnedTask<()>;
    type Arguments = StorageNode;

    async fn pre_start(
        &self,
        _: ActorRef<!>,
        node: StorageNode,
    ) -> Result<OwnedTask<()>, ActorProcessingErr> {
        let StorageNode { store, scope, .. } = node;
        if store.is_failed() {
            return Err(DISK_FAILED.into());
        }

        Ok(scope.spawn_permanent(TaskName::StoreHealth, async move {
            store.failed().await;
            DISK_FAILED
        }))
    }
}
