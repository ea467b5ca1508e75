//! The permits of one request, and their exchange when it waits for a mount.
//!
//! That mount needs permits to store its changes and to return its delegation. So a waiting request
//! moves to a separate pool, where it stays until it ends.

use dfs_core::limit::{CONNECTION_WAITERS_MAX, FORWARDED_WAITERS_MAX, WAITING_REQUESTS_MAX};
use dfs_core::model::Signer;
use dfs_core::model::refusal::Refusal;
use dfs_engine::raft::WaitAdmission;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::identity::PeerIdentity;
use dfs_transport::lock::Mutex;
use dfs_transport::share::ClientShares;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The permits for waiting requests.
pub(super) struct WaiterPool {
    pub permits: Arc<Semaphore>,
    clients: ClientShares,
    /// Each waiting request also occupies a stream of its connection.
    connections: ClientShares,
    forwarders: ClientShares,
}

impl Default for WaiterPool {
    fn default() -> WaiterPool {
        WaiterPool {
            permits: Arc::new(Semaphore::new(WAITING_REQUESTS_MAX)),
            clients: ClientShares::new(WAITING_REQUESTS_MAX / 2),
            connections: ClientShares::new(CONNECTION_WAITERS_MAX),
            forwarders: ClientShares::new(FORWARDED_WAITERS_MAX),
        }
    }
}

/// A request's sender, and the pool in which it can wait.
struct Waiter {
    pool: Arc<WaiterPool>,
    peer: PeerIdentity,
    signer: Option<Signer>,
    address: SocketAddr,
    is_forwarded: bool,
}

impl Waiter {
    fn take_permits(&self) -> Result<Vec<OwnedSemaphorePermit>, Refusal> {
        let pool = &self.pool;
        let connections = if self.is_forwarded { &pool.forwarders } else { &pool.connections };
        let client_share = match &self.signer {
            Some(signer) => Some(pool.clients.of_signer(signer)),
            None => pool.clients.of(&self.peer),
        };

        [connections.of_address(self.address), pool.permits.clone()]
            .into_iter()
            .chain(client_share)
            .map(|limit| limit.try_acquire_owned().map_err(|_| Refusal::Overloaded))
            .collect()
    }
}

/// The permits that a request holds until it has been served.
pub(crate) struct RequestPermits {
    _gate: Option<OwnedSemaphorePermit>,
    state: Mutex<HeldPermits>,
}

struct HeldPermits {
    permits: Vec<OwnedSemaphorePermit>,
    /// Absent after the exchange, and on a route without waiters.
    waiter: Option<Waiter>,
}

impl RequestPermits {
    pub(super) fn new(
        inbound: &InboundRequest,
        gate: Option<OwnedSemaphorePermit>,
        permits: Vec<OwnedSemaphorePermit>,
        pool: Option<Arc<WaiterPool>>,
    ) -> RequestPermits {
        let waiter = pool.map(|pool| Waiter {
            pool,
            peer: inbound.peer.clone(),
            signer: inbound.signer.clone(),
            address: inbound.address,
            is_forwarded: inbound.forwarder.is_some(),
        });
        RequestPermits { _gate: gate, state: Mutex::new(HeldPermits { permits, waiter }) }
    }

    /// Holds further permits until the request ends or begins to wait.
    pub(crate) fn add(&self, permits: Vec<OwnedSemaphorePermit>) {
        self.state.lock().permits.extend(permits);
    }
}

impl WaitAdmission for RequestPermits {
    fn begin_wait(&self) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if let Some(waiter) = &state.waiter {
            *state = HeldPermits { permits: waiter.take_permits()?, waiter: None };
        }
        Ok(())
    }
}
