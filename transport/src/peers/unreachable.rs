//! The reasons why there is no connection to a peer, and how one side reports its reason to the
//! other.
//!
//! During the TLS handshake, a side refuses a certificate with a TLS alert. After the handshake, a
//! side reports its reason with one of the close codes below.

use crate::endpoint::close_connection;
use dfs_core::advice;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::wire;
use quinn::{ConnectError, Connection, ConnectionError, TransportErrorCode, VarInt};
use std::fmt;

/// Why a certificate was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateFault {
    /// No certificate was sent.
    #[error("there is none; every peer needs one")]
    Missing,
    /// The certificate was issued by an authority that the checking side does not trust.
    #[error("it was issued by another authority")]
    UnknownAuthority,
    /// The certificate has expired or is not valid yet, according to the clock of the side that
    /// checks it.
    #[error("it has expired or is not valid yet; renew it, and check both clocks")]
    Expired,
    /// The certificate was revoked.
    #[error("it was revoked")]
    Revoked,
    /// The certificate's issuer was revoked. The certificate can still be renewed.
    #[error("its issuer was replaced, and it was not renewed; {}", advice!("{} says why", "certs renew"))]
    Superseded,
    /// The certificate belongs to a metadata node that was removed from the cluster.
    #[error("its node was removed from the cluster; {}", advice!("{} adds it back", "meta add"))]
    Removed,
    /// The role in the certificate does not allow this use: a client's certificate cannot be used
    /// by a server.
    #[error("its role does not allow this use; a client's certificate cannot be used by a server")]
    WrongUse,
    /// The certificate contains no valid name of a node or client.
    #[error("it has no valid name of the form dfs://<trust domain>/<role>/<name>")]
    Unnamed,
    /// The certificate belongs to a node or client of another trust domain (certificate authority).
    #[error("it names a peer of another trust domain")]
    OtherDomain,
    /// The certificate is damaged, or the peer that sent it does not have the matching private key.
    #[error("it is damaged, or does not match its key")]
    Invalid,
}

/// The role and node id of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerKind {
    /// Whether the peer is a metadata node, a storage node or a client.
    pub role: Role,
    /// The node id of the peer. Absent for clients, and where any node of the role is accepted.
    pub node: Option<NodeId>,
}

impl fmt::Display for PeerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.role, self.node) {
            (Role::Client | Role::Admin | Role::Host | Role::Joiner, _) => f.write_str("a client"),
            (Role::Gateway, _) => f.write_str("a gateway"),
            (role, Some(node)) => write!(f, "{role} node {node}"),
            (role, None) => write!(f, "a {role} node"),
        }
    }
}

/// Why there is no usable connection to a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreachableReason {
    /// The peer does not respond.
    #[error("no response")]
    Silent,
    /// The connection to the peer was lost.
    #[error("the connection was lost")]
    Lost,
    /// The peer abandoned the TLS handshake. QUIC cannot carry a reason at that stage.
    #[error("the handshake timed out, or the peer stopped during it; check the load on both sides")]
    HandshakeTimedOut,
    /// The peer has reached its limit of connections.
    #[error("the peer is not accepting any more connections")]
    Busy,
    /// The peer closed the connection because the peer is shutting down.
    #[error("the peer is shutting down")]
    Stopping,
    /// The peer is a metadata node that cannot run until its disk has free space.
    #[error("the metadata node's disk is full")]
    DiskFull,
    /// The local node or client is shutting down.
    #[error("this side is shutting down")]
    LocallyStopping,
    /// The peer's address is invalid, or the local socket cannot send to that address.
    #[error("the address cannot be used from here")]
    BadAddress,
    /// No host name from the configuration can be resolved.
    #[error("the host name cannot be resolved")]
    UnknownHost,
    /// The program at the peer's address uses another protocol or an incompatible version.
    #[error("the program at this address does not speak this protocol")]
    NotAPeer,
    /// The local side refused the peer's certificate.
    #[error("refused the peer's certificate: {0}")]
    PeerCertificate(CertificateFault),
    /// The peer refused the certificate of the local side.
    #[error("the peer refused this side's certificate: {0}")]
    OwnCertificate(CertificateFault),
    /// The address belongs to another node than expected.
    #[error("expected {expected} at this address, found {found}")]
    WrongPeer {
        /// The node that was expected at the address.
        expected: PeerKind,
        /// The node that was found at the address.
        found: PeerKind,
    },
    /// The peer connected to the local address, but expected another node there.
    #[error("the peer expected another node here")]
    NotExpected,
    /// One side refused the other's hello, the first message on a connection.
    ///
    /// The two may belong to different clusters or have incompatible versions.
    #[error("connection refused: {}", crate::refusal::explain_refusal(.0))]
    Hello(Refusal),
}

