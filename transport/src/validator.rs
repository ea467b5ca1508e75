//! Refuses peers whose certificates have expired or are revoked, and closes their open connections.
//!
//! TLS checks a certificate once, in the handshake. The validator checks it again whenever the revocation list changes, and
//! when it expires. It does so for incoming and outgoing connections.
//!
//! Deliberately absent: how a node gets the list. Clients have none.

use crate::connection::{PeerConnection, WeakConnection};
use crate::identity::{PeerCertificate, PeerIdentity};
use crate::lock::Mutex;
use crate::peers::{CertificateFault, UnreachableReason};
use crate::world::WallClock;
use dfs_core::id::{History, KeyId, NodeId, Role};
use dfs_core::model::Revoked;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The longest time between two checks. Timers do not notice that the clock was set, or that the machine slept.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Which side has opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Incoming,
    /// The local side. It can connect to a removed metadata node, to add that node again.
    Outgoing,
}

/// The revocation list of an endpoint, and the certificates of its open connections.
pub struct PeerValidator {
    clock: Arc<dyn WallClock>,
    peers: Mutex<ValidatedPeers>,
    expires_soon: Notify,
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
    /// Issuers from before any of these histories are revoked.
    histories: BTreeSet<History>,
    removed: BTreeSet<NodeId>,
    /// The metadata nodes that are members now, although they may be in `removed`.
    members: BTreeSet<NodeId>,
}

struct WatchedConnection {
    connection: WeakConnection,
    certificate: PeerCertificate,
    direction: Direction,
}

impl RevocationList {
    fn check_certificate(&self, certificate: &PeerCertificate, direction: Direction) -> Result<(), CertificateFault> {
        self.check(&certificate.peer, certificate.key, direction)?;
        let is_superseded = certificate.issuers.iter().any(|issuer| self.keys.contains(issuer))
            || certificate.history.is_some_and(|made_in| Some(&made_in) < self.histories.last());
        if is_superseded { Err(CertificateFault::Superseded) } else { Ok(()) }
    }

    fn check(&self, peer: &PeerIdentity, key: KeyId, direction: Direction) -> Result<(), CertificateFault> {
        // A gateway is no user, whatever its name. Only its key can be revoked.
        let is_user = matches!(peer.role, Role::Client | Role::Admin);
        if self.keys.contains(&key) || (is_user && self.users.contains(&peer.name)) {
            return Err(CertificateFault::Revoked);
        }
        let member = peer.node().filter(|_| peer.role == Role::Metadata && direction == Direction::Incoming);
        match member {
            Some(node) if self.removed.contains(&node) && !self.members.contains(&node) => {
                Err(CertificateFault::Removed)
            }
            _ => Ok(()),
        }
    }
}

impl PeerValidator {
    pub(crate) fn new(clock: Arc<dyn WallClock>) -> PeerValidator {
        PeerValidator { clock, peers: Mutex::default(), expires_soon: Notify::new(), refused_member: Notify::new() }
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
                    // No connection is made with these.
                    Revoked::AccessKey(..) | Revoked::Rights { .. } => false,
                };
            }
        }
        self.close_invalid();
    }

    /// Sets the present members of the metadata cluster. [`Revoked::Member`] does not apply to them.
    pub fn set_members(&self, members: BTreeSet<NodeId>) {
        let before = std::mem::replace(&mut self.peers.lock().list.members, members.clone());
        if !before.is_subset(&members) {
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
    /// Those of [`PeerValidator::check`], or else [`CertificateFault::Superseded`].
    pub fn check_certificate(&self, certificate: &PeerCertificate) -> Result<(), CertificateFault> {
        self.peers.lock().list.check_certificate(certificate, Direction::Incoming)
    }

    /// Waits until a removed metadata node has tried to connect since the last call.
    pub async fn refused_member(&self) {
        self.refused_member.notified().await;
    }

    /// Checks the certificate of a new connection. If it is valid, the connection is closed when that changes.
    pub(crate) fn watch(
        &self,
        connection: &PeerConnection,
        certificate: PeerCertificate,
        direction: Direction,
    ) -> Result<(), CertificateFault> {
        let watched = WatchedConnection { connection: connection.downgrade(), certificate, direction };
        let ValidatedPeers { list, connections } = &mut *self.peers.lock();
        match self.time_left(&watched, list) {
            Ok(left) if left < CHECK_INTERVAL => self.expires_soon.notify_one(),
            Ok(_) => {}
            Err(fault) => {
                if fault == CertificateFault::Removed {
                    self.refused_member.notify_one();
                }
                return Err(fault);
            }
        }
        // The vector grows only if its connections are open.
        if connections.len() == connections.capacity() {
            connections.retain(|watched| watched.connection.exists());
        }
        connections.push(watched);
        Ok(())
    }

    /// Closes each connection when its certificate expires. Never returns.
    pub(crate) async fn close_expired(self: Arc<Self>) -> Infallible {
        loop {
            let _ = timeout(self.close_invalid(), self.expires_soon.notified()).await;
        }
    }

    /// Closes the connections whose certificates are no longer valid. Returns the time until the next check.
    fn close_invalid(&self) -> Duration {
        let (mut next, mut invalid) = (CHECK_INTERVAL, Vec::new());
        {
            let ValidatedPeers { list, connections } = &mut *self.peers.lock();
            connections.retain(|watched| match self.time_left(watched, list) {
                Ok(left) => {
                    next = next.min(left);
                    watched.connection.exists()
                }
                Err(fault) => {
                    invalid.extend(watched.connection.upgrade().map(|connection| (connection, fault)));
                    false
                }
            });
        }
        for (connection, fault) in invalid {
            let reason = UnreachableReason::PeerCertificate(fault);
            tracing::info!(address = %connection.quic().remote_address(), "connection closed: {reason}");
            reason.close(connection.quic());
        }
        next
    }

    fn time_left(&self, watched: &WatchedConnection, list: &RevocationList) -> Result<Duration, CertificateFault> {
        list.check_certificate(&watched.certificate, watched.direction)?;
        match watched.certificate.expires.0.saturating_sub(self.clock.now().0) {
            0 => Err(CertificateFault::Expired),
            left => Ok(Duration::from_millis(left)),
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
