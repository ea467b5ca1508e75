//! Builds simulated data for the tests of the invariants.

use super::*;
use crate::inspect::{MetadataNodeView, NewestState, StateTables, StorageNodeView};
use dfs_core::checksum::Digest;
use dfs_core::id::{
    BlobId, BootId, ChunkId, ChunkIndex, DirectoryId, Epoch, FileId, GroupIndex, Incarnation, NodeId, RequestId,
    StoreId, UploadNonce,
};
use dfs_core::meta::inspect::{
    CommittedFile, Counters, DirectoryRecord, FileContent, FileRecord, FileState, GroupRecord, NameClaim, OpenFile,
    PlacedNode, RemovedFile, RequestRecord,
};
use dfs_core::meta::{KnownChunk, NodeRecord, Outcome};
use dfs_core::name::FileName;
use dfs_core::repair::RecordedNeed;
use dfs_core::time::{ClusterTime, WallTime};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{FileInfo, RemovalReason};
use dfs_engine::chunk_store::inspect::{Position, RecordCondition, RecordKey, StoredRecord};
use dfs_engine::raft::inspect::{LogPlace, StoredEntry, StoredVote};
use std::sync::Arc;

#[derive(Clone, Default)]
pub struct TestEvidence {
    pub view: ClusterView,
    pub acknowledged: Vec<AcknowledgedFile>,
    pub destroyed: DestroyedCopies,
    pub loads: Vec<NodeLoad>,
}

impl TestEvidence {
    pub fn new() -> TestEvidence {
        TestEvidence::default()
    }

    pub fn evidence(&self) -> Evidence<'_> {
        let truth = GroundTruth { acknowledged: &self.acknowledged, destroyed: &self.destroyed, loads: &self.loads };
        Evidence { view: &self.view, truth }
    }

    pub fn set_metadata(&mut self, node: u64, view: MetadataNodeView) {
        self.view.metadata.insert(NodeId(node), view);
    }

    /// Replaces the records of a storage node. All of them count as new.
    pub fn set_storage(&mut self, node: u64, records: &[StoredRecord]) {
        let view = StorageNodeView {
            name: format!("storage-{node}"),
            records: records.iter().map(|record| (record.key, *record)).collect(),
            new_records: records.to_vec(),
            ..StorageNodeView::default()
        };
        self.view.storage.insert(NodeId(node), view);
    }

    /// Sets the chunks of the newest metadata state: for each chunk its key, content and the nodes with copies. The
    /// tables of the state are empty.
    pub fn set_chunks(&mut self, chunks: &[(RecordKey, u64, &[u64])]) {
        let known = chunks.iter().map(|(key, content, holders)| {
            let holders = holders.iter().copied().map(NodeId).collect();
            let RecordKey { chunk, epoch } = *key;
            (chunk, KnownChunk { chunk, epoch, checksum: digest(*content), holders })
        });
        let applied = LogPlace { term: 1, index: 1 };
        let (chunks, tables) = (known.collect(), Arc::default());
        self.view.newest_state = Some(NewestState { applied, chunks, tables, is_complete: true });
    }

    /// Sets the store id of a storage node in the newest metadata state.
    pub fn set_store(&mut self, node: u64, store: u128) {
        self.change_tables(|tables| tables.nodes.insert(NodeId(node), node_record(node, store)));
    }

    /// Changes the tables of the newest metadata state.
    pub fn change_tables<R>(&mut self, change: impl FnOnce(&mut StateTables) -> R) -> R {
        let state = self.view.newest_state.as_mut().expect("there is a state");
        change(Arc::make_mut(&mut state.tables))
    }

    /// Returns a consistent metadata state at cluster time 1,000 ms, with 4 storage nodes.
    ///
    /// Directory 1 is `d`. File 1 is `d/a`. Its only chunk is placed on nodes 1 to 3, and nodes 1 and 2 have a copy.
    /// File 2 is being uploaded, file 3 was deleted by request 1, and file 4 was replaced.
    pub fn consistent() -> TestEvidence {
        let mut test = TestEvidence::new();
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);
        test.change_tables(|tables| *tables = consistent_tables());
        test
    }
}

