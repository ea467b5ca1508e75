//! Reads the data of all nodes directly from the simulated disks and key-value stores.
//!
//! The simulator does not ask the nodes, so it need not trust them and can also read the data of stopped nodes. An
//! [`Inspector`] remembers what it has read, and reads only changes the next time. The result is a [`ClusterView`],
//! which the invariants check.
//!
//! For chunks, only synced data is read, without injected bit flips, because an acknowledgement guarantees durable
//! copies. For metadata, unsynced data is read too: an applied log entry is committed, even if this node has not synced
//! its copy yet.

mod metadata_node;
mod object_tables;
mod state_tables;
mod store_reader;

pub use state_tables::{StateTables, StoredVersion};

use crate::check::verdict::Failure;
use crate::cluster::Member;
use crate::world::disk::SimDisk;
use crate::world::key_value::ModelStores;
use dfs_core::checksum::Digest;
use dfs_core::erasure::CodingStage;
use dfs_core::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, NodeId, NodeName, Role, StoreId};
use dfs_core::meta::KnownChunk;
use dfs_engine::chunk_store::inspect::{self, RecordKey, StoredRecord, VerifiedSums, indexed, segment_path};
use dfs_engine::chunk_store::record::Layout;
use dfs_engine::disk::Disk;
use dfs_engine::raft::inspect::{LogPlace, StoredEntry, StoredVote};
use state_tables::TableReader;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use store_reader::StoreReader;

/// Name of the key-value store that contains the chunk index of a storage node.
const INDEX_STORE: &str = "chunks";

/// Name of the check that every disk and store can be read.
const READABLE: &str = "data-is-readable";

thread_local! {
    /// The chunks of this run that were hashed. Hashing every replica at every inspection took a quarter of the time.
    static VERIFIED: RefCell<VerifiedSums> = RefCell::default();
}

/// A node and the data of its machine.
#[derive(Clone, Debug)]
pub struct InspectedNode {
    pub name: NodeName,
    pub disk: SimDisk,
    pub stores: ModelStores,
    pub runs: bool,
}

impl InspectedNode {
    pub fn of(member: &Member) -> InspectedNode {
        let machine = member.machine();
        InspectedNode {
            name: member.name(),
            disk: machine.disk().clone(),
            stores: machine.stores().clone(),
            runs: member.runs(),
        }
    }

