//! Sends requests to other nodes. Connections are opened when they are first needed.
//!
//! There is one `ConnectionSlot` for each destination and connection class. A slot is idle,
//! connecting (once for all callers), connected, or waiting after a failure. A dead peer delays
//! only its own callers.
//!
//! Requests are never retried here: only the caller knows whether a retry is safe, and at which
//! node.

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
use crate::exchange::{BiStream, CallError, Exchange, TransferLimits, WaitLimits};
use crate::frame;
use crate::lock::Mutex;
use crate::world::{Scope, World};
use dfs_core::format::build::Build;
use dfs_core::types::id::{KeyId, NodeId, Role};
use dfs_core::wire::Request;
use futures_util::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use slot::{ConnectionSlot, ConnectionStatus};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of outgoing connections. The least recently used one is evicted first.
const SLOTS_MAX: usize = 1024;

/// The purpose of a connection.
///
/// Small messages and bulk data have separate connections, so that messages never wait behind data.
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
    /// The node id that the node's certificate must contain. If absent, any node of the role is
    /// accepted.
    pub node: Option<NodeId>,
}

impl Destination {
    /// The storage node `node` at `address`.
    #[must_use]
    pub fn storage(node: NodeId, address: SocketAddr) -> Destination {
        Destination { address, role: Role::Storage, node: Some(node) }
    }

    /// The metadata node `node` at `address`.
    #[must_use]
    pub fn metadata(node: NodeId, address: SocketAddr) -> Destination {
        Destination { address, role: Role::Metadata, node: Some(node) }
    }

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
    /// The sockets that share the local port. See [`Peers::socket_for`].
    sockets: Vec<Arc<Shared>>,
    map: Mutex<BTreeMap<(Destination, ConnectionClass), Arc<ConnectionSlot>>>,
    /// A counter that increases whenever a connection is used, for least-recently-used eviction.
    uses: AtomicU64,
}

/// Sends requests to other nodes. Clones share the same connections.
#[derive(Clone, Debug)]
pub struct Peers {
    shared: Arc<Shared>,
    slots: Arc<Slots>,
}

impl Peers {
    /// Creates a pool for the `sockets` of one port. The first is on the callers' thread.
    pub(crate) fn new(sockets: Vec<Arc<Shared>>) -> Peers {
        Peers { shared: sockets[0].clone(), slots: Arc::new(Slots { sockets, ..Slots::default() }) }
    }

    pub(crate) fn socket(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns the socket at which the packets of `peer` arrive.
    fn socket_for(&self, peer: &Destination) -> &Arc<Shared> {
        let sockets = &self.slots.sockets;
        &sockets[usize::from(peer.address.port()) % sockets.len()]
    }

    /// Returns the scope of the thread on which requests through this handle are cheapest.
    #[must_use]
    pub fn scope(&self) -> &Scope {
        &self.shared.world.scope
    }

    /// Returns the world of the thread on which these connections run.
    #[must_use]
    pub fn world(&self) -> &World {
        &self.shared.world
    }

    /// Returns the build of this program, as its peers see it.
    #[must_use]
    pub fn build(&self) -> Build {
        self.shared.hello(ConnectionClass::Control).build
    }

    /// Resolves `hosts` to their current IP addresses, without duplicates.
    ///
    /// Skips host names that cannot be resolved.
    pub async fn resolve(&self, hosts: &[HostAddress]) -> Vec<SocketAddr> {
        address::resolve(&self.shared.world, hosts).await
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    /// The same as those of [`Peers::open`], and [`CallError::Refused`] if the peer refuses the
    /// request.
    pub fn call<'a, R: Request>(
        &'a self,
        to: &Destination,
        class: ConnectionClass,
        request: &R,
        deadline: Instant,
    ) -> impl Future<Output = Result<R::Reply, CallError>> + use<'a, R> {
        let silence_timeout = None;
        self.call_within(*to, class, EncodedRequest::new(request), silence_timeout, deadline)
            .map(decode_reply)
    }

