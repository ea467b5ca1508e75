//! The cipher of encryption at rest: AES-256-GCM under one-time keys. See
//! docs/internals/storage.md.
//!
//! Long-lived keys never encrypt anything. Each [`Sealer`] draws a random salt, derives its own key
//! from it, and uses the numbers 0, 1, 2, … as nonces. Callers choose neither a salt nor a nonce,
//! so they cannot repeat one, whatever happens to the files that they write.
//!
//! To *seal* is to encrypt and authenticate, and to *open* is to verify and decrypt (RFC 5116).

mod root;

pub use root::{open_with_root, seal_for_root};

use crate::world::Entropy;
use dfs_core::model::encryption::{EncryptionKey, Salt, Seal, SealedValue, Tag, WrappedKey};
use dfs_core::types::id::{ClusterId, NodeId, StoreId};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{self, HKDF_SHA256, Prk};

/// What a one-time key encrypts. Keys for different purposes are independent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A store's data key, under the wrapping key.
    DataKey,
    /// A part of a metadata backup, under the wrapping key.
    Backup,
    /// A chunk and its checksums, under a store's data key.
    Record,
    /// A temporary file, under a key that exists only in memory.
    TemporaryFile,
    /// A page of the revocation list, under the wrapping key.
    Revocations,
    /// A secret, under a key that is agreed with the root key.
    RootSecret,
    /// The payload of a short circuit, under a key that its receiver has drawn.
    ShortCircuit,
}

impl Purpose {
    /// Returns the label in the key derivation. It is part of the stored formats.
    fn label(self) -> &'static [u8] {
        match self {
            Purpose::DataKey => b"dfs data key\0",
            Purpose::Backup => b"dfs backup\0",
            Purpose::Record => b"dfs record\0",
            Purpose::TemporaryFile => b"dfs temporary file\0",
            Purpose::Revocations => b"dfs revocations\0",
            Purpose::RootSecret => b"dfs root secret\0",
            Purpose::ShortCircuit => b"dfs short circuit\0",
        }
    }
}

/// Encrypts messages under a new one-time key. It must never be cloned.
pub struct Sealer {
    key: [u8; 32],
    cipher: LessSafeKey,
    salt: Salt,
    next_number: u32,
    entropy: Entropy,
}

impl Sealer {
    /// Draws a salt, and derives a one-time key from `parent`.
    #[must_use]
    pub fn new(parent: &EncryptionKey, purpose: Purpose, entropy: &Entropy) -> Sealer {
        let salt = entropy.bytes();
        let key = one_time_key(parent, purpose, &salt);
        Sealer { key, cipher: cipher(&key), salt, next_number: 0, entropy: entropy.clone() }
    }

    /// Encrypts `bytes` in place as the next message. Its tag also covers `context`.
    ///
    /// # Panics
    /// After 2³² − 1 messages.
    pub fn seal(&mut self, context: &[u8], bytes: &mut [u8]) -> Seal {
        let number = self.next_number;
        self.next_number = number.checked_add(1).expect("a one-time key seals few messages");
        self.entropy.observe_nonce(&self.key, number);

        let tag = self.cipher.seal_in_place_separate_tag(nonce(number), Aad::from(context), bytes);
        let tag = tag.expect("a message is shorter than 64 GiB");
        Seal { salt: self.salt, number, tag: tag.as_ref().try_into().expect("a tag has 16 bytes") }
    }

    /// Seals a key or a checksum. [`open_value`] reverses it.
    pub fn seal_value(&mut self, context: &[u8], mut value: [u8; 32]) -> SealedValue {
        let seal = self.seal(context, &mut value);
        SealedValue { seal, ciphertext: value }
    }

    /// Returns the seal of `message`, followed by its ciphertext. [`open_message`] reverses it.
    pub fn seal_message(&mut self, context: &[u8], mut message: Vec<u8>) -> Vec<u8> {
        let seal = self.seal(context, &mut message);
        [seal.to_bytes(), message].concat()
    }
}

/// Decrypts the messages of one [`Sealer`].
pub struct Opener(LessSafeKey);

impl Opener {
    /// Derives the one-time key of the sealer that drew `salt`.
    #[must_use]
    pub fn new(parent: &EncryptionKey, purpose: Purpose, salt: Salt) -> Opener {
        Opener(cipher(&one_time_key(parent, purpose, &salt)))
    }

