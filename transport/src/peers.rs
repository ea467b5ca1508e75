//! Sends requests to other nodes. Connections are opened when they are first needed.
//!
//! There is one `ConnectionSlot` for each destination and connection class. A slot is idle, connecting (once for all
//! callers), connected, or waiting after a failure. A dead peer delays only its own callers.
//!
//! Requests are never retried here: only the caller knows whether a retry is safe, and at which node.

mod connect;
mod large;
mod slot;
pub(crate) mod unreachable;

pub use unreachable::{CertificateFault, PeerKind, UnreachableReason};

pub(crate) use connect::{HELLO_WAIT, identify, receive_hello};

use crate::address::{self, HostAddress};
use crate::connection::{PeerConnection, allowance};
use crate::encoded::{EncodedRequest, ReceivedMessage, decode_reply};
use crate::endpoint::Shared;
use crate::exchange::{CallError, Exchange, TransferLimits, WaitLimits};
use crate::frame;
use crate::lock::Mutex;
use dfs_core::build::Build;
use dfs_core::id::{NodeId, Role};
use dfs_core::wire::Request;
use futures_util::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use slot::ConnectionSlot;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of connections to other nodes that are managed at once. At this limit, a new connection replaces
/// the least recently used one.
const SLOTS_MAX: usize = 1024;

/// What a connection is used for. Small messages and bulk data have separate connections, so that messages never wait
/// behind data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConnectionClass {
    /// A connection for small messages.
    Control,
    /// A connection for bulk data.
    Bulk,
}

/// The address of a node, and the identity that the node's certificate must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    /// The UDP address of the node.
    pub address: SocketAddr,
    /// The role that the node's certificate must contain.
    pub role: Role,
    /// The node id that the node's certificate must contain. If absent, any node of the role is accepted.
    pub node: Option<NodeId>,
}

impl Destination {
    fn kind(&self) -> PeerKind {
        PeerKind { role: self.role, node: self.node }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.kind(), self.address)
    }
}

#[derive(Debug, Default)]
struct Slots {
    map: Mutex<BTreeMap<(Destination, ConnectionClass), Arc<ConnectionSlot>>>,
    /// Counts the uses of all connections. Each `ConnectionSlot` stores the count at its last use, to find the least
    /// recently used one.
    uses: AtomicU64,
}

/// Sends requests to other nodes. Clones share the same connections.
#[derive(Clone, Debug)]
pub struct Peers {
    shared: Arc<Shared>,
    slots: Arc<Slots>,
}

impl Peers {
    pub(crate) fn new(shared: Arc<Shared>) -> Peers {
        Peers { shared, slots: Arc::default() }
    }

    /// Returns the build of this program, as its peers see it.
    #[must_use]
    pub fn build(&self) -> Build {
        self.shared.hello(ConnectionClass::Control).build
    }

