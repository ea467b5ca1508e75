//! Deletes records, and frees their disk space.
//!
//! A deleted record becomes a *hole*. First, one synced batch removes the record from the index and
//! adds the hole to a list. Then the region of the record is freed, or the record is marked as
//! invalid if the file system cannot free parts of a file. Once this is durable, the hole leaves
//! the list. The next start does the same for the holes that a crash has left, before it scans the
//! segments. So a deleted record does not come back, and its space is not lost.
//!
//! Deletions run on the flush worker, because all fdatasyncs do.

use super::StoreError;
use super::index::IndexedRecord;
use super::record::{Position, RecordKey};
use super::records::StoredRecords;
use super::write_claims::{BlockedBlob, WriteClaim};
use derive_more::AddAssign;
use dfs_core::types::id::BlobId;
use std::collections::BTreeSet;
use std::io;

/// Maximum number of records that are deleted at once. Writers wait meanwhile.
pub const RECORDS_AT_ONCE: usize = 256;
/// Maximum number of segments that one job of the flush worker deletes from. Each costs an open
/// file and an fdatasync, and writers wait meanwhile.
pub const SEGMENTS_AT_ONCE: usize = 16;
/// Maximum number of blobs whose records are looked up at once.
const BLOBS_AT_ONCE: usize = 1024;

/// How much a deletion removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, AddAssign)]
pub struct DeletionCounts {
    /// Number of deleted chunks.
    pub chunks: u64,
    /// The disk space that their records used, in bytes.
    pub bytes: u64,
}

/// The blobs whose chunks are still to be deleted.
pub struct BlobDeletion {
    blobs: std::vec::IntoIter<BlobId>,
    /// The last key of the previous batch, if that batch may have ended in the middle of a blob.
    resume_after: Option<RecordKey>,
}

impl BlobDeletion {
    /// Prepares to delete all chunks of `blobs`.
    #[must_use]
    pub fn new(blobs: Vec<BlobId>) -> BlobDeletion {
        BlobDeletion { blobs: blobs.into_iter(), resume_after: None }
    }

    /// Returns true if all chunks are deleted.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.resume_after.is_none() && self.blobs.as_slice().is_empty()
    }

    /// Looks up the next batch of records to delete, and locks writers out of their blobs.
    ///
    /// Fails if one of these blobs is being written. Blocks the thread.
    pub fn next(&mut self, stored: &StoredRecords) -> Result<ClaimedRecords, StoreError> {
        let mut records = Vec::new();
        let mut blocked_blobs = Vec::new();
        let mut segments = BTreeSet::new();

        for _ in 0..BLOBS_AT_ONCE {
            // Continue the blob in which the previous batch ended, or else take the next one.
            let after = self.resume_after.take();
            let Some(blob) = after.map(|after| after.chunk.blob).or_else(|| self.blobs.next())
            else {
                break;
            };
            blocked_blobs.push(stored.claims.block(blob).ok_or(StoreError::WriteInProgress)?);

            let limit = RECORDS_AT_ONCE - records.len();
            let page = stored.index.records_of(blob, after, limit);
            let page = page.map_err(|error| stored.health.fail(&error, "read the index"))?;
            segments.extend(page.iter().map(|record| record.location.position.segment));
            records.extend(page);

            if records.len() == RECORDS_AT_ONCE {
                self.resume_after = records.last().map(|last| last.key);
                break;
            }
            if segments.len() >= SEGMENTS_AT_ONCE {
                break;
            }
        }

        Ok(ClaimedRecords { records, _blocked: blocked_blobs, _claims: Vec::new() })
    }
}

/// Records that are about to be deleted. Writers are locked out until this value is dropped.
pub struct ClaimedRecords {
    records: Vec<IndexedRecord>,
    _blocked: Vec<BlockedBlob>,
    _claims: Vec<WriteClaim>,
}

impl ClaimedRecords {
    /// Looks up the records with these keys, and locks them against writers.
    ///
    /// Skips records that do not exist or are being written. Blocks the thread.
    pub fn find(stored: &StoredRecords, keys: &[RecordKey]) -> Result<ClaimedRecords, StoreError> {
        let mut records = Vec::new();
        let mut claims = Vec::new();

        for key in keys {
            let Some(claim) = stored.claims.claim(*key) else { continue };
            let location = stored
                .index
                .get(key)
                .map_err(|error| stored.health.fail(&error, "read the index"))?;
            records.extend(location.map(|location| IndexedRecord { key: *key, location }));
            claims.push(claim);
        }

        Ok(ClaimedRecords { records, _blocked: Vec::new(), _claims: claims })
    }

    /// Returns the keys of the records.
    pub fn keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.records.iter().map(|record| &record.key)
    }

    /// Returns true if no record is left to delete.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Removes and returns the records in the first [`SEGMENTS_AT_ONCE`] segments.
    fn take_batch(&mut self) -> Vec<IndexedRecord> {
        let mut segments = BTreeSet::new();
        let is_in_batch = |record: &mut IndexedRecord| {
            let segment = record.location.position.segment;
            if segments.len() < SEGMENTS_AT_ONCE {
                segments.insert(segment);
            }
            segments.contains(&segment)
        };
        self.records.extract_if(.., is_in_batch).collect()
    }

    /// Deletes the next batch of records and frees their space. Must run on the flush worker.
    ///
    /// Fails if a record's space cannot be freed, because rebuilding the index would bring that
    /// record back. A retry succeeds, since the record has left the index, and every later deletion
    /// tries again to free the space.
    pub fn delete_batch(&mut self, stored: &StoredRecords) -> Result<DeletionCounts, StoreError> {
        if stored.health.is_failed() {
            return Err(StoreError::Failed);
        }

        // `open_holes` lists the records that were deleted earlier, but whose space could not be
        // freed.
        let records = &self.take_batch();
        if records.is_empty() && stored.open_holes.lock().is_empty() {
            return Ok(DeletionCounts::default());
        }

        stored.allocator.make_space_for_deletion()?;
        let mut holes = std::mem::take(&mut *stored.open_holes.lock());

        // Remove the records from the index first. They become holes: deleted records whose disk
        // space is not freed yet.
        let totals_before = *stored.totals.lock();
        let mut totals = totals_before;
        if !records.is_empty() {
            for record in records {
                totals.subtract(&record.location.layout);
            }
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

        // Free the space of all holes. `close_holes` puts any that it cannot free back into
        // `open_holes`.
        stored.close_holes(holes)?;
        let open_holes: BTreeSet<Position> =
            stored.open_holes.lock().iter().map(|hole| hole.location.position).collect();
        if records.iter().any(|record| open_holes.contains(&record.location.position)) {
            return Err(StoreError::WriteFailed(io::ErrorKind::Other));
        }

        Ok(DeletionCounts {
            chunks: totals_before.chunks - totals.chunks,
            bytes: totals_before.bytes - totals.bytes,
        })
    }

    /// Narrows the deletion to the records at these `indexes` of [`keys`](Self::keys).
    pub fn keep_only(&mut self, indexes: &[u32]) {
        let records = indexes.iter().filter_map(|index| self.records.get(*index as usize).copied());
        self.records = records.collect();
    }
}
