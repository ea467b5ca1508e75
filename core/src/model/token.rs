//! Tokens: permissions to read and write chunks, issued by the metadata leader and checked by
//! storage nodes.
//!
//! Storage nodes do not know which client may use which file. So each request for a chunk has a
//! token, like the block access tokens of HDFS. Storage nodes also connect to an address only if a
//! token covers it.
//!
//! All metadata nodes have the same [`TokenSecret`]. The key of each storage node is derived from
//! it, and a storage node gets only its own key. So an attacker who steals a storage node can issue
//! tokens for that node only.
//!
//! A token is valid at one storage node, and expires by cluster time.

use crate::format::encoding;
use crate::model::NodeAddress;
use crate::model::refusal::Refusal;
use crate::placement::location::Domains;
use crate::placement::quorum::WriteQuorum;
use crate::types::checksum::Digest;
use crate::types::id::{BlobId, BootId, ChunkId, Epoch, GroupIndex, NodeId, StoreId};
use crate::types::position::LogPosition;
use crate::types::time::ClusterTime;
use crate::types::unit::ChunkSize;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use std::fmt;

/// Length of the MAC in a token, in bytes.
const MAC_BYTES: usize = 16;

/// The secret from which the keys of all storage nodes are derived.
///
/// Only metadata nodes have it, and backups do not contain it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret(pub [u8; 32]);

/// A key that signs and checks tokens.
///
/// Each pair of storage node and data directory has its own key. The metadata leaders share another
/// one.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreKey(pub [u8; 32]);

/// Grants a [`Permission`] at one storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// When the token expires, in cluster time.
    pub expires: ClusterTime,
    /// The first half of an HMAC-SHA-256 (RFC 2104) of the [`Permission`] and the expiry.
    pub mac: [u8; MAC_BYTES],
}

/// Proves that a storage node has a durable replica of a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProof {
    /// The length of the replica in bytes. The node signs it, because quotas must not rely on a
    /// client's claim.
    length: u32,
    /// The first half of an HMAC-SHA-256 with the key of the node.
    mac: [u8; MAC_BYTES],
}

/// A domain separator in the MAC of a [`CopyProof`], so that a proof cannot pass for a token.
const COPY_PROOF: u8 = u8::MAX;

/// A committed log position, signed by a leader.
///
/// The signature prevents a stolen storage node from stopping the cluster with a forged position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedPosition {
    /// The position.
    pub position: LogPosition,
    mac: [u8; MAC_BYTES],
}

/// A domain separator in the MAC of a [`SignedPosition`], distinct from tokens and proofs.
const POSITION: u8 = COPY_PROOF - 1;

/// A domain separator in the pad that [masks](StoreKey::mask) a checksum.
const MASK: u8 = POSITION - 1;

/// What a token permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Permission<'a> {
    /// A client can read all chunks of a blob.
    Read {
        /// The name in the client's certificate.
        client: &'a str,
        /// The blob that the client can read.
        blob: BlobId,
    },
    /// A client can write the chunks of a group, and the assigned storage nodes can forward them to
    /// each other.
    Write {
        /// The name in the client's certificate.
        client: &'a str,
        /// The blob that contains the group.
        blob: BlobId,
        /// The index of the chunk group within its blob, counted from zero.
        group: GroupIndex,
        /// The group's placement epoch, which increases whenever the group gets other storage
        /// nodes.
        epoch: Epoch,
        /// The maximum size of a chunk.
        chunk_size: ChunkSize,
        /// The durable replicas that a write needs.
        write_quorum: WriteQuorum,
        /// The assigned storage nodes.
        nodes: &'a [NodeAddress],
        /// The failure domains of these nodes.
        domains: &'a [Domains],
    },
    /// A storage node can copy this chunk to another one, for repair.
    Copy {
        /// The node that sends the replica.
        source: NodeId,
        /// The id of the chunk.
        chunk: ChunkId,
        /// The epoch in which the chunk was written.
        epoch: Epoch,
        /// The checksum of the chunk.
        checksum: Digest,
    },
    /// A storage node can read one group and its parity, to encode or rebuild it.
    ReadGroup {
        /// The node that reads.
        reader: NodeId,
        /// The blob that contains the group.
        blob: BlobId,
        /// The index of the data group.
        group: GroupIndex,
    },
    /// A client can have the replicas of a blob checked, but gets neither bytes nor checksums.
    Check {
        /// The name in the client's certificate.
        client: &'a str,
        /// The blob whose replicas are checked.
        blob: BlobId,
    },
    /// A client can read some ranges of one chunk.
    ReadRanges {
        /// The name in the client's certificate.
        client: &'a str,
        /// The digest of the chunk's id, the ranges, and how the node gets them.
        request: Digest,
    },
    /// A client can write the records of a journal to one process of a storage node.
    Journal {
        /// The name in the client's certificate.
        client: &'a str,
        /// The blob of the first record.
        first: BlobId,
        /// The process.
        boot: BootId,
    },
}