// The application error codes with which one side closes a connection.
const DONE: u32 = 0;
const HELLO: u32 = 1;
const UNNAMED: u32 = 2;
const OTHER_DOMAIN: u32 = 3;
const WRONG_PEER: u32 = 4;
const EXPIRED: u32 = 5;
const REVOKED: u32 = 6;
const REMOVED: u32 = 7;
const SUPERSEDED: u32 = 8;
const DISK_FULL: u32 = 9;

/// QUIC reports a TLS alert as this value plus the alert's number (RFC 9001, section 4.8).
const TLS_ALERT_BASE: u64 = 0x100;

// The TLS alerts that concern certificates (RFC 8446, section 6.2).
const BAD_CERTIFICATE: u64 = 42;
const UNSUPPORTED_CERTIFICATE: u64 = 43;
const CERTIFICATE_REVOKED: u64 = 44;
const CERTIFICATE_EXPIRED: u64 = 45;
const CERTIFICATE_UNKNOWN: u64 = 46;
const UNKNOWN_CA: u64 = 48;
const DECRYPT_ERROR: u64 = 51;
const CERTIFICATE_REQUIRED: u64 = 116;

impl UnreachableReason {
    /// True if every retry will fail until an operator changes a certificate, a setting or the
    /// installed version.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        match self {
            // `Superseded` means that the certificate's issuer is revoked, which an automatic
            // renewal fixes.
            UnreachableReason::PeerCertificate(CertificateFault::Superseded)
            | UnreachableReason::OwnCertificate(CertificateFault::Superseded) => false,
            UnreachableReason::BadAddress
            | UnreachableReason::NotAPeer
            | UnreachableReason::PeerCertificate(_)
            | UnreachableReason::OwnCertificate(_) => true,
            UnreachableReason::Hello(refusal) => !refusal.is_retryable(),
            _ => false,
        }
    }

    /// Returns why a connection was lost, or closed by the peer.
    pub(crate) fn of_lost(connection: &Connection) -> UnreachableReason {
        connection
            .close_reason()
            .map_or(UnreachableReason::Lost, |error| UnreachableReason::from(&error))
    }

    /// Closes a connection and reports this reason to the peer. Does nothing if the connection is
    /// already closed.
    pub(crate) fn close(&self, connection: &Connection) {
        let (code, reason) = match self {
            UnreachableReason::Hello(refusal) => (HELLO, wire::encode(&refusal.for_peer())),
            UnreachableReason::PeerCertificate(CertificateFault::OtherDomain) => {
                (OTHER_DOMAIN, Vec::new())
            }
            UnreachableReason::PeerCertificate(CertificateFault::Expired) => (EXPIRED, Vec::new()),
            UnreachableReason::PeerCertificate(CertificateFault::Revoked) => (REVOKED, Vec::new()),
            UnreachableReason::PeerCertificate(CertificateFault::Removed) => (REMOVED, Vec::new()),
            UnreachableReason::PeerCertificate(CertificateFault::Superseded) => {
                (SUPERSEDED, Vec::new())
            }
            UnreachableReason::PeerCertificate(_) => (UNNAMED, Vec::new()),
            UnreachableReason::WrongPeer { .. } => (WRONG_PEER, Vec::new()),
            UnreachableReason::DiskFull => (DISK_FULL, Vec::new()),
            _ => (DONE, Vec::new()),
        };

        close_connection(connection, VarInt::from_u32(code), &reason);
    }

    /// Returns the reason that the peer gave when it closed the connection.
    fn of_close(close: &quinn::ApplicationClose) -> UnreachableReason {
        match u32::try_from(close.error_code.into_inner()) {
            Ok(DONE) => UnreachableReason::Stopping,
            Ok(HELLO) => Refusal::from_peer(&close.reason)
                .map_or(UnreachableReason::NotAPeer, UnreachableReason::Hello),
            Ok(UNNAMED) => UnreachableReason::OwnCertificate(CertificateFault::Unnamed),
            Ok(OTHER_DOMAIN) => UnreachableReason::OwnCertificate(CertificateFault::OtherDomain),
            Ok(EXPIRED) => UnreachableReason::OwnCertificate(CertificateFault::Expired),
            Ok(REVOKED) => UnreachableReason::OwnCertificate(CertificateFault::Revoked),
            Ok(REMOVED) => UnreachableReason::OwnCertificate(CertificateFault::Removed),
            Ok(SUPERSEDED) => UnreachableReason::OwnCertificate(CertificateFault::Superseded),
            Ok(DISK_FULL) => UnreachableReason::DiskFull,
            Ok(WRONG_PEER) => UnreachableReason::NotExpected,
            _ => UnreachableReason::NotAPeer,
        }
    }
}

