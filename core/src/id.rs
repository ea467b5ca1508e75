//! Identifiers of clusters, nodes, stores, inodes, blobs, chunks, uploads and requests.
//!
//! Each identifier is a small copyable value. It has one text form for logs, the command line and directory names. No
//! identifier is a hash of a name.

use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Error: the text is not a valid identifier of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {kind}; expected {expected}")]
pub struct InvalidId {
    kind: &'static str,
    text: String,
    expected: &'static str,
}

fn parse_hexadecimal(text: &str, kind: &'static str) -> Result<u128, InvalidId> {
    let well_formed = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u128::from_str_radix(text, 16).ok().filter(|_| well_formed);
    number.ok_or_else(|| InvalidId { kind, text: text.to_owned(), expected: "32 hexadecimal digits" })
}

macro_rules! hexadecimal_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                parse_hexadecimal(text, $kind).map($name)
            }
        }
    };
}

macro_rules! decimal_id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                text.parse().map($name).map_err(|_| InvalidId {
                    kind: $kind,
                    text: text.to_owned(),
                    expected: "a whole number",
                })
            }
        }
    };
}

hexadecimal_id!(
    /// Identifies a cluster. A random number that is stored in the Raft state and in the data directory of every node.
    ClusterId, "cluster id"
);
hexadecimal_id!(
    /// Identifies the data directory of a storage node. A random number.
    StoreId, "store id"
);
hexadecimal_id!(
    /// Identifies one upload. A random number that the client chooses, so that it can repeat the requests of the upload
    /// without further effect.
    UploadNonce, "upload nonce"
);
hexadecimal_id!(
    /// Identifies an administrative request: a delete, a move or a change of settings. A random number that the client
    /// chooses. A retry has the same id and gets the same result.
    RequestId, "request id"
);
hexadecimal_id!(
    /// Identifies one start of a storage node's process. A random number that the node chooses, so that it can repeat
    /// its registration without further effect.
    BootId, "boot id"
);

/// Identifies the key of a certificate: the first half of the SHA-256 of its `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyId(pub [u8; 16]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

impl FromStr for KeyId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        parse_hexadecimal(text, "key id").map(|number| KeyId(number.to_be_bytes()))
    }
}

/// Identifies a history of a cluster's metadata. `dfs-cli meta recover` begins a new one, because it may lose changes.
///
/// The 40 highest bits are its number. That is higher than those of all histories that the recovery can find, and at least
/// the time of the recovery in seconds since 1970. The others are random, so that two recoveries at the same time differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct History(pub u64);

impl History {
    /// Returns the number of the history, which is higher than those of all earlier ones. It is zero if the metadata was
    /// never recovered.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0 >> 24
    }

    /// Returns the history that a recovery of this one begins at the time `now`. `seen` has the histories that other nodes
    /// report, and `random` is a random number.
    #[must_use]
    pub fn next(self, seen: impl IntoIterator<Item = History>, now: WallTime, random: u64) -> History {
        let now = now.0 / 1000;
        let plausible = seen.into_iter().filter(|seen| seen.number() < now + History::AHEAD_MAX);
        let number = now.max(plausible.fold(self, History::max).number() + History::STEP);
        History(number << 24 | random >> 40)
    }

    /// Minimum distance to the number of an earlier history. Ids begin in proportion to the number, so this leaves that
    /// history room for its ids.
    const STEP: u64 = 1 << 10;
    /// A history whose number is this many seconds ahead of the clock is ignored: a century. A stolen storage node must
    /// not use up all numbers.
    const AHEAD_MAX: u64 = 100 * 366 * 24 * 60 * 60;
}

/// The cluster that a node belongs to, and the history of its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The random id of the cluster.
    pub id: ClusterId,
    /// The history of the metadata.
    pub history: History,
}

impl From<ClusterId> for ClusterIdentity {
    /// Returns the identity of a cluster whose metadata was never recovered.
    fn from(id: ClusterId) -> ClusterIdentity {
        ClusterIdentity { id, history: History::default() }
    }
}

impl ClusterIdentity {
    /// Returns true if the metadata of `older` was replaced by a recovery, which began this history.
    #[must_use]
    pub fn replaces(&self, older: &ClusterIdentity) -> bool {
        self.id == older.id && self.history > older.history
    }
}

