//! A made-up cluster of any size.
//!
//! Files are numbered from zero, and each has one small chunk. A file's name, content and replicas
//! follow from its number, so a storage node can list and read its chunks without storing them.
//! [`SyntheticCluster::generate`] builds the matching metadata.
//!
//! Files are placed in *rounds* of one file per disk. In each round, every disk gets the same
//! number of replicas, and shares them with other disks than in the last round.

mod state;
mod store;

pub use state::SyntheticState;
pub use store::SyntheticStore;

use dfs_core::placement::location::Location;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, NodeId, StoreId};
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

/// The size of each file in bytes. Its replica takes one page of a disk.
pub const FILE_BYTES: u32 = 2048;
/// The number of entries in a full directory.
pub const DIRECTORY_ENTRIES: u64 = 1000;
/// The directory with the first million files. A made-up mirror copies it.
pub const MIRRORED_DIRECTORY: &str = "d000";
/// The user who generates the metadata and runs a made-up mirror. A target requires the prefix.
pub const USER: &str = "mirror-bench";
/// The number of replicas of each chunk, if there are enough hosts.
const REPLICATION: usize = 3;
/// Contents repeat after this many files, so that each checksum is computed only once.
const DISTINCT_CONTENTS: u64 = 1024;

/// The size of a made-up cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyntheticCluster {
    /// The number of files.
    pub files: u64,
    /// The number of hosts, at least one.
    pub hosts: u64,
    /// The number of storage nodes on each host, at least one.
    pub disks_per_host: u64,
}

impl SyntheticCluster {
    /// Returns the number of storage nodes.
    #[must_use]
    pub fn disks(self) -> u64 {
        self.hosts * self.disks_per_host
    }

    /// Returns the number of replicas of each chunk.
    #[must_use]
    pub fn replication(self) -> u8 {
        self.hosts.min(REPLICATION as u64) as u8
    }

    /// Returns all storage nodes.
    pub fn nodes(self) -> impl Iterator<Item = NodeId> {
        (1..=self.disks()).map(NodeId)
    }

    /// Returns the number of a storage node's host, from 1.
    #[must_use]
    pub fn host(self, node: NodeId) -> u64 {
        (node.0 - 1) % self.hosts + 1
    }

    /// Returns a storage node's location. The hosts are `h1`, `h2` and so on.
    #[must_use]
    pub fn location(self, node: NodeId) -> Location {
        Location { host: format!("h{}", self.host(node)), ..Location::default() }
    }

    /// Returns the id of a storage node's data directory.
    #[must_use]
    pub fn store(self, node: NodeId) -> StoreId {
        StoreId(scramble(node.0).into())
    }

    /// Returns the storage nodes with a replica of a file. They are on different hosts.
    pub fn holders(self, file: u64) -> impl Iterator<Item = NodeId> {
        let offsets = self.offsets(file / self.disks());
        offsets.map(move |offset| NodeId((file + offset) % self.disks() + 1))
    }

    /// Returns the number of replicas on a storage node.
    #[must_use]
    pub fn replica_count(self, node: NodeId) -> u64 {
        let replication = u64::from(self.replication());
        let in_full_rounds = self.files / self.disks() * replication;

        let last_round = in_full_rounds..in_full_rounds + replication;
        let in_last_round = last_round.filter(|index| self.file_on(node, *index) < self.files);
        in_full_rounds + in_last_round.count() as u64
    }

    /// Returns the file of a node's replica number `index`. Files ascend with the index.
    #[must_use]
    pub fn file_on(self, node: NodeId, index: u64) -> u64 {
        let disks = self.disks();
        let replication = u64::from(self.replication());
        let round = index / replication;

        let mut files = [u64::MAX; REPLICATION];
        for (file, offset) in files.iter_mut().zip(self.offsets(round)) {
            *file = round * disks + (node.0 - 1 + disks - offset) % disks;
        }
        files.sort_unstable();
        files[(index % replication) as usize]
    }

    /// Returns the files with a replica on `node` in ascending order, from `first_file` on.
    pub fn files_on(self, node: NodeId, first_file: u64) -> impl Iterator<Item = u64> {
        let first_index = first_file / self.disks() * u64::from(self.replication());
        (first_index..self.replica_count(node))
            .map(move |index| self.file_on(node, index))
            .filter(move |file| *file >= first_file)
    }

    /// Returns how many disks each replica is from a file's position in the round.
    ///
    /// The offsets differ modulo the number of hosts.
    fn offsets(self, round: u64) -> impl Iterator<Item = u64> {
        let random = scramble(round);
        let second_host = 1 + random % self.hosts.saturating_sub(2).max(1);
        let later_hosts = self.hosts.saturating_sub(second_host + 1).max(1);
        let third_host = second_host + 1 + (random >> 32) % later_hosts;

        let hosts = [0, second_host, third_host].into_iter().take(self.replication().into());
        hosts.map(move |host| host + scramble(random ^ host) % self.disks_per_host * self.hosts)
    }
}

/// Returns the path of a file's directory, such as `d012/d345`.
#[must_use]
pub fn directory_name(file: u64) -> String {
    let directory = file / DIRECTORY_ENTRIES;
    format!("d{:03}/d{:03}", directory / DIRECTORY_ENTRIES, directory % DIRECTORY_ENTRIES)
}

/// Returns a file's name within its directory.
#[must_use]
pub fn base_name(file: u64) -> String {
    format!("file-{file:010}")
}

/// Returns a file's whole path.
#[must_use]
pub fn file_name(file: u64) -> String {
    format!("{}/{}", directory_name(file), base_name(file))
}

/// Returns the id of a file's only chunk.
#[must_use]
pub fn chunk_id(file: u64) -> ChunkId {
    let blob = BlobId { number: BlobNumber(file + 1), random: scramble(file) };
    ChunkId { blob, index: ChunkIndex(0) }
}

/// Returns a file's [`FILE_BYTES`] bytes.
#[must_use]
pub fn content(file: u64) -> Vec<u8> {
    let pattern = scramble(file % DISTINCT_CONTENTS).to_le_bytes();
    pattern.repeat(FILE_BYTES as usize / pattern.len())
}

/// Returns the checksum of a file's chunk.
#[must_use]
pub fn checksum(file: u64) -> Digest {
    static CHECKSUMS: LazyLock<Vec<Digest>> = LazyLock::new(|| {
        (0..DISTINCT_CONTENTS).map(|file| ChunkSums::of(&content(file)).checksum()).collect()
    });
    CHECKSUMS[(file % DISTINCT_CONTENTS) as usize]
}

/// Maps a number to one that looks random: SplitMix64 (Steele et al., OOPSLA 2014).
fn scramble(number: u64) -> u64 {
    let mut bits = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
