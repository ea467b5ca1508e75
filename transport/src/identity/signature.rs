//! Signatures with the key of a certificate. They outlive a recovery of the metadata, which replaces all shared secrets.

use super::{Identity, PeerCertificate};
use crate::tls;
use dfs_core::time::WallTime;
use dfs_core::wire::membership::CertifiedSignature;
use rustls::pki_types::CertificateDer;

impl Identity {
    /// Signs a message with the local key. Returns `None` if the key fails.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Option<CertifiedSignature> {
        let certified = self.certified();
        let bytes = certified.key.choose_scheme(&tls::SIGNATURES.supported_schemes())?.sign(message).ok()?;
        Some(CertifiedSignature { chain: certified.cert.iter().map(|der| der.to_vec()).collect(), bytes })
    }

    /// Returns who has signed a message, if the signature is right and the certificate is valid at the time `now`.
    #[must_use]
    pub fn signer(&self, message: &[u8], signature: &CertifiedSignature, now: WallTime) -> Option<PeerCertificate> {
        let signer = self.verify(&signature.chain, now)?;
        let own = CertificateDer::from(signature.chain.first()?.as_slice());
        let certificate = webpki::EndEntityCert::try_from(&own).ok()?;
        let mut algorithms = tls::SIGNATURES.mapping.iter().flat_map(|(_, algorithms)| algorithms.iter());
        let is_valid =
            algorithms.any(|algorithm| certificate.verify_signature(*algorithm, message, &signature.bytes).is_ok());
        is_valid.then_some(signer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use dfs_core::id::Role;

    #[tokio::test]
    async fn a_signature_counts_only_for_its_message_and_with_a_valid_certificate_of_the_authority() {
        let (fixture, other) = (Fixture::new(), Fixture::new());
        let (leader, checker) = (fixture.identity(Role::Metadata, "1"), fixture.identity(Role::Metadata, "2"));
        let (signature, now) = (leader.sign(b"a").unwrap(), fixture.world.wall_clock.now());
        let signer = checker.signer(b"a", &signature, now).unwrap();
        assert_eq!((&signer.peer, signer.key), (leader.peer(), leader.key_id()));
        assert_eq!(checker.signer(b"b", &signature, now), None);
        assert_eq!(checker.signer(b"a", &signature, WallTime(leader.expires().0 + 1000)), None);
        let authority = other.authority.pretending(fixture.authority.domain());
        let issued = authority.issue(Role::Metadata, "1", crate::fixture::YEAR, now).unwrap();
        let forger =
            Identity::from_pem_unchecked(authority.certificate_pem(), &issued.certificate_pem, &issued.key_pem);
        let forged = forger.sign(b"a").unwrap();
        let borrowed = CertifiedSignature { chain: signature.chain, ..forged.clone() };
        let empty = CertifiedSignature { chain: Vec::new(), bytes: Vec::new() };
        assert!([forged, borrowed, empty].iter().all(|wrong| checker.signer(b"a", wrong, now).is_none()));
    }
}
