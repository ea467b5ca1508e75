//! Ed25519 signatures with a key that exists only in one process's memory.

use crate::world::World;
use dfs_core::model::PublicKey;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

/// A key for many signatures. It has no certificate, and is never stored.
#[derive(Debug)]
pub struct EphemeralKey(Ed25519KeyPair);

impl EphemeralKey {
    /// Generates a random key.
    #[must_use]
    pub fn generate(world: &World) -> EphemeralKey {
        let seed: [u8; 32] = world.entropy.bytes();
        EphemeralKey(Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed"))
    }

    /// Returns the public half of the key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().expect("an Ed25519 key has 32 bytes"))
    }

    /// Signs a message.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).as_ref().try_into().expect("an Ed25519 signature has 64 bytes")
    }
}

/// Returns true if the owner of `key` has signed `message`.
#[must_use]
pub fn is_signed(key: PublicKey, message: &[u8], signature: &[u8; 64]) -> bool {
    UnparsedPublicKey::new(&ED25519, key.0).verify(message, signature).is_ok()
}
