//! Limits how many permits of a pool one client can hold. A permit is the right to one request or connection.
//!
//! A client that holds its maximum (its share) waits or is refused, while other clients can still get the remaining
//! permits. So a client that sends many requests, or does not read the responses, does not affect others.
//!
//! Clients are identified by the name in their certificate, so all connections of a client count together. Storage and
//! metadata nodes have no such limit, because each node limits the requests that it sends. Memory: one small record for
//! each client that holds a permit.

use crate::identity::PeerIdentity;
use crate::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// Limits how many permits of a pool each client can hold at the same time. A permit is the right to work on one
/// request.
#[derive(Debug)]
pub struct ClientShares {
    each: usize,
    clients: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl ClientShares {
    /// Creates the limits for a pool. Each client can hold up to `each` permits.
    #[must_use]
    pub fn new(each: usize) -> ClientShares {
        ClientShares { each, clients: Mutex::default() }
    }

    /// Returns the semaphore that limits this client, or `None` if the peer is a node, which has no limit.
    #[must_use]
    pub fn of(&self, peer: &PeerIdentity) -> Option<Arc<Semaphore>> {
        if !peer.role.is_client() {
            return None;
        }
        let mut clients = self.clients.lock();
        if let Some(share) = clients.get(&peer.name).and_then(Weak::upgrade) {
            return Some(share);
        }
        // A new client removes the records of clients that hold no permits.
        clients.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.each));
        clients.insert(peer.name.clone(), Arc::downgrade(&share));
        Some(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::TrustDomain;
    use dfs_core::id::Role;

    fn peer(role: Role, name: &str) -> PeerIdentity {
        PeerIdentity::new(TrustDomain(1), role, name).unwrap()
    }

    #[test]
    fn a_client_has_one_share_others_have_theirs_and_nodes_have_none() {
        let shares = ClientShares::new(2);
        let greedy = peer(Role::Client, "greedy");
        let take = |peer: &PeerIdentity| shares.of(peer).unwrap().try_acquire_owned();
        let held = [take(&greedy).unwrap(), take(&greedy).unwrap()];
        assert!(take(&greedy).is_err(), "its share is used up");
        let other = take(&peer(Role::Client, "other")).unwrap();
        assert!(shares.of(&peer(Role::Storage, "1")).is_none());
        assert!(shares.of(&peer(Role::Metadata, "1")).is_none());
        drop(held);
        drop(other);
        drop(take(&greedy).unwrap());
        // The next new client removes the records of the others.
        let _last = take(&peer(Role::Client, "last")).unwrap();
        assert_eq!(shares.clients.lock().len(), 1);
    }
}
