//! Reads the data of all nodes directly from the simulated disks and key-value stores.
//!
//! The simulator does not ask the nodes, so it need not trust them and can also read the data of
//! stopped nodes. An [`Inspector`] remembers what it has read, and reads only changes the next
//! time. The result is a [`ClusterView`], which the invariants check.
//!
//! For chunks, only synced data is read, without injected bit flips, because an acknowledgement
//! guarantees durable replicas. For metadata, unsynced data is read too: an applied log entry is
//! committed, even if this node has not synced it yet.

mod metadata_node;
mod state_tables;
mod store_reader;
mod stored_backup;

pub use crate::check::consistency::tables::{StateTables, StoredVersion};
pub use stored_backup::StoredBackup;

use crate::check::verdict::Failure;
use crate::cluster::{Member, WRAPPING_KEY};
use crate::world::disk::SimDisk;
use crate::world::key_value::ModelStores;
use dfs_core::placement::erasure::CodingStage;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    BlobId, BlobNumber, ChunkId, ChunkIndex, NodeId, NodeName, Role, StoreId,
};
use dfs_engine::chunk_store::inspect::{
    self, RecordKey, StoredRecord, VerifiedSums, indexed, segment_path,
};
use dfs_engine::chunk_store::record::Layout;
use dfs_engine::disk::Disk;
use dfs_engine::raft::inspect::{LogPlace, StoredEntry, StoredVote};
use dfs_metadata::KnownChunk;
use state_tables::TableReader;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use store_reader::StoreReader;

/// The index of a blob's first parity group. All data groups have lower indexes.
pub const FIRST_PARITY_GROUP: u32 = 1 << 27;

/// The index of a blob's first parity chunk. All data chunks have lower indexes.
pub const FIRST_PARITY_CHUNK: u32 = 1 << 31;

/// Name of the key-value store that contains the chunk index of a storage node.
const INDEX_STORE: &str = "chunks";

/// Name of the check that every disk and store can be read.
const READABLE: &str = "data-is-readable";

thread_local! {
    /// Caches the checksums of the chunks that this run has verified.
    ///
    /// Without it, hashing every replica at every inspection takes a quarter of the run time.
    static VERIFIED: RefCell<VerifiedSums> = RefCell::default();
}

/// A node, with handles to its disk and its key-value stores.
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
    /// `None` if every node is behind a state that an earlier inspection saw, which can happen
    /// after a power cut.
    pub newest_state: Option<NewestState>,
}

/// A metadata node's Raft log, and a summary of its state.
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

/// The chunk records on a storage node's disk.
#[derive(Clone, Debug, Default)]
pub struct StorageNodeView {
    pub name: String,
    pub store: Option<StoreId>,
    /// The latest durable record (a replica with its header) for each chunk and epoch.
    ///
    /// Intact records take precedence over damaged ones.
    pub records: BTreeMap<RecordKey, StoredRecord>,
    /// Durable chunk records that earlier inspections have not read.
    pub new_records: Vec<StoredRecord>,
    /// The keys in the node's chunk index.
    ///
    /// `None` unless the node is running and the depth is [`InspectionDepth::Everything`].
    pub indexed: Option<BTreeSet<RecordKey>>,
    /// The node's newest backup of the metadata.
    pub backup: Option<StoredBackup>,
}

/// The decoded state of the metadata node that has applied the most log entries.
#[derive(Clone, Debug)]
pub struct NewestState {
    /// The last log entry that this metadata state has applied.
    pub applied: LogPlace,
    /// All chunks, as the metadata service reports them.
    pub chunks: BTreeMap<ChunkId, KnownChunk>,
    pub tables: Arc<StateTables>,
    /// True if this state is known to contain every acknowledged change.
    ///
    /// That is the case once the running leader of the highest term has applied its whole log.
    pub is_complete: bool,
}

impl NewestState {
    /// Returns the erasure coding stage of a chunk's group, or `None` if it is only replicated.
    pub fn stage(&self, chunk: ChunkId) -> Option<CodingStage> {
        let group = self.tables.groups.get(&(chunk.blob.number, chunk.index.group()))?;
        Some(group.coding?.stage)
    }

