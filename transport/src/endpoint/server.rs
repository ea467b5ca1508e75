//! Accepts incoming connections, checks the identity of each peer, and receives the request on each stream.
//!
//! There are limits for handshakes, connections, client connections, streams per connection, the memory for requests,
//! and the time of each step. Input that is malformed or beyond a limit is refused and counted. It can close only its
//! own connection.

use super::config::streams_max;
use super::congestion::{LargePackets, suits_large_packets};
use super::counters::Rejection;
use super::inbound::{Dispatch, InboundRequest};
use super::socket::pieces_of;
use super::{EndpointSettings, Shared};
use crate::connection::{PeerConnection, WeakConnection};
use crate::exchange::{CallError, Exchange};
use crate::frame::{HELLO_BYTES_MAX, RequestHeader, message_bytes_max};
use crate::hello::Hello;
use crate::identity::{PeerCertificate, PeerIdentity};
use crate::lock::Mutex;
use crate::peers::{CertificateFault, HELLO_WAIT, UnreachableReason, identify, receive_hello};
use crate::share::ClientShares;
use crate::validator::Direction;
use dfs_core::id::{KeyId, Role};
use dfs_core::limit::MESSAGE_BYTES_MAX;
use dfs_core::refusal::Refusal;
use dfs_core::time::WallTime;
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
struct ServerLimits {
    handshakes: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    clients: Arc<Semaphore>,
    /// One client can have three quarters of `clients`.
    client_shares: ClientShares,
    /// The address from which each node has connected last. The last quarter of `handshakes` is kept for these addresses.
    nodes: Mutex<BTreeMap<PeerIdentity, IpAddr>>,
    request_bytes: Arc<Semaphore>,
    /// The ordinary connections beside which the peer at this address may open one with large packets.
    announced: Mutex<BTreeMap<SocketAddr, WeakConnection>>,
}

impl ServerLimits {
    /// Returns the ordinary connection of a peer that has announced large packets, if the path suits them. Large packets only save
    /// CPU time, so they are refused once half of the allowed connections are in use.
    fn admit_large_packets(&self, address: SocketAddr, settings: &EndpointSettings) -> Option<PeerConnection> {
        let has_space = self.connections.available_permits() > settings.connections_max / 2
            && self.clients.available_permits() > settings.client_connections_max / 2;
        let ordinary = self.announced.lock().get(&address).and_then(WeakConnection::upgrade);
        ordinary.filter(|ordinary| has_space && suits_large_packets(ordinary.quic()))
    }
}

/// The data of one incoming connection, which all its streams share.
struct Session {
    shared: Arc<Shared>,
    limits: Arc<ServerLimits>,
    dispatch: Arc<dyn Dispatch>,
    peer: PeerIdentity,
    key: KeyId,
    signed_after: Option<WallTime>,
    address: SocketAddr,
    hello: Hello,
}

/// Accepts connections until the endpoint is closed.
pub(super) async fn serve(shared: Arc<Shared>, dispatch: Arc<dyn Dispatch>) {
    let settings = &shared.settings;
    let semaphore = |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
    let limits = Arc::new(ServerLimits {
        handshakes: semaphore(settings.handshakes_max),
        connections: semaphore(settings.connections_max),
        clients: semaphore(settings.client_connections_max),
        client_shares: ClientShares::new(settings.client_connections_max - settings.client_connections_max / 4),
        nodes: Mutex::default(),
        request_bytes: semaphore(settings.request_bytes_max),
        announced: Mutex::default(),
    });
    while let Some(incoming) = shared.quinn.accept().await {
        let (free, quarter) = (limits.handshakes.available_permits(), settings.handshakes_max / 4);
        let (address, is_busy) =
            (shared.socket.peer_address(incoming.remote_address()), free + quarter <= settings.handshakes_max);
        let large = match pieces_of(incoming.remote_address()) {
            None => None,
            Some(datagrams) => match limits.admit_large_packets(address, settings).filter(|_| !is_busy) {
                Some(ordinary) => Some(LargePackets::beside(ordinary.quic(), datagrams)),
                None => {
                    incoming.refuse();
                    continue;
                }
            },
        };
        if is_busy && !incoming.remote_address_validated() {
            // The peer has to show first that it receives packets (RFC 9000, section 8.1.2). This needs no memory here.
            let _ = incoming.retry();
            continue;
        }
        let is_welcome = free > quarter || limits.nodes.lock().values().any(|ip| *ip == address.ip());
        let handshake = limits.handshakes.clone().try_acquire_owned().ok().filter(|_| is_welcome);
        let connection = limits.connections.clone().try_acquire_owned();
        let (Some(handshake), Ok(connection)) = (handshake, connection) else {
            shared.rejections.add(Rejection::Connection);
            tracing::debug!(peer = %address, "refused a connection: too many connections");
            incoming.refuse();
            continue;
        };
        let (shared, limits, dispatch) = (shared.clone(), limits.clone(), dispatch.clone());
        shared.world.scope.clone().spawn_request(async move {
            let _connection = connection;
            serve_connection(shared, limits, dispatch, (incoming, large), handshake).await;
        });
    }
}

