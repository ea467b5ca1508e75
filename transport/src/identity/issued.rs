//! Identities whose certificates the cluster signs and renews.

use super::{Identity, IdentityError, PeerCertificate, authority_domain};
use crate::key::{OwnKey, certificates_pem};
use crate::tls;
use dfs_core::id::{History, KeyId};
use dfs_core::limit::{CERTIFICATE_VALIDITY_MS, RENEWAL_AGE_MS};
use dfs_core::model::PublicKey;
use dfs_core::time::WallTime;
use dfs_core::wire::metadata::CertificateChain;
use rustls::pki_types::CertificateDer;

/// The organizational unit of an issuer is this text, and the history in which the issuer was made.
pub(crate) const HISTORY_PREFIX: &str = "dfs history ";

impl Identity {
    /// Creates an identity from the certificate of the root in DER, and a key with its certificate.
    ///
    /// # Errors
    /// [`IdentityError`] says which part cannot be used.
    pub fn from_parts(root: &[u8], chain: CertificateChain, key: OwnKey) -> Result<Identity, IdentityError> {
        Identity::from_der(vec![root.to_vec().into()], chain.into_iter().map(Into::into).collect(), key.der())
    }

    /// Returns the same key with another certificate.
    ///
    /// # Errors
    /// The certificate is for another key.
    pub fn with_certificate(&self, chain: CertificateChain) -> Result<Identity, IdentityError> {
        let chain = chain.into_iter().map(Into::into).collect();
        Identity::from_der(self.0.authorities.clone(), chain, self.0.key.clone_key())
    }

    /// Returns true if the authority is the root of a cluster that signs certificates itself.
    #[must_use]
    pub fn is_renewable(&self) -> bool {
        self.0.authorities.iter().any(is_recovery_root)
    }

    /// Returns true if the certificate is old enough for a renewal, if the root has signed it, or if its issuer is revoked.
    #[must_use]
    pub fn is_due(&self, now: WallTime) -> bool {
        self.is_superseded()
            || self.issuer().is_none()
            || self.expires().0.saturating_sub(now.0) <= CERTIFICATE_VALIDITY_MS - RENEWAL_AGE_MS
    }

    /// Returns true if a peer has refused the present certificate because of its issuer.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        *self.0.is_superseded.borrow()
    }

    /// Notes that a peer has refused a certificate of this `issuer`, unless that was renewed meanwhile.
    pub(crate) fn note_superseded(&self, issuer: Option<KeyId>) {
        if issuer == self.issuer() {
            self.0.is_superseded.send_replace(true);
        }
    }

    /// Waits until a peer has refused the present certificate because of its issuer.
    pub(crate) async fn superseded(&self) {
        // The sender lives as long as the identity.
        let _ = self.0.is_superseded.subscribe().wait_for(|is_superseded| *is_superseded).await;
    }

    /// Returns the key of the intermediate authority that has signed the local certificate, if there is one.
    #[must_use]
    pub fn issuer(&self) -> Option<KeyId> {
        self.0.certified.lock().1.issuers.first().copied()
    }

    /// Returns the history in which that authority was made.
    #[must_use]
    pub fn issuer_history(&self) -> Option<History> {
        self.0.certified.lock().1.history
    }

    /// Returns the certificate of the authority in DER.
    #[must_use]
    pub fn root(&self) -> &[u8] {
        &self.0.authorities[0]
    }

    /// Returns the local certificate and its intermediate ones.
    #[must_use]
    pub fn chain(&self) -> CertificateChain {
        self.certified().cert.iter().map(|der| der.to_vec()).collect()
    }

    /// Returns the same as PEM.
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        certificates_pem(self.chain())
    }

    /// Returns what a certificate says, if this identity's authority has signed it and it is valid at the time `now`.
    #[must_use]
    pub fn verify(&self, chain: &[Vec<u8>], now: WallTime) -> Option<PeerCertificate> {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        let found = PeerCertificate::of_chain(&chain).filter(|found| found.peer.domain == self.peer().domain)?;
        tls::is_trusted(&chain, found.peer.role, &self.0.roots, now).then_some(found)
    }
}

/// Returns the key in a certificate in DER, if it is an Ed25519 key.
#[must_use]
pub fn public_key(certificate: &[u8]) -> Option<PublicKey> {
    PublicKey::from_der(
        &webpki::EndEntityCert::try_from(&CertificateDer::from(certificate)).ok()?.subject_public_key_info(),
    )
}

/// Returns the name of the host for which the root key has signed a certificate in DER, if it names one.
#[must_use]
pub fn certified_host(certificate: &[u8]) -> Option<String> {
    organizational_unit(certificate)
}

pub(super) fn issuer_history(certificate: &[u8]) -> Option<History> {
    organizational_unit(certificate)?.strip_prefix(HISTORY_PREFIX)?.parse().ok().map(History)
}

fn organizational_unit(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    parsed.subject().iter_organizational_unit().next()?.as_str().ok().map(str::to_owned)
}

/// Returns true for the certificate of an authority of this program that may sign an issuer.
pub(crate) fn is_recovery_root(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let intermediates = parsed.basic_constraints().ok().flatten().and_then(|found| found.value.path_len_constraint);
    intermediates == Some(1) && authority_domain(certificate).is_some()
}
