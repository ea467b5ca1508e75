//! Opens a data directory: reads its identity, and updates its index.
//!
//! Recovery scans all records after the index's checkpoint and checks the CRCs of their payload, because after a power
//! failure a valid trailer may follow payload that never reached the disk. Each segment is synced before it is scanned,
//! so that the index never refers to data that is only in the page cache.
//!
//! If a chunk has two complete records with the same epoch, the later one is valid. The earlier one was never
//! acknowledged, because the store does not write an acknowledged record again. If a chunk has only incomplete or
//! damaged records, the store reports the chunk as damaged, because the metadata may count this copy. If the metadata
//! does not count the copy, the report is ignored.
//!
//! Sectors that the disk cannot read cost only the records that they are in. The store reports these records as damaged if
//! it knows them from their header, their trailer or the index. It frees nothing there, because the disk may be able to
//! read them later. If the disk can read nothing, the start fails.
//!
//! The index is also compared with the directory. Files that it does not know are scanned, and records whose file is missing
//! or too short count as damaged ([`ShortSegments`]).
//!
//! Recovery also frees the disk space that unfinished writes, deletions and replaced records have left.

use super::StoreError;
use super::damaged::DamagedRecords;
use super::holes::close_holes;
use super::identity::{self, Identity};
use super::index::{ChunkIndex, IndexedRecord, Location, Totals};
use super::lost::ShortSegments;
use super::record::{Header, Owner, PAGE_BYTES, Position, RecordKey, Trailer};
use super::scan::{Defect, Found, Scan};
use super::segment::{self, Segments};
use crate::disk::{Disk, DiskFile, DiskLock, is_unreadable, unreadable};
use crate::key_value::{KeyValue, KeyValueError};
use crate::report_outbox::ReportOutbox;
use dfs_core::checksum::Digest;
use dfs_core::id::StoreId;
use dfs_transport::world::Scope;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Number of records per batch when recovery updates the index.
const BATCH_RECORDS: usize = 1000;

/// What was found in a data directory when it was opened. The chunk store is created from it.
pub struct Recovered {
    pub lock: DiskLock,
    pub identity: Identity,
    pub index: ChunkIndex,
    pub damaged: DamagedRecords,
    pub totals: Totals,
    /// Deleted records whose space could not be freed.
    pub open_holes: Vec<IndexedRecord>,
    /// The number of the segment file that will be created for the next record.
    pub next_segment: u32,
    /// True if the store may lack chunks that it had when it last ran.
    pub may_have_lost: bool,
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> StoreError {
        tracing::error!(%error, "the data directory cannot be opened");
        StoreError::OpenFailed(error.kind())
    }
}

impl From<KeyValueError> for StoreError {
    fn from(error: KeyValueError) -> StoreError {
        tracing::error!(error = &error as &dyn std::error::Error, "the chunk index cannot be opened");
        match error {
            KeyValueError::Damaged(_) => StoreError::IndexDamaged,
            KeyValueError::Io(_) => StoreError::IndexFailed,
        }
    }
}

