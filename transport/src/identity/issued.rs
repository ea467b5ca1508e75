//! Identities whose certificates the cluster signs and renews.

use super::{Identity, IdentityError, PeerCertificate, authority_domain};
use crate::key::{OwnPrivateKey, certificates_pem};
use crate::tls;
use dfs_core::limit::{CERTIFICATE_VALIDITY_MS, RENEWAL_AGE_MS};
use dfs_core::model::PublicKey;
use dfs_core::types::id::{History, KeyId};
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::CertificateChain;
use rustls::pki_types::CertificateDer;

/// The prefix of the organizational unit in an issuer's certificate.
///
/// It is followed by the number of the metadata history in which the issuer was created.
pub(crate) const HISTORY_PREFIX: &str = "dfs history ";

impl Identity {
    /// Creates an identity from the root certificate in DER, a certificate chain and its key.
    ///
    /// # Errors
    /// [`IdentityError`] says which part cannot be used.
    pub fn from_parts(
        root: &[u8],
        chain: CertificateChain,
        key: OwnPrivateKey,
    ) -> Result<Identity, IdentityError> {
        Identity::from_der(
            vec![root.to_vec().into()],
            chain.into_iter().map(Into::into).collect(),
            key.der(),
        )
    }

    /// Returns an identity with the same key and authority, but another certificate chain.
    ///
    /// # Errors
    /// The certificate is for another key.
    pub fn with_certificate(&self, chain: CertificateChain) -> Result<Identity, IdentityError> {
        let chain = chain.into_iter().map(Into::into).collect();
        Identity::from_der(self.0.authorities.clone(), chain, self.private_key())
    }

    /// Returns true if the authority is the root of a cluster that signs certificates itself.
    #[must_use]
    pub fn is_renewable(&self) -> bool {
        self.0.authorities.iter().any(is_recovery_root)
    }

    /// Returns true if the certificate should be renewed now.
    ///
    /// That is the case if its issuer is revoked (`is_superseded`), if it has no issuer because the
    /// root signed it directly, or if it is at least `RENEWAL_AGE_MS` old.
    #[must_use]
    pub fn is_due(&self, now: WallTime) -> bool {
        self.is_superseded()
            || self.issuer().is_none()
            || self.expires().0.saturating_sub(now.0) <= CERTIFICATE_VALIDITY_MS - RENEWAL_AGE_MS
    }

    /// Returns true if a peer refused the current certificate because its issuer is revoked.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        *self.0.is_superseded.borrow()
    }

    /// Marks the local certificate as superseded: a peer refused it because `issuer` is revoked.
    ///
    /// Does nothing if another issuer has renewed the certificate in the meantime.
    pub(crate) fn note_superseded(&self, issuer: Option<KeyId>) {
        if issuer == self.issuer() {
            self.0.is_superseded.send_replace(true);
        }
    }

    /// Waits until a peer refuses the current certificate because its issuer is revoked.
    pub(crate) async fn superseded(&self) {
        // The wait cannot fail, because the identity owns the channel's sender.
        let _ = self.0.is_superseded.subscribe().wait_for(|is_superseded| *is_superseded).await;
    }

    /// Returns the key id of the intermediate authority that signed the local certificate.
    #[must_use]
    pub fn issuer(&self) -> Option<KeyId> {
        self.0.current.lock().fields.issuers.first().copied()
    }

    /// Returns the metadata history in which the local certificate's issuer was created.
    ///
    /// Each disaster recovery of the metadata starts a new history.
    #[must_use]
    pub fn issuer_history(&self) -> Option<History> {
        self.0.current.lock().fields.history
    }

    /// Returns the certificate of the authority in DER.
    #[must_use]
    pub fn root(&self) -> &[u8] {
        &self.0.authorities[0]
    }

    /// Returns the local certificate, followed by the intermediate certificates.
    #[must_use]
    pub fn chain(&self) -> CertificateChain {
        self.certified().cert.iter().map(|der| der.to_vec()).collect()
    }

    /// Returns the local certificate chain as PEM.
    #[must_use]
    pub fn certificate_pem(&self) -> String {
        certificates_pem(self.chain())
    }

    /// Verifies a certificate chain against this identity's authority, and parses it.
    ///
    /// Returns `None` if the chain is not trusted, or not valid at `now`.
    #[must_use]
    pub fn verify(&self, chain: &[Vec<u8>], now: WallTime) -> Option<PeerCertificate> {
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        let certificate = PeerCertificate::of_chain(&chain)?;

        let is_trusted = certificate.peer.domain == self.peer().domain
            && tls::is_trusted(&chain, certificate.peer.role, &self.0.roots, now);
        if is_trusted { Some(certificate) } else { None }
    }
}

/// Returns the public key of a DER certificate, if it is an Ed25519 key.
#[must_use]
pub fn public_key(certificate: &[u8]) -> Option<PublicKey> {
    let der = CertificateDer::from(certificate);
    let certificate = webpki::EndEntityCert::try_from(&der).ok()?;
    PublicKey::from_der(&certificate.subject_public_key_info())
}

/// Returns the host name, if any, in a DER certificate that the root signed directly.
///
/// The root stores the host name in the subject's "organizational unit" field.
#[must_use]
pub fn certified_host(certificate: &[u8]) -> Option<String> {
    organizational_unit(certificate)
}

/// Reads the metadata history that is recorded in an intermediate authority's certificate.
///
/// Each disaster recovery starts a new history, so this shows if the authority predates one.
pub(super) fn issuer_history(certificate: &[u8]) -> Option<History> {
    organizational_unit(certificate)?.strip_prefix(HISTORY_PREFIX)?.parse().ok().map(History)
}

fn organizational_unit(certificate: &[u8]) -> Option<String> {
    let (_, x509) = x509_parser::parse_x509_certificate(certificate).ok()?;
    x509.subject().iter_organizational_unit().next()?.as_str().ok().map(str::to_owned)
}

/// Returns true for a cluster's root certificate: a `dfs://` authority that allows exactly one
/// intermediate authority below it.
pub(crate) fn is_recovery_root(certificate: &CertificateDer<'_>) -> bool {
    let Ok((_, x509)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(Some(constraints)) = x509.basic_constraints() else { return false };

    let allows_one_intermediate = constraints.value.path_len_constraint == Some(1);
    allows_one_intermediate && authority_domain(certificate).is_some()
}