impl Permission<'_> {
    /// Returns the permission that a storage node needs to read a data or parity chunk.
    #[must_use]
    pub fn read_group_of(reader: NodeId, chunk: ChunkId) -> Permission<'static> {
        Permission::ReadGroup { reader, blob: chunk.blob, group: chunk.index.group().data() }
    }
}

impl TokenSecret {
    /// A placeholder for places where the real secret must not appear.
    pub const HIDDEN: TokenSecret = TokenSecret([0; 32]);

    /// Returns the key of a storage node. The node gets another key when it starts with another
    /// data directory.
    #[must_use]
    pub fn key(&self, node: NodeId, store: StoreId) -> StoreKey {
        StoreKey(hmac(&self.0, &(node, store)).finalize().into_bytes().into())
    }

    /// Returns the key with which leaders sign values that they hand out and later get back.
    ///
    /// Storage nodes do not have this key.
    #[must_use]
    pub fn leader_key(&self) -> StoreKey {
        // Derive the key from an empty message. No storage node's key uses that, so the keys cannot
        // collide.
        StoreKey(hmac(&self.0, &()).finalize().into_bytes().into())
    }

    /// Returns the MAC of a multipart upload's id.
    #[must_use]
    pub fn sign_multipart(&self, id: impl Serialize) -> u64 {
        let mac: [u8; 32] =
            hmac(&self.0, &("the MAC of an upload id", id)).finalize().into_bytes().into();
        u64::from_le_bytes(std::array::from_fn(|index| mac[index]))
    }
}

impl StoreKey {
    /// Issues a token for the storage node that has this key.
    #[must_use]
    pub fn issue(&self, permission: &Permission<'_>, expires: ClusterTime) -> Token {
        Token { expires, mac: first_half(hmac(&self.0, &(permission, expires))) }
    }

    /// Signs a proof that this key's node has a durable replica of `length` bytes.
    #[must_use]
    pub fn prove(&self, chunk: ChunkId, epoch: Epoch, checksum: Digest, length: u32) -> CopyProof {
        CopyProof {
            length,
            mac: first_half(hmac(&self.0, &(COPY_PROOF, chunk, epoch, checksum, length))),
        }
    }

    /// Verifies a proof from this key's node. Returns the replica's length in bytes if it is valid.
    #[must_use]
    pub fn proved_length(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        checksum: Digest,
        proof: &CopyProof,
    ) -> Option<u32> {
        let mac = hmac(&self.0, &(COPY_PROOF, chunk, epoch, checksum, proof.length));
        mac.verify_truncated_left(&proof.mac).ok()?;
        Some(proof.length)
    }

    /// Encrypts or decrypts a chunk's checksum, so that a client can pass it to this key's node.
    ///
    /// A chunk has one checksum in each epoch, so no pad hides two values.
    #[must_use]
    pub fn mask(&self, chunk: ChunkId, epoch: Epoch, checksum: Digest) -> Digest {
        let pad: [u8; 32] = hmac(&self.0, &(MASK, chunk, epoch)).finalize().into_bytes().into();
        Digest(std::array::from_fn(|index| checksum.0[index] ^ pad[index]))
    }

    /// Signs a committed position with the key of the metadata leaders.
    #[must_use]
    pub fn sign_position(&self, position: LogPosition) -> SignedPosition {
        SignedPosition { position, mac: first_half(hmac(&self.0, &(POSITION, position))) }
    }

    /// Returns the position if it was signed with this key.
    #[must_use]
    pub fn verify_position(&self, signed: &SignedPosition) -> Option<LogPosition> {
        let mac = hmac(&self.0, &(POSITION, signed.position));
        mac.verify_truncated_left(&signed.mac).ok()?;
        Some(signed.position)
    }

    /// Checks a token that the storage node with this key has received.
    ///
    /// # Errors
    /// [`Refusal::TokenInvalid`] if the token does not grant `permission`, and
    /// [`Refusal::TokenExpired`] if it is too old.
    pub fn check(
        &self,
        permission: &Permission<'_>,
        token: &Token,
        now: ClusterTime,
    ) -> Result<(), Refusal> {
        let mac = hmac(&self.0, &(permission, token.expires));
        mac.verify_truncated_left(&token.mac).map_err(|_| Refusal::TokenInvalid)?;
        (now <= token.expires).ok_or(Refusal::TokenExpired)
    }
}

/// Finishes a MAC and truncates it to [`MAC_BYTES`].
fn first_half(mac: Hmac<Sha256>) -> [u8; MAC_BYTES] {
    let digest: [u8; 32] = mac.finalize().into_bytes().into();
    let mut half = [0; MAC_BYTES];
    half.copy_from_slice(&digest[..MAC_BYTES]);
    half
}

/// Returns the HMAC state after the wire encoding of `message`, ready to finish or verify.
pub(super) fn hmac(key: &[u8; 32], message: &impl Serialize) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key can have any length");
    mac.update(&encoding::encode(message));
    mac
}

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(hidden)")
    }
}

