//! The state machine on a map in memory, and requests for it.

mod budget;
mod copies;
mod cost;
mod decoding;
mod directory;
mod domains;
mod edit;
mod extent;
mod group_facts;
mod group_index;
mod history;
mod inventory;
mod level;
mod listing;
mod membership;
mod model;
mod oracle;
mod overlay;
mod proof;
mod receipts;
mod reclaim;
mod recovery;
mod removal;
mod rename;
mod reports;
mod resume;
mod small_file;
mod surplus;
mod upload;
mod version;

use super::table::Record;
use super::tables::*;
use super::*;
use crate::checksum::Digest;
use crate::id::{
    BlobId, BootId, ChunkId, ChunkIndex, ClusterId, Epoch, FileId, GroupIndex, Incarnation, NodeId, RequestId, StoreId,
    UploadNonce,
};
use crate::name::FileName;
use crate::position::LeadershipId;
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::time::{ClusterTime, WallTime};
use crate::token::TokenSecret;
use crate::unit::ChunkSize;
use crate::wire;
use crate::wire::metadata::*;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Bound;

/// The chunk size of most tests.
pub const CHUNK: u32 = 65_536;
/// The random part of all blob ids.
pub const RANDOM: u64 = u64::MAX - 77;

/// A state in memory that counts reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    pub pairs: BTreeMap<Vec<u8>, Vec<u8>>,
    pub gets: Cell<usize>,
    pub scan_limit_max: Cell<usize>,
    /// The keys that were deleted. A scan of an LSM tree passes over them.
    pub deleted: BTreeSet<Vec<u8>>,
    /// Number of keys that were looked up or passed by scans, with those that were deleted.
    pub touched: Cell<usize>,
}

impl StateReader for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.gets.set(self.gets.get() + 1);
        self.touched.set(self.touched.get() + 1);
        Ok(self.pairs.get(key).cloned())
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, limit: usize) -> Result<Pairs, StateError> {
        self.scan_limit_max.set(self.scan_limit_max.get().max(limit));
        if view::is_empty(start, end) {
            return Ok(Pairs::new());
        }
        let range = self.pairs.range::<[u8], _>((start, end)).take(limit);
        let found: Pairs = range.map(|(key, value)| (key.clone(), value.clone())).collect();
        let last = found.last().filter(|_| found.len() == limit);
        let passed = self.deleted.range::<[u8], _>((start, last.map_or(end, |(last, _)| Bound::Included(last))));
        self.touched.set(self.touched.get() + found.len() + passed.count());
        Ok(found)
    }
}

impl Memory {
    pub fn write(&mut self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        for (key, value) in changes {
            match value {
                Some(value) => {
                    self.deleted.remove(&key);
                    self.pairs.insert(key, value);
                }
                None => {
                    self.pairs.remove(&key);
                    self.deleted.insert(key);
                }
            }
        }
    }
}

const SECRET: TokenSecret = TokenSecret([1; 32]);

/// A state machine and its log.
#[derive(Clone, Debug, Default)]
pub struct Machine {
    pub state: Memory,
    pub log: Vec<Entry>,
    pub now: u64,
    pub leadership: LeadershipId,
}

/// Returns the time for which deleted and replaced files can be restored, in milliseconds.
fn delete_grace_ms() -> u64 {
    ClusterSettings::default().delete_grace_ms
}

impl Machine {
    /// Creates a cluster with storage nodes 1 to `nodes`.
    pub fn with_nodes(nodes: u64) -> Machine {
        let mut machine = Machine::default();
        let settings = ClusterSettings::default();
        machine.apply(Initialise { cluster: ClusterId(1), settings, secret: SECRET }).unwrap();
        for node in 1..=nodes {
            machine.register(node, u128::from(node), u128::from(node)).unwrap();
        }
        machine
    }

