//! Identifiers of clusters, nodes, stores, inodes, blobs, chunks, uploads and requests.
//!
//! Each identifier is a small copyable value. It has one text form for logs, the command line and
//! directory names. No identifier is a hash of a name.

use crate::types::time::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use strum::{Display, IntoStaticStr, VariantArray};

/// Error: the text is not a valid identifier of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {kind}; expected {expected}")]
pub struct InvalidId {
    kind: &'static str,
    text: String,
    expected: &'static str,
}

fn parse_hexadecimal(text: &str, kind: &'static str) -> Result<u128, InvalidId> {
    let invalid = || InvalidId { kind, text: text.to_owned(), expected: "32 hexadecimal digits" };
    if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(invalid());
    }
    u128::from_str_radix(text, 16).map_err(|_| invalid())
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
    /// Identifies a cluster.
    ///
    /// A random number that is stored in the Raft state and in every node's data directory.
    ClusterId,
    "cluster id"
);
hexadecimal_id!(
    /// Identifies the data directory of a storage node. A random number.
    StoreId,
    "store id"
);
hexadecimal_id!(
    /// Identifies one upload.
    ///
    /// The client chooses it at random. It makes the upload's requests idempotent.
    UploadNonce,
    "upload nonce"
);
hexadecimal_id!(
    /// Identifies an administrative request: a delete, a move or a change of settings.
    ///
    /// The client chooses it at random. A retry has the same id and gets the same result.
    RequestId,
    "request id"
);
hexadecimal_id!(
    /// Identifies one start of a storage node's process.
    ///
    /// The node chooses it at random. It makes the node's registration idempotent.
    BootId,
    "boot id"
);

/// Identifies the key of a certificate.
///
/// It is the first half of the SHA-256 of the `SubjectPublicKeyInfo` (RFC 5280, section 4.1).
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Display,
)]
#[display("{:032x}", u128::from_be_bytes(self.0))]
pub struct KeyId(pub [u8; 16]);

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

/// Identifies a history of a cluster's metadata.
///
/// `dfs-cli meta recover` starts a new history, because a recovery may lose changes.
///
/// The high 40 bits are the history's number. It exceeds every number that the recovery can find,
/// and is at least the recovery's Unix time in seconds. The low bits are random, so that
/// simultaneous recoveries differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct History(pub u64);

impl History {
    /// Returns the history's number, which starts at zero and grows with each recovery.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0 >> History::RANDOM_BITS
    }

    /// Returns true if a recovery started this history.
    #[must_use]
    pub fn is_recovered(self) -> bool {
        self.number() > 0
    }

    /// Returns the id of the new metadata history that a recovery at `now` starts.
    ///
    /// Its number is at least the Unix time in seconds, and exceeds this history's and those of
    /// `others`, which other nodes report. Implausibly high reports are ignored. `random` fills the
    /// low bits.
    #[must_use]
    pub fn next(
        self,
        others: impl IntoIterator<Item = History>,
        now: WallTime,
        random: u64,
    ) -> History {
        let now_s = now.0 / 1000;
        let is_plausible = |other: &History| other.number() < now_s + History::AHEAD_MAX;
        let newest = others.into_iter().filter(is_plausible).fold(self, History::max);

        let number = now_s.max(newest.number() + History::STEP);
        History((number << History::RANDOM_BITS) | (random >> (u64::BITS - History::RANDOM_BITS)))
    }

    /// The number of random low bits.
    const RANDOM_BITS: u32 = 24;
    /// Minimum gap between the numbers of two histories.
    ///
    /// A history's first ids are proportional to its number, so the gap reserves a range of ids for
    /// the earlier history.
    const STEP: u64 = 1 << 10;
    /// How far a reported history's number may be ahead of the clock: a century, in seconds.
    ///
    /// Higher numbers are ignored, so that a stolen storage node cannot use up all numbers.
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
    /// Returns true if this is the same cluster as `older`, but after a later recovery.
    #[must_use]
    pub fn replaces(&self, older: &ClusterIdentity) -> bool {
        self.id == older.id && self.history > older.history
    }
}