    /// Sends an encoded request, and waits until `deadline` for its reply.
    ///
    /// If `silence` is set, the call also fails after that long without a packet from the peer.
    pub(crate) fn call_within(
        &self,
        to: Destination,
        class: ConnectionClass,
        request: EncodedRequest,
        silence: Option<Duration>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ReceivedMessage, CallError>> {
        let limits = WaitLimits { silence, ..deadline.into() };
        Box::pin(async move {
            // The last argument, a queueing time, is ignored for a request with a deadline.
            self.open_within(to, class, request, limits, Duration::ZERO).await?.into_reply().await
        })
    }

    /// Sends a request and returns its [`Exchange`], the stream for the response and further data.
    ///
    /// # Errors
    /// [`CallError::Unreachable`] if the request was not sent. After other errors, the peer may
    /// have executed the request.
    pub fn open<R: Request>(
        &self,
        to: &Destination,
        class: ConnectionClass,
        request: &R,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        // The last argument, a queueing time, is ignored for a request with a deadline.
        self.open_within(*to, class, EncodedRequest::new(request), deadline.into(), Duration::ZERO)
    }

    /// Sends a slow request, during which the peer sends keep-alives, and returns its stream.
    ///
    /// The exchange fails after `silence` without a packet from the peer, and at `deadline` in any
    /// case.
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
        // The last argument, a queueing time, is ignored for a request with a deadline.
        self.open_within(*to, class, EncodedRequest::new(request), limits, Duration::ZERO)
    }

