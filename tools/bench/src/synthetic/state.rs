//! Builds the metadata of a [`SyntheticCluster`] in memory, with one log entry for each file.
//!
//! The entries have no request keys, so the state is that of a cluster whose stored results have
//! all expired.

mod mirror;

use crate::synthetic::{self, DIRECTORY_ENTRIES, FILE_BYTES, SyntheticCluster};
use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::format::encoding::encode;
use dfs_core::limit::RESERVED_IDS;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{
    ChunkReport, CommitTarget, Expect, FileAttributes, FilePath, MakeDirectory, RequestKey,
};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{
    BootId, ClusterId, Incarnation, InodeId, NodeId, OperationId, RequestId,
};
use dfs_core::types::name::FileName;
use dfs_core::types::position::LeadershipId;
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::types::unit::ChunkSize;
use dfs_metadata::inspect::PlacedNode;
use dfs_metadata::{
    self as meta, Caller, Changes, CheckedCommit, CheckedUpload, Entry, Initialise, LogCommand,
    MetadataError, NodeRecord, Pairs, RegisterNode, ReserveIds, SmallBlob, StateError, StateReader,
    apply,
};
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Bound, RangeBounds};

/// The cluster time of all entries.
const NOW: ClusterTime = ClusterTime(0);
/// The modification time of all files.
const MODIFIED: WallTime = WallTime(1_700_000_000_000);
/// The size of the prefix that holds the length of a row's key.
const PREFIX_BYTES: usize = size_of::<u16>();

/// A metadata state in memory. It takes about 600 bytes for each file.
pub struct SyntheticState {
    /// The rows, by the first two bytes of their keys. Each storage node then has its own sets.
    ///
    /// The sets descend, because a B-tree searches its nodes from the front, and nearly all
    /// searches are for the highest keys.
    partitions: Vec<BTreeSet<Reverse<PackedRow>>>,
}

impl SyntheticCluster {
    /// Builds the cluster's metadata at the newest format level.
    ///
    /// # Errors
    /// The settings are not valid.
    pub fn generate(
        self,
        cluster: ClusterId,
        secret: TokenSecret,
        settings: ClusterSettings,
    ) -> Result<SyntheticState, MetadataError> {
        let partitions = (0..=u16::MAX).map(|_| BTreeSet::new()).collect();
        let mut state = SyntheticState { partitions };
        let settings = ClusterSettings { replication: self.replication(), ..settings };
        state.apply(Initialise {
            cluster,
            settings,
            secret,
            level: FormatLevel::NEWEST,
            wrapping_key: None,
        })?;
        for node in self.nodes() {
            self.register(&mut state, node)?;
        }

        let key = request_key();
        let mut directory = InodeId::ROOT;
        for file in 0..self.files {
            if file.is_multiple_of(RESERVED_IDS) {
                state.apply(ReserveIds { random: file })?;
            }
            if file.is_multiple_of(DIRECTORY_ENTRIES) {
                let path = valid_name(synthetic::directory_name(file)).into();
                let request =
                    MakeDirectory { path, attributes: MODIFIED.into(), is_exclusive: true };
                directory = state.apply(key.of(request))?.inode;
            }
            state.apply(key.of(self.commit(file, directory)))?;
        }
        Ok(state)
    }

    /// Adds a storage node whose first process has yet to start.
    fn register(self, state: &mut SyntheticState, node: NodeId) -> Result<(), MetadataError> {
        state.apply(RegisterNode {
            class: Default::default(),
            node,
            boot: BootId(0),
            store: self.store(node),
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
            location: self.location(node),
            build: Build::default(),
        })?;

        // Leave the first incarnation to that process, which can then skip its disk check.
        let record = meta::node(&*state, node)?.ok_or(Refusal::UnknownNode)?;
        let old_bytes = encode(&record);
        let new_bytes = encode(&NodeRecord { incarnation: Incarnation(0), ..record });

        // No command does that, so replace the record in its row.
        let rows = state.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX)?;
        let change = rows.into_iter().find_map(|(key, value)| {
            let prefix = value.strip_suffix(&old_bytes[..])?;
            Some((key, Some([prefix, &new_bytes].concat())))
        });
        state.write(Changes::from_iter([change.expect("a registered node has a row")]));
        Ok(())
    }

    /// Returns the command that stores a file with all its replicas.
    fn commit(self, file: u64, directory: InodeId) -> CheckedCommit {
        let chunk = synthetic::chunk_id(file);
        let holders: Vec<NodeId> = self.holders(file).collect();
        let blob = SmallBlob {
            blob: chunk.blob,
            until: NOW,
            chunk_size: ChunkSize::default(),
            replication: self.replication(),
            nodes: holders.iter().map(|&node| PlacedNode { node, generation: 0 }).collect(),
            chunk: ChunkReport {
                index: chunk.index,
                length: FILE_BYTES,
                checksum: synthetic::checksum(file),
                holders,
                proofs: Vec::new(),
            },
        };

        let path = FilePath::in_directory(directory, valid_name(synthetic::base_name(file)));
        let target = CommitTarget::Path(path, FileAttributes::from(MODIFIED).into());
        CheckedCommit::whole(target, Expect::Absent, FILE_BYTES.into())
            .with_upload(Some(CheckedUpload::Small(Box::new(blob))))
    }
}