    /// Returns the present IP addresses of these hosts, without duplicates. Leaves out host names that cannot be
    /// resolved.
    pub async fn resolve(&self, hosts: &[HostAddress]) -> Vec<SocketAddr> {
        address::resolve(&self.shared.world, hosts).await
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    /// The same as those of [`Peers::open`], and [`CallError::Refused`] if the peer refuses the request.
    pub fn call<'a, R: Request>(
        &'a self,
        to: &Destination,
        class: ConnectionClass,
        request: &R,
        deadline: Instant,
    ) -> impl Future<Output = Result<R::Reply, CallError>> + use<'a, R> {
        self.call_within(*to, class, EncodedRequest::new(request), None, deadline).map(decode_reply)
    }

    /// Like [`Peers::call`]. With a limit for `silence`, it waits like [`Peers::open_patiently`].
    pub(crate) fn call_within(
        &self,
        to: Destination,
        class: ConnectionClass,
        request: EncodedRequest,
        silence: Option<Duration>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ReceivedMessage, CallError>> {
        let limits = WaitLimits { silence, ..deadline.into() };
        Box::pin(async move { self.open_within(to, class, request, limits, Duration::ZERO).await?.into_reply().await })
    }

    /// Sends a request and returns its [`Exchange`], the stream for the response and further data.
    ///
    /// # Errors
    /// [`CallError::Unreachable`] if the request was not sent. After other errors, the peer may have executed the
    /// request.
    pub fn open<R: Request>(
        &self,
        to: &Destination,
        class: ConnectionClass,
        request: &R,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        self.open_within(*to, class, EncodedRequest::new(request), deadline.into(), Duration::ZERO)
    }

    /// Does the same as [`Peers::open`] for a request that may take long. The exchange fails after `silence` without a
    /// packet from the peer, which sends keep-alives, and at `deadline` in any case.
    ///
    /// # Errors
    /// The same as those of [`Peers::open`].
    pub fn open_patiently<R: Request>(
        &self,
        to: &Destination,
        class: ConnectionClass,
        request: &R,
        silence: Duration,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        let limits = WaitLimits { silence: Some(silence), ..deadline.into() };
        self.open_within(*to, class, EncodedRequest::new(request), limits, Duration::ZERO)
    }

    /// Does the same as [`Peers::open`] for a transfer of bulk data, which has no deadline. The peer may let the request wait for
    /// at most `queueing` before it begins.
    ///
    /// # Errors
    /// The same as those of [`Peers::open`].
    pub fn open_transfer<R: Request>(
        &self,
        to: &Destination,
        request: &R,
        limits: TransferLimits,
        queueing: Duration,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        self.open_within(*to, ConnectionClass::Bulk, EncodedRequest::new(request), limits.into(), queueing)
    }

    /// Sends a request. The peer has time until the deadline in `limits`, or else `queueing`.
    fn open_within(
        &self,
        to: Destination,
        class: ConnectionClass,
        request: EncodedRequest,
        limits: WaitLimits,
        queueing: Duration,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        Box::pin(async move {
            let time = limits.deadline.map_or(queueing, |deadline| deadline.saturating_duration_since(Instant::now()));
            let (message_max, stopwatch) =
                (frame::message_bytes_max(request.service), self.shared.world.scope.stopwatch());
            let (connection, streams) = self.stream(&to, class, limits, time).await?;
            let deadline_ms = u32::try_from(time.saturating_sub(stopwatch.elapsed()).as_millis()).unwrap_or(u32::MAX);
            let deadline = limits.deadline.map(|deadline| deadline + stopwatch.standstill());
            let mut exchange = Exchange::new(&connection, streams, WaitLimits { deadline, ..limits }, message_max);
            exchange.send_request(request.into_frame(deadline_ms)?).await?;
            Ok(exchange)
        })
    }

    /// Returns true if a connection to the peer is open. Otherwise opens one in the background, unless the last attempt
    /// has just failed.
    #[must_use]
    pub fn is_connected(&self, to: &Destination, class: ConnectionClass) -> bool {
        matches!(self.slot(to, class).current(&self.shared), Ok(Ok(_)))
    }

    /// Returns the round-trip time to a peer as measured by QUIC (RFC 9002, section 5), or `None` if no bulk connection
    /// to the peer is open.
    #[must_use]
    pub fn round_trip(&self, to: &Destination) -> Option<Duration> {
        self.slots.map.lock().get(&(*to, ConnectionClass::Bulk))?.round_trip()
    }

    /// Returns the shortest round-trip time that any open connection has seen, or zero if there is none.
    #[must_use]
    pub fn shortest_round_trip(&self) -> Duration {
        let slots: Vec<_> = self.slots.map.lock().values().cloned().collect();
        slots.iter().filter_map(|slot| Some(slot.open_connection()?.quic().min_rtt())).min().unwrap_or_default()
    }

    /// Returns the size of the largest datagram that an open bulk connection can send now, in bytes.
    #[must_use]
    pub fn largest_datagram(&self) -> Option<u16> {
        let slots = self.slots.map.lock().clone();
        let bulk = slots.iter().filter(|((_, class), _)| *class == ConnectionClass::Bulk);
        bulk.filter_map(|(_, slot)| Some(slot.open_connection()?.quic().stats().path.current_mtu)).max()
    }

    /// Returns the same for the bulk connection to one peer.
    #[must_use]
    pub fn largest_datagram_to(&self, to: &Destination) -> Option<u16> {
        let slot = self.slots.map.lock().get(&(*to, ConnectionClass::Bulk)).cloned()?;
        Some(slot.open_connection()?.quic().stats().path.current_mtu)
    }

    /// Opens a new QUIC stream to a peer within `time`, and connects to the peer first if needed. With a limit for `silence`,
    /// each of the two steps has that long instead. A transfer gets the connection with large packets if there is one.
    async fn stream(
        &self,
        to: &Destination,
        class: ConnectionClass,
        WaitLimits { deadline, silence, .. }: WaitLimits,
        time: Duration,
    ) -> Result<(PeerConnection, (quinn::SendStream, quinn::RecvStream)), CallError> {
        let (slot, scope) = (self.slot(to, class), &self.shared.world.scope);
        let (stopwatch, left) = (scope.stopwatch(), |spent| silence.unwrap_or(time.saturating_sub(spent)));
        // The first attempt may find that an existing connection was lost. The second attempt then opens a new
        // connection.
        for _ in 0..2 {
            let mut connecting = pin!(slot.connection(&self.shared));
            let mut connected = scope.timeout(left(stopwatch.elapsed()), &mut connecting).await;
            if connected.is_err() && silence.is_some() {
                // Connecting takes two round trips. The own link may be as slow as it is for other peers.
                connected = scope.timeout(2 * allowance(self.longest_round_trip()), connecting).await;
            }
            let connection = connected.unwrap_or(Err(UnreachableReason::Silent))?;
            if let Some(large) = deadline.is_none().then(|| slot.large_connection()).flatten()
                && let Some(Ok(streams)) = large.quic().open_bi().now_or_never()
            {
                return Ok((large, streams));
            }
            let opened = scope.timeout(left(stopwatch.elapsed()), connection.quic().open_bi()).await;
            match opened {
                Err(_) => return Err(CallError::TimedOut),
                Ok(Ok(streams)) => return Ok((connection, streams)),
                Ok(Err(_)) => slot.forget(&connection),
            }
        }
        Err(CallError::Unreachable(UnreachableReason::Lost))
    }

    fn longest_round_trip(&self) -> Duration {
        let slots: Vec<_> = self.slots.map.lock().values().cloned().collect();
        slots.iter().filter_map(|slot| slot.round_trip()).max().unwrap_or_default()
    }

    #[cfg(test)]
    pub(crate) async fn connection(
        &self,
        to: &Destination,
        class: ConnectionClass,
    ) -> Result<quinn::Connection, UnreachableReason> {
        Ok(self.slot(to, class).connection(&self.shared).await?.quic().clone())
    }

    fn slot(&self, to: &Destination, class: ConnectionClass) -> Arc<ConnectionSlot> {
        let now = self.slots.uses.fetch_add(1, Ordering::Relaxed);
        let mut map = self.slots.map.lock();
        let key = (*to, class);
        if map.len() >= SLOTS_MAX && !map.contains_key(&key) {
            let evictable = map.iter().filter(|(_, slot)| slot.is_evictable());
            let oldest = evictable.min_by_key(|(_, slot)| slot.used.load(Ordering::Relaxed)).map(|(key, _)| *key);
            oldest.and_then(|key| map.remove(&key));
        }
        let slot = map.entry(key).or_insert_with(|| Arc::new(ConnectionSlot::new(*to, class)));
        slot.used.store(now, Ordering::Relaxed);
        slot.clone()
    }
}

#[cfg(test)]
mod tests;
