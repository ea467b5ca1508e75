//! Accepts incoming connections, checks the identity of each peer, and receives the request on each
//! stream.
//!
//! There are limits for handshakes, connections, client connections, streams per connection, the
//! memory for requests, and the time of each step. Input that is malformed or beyond a limit is
//! refused and counted. It can close only its own connection.

use super::config::streams_max;
use super::congestion::{LargePackets, suits_large_packets};
use super::counters::Rejection;
use super::inbound::{Dispatch, InboundRequest};
use super::socket::piece_datagram_size;
use super::{EndpointSettings, Shared};
use crate::connection::{PeerConnection, WeakConnection};
use crate::exchange::{CallError, Exchange};
use crate::frame::{HELLO_BYTES_MAX, RequestHeader, message_bytes_max};
use crate::hello::Hello;
use crate::identity::{PeerCertificate, PeerIdentity};
use crate::lock::Mutex;
use crate::peers::{
    CertificateFault, HELLO_WAIT, Peers, UnreachableReason, identify, receive_hello,
};
use crate::share::ClientShares;
use crate::validator::Direction;
use bytes::Bytes;
use dfs_core::limit::MESSAGE_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{KeyId, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::Service;
use quinn::{ConnectionError, Incoming};
use std::collections::btree_map::{BTreeMap, Entry};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long to wait for the header of a request after its stream was opened.
const HEADER_WAIT: Duration = Duration::from_secs(5);
/// How long to wait for the message of a request after its header.
const MESSAGE_WAIT: Duration = Duration::from_secs(10);
/// The maximum deadline of a request. Longer deadlines are shortened to this value.
const DEADLINE_MAX: Duration = Duration::from_secs(600);

/// The limits for incoming connections and requests. All connections of an endpoint share them.
pub(super) struct ServerLimits {
    handshakes: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    /// Limits each client to three quarters of the permits in `clients`.
    client_shares: ClientShares,
    /// The address from which each node last connected.
    ///
    /// The last quarter of the permits in `handshakes` is reserved for these addresses.
    nodes: Mutex<BTreeMap<PeerIdentity, IpAddr>>,
    request_bytes: Arc<Semaphore>,
    /// The ordinary connections whose peers may also open a large-packet connection, by address.
    large_packet_candidates: Mutex<BTreeMap<SocketAddr, WeakConnection>>,
}

impl ServerLimits {
    pub(super) fn new(settings: &EndpointSettings) -> ServerLimits {
        let semaphore =
            |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));

        ServerLimits {
            handshakes: semaphore(settings.handshakes_max),
            connections: semaphore(settings.connections_max),
            clients: semaphore(settings.client_connections_max),
            client_shares: ClientShares::new(
                settings.client_connections_max - settings.client_connections_max / 4,
            ),
            nodes: Mutex::default(),
            request_bytes: semaphore(settings.request_bytes_max),
            large_packet_candidates: Mutex::default(),
        }
    }

    /// Decides whether a peer may open a second connection that uses large packets.
    ///
    /// If so, returns the peer's existing, ordinary connection.
    fn admit_large_packets(
        &self,
        address: SocketAddr,
        settings: &EndpointSettings,
    ) -> Option<PeerConnection> {
        // Large packets only save CPU time, so refuse them once half of the allowed connections are
        // in use.
        let has_capacity = self.connections.available_permits() > settings.connections_max / 2
            && self.clients.available_permits() > settings.client_connections_max / 2;
        let ordinary =
            self.large_packet_candidates.lock().get(&address).and_then(WeakConnection::upgrade)?;

        if has_capacity && suits_large_packets(ordinary.quic()) { Some(ordinary) } else { None }
    }

    /// Takes a permit for a handshake with `ip`, or returns `None` if none is available to it.
    ///
    /// The last permits are reserved for the addresses from which cluster nodes have connected
    /// before.
    fn admit_handshake(
        &self,
        ip: IpAddr,
        has_unreserved_permits: bool,
    ) -> Option<OwnedSemaphorePermit> {
        let is_eligible =
            has_unreserved_permits || self.nodes.lock().values().any(|node_ip| *node_ip == ip);
        if !is_eligible {
            return None;
        }

        self.handshakes.clone().try_acquire_owned().ok()
    }
}

/// The data of one incoming connection, which all its streams share.
struct Session {
    shared: Arc<Shared>,
    limits: Arc<ServerLimits>,
    dispatch: Arc<dyn Dispatch>,
    peers: Peers,
    peer: PeerIdentity,
    key: KeyId,
    signed_after: Option<WallTime>,
    expires: WallTime,
    address: SocketAddr,
    hello: Hello,
}