async fn serve_connection(
    shared: Arc<Shared>,
    limits: Arc<ServerLimits>,
    dispatch: Arc<dyn Dispatch>,
    (incoming, large): (Incoming, Option<LargePackets>),
    handshake: OwnedSemaphorePermit,
) {
    let address = shared.socket.peer_address(incoming.remote_address());
    let config = shared.configs.server_for(address, large.clone());
    let scope = shared.world.scope.clone();
    let stopwatch = scope.stopwatch();
    let accepted = scope.timeout(HELLO_WAIT, async { incoming.accept_with(config)?.await }).await;
    let connection = match accepted.unwrap_or(Err(ConnectionError::TimedOut)) {
        Ok(connection) => connection,
        Err(error) => {
            shared.rejections.add(Rejection::Handshake);
            return log_end(address, None, &UnreachableReason::from(&error));
        }
    };
    let opened = PeerConnection::new(connection.clone(), scope.clone());
    let greeting = scope.timeout(HELLO_WAIT.saturating_sub(stopwatch.elapsed()), greet(&shared, &opened)).await;
    drop(stopwatch);
    let (PeerCertificate { peer, key, signed_after, .. }, hello) =
        match greeting.unwrap_or(Err(UnreachableReason::Hello(Refusal::DeadlineExceeded))) {
            Ok(greeted) => greeted,
            Err(reason) => {
                shared.rejections.add(Rejection::Hello);
                log_end(address, None, &reason);
                return reason.close(&connection);
            }
        };
    let client = peer.role.is_client().then(|| limits.clients.clone().try_acquire_owned()).transpose();
    let share = limits.client_shares.of(&peer).map(Semaphore::try_acquire_owned).transpose();
    let (Ok(_client), Ok(_share)) = (client, share) else {
        shared.rejections.add(Rejection::Connection);
        return UnreachableReason::Hello(Refusal::Overloaded).close(&connection);
    };
    drop(handshake);
    if !peer.role.is_client() {
        limits.nodes.lock().insert(peer.clone(), address.ip());
    }
    connection.set_max_concurrent_bi_streams(streams_max(hello.class));
    tracing::debug!(%peer, %address, build = %hello.build, "accepted a connection");
    let _counted = shared.connections[peer.role as usize].enter();
    if large.is_none() && opened.allows_large_packets() {
        limits.announced.lock().insert(address, opened.downgrade());
    }
    let _closing = large.map(|large| {
        let connection = connection.clone();
        let closing = async move {
            large.unfit.notified().await;
            UnreachableReason::Lost.close(&connection);
        };
        scope.spawn_request(closing).owned()
    });
    let session = Arc::new(Session { shared, limits, dispatch, peer, key, signed_after, address, hello });
    let end = loop {
        match connection.accept_bi().await {
            Ok(streams) => {
                let exchange =
                    Exchange::new(&opened, streams, (Instant::now() + HEADER_WAIT).into(), MESSAGE_BYTES_MAX);
                scope.spawn_request(serve_stream(
                    session.clone(),
                    exchange.for_level(session.hello.build.levels.newest),
                ));
            }
            Err(error) => break error,
        }
    };
    if let Entry::Occupied(entry) = session.limits.announced.lock().entry(address)
        && entry.get().is(&opened)
    {
        entry.remove();
    }
    log_end(address, Some(&session.peer), &UnreachableReason::from(&end));
}

