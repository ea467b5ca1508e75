//! Opens a connection to a peer. After the TLS handshake, both sides check each other's certificate and first message,
//! the hello.

use super::unreachable::{CertificateFault, PeerKind, UnreachableReason};
use super::{ConnectionClass, Destination};
use crate::connection::PeerConnection;
use crate::endpoint::{LargePackets, Shared, quic_address};
use crate::exchange::{CallError, Exchange};
use crate::frame::{FrameKind, HELLO_BYTES_MAX};
use crate::hello::Hello;
use crate::identity::PeerCertificate;
use crate::tls::SERVER_NAME;
use crate::validator::Direction;
use dfs_core::limit::HELLO_MS;
use dfs_core::refusal::Refusal;
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The time for the handshake and the hellos.
pub(crate) const HELLO_WAIT: Duration = Duration::from_millis(HELLO_MS);
/// How often connecting starts again after a standstill.
const RESTARTS_MAX: u32 = 2;

/// Opens a connection and exchanges hellos (the first messages) with the peer. The TLS handshake alone is not enough:
/// the peer checks the local certificate only afterwards.
///
/// Starts again if this process stands still for so long that the peer has given up the attempt.
pub(super) async fn connect(
    shared: &Shared,
    to: &Destination,
    class: ConnectionClass,
) -> Result<PeerConnection, UnreachableReason> {
    for _ in 0..RESTARTS_MAX {
        let stopwatch = shared.world.scope.stopwatch();
        let mut connecting = pin!(connect_once(shared, to, class, None));
        // The timeout of the attempt wakes this task after such a standstill.
        let outcome = poll_fn(|cx| match stopwatch.standstill() >= HELLO_WAIT {
            true => Poll::Ready(None),
            false => connecting.as_mut().poll(cx).map(Some),
        });
        if let Some(outcome) = outcome.await {
            return outcome;
        }
    }
    connect_once(shared, to, class, None).await
}

/// Makes one attempt of [`connect`], possibly with large packets.
pub(super) async fn connect_once(
    shared: &Shared,
    to: &Destination,
    class: ConnectionClass,
    large: Option<LargePackets>,
) -> Result<PeerConnection, UnreachableReason> {
    if to.address.is_ipv6() && shared.socket.address.is_ipv4() || to.address.ip().is_unspecified() {
        return Err(UnreachableReason::BadAddress);
    }
    let address = quic_address(to.address, large.as_ref().map(|large| large.datagrams));
    let (scope, issuer) = (&shared.world.scope, shared.identity.issuer());
    let attempt = async {
        let connecting =
            shared.quinn.connect_with(shared.configs.client(class, to.address, large), address, SERVER_NAME)?;
        let connection = connecting.await.map_err(|error| UnreachableReason::from(&error))?;
        let connection = PeerConnection::new(connection, scope.clone());
        let introduced = introduce(shared, &connection, to, class).await;
        introduced.inspect_err(|reason| reason.close(connection.quic())).map(|()| connection)
    };
    let outcome = scope.timeout(HELLO_WAIT, attempt).await.unwrap_or(Err(UnreachableReason::Silent));
    if let Err(UnreachableReason::OwnCertificate(CertificateFault::Superseded)) = outcome {
        shared.identity.note_superseded(issuer);
    }
    outcome
}

/// Checks the peer's certificate, and exchanges hellos (the first messages on a connection).
async fn introduce(
    shared: &Shared,
    opened: &PeerConnection,
    to: &Destination,
    class: ConnectionClass,
) -> Result<(), UnreachableReason> {
    let connection = opened.quic();
    let certificate = identify(shared, opened)?;
    let peer = certificate.peer.clone();
    shared.validator.watch(opened, certificate, Direction::Outgoing).map_err(UnreachableReason::PeerCertificate)?;
    if peer.role != to.role || (to.node.is_some() && peer.node() != to.node) {
        let found = PeerKind { role: peer.role, node: peer.node() };
        return Err(UnreachableReason::WrongPeer { expected: to.kind(), found });
    }
    // A metadata node learns from the refusals of others that it has metadata from before a recovery.
    let learn = |reason: &UnreachableReason| {
        if *reason == UnreachableReason::Hello(Refusal::OldHistory) {
            shared.set_outdated(&peer);
        }
    };
    let lost = |_| {
        let reason = UnreachableReason::of_lost(connection);
        learn(&reason);
        reason
    };
    let ours = shared.hello(class);
    let streams = connection.open_bi().await.map_err(|_| UnreachableReason::of_lost(connection))?;
    let mut exchange = Exchange::new(opened, streams, (Instant::now() + HELLO_WAIT).into(), HELLO_BYTES_MAX);
    exchange.send_message(&ours).await.map_err(lost)?;
    let theirs = receive_hello(&mut exchange, connection).await.inspect_err(learn)?;
    shared.check_hello(&theirs, &ours, &peer).map_err(UnreachableReason::Hello)?;
    opened.handle_hellos(shared, &ours, &theirs);
    exchange.finish().await.map_err(lost)
}

/// Returns the peer's certificate, unless it belongs to another trust domain. The caller passes it to the validator.
pub(crate) fn identify(shared: &Shared, connection: &PeerConnection) -> Result<PeerCertificate, UnreachableReason> {
    let check = || {
        let chain =
            connection.quic().peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = chain.filter(|chain| !chain.is_empty()).ok_or(CertificateFault::Missing)?;
        let certificate = PeerCertificate::of_chain(&chain).ok_or(CertificateFault::Unnamed)?;
        if certificate.peer.domain != shared.identity.peer().domain {
            return Err(CertificateFault::OtherDomain);
        }
        Ok(certificate)
    };
    check().map_err(UnreachableReason::PeerCertificate)
}

/// Receives the peer's hello, the first message on a connection.
pub(crate) async fn receive_hello(
    exchange: &mut Exchange,
    connection: &Connection,
) -> Result<Hello, UnreachableReason> {
    match exchange.receive.receive_frame().await {
        Ok(Some((FrameKind::Message, bytes))) => Hello::decode(&bytes).map_err(UnreachableReason::Hello),
        Ok(_) => Err(UnreachableReason::Hello(Refusal::Malformed)),
        Err(CallError::Broken | CallError::Rerouted) => Err(UnreachableReason::of_lost(connection)),
        Err(_) => Err(UnreachableReason::Hello(Refusal::DeadlineExceeded)),
    }
}
