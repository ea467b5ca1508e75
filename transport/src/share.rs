//! Limits how many permits of a pool one client can hold. A permit is the right to one request or
//! connection.
//!
//! A client that holds its maximum (its share) waits or is refused, while other clients can still
//! get the remaining permits. So a client that sends many requests, or does not read the responses,
//! does not affect others.
//!
//! Clients are identified by the name in their certificate, so all connections of a client count
//! together. Storage and metadata nodes have no such limit, because each node limits the requests
//! that it sends. Memory: one small record for each client that holds a permit.
//!
//! A gateway works for many users, so its share can be larger. It still leaves some permits to
//! others.

use crate::identity::PeerIdentity;
use crate::lock::Mutex;
use dfs_core::model::Signer;
use dfs_core::types::id::Role;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// Limits how many permits of a pool each client can hold at the same time.
///
/// A permit is the right to work on one request.
#[derive(Debug)]
pub struct ClientShares {
    /// The maximum number of permits per client.
    each: usize,
    /// The maximum number of permits per gateway.
    each_gateway: usize,
    clients: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl ClientShares {
    /// Creates the limits for a pool. Each client can hold up to `each` permits.
    #[must_use]
    pub fn new(each: usize) -> ClientShares {
        ClientShares { each, each_gateway: each, clients: Mutex::default() }
    }

    /// Lets each gateway hold seven eighths of the `pool` permits, and no fewer than a client.
    #[must_use]
    pub fn with_gateways(self, pool: usize) -> ClientShares {
        ClientShares { each_gateway: self.each.max(pool - pool / 8), ..self }
    }

    /// Returns the semaphore that limits this client, or `None` if the peer is a node, which has no
    /// limit.
    #[must_use]
    pub fn of(&self, peer: &PeerIdentity) -> Option<Arc<Semaphore>> {
        if !peer.role.is_client() {
            return None;
        }

        let permits = if peer.role == Role::Gateway { self.each_gateway } else { self.each };
        Some(self.semaphore_for(&peer.client_name(), permits))
    }

    /// Returns the semaphore that limits one S3 access key's requests across all gateways.
    ///
    /// Each key gets as many permits as a client. All anonymous requests share one semaphore.
    #[must_use]
    pub fn of_signer(&self, signer: &Signer) -> Arc<Semaphore> {
        // This key cannot collide with a client's or gateway's name, because those contain no
        // spaces.
        self.semaphore_for(&format!("signer {signer}"), self.each)
    }

    /// Returns the semaphore that limits all access keys of one user. `None` is anonymous.
    #[must_use]
    pub fn of_s3_user(&self, user: Option<&str>) -> Arc<Semaphore> {
        self.semaphore_for(&format!("S3 user {}", user.unwrap_or_default()), self.each)
    }

    /// Returns the semaphore that limits the connections from one socket, even those of a node.
    #[must_use]
    pub fn of_address(&self, address: SocketAddr) -> Arc<Semaphore> {
        self.semaphore_for(&format!("address {address}"), self.each)
    }

    /// Returns the semaphore for `name`, and creates it with `permits` if there is none.
    fn semaphore_for(&self, name: &str, permits: usize) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if let Some(share) = clients.get(name).and_then(Weak::upgrade) {
            return share;
        }

        // Before adding a client, forget the clients that hold no permits.
        clients.retain(|_, share| share.strong_count() > 0);

        let share = Arc::new(Semaphore::new(permits));
        clients.insert(name.to_owned(), Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::TrustDomain;

    fn peer(role: Role, name: &str) -> PeerIdentity {
        PeerIdentity::new(TrustDomain(1), role, name).unwrap()
    }

    /// A gateway, a user with the same name and each S3 access key have separate permits.
    #[test]
    fn a_gateway_has_a_larger_share_than_its_signers_and_than_a_user_with_its_name() {
        // Each client or key gets 2 permits. A gateway gets seven eighths of 16, which is 14.
        let shares = ClientShares::new(2).with_gateways(16);
        let key = |id: &str| shares.of_signer(&Signer::Key(id.parse().unwrap(), 1));
        let gateway = shares.of(&peer(Role::Gateway, "anonymous")).unwrap();
        let user = shares.of(&peer(Role::Client, "anonymous")).unwrap();

        let all = [
            gateway,
            user,
            shares.of_signer(&Signer::Anonymous),
            key("first"),
            key("second"),
            key("first"),
        ];

        // Drain each semaphore. The key "first" appears twice, so it is empty the second time.
        let take_all = |share: &Arc<Semaphore>| share.forget_permits(usize::MAX);
        assert_eq!(all.each_ref().map(take_all), [14, 2, 2, 2, 2, 0]);
    }

    /// Each client is limited to its own two permits. Storage and metadata nodes are unlimited.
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

        // Once its permits are released, the greedy client can take one again.
        drop(held);
        drop(other);
        drop(take(&greedy).unwrap());

        // The next new client removes the records of the others.
        let _last = take(&peer(Role::Client, "last")).unwrap();
        assert_eq!(shares.clients.lock().len(), 1);
    }
}
