//! The keys and sealed values of encryption at rest. docs/internals/storage.md describes the
//! cryptography.
//!
//! These types are only data. The cipher is in the transport crate.

use crate::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The random bytes from which a one-time key is derived.
pub type Salt = [u8; 16];

/// An authentication tag of AES-GCM.
pub type Tag = [u8; 16];

/// A secret from which one-time keys are derived: a cluster's wrapping key, or a store's data key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionKey(pub [u8; 32]);

impl EncryptionKey {
    /// A placeholder for places where the real key must not appear.
    pub const HIDDEN: EncryptionKey = EncryptionKey([0; 32]);
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EncryptionKey(hidden)")
    }
}

/// The public values that are needed to decrypt and verify one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// Selects the one-time key.
    pub salt: Salt,
    /// The message's number under that key, which is its nonce.
    pub number: u32,
    /// Authenticates the message.
    pub tag: Tag,
}

impl Seal {
    /// The size of an encoded seal in bytes.
    pub const BYTES: usize = 36;

    /// Encodes the salt, the number (little-endian) and the tag.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.salt[..], &self.number.to_le_bytes(), &self.tag].concat()
    }

    /// Decodes the seal at the start of `bytes`, and returns the rest too. `None` if too short.
    #[must_use]
    pub fn split(bytes: &[u8]) -> Option<(Seal, &[u8])> {
        let (&salt, rest) = bytes.split_first_chunk()?;
        let (&number, rest) = rest.split_first_chunk()?;
        let (&tag, rest) = rest.split_first_chunk()?;
        Some((Seal { salt, number: u32::from_le_bytes(number), tag }, rest))
    }
}

/// An encrypted key or checksum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedValue {
    /// Decrypts and verifies the value, together with the key.
    pub seal: Seal,
    /// The encrypted value.
    pub ciphertext: [u8; 32],
}

impl SealedValue {
    /// The size of an encoded value in bytes.
    pub const BYTES: usize = Seal::BYTES + 32;

    /// Encodes the seal, and then the ciphertext.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        [&self.seal.to_bytes()[..], &self.ciphertext].concat()
    }

    /// Decodes the value at the start of `bytes`. Returns `None` if they are too short.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<SealedValue> {
        let (seal, rest) = Seal::split(bytes)?;
        Some(SealedValue { seal, ciphertext: *rest.first_chunk()? })
    }
}

/// A secret that is encrypted for the cluster's root key, of which the cluster has the public half.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedForRoot {
    /// The public half of the one-time X25519 key.
    pub sender: [u8; 32],
    /// The secret.
    pub value: SealedValue,
}

/// A store's data key, encrypted with the cluster's wrapping key.
///
/// It is bound to the cluster's id, the node's number and the store's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The only storage node for which the leader unwraps the key.
    pub node: NodeId,
    /// The data key.
    pub key: SealedValue,
}
