//! Refuses peers whose certificates have expired or are revoked, and closes their open connections.
//!
//! TLS checks a certificate once, in the handshake. The validator checks it again whenever the
//! revocation list changes, and when it expires. It does so for incoming and outgoing connections.
//!
//! This module does not fetch the revocation list: each node passes it in. Clients have no list.

use crate::connection::{PeerConnection, WeakConnection};
use crate::identity::{PeerCertificate, PeerIdentity};
use crate::lock::Mutex;
use crate::peers::{CertificateFault, UnreachableReason};
use crate::world::WallClock;
use dfs_core::model::Revoked;
use dfs_core::types::id::{History, KeyId, NodeId, Role};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The maximum time between two expiry checks.
///
/// One long timer would not notice that the wall clock was set, or that the machine slept.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Which side opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    /// The peer opened it.
    Incoming,
    /// This side opened the connection. The peer may be a removed metadata node, so that the node
    /// can be added back.
    Outgoing,
}

/// The revocation list of an endpoint, and the certificates of its open connections.
pub struct PeerValidator {
    clock: Arc<dyn WallClock>,
    peers: Mutex<ValidatedPeers>,
    /// Wakes the expiry task if a new connection's certificate may expire before the next check.
    expires_soon: Notify,
    /// Notified when a removed or unknown metadata node is refused.
    refused_member: Notify,
}

#[derive(Default)]
struct ValidatedPeers {
    list: RevocationList,
    connections: Vec<WatchedConnection>,
}

#[derive(Default)]
struct RevocationList {
    users: BTreeSet<String>,
    keys: BTreeSet<KeyId>,
    /// Cut-off points from metadata recoveries. Certificate issuers created before the latest one
    /// are revoked.
    histories: BTreeSet<History>,
    /// The metadata nodes that were removed from the cluster.
    removed: BTreeSet<NodeId>,
    /// The current metadata nodes. They are accepted even if they are in `removed`.
    members: BTreeSet<NodeId>,
}

struct WatchedConnection {
    connection: WeakConnection,
    certificate: PeerCertificate,
    direction: Direction,
}

impl RevocationList {
    /// Checks that neither the peer nor the issuer of its certificate is revoked.
    ///
    /// A revoked issuer is reported as `Superseded`, because the peer can still renew its
    /// certificate.
    fn check_certificate(
        &self,
        certificate: &PeerCertificate,
        direction: Direction,
    ) -> Result<(), CertificateFault> {
        self.check(&certificate.peer, certificate.key, direction)?;

        let has_revoked_issuer =
            certificate.issuers.iter().any(|issuer| self.keys.contains(issuer));
        // A metadata recovery starts a new history, and can revoke all issuers of older ones.
        let has_outdated_issuer = match (certificate.history, self.histories.last()) {
            (Some(issuer_history), Some(cutoff)) => issuer_history < *cutoff,
            _ => false,
        };

        if has_revoked_issuer || has_outdated_issuer {
            Err(CertificateFault::Superseded)
        } else {
            Ok(())
        }
    }

    /// Checks that the peer's key and user are not revoked, and that it is not a removed node.
    fn check(
        &self,
        peer: &PeerIdentity,
        key: KeyId,
        direction: Direction,
    ) -> Result<(), CertificateFault> {
        // Revoking a user does not affect a gateway with the same name. Gateways are revoked by
        // key.
        let is_user = matches!(peer.role, Role::Client | Role::Admin);
        if self.keys.contains(&key) || (is_user && self.users.contains(&peer.name)) {
            return Err(CertificateFault::Revoked);
        }

        // Allow outgoing connections to a removed metadata node, so that it can be added back.
        let is_removed =
            |node: NodeId| self.removed.contains(&node) && !self.members.contains(&node);
        if peer.role == Role::Metadata
            && direction == Direction::Incoming
            && peer.node().is_some_and(is_removed)
        {
            return Err(CertificateFault::Removed);
        }

        Ok(())
    }
}

impl PeerValidator {
    pub(crate) fn new(clock: Arc<dyn WallClock>) -> PeerValidator {
        PeerValidator {
            clock,
            peers: Mutex::default(),
            expires_soon: Notify::new(),
            refused_member: Notify::new(),
        }
    }

    /// Adds entries to the revocation list, and closes the connections that they apply to.
    pub fn revoke(&self, entries: &[Revoked]) {
        {
            let list = &mut self.peers.lock().list;
            for entry in entries {
                match entry {
                    Revoked::User(name) => list.users.insert(name.clone()),
                    Revoked::Key(key) => list.keys.insert(*key),
                    Revoked::Member(node) => list.removed.insert(*node),
                    Revoked::IssuersBefore(history) => list.histories.insert(*history),
                    // These entries do not concern certificates. `false` only matches `insert`'s
                    // type.
                    Revoked::AccessKey(..)
                    | Revoked::Rights { .. }
                    | Revoked::Privilege { .. }
                    | Revoked::Retention { .. }
                    | Revoked::Locking { .. }
                    | Revoked::Unlisted { .. } => false,
                };
            }
        }

        self.close_invalid();
    }