    /// Creates the failure for a node whose data cannot be read.
    fn unreadable(&self, error: impl Display) -> Failure {
        unreadable(&self.name.to_string(), error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InspectionDepth {
    /// Read only what has changed since the last inspection.
    Changes,
    /// Read all data again.
    Everything,
}

/// The data of all nodes at one moment.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    pub metadata: BTreeMap<NodeId, MetadataNodeView>,
    pub storage: BTreeMap<NodeId, StorageNodeView>,
    /// The metadata state that has applied the most log entries.
    ///
    /// `None` if an earlier inspection found a state that was newer than all present ones, as can happen after a power
    /// cut.
    pub newest_state: Option<NewestState>,
}

#[derive(Clone, Debug, Default)]
pub struct MetadataNodeView {
    pub name: String,
    pub runs: bool,
    /// The random number that identifies the Raft log. It changes when the node loses its log.
    pub log: u64,
    pub vote: Option<StoredVote>,
    /// The last entry that was removed from the start of the Raft log.
    pub purged: Option<LogPlace>,
    /// The entries of the Raft log, the oldest first.
    pub entries: Vec<StoredEntry>,
    /// Position in `entries` of the first entry that earlier inspections have not read.
    pub first_new: usize,
    /// The last log entry that this node has applied to its metadata state.
    pub applied: Option<LogPlace>,
    pub state_hash: Option<Digest>,
    /// Name of the key-value store that contains the metadata state.
    pub state_store: String,
}

#[derive(Clone, Debug, Default)]
pub struct StorageNodeView {
    pub name: String,
    pub store: Option<StoreId>,
    /// The latest durable record (a stored copy with its header) of each chunk and epoch. Undamaged records take
    /// precedence over damaged ones.
    pub records: BTreeMap<RecordKey, StoredRecord>,
    /// Durable chunk records that earlier inspections have not read.
    pub new_records: Vec<StoredRecord>,
    /// The keys in the node's chunk index. Only read from running nodes, and with [`InspectionDepth::Everything`].
    pub indexed: Option<BTreeSet<RecordKey>>,
}

#[derive(Clone, Debug)]
pub struct NewestState {
    /// The last log entry that this metadata state has applied.
    pub applied: LogPlace,
    /// All chunks, as the metadata service reports them.
    pub chunks: BTreeMap<ChunkId, KnownChunk>,
    pub tables: Arc<StateTables>,
    /// True if this state contains every acknowledged change. That is certain for the running leader of the highest
    /// term once it has applied its whole log.
    pub is_complete: bool,
}

impl NewestState {
    /// Returns the coding stage of a chunk's group, if the group has parity or consists of parity.
    pub fn stage(&self, chunk: ChunkId) -> Option<CodingStage> {
        Some(self.tables.groups.get(&(chunk.blob.number, chunk.index.group()))?.coding.0?.stage)
    }

    /// Returns the number of copies that a chunk should have, if its blob exists.
    pub fn copies_wanted(&self, chunk: ChunkId) -> Option<usize> {
        let copies = self.tables.blobs.get(&chunk.blob.number)?.copies().into();
        Some(match (self.stage(chunk), chunk.index.0 >= 1 << 31) {
            (Some(CodingStage::Leaving), true) => 0,
            (Some(CodingStage::Coded), _) | (_, true) => 1,
            (_, false) => copies,
        })
    }

    /// Returns true if a chunk relies on its stripe, and may have a single copy.
    pub fn is_coded(&self, chunk: ChunkId) -> bool {
        matches!(self.stage(chunk), Some(CodingStage::Coded | CodingStage::Leaving))
    }

    /// Returns the chunk `index` of a blob, as the metadata service reports it.
    pub fn chunk(&self, blob: BlobNumber, index: ChunkIndex) -> Option<&KnownChunk> {
        let first = ChunkId { blob: BlobId { number: blob, random: 0 }, index: ChunkIndex(0) };
        let (known, _) = self.chunks.range(first..).next().filter(|(known, _)| known.blob.number == blob)?;
        self.chunks.get(&ChunkId { index, ..*known })
    }
}

impl MetadataNodeView {
    /// Returns the entry with this index from the Raft log.
    pub fn entry(&self, index: u64) -> Option<&StoredEntry> {
        let first = self.entries.first()?.place.index;
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?).filter(|entry| entry.place.index == index)
    }

    /// Returns the position of the last log entry, even if that entry was already removed from the log.
    pub fn last(&self) -> Option<LogPlace> {
        self.entries.last().map(|entry| entry.place).or(self.purged)
    }

    /// True if the stored vote (a term, its candidate, and whether the candidate won) says that `node` was elected
    /// leader.
    pub fn was_elected(&self, node: NodeId) -> bool {
        self.vote.is_some_and(|vote| vote.won && vote.node == node)
    }
}

/// The undamaged chunk records on the disk of a storage node, each with the checksum of its chunk.
pub type WholeRecords = BTreeMap<RecordKey, Digest>;

/// Reads the undamaged chunk records on the disk of a storage node. Returns an empty map if the file `STORE`, which
/// identifies the chunk store, is damaged.
pub fn whole_records(disk: &dyn Disk) -> Result<WholeRecords, Failure> {
    let found = match records(disk) {
        Err(error) if error.kind() == ErrorKind::InvalidData => Vec::new(),
        found => found.map_err(|error| unreadable("a disk", error))?,
    };
    Ok(found.iter().filter_map(|record| Some((record.key, record.whole()?))).collect())
}

/// Finds an undamaged copy of the chunk `index` of a blob on a disk, so that a fault can damage it. Returns the path of
/// the file that contains the copy, and the offset in that file of a byte in the middle of the chunk. `None` if there
/// is no copy.
pub fn payload_place(disk: &SimDisk, blob: BlobNumber, index: ChunkIndex) -> Result<Option<(String, u64)>, Failure> {
    let found = records(&*disk.durable_copy().mount()).map_err(|error| unreadable("a disk", error))?;
    let is_wanted = |chunk: ChunkId| (chunk.blob.number, chunk.index) == (blob, index);
    let whole = found.iter().filter(|record| is_wanted(record.key.chunk) && record.whole().is_some());
    Ok(whole.max_by_key(|record| record.key.epoch).map(|record| {
        let payload = record.position.offset + u64::from(Layout::of(record.length).payload_offset);
        (segment_path(record.position.segment), payload + u64::from(record.length / 2))
    }))
}

/// Reads the data of all nodes repeatedly during a run.
#[derive(Default)]
pub struct Inspector {
    view: ClusterView,
    stores: BTreeMap<NodeId, StoreReader>,
    tables: TableReader,
    /// The newest log entry that any inspected metadata state had applied.
    newest_applied: Option<LogPlace>,
}

impl Inspector {
    /// Returns the result of the last inspection.
    pub fn view(&self) -> &ClusterView {
        &self.view
    }

