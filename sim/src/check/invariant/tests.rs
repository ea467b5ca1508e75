//! Fixtures for the invariants' tests.

pub mod state;

use super::*;
use crate::cluster::inspect::{MetadataNodeView, NewestState, StateTables, StorageNodeView};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    BlobId, BlobNumber, BootId, ChunkId, ChunkIndex, Epoch, Incarnation, NodeId, StoreId,
};
use dfs_core::types::name::FileName;
use dfs_engine::chunk_store::inspect::{Position, RecordCondition, RecordKey, StoredRecord};
use dfs_engine::raft::inspect::{LogPlace, StoredEntry, StoredVote};
use dfs_metadata::inspect::PlacedNode;
use dfs_metadata::{KnownChunk, NodeRecord};
use std::sync::Arc;

/// An owned version of [`Evidence`], which a test can edit between checks.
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
        let truth = GroundTruth {
            acknowledged: &self.acknowledged,
            destroyed: &self.destroyed,
            loads: &self.loads,
        };
        Evidence { view: &self.view, truth }
    }

    pub fn set_metadata(&mut self, node: u64, view: MetadataNodeView) {
        self.view.metadata.insert(NodeId(node), view);
    }

    /// Replaces a storage node's records, and marks all of them as new.
    pub fn set_storage(&mut self, node: u64, records: &[StoredRecord]) {
        let view = StorageNodeView {
            name: format!("storage-{node}"),
            records: records.iter().map(|record| (record.key, *record)).collect(),
            new_records: records.to_vec(),
            ..StorageNodeView::default()
        };
        self.view.storage.insert(NodeId(node), view);
    }

    /// Replaces the newest metadata state with one that has these chunks and empty tables.
    ///
    /// Each row has a chunk's key, the number for its [`digest`], and the nodes that hold it.
    pub fn set_chunks(&mut self, chunks: &[(RecordKey, u64, &[u64])]) {
        let known_chunks = chunks.iter().map(|(key, content, holders)| {
            let holders = holders.iter().copied().map(NodeId).collect();
            let RecordKey { chunk, epoch } = *key;
            (chunk, KnownChunk { chunk, epoch, checksum: digest(*content), holders })
        });

        let applied = LogPlace { term: 1, index: 1 };
        let chunks = known_chunks.collect();
        let tables = Arc::default();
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

    /// Returns evidence whose metadata state is [`state::consistent`].
    pub fn consistent() -> TestEvidence {
        let mut test = TestEvidence::new();
        // The only chunk is chunk 0 of blob 1, in epoch 1. It has content 7, and is on nodes 1
        // and 2.
        test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2])]);
        test.change_tables(|tables| *tables = state::consistent());
        test
    }
}

fn node_record(node: u64, store: u128) -> NodeRecord {
    NodeRecord {
        class: Default::default(),
        build: Default::default(),
        location: Default::default(),
        node: NodeId(node),
        incarnation: Incarnation(1),
        store: StoreId(store),
        boot: BootId(store),
        address: ([10, 0, 0, 1], 1).into(),
        generation: 0,
        drops: 0,
        discarded_before: dfs_core::types::id::BlobNumber(0),
        mode: Default::default(),
    }
}

/// Returns an acknowledged file with this many chunks and a write quorum of 2.
pub fn acknowledged(blob: u64, chunks: u32) -> AcknowledgedFile {
    let name = FileName::new("a").expect("it is a name");
    AcknowledgedFile { blob: Some(BlobNumber(blob)), name, content: 0, chunks, write_quorum: 2 }
}

/// Returns a placement on these nodes, each at store generation 0.
pub fn placed(nodes: &[u64]) -> Vec<PlacedNode> {
    nodes.iter().map(|node| PlacedNode { node: NodeId(*node), generation: 0 }).collect()
}

impl MetadataNodeView {
    pub(super) fn with_vote(self, vote: StoredVote) -> MetadataNodeView {
        MetadataNodeView { vote: Some(vote), ..self }
    }

    /// Changes the hash of the log entry at `index`.
    pub(super) fn with_hash(mut self, index: u64, hash: u64) -> MetadataNodeView {
        let entry = self
            .entries
            .iter_mut()
            .find(|entry| entry.place.index == index)
            .expect("the log has it");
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

/// Returns the checksum of the test content with this number.
pub fn digest(number: u64) -> Digest {
    Digest::of(&number.to_be_bytes())
}

pub fn key(blob: u64, index: u32, epoch: u32) -> RecordKey {
    let blob = BlobId { number: BlobNumber(blob), random: 0 };
    RecordKey { chunk: ChunkId { blob, index: ChunkIndex(index) }, epoch: Epoch(epoch) }
}

/// Returns an undamaged chunk record with this content.
pub fn record(blob: u64, index: u32, epoch: u32, content: u64) -> StoredRecord {
    let position = Position { segment: 0, offset: u64::from(index) * 4096 };
    let condition = RecordCondition::Whole(digest(content));
    StoredRecord {
        key: key(blob, index, epoch),
        position,
        end: position.offset + 4096,
        length: 9,
        condition,
    }
}

/// Returns a chunk record whose data is damaged.
pub fn damaged(blob: u64, index: u32, epoch: u32) -> StoredRecord {
    let content = 7;
    StoredRecord {
        condition: RecordCondition::Damaged(digest(content)),
        ..record(blob, index, epoch, content)
    }
}

pub fn vote(term: u64, node: u64, won: bool) -> StoredVote {
    StoredVote { term, node: NodeId(node), won }
}

/// Returns a metadata node whose log has an entry at each `(term, index)`.
///
/// Entries with the same term and index have the same hash.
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