fn node_record(node: u64, store: u128) -> NodeRecord {
    NodeRecord {
        location: Default::default(),
        node: NodeId(node),
        incarnation: Incarnation(1),
        store: StoreId(store),
        boot: BootId(store),
        address: ([10, 0, 0, 1], 1).into(),
        generation: 0,
        drops: 0,
        mode: Default::default(),
    }
}

fn consistent_tables() -> StateTables {
    let at = ClusterTime(1_000);
    let mut state = StateTables::default();
    state.nodes.extend((1..=4).map(|node| (NodeId(node), node_record(node, u128::from(node)))));
    let directory = DirectoryRecord {
        extended: Default::default(),
        replication: None,
        parent: DirectoryId::ROOT,
        component: "d".to_owned(),
        longest: 4,
        entries: 1,
        kept: None,
    };
    state.directories.insert(DirectoryId(1), directory);
    state.directory_entries.insert((DirectoryId::ROOT, "d".to_owned()), DirectoryId(1));
    state.file_entries.insert((DirectoryId(1), "a".to_owned()), FileId(1));
    let open = OpenFile {
        name: FileName::new("b").expect("it is a name"),
        nonce: UploadNonce(2),
        size_hint: None,
        progress: at,
        groups: 1,
        reported: 0,
        highest: None,
        short: None,
        claim: NameClaim::New,
        losses: 0,
    };
    let removed = |name: &str, reason, nonce| {
        let name = FileName::new(name).expect("it is a name");
        file(FileState::Removed(RemovedFile { at, reason, name, size: 0, nonce: UploadNonce(nonce) }))
    };
    state.counters = Counters {
        time: at,
        next_file: FileId(5),
        next_directory: DirectoryId(2),
        files: 1,
        file_bytes: 100,
        open_uploads: 1,
        storage_nodes: 4,
        domains: [1; 3],
        oldest_request: Some(at),
        ..Counters::default()
    };
    state.files.insert(FileId(1), committed(1, 1, "a", 100));
    state.files.insert(FileId(2), file(FileState::Open(open)));
    state.files.insert(FileId(3), removed("e", RemovalReason::Deleted, 3));
    state.unused.extend([(at, FileId(3)), (at, FileId(4))]);
    state.files.insert(FileId(4), removed("c", RemovalReason::Replaced, 4));
    state.removed.extend([("e".to_owned(), FileId(3)), ("c".to_owned(), FileId(4))]);
    state.nonces.insert(UploadNonce(2), FileId(2));
    state.open_uploads.insert("b".to_owned(), vec![FileId(2)]);
    state.requests.insert(RequestId(1), RequestRecord { at, outcome: Outcome::DeleteFile(info(3, "e", 0)) });
    state.request_order.insert(0, RequestId(1));
    state.queues.entry(dfs_core::meta::inspect::REQUEST_QUEUE).or_default().next = 1;
    let mut group = GroupRecord::new(Epoch(1), placed(&[1, 2, 3]));
    group.put_chunk(0, digest(7));
    group.add_holders(0, &placed(&[1, 2]));
    state.groups.insert((FileId(1), GroupIndex(0)), group);
    state.groups.insert((FileId(2), GroupIndex(0)), GroupRecord::new(Epoch(1), placed(&[1, 2, 3])));
    state.placed_on.extend([1, 2].map(|node| (NodeId(node), 0, FileId(1), GroupIndex(0))));
    state.repair_needs.insert((RecordedNeed::Copies, FileId(1), GroupIndex(0)));
    state
}

fn file(state: FileState) -> FileRecord {
    let chunk_size = ChunkSize::try_from(64 * 1024_u32).expect("it is a chunk size");
    FileRecord {
        extended: Default::default(),
        lineage: Default::default(),
        asked_replication: 3,
        random: 0,
        chunk_size,
        replication: 3,
        attributes: WallTime(0).into(),
        content: FileContent::Whole,
        state,
    }
}