    /// Sends the request for a bulk transfer, and returns its stream.
    ///
    /// The transfer has no deadline, only the idle timeouts in `limits`. The peer may keep the
    /// request in its queue for at most `queueing`.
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
        self.open_within(
            *to,
            ConnectionClass::Bulk,
            EncodedRequest::new(request),
            limits.into(),
            queueing,
        )
    }

    /// Opens a stream and sends an encoded request on it.
    ///
    /// The request header gives the peer the time until the deadline in `limits`, or `queueing` if
    /// there is no deadline.
    fn open_within(
        &self,
        to: Destination,
        class: ConnectionClass,
        request: EncodedRequest,
        limits: WaitLimits,
        queueing: Duration,
    ) -> BoxFuture<'_, Result<Exchange, CallError>> {
        Box::pin(async move {
            let timeout = limits
                .deadline
                .map_or(queueing, |deadline| deadline.saturating_duration_since(Instant::now()));
            let message_max = frame::message_bytes_max(request.service);

            let stopwatch = self.shared.world.scope.stopwatch();
            let (connection, streams) = self.stream(&to, class, limits, timeout).await?;

            // Deduct the time spent connecting from the peer's timeout. Time during which this
            // process was suspended does not count.
            let deadline_ms =
                u32::try_from(timeout.saturating_sub(stopwatch.elapsed()).as_millis())
                    .unwrap_or(u32::MAX);
            let deadline = limits.deadline.map(|deadline| deadline + stopwatch.suspended_time());

            let mut exchange =
                Exchange::new(&connection, streams, WaitLimits { deadline, ..limits }, message_max);
            exchange.send_request(request.into_frame(deadline_ms)?).await?;
            Ok(exchange)
        })
    }

    /// Connects to a peer, and returns the key in its certificate.
    ///
    /// Returns `None` if the peer cannot be reached within `timeout`.
    pub async fn public_key_of(&self, to: &Destination, timeout: Duration) -> Option<KeyId> {
        let slot = self.slot(to, ConnectionClass::Control);
        let attempt =
            self.shared.world.scope.timeout(timeout, slot.connection(self.socket_for(to)));
        let connection = attempt.await.ok()?.ok()?;
        identify(&self.shared, &connection).ok().map(|certificate| certificate.key)
    }

    /// Returns true if a connection to the peer is open.
    ///
    /// Otherwise starts to connect in the background, unless the last attempt has just failed.
    #[must_use]
    pub fn is_connected(&self, to: &Destination, class: ConnectionClass) -> bool {
        matches!(
            self.slot(to, class).connect_if_needed(self.socket_for(to)),
            ConnectionStatus::Open(_)
        )
    }

    /// Returns the round-trip time of the bulk connection to a peer, if one is open.
    ///
    /// This is QUIC's estimate (RFC 9002, section 5).
    #[must_use]
    pub fn round_trip(&self, to: &Destination) -> Option<Duration> {
        self.slots.map.lock().get(&(*to, ConnectionClass::Bulk))?.round_trip()
    }

    /// Returns the shortest round-trip time that any open connection has seen, or zero if there is
    /// none.
    #[must_use]
    pub fn shortest_round_trip(&self) -> Duration {
        let slots: Vec<_> = self.slots.map.lock().values().cloned().collect();
        slots
            .iter()
            .filter_map(|slot| Some(slot.open_connection()?.quic().min_rtt()))
            .min()
            .unwrap_or_default()
    }

    /// Returns the size of the largest datagram that an open bulk connection can send now, in
    /// bytes.
    #[must_use]
    pub fn largest_datagram(&self) -> Option<u16> {
        let slots = self.slots.map.lock().clone();
        let bulk_slots = slots.iter().filter(|((_, class), _)| *class == ConnectionClass::Bulk);
        bulk_slots
            .filter_map(|(_, slot)| Some(slot.open_connection()?.quic().stats().path.current_mtu))
            .max()
    }

    /// Returns the largest datagram size, in bytes, of the bulk connection to one peer.
    #[must_use]
    pub fn largest_datagram_to(&self, to: &Destination) -> Option<u16> {
        let slot = self.slots.map.lock().get(&(*to, ConnectionClass::Bulk)).cloned()?;
        Some(slot.open_connection()?.quic().stats().path.current_mtu)
    }

    /// Opens a QUIC stream to a peer within `timeout`, connecting first if needed.
    ///
    /// `silence` is how long the peer may stay unresponsive. If set, it replaces `timeout`, and
    /// applies separately to connecting and to opening the stream.
    async fn stream(
        &self,
        to: &Destination,
        class: ConnectionClass,
        WaitLimits { deadline, silence, .. }: WaitLimits,
        timeout: Duration,
    ) -> Result<(PeerConnection, BiStream), CallError> {
        let slot = self.slot(to, class);
        let scope = &self.shared.world.scope;
        let stopwatch = scope.stopwatch();
        let time_left = |elapsed| silence.unwrap_or(timeout.saturating_sub(elapsed));

        // The first attempt may find that an existing connection was lost. The second attempt then
        // opens a new connection.
        for _ in 0..2 {
            let mut attempt = pin!(slot.connection(self.socket_for(to)));
            let mut outcome = scope.timeout(time_left(stopwatch.elapsed()), &mut attempt).await;
            if outcome.is_err() && silence.is_some() {
                // Extend the wait for the two round trips of connecting. The local link may be
                // slow, so assume the longest round trip to any peer.
                outcome = scope.timeout(2 * allowance(self.longest_round_trip()), attempt).await;
            }
            let connection = outcome.unwrap_or(Err(UnreachableReason::Silent))?;

            // Only bulk transfers have no deadline. They use the peer's second, large-packet
            // connection if it can open a stream at once.
            if deadline.is_none()
                && let Some(large) = slot.large_connection()
                && let Some(Ok(streams)) = large.quic().open_bi().now_or_never()
            {
                return Ok((large, streams));
            }

            let stream_outcome =
                scope.timeout(time_left(stopwatch.elapsed()), connection.quic().open_bi()).await;
            match stream_outcome {
                Err(_) => return Err(CallError::TimedOut),
                Ok(Ok(streams)) => return Ok((connection, streams)),
                // The connection was lost. Drop it, so that the next attempt reconnects.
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
        Ok(self.slot(to, class).connection(self.socket_for(to)).await?.quic().clone())
    }

    /// Returns the connection pool's entry for a destination and class, creating it if needed.
    fn slot(&self, to: &Destination, class: ConnectionClass) -> Arc<ConnectionSlot> {
        // The use counter serves as a logical clock for least-recently-used eviction.
        let now = self.slots.uses.fetch_add(1, Ordering::Relaxed);
        let mut map = self.slots.map.lock();
        let key = (*to, class);

        // Evict the least recently used slot if a new one would exceed the limit.
        if map.len() >= SLOTS_MAX && !map.contains_key(&key) {
            let candidates = map.iter().filter(|(_, slot)| slot.is_evictable());
            let oldest = candidates
                .min_by_key(|(_, slot)| slot.used.load(Ordering::Relaxed))
                .map(|(key, _)| *key);
            if let Some(oldest) = oldest {
                map.remove(&oldest);
            }
        }

        let slot = map.entry(key).or_insert_with(|| Arc::new(ConnectionSlot::new(*to, class)));
        slot.used.store(now, Ordering::Relaxed);
        slot.clone()
    }
}

#[cfg(test)]
mod tests;