/// Returns a key for the commands whose types need one.
fn request_key() -> RequestKey {
    RequestKey {
        id: RequestId(0),
        first_tried: NOW,
        time: MODIFIED.into(),
        operation: OperationId::default(),
        session: None,
        program: None,
    }
}

fn valid_name(name: String) -> FileName {
    FileName::new(name).expect("generated names are valid")
}

impl SyntheticState {
    /// Applies a command as an administrator. Stores its result only if it runs in a session.
    ///
    /// # Errors
    /// The command was refused.
    pub fn apply<C: LogCommand>(&mut self, command: C) -> Result<C::Outcome, MetadataError> {
        let mut entry =
            Entry::new(NOW, LeadershipId(1), Caller::Admin(synthetic::USER.into()), command);
        entry.request = entry.request.filter(|key| key.session.is_some());

        let result = apply(&*self, &entry)?;
        self.write(result.changes);
        Ok(C::outcome(result.outcome?).expect("a command has its own type of outcome"))
    }

    /// Returns all keys and values in key order, and frees their memory on the way.
    pub fn into_pairs(self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.partitions
            .into_iter()
            .flat_map(|rows| rows.into_iter().rev())
            .map(|row| row.0.to_pair())
    }

    fn write(&mut self, changes: Changes) {
        for (key, value) in changes {
            let rows = &mut self.partitions[partition_of(&key)];
            if let Some(value) = value {
                rows.replace(Reverse(PackedRow::new(&key, &value)));
            } else {
                rows.remove(&search_key(&key));
            }
        }
    }
}

fn partition_of(key: &[u8]) -> usize {
    let byte = |index: usize| key.get(index).copied().unwrap_or(0);
    usize::from(u16::from_be_bytes([byte(0), byte(1)]))
}

fn search_key(key: &[u8]) -> Reverse<PackedRow> {
    Reverse(PackedRow::new(key, &[]))
}

impl StateReader for SyntheticState {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        let rows = &self.partitions[partition_of(key)];
        let Some(highest_row) = rows.first() else { return Ok(None) };

        let row = match key.cmp(highest_row.0.key()) {
            Ordering::Greater => None,
            Ordering::Equal => Some(highest_row),
            Ordering::Less => rows.get(&search_key(key)),
        };
        Ok(row.map(|row| row.0.value().to_vec()))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        let partition_at = |bound: Bound<&[u8]>, unbounded: u16| match bound {
            Bound::Included(key) | Bound::Excluded(key) => partition_of(key),
            Bound::Unbounded => usize::from(unbounded),
        };

        let rows = (partition_at(start, 0)..=partition_at(end, u16::MAX))
            .map(|index| &self.partitions[index])
            .filter(|rows| !rows.is_empty())
            .flat_map(|rows| rows.range((Bound::Unbounded, start.map(search_key))).rev())
            .take_while(|row| RangeBounds::<[u8]>::contains(&(start, end), row.0.key()));
        Ok(rows.take(limit).map(|row| row.0.to_pair()).collect())
    }
}

/// A key's length, the key and its value in one allocation. Rows compare by their keys.
struct PackedRow(Box<[u8]>);

impl PackedRow {
    fn new(key: &[u8], value: &[u8]) -> PackedRow {
        let key_length = u16::try_from(key.len()).expect("keys are shorter than 64 KiB");
        PackedRow([&key_length.to_le_bytes()[..], key, value].concat().into())
    }

    fn key_end(&self) -> usize {
        PREFIX_BYTES + usize::from(u16::from_le_bytes([self.0[0], self.0[1]]))
    }

    fn key(&self) -> &[u8] {
        &self.0[PREFIX_BYTES..self.key_end()]
    }

    fn value(&self) -> &[u8] {
        &self.0[self.key_end()..]
    }

    fn to_pair(&self) -> (Vec<u8>, Vec<u8>) {
        (self.key().to_vec(), self.value().to_vec())
    }
}

impl Ord for PackedRow {
    fn cmp(&self, other: &PackedRow) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for PackedRow {
    fn partial_cmp(&self, other: &PackedRow) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for PackedRow {
    fn eq(&self, other: &PackedRow) -> bool {
        self.key() == other.key()
    }
}

impl Eq for PackedRow {}