/// Locks a data directory, reads which store it belongs to, and adds the records to the index that are missing there.
/// In an empty directory, creates a store with the identity `fresh`. Blocks the thread.
pub fn recover(
    scope: &Scope,
    disk: &Arc<dyn Disk>,
    pairs: Arc<dyn KeyValue>,
    fresh: Owner,
    reports: ReportOutbox,
) -> Result<Recovered, StoreError> {
    let lock = disk.lock().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StoreError::Locked,
        _ => error.into(),
    })?;
    disk.create_directory(segment::DIRECTORY)?;
    // An earlier process may have created segments without syncing the directory. They must not vanish after the index
    // refers to them.
    disk.sync_directory("")?;
    disk.sync_directory(segment::DIRECTORY)?;
    let numbers = Segments::numbers(&**disk)?;
    let identity = load_identity(&**disk, fresh, numbers.is_empty())?;
    let index = ChunkIndex::new(identity.owner.store, pairs);
    let (from, has_index) = start(&**disk, &index, &numbers)?;
    let segments = Segments::new(disk.clone());
    let open_holes = close_holes(&segments, &index, identity.owner, index.holes()?)?;
    let mut recovery = Recovery {
        index: &index,
        segments: &segments,
        has_index,
        deleted: open_holes.iter().map(|hole| hole.location.position).collect(),
        totals: index.totals()?,
        batch: BTreeMap::new(),
        replaced: Vec::new(),
        useless: Vec::new(),
        damaged: DamagedRecords::new(reports),
        skipped: Vec::new(),
    };
    // An earlier file without indexed records is empty, unless it was away while the index was rebuilt.
    let indexed = index.segment_uses()?;
    for number in numbers.iter().copied().filter(|number| *number >= from.segment || !indexed.contains_key(number)) {
        let offset = if number == from.segment { from.offset } else { 0 };
        recovery.take_segment(scope, &**disk, identity.owner, Position { segment: number, offset })?;
    }
    recovery.commit()?;
    recovery.report_skipped()?;
    let Recovery { totals, mut damaged, .. } = recovery;
    damaged.short_segments = ShortSegments::find(&**disk, &index)?;
    let may_have_lost = !damaged.short_segments.is_empty() || !has_index && identity.membership.is_some();
    let open_holes = close_holes(&segments, &index, identity.owner, index.holes()?)?;
    let next_segment = numbers.last().map_or(0, |last| last + 1).max(from.segment + u32::from(from.offset > 0));
    let next_segment = next_segment.max(totals.next_segment);
    index.save_checkpoint(Position { segment: next_segment, offset: 0 })?;
    identity.restore_files(&**disk);
    Ok(Recovered { lock, identity, index, damaged, totals, open_holes, next_segment, may_have_lost })
}

fn load_identity(disk: &dyn Disk, fresh: Owner, empty: bool) -> Result<Identity, StoreError> {
    match Identity::load(disk) {
        Ok(Some(identity)) => Ok(identity),
        Ok(None) if empty => {
            let identity = Identity { owner: fresh, membership: None };
            identity.save(disk)?;
            Ok(identity)
        }
        Ok(None) => Err(StoreError::IdentityLost),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(StoreError::IdentityLost),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(StoreError::OtherFormat),
        Err(error) if is_unreadable(&error) => Err(StoreError::IdentityUnreadable),
        Err(error) => Err(error.into()),
    }
}

/// Returns where recovery starts to scan the segment files, and whether the index is valid: at the checkpoint if it is,
/// otherwise at the first file. Deletes the content of an invalid index.
fn start(disk: &dyn Disk, index: &ChunkIndex, numbers: &[u32]) -> Result<(Position, bool), StoreError> {
    if let Some(checkpoint) = index.checkpoint()?
        && checkpoint_fits(disk, checkpoint, numbers)?
    {
        return Ok((checkpoint, true));
    }
    if !numbers.is_empty() {
        tracing::warn!(segments = numbers.len(), "the chunk index is missing and is rebuilt from the segments");
    }
    index.clear()?;
    Ok((Position { segment: 0, offset: 0 }, false))
}

/// Returns true if the segment files are long enough to contain the checkpoint's position. Otherwise the index was made
/// from other files.
fn checkpoint_fits(disk: &dyn Disk, checkpoint: Position, numbers: &[u32]) -> io::Result<bool> {
    if checkpoint.offset == 0 {
        return Ok(true);
    }
    if !numbers.contains(&checkpoint.segment) {
        return Ok(false);
    }
    let length = disk.open(&segment::path(checkpoint.segment), false)?.length()?;
    Ok(length.next_multiple_of(PAGE_BYTES) >= checkpoint.offset)
}

/// Logs an error of a segment file, and converts it.
fn segment_error(position: Position, error: &io::Error) -> StoreError {
    let (path, offset) = (segment::path(position.segment), position.offset);
    tracing::error!(path, offset, %error, "the disk returns errors for a segment");
    if is_unreadable(error) { StoreError::SegmentUnreadable(position) } else { StoreError::OpenFailed(error.kind()) }
}

