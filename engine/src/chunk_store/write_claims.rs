//! Tracks the records that are being written.
//!
//! Each record has at most one writer, and each writer has its own region of a segment.
//!
//! The checkpoint of the index stays before the first region that is being written.

use super::record::{Position, RecordKey};
use dfs_core::types::id::{BlobId, ChunkId, ChunkIndex, Epoch};
use dfs_transport::lock::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Ensures that each record has at most one writer at a time.
///
/// Also tracks which regions of the segment files are being written. Clones share this data.
#[derive(Clone, Default)]
pub struct WriteClaims(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    /// The claimed records.
    keys: BTreeSet<RecordKey>,
    /// The start of each region that is being written.
    regions: BTreeSet<Position>,
    /// The blobs that are being deleted, and must not be written.
    blocked: BTreeSet<BlobId>,
}

impl WriteClaims {
    /// Claims the record with this key for a writer.
    ///
    /// Returns `None` if another writer has claimed it, or if its blob is being deleted.
    #[must_use]
    pub fn claim(&self, key: RecordKey) -> Option<WriteClaim> {
        let mut entries = self.0.lock();
        let is_granted = !entries.blocked.contains(&key.chunk.blob) && entries.keys.insert(key);
        drop(entries);

        if is_granted { Some(WriteClaim { claims: self.clone(), key, region: None }) } else { None }
    }

    /// Returns the start of the first region that is being written, or `None` if there is none.
    #[must_use]
    pub fn first_region(&self) -> Option<Position> {
        self.0.lock().regions.first().copied()
    }

    /// Blocks all writes to a blob, so that its records can be deleted.
    ///
    /// Returns `None` if a chunk of the blob is being written, or the blob is already blocked.
    #[must_use]
    pub fn block(&self, blob: BlobId) -> Option<BlockedBlob> {
        let mut entries = self.0.lock();
        // Keys are sorted by blob, so check the first claim at or after the blob's lowest key.
        let first_key =
            RecordKey { chunk: ChunkId { blob, index: ChunkIndex(0) }, epoch: Epoch(0) };
        let has_writer =
            entries.keys.range(first_key..).next().is_some_and(|key| key.chunk.blob == blob);
        let is_newly_blocked = !has_writer && entries.blocked.insert(blob);
        drop(entries);

        if is_newly_blocked { Some(BlockedBlob { claims: self.clone(), blob }) } else { None }
    }

    /// Returns the number of records that are being written.
    #[must_use]
    pub fn writers(&self) -> usize {
        self.0.lock().keys.len()
    }
}

/// A guard that blocks all writes to a blob until it is dropped.
pub struct BlockedBlob {
    claims: WriteClaims,
    blob: BlobId,
}

impl Drop for BlockedBlob {
    fn drop(&mut self) {
        self.claims.0.lock().blocked.remove(&self.blob);
    }
}

/// One writer's claim to a record key and, later, to a region of a segment. Dropping the claim
/// releases both.
pub struct WriteClaim {
    claims: WriteClaims,
    key: RecordKey,
    region: Option<Position>,
}

impl WriteClaim {
    /// Returns the key of the claimed record.
    #[must_use]
    pub fn key(&self) -> RecordKey {
        self.key
    }

    /// Claims the region of a segment that starts at `position`.
    pub fn add_region(&mut self, position: Position) {
        self.claims.0.lock().regions.insert(position);
        self.region = Some(position);
    }
}

impl Drop for WriteClaim {
    fn drop(&mut self) {
        let mut entries = self.claims.0.lock();
        entries.keys.remove(&self.key);
        if let Some(region) = &self.region {
            entries.regions.remove(region);
        }
    }
}