decimal_id!(
    /// Identifies a node among the nodes of the same role. The node's certificate contains this id.
    NodeId(u64), "node id"
);
decimal_id!(
    /// Identifies a blob: the bytes of one upload. The number comes from a replicated counter and is never reused.
    BlobNumber(u64), "blob number"
);
decimal_id!(
    /// Identifies a file or directory for its whole life, whatever its names. An id is never reused, also not after a recovery.
    InodeId(u64), "inode number"
);
decimal_id!(
    /// Identifies a change of the bytes of a file. The number comes from one counter for all files, which a recovery raises.
    CommitNumber(u64), "commit number"
);
decimal_id!(
    /// Identifies what a user did with several requests, such as the removal of a tree. A random number.
    OperationId(u64), "operation id"
);
decimal_id!(
    /// The position of a chunk in its blob, counted from zero.
    ChunkIndex(u32), "chunk index"
);
decimal_id!(
    /// The position of a group of up to 16 chunks in its blob, counted from zero.
    GroupIndex(u32), "group index"
);
decimal_id!(
    /// The number of an assignment of storage nodes to a group of chunks: 1 for the first assignment, and one more each
    /// time that other nodes are assigned.
    Epoch(u32), "epoch"
);
decimal_id!(
    /// Identifies a session, in which a client has locks and holds files. It is never reused, also not after a recovery.
    SessionId(u64), "session id"
);
decimal_id!(
    /// Identifies a snapshot among those of all clusters. It looks random.
    SnapshotId(u64), "snapshot id"
);
decimal_id!(
    /// Counts the process starts of a storage node. Zero if the node has not registered yet.
    Incarnation(u64), "incarnation"
);

impl CommitNumber {
    /// A number after that of every commit and every snapshot.
    pub const NOW: CommitNumber = CommitNumber(u64::MAX);
}

impl InodeId {
    /// The id of the root directory.
    pub const ROOT: InodeId = InodeId(1);
    /// No file or directory of the tree has an id with this bit.
    const SNAPSHOT_BIT: u64 = 1 << 60;

    /// Returns the id under which clients see this inode in snapshots. No request with that id can reach the inode itself.
    #[must_use]
    pub fn in_snapshots(self) -> InodeId {
        InodeId(self.0 | InodeId::SNAPSHOT_BIT)
    }

    /// Returns true for a result of [`InodeId::in_snapshots`].
    #[must_use]
    pub fn is_in_snapshots(self) -> bool {
        self.0 / InodeId::SNAPSHOT_BIT == 1
    }

    /// Undoes [`InodeId::in_snapshots`].
    #[must_use]
    pub fn original(self) -> InodeId {
        if self.is_in_snapshots() { InodeId(self.0 - InodeId::SNAPSHOT_BIT) } else { self }
    }
}

impl Epoch {
    /// The first epoch of every group of chunks.
    pub const FIRST: Epoch = Epoch(1);

    /// Returns the epoch that follows this one.
    #[must_use]
    pub fn next(self) -> Epoch {
        Epoch(self.0 + 1)
    }
}

impl ChunkIndex {
    /// Returns the group that contains this chunk.
    #[must_use]
    pub fn group(self) -> GroupIndex {
        GroupIndex(self.0 / crate::limit::CHUNKS_PER_GROUP)
    }

    /// Returns the position of this chunk in its group, from zero and below [`crate::limit::CHUNKS_PER_GROUP`].
    #[must_use]
    pub fn slot(self) -> u32 {
        self.0 % crate::limit::CHUNKS_PER_GROUP
    }
}

impl GroupIndex {
    /// Returns the position in the blob of the chunk at position `slot` of this group.
    #[must_use]
    pub fn chunk(self, slot: u32) -> ChunkIndex {
        ChunkIndex(self.0 * crate::limit::CHUNKS_PER_GROUP + slot)
    }
}

/// The bytes of a file at one moment. Equal revisions have equal bytes in every history. Displayed as `inode@commit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision {
    /// The file.
    pub inode: InodeId,
    /// The last change of its bytes.
    pub commit: CommitNumber,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}@{}", self.inode, self.commit))
    }
}

impl FromStr for Revision {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let read =
            |(inode, commit): (&str, &str)| Some(Revision { inode: inode.parse().ok()?, commit: commit.parse().ok()? });
        let invalid = || InvalidId { kind: "revision", text: text.to_owned(), expected: "two numbers, such as 17@230" };
        text.split_once('@').and_then(read).ok_or_else(invalid)
    }
}

/// Identifies a blob on storage nodes.
///
/// Nobody can guess the random part, so nobody can store chunks for a blob that does not exist yet. If an old copy of the
/// metadata uses a number again, the random parts differ, and chunks of the two blobs are never mixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobId {
    /// The number of the blob in the metadata.
    pub number: BlobNumber,
    /// A random number that the metadata leader has chosen.
    pub random: u64,
}