/// Checks the peer's certificate and hello (the first message), and replies with the local hello.
async fn greet(shared: &Shared, opened: &PeerConnection) -> Result<(PeerCertificate, Hello), UnreachableReason> {
    let connection = opened.quic();
    let mut certificate = identify(shared, opened)?;
    let watch = |certificate| shared.validator.watch(opened, certificate, Direction::Incoming);
    let is_superseded = match watch(certificate.clone()) {
        Err(CertificateFault::Superseded) => true,
        watched => watched.map(|()| false).map_err(UnreachableReason::PeerCertificate)?,
    };
    let lost = || UnreachableReason::of_lost(connection);
    let streams = connection.accept_bi().await.map_err(|_| lost())?;
    let mut exchange = Exchange::new(opened, streams, (Instant::now() + HELLO_WAIT).into(), HELLO_BYTES_MAX);
    let mut theirs = receive_hello(&mut exchange, connection).await?;
    if theirs.only_renews {
        // The certificate may be forged with the key of a revoked issuer. Only the peer's own key is believed.
        certificate.peer = PeerIdentity { role: Role::Joiner, name: certificate.key.to_string(), ..certificate.peer };
        (theirs.role, theirs.node, theirs.incarnation) = (Role::Joiner, None, None);
    }
    if is_superseded {
        if theirs.only_renews {
            (certificate.issuers, certificate.history) = (Vec::new(), None);
        }
        watch(certificate.clone()).map_err(UnreachableReason::PeerCertificate)?;
    }
    let ours = shared.hello(theirs.class);
    shared.check_hello(&theirs, &ours, &certificate.peer).map_err(UnreachableReason::Hello)?;
    opened.handle_hellos(shared, &ours, &theirs);
    exchange.reply(&ours).await.map_err(|_| lost())?;
    Ok((certificate, theirs))
}

/// Logs the end of a connection, as a warning if an operator has to change something.
fn log_end(address: SocketAddr, peer: Option<&PeerIdentity>, reason: &UnreachableReason) {
    let peer = peer.map(tracing::field::display);
    // Warnings do not contain the port, which differs each time a peer tries again.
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
    let (rejection, refusal) = match receive_request(&session, &mut exchange).await {
        Ok((header, service, message, permit)) => {
            let wait = Duration::from_millis(u64::from(header.deadline_ms)).min(DEADLINE_MAX);
            let deadline = Instant::now() + wait;
            exchange.set_deadline(deadline);
            return session.dispatch.dispatch(InboundRequest {
                peer: session.peer.clone(),
                key: session.key,
                signed_after: session.signed_after,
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
                permit,
            });
        }
        Err(rejected) => rejected,
    };
    session.shared.rejections.add(rejection);
    if let Some(refusal) = refusal {
        tracing::debug!(peer = %session.peer, address = %session.address, "refused a request: {refusal}");
        // The error is ignored: the peer may be gone.
        let _ = exchange.refuse(refusal).await;
    }
}

/// Receives a request. On failure, returns the reason for the metrics, and the refusal to send to the peer if the
/// stream still works.
async fn receive_request(
    session: &Session,
    exchange: &mut Exchange,
) -> Result<(RequestHeader, Service, bytes::Bytes, OwnedSemaphorePermit), (Rejection, Option<Refusal>)> {
    let broken = |error| (if error == CallError::TimedOut { Rejection::Timeout } else { Rejection::Malformed }, None);
    let header = exchange.receive.receive_array().await.map_err(broken)?.ok_or((Rejection::Malformed, None))?;
    let header = RequestHeader::decode(header).map_err(|refusal| (Rejection::Malformed, Some(refusal)))?;
    let service = Service::from_number(header.service);
    let service = service.ok_or((Rejection::UnknownService, Some(Refusal::UnknownMethod)))?;
    let message_max = message_bytes_max(service);
    if header.length as usize > message_max {
        return Err((Rejection::TooLarge, Some(Refusal::TooLarge)));
    }
    exchange.set_message_max(message_max);
    let permit = session.limits.request_bytes.clone().try_acquire_many_owned(header.length);
    let permit = permit.map_err(|_| (Rejection::Memory, Some(Refusal::Overloaded)))?;
    exchange.set_deadline(Instant::now() + MESSAGE_WAIT);
    let message = exchange.receive.receive_bytes(header.length as usize).await.map_err(broken)?;
    Ok((header, service, message, permit))
}