impl From<&ConnectionError> for UnreachableReason {
    /// Classifies a QUIC error.
    ///
    /// A TLS alert in a `TransportError` was raised locally, so it concerns the peer's certificate.
    /// One in `ConnectionClosed` came from the peer, and concerns ours.
    fn from(error: &ConnectionError) -> UnreachableReason {
        match error {
            ConnectionError::TransportError(error) => {
                of_code(error.code, UnreachableReason::PeerCertificate)
            }
            ConnectionError::ConnectionClosed(close) => {
                of_code(close.error_code, UnreachableReason::OwnCertificate)
            }
            ConnectionError::ApplicationClosed(close) => UnreachableReason::of_close(close),
            ConnectionError::VersionMismatch => UnreachableReason::NotAPeer,
            ConnectionError::TimedOut => UnreachableReason::Silent,
            ConnectionError::Reset => UnreachableReason::Lost,
            ConnectionError::LocallyClosed | ConnectionError::CidsExhausted => {
                UnreachableReason::LocallyStopping
            }
        }
    }
}

impl From<ConnectError> for UnreachableReason {
    fn from(error: ConnectError) -> UnreachableReason {
        match error {
            ConnectError::EndpointStopping | ConnectError::CidsExhausted => {
                UnreachableReason::LocallyStopping
            }
            _ => UnreachableReason::BadAddress,
        }
    }
}

/// Classifies a QUIC error code. `of_fault` says whose certificate a TLS alert concerns.
fn of_code(
    code: TransportErrorCode,
    of_fault: fn(CertificateFault) -> UnreachableReason,
) -> UnreachableReason {
    match code {
        TransportErrorCode::CONNECTION_REFUSED => UnreachableReason::Busy,
        // The first replaces any close code during the handshake (RFC 9000, section 10.2.3). The
        // second means that the retry token of a busy peer has expired.
        TransportErrorCode::APPLICATION_ERROR | TransportErrorCode::INVALID_TOKEN => {
            UnreachableReason::HandshakeTimedOut
        }
        TransportErrorCode::NO_ERROR | TransportErrorCode::INTERNAL_ERROR => {
            UnreachableReason::Lost
        }
        _ => certificate_fault(code.into()).map_or(UnreachableReason::NotAPeer, of_fault),
    }
}

/// Returns the certificate fault that a QUIC error code reports, if any.
fn certificate_fault(code: u64) -> Option<CertificateFault> {
    match code.checked_sub(TLS_ALERT_BASE)? {
        BAD_CERTIFICATE | CERTIFICATE_UNKNOWN | DECRYPT_ERROR => Some(CertificateFault::Invalid),
        UNSUPPORTED_CERTIFICATE => Some(CertificateFault::WrongUse),
        CERTIFICATE_REVOKED => Some(CertificateFault::Revoked),
        CERTIFICATE_EXPIRED => Some(CertificateFault::Expired),
        UNKNOWN_CA => Some(CertificateFault::UnknownAuthority),
        CERTIFICATE_REQUIRED => Some(CertificateFault::Missing),
        _ => None,
    }
}