/// Identifies a chunk by its blob, and its position. Displayed as `blob:index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChunkId {
    /// The blob that the chunk is a part of.
    pub blob: BlobId,
    /// The position of the chunk in the blob, from zero.
    pub index: ChunkIndex,
}

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.blob.number, self.index)
    }
}

/// The role of a node or client, as stated in its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// A metadata node: a member of the Raft cluster that stores the names and the chunk locations of files.
    Metadata,
    /// A storage node, which stores chunks.
    Storage,
    /// A client, which reads and writes files.
    Client,
    /// A client that can also change the cluster: its settings and its nodes.
    Admin,
    /// An S3 gateway. It has no rights of its own: each of its requests names the access key of a user.
    Gateway,
    /// A machine with nodes. It can see the state of the cluster, add disks, and retire its own nodes.
    Host,
    /// The holder of an invitation, or anybody who connects only to renew a certificate.
    Joiner,
}

impl Role {
    /// All roles, in the order of their encoding in messages.
    pub const ALL: [Role; 7] =
        [Role::Metadata, Role::Storage, Role::Client, Role::Admin, Role::Gateway, Role::Host, Role::Joiner];

    /// Returns true for the roles that use the cluster, and false for those of its nodes.
    #[must_use]
    pub fn is_client(self) -> bool {
        !matches!(self, Role::Metadata | Role::Storage)
    }

    /// Returns the role as written in certificates and settings, such as `storage`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Role::Metadata => "metadata",
            Role::Storage => "storage",
            Role::Client => "client",
            Role::Admin => "admin",
            Role::Gateway => "gateway",
            Role::Host => "host",
            Role::Joiner => "joiner",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

impl FromStr for Role {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        Role::ALL.into_iter().find(|role| role.word() == text).ok_or_else(|| InvalidId {
            kind: "role",
            text: text.to_owned(),
            expected: "metadata, storage, gateway, client or admin",
        })
    }
}

/// The name of a metadata node or storage node, such as `metadata-1` or `storage-2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeName {
    /// The role of the node: metadata or storage.
    pub role: Role,
    /// The number of the node among the nodes of its role, from one.
    pub id: NodeId,
}

impl NodeName {
    /// Returns the name of the metadata node with this id.
    #[must_use]
    pub fn metadata(id: NodeId) -> NodeName {
        NodeName { role: Role::Metadata, id }
    }

    /// Returns the name of the storage node with this id.
    #[must_use]
    pub fn storage(id: NodeId) -> NodeName {
        NodeName { role: Role::Storage, id }
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}-{}", self.role, self.id))
    }
}

impl FromStr for NodeName {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let read = || {
            let (role, id) = text.split_once('-')?;
            let name = NodeName { role: role.parse().ok()?, id: id.parse().ok()? };
            // Refuses `metadata-01` and `metadata-+1`, so that each node has only one name.
            let is_node = matches!(name.role, Role::Metadata | Role::Storage | Role::Gateway);
            (is_node && name.id.0 > 0 && name.to_string() == text).then_some(name)
        };
        let expected = "a name such as metadata-1 or storage-2";
        read().ok_or_else(|| InvalidId { kind: "node name", text: text.to_owned(), expected })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_parse_their_own_text_form() {
        let cluster = ClusterId(0x0123_4567_89ab_cdef);
        assert_eq!(cluster.to_string().parse(), Ok(cluster));
        assert!("+0000000000000000000000000000001".parse::<ClusterId>().is_err());
        assert_eq!("42".parse(), Ok(NodeId(42)));
        assert_eq!("storage".parse(), Ok(Role::Storage));
        assert!("proxy".parse::<Role>().is_err());
    }

    #[test]
    fn a_node_has_one_name() {
        let name: NodeName = "storage-12".parse().unwrap();
        assert_eq!((name, name.to_string().as_str()), (NodeName::storage(NodeId(12)), "storage-12"));
        for text in ["", "storage", "storage-", "storage-0", "storage-01", "storage-+1", "client-1", "../metadata-1"] {
            assert!(text.parse::<NodeName>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_chunk_knows_its_group_and_its_slot() {
        let index = ChunkIndex(35);
        assert_eq!((index.group(), index.slot()), (GroupIndex(2), 3));
        assert_eq!(GroupIndex(2).chunk(3), index);
        let blob = BlobId { number: BlobNumber(7), random: 1 };
        assert_eq!(ChunkId { blob, index }.to_string(), "7:35");
    }
}