    /// Sets the current metadata nodes, which are accepted even if they were once removed.
    ///
    /// If a node has left the set, checks all open connections again.
    pub fn set_members(&self, members: BTreeSet<NodeId>) {
        let old_members = std::mem::replace(&mut self.peers.lock().list.members, members.clone());
        if !old_members.is_subset(&members) {
            self.close_invalid();
        }
    }

    /// Checks the sender of a request against the revocation list.
    ///
    /// # Errors
    /// [`CertificateFault::Revoked`] or [`CertificateFault::Removed`].
    pub fn check(&self, peer: &PeerIdentity, key: KeyId) -> Result<(), CertificateFault> {
        self.peers.lock().list.check(peer, key, Direction::Incoming)
    }

    /// Checks a certificate and its issuer against the revocation list.
    ///
    /// # Errors
    /// The errors of [`PeerValidator::check`], or [`CertificateFault::Superseded`] if the issuer is
    /// revoked.
    pub fn check_certificate(&self, certificate: &PeerCertificate) -> Result<(), CertificateFault> {
        self.peers.lock().list.check_certificate(certificate, Direction::Incoming)
    }

    /// Returns true if `node` is one of the current metadata nodes.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.peers.lock().list.members.contains(&node)
    }

    /// Reports that a metadata node was refused which would be accepted as a member.
    pub fn doubt_members(&self) {
        self.refused_member.notify_one();
    }

    /// Waits until a removed or unknown metadata node has been refused since the last call.
    pub async fn refused_member(&self) {
        self.refused_member.notified().await;
    }

    /// Checks a new connection's certificate, and monitors it from now on.
    ///
    /// The validator closes the connection when the certificate expires or is revoked.
    pub(crate) fn watch(
        &self,
        connection: &PeerConnection,
        certificate: PeerCertificate,
        direction: Direction,
    ) -> Result<(), CertificateFault> {
        let entry =
            WatchedConnection { connection: connection.downgrade(), certificate, direction };
        let ValidatedPeers { list, connections } = &mut *self.peers.lock();

        // Wake the expiry task if this certificate may expire before its next regular check.
        match self.time_left(&entry, list) {
            Ok(time_left) if time_left < CHECK_INTERVAL => self.expires_soon.notify_one(),
            Ok(_) => {}
            Err(fault) => {
                // Tell the waiter in `refused_member` that a removed metadata node tried to
                // connect.
                if fault == CertificateFault::Removed {
                    self.refused_member.notify_one();
                }
                return Err(fault);
            }
        }

        // Remove dropped connections before the vector would have to grow.
        if connections.len() == connections.capacity() {
            connections.retain(|entry| entry.connection.exists());
        }
        connections.push(entry);
        Ok(())
    }

    /// Closes each connection when its certificate expires. Never returns.
    pub(crate) async fn close_expired(self: Arc<Self>) -> ! {
        loop {
            let until_next_check = self.close_invalid();
            let _ = timeout(until_next_check, self.expires_soon.notified()).await;
        }
    }

    /// Closes the connections whose certificates are no longer valid. Returns the time until the
    /// next check.
    fn close_invalid(&self) -> Duration {
        let mut until_next_check = CHECK_INTERVAL;
        let mut invalid_connections = Vec::new();

        // Under the lock, forget dropped and invalid connections, and find the earliest expiry
        // among the others. Close the invalid ones after releasing the lock.
        {
            let ValidatedPeers { list, connections } = &mut *self.peers.lock();
            connections.retain(|entry| match self.time_left(entry, list) {
                Ok(time_left) => {
                    until_next_check = until_next_check.min(time_left);
                    entry.connection.exists()
                }
                Err(fault) => {
                    if let Some(connection) = entry.connection.upgrade() {
                        invalid_connections.push((connection, fault));
                    }
                    false
                }
            });
        }

        for (connection, fault) in invalid_connections {
            let reason = UnreachableReason::PeerCertificate(fault);
            tracing::info!(
                address = %connection.quic().remote_address(),
                "connection closed: {reason}"
            );
            reason.close(connection.quic());
        }

        until_next_check
    }

    /// Returns the time until a connection's certificate expires, or why it is already invalid.
    fn time_left(
        &self,
        entry: &WatchedConnection,
        list: &RevocationList,
    ) -> Result<Duration, CertificateFault> {
        list.check_certificate(&entry.certificate, entry.direction)?;

        match entry.certificate.expires.0.saturating_sub(self.clock.now().0) {
            0 => Err(CertificateFault::Expired),
            remaining_ms => Ok(Duration::from_millis(remaining_ms)),
        }
    }
}

impl fmt::Debug for PeerValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerValidator")
    }
}

#[cfg(test)]
mod tests;