    /// Decrypts the message with this `number` in place.
    ///
    /// Returns false if the key, the number, the context or the bytes differ from those that were
    /// sealed. `bytes` is useless then.
    #[must_use]
    pub fn open(&self, number: u32, tag: Tag, context: &[u8], bytes: &mut [u8]) -> bool {
        let context = Aad::from(context);
        self.0.open_in_place_separate_tag(nonce(number), context, tag.into(), bytes, 0..).is_ok()
    }
}

/// Opens the result of [`Sealer::seal_value`]. Returns `None` if its tag does not match.
#[must_use]
pub fn open_value(
    parent: &EncryptionKey,
    purpose: Purpose,
    context: &[u8],
    SealedValue { seal, mut ciphertext }: SealedValue,
) -> Option<[u8; 32]> {
    let opener = Opener::new(parent, purpose, seal.salt);
    opener.open(seal.number, seal.tag, context, &mut ciphertext).then_some(ciphertext)
}

/// Opens the result of [`Sealer::seal_message`]. Returns `None` if its tag does not match.
#[must_use]
pub fn open_message(
    parent: &EncryptionKey,
    purpose: Purpose,
    context: &[u8],
    sealed: &[u8],
) -> Option<Vec<u8>> {
    let (seal, ciphertext) = Seal::split(sealed)?;
    let mut message = ciphertext.to_vec();
    let opener = Opener::new(parent, purpose, seal.salt);
    opener.open(seal.number, seal.tag, context, &mut message).then_some(message)
}

/// Returns a keyed hash of `message`. Without `key`, it shows only whether two messages are equal.
#[must_use]
pub fn fingerprint(key: &EncryptionKey, message: &[u8]) -> [u8; 16] {
    let hash = expand(&Prk::new_less_safe(HKDF_SHA256, &key.0), &[b"dfs fingerprint\0", message]);
    *hash.first_chunk().expect("the hash has 32 bytes")
}

/// The store to which a wrapped key is bound.
#[derive(Clone, Copy, Debug)]
pub struct DataKeyOwner {
    /// The store's cluster.
    pub cluster: ClusterId,
    /// The storage node that runs the store.
    pub node: NodeId,
    /// The store's id.
    pub store: StoreId,
}

impl DataKeyOwner {
    /// Draws a data key for this store, and returns only its wrapped form.
    #[must_use]
    pub fn new_data_key(&self, wrapping_key: &EncryptionKey, entropy: &Entropy) -> WrappedKey {
        let mut sealer = Sealer::new(wrapping_key, Purpose::DataKey, entropy);
        WrappedKey { node: self.node, key: sealer.seal_value(&self.context(), entropy.bytes()) }
    }

    /// Returns the data key, or `None` if it was wrapped for another store or with another key.
    #[must_use]
    pub fn unwrap_key(
        &self,
        wrapping_key: &EncryptionKey,
        wrapped: WrappedKey,
    ) -> Option<EncryptionKey> {
        open_value(wrapping_key, Purpose::DataKey, &self.context(), wrapped.key).map(EncryptionKey)
    }

    fn context(&self) -> Vec<u8> {
        let DataKeyOwner { cluster, node, store } = self;
        [&cluster.0.to_le_bytes()[..], &node.0.to_le_bytes(), &store.0.to_le_bytes()].concat()
    }
}

/// Derives a cluster's wrapping key from its root's private key, with HKDF-SHA-256 (RFC 5869).
pub(crate) fn wrapping_key(root_key: &[u8; 32]) -> EncryptionKey {
    let secret = hkdf::Salt::new(HKDF_SHA256, b"dfs encryption at rest").extract(root_key);
    EncryptionKey(expand(&secret, &[b"dfs wrapping key"]))
}

/// Derives a key with HKDF-Expand alone, as `parent` is uniformly random (RFC 5869, section 3.3).
fn one_time_key(parent: &EncryptionKey, purpose: Purpose, salt: &Salt) -> [u8; 32] {
    assert!(*parent != EncryptionKey::HIDDEN, "a placeholder is no key");
    expand(&Prk::new_less_safe(HKDF_SHA256, &parent.0), &[purpose.label(), salt])
}

fn expand(secret: &Prk, info: &[&[u8]]) -> [u8; 32] {
    let mut key = [0; 32];
    let result = secret.expand(info, HKDF_SHA256).and_then(|output| output.fill(&mut key));
    result.expect("SHA-256 yields 32 bytes");
    key
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes"))
}

/// Returns a message's nonce: its number (little-endian), followed by zeros.
fn nonce(number: u32) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests;