decimal_id!(
    /// Identifies a node among the nodes of the same role. The node's certificate contains this id.
    NodeId(u64),
    "node id"
);
decimal_id!(
    /// Identifies a blob: the bytes of one upload.
    ///
    /// The number comes from a replicated counter and is never reused.
    BlobNumber(u64),
    "blob number"
);
decimal_id!(
    /// Identifies a file or directory, independently of its names.
    ///
    /// An id is never reused, even after a recovery.
    InodeId(u64),
    "inode number"
);
decimal_id!(
    /// Identifies a change to a file's contents.
    ///
    /// All files share one counter, which a recovery advances.
    CommitNumber(u64),
    "commit number"
);
decimal_id!(
    /// A random id that groups the requests of one user action, such as removing a tree.
    OperationId(u64),
    "operation id"
);
decimal_id!(
    /// The position of a chunk in its blob, counted from zero.
    ChunkIndex(u32),
    "chunk index"
);
decimal_id!(
    /// The position of a group of up to 16 chunks in its blob, counted from zero.
    GroupIndex(u32),
    "group index"
);
decimal_id!(
    /// The version of a group's placement.
    ///
    /// It starts at 1, and increases each time the group is assigned to other storage nodes.
    Epoch(u32),
    "epoch"
);
decimal_id!(
    /// Identifies a session, in which a client holds locks and files.
    ///
    /// An id is never reused, even after a recovery.
    SessionId(u64),
    "session id"
);
decimal_id!(
    /// Identifies a holder of read leases. The leader draws it at random.
    ///
    /// It is also the epoch of the leases: a mount gets a new id after an election or an expiry.
    HolderId(u64),
    "lease holder id"
);
decimal_id!(
    /// Identifies a running mount across the epochs of its leases. The mount draws it at random.
    MountId(u64),
    "mount id"
);
decimal_id!(
    /// Identifies a delegation. It is also its generation: later delegations have higher ids.
    DelegationId(u64),
    "delegation id"
);
decimal_id!(
    /// Identifies a snapshot. The id is pseudorandom, and unique across clusters.
    SnapshotId(u64),
    "snapshot id"
);
decimal_id!(
    /// Counts the process starts of a storage node. Zero if the node has not registered yet.
    Incarnation(u64),
    "number of starts"
);

impl CommitNumber {
    /// Stands for the present: it is higher than the number of any commit or snapshot.
    pub const NOW: CommitNumber = CommitNumber(u64::MAX);
    /// The lowest number that a mount gives to a deferred commit. The cluster never reaches it.
    pub const FIRST_PROVISIONAL: CommitNumber = CommitNumber(1 << 62);

    /// Returns true for the number of a deferred commit, which only its mount knows.
    #[must_use]
    pub fn is_provisional(self) -> bool {
        (CommitNumber::FIRST_PROVISIONAL..CommitNumber::NOW).contains(&self)
    }
}

impl InodeId {
    /// The id of the root directory.
    pub const ROOT: InodeId = InodeId(1);
    /// Marks the id of an inode in a snapshot. No live inode has this bit set.
    const SNAPSHOT_BIT: u64 = 1 << 60;

    /// Returns the id under which clients see this inode in snapshots.
    ///
    /// Requests with that id cannot reach the live inode.
    #[must_use]
    pub fn in_snapshots(self) -> InodeId {
        InodeId(self.0 | InodeId::SNAPSHOT_BIT)
    }

    /// Returns true if this id refers to an inode in a snapshot rather than to the live inode.
    #[must_use]
    pub fn is_in_snapshots(self) -> bool {
        // `SNAPSHOT_BIT` must be the highest bit that is set.
        self.0 / InodeId::SNAPSHOT_BIT == 1
    }

    /// Returns the live inode's id, by clearing the snapshot bit if it is set.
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

