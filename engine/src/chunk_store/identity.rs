//! The file `STORE`, which identifies a data directory.
//!
//! The file is replaced atomically: the new content is written to another file, synced, and
//! renamed. `STORE.copy` has the same content, and is used if `STORE` is damaged or the disk cannot
//! read it. A directory that has segments but no valid identity is refused, so that a store never
//! gets a new identity for its old data.
//!
//! | bytes | |
//! |---|---|
//! | 0..8 | magic `DFS-STO\n` |
//! | 8..12 | format version |
//! | 12..16 | 0 without a cluster, 1 in a plain cluster, 2 in an encrypted one |
//! | 16..32 | store id |
//! | 32..48 | store mark, a secret random number that records repeat |
//! | 48..64 | cluster id |
//! | 64..72 | history of the cluster's metadata |
//! | 72..104 | plain: the key with which the node checks tokens |
//! | 72..148 | encrypted: the node's number (8 bytes), and the wrapped data key |
//! | last 4 | CRC32C of all bytes before |

use super::record::{Owner, PAGE_BYTES, array_at, u32_at, u64_at, u128_at};
use crate::disk::{Disk, if_exists, try_read, unreadable};
use dfs_core::model::encryption::{SealedValue, WrappedKey};
use dfs_core::model::token::StoreKey;
use dfs_core::types::checksum::crc32c;
use dfs_core::types::id::{ClusterId, ClusterIdentity, History, NodeId, StoreId};
use std::io;

const PATH: &str = "STORE";
const COPY_PATH: &str = "STORE.copy";
const NEW_PATH: &str = "STORE.new";
const MAGIC: [u8; 8] = *b"DFS-STO\n";
const VERSION: u32 = 3;
/// The size of the file, unless the store is encrypted.
const BYTES: usize = 108;
/// The size of an encrypted store's file.
const ENCRYPTED_BYTES: usize = 84 + SealedValue::BYTES;

/// The cluster that a chunk store belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreMembership {
    /// The id of the cluster, and the history of its metadata.
    pub cluster: ClusterIdentity,
    /// The key that the store keeps on its disk.
    pub key: SavedKey,
}

/// The key in the file `STORE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SavedKey {
    /// A plain store saves the key for tokens, so that it can serve reads without a leader.
    Token(StoreKey),
    /// An encrypted store needs a leader anyway, so it saves only its wrapped data key.
    Wrapped(WrappedKey),
}

impl SavedKey {
    pub(super) fn token_key(self) -> Option<StoreKey> {
        if let SavedKey::Token(key) = self { Some(key) } else { None }
    }

    pub(super) fn wrapped_key(self) -> Option<WrappedKey> {
        if let SavedKey::Wrapped(key) = self { Some(key) } else { None }
    }
}

/// The content of the file `STORE`, which identifies the chunk store in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The store's id and a secret random number. Every record repeats them to prove its origin.
    pub owner: Owner,
    /// The cluster that the chunk store belongs to, or `None` if the store has not joined one.
    pub membership: Option<StoreMembership>,
}

impl Identity {
    /// Reads the file `STORE`, or its copy if `STORE` is missing, damaged or unreadable.
    ///
    /// Returns `None` if `STORE` does not exist, and there is no intact copy.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if both files are damaged, [`io::ErrorKind::Unsupported`] if
    /// another version of this program has written them in another format.
    pub fn load(disk: &dyn Disk) -> io::Result<Option<Identity>> {
        match read(disk, PATH) {
            Ok(Some(identity)) => Ok(Some(identity)),
            failure => match read(disk, COPY_PATH) {
                Ok(Some(identity)) => Ok(Some(identity)),
                _ => failure,
            },
        }
    }

    /// Writes this identity to the file `STORE` and its copy, each atomically and durably.
    pub fn save(&self, disk: &dyn Disk) -> io::Result<()> {
        // Write the copy first, so that a data key is never in use while only one file has it.
        self.write(disk, COPY_PATH)?;
        self.write(disk, PATH)
    }

    /// Rewrites `STORE` and its copy if they differ from this identity.
    ///
    /// A failure is only logged, because the next start tries again.
    pub fn restore_files(&self, disk: &dyn Disk) {
        for path in [PATH, COPY_PATH] {
            let content = read(disk, path);
            if let Err(error) = &content {
                tracing::error!(
                    path,
                    %error,
                    "a file that identifies the store is damaged; rewriting it"
                );
            }

            let is_current = matches!(content, Ok(Some(identity)) if identity == *self);
            if !is_current && let Err(error) = self.write(disk, path) {
                tracing::warn!(path, %error, "cannot write a file that identifies the store");
            }
        }
    }

    /// Replaces the file at `path` with this identity, atomically and durably.
    fn write(&self, disk: &dyn Disk, path: &str) -> io::Result<()> {
        let file = disk.open_or_create(NEW_PATH)?;
        file.set_length(0)?;
        file.write_at(0, &[io::IoSlice::new(&self.encode())])?;
        file.sync_data()?;

        disk.rename(NEW_PATH, path)?;
        // The empty path is the data directory itself.
        disk.sync_directory("")
    }