    /// Changes the state without a log entry.
    pub fn tamper(&mut self, change: impl FnOnce(&mut StateOverlay<'_>)) {
        let mut state = StateOverlay::new(&self.state);
        change(&mut state);
        self.state.write(state.into_changes());
    }

    /// Applies the next entry. A refused entry must change only what a tick changes.
    pub fn execute(&mut self, command: Proposal) -> Result<Outcome, Refusal> {
        let entry = Entry::new(ClusterTime(self.now), self.leadership, Caller::Cluster, command);
        entry.check_size().unwrap();
        let change = apply(&self.state, &entry).unwrap();
        if change.outcome.is_err() {
            let tick = Entry::new(entry.time, self.leadership, Caller::Cluster, Tick);
            assert_eq!(change.changes, apply(&self.state, &tick).unwrap().changes, "{entry} was refused");
        }
        self.log.push(entry);
        self.state.write(change.changes);
        change.outcome
    }

    pub fn apply<C: LogCommand>(&mut self, command: C) -> Result<C::Outcome, Refusal> {
        self.execute(command.into()).map(|outcome| C::outcome(outcome).expect("the outcome of this command"))
    }

    pub fn register(&mut self, node: u64, boot: u128, store: u128) -> Result<Incarnation, Refusal> {
        let address = SocketAddr::from(([10, 0, 0, 1], 7000));
        self.apply(RegisterNode {
            location: Default::default(),
            node: NodeId(node),
            boot: BootId(boot),
            store: StoreId(store),
            address,
        })
    }

    pub fn create(&mut self, request: CreateFile, nodes: &[u64]) -> Result<CreatedUpload, Refusal> {
        self.apply(CreateUpload { request, nodes: ids(nodes), random: RANDOM })
    }

    pub fn allocate(&mut self, request: AllocateGroup, nodes: &[u64]) -> Result<Allocation, Refusal> {
        self.apply(PlaceGroup { request, nodes: ids(nodes) })
    }

    pub fn delete(&mut self, request: u128, target: FileTarget) -> Result<FileInfo, Refusal> {
        self.delete_tried_at(request, target, self.now)
    }

    pub fn delete_tried_at(&mut self, request: u128, target: FileTarget, tried: u64) -> Result<FileInfo, Refusal> {
        let (request, first_tried) = (RequestId(request), ClusterTime(tried));
        self.apply(RequestKey { id: request, first_tried }.of(DeleteFile { target }))
    }

    pub fn rename(&mut self, request: u128, from: &str, to: &str) -> Result<MovedName, Refusal> {
        let (request, first_tried) = (RequestId(request), ClusterTime(self.now));
        self.apply(RequestKey { id: request, first_tried }.of(MoveName {
            replaces: false,
            from: name(from),
            to: name(to),
        }))
    }

    /// Uploads `chunks` full chunks in one group with copies on nodes 1 and 2.
    pub fn upload(&mut self, text: &str, chunks: u32) -> FileInfo {
        let nonce = 1000 + self.log.len() as u128;
        let hint = if chunks == 0 { Some(0) } else { None };
        let request = CreateFile { size_hint: hint, ..create_request(nonce, text) };
        let created = self.create(request, if chunks == 0 { &[] } else { &[1, 2, 3] }).unwrap();
        let reports = vec![report(0, 1, (0..chunks).map(|index| chunk(index, CHUNK, 0, &[1, 2])).collect())];
        let reports = if chunks == 0 { vec![] } else { reports };
        self.apply(commit_request(created.file, nonce, u64::from(chunks * CHUNK), reports)).unwrap()
    }

    /// Opens an upload of an empty file that may replace the current version.
    pub fn open_over(&mut self, nonce: u128, text: &str) -> FileId {
        let request = CreateFile { size_hint: Some(0), replace: Replace::Seen, ..create_request(nonce, text) };
        self.create(request, &[]).unwrap().file
    }

    /// Opens an upload with its first group on nodes 1, 2 and 3.
    pub fn open(&mut self, nonce: u128, text: &str) -> FileId {
        self.create(create_request(nonce, text), &[1, 2, 3]).unwrap().file
    }

    pub fn stat(&self, text: &str) -> Result<FileInfo, Refusal> {
        query(stat(&self.state, &by_name(text)))
    }

    pub fn locate(&self, file: FileId) -> Vec<GroupLocations> {
        locate(&self.state, &LocateGroups { file, content: file, first: GroupIndex(0), limit: 64 }).unwrap()
    }

    pub fn list(&self, prefix: &str, after: Option<&str>, limit: u32) -> EntryPage {
        let request = ListFiles { prefix: prefix.to_owned(), after: after.map(str::to_owned), limit };
        list(&self.state, &request).unwrap()
    }

    pub fn make_directory(&mut self, request: u128, text: &str) -> Result<(), Refusal> {
        let (request, first_tried) = (RequestId(request), ClusterTime(self.now));
        self.apply(RequestKey { id: request, first_tried }.of(MakeDirectory {
            is_exclusive: false,
            name: name(text),
            attributes: WallTime(7).into(),
        }))
    }

    pub fn remove_directory(&mut self, request: u128, text: &str, when_empty: bool) -> Result<(), Refusal> {
        let (request, first_tried) = (RequestId(request), ClusterTime(self.now));
        self.apply(RequestKey { id: request, first_tried }.of(RemoveDirectory { name: name(text), when_empty }))
    }

    /// Committed files, their bytes, open uploads and storage nodes.
    pub fn totals(&self) -> [u64; 4] {
        let counters = counters(&self.state).unwrap();
        [counters.files, counters.file_bytes, counters.open_uploads, counters.storage_nodes]
    }

    pub fn names(&self) -> Vec<String> {
        self.list("", None, 1000).entries.iter().map(ListEntry::text).collect()
    }

    /// Returns the bytes of all keys and values in these tables.
    pub fn bytes_of(&self, tables: &[u8]) -> usize {
        let pairs = self.state.pairs.iter().filter(|(key, _)| tables.contains(&key[0]));
        pairs.map(|(key, value)| key.len() + value.len()).sum()
    }
}

/// Returns the result of a query on a state that can be read.
pub fn query<T>(result: Result<T, MetadataError>) -> Result<T, Refusal> {
    result.map_err(|error| match error {
        MetadataError::Refused(refusal) => refusal,
        MetadataError::State(error) => panic!("{error}"),
    })
}

/// Returns the id of a chunk that [`Machine::create`] has opened an upload for.
pub fn chunk_id(file: FileId, index: ChunkIndex) -> ChunkId {
    ChunkId { blob: BlobId { file, random: RANDOM }, index }
}

pub fn ids(nodes: &[u64]) -> Vec<NodeId> {
    nodes.iter().map(|node| NodeId(*node)).collect()
}

pub fn name(text: &str) -> FileName {
    FileName::new(text).unwrap()
}

pub fn by_name(text: &str) -> FileTarget {
    FileTarget::Name(name(text))
}

pub fn create_request(nonce: u128, text: &str) -> CreateFile {
    CreateFile {
        nonce: UploadNonce(nonce),
        name: name(text),
        chunk_size: ChunkSize::try_from(CHUNK).unwrap(),
        replication: None,
        size_hint: None,
        attributes: WallTime(1_700_000_000_000).into(),
        replace: Replace::Never,
    }
}

/// A request to resume the upload of [`create_request`], from a source of `size` bytes.
pub fn resume_request(nonce: u128, text: &str, size: u64) -> ResumeUpload {
    let CreateFile { nonce, name, chunk_size, replication, attributes, .. } = create_request(nonce, text);
    ResumeUpload { nonce, name, size, attributes, compared: false, chunk_size, replication, replace: Replace::Never }
}

pub fn allocate_request(file: FileId, nonce: u128, group: u32, epoch: u32) -> AllocateGroup {
    let (nonce, group, epoch) = (UploadNonce(nonce), GroupIndex(group), Epoch(epoch));
    AllocateGroup { file, nonce, group, epoch, excluded: vec![], reports: vec![] }
}

pub fn commit_request(file: FileId, nonce: u128, size: u64, reports: Vec<GroupReport>) -> CommitFile {
    CommitFile { edit: None, file, nonce: UploadNonce(nonce), size, reports }
}

pub fn report(group: u32, epoch: u32, chunks: Vec<ChunkReport>) -> GroupReport {
    GroupReport { group: GroupIndex(group), epoch: Epoch(epoch), chunks }
}

/// A report of a chunk. `content` determines its checksum.
pub fn chunk(index: u32, length: u32, content: u8, holders: &[u64]) -> ChunkReport {
    ChunkReport {
        index: ChunkIndex(index),
        length,
        checksum: checksum(index, content),
        holders: ids(holders),
        proofs: vec![],
    }
}

pub fn checksum(index: u32, content: u8) -> Digest {
    Digest::of(&[&index.to_be_bytes()[..], &[content]].concat())
}