    /// Returns the position of this chunk in its group, from zero and below
    /// [`crate::limit::CHUNKS_PER_GROUP`].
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

/// Identifies a file's contents at one moment. Displayed as `inode@commit`.
///
/// Equal revisions have equal contents, even across recoveries.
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
        let invalid = || InvalidId {
            kind: "revision",
            text: text.to_owned(),
            expected: "two numbers, such as 17@230",
        };
        let (inode, commit) = text.split_once('@').ok_or_else(invalid)?;
        Ok(Revision {
            inode: inode.parse().map_err(|_| invalid())?,
            commit: commit.parse().map_err(|_| invalid())?,
        })
    }
}

/// Identifies a blob on storage nodes.
///
/// The random part is unguessable, so an attacker cannot store chunks for a future blob. It also
/// keeps two blobs apart if an old copy of the metadata reuses a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobId {
    /// The number of the blob in the metadata.
    pub number: BlobNumber,
    /// A random number chosen by the metadata leader.
    pub random: u64,
}

/// Identifies a chunk by its blob, and its position. Displayed as `blob:index`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    derive_more::Display,
)]
#[display("{}:{}", self.blob.number, self.index)]
pub struct ChunkId {
    /// The blob that the chunk is a part of.
    pub blob: BlobId,
    /// The position of the chunk in the blob, from zero.
    pub index: ChunkIndex,
}

/// The role of a node or client, as stated in its certificate.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    IntoStaticStr,
    Display,
    VariantArray,
)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// A metadata node: a member of the Raft cluster that stores the names and the chunk locations
    /// of files.
    Metadata,
    /// A storage node, which stores chunks.
    Storage,
    /// A client, which reads and writes files.
    Client,
    /// A client that can also change the cluster: its settings and its nodes.
    Admin,
    /// An S3 gateway. It has no rights of its own: each of its requests names the access key of a
    /// user.
    Gateway,
    /// A machine with nodes. It can see the state of the cluster, add disks, and retire its own
    /// nodes.
    Host,
    /// The holder of an invitation, or anybody who connects only to renew a certificate.
    Joiner,
}

impl Role {
    /// All roles, in the order of their encoding in messages.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns true for every role except metadata and storage nodes.
    #[must_use]
    pub fn is_client(self) -> bool {
        !matches!(self, Role::Metadata | Role::Storage)
    }

    /// Returns the role as written in certificates and settings, such as `storage`.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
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
        let parse = || {
            let (role, id) = text.split_once('-')?;
            let name = NodeName { role: role.parse().ok()?, id: id.parse().ok()? };

            let is_node = matches!(name.role, Role::Metadata | Role::Storage | Role::Gateway);
            // Refuse `metadata-01` and `metadata-+1`, so that each node has only one name.
            let is_canonical = name.to_string() == text;
            (is_node && name.id.0 > 0 && is_canonical).then_some(name)
        };

        let expected = "a name such as metadata-1 or storage-2";
        parse().ok_or_else(|| InvalidId { kind: "node name", text: text.to_owned(), expected })
    }
}

/// Identifies a group of up to 16 chunks by its blob and its position in the blob.
pub type GroupId = (BlobNumber, GroupIndex);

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
        assert_eq!(
            (name, name.to_string().as_str()),
            (NodeName::storage(NodeId(12)), "storage-12")
        );
        for text in [
            "",
            "storage",
            "storage-",
            "storage-0",
            "storage-01",
            "storage-+1",
            "client-1",
            "../metadata-1",
        ] {
            assert!(text.parse::<NodeName>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_chunk_knows_its_group_and_its_slot() {
        // A group has 16 chunks, and 35 = 2 * 16 + 3.
        let index = ChunkIndex(35);
        assert_eq!((index.group(), index.slot()), (GroupIndex(2), 3));
        assert_eq!(GroupIndex(2).chunk(3), index);

        let blob = BlobId { number: BlobNumber(7), random: 1 };
        assert_eq!(ChunkId { blob, index }.to_string(), "7:35");
    }
}