/// A request that has arrived completely.
struct ReceivedRequest {
    header: RequestHeader,
    service: Service,
    message: Bytes,
    /// Reserves the memory for `message`.
    permit: OwnedSemaphorePermit,
}

/// Why a request was not passed to the [`Dispatch`].
struct RejectedRequest {
    /// The reason to count in the metrics.
    rejection: Rejection,
    /// The response for the peer. Absent if the stream no longer works.
    refusal: Option<Refusal>,
}

impl RejectedRequest {
    fn refused(rejection: Rejection, refusal: Refusal) -> RejectedRequest {
        RejectedRequest { rejection, refusal: Some(refusal) }
    }
}

impl From<CallError> for RejectedRequest {
    fn from(error: CallError) -> RejectedRequest {
        let rejection =
            if error == CallError::TimedOut { Rejection::Timeout } else { Rejection::Malformed };
        RejectedRequest { rejection, refusal: None }
    }
}

/// Accepts connections until the endpoint is closed, and serves them on the socket's thread.
///
/// `peers` are that thread's outgoing connections.
pub(super) async fn serve(
    shared: Arc<Shared>,
    limits: Arc<ServerLimits>,
    dispatch: Arc<dyn Dispatch>,
    peers: Peers,
) {
    let settings = &shared.settings;
    let quarter_of_handshakes = settings.handshakes_max / 4;

    while let Some(incoming) = shared.quinn.accept().await {
        let address = shared.socket.peer_address(incoming.remote_address());
        let free_handshakes = limits.handshakes.available_permits();
        // The endpoint is busy once a quarter of the handshake permits are in use.
        let is_busy = free_handshakes + quarter_of_handshakes <= settings.handshakes_max;

        // If the handshake itself arrived as a fragmented large packet, the peer is opening a
        // second, large-packet connection.
        let large = match piece_datagram_size(incoming.remote_address()) {
            None => None,
            Some(datagrams) => match limits.admit_large_packets(address, settings) {
                Some(ordinary) if !is_busy => {
                    Some(LargePackets::beside(ordinary.quic(), datagrams))
                }
                _ => {
                    incoming.refuse();
                    continue;
                }
            },
        };

        if is_busy && !incoming.remote_address_validated() {
            // Make the peer prove its address first, with a stateless retry (RFC 9000, section
            // 8.1.2).
            let _ = incoming.retry();
            continue;
        }

        // The last quarter of the handshake permits is reserved for known cluster nodes.
        let has_unreserved_permits = free_handshakes > quarter_of_handshakes;
        let handshake = limits.admit_handshake(address.ip(), has_unreserved_permits);
        let connection_permit = limits.connections.clone().try_acquire_owned();
        let (Some(handshake), Ok(connection_permit)) = (handshake, connection_permit) else {
            shared.state.rejections.add(Rejection::Connection);
            tracing::debug!(peer = %address, "refused a connection: too many connections");
            incoming.refuse();
            continue;
        };

        let shared = shared.clone();
        let limits = limits.clone();
        let dispatch = dispatch.clone();
        let peers = peers.clone();
        shared.world.scope.clone().spawn_request(async move {
            let _connection_permit = connection_permit;
            serve_connection(shared, limits, dispatch, peers, incoming, large, handshake).await;
        });
    }
}

