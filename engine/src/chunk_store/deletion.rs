//! Deletes records, and frees their disk space.
//!
//! A deleted record becomes a *hole*. First, one synced batch removes the record from the index and adds the hole to a
//! list. Then the region of the record is freed, or the record is marked as invalid if the file system cannot free parts
//! of a file. Once this is durable, the hole leaves the list. The next start does the same for the holes that a crash has
//! left, before it scans the segments. So a deleted record does not come back, and its space is not lost.
//!
//! Deletions run on the flushes lane, because all fdatasyncs do.

use super::StoreError;
use super::index::{ChunkIndex, IndexedRecord};
use super::record::{Header, Owner, Position, RecordKey, State};
use super::segment::{Segment, Segments};
use super::shared::SharedStore;
use super::space::INDEX_ROOM_BYTES;
use super::write_claims::{BlockedBlob, WriteClaim};
use dfs_core::id::BlobId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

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
    pub fn next(&mut self, shared: &SharedStore) -> Result<DeletedRecords, StoreError> {
        let (mut records, mut blocked) = (Vec::new(), Vec::new());
        for _ in 0..BLOBS_AT_ONCE {
            let after = self.begun.take();
            let Some(blob) = after.map(|after| after.chunk.blob).or_else(|| self.blobs.next()) else { break };
            blocked.push(shared.claims.block(blob).ok_or(StoreError::WriteInProgress)?);
            let room = RECORDS_AT_ONCE - records.len();
            let found = shared.index.records_of(blob, after, room);
            records.extend(found.map_err(|error| shared.fail(&error, "read the index"))?);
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
    pub fn find(shared: &SharedStore, keys: &[RecordKey]) -> Result<DeletedRecords, StoreError> {
        let (mut records, mut claims) = (Vec::new(), Vec::new());
        for key in keys {
            let Some(claim) = shared.claims.claim(*key) else { continue };
            let location = shared.index.get(key).map_err(|error| shared.fail(&error, "read the index"))?;
            records.extend(location.map(|location| IndexedRecord { key: *key, location }));
            claims.push(claim);
        }
        Ok(DeletedRecords { records, _blocked: Vec::new(), _claims: claims })
    }

    /// Returns the keys of the records.
    pub fn keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.records.iter().map(|record| &record.key)
    }

    /// Leaves out all records except those with these indexes.
    pub fn keep_only(&mut self, places: &[u32]) {
        let records = places.iter().filter_map(|place| self.records.get(*place as usize).copied());
        self.records = records.collect();
    }
}

impl SharedStore {
    /// Deletes these records, and returns their number and size. Fails if the space of one cannot be freed, because the record
    /// would return if the index were lost. When the deletion is repeated, it succeeds, and the next ones try again to free
    /// this space. Must run on the flushes lane.
    pub fn delete(&self, deleted: &DeletedRecords) -> Result<(u64, u64), StoreError> {
        if self.is_failed() {
            return Err(StoreError::Failed);
        }
        let records = &deleted.records;
        if records.is_empty() && self.open_holes.lock().is_empty() {
            return Ok((0, 0));
        }
        self.make_room_for_deletion()?;
        let mut holes = std::mem::take(&mut *self.open_holes.lock());
        let before = *self.totals.lock();
        let mut totals = before;
        if !records.is_empty() {
            records.iter().for_each(|record| totals.subtract(&record.location.layout));
            self.index.remove(records, &totals).map_err(|error| self.fail(&error, "remove chunks from the index"))?;
            *self.totals.lock() = totals;
            for record in records {
                self.damaged.remove(&record.key);
            }
            holes.extend(records);
        }
        self.close_holes(holes)?;
        let open: BTreeSet<Position> = self.open_holes.lock().iter().map(|hole| hole.location.position).collect();
        match records.iter().any(|record| open.contains(&record.location.position)) {
            false => Ok((before.chunks - totals.chunks, before.bytes - totals.bytes)),
            true => Err(StoreError::WriteFailed(io::ErrorKind::Other)),
        }
    }

    /// Frees reserved space if the disk has little room for the index. Fails if that is not enough, because a failed write
    /// of the index would stop the store.
    pub fn make_room_for_index(&self) -> Result<(), StoreError> {
        let has_room = || {
            let space = self.disk.space().map_err(|error| StoreError::of_write(&error))?;
            Ok::<_, StoreError>(space.available_bytes >= INDEX_ROOM_BYTES)
        };
        if !has_room()? {
            self.tail.lock().trim();
            if !has_room()? {
                return Err(StoreError::Full);
            }
        }
        Ok(())
    }

    /// Frees the space of deleted or replaced records. If this fails for some of them, the next deletion tries again.
    pub fn close_holes(&self, holes: Vec<IndexedRecord>) -> Result<(), StoreError> {
        let open = close_holes(&self.segments, &self.index, self.owner, holes)
            .map_err(|error| self.fail(&error, "free the space of deleted chunks"))?;
        self.open_holes.lock().extend(open);
        self.may_have_empty_segments.store(true, Ordering::Release);
        Ok(())
    }

    /// Frees the region of a record that was never finished.
    pub fn free_region(&self, segment: &Segment, range: Range<u64>) {
        self.segments.free(segment, range);
        self.may_have_empty_segments.store(true, Ordering::Release);
    }
}

/// Frees the space of deleted or replaced records, and removes them from the list of holes. Returns those for which this
/// failed.
///
/// # Errors
/// An fdatasync or the index has failed.
pub fn close_holes(
    segments: &Segments,
    index: &ChunkIndex,
    owner: Owner,
    mut holes: Vec<IndexedRecord>,
) -> io::Result<Vec<IndexedRecord>> {
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    let mut changed = BTreeMap::new();
    holes.sort_unstable_by_key(|hole| hole.location.position);
    // Chunks that were written together are often deleted together.
    for holes in holes.chunk_by(|one, next| end(one) == next.location.position) {
        let (position, end) = (holes[0].location.position, end(&holes[holes.len() - 1]));
        let freed = segments.get(position.segment).and_then(|segment| {
            if !segments.deallocate(&segment, position.offset..end.offset)? {
                for hole in holes {
                    segment.invalidate(&dead_header(owner, hole))?;
                }
            }
            changed.insert(position.segment, segment);
            Ok(())
        });
        match freed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, ?position, "cannot free the space of deleted chunks; trying again later");
                open.extend(holes);
            }
            _ => closed.extend(holes),
        }
    }
    changed.values().try_for_each(|segment| segment.file.sync_data())?;
    if !closed.is_empty() {
        index.forget(&closed).map_err(io::Error::other)?;
    }
    Ok(open)
}

/// Returns the position after a record.
fn end(record: &IndexedRecord) -> Position {
    let position = record.location.position;
    Position { offset: position.offset + record.location.layout.record_length, ..position }
}

fn dead_header(owner: Owner, hole: &IndexedRecord) -> Header {
    let super::index::Location { position, layout, sequence, .. } = hole.location;
    Header { state: State::Dead, owner, key: hole.key, layout, position, sequence }
}
