//! Encrypts a secret for the cluster's root key, without that key.
//!
//! The root's Ed25519 key is converted to X25519 (RFC 7748, section 4.1), and agrees on a key with
//! a one-time key of the sender.

use super::{Purpose, Sealer, expand, open_value};
use crate::identity::{is_recovery_root, public_key};
use crate::world::Entropy;
use dfs_core::model::PrivateKey;
use dfs_core::model::encryption::{EncryptionKey, SealedForRoot};
use ed25519_compact::x25519::{DHOutput, KeyPair, PublicKey, SecretKey};
use ring::hkdf::{HKDF_SHA256, Salt};

/// Encrypts `secret` for the key of the root certificate `root`, given in DER.
///
/// Returns `None` unless that certificate belongs to a recovery key.
#[must_use]
pub fn seal_for_root(root: &[u8], secret: [u8; 32], entropy: &Entropy) -> Option<SealedForRoot> {
    let root = public_key(root).filter(|_| is_recovery_root(&root.into()))?;
    let receiver = PublicKey::from_ed25519(&ed25519_compact::PublicKey::new(root.0)).ok()?;

    let one_time_key = SecretKey::new(entropy.bytes());
    let sender = one_time_key.recover_public_key().ok()?;
    let key = agreed_key(&receiver.dh(&one_time_key).ok()?, &sender, &receiver);

    let value = Sealer::new(&key, Purpose::RootSecret, entropy).seal_value(&[], secret);
    Some(SealedForRoot { sender: *sender, value })
}

/// Decrypts the result of [`seal_for_root`]. Returns `None` if it is for another root.
#[must_use]
pub fn open_with_root(root: PrivateKey, sealed: SealedForRoot) -> Option<[u8; 32]> {
    let signing_key = ed25519_compact::KeyPair::try_from_seed(root.0.into()).ok()?;
    let receiver = KeyPair::from_ed25519(&signing_key).ok()?;

    let sender = PublicKey::from_slice(&sealed.sender).ok()?;
    let key = agreed_key(&sender.dh(&receiver.sk).ok()?, &sender, &receiver.pk);
    open_value(&key, Purpose::RootSecret, &[], sealed.value)
}

/// Derives a key from the shared secret and both public keys (RFC 7748, section 6.1).
fn agreed_key(shared: &DHOutput, sender: &PublicKey, receiver: &PublicKey) -> EncryptionKey {
    let secret = Salt::new(HKDF_SHA256, b"dfs sealed for root").extract(&shared[..]);
    EncryptionKey(expand(&secret, &[&sender[..], &receiver[..]]))
}