/// Returns the record of a visible file.
pub fn committed(nonce: u128, directory: u64, component: &str, size: u64) -> FileRecord {
    let (directory, component, nonce) = (DirectoryId(directory), component.to_owned(), UploadNonce(nonce));
    file(FileState::Committed(CommittedFile { directory, component, size, nonce }))
}

/// Returns an acknowledged file with this many chunks and a write quorum of 2.
pub fn acknowledged(file: u64, chunks: u32) -> AcknowledgedFile {
    let name = FileName::new("a").expect("it is a name");
    AcknowledgedFile { file: FileId(file), name, content: 0, chunks, write_quorum: 2 }
}

pub fn info(id: u64, name: &str, size: u64) -> FileInfo {
    file(FileState::Abandoned).info(FileId(id), FileName::new(name).expect("it is a name"), size)
}

/// Returns a placement on these nodes. Each node has its first store.
pub fn placed(nodes: &[u64]) -> Vec<PlacedNode> {
    nodes.iter().map(|node| PlacedNode { node: NodeId(*node), generation: 0 }).collect()
}

impl MetadataNodeView {
    pub(super) fn with_vote(self, vote: StoredVote) -> MetadataNodeView {
        MetadataNodeView { vote: Some(vote), ..self }
    }

    /// Changes the hash of the log entry at `index`.
    pub(super) fn with_hash(mut self, index: u64, hash: u64) -> MetadataNodeView {
        let entry = self.entries.iter_mut().find(|entry| entry.place.index == index).expect("the log has it");
        entry.hash = digest(hash);
        self
    }

    pub(super) fn with_purged(self, term: u64, index: u64) -> MetadataNodeView {
        MetadataNodeView { purged: Some(LogPlace { term, index }), ..self }
    }

    pub(super) fn with_applied(self, term: u64, index: u64) -> MetadataNodeView {
        MetadataNodeView { applied: Some(LogPlace { term, index }), ..self }
    }

    pub(super) fn with_state(self, hash: u64) -> MetadataNodeView {
        MetadataNodeView { state_hash: Some(digest(hash)), ..self }
    }
}

pub fn digest(number: u64) -> Digest {
    Digest::of(&number.to_be_bytes())
}

pub fn key(file: u64, index: u32, epoch: u32) -> RecordKey {
    let blob = BlobId { file: FileId(file), random: 0 };
    RecordKey { chunk: ChunkId { blob, index: ChunkIndex(index) }, epoch: Epoch(epoch) }
}

/// Returns an undamaged chunk record with this content.
pub fn record(file: u64, index: u32, epoch: u32, content: u64) -> StoredRecord {
    let position = Position { segment: 0, offset: u64::from(index) * 4096 };
    let condition = RecordCondition::Whole(digest(content));
    StoredRecord { key: key(file, index, epoch), position, end: position.offset + 4096, length: 9, condition }
}

/// Returns a chunk record whose data is damaged.
pub fn damaged(file: u64, index: u32, epoch: u32) -> StoredRecord {
    StoredRecord { condition: RecordCondition::Damaged(digest(7)), ..record(file, index, epoch, 7) }
}

pub fn vote(term: u64, node: u64, won: bool) -> StoredVote {
    StoredVote { term, node: NodeId(node), won }
}

/// Returns a metadata node with log entries at these terms and indexes. Term and index determine the hash of an entry.
pub fn metadata(log: &[(u64, u64)]) -> MetadataNodeView {
    let entry = |(term, index): &(u64, u64)| StoredEntry {
        place: LogPlace { term: *term, index: *index },
        hash: digest(term * 1000 + index),
    };
    MetadataNodeView {
        name: "metadata".to_owned(),
        entries: log.iter().map(entry).collect(),
        ..MetadataNodeView::default()
    }
}