/// Completes the handshake of an incoming connection, and serves its requests until it closes.
///
/// `large` is set if this is the peer's second connection, for large packets. The `handshake`
/// permit is released once the peer is admitted.
async fn serve_connection(
    shared: Arc<Shared>,
    limits: Arc<ServerLimits>,
    dispatch: Arc<dyn Dispatch>,
    peers: Peers,
    incoming: Incoming,
    large: Option<LargePackets>,
    handshake: OwnedSemaphorePermit,
) {
    let address = shared.socket.peer_address(incoming.remote_address());
    let config = shared.configs.server_for(address, large.clone());
    let scope = shared.world.scope.clone();

    // The TLS handshake and the exchange of hellos share one timeout.
    let stopwatch = scope.stopwatch();
    let tls_outcome =
        scope.timeout(HELLO_WAIT, async { incoming.accept_with(config)?.await }).await;
    let quic = match tls_outcome.unwrap_or(Err(ConnectionError::TimedOut)) {
        Ok(quic) => quic,
        Err(error) => {
            shared.state.rejections.add(Rejection::Handshake);
            return log_connection_close(address, None, &UnreachableReason::from(&error));
        }
    };

    let connection = PeerConnection::new(quic.clone(), scope.clone());
    let greeting = scope
        .timeout(HELLO_WAIT.saturating_sub(stopwatch.elapsed()), greet(&shared, &connection))
        .await;
    drop(stopwatch);
    let (PeerCertificate { peer, key, signed_after, expires, .. }, hello) =
        match greeting.unwrap_or(Err(UnreachableReason::Hello(Refusal::DeadlineExceeded))) {
            Ok(introduction) => introduction,
            Err(reason) => {
                shared.state.rejections.add(Rejection::Hello);
                log_connection_close(address, None, &reason);
                return reason.close(&quic);
            }
        };

    // A client needs two permits: one from the pool for all clients, and one from its own share.
    let client_permit = if peer.role.is_client() {
        limits.clients.clone().try_acquire_owned().map(Some)
    } else {
        Ok(None)
    };
    let share_permit = limits.client_shares.of(&peer).map(Semaphore::try_acquire_owned).transpose();
    let (Ok(_client_permit), Ok(_share_permit)) = (client_permit, share_permit) else {
        shared.state.rejections.add(Rejection::Connection);
        return UnreachableReason::Hello(Refusal::Overloaded).close(&quic);
    };
    drop(handshake);

    // Remember a node's address, so that it can use the reserved handshake permits next time.
    if !peer.role.is_client() {
        limits.nodes.lock().insert(peer.clone(), address.ip());
    }
    quic.set_max_concurrent_bi_streams(streams_max(hello.class));
    tracing::debug!(%peer, %address, build = %hello.build, "accepted a connection");
    let _gauge_guard = shared.state.connections[peer.role as usize].enter();

    // From now on, the peer may open a large-packet connection in addition to this one.
    if large.is_none() && connection.allows_large_packets() {
        limits.large_packet_candidates.lock().insert(address, connection.downgrade());
    }

    // Close a large-packet connection as soon as its path proves unsuitable.
    let _close_task = large.map(|large| {
        let quic = quic.clone();
        let close_when_unfit = async move {
            large.path_unsuitable.notified().await;
            UnreachableReason::Lost.close(&quic);
        };
        scope.spawn_request(close_when_unfit).owned()
    });

    let session = Arc::new(Session {
        shared,
        limits,
        dispatch,
        peers,
        peer,
        key,
        signed_after,
        expires,
        address,
        hello,
    });
    let close_reason = accept_streams(&session, &connection).await;

    // Forget this connection, unless a newer one from the same address has replaced it.
    if let Entry::Occupied(entry) = session.limits.large_packet_candidates.lock().entry(address)
        && entry.get().is(&connection)
    {
        entry.remove();
    }
    log_connection_close(address, Some(&session.peer), &UnreachableReason::from(&close_reason));
}

/// Spawns a task for each stream that the peer opens. Returns why the connection closed.
async fn accept_streams(session: &Arc<Session>, connection: &PeerConnection) -> ConnectionError {
    loop {
        let streams = match connection.quic().accept_bi().await {
            Ok(streams) => streams,
            Err(error) => return error,
        };

        let deadline = Instant::now() + HEADER_WAIT;
        let exchange = Exchange::new(connection, streams, deadline.into(), MESSAGE_BYTES_MAX)
            .for_level(session.hello.build.levels.newest);
        connection.scope().spawn_request(serve_stream(session.clone(), exchange));
    }
}

/// Checks the peer's certificate and hello (the first message), and replies with the local hello.
async fn greet(
    shared: &Shared,
    connection: &PeerConnection,
) -> Result<(PeerCertificate, Hello), UnreachableReason> {
    let quic = connection.quic();
    let mut certificate = identify(shared, connection)?;

    // Validates a certificate, and registers the connection to be closed if it later becomes
    // invalid.
    let watch = |certificate| shared.validator.watch(connection, certificate, Direction::Incoming);

    // If the certificate's issuer is revoked (`Superseded`), do not refuse the peer yet: it may be
    // connecting only to renew that certificate.
    let is_superseded = match watch(certificate.clone()) {
        Ok(()) => false,
        Err(CertificateFault::Superseded) => true,
        Err(fault) => return Err(UnreachableReason::PeerCertificate(fault)),
    };

    let loss_reason = || UnreachableReason::of_lost(quic);
    let streams = quic.accept_bi().await.map_err(|_| loss_reason())?;
    let mut exchange =
        Exchange::new(connection, streams, (Instant::now() + HELLO_WAIT).into(), HELLO_BYTES_MAX);
    let mut peer_hello = receive_hello(&mut exchange, quic).await?;

    if peer_hello.only_renews {
        // Give the peer the restricted `Joiner` role, and identify it only by its key. Its claimed
        // role and name could have been forged with a revoked issuer's key.
        certificate.peer = PeerIdentity {
            role: Role::Joiner,
            name: certificate.key.to_string(),
            is_session: false,
            ..certificate.peer
        };
        peer_hello.role = Role::Joiner;
        peer_hello.node = None;
        peer_hello.incarnation = None;
    }

    // Check a certificate from a revoked issuer again. For a renewal, the check ignores the issuer.
    if is_superseded {
        if peer_hello.only_renews {
            certificate.issuers = Vec::new();
            certificate.history = None;
        }
        watch(certificate.clone()).map_err(UnreachableReason::PeerCertificate)?;
    }

    if shared.settings.is_disk_full {
        return Err(UnreachableReason::DiskFull);
    }

    let local_hello = shared.hello(peer_hello.class);
    shared
        .check_hello(&peer_hello, &local_hello, &certificate.peer)
        .map_err(UnreachableReason::Hello)?;
    connection.handle_hellos(shared, &local_hello, &peer_hello);

    exchange.reply(&local_hello).await.map_err(|_| loss_reason())?;
    Ok((certificate, peer_hello))
}