impl fmt::Debug for StoreKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoreKey(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{BlobNumber, ChunkIndex};

    const NOW: ClusterTime = ClusterTime(1000);
    const BLOB: BlobId = BlobId { number: BlobNumber(1), random: 2 };
    const READ: Permission<'_> = Permission::Read { client: "a", blob: BLOB };

    /// Derives the key of a storage node and its data directory (`store`) from a fixed secret.
    fn key(node: u64, store: u128) -> StoreKey {
        TokenSecret([7; 32]).key(NodeId(node), StoreId(store))
    }

    #[test]
    fn a_token_permits_one_thing_at_one_node_until_it_expires() {
        // `READ` lets client "a" read `BLOB`. Node 1's token for it expires at `NOW`, which
        // is 1000.
        let key = key(1, 1);
        let token = key.issue(&READ, NOW);
        assert_eq!(key.check(&READ, &token, NOW), Ok(()));
        assert_eq!(key.check(&READ, &token, ClusterTime(1001)), Err(Refusal::TokenExpired));

        // The MAC covers the expiry, so a client cannot extend the token.
        let extended_token = Token { expires: ClusterTime(9999), ..token };
        assert_eq!(key.check(&READ, &extended_token, NOW), Err(Refusal::TokenInvalid));

        // The token is useless for another client or another blob.
        for other in [
            Permission::Read { client: "b", blob: BLOB },
            Permission::Read { client: "a", blob: BlobId { random: 3, ..BLOB } },
        ] {
            assert_eq!(key.check(&other, &token, NOW), Err(Refusal::TokenInvalid), "{other:?}");
        }
    }

    #[test]
    fn the_token_of_a_rebuild_covers_only_its_group_and_the_parity() {
        let key = key(1, 1);
        let read = |reader, index| {
            Permission::read_group_of(NodeId(reader), ChunkId { blob: BLOB, index })
        };
        let group = GroupIndex(3);
        let token = key.issue(&read(2, group.chunk(0)), NOW);

        for index in [group.chunk(15), group.parity().chunk(1)] {
            assert_eq!(key.check(&read(2, index), &token, NOW), Ok(()));
        }
        for other in [read(2, GroupIndex(4).chunk(0)), read(5, group.chunk(0)), READ] {
            assert_eq!(key.check(&other, &token, NOW), Err(Refusal::TokenInvalid), "{other:?}");
        }
    }

    #[test]
    fn each_node_and_each_data_directory_has_its_own_key() {
        // `key` takes a node id and a data directory id. The last key is from another secret.
        let keys =
            [key(1, 1), key(2, 1), key(1, 2), TokenSecret([8; 32]).key(NodeId(1), StoreId(1))];
        for (index, key) in keys.iter().enumerate() {
            assert!(keys[..index].iter().all(|other| other != key));
        }
        assert_eq!(format!("{:?}", keys[0]), "StoreKey(hidden)");
    }

    #[test]
    fn a_proof_is_valid_for_one_copy() {
        let chunk = ChunkId { blob: BLOB, index: ChunkIndex(3) };
        let checksum = Digest::of(b"a");
        // `key` takes a node id and a data directory id. The replica is 9 bytes long.
        let proof = key(1, 1).prove(chunk, Epoch(1), checksum, 9);
        assert_eq!(key(1, 1).proved_length(chunk, Epoch(1), checksum, &proof), Some(9));

        // The proof fails with another node, epoch, checksum or length, and so does an empty one.
        assert_eq!(key(2, 1).proved_length(chunk, Epoch(1), checksum, &proof), None);
        assert_eq!(key(1, 1).proved_length(chunk, Epoch(2), checksum, &proof), None);
        assert_eq!(key(1, 1).proved_length(chunk, Epoch(1), Digest::of(b"b"), &proof), None);
        assert_eq!(
            key(1, 1).proved_length(chunk, Epoch(1), checksum, &CopyProof { length: 1, ..proof }),
            None
        );
        assert_eq!(key(1, 1).proved_length(chunk, Epoch(1), checksum, &CopyProof::default()), None);
    }

    /// A signed log position is valid only if a leader with the cluster's secret signed it.
    #[test]
    fn only_a_leader_of_the_same_history_can_sign_a_position() {
        let leader = TokenSecret([7; 32]).leader_key();
        let position = LogPosition::default();
        let signed = leader.sign_position(position);
        assert_eq!(leader.verify_position(&signed), Some(position));

        // Reject an altered position, a storage node's signature, and a leader with another secret.
        let forgery = SignedPosition { position: LogPosition { changes: 1, ..position }, ..signed };
        for other in [
            forgery,
            key(1, 1).sign_position(position),
            TokenSecret([8; 32]).leader_key().sign_position(position),
        ] {
            assert_eq!(leader.verify_position(&other), None);
        }
    }

    /// A known value: HMAC-SHA-256 of the key `0x0b` × 20 and `Hi There` (RFC 4231, section 4.2).
    #[test]
    fn the_mac_is_hmac_sha_256() {
        let mut mac = Hmac::<Sha256>::new_from_slice(&[0x0b; 20]).unwrap();
        mac.update(b"Hi There");
        assert_eq!(mac.finalize().into_bytes()[..4], [0xb0, 0x34, 0x4c, 0x61]);
    }
}
