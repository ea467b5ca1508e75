//! Signs and verifies messages with the keys of certificates.
//!
//! These signatures stay valid after a recovery of the metadata, which replaces all shared secrets.

use super::{Identity, PeerCertificate};
use crate::tls;
use dfs_core::types::time::WallTime;
use dfs_core::wire::membership::CertifiedSignature;
use rustls::pki_types::CertificateDer;

impl Identity {
    /// Signs a message with the local key. Returns `None` if signing fails.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Option<CertifiedSignature> {
        let certified_key = self.certified();
        let bytes = certified_key
            .key
            .choose_scheme(&tls::SIGNATURES.supported_schemes())?
            .sign(message)
            .ok()?;
        Some(CertifiedSignature {
            chain: certified_key.cert.iter().map(|der| der.to_vec()).collect(),
            bytes,
        })
    }

    /// Verifies a message's signature, and returns the signer's certificate.
    ///
    /// Returns `None` if the signature is wrong, or the certificate is not valid at `now`.
    #[must_use]
    pub fn signer(
        &self,
        message: &[u8],
        signature: &CertifiedSignature,
        now: WallTime,
    ) -> Option<PeerCertificate> {
        let signer = self.verify(&signature.chain, now)?;
        let leaf = CertificateDer::from(signature.chain.first()?.as_slice());
        let certificate = webpki::EndEntityCert::try_from(&leaf).ok()?;

        // The signature does not name its algorithm, so try each supported one.
        let mut algorithms =
            tls::SIGNATURES.mapping.iter().flat_map(|(_, algorithms)| algorithms.iter());
        let is_valid = algorithms.any(|algorithm| {
            certificate.verify_signature(*algorithm, message, &signature.bytes).is_ok()
        });
        is_valid.then_some(signer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use dfs_core::types::id::Role;

    #[tokio::test]
    async fn a_signature_counts_only_for_its_message_and_with_a_valid_certificate_of_the_authority()
    {
        let fixture = Fixture::new();
        let other = Fixture::new();
        let leader = fixture.identity(Role::Metadata, "1");
        let checker = fixture.identity(Role::Metadata, "2");
        let signature = leader.sign(b"a").unwrap();
        let now = fixture.world.wall_clock.now();

        // The signature is valid, but not for another message or after the certificate expires.
        let signer = checker.signer(b"a", &signature, now).unwrap();
        assert_eq!((&signer.peer, signer.key), (leader.peer(), leader.key_id()));
        assert_eq!(checker.signer(b"b", &signature, now), None);
        assert_eq!(checker.signer(b"a", &signature, WallTime(leader.expires().0 + 1000)), None);

        // A forger gets a certificate from another authority that claims the same trust domain.
        let authority = other.authority.with_forged_domain(fixture.authority.domain());
        let issued = authority.issue(Role::Metadata, "1", crate::fixture::YEAR, now).unwrap();
        let forger = Identity::from_pem_unchecked(
            authority.certificate_pem(),
            &issued.certificate_pem,
            &issued.key_pem,
        );

        // The forger's signature fails with the forger's certificate and with the leader's. An
        // empty signature fails too.
        let forged = forger.sign(b"a").unwrap();
        let borrowed = CertifiedSignature { chain: signature.chain, ..forged.clone() };
        let empty = CertifiedSignature { chain: Vec::new(), bytes: Vec::new() };
        assert!(
            [forged, borrowed, empty]
                .iter()
                .all(|wrong| checker.signer(b"a", wrong, now).is_none())
        );
    }
}
