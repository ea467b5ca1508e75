//! The Ed25519 keys that machines and users draw when they join. The cluster sees only their public halves.

use crate::world::World;
use dfs_core::id::KeyId;
use dfs_core::model::{PrivateKey, PublicKey};
use dfs_core::wire::metadata::ProvenKey;
use rcgen::{KeyPair, SigningKey};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};

/// What precedes the key in PKCS #8 (RFC 8410, section 7).
const PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// A private key, with the operations on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnKey(pub PrivateKey);

impl OwnKey {
    /// Draws a new key.
    #[must_use]
    pub fn generate(world: &World) -> OwnKey {
        OwnKey(PrivateKey(world.entropy.bytes()))
    }

    /// Reads what [`OwnKey::to_pem`] returns.
    #[must_use]
    pub fn from_pem(text: &str) -> Option<OwnKey> {
        let der = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).ok()?;
        Some(OwnKey(PrivateKey(der.secret_pkcs8_der().strip_prefix(&PREFIX)?.try_into().ok()?)))
    }

    /// Returns the private key as PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        encode_pem("PRIVATE KEY", [self.der().secret_der()])
    }

    /// Returns the public half of the key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.pair().public_key_raw().try_into().expect("an Ed25519 key has 32 bytes"))
    }

    /// Returns the public key for a request that is sent with the key `sender`.
    #[must_use]
    pub fn prove(&self, sender: KeyId) -> ProvenKey {
        let signature = self.pair().sign(&ProvenKey::message(sender)).expect("Ed25519 signs every message");
        ProvenKey { key: self.public(), signature }
    }

    pub(crate) fn der(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from([&PREFIX[..], &self.0.0].concat()).into()
    }

    pub(crate) fn pair(&self) -> KeyPair {
        KeyPair::try_from(&self.der()).expect("any 32 bytes are an Ed25519 key")
    }
}

/// Returns true if the holder of this key has agreed to a request that is sent with the key `sender`.
#[must_use]
pub fn is_proven(proven: &ProvenKey, sender: KeyId) -> bool {
    let der = SubjectPublicKeyInfoDer::from(proven.key.to_der());
    webpki::RawPublicKeyEntity::try_from(&der).is_ok_and(|key| {
        key.verify_signature(webpki::ring::ED25519, &ProvenKey::message(sender), &proven.signature).is_ok()
    })
}

/// Returns certificates in DER as PEM.
pub fn certificates_pem(certificates: impl IntoIterator<Item: AsRef<[u8]>>) -> String {
    encode_pem("CERTIFICATE", certificates)
}

fn encode_pem(label: &str, parts: impl IntoIterator<Item: AsRef<[u8]>>) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    parts.into_iter().map(|der| pem::encode_config(&pem::Pem::new(label, der.as_ref()), config)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_counts_only_for_its_key_and_its_sender() {
        let world = World::production("test");
        let ([own, other], sender) = ([(); 2].map(|()| OwnKey::generate(&world)), KeyId([1; 16]));
        assert_eq!(OwnKey::from_pem(&own.to_pem()), Some(own));
        let proven = own.prove(sender);
        assert!(is_proven(&proven, sender) && !is_proven(&proven, KeyId([2; 16])));
        assert!(!is_proven(&ProvenKey { key: other.public(), ..proven }, sender));
    }
}