    /// Reads the data of all nodes of a cluster.
    pub fn inspect(&mut self, nodes: &[InspectedNode], depth: InspectionDepth) -> Result<&ClusterView, Failure> {
        if depth == InspectionDepth::Everything {
            *self = Inspector { newest_applied: self.newest_applied, ..Inspector::default() };
        }
        for node in nodes {
            match node.name.role {
                Role::Metadata => metadata_node::read(node, self.view.metadata.entry(node.name.id).or_default())?,
                _ => {
                    let view = self.view.storage.entry(node.name.id).or_default();
                    self.stores.entry(node.name.id).or_default().read(node, view)?;
                    let reads_index = node.runs && depth == InspectionDepth::Everything;
                    let index = node.stores.peek(INDEX_STORE).filter(|_| reads_index);
                    let keys = index.map(|index| indexed(&*index)).transpose();
                    view.indexed = keys.map_err(|error| node.unreadable(error))?;
                }
            }
        }
        self.read_newest_state(nodes)?;
        Ok(&self.view)
    }

    /// Reads only the newest metadata state. The invariant `state-agreement` checks that the others are equal.
    fn read_newest_state(&mut self, nodes: &[InspectedNode]) -> Result<(), Failure> {
        let metadata = &self.view.metadata;
        let newest = metadata.iter().filter_map(|(node, view)| Some((view.applied?, *node))).max();
        let Some((applied, node)) = newest.filter(|(applied, _)| Some(*applied) >= self.newest_applied) else {
            self.view.newest_state = None;
            return Ok(());
        };
        self.newest_applied = Some(applied);
        let term = metadata.values().filter_map(|view| Some(view.vote?.term)).max();
        let is_complete = metadata.iter().any(|(node, view)| {
            let leads = view.runs && view.was_elected(*node) && view.vote.map(|vote| vote.term) == term;
            // The first entry of a new leader has the leader's own term. Once that entry is applied, so is everything
            // before it.
            let applied_all = view.applied == view.last() && view.applied.map(|applied| applied.term) == term;
            leads && applied_all && view.applied == Some(applied)
        });
        if let Some(state) = self.view.newest_state.as_mut().filter(|state| state.applied == applied) {
            state.is_complete = is_complete;
            return Ok(());
        }
        // Dropping the old state first lets the reader change its tables in place.
        self.view.newest_state = None;
        if let Some(node) = nodes.iter().find(|inspected| inspected.name == NodeName::metadata(node)) {
            let (chunks, tables) = metadata_node::read_state(node, &mut self.tables)?;
            self.view.newest_state = Some(NewestState { applied, chunks, tables, is_complete });
        }
        Ok(())
    }
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspector").field("view", &self.view).finish_non_exhaustive()
    }
}

fn records(disk: &dyn Disk) -> io::Result<Vec<StoredRecord>> {
    VERIFIED.with_borrow_mut(|verified| inspect::records(disk, verified))
}

fn unreadable(what: &str, error: impl Display) -> Failure {
    Failure::correctness(READABLE, format_args!("{what}: {error}"))
}

#[cfg(test)]
mod tests;