struct Recovery<'r> {
    index: &'r ChunkIndex,
    segments: &'r Segments,
    /// Whether the index was valid. It then lacks only records that were written shortly before a crash.
    has_index: bool,
    /// The positions of deleted records whose space could not be freed.
    deleted: BTreeSet<Position>,
    totals: Totals,
    batch: BTreeMap<RecordKey, Location>,
    /// Indexed records that later ones replace. Their space can be freed.
    replaced: Vec<IndexedRecord>,
    /// Unusable records that are not in the index. Their space can be freed.
    useless: Vec<IndexedRecord>,
    /// Records that are incomplete or damaged, and have no complete replacement in the scanned segments.
    damaged: DamagedRecords,
    /// Segments, each with a range that the disk cannot read and that may contain records.
    skipped: Vec<(u32, Range<u64>)>,
}

impl Recovery<'_> {
    fn take_segment(&mut self, scope: &Scope, disk: &dyn Disk, owner: Owner, from: Position) -> Result<(), StoreError> {
        let path = segment::path(from.segment);
        let segment = self.segments.get(from.segment).map_err(|error| segment_error(from, &error))?;
        let file = &segment.file;
        file.sync_data().map_err(|error| segment_error(from, &error))?;
        let mut scan = Scan::new(&**file, owner, from)?;
        let (mut records, mut holes) = (0_u64, 0_u64);
        loop {
            if scope.is_killed() {
                return Err(StoreError::Stopping);
            }
            let found = scan.step().map_err(|error| segment_error(scan.position(), &error))?;
            match found {
                Found::Record(_, location) if self.deleted.contains(&location.position) => holes += 1,
                Found::Record(key, location) => {
                    records += 1;
                    self.take(key, location)?;
                }
                Found::Broken(header, defect) => {
                    holes += 1;
                    if defect == Defect::Unreadable {
                        check_disk(disk, header.position)?;
                        let offset = header.position.offset;
                        tracing::error!(path, offset, chunk = %header.key, "the disk cannot read a chunk");
                    }
                    self.take_broken(&**file, owner, &header, defect)?;
                }
                Found::Dead(header) => {
                    holes += 1;
                    self.discard(&header);
                }
                Found::End { used } => {
                    for range in scan.skipped() {
                        check_disk(disk, Position { segment: from.segment, offset: range.start })?;
                        let bytes = range.end - range.start;
                        tracing::error!(path, offset = range.start, bytes, "the disk cannot read a part of a segment");
                        self.skipped.push((from.segment, range.clone()));
                        self.index.keep(from.segment, bytes)?;
                    }
                    for Trailer { key, sequence, sums, .. } in scan.stray_trailers()? {
                        self.index.keep(from.segment, u64::from(sums.length))?;
                        // This is harmless if a user has imitated the trailer, because the store does not have the chunk.
                        if self.present(&key)?.is_none() {
                            self.damaged.add(key, sequence);
                        }
                    }
                    // Regions that were reserved for records and never written.
                    scan.zeros().iter().cloned().for_each(|range| self.segments.free(&segment, range));
                    tracing::info!(segment = from.segment, records, holes, "scanned a segment");
                    // This removes only zeros.
                    if used < file.length()? {
                        file.set_length(used)?;
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Reports a record as damaged that cannot be used, unless the store has another one with the same key. Frees its
    /// space if it is certain that the record was never acknowledged.
    fn take_broken(
        &mut self,
        file: &dyn DiskFile,
        owner: Owner,
        header: &Header,
        defect: Defect,
    ) -> Result<(), StoreError> {
        let Header { key, position, layout, sequence, .. } = *header;
        // The index may already contain this record, because records can be indexed before the next checkpoint.
        let present = self.present(&key)?;
        if present.is_none_or(|present| present.sequence == sequence) {
            self.damaged.add(key, sequence);
        }
        match defect {
            // If the index has the record, it was finished once, and its trailer was lost since.
            Defect::Unfinished if present.is_none_or(|present| present.sequence != sequence) => self.discard(header),
            // After a power failure, most such records were never acknowledged. If the index was lost, they may be old ones
            // that have been damaged since, and are kept for an investigation. The wrong bytes may also come from the
            // memory or a cable, so the record is read again.
            Defect::Damaged if self.has_index && present.is_none_or(|present| present.sequence != sequence) => {
                file.drop_cached(position.offset, layout.record_length);
                let mut again = Scan::new(file, owner, position)?;
                match again.step()? {
                    Found::Record(key, location) if location.position == position => self.take(key, location)?,
                    Found::Broken(_, Defect::Unreadable) => self.keep(header, present)?,
                    _ if again.skipped().is_empty() => self.discard(header),
                    _ => self.keep(header, present)?,
                }
            }
            // The disk may have been away for a moment.
            Defect::Unreadable => match Scan::new(file, owner, position)?.step()? {
                Found::Record(key, location) if location.position == position => self.take(key, location)?,
                _ => self.keep(header, present)?,
            },
            Defect::Damaged | Defect::Unfinished => self.keep(header, present)?,
        }
        Ok(())
    }

    /// Keeps the segment of a record that cannot be used now, and that the index does not have.
    fn keep(&self, header: &Header, present: Option<Location>) -> Result<(), StoreError> {
        if present.is_none_or(|present| present.sequence != header.sequence) {
            self.index.keep(header.position.segment, header.layout.record_length)?;
        }
        Ok(())
    }

    /// Reports the indexed records as damaged whose header or payload is in a range that was skipped.
    fn report_skipped(&self) -> Result<(), StoreError> {
        let mut after = None;
        while !self.skipped.is_empty() {
            let records = self.index.list(after, BATCH_RECORDS)?;
            let Some(last) = records.last() else { break };
            after = Some(last.key);
            for IndexedRecord { key, location: Location { position, layout, sequence, .. } } in records {
                let end = position.offset + layout.record_length;
                let is_hit = |(segment, range): &(u32, Range<u64>)| {
                    *segment == position.segment && range.start < end && position.offset < range.end
                };
                if self.skipped.iter().any(is_hit) {
                    self.damaged.add(key, sequence);
                }
            }
        }
        Ok(())
    }

    /// Frees the space of a record that cannot be used.
    fn discard(&mut self, header: &Header) {
        let Header { key, position, layout, sequence, .. } = *header;
        let location = Location { position, layout, sequence, checksum: Digest([0; 32]) };
        self.useless.push(IndexedRecord { key, location });
    }

    fn take(&mut self, key: RecordKey, location: Location) -> Result<(), StoreError> {
        self.damaged.remove(&key);
        match self.present(&key)? {
            Some(present) if present.position >= location.position => return Ok(()),
            Some(present) => {
                self.totals.subtract(&present.layout);
                let is_indexed = !self.batch.contains_key(&key);
                let earlier = if is_indexed { &mut self.replaced } else { &mut self.useless };
                earlier.push(IndexedRecord { key, location: present });
            }
            None => {}
        }
        self.totals.add(location.position, &location.layout);
        self.batch.insert(key, location);
        if self.batch.len() >= BATCH_RECORDS { self.commit() } else { Ok(()) }
    }

    fn present(&self, key: &RecordKey) -> Result<Option<Location>, StoreError> {
        Ok(match self.batch.get(key) {
            Some(present) => Some(*present),
            None => self.index.get(key)?,
        })
    }

    fn commit(&mut self) -> Result<(), StoreError> {
        self.index.add_holes(&std::mem::take(&mut self.useless))?;
        let replaced = std::mem::take(&mut self.replaced);
        Ok(self.index.commit(std::mem::take(&mut self.batch), &replaced, &self.totals)?)
    }
}

/// Returns an error if the disk can read nothing any more, and not only the sector at `position`.
fn check_disk(disk: &dyn Disk, position: Position) -> Result<(), StoreError> {
    if identity::is_readable(disk) { Ok(()) } else { Err(segment_error(position, &unreadable())) }
}

/// Draws a random id and a random secret number for a new store.
pub fn draw_owner(entropy: &dfs_transport::world::Entropy) -> Owner {
    Owner { store: StoreId(entropy.wide_number()), mark: entropy.wide_number() }
}