    /// Encodes the content of the file `STORE`: fields at fixed byte offsets, followed by a CRC.
    fn encode(&self) -> Vec<u8> {
        let (kind, key): (u32, _) = match self.membership.map(|membership| membership.key) {
            None => (0, vec![0; 32]),
            Some(SavedKey::Token(key)) => (1, key.0.to_vec()),
            Some(SavedKey::Wrapped(WrappedKey { node, key })) => {
                (2, [&node.0.to_le_bytes()[..], &key.to_bytes()].concat())
            }
        };

        let mut bytes = vec![0; 72 + key.len()];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        put(0, &MAGIC);
        put(8, &VERSION.to_le_bytes());
        put(12, &kind.to_le_bytes());
        put(16, &self.owner.store.0.to_le_bytes());
        put(32, &self.owner.mark.to_le_bytes());
        if let Some(StoreMembership { cluster, .. }) = &self.membership {
            put(48, &cluster.id.0.to_le_bytes());
            put(64, &cluster.history.0.to_le_bytes());
        }
        put(72, &key);

        let crc = crc32c(&bytes);
        bytes.extend(crc.to_le_bytes());
        bytes
    }

    /// Parses the file `STORE`. Returns `None` if its length, magic, CRC or version is wrong.
    fn decode(bytes: &[u8]) -> Option<Identity> {
        let (content, crc) = bytes.split_last_chunk()?;
        let is_valid = bytes.len() >= BYTES
            && bytes[..8] == MAGIC
            && crc32c(content) == u32::from_le_bytes(*crc)
            && u32_at(bytes, 8) == VERSION;
        if !is_valid {
            return None;
        }

        let owner = Owner { store: StoreId(u128_at(bytes, 16)), mark: u128_at(bytes, 32) };
        let key = match (u32_at(bytes, 12), bytes.len()) {
            (0, BYTES) => return Some(Identity { owner, membership: None }),
            (1, BYTES) => SavedKey::Token(StoreKey(array_at(bytes, 72))),
            (2, ENCRYPTED_BYTES) => SavedKey::Wrapped(WrappedKey {
                node: NodeId(u64_at(bytes, 72)),
                key: SealedValue::from_bytes(&bytes[80..])?,
            }),
            _ => return None,
        };

        let cluster = ClusterIdentity {
            id: ClusterId(u128_at(bytes, 48)),
            history: History(u64_at(bytes, 64)),
        };
        Some(Identity { owner, membership: Some(StoreMembership { cluster, key }) })
    }
}

/// Reads one identity file. Returns `None` if it does not exist.
fn read(disk: &dyn Disk, path: &str) -> io::Result<Option<Identity>> {
    let Some(file) = if_exists(disk.open(path))? else { return Ok(None) };

    // Read one byte more than expected, to detect a file that is too long.
    let mut bytes = [0; ENCRYPTED_BYTES + 1];
    let length = try_read(&*file, 0, &mut bytes)?.ok_or_else(unreadable)?;
    let bytes = &bytes[..length];

    // Every format version starts with 8 bytes of magic and a 4-byte version number.
    let has_other_version = length >= 12 && bytes[..8] == MAGIC && u32_at(bytes, 8) != VERSION;
    if has_other_version {
        return Err(io::ErrorKind::Unsupported.into());
    }

    Identity::decode(bytes).map(Some).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Returns true if the disk can still read `STORE` or its copy.
///
/// Callers use this to tell a bad sector from a disk that has failed completely.
pub fn is_readable(disk: &dyn Disk) -> bool {
    [PATH, COPY_PATH].into_iter().any(|path| {
        disk.open(path).is_ok_and(|file| {
            // Evict the file from the page cache, so that the read reaches the disk.
            file.drop_cached(0, PAGE_BYTES);
            matches!(try_read(&*file, 0, &mut [0; BYTES]), Ok(Some(_)))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_identity_survives_its_encoding(store: u128, mark: u128, cluster: Option<(u128, u64)>, key: [u8; 32]) {
            let cluster = cluster.map(|(id, history)| ClusterIdentity { id: ClusterId(id), history: History(history) });
            let membership = cluster.map(|cluster| StoreMembership { cluster, key: SavedKey::Token(StoreKey(key)) });
            let identity = Identity { owner: Owner { store: StoreId(store), mark }, membership };
            prop_assert_eq!(Identity::decode(&identity.encode()), Some(identity));
        }

        /// Decoding rejects random bytes without panicking.
        #[test]
        fn arbitrary_bytes_are_no_identity(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(Identity::decode(&bytes), None);
        }

        #[test]
        fn a_flipped_bit_is_noticed(bit in 0..BYTES * 8) {
            let owner = Owner { store: StoreId(7), mark: 8 };
            let membership = StoreMembership { cluster: ClusterId(9).into(), key: SavedKey::Token(StoreKey([7; 32])) };
            let mut bytes = Identity { owner, membership: Some(membership) }.encode();

            bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Identity::decode(&bytes), None);
        }
    }
}
