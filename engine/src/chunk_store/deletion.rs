//! Deletes records, and frees their disk space.
//!
//! A deleted record becomes a *hole*. First, one synced batch removes the record from the index and adds the hole to a
//! list. Then the region of the record is freed, or the record is marked as invalid if the file system cannot free parts
//! of a file. Once this is durable, the hole leaves the list. The next start does the same for the holes that a crash has
//! left, before it scans the segments. So a deleted record does not come back, and its space is not lost.
//!
//! Deletions run on the flushes worker, because all fdatasyncs do.

use super::StoreError;
use super::index::IndexedRecord;
use super::record::{Position, RecordKey};
use super::records::StoredRecords;
use super::write_claims::{BlockedBlob, WriteClaim};
use dfs_core::id::BlobId;
use std::collections::BTreeSet;
use std::io;

/// Maximum number of records that are deleted at once. Writers wait meanwhile.
pub const RECORDS_AT_ONCE: usize = 256;
/// Maximum number of blobs whose records are looked up at once.
const BLOBS_AT_ONCE: usize = 1024;

/// The blobs whose chunks are still to be deleted.
pub struct BlobDeletion {
    blobs: std::vec::IntoIter<BlobId>,
    /// The blob of which some records are deleted, and the last one of these.
    begun: Option<RecordKey>,
}

impl BlobDeletion {
    /// Creates the deletion of all chunks of these blobs.
    #[must_use]
    pub fn new(blobs: Vec<BlobId>) -> BlobDeletion {
        BlobDeletion { blobs: blobs.into_iter(), begun: None }
    }

    /// Returns true if all chunks are deleted.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.begun.is_none() && self.blobs.as_slice().is_empty()
    }

    /// Looks up the next records to delete. Blocks the thread.
    pub fn next(&mut self, stored: &StoredRecords) -> Result<DeletedRecords, StoreError> {
        let (mut records, mut blocked) = (Vec::new(), Vec::new());
        for _ in 0..BLOBS_AT_ONCE {
            let after = self.begun.take();
            let Some(blob) = after.map(|after| after.chunk.blob).or_else(|| self.blobs.next()) else { break };
            blocked.push(stored.claims.block(blob).ok_or(StoreError::WriteInProgress)?);
            let room = RECORDS_AT_ONCE - records.len();
            let found = stored.index.records_of(blob, after, room);
            records.extend(found.map_err(|error| stored.health.fail(&error, "read the index"))?);
            if records.len() == RECORDS_AT_ONCE {
                self.begun = records.last().map(|last| last.key);
                break;
            }
        }
        Ok(DeletedRecords { records, _blocked: blocked, _claims: Vec::new() })
    }
}

/// Records to delete. Nobody can write them meanwhile.
pub struct DeletedRecords {
    records: Vec<IndexedRecord>,
    _blocked: Vec<BlockedBlob>,
    _claims: Vec<WriteClaim>,
}

impl DeletedRecords {
    /// Looks up the records with these keys. Leaves out those that do not exist or are being written. Blocks the thread.
    pub fn find(stored: &StoredRecords, keys: &[RecordKey]) -> Result<DeletedRecords, StoreError> {
        let (mut records, mut claims) = (Vec::new(), Vec::new());
        for key in keys {
            let Some(claim) = stored.claims.claim(*key) else { continue };
            let location = stored.index.get(key).map_err(|error| stored.health.fail(&error, "read the index"))?;
            records.extend(location.map(|location| IndexedRecord { key: *key, location }));
            claims.push(claim);
        }
        Ok(DeletedRecords { records, _blocked: Vec::new(), _claims: claims })
    }

    /// Returns the keys of the records.
    pub fn keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.records.iter().map(|record| &record.key)
    }

    /// Deletes these records, and returns their number and size. Fails if the space of one cannot be freed, because the record
    /// would return if the index were lost. When the deletion is repeated, it succeeds, and the next ones try again to free
    /// this space. Must run on the flushes worker.
    pub fn delete(&self, stored: &StoredRecords) -> Result<(u64, u64), StoreError> {
        if stored.health.is_failed() {
            return Err(StoreError::Failed);
        }
        let records = &self.records;
        if records.is_empty() && stored.open_holes.lock().is_empty() {
            return Ok((0, 0));
        }
        stored.allocator.make_space_for_deletion()?;
        let mut holes = std::mem::take(&mut *stored.open_holes.lock());
        let before = *stored.totals.lock();
        let mut totals = before;
        if !records.is_empty() {
            records.iter().for_each(|record| totals.subtract(&record.location.layout));
            stored
                .index
                .remove(records, &totals)
                .map_err(|error| stored.health.fail(&error, "remove chunks from the index"))?;
            *stored.totals.lock() = totals;
            for record in records {
                stored.damaged.remove(&record.key);
            }
            holes.extend(records);
        }
        stored.close_holes(holes)?;
        let open: BTreeSet<Position> = stored.open_holes.lock().iter().map(|hole| hole.location.position).collect();
        match records.iter().any(|record| open.contains(&record.location.position)) {
            false => Ok((before.chunks - totals.chunks, before.bytes - totals.bytes)),
            true => Err(StoreError::WriteFailed(io::ErrorKind::Other)),
        }
    }

    /// Leaves out all records except those with these indexes.
    pub fn keep_only(&mut self, places: &[u32]) {
        let records = places.iter().filter_map(|place| self.records.get(*place as usize).copied());
        self.records = records.collect();
    }
}
