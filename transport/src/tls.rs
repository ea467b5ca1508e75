//! The TLS 1.3 configuration of QUIC connections. Both sides must have a certificate.
//!
//! A certificate is accepted if the authority signed it, if it is valid at the current time, and if
//! it allows the use as server or client. The endpoint then reads the peer's identity from the
//! certificate's name.
//!
//! Older TLS versions, server names, session resumption and early data are not supported. A resumed
//! session would skip the check of the client's certificate, and early data can be replayed.

use crate::identity::Identity;
use crate::world::production::SystemEntropy;
use crate::world::{EntropySource, WallClock};
use dfs_core::types::id::Role;
use dfs_core::types::time::WallTime;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{
    CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, WebPkiSupportedAlgorithms, ring,
    verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
    VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SigningKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use webpki::ring as signature;

/// The protocol name on which both sides must agree in the TLS handshake (ALPN).
const ALPN: &[u8] = b"dfs/1";

/// A placeholder for the server name that the QUIC library requires. The name is neither sent nor
/// checked.
pub(crate) const SERVER_NAME: &str = "dfs";

/// Returns the cryptographic algorithms for all connections, implemented by `ring`.
///
/// AES-128-GCM comes first, because it is the fastest on CPUs with AES instructions.
pub(crate) fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![
            ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
            ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            ring::cipher_suite::TLS13_AES_256_GCM_SHA384,
        ],
        kx_groups: vec![ring::kx_group::X25519, ring::kx_group::SECP256R1],
        signature_verification_algorithms: SIGNATURES,
        secure_random: &SystemEntropy,
        key_provider: &RingKeys,
    }
}

/// The accepted signature algorithms: `all` for certificates, `mapping` for handshakes.
pub(crate) const SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        signature::ED25519,
        signature::ECDSA_P256_SHA256,
        signature::ECDSA_P256_SHA384,
        signature::ECDSA_P384_SHA256,
        signature::ECDSA_P384_SHA384,
        signature::RSA_PKCS1_2048_8192_SHA256,
        signature::RSA_PKCS1_2048_8192_SHA384,
        signature::RSA_PKCS1_2048_8192_SHA512,
        signature::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        signature::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        signature::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
    ],
    mapping: &[
        (SignatureScheme::ED25519, &[signature::ED25519]),
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[signature::ECDSA_P256_SHA256]),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[signature::ECDSA_P384_SHA384]),
        (SignatureScheme::RSA_PSS_SHA256, &[signature::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
    ],
};

impl SecureRandom for SystemEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        EntropySource::fill(self, bytes);
        Ok(())
    }
}

/// Loads private keys with the library `ring`.
#[derive(Debug)]
struct RingKeys;

impl KeyProvider for RingKeys {
    fn load_private_key(
        &self,
        key: PrivateKeyDer<'static>,
    ) -> Result<Arc<dyn SigningKey>, rustls::Error> {
        ring::sign::any_supported_type(&key)
    }
}

/// Passes the node's wall clock to the TLS and QUIC libraries.
pub(crate) struct TlsClock(pub(crate) Arc<dyn WallClock>);

impl fmt::Debug for TlsClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsClock")
    }
}

impl rustls::time_provider::TimeProvider for TlsClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.now().0)))
    }
}

impl quinn::TimeSource for TlsClock {
    fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.0.now().0)
    }
}

/// Returns true if `chain` leads to one of the `roots`, and is valid for `role` at `now`.
pub(crate) fn is_trusted(
    chain: &[CertificateDer<'_>],
    role: Role,
    roots: &RootCertStore,
    now: WallTime,
) -> bool {
    let Some((leaf, intermediates)) = chain.split_first() else { return false };
    let Ok(leaf) = webpki::EndEntityCert::try_from(leaf) else { return false };

    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    let usage = if role.is_client() {
        webpki::KeyUsage::client_auth()
    } else {
        webpki::KeyUsage::server_auth()
    };
    // Pass no revocation lists and no extra path check. The peer validator handles revocation.
    leaf.verify_for_usage(SIGNATURES.all, &roots.roots, intermediates, now, usage, None, None)
        .is_ok()
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.certified())
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.certified())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns the TLS configuration for incoming connections. The peer must send a certificate.
pub(crate) fn server_config(
    identity: &Identity,
    clock: &Arc<dyn WallClock>,
) -> Result<ServerConfig, VerifierBuilderError> {
    let provider = Arc::new(provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(identity.roots(), provider.clone()).build()?;
    let resolver = Arc::new(identity.clone());

    let mut config =
        ServerConfig::builder_with_details(provider, Arc::new(TlsClock(clock.clone())))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites for TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(resolver);

    config.alpn_protocols = vec![ALPN.to_vec()];
    // Disable session resumption, which would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns the TLS configuration for outgoing connections, with the local certificate.
pub(crate) fn client_config(identity: &Identity, clock: &Arc<dyn WallClock>) -> ClientConfig {
    let provider = Arc::new(provider());
    let verifier = ChainVerifier {
        roots: identity.roots(),
        algorithms: provider.signature_verification_algorithms,
    };
    let resolver = Arc::new(identity.clone());

    let mut config =
        ClientConfig::builder_with_details(provider, Arc::new(TlsClock(clock.clone())))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites for TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(resolver);

    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    config
}

/// Checks the certificate of a server, but no DNS name: certificates contain none.
#[derive(Debug)]
struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The key that signs stateless resets (RFC 9000, section 10.3.2).
///
/// A restarted node uses resets to close the connections of its previous incarnation. The key is
/// derived from the node's private key, so it survives restarts and resets cannot be forged.
pub(crate) struct ResetKey {
    hkdf: &'static dyn rustls::crypto::tls13::Hkdf,
    key: rustls::crypto::tls13::OkmBlock,
}

impl ResetKey {
    /// Derives the key for QUIC stateless resets from the node's private key, with HKDF.
    pub(crate) fn of(identity: &Identity) -> ResetKey {
        let suite =
            ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("it is a suite of TLS 1.3");
        let hkdf = suite.hkdf_provider;
        let key = hkdf
            .extract_from_secret(None, identity.private_key().secret_der())
            .expand_block(&[b"dfs stateless reset"]);
        ResetKey { hkdf, key }
    }
}

impl quinn::crypto::HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature: &mut [u8]) {
        signature.copy_from_slice(self.hkdf.hmac_sign(&self.key, data).as_ref());
    }

    fn signature_len(&self) -> usize {
        // The output size of HMAC-SHA256.
        32
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), quinn::crypto::CryptoError> {
        // Compare the MACs of the two signatures, so that the time taken reveals nothing.
        let mac = |bytes: &[u8]| self.hkdf.hmac_sign(&self.key, bytes);
        let expected = mac(data);
        (mac(expected.as_ref()).as_ref() == mac(signature).as_ref())
            .ok_or(quinn::crypto::CryptoError)
    }
}

/// Returns the configuration of a client that trusts the identity's authority but has no
/// certificate.
#[cfg(test)]
pub(crate) fn anonymous_client(identity: &Identity) -> quinn::ClientConfig {
    let provider = Arc::new(provider());
    let verifier = ChainVerifier {
        roots: identity.roots(),
        algorithms: provider.signature_verification_algorithms,
    };

    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];

    let crypto = quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap();
    quinn::ClientConfig::new(Arc::new(crypto))
}