    /// Returns the number of replicas that a chunk should have, if its blob exists.
    pub fn copies_wanted(&self, chunk: ChunkId) -> Option<usize> {
        let replication = self.tables.blobs.get(&chunk.blob.number)?.copies();
        let is_parity = chunk.index.0 >= FIRST_PARITY_CHUNK;

        Some(match self.stage(chunk) {
            // The group is returning to plain replication, so its parity is obsolete.
            Some(CodingStage::Leaving) if is_parity => 0,
            // Parity chunks, and the data chunks of a fully coded group, are stored once.
            Some(CodingStage::Coded) => 1,
            _ if is_parity => 1,
            _ => usize::from(replication),
        })
    }

    /// Returns true if a chunk relies on its stripe for redundancy, so one replica may be enough.
    pub fn is_coded(&self, chunk: ChunkId) -> bool {
        matches!(self.stage(chunk), Some(CodingStage::Coded | CodingStage::Leaving))
    }

    /// Returns the chunk `index` of a blob, as the metadata service reports it.
    pub fn chunk(&self, blob: BlobNumber, index: ChunkIndex) -> Option<&KnownChunk> {
        // The blob's full id includes a random part. Take it from the blob's first chunk.
        let lower_bound =
            ChunkId { blob: BlobId { number: blob, random: 0 }, index: ChunkIndex(0) };
        let (id, _) =
            self.chunks.range(lower_bound..).next().filter(|(id, _)| id.blob.number == blob)?;
        self.chunks.get(&ChunkId { index, ..*id })
    }
}

impl MetadataNodeView {
    /// Returns the entry with this index from the Raft log.
    pub fn entry(&self, index: u64) -> Option<&StoredEntry> {
        let first_index = self.entries.first()?.place.index;
        let position = usize::try_from(index.checked_sub(first_index)?).ok()?;
        self.entries.get(position).filter(|entry| entry.place.index == index)
    }

    /// Returns the term and index of the last log entry, even if it was purged.
    pub fn last(&self) -> Option<LogPlace> {
        self.entries.last().map(|entry| entry.place).or(self.purged)
    }

    /// True if the stored vote says that `node` won the election.
    pub fn was_elected(&self, node: NodeId) -> bool {
        self.vote.is_some_and(|vote| vote.won && vote.node == node)
    }
}

/// The intact records on a storage node's disk, each with its chunk's checksum.
pub type IntactRecords = BTreeMap<RecordKey, Digest>;

/// Reads the intact chunk records on a storage node's disk.
///
/// Returns an empty map if the `STORE` file, which identifies the chunk store, is damaged.
pub fn read_intact_records(disk: &dyn Disk) -> Result<IntactRecords, Failure> {
    let records = match read_records(disk) {
        Ok(records) => records,
        Err(error) if error.kind() == ErrorKind::InvalidData => Vec::new(),
        Err(error) => return Err(unreadable("a disk", error)),
    };

    Ok(records.iter().filter_map(|record| Some((record.key, record.whole()?))).collect())
}

/// The location of one byte on a disk.
pub struct ByteLocation {
    pub path: String,
    pub offset: u64,
}

/// A byte of the record that stores a replica.
#[derive(Clone, Copy, Debug)]
pub enum RecordByte {
    /// The first byte of the header.
    Header,
    /// The middle byte of the chunk.
    Middle,
    /// The byte at this offset in the chunk.
    Payload(u32),
}