/// Logs the end of a connection, as a warning if an operator has to change something.
fn log_connection_close(
    address: SocketAddr,
    peer: Option<&PeerIdentity>,
    reason: &UnreachableReason,
) {
    let peer = peer.map(tracing::field::display);

    // Omit the port from warnings, because it changes each time that the peer retries.
    match reason {
        UnreachableReason::PeerCertificate(_)
        | UnreachableReason::OwnCertificate(_)
        | UnreachableReason::Hello(_)
        | UnreachableReason::NotExpected => {
            tracing::warn!(address = %address.ip(), peer, "connection closed: {reason}")
        }
        _ => tracing::debug!(%address, peer, "connection closed: {reason}"),
    }
}

/// Receives one request and passes it to the [`Dispatch`], or refuses the request.
async fn serve_stream(session: Arc<Session>, mut exchange: Exchange) {
    let ReceivedRequest { header, service, message, permit } =
        match receive_request(&session, &mut exchange).await {
            Ok(request) => request,
            Err(error) => return reject_request(&session, exchange, error).await,
        };

    let timeout = Duration::from_millis(u64::from(header.deadline_ms)).min(DEADLINE_MAX);
    let deadline = Instant::now() + timeout;
    exchange.set_deadline(deadline);

    session.dispatch.dispatch(InboundRequest {
        peer: session.peer.clone(),
        key: session.key,
        signed_after: session.signed_after,
        expires: Some(session.expires),
        forwarder: None,
        envelope: None,
        // The dispatcher fills in the next three fields if the request comes from an S3 gateway.
        signer: None,
        seen: None,
        key_user: None,
        address: session.address,
        cluster: session.hello.cluster,
        incarnation: session.hello.incarnation,
        class: session.hello.class,
        build: session.hello.build,
        service,
        method: header.method,
        version: header.version,
        deadline,
        message,
        exchange,
        peers: session.peers.clone(),
        permit,
    });
}

/// Counts a rejected request, and sends the refusal if the stream still works.
async fn reject_request(session: &Session, exchange: Exchange, request: RejectedRequest) {
    session.shared.state.rejections.add(request.rejection);

    if let Some(refusal) = request.refusal {
        tracing::debug!(
            peer = %session.peer,
            address = %session.address,
            "refused a request: {refusal}"
        );
        // Ignore a failure to send: the peer may have disconnected.
        let _ = exchange.refuse(refusal).await;
    }
}

/// Receives a request's header and message, within the limits for size, memory and time.
async fn receive_request(
    session: &Session,
    exchange: &mut Exchange,
) -> Result<ReceivedRequest, RejectedRequest> {
    let header = exchange.receive.receive_array().await?.ok_or(CallError::Broken)?;
    let header = RequestHeader::decode(header)
        .map_err(|refusal| RejectedRequest::refused(Rejection::Malformed, refusal))?;
    let Some(service) = Service::from_number(header.service) else {
        return Err(RejectedRequest::refused(Rejection::UnknownService, Refusal::UnknownMethod));
    };

    let message_max = message_bytes_max(service);
    if header.length as usize > message_max {
        return Err(RejectedRequest::refused(Rejection::TooLarge, Refusal::TooLarge));
    }
    exchange.set_message_max(message_max);

    // Reserve memory for the message before reading it.
    let Ok(permit) = session.limits.request_bytes.clone().try_acquire_many_owned(header.length)
    else {
        return Err(RejectedRequest::refused(Rejection::Memory, Refusal::Overloaded));
    };

    exchange.set_deadline(Instant::now() + MESSAGE_WAIT);
    let message = exchange.receive.receive_bytes(header.length as usize).await?;
    Ok(ReceivedRequest { header, service, message, permit })
}
