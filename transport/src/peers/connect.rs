//! Opens a connection to a peer.
//!
//! After the TLS handshake, both sides check each other's certificate and first message, the hello.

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
use dfs_core::model::refusal::Refusal;
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for the TLS handshake and the exchange of hellos together.
pub(crate) const HELLO_WAIT: Duration = Duration::from_millis(HELLO_MS);
/// How many times a connection attempt restarts because this process was suspended.
const RESTARTS_MAX: u32 = 2;

/// Opens a connection and exchanges hellos (the first messages) with the peer.
///
/// The TLS handshake alone is not enough, because the peer checks the local certificate only
/// afterwards. The attempt restarts if this process is suspended for so long that the peer has
/// timed out.
pub(super) async fn connect(
    shared: &Shared,
    to: &Destination,
    class: ConnectionClass,
) -> Result<PeerConnection, UnreachableReason> {
    for _ in 0..RESTARTS_MAX {
        let stopwatch = shared.world.scope.stopwatch();
        let mut attempt = pin!(connect_once(shared, to, class, None));

        // Abandon the attempt after a long suspension. This needs no timer: the attempt's own
        // timeout wakes this task.
        let outcome = poll_fn(|cx| {
            if stopwatch.suspended_time() >= HELLO_WAIT {
                Poll::Ready(None)
            } else {
                attempt.as_mut().poll(cx).map(Some)
            }
        });
        if let Some(outcome) = outcome.await {
            return outcome;
        }
    }

    // The last attempt runs to its end even after a suspension. `None` selects ordinary packets.
    connect_once(shared, to, class, None).await
}

/// Makes one attempt to connect. If `large` is set, the connection uses large packets.
pub(super) async fn connect_once(
    shared: &Shared,
    to: &Destination,
    class: ConnectionClass,
    large: Option<LargePackets>,
) -> Result<PeerConnection, UnreachableReason> {
    let is_wrong_family = to.address.is_ipv6() && shared.socket.address.is_ipv4();
    if is_wrong_family || to.address.ip().is_unspecified() {
        return Err(UnreachableReason::BadAddress);
    }

    let address = quic_address(to.address, large.as_ref().map(|large| large.datagrams));
    let scope = &shared.world.scope;

    // Remember our issuer now, because a renewal may replace the certificate during the attempt.
    let issuer = shared.identity.issuer();

    let attempt = async {
        let handshake = shared.quinn.connect_with(
            shared.configs.client(class, to.address, large),
            address,
            SERVER_NAME,
        )?;
        let connection = handshake.await.map_err(|error| UnreachableReason::from(&error))?;
        let connection = PeerConnection::new(connection, scope.clone());

        let outcome = introduce(shared, &connection, to, class).await;
        if let Err(reason) = &outcome {
            reason.close(connection.quic());
        }
        outcome.map(|()| connection)
    };
    let outcome =
        scope.timeout(HELLO_WAIT, attempt).await.unwrap_or(Err(UnreachableReason::Silent));

    // `Superseded` means that the peer found our certificate's issuer revoked. Trigger a renewal.
    if let Err(UnreachableReason::OwnCertificate(CertificateFault::Superseded)) = outcome {
        shared.identity.note_superseded(issuer);
    }
    outcome
}

/// Checks the peer's certificate, and exchanges hellos (the first messages on a connection).
async fn introduce(
    shared: &Shared,
    connection: &PeerConnection,
    to: &Destination,
    class: ConnectionClass,
) -> Result<(), UnreachableReason> {
    let quic = connection.quic();
    let certificate = identify(shared, connection)?;
    let peer = certificate.peer.clone();
    shared
        .validator
        .watch(connection, certificate, Direction::Outgoing)
        .map_err(UnreachableReason::PeerCertificate)?;

    let is_expected_peer = peer.role == to.role && (to.node.is_none() || peer.node() == to.node);
    if !is_expected_peer {
        let found = PeerKind { role: peer.role, node: peer.node() };
        return Err(UnreachableReason::WrongPeer { expected: to.kind(), found });
    }

    // The peer refuses our hello by closing the connection, so `loss_reason` reads the close reason
    // after a stream error. `OldHistory` means that this metadata node missed a disaster recovery,
    // which `note_if_outdated` records.
    let note_if_outdated = |reason: &UnreachableReason| {
        if *reason == UnreachableReason::Hello(Refusal::OldHistory) {
            shared.set_outdated(&peer);
        }
    };
    let loss_reason = |_| {
        let reason = UnreachableReason::of_lost(quic);
        note_if_outdated(&reason);
        reason
    };

    let local_hello = shared.hello(class);
    let streams = quic.open_bi().await.map_err(|_| UnreachableReason::of_lost(quic))?;
    let mut exchange =
        Exchange::new(connection, streams, (Instant::now() + HELLO_WAIT).into(), HELLO_BYTES_MAX);
    exchange.send_message(&local_hello).await.map_err(loss_reason)?;
    let peer_hello = receive_hello(&mut exchange, quic).await.inspect_err(note_if_outdated)?;

    shared.check_hello(&peer_hello, &local_hello, &peer).map_err(UnreachableReason::Hello)?;
    connection.handle_hellos(shared, &local_hello, &peer_hello);
    exchange.finish().await.map_err(loss_reason)
}

/// Parses the peer's certificate, and checks that it belongs to the local trust domain.
///
/// The caller must still pass it to the validator, which checks for revocation.
pub(crate) fn identify(
    shared: &Shared,
    connection: &PeerConnection,
) -> Result<PeerCertificate, UnreachableReason> {
    let chain = connection
        .quic()
        .peer_identity()
        .and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let chain = chain
        .filter(|chain| !chain.is_empty())
        .ok_or(UnreachableReason::PeerCertificate(CertificateFault::Missing))?;

    let certificate = PeerCertificate::of_chain(&chain)
        .ok_or(UnreachableReason::PeerCertificate(CertificateFault::Unnamed))?;
    if certificate.peer.domain != shared.identity.peer().domain {
        return Err(UnreachableReason::PeerCertificate(CertificateFault::OtherDomain));
    }

    Ok(certificate)
}

/// Receives the peer's hello, the first message on a connection.
pub(crate) async fn receive_hello(
    exchange: &mut Exchange,
    connection: &Connection,
) -> Result<Hello, UnreachableReason> {
    match exchange.receive.receive_frame().await {
        Ok(Some((FrameKind::Message, bytes))) => {
            Hello::decode(&bytes).map_err(UnreachableReason::Hello)
        }
        Ok(_) => Err(UnreachableReason::Hello(Refusal::Malformed)),
        Err(CallError::Broken | CallError::Rerouted) => Err(UnreachableReason::of_lost(connection)),
        Err(_) => Err(UnreachableReason::Hello(Refusal::DeadlineExceeded)),
    }
}