/// Locates a byte of a replica, so that a fault can damage it.
///
/// Returns `None` if the disk has no intact replica of the chunk.
pub fn locate_byte(
    disk: &SimDisk,
    blob: BlobNumber,
    index: ChunkIndex,
    byte: RecordByte,
) -> Result<Option<ByteLocation>, Failure> {
    let records =
        read_records(&*disk.durable_copy().mount()).map_err(|error| unreadable("a disk", error))?;
    let is_target = |chunk: ChunkId| chunk.blob.number == blob && chunk.index == index;
    let replicas =
        records.iter().filter(|record| is_target(record.key.chunk) && record.whole().is_some());
    let Some(record) = replicas.max_by_key(|record| record.key.epoch) else { return Ok(None) };

    let payload_start =
        record.position.offset + u64::from(Layout::of(record.length).payload_offset);
    let offset = match byte {
        RecordByte::Header => record.position.offset,
        RecordByte::Middle => payload_start + u64::from(record.length / 2),
        RecordByte::Payload(offset) => payload_start + u64::from(offset),
    };
    Ok(Some(ByteLocation { path: segment_path(record.position.segment), offset }))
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
    pub fn inspect(
        &mut self,
        nodes: &[InspectedNode],
        depth: InspectionDepth,
    ) -> Result<&ClusterView, Failure> {
        // For a full inspection, drop all cached data. Keep only the newest log position seen so
        // far.
        if depth == InspectionDepth::Everything {
            *self = Inspector { newest_applied: self.newest_applied, ..Inspector::default() };
        }

        for node in nodes {
            match node.name.role {
                Role::Metadata => {
                    metadata_node::read(node, self.view.metadata.entry(node.name.id).or_default())?
                }
                _ => self.read_storage_node(node, depth)?,
            }
        }

        self.read_newest_state(nodes)?;
        Ok(&self.view)
    }

    /// Updates the view of a storage node's records. A full inspection also reads its chunk index.
    fn read_storage_node(
        &mut self,
        node: &InspectedNode,
        depth: InspectionDepth,
    ) -> Result<(), Failure> {
        let view = self.view.storage.entry(node.name.id).or_default();
        self.stores.entry(node.name.id).or_default().read(node, view)?;
        view.backup = StoredBackup::newest(&node.disk);

        let reads_index = node.runs && depth == InspectionDepth::Everything;
        view.indexed = match node.stores.peek(INDEX_STORE) {
            Some(index) if reads_index => {
                Some(indexed(&*index).map_err(|error| node.unreadable(error))?)
            }
            _ => None,
        };
        Ok(())
    }

    /// Decodes the newest metadata state.
    ///
    /// The other states need no decoding, because the `state-agreement` invariant compares their
    /// hashes.
    fn read_newest_state(&mut self, nodes: &[InspectedNode]) -> Result<(), Failure> {
        let metadata = &self.view.metadata;
        let newest = metadata.iter().filter_map(|(node, view)| Some((view.applied?, *node))).max();
        // Report no state if every node is behind an earlier inspection, as after a power cut.
        let Some((applied, node)) =
            newest.filter(|(applied, _)| Some(*applied) >= self.newest_applied)
        else {
            self.view.newest_state = None;
            return Ok(());
        };
        self.newest_applied = Some(applied);

        // The state contains every acknowledged change if the current leader has applied its whole
        // log.
        let highest_term = metadata.values().filter_map(|view| Some(view.vote?.term)).max();
        let is_complete = metadata.iter().any(|(node, view)| {
            let is_leader = view.runs
                && view.was_elected(*node)
                && view.vote.map(|vote| vote.term) == highest_term;
            // Require an applied entry from the leader's own term, which shows that all earlier
            // terms' entries are applied too.
            let has_applied_all = view.applied == view.last()
                && view.applied.map(|applied| applied.term) == highest_term;
            is_leader && has_applied_all && view.applied == Some(applied)
        });

        // Reuse the decoded state if no entry was applied since the last inspection.
        if let Some(state) =
            self.view.newest_state.as_mut().filter(|state| state.applied == applied)
        {
            state.is_complete = is_complete;
            return Ok(());
        }

        // Drop the old state first, so that the reader can update its tables without cloning them.
        self.view.newest_state = None;
        if let Some(node) =
            nodes.iter().find(|candidate| candidate.name == NodeName::metadata(node))
        {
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

/// Reads all chunk records on a disk, using the run's cache of verified checksums.
fn read_records(disk: &dyn Disk) -> io::Result<Vec<StoredRecord>> {
    let data_key = inspect::owner(disk)?.and_then(|owner| owner.data_key(&WRAPPING_KEY));
    VERIFIED.with_borrow_mut(|verified| inspect::records(disk, data_key, verified))
}

fn unreadable(what: &str, error: impl Display) -> Failure {
    Failure::correctness(READABLE, format_args!("{what}: {error}"))
}

#[cfg(test)]
mod tests;
