//! Opens a data directory: reads its identity, and updates its index.
//!
//! Recovery scans all records after the index's checkpoint and checks the CRCs of their payload,
//! because after a power failure a valid trailer may follow payload that never reached the disk.
//! Each segment is synced before it is scanned, so that the index never refers to data that is only
//! in the page cache.
//!
//! If a chunk has two complete records with the same epoch, the later one is valid. The earlier one
//! was never acknowledged, because the store does not write an acknowledged record again. If a
//! chunk has only incomplete or damaged records, the store reports the chunk as damaged, because
//! the metadata may count this replica. If it does not, the report is ignored.
//!
//! An unreadable sector affects only the records that overlap it. The store reports these records
//! as damaged if it knows them from their header, their trailer or the index. It frees nothing
//! there, because the disk may be able to read them later. If the disk can read nothing, the start
//! fails.
//!
//! The index is also compared with the directory. Files that it does not know are scanned, and
//! records whose file is missing or too short count as damaged ([`ShortSegments`]).
//!
//! Recovery also frees the disk space that unfinished writes, deletions and replaced records have
//! left.

use super::StoreError;
use super::damaged::DamagedRecords;
use super::holes::close_holes;
use super::identity::{self, Identity};
use super::index::{ChunkIndex, IndexedRecord, Location, Totals};
use super::lost::ShortSegments;
use super::record::{
    Header, Owner, PAGE_BYTES, Position, RecordKey, StoredChecksum, TrailerSummary,
};
use super::scan::{Defect, Scan, ScanItem};
use super::segment::{self, Segment, Segments};
use crate::disk::{Disk, DiskFile, DiskLock, is_unreadable, unreadable};
use crate::key_value::{KeyValue, KeyValueError};
use crate::report_outbox::ReportOutbox;
use dfs_core::model::encryption::SealedValue;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::StoreId;
use dfs_metadata::repair::disk_scan::CleanStop;
use dfs_transport::world::Scope;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Number of records per batch when recovery updates the index.
const BATCH_RECORDS: usize = 1000;

/// The result of recovery, from which the chunk store is created.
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
    /// True if chunks may have been lost since the store last ran.
    pub may_have_lost: bool,
    /// The segment files without records.
    pub empty_segments: BTreeSet<u32>,
    /// The previous process's clean stop, if the segments still have all records of that time.
    pub clean_stop: Option<CleanStop>,
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> StoreError {
        tracing::error!(%error, "the data directory cannot be opened");
        StoreError::OpenFailed(error.kind())
    }
}

impl From<KeyValueError> for StoreError {
    fn from(error: KeyValueError) -> StoreError {
        tracing::error!(
            error = &error as &dyn std::error::Error,
            "the chunk index cannot be opened"
        );
        match error {
            KeyValueError::Damaged(_) => StoreError::IndexDamaged,
            KeyValueError::Io(_) => StoreError::IndexFailed,
        }
    }
}

/// Locks a data directory, reads its identity, and brings its index up to date.
///
/// In an empty directory, creates a store with the identity `new_owner`. Blocks the thread.
pub fn recover(
    scope: &Scope,
    disk: &Arc<dyn Disk>,
    index_store: Arc<dyn KeyValue>,
    new_owner: Owner,
    reports: ReportOutbox,
) -> Result<Recovered, StoreError> {
    let lock = disk.lock().map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StoreError::Locked,
        _ => error.into(),
    })?;

    disk.create_directory(segment::DIRECTORY)?;
    // An earlier process may have created segments without syncing the directory. They must not
    // vanish after the index refers to them.
    disk.sync_directory("")?;
    disk.sync_directory(segment::DIRECTORY)?;

    let segment_numbers = Segments::numbers(&**disk)?;
    let identity = load_identity(&**disk, new_owner, segment_numbers.is_empty())?;
    let index = ChunkIndex::new(identity.owner.store, index_store);
    let checkpoint = checkpoint_or_clear(&**disk, &index, &segment_numbers)?;
    let has_index = checkpoint.is_some();
    let scan_start = checkpoint.unwrap_or(Position { segment: 0, offset: 0 });

    // Finish interrupted deletions first, so that the scan does not bring their records back.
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
        unusable: Vec::new(),
        damaged: DamagedRecords::new(reports),
        skipped: Vec::new(),
    };

    // Scan everything after the checkpoint, and also earlier segments without indexed records.
    // Those are usually empty, but a file may have been missing while the index was rebuilt.
    let indexed_segments = index.segment_uses()?;
    for &number in &segment_numbers {
        if number < scan_start.segment && indexed_segments.contains_key(&number) {
            continue;
        }
        let offset = if number == scan_start.segment { scan_start.offset } else { 0 };
        recovery.scan_segment(
            scope,
            &**disk,
            identity.owner,
            Position { segment: number, offset },
        )?;
    }
    recovery.commit()?;
    recovery.report_skipped()?;

    let Recovery { totals, mut damaged, .. } = recovery;
    damaged.short_segments = ShortSegments::find(&**disk, &index)?;
    // An index rebuilt from the segments cannot show which chunks have vanished. That matters only
    // if the store has joined a cluster.
    let was_rebuilt = !has_index && identity.membership.is_some();
    let may_have_lost = !damaged.short_segments.is_empty() || was_rebuilt;

    let clean_stop = index
        .take_stop()?
        .filter(|record| !may_have_lost && record.blank_tail == damaged.short_segments.blank_tail)
        .map(|record| record.stop);

    // Free the replaced and unusable records that the scan found.
    let open_holes = close_holes(&segments, &index, identity.owner, index.holes()?)?;

    // New records go into a new segment, with a number that was never used before.
    let after_last_file = segment_numbers.last().map_or(0, |last| last + 1);
    let after_checkpoint = scan_start.segment + u32::from(scan_start.offset > 0);
    let next_segment = after_last_file.max(after_checkpoint).max(totals.next_segment);
    index.save_checkpoint(Position { segment: next_segment, offset: 0 })?;
    identity.restore_files(&**disk);

    let used_segments = index.segment_uses()?;
    let empty_segments =
        segment_numbers.into_iter().filter(|number| !used_segments.contains_key(number)).collect();

    Ok(Recovered {
        lock,
        identity,
        index,
        damaged,
        totals,
        open_holes,
        next_segment,
        may_have_lost,
        empty_segments,
        clean_stop,
    })
}

/// Reads the store's identity. If the directory has neither identity nor segments, creates one.
fn load_identity(
    disk: &dyn Disk,
    new_owner: Owner,
    has_no_segments: bool,
) -> Result<Identity, StoreError> {
    match Identity::load(disk) {
        Ok(Some(identity)) => Ok(identity),
        Ok(None) if has_no_segments => {
            let identity = Identity { owner: new_owner, membership: None };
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

/// Returns the index's checkpoint if it is valid. Otherwise clears the index for a rebuild.
fn checkpoint_or_clear(
    disk: &dyn Disk,
    index: &ChunkIndex,
    segment_numbers: &[u32],
) -> Result<Option<Position>, StoreError> {
    if let Some(checkpoint) = index.checkpoint()?
        && checkpoint_fits(disk, checkpoint, segment_numbers)?
    {
        return Ok(Some(checkpoint));
    }

    if !segment_numbers.is_empty() {
        tracing::warn!(
            segments = segment_numbers.len(),
            "the chunk index is missing; rebuilding it from the segments"
        );
    }
    index.clear()?;
    Ok(None)
}

/// Returns true if the index's checkpoint lies within the existing segment files.
///
/// If it does not, the index was built from other files. A checkpoint at offset 0 always fits,
/// because its segment may not have been created yet.
fn checkpoint_fits(
    disk: &dyn Disk,
    checkpoint: Position,
    segment_numbers: &[u32],
) -> io::Result<bool> {
    if checkpoint.offset == 0 {
        return Ok(true);
    }
    if !segment_numbers.contains(&checkpoint.segment) {
        return Ok(false);
    }

    let length = disk.open(&segment::path(checkpoint.segment))?.length()?;
    Ok(length.next_multiple_of(PAGE_BYTES) >= checkpoint.offset)
}

/// Logs an IO error at `position` of a segment file, and converts it to a [`StoreError`].
fn segment_error(position: Position, error: &io::Error) -> StoreError {
    let path = segment::path(position.segment);
    let offset = position.offset;
    tracing::error!(path, offset, %error, "the disk returns errors for a segment");
    if is_unreadable(error) {
        StoreError::SegmentUnreadable(position)
    } else {
        StoreError::OpenFailed(error.kind())
    }
}

/// A part of a segment that the scan skipped because the disk cannot read it. It may contain
/// records.
struct SkippedRange {
    segment: u32,
    range: Range<u64>,
}

impl SkippedRange {
    fn overlaps(&self, location: &Location) -> bool {
        let Position { segment, offset } = location.position;
        let end = offset + location.layout.record_length;
        self.segment == segment && self.range.start < end && offset < self.range.end
    }
}

/// The state of the scan that brings the index up to date.
struct Recovery<'r> {
    index: &'r ChunkIndex,
    segments: &'r Segments,
    /// True if the index was valid at startup. A valid index lacks only the records that were
    /// written shortly before a crash.
    has_index: bool,
    /// The positions of deleted records whose space could not be freed.
    deleted: BTreeSet<Position>,
    totals: Totals,
    /// Valid records that are not committed to the index yet.
    batch: BTreeMap<RecordKey, Location>,
    /// Indexed records that later ones replace. Their space can be freed.
    replaced: Vec<IndexedRecord>,
    /// Unusable records that are not in the index. Their space can be freed.
    unusable: Vec<IndexedRecord>,
    /// Records that are incomplete or damaged, and have no complete replacement in the scanned
    /// segments.
    damaged: DamagedRecords,
    skipped: Vec<SkippedRange>,
}

impl Recovery<'_> {
    /// Scans one segment from the position `from`, and adds its valid records to the index.
    ///
    /// The log message counts deleted, invalidated and broken records as `holes`.
    fn scan_segment(
        &mut self,
        scope: &Scope,
        disk: &dyn Disk,
        owner: Owner,
        from: Position,
    ) -> Result<(), StoreError> {
        let path = segment::path(from.segment);
        let segment =
            self.segments.get(from.segment).map_err(|error| segment_error(from, &error))?;
        let file = &segment.file;
        file.sync_data().map_err(|error| segment_error(from, &error))?;

        let mut scan = Scan::new(&**file, owner, from)?;
        let mut records = 0_u64;
        let mut holes = 0_u64;
        loop {
            if scope.is_killed() {
                return Err(StoreError::Stopping);
            }

            let step = scan.step().map_err(|error| segment_error(scan.position(), &error))?;
            match step {
                ScanItem::Record(_, location) if self.deleted.contains(&location.position) => {
                    holes += 1
                }
                ScanItem::Record(key, location) => {
                    records += 1;
                    self.add_record(key, location)?;
                }
                ScanItem::Broken(header, defect) => {
                    holes += 1;
                    if defect == Defect::Unreadable {
                        check_disk(disk, header.position)?;
                        let offset = header.position.offset;
                        tracing::error!(
                            path,
                            offset,
                            chunk = %header.key,
                            "the disk cannot read a chunk"
                        );
                    }
                    self.handle_broken(&**file, owner, &header, defect)?;
                }
                ScanItem::Dead(header) => {
                    holes += 1;
                    self.discard(&header);
                }
                ScanItem::End { used } => {
                    self.handle_gaps(disk, &segment, &mut scan)?;
                    tracing::info!(segment = from.segment, records, holes, "scanned a segment");

                    // Truncate the file. It has only zeros after `used`.
                    if used < file.length()? {
                        file.set_length(used)?;
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Handles the gaps that a finished scan found between records: unreadable ranges, stray data
    /// and zeros.
    fn handle_gaps(
        &mut self,
        disk: &dyn Disk,
        segment: &Segment,
        scan: &mut Scan<'_>,
    ) -> Result<(), StoreError> {
        let path = segment::path(segment.number);

        // The disk may be able to read the skipped ranges later. `index.keep` counts their bytes as
        // used, so that the segment is not removed as empty.
        for range in scan.skipped() {
            check_disk(disk, Position { segment: segment.number, offset: range.start })?;
            let bytes = range.end - range.start;
            tracing::error!(
                path,
                offset = range.start,
                bytes,
                "the disk cannot read part of a segment"
            );
            self.skipped.push(SkippedRange { segment: segment.number, range: range.clone() });
            self.index.keep(segment.number, bytes)?;
        }

        // A trailer outside any record means that the record's header was lost, so report the chunk
        // as damaged. User data can imitate a trailer, but that is harmless: chunks that are in the
        // index are not reported.
        for TrailerSummary { key, sequence, length, .. } in scan.stray_trailers()? {
            self.index.keep(segment.number, u64::from(length))?;
            if self.look_up(&key)?.is_none() {
                self.damaged.add(key, sequence);
            }
        }

        // Free the regions that were reserved for records but never written.
        for range in scan.zeros() {
            self.segments.free(segment, range.clone());
        }
        Ok(())
    }

    /// Reports an unusable record as damaged, unless the store has another with the same key.
    ///
    /// Frees the record's space if it is certain that the record was never acknowledged.
    fn handle_broken(
        &mut self,
        file: &dyn DiskFile,
        owner: Owner,
        header: &Header,
        defect: Defect,
    ) -> Result<(), StoreError> {
        let Header { key, position, layout, sequence, .. } = *header;

        // The index may already contain this record, because records are indexed before the next
        // checkpoint.
        let entry = self.look_up(&key)?;
        let is_indexed = entry.is_some_and(|location| location.sequence == sequence);
        if entry.is_none() || is_indexed {
            self.damaged.add(key, sequence);
        }

        match defect {
            // Discard a record without a trailer, unless the index shows that it was once complete.
            Defect::Unfinished if !is_indexed => self.discard(header),
            // This is most likely an unacknowledged write that a power failure tore. Read it again
            // before discarding it, because bad memory or a bad cable can also corrupt a read.
            Defect::Damaged if self.has_index && !is_indexed => {
                file.drop_cached(position.offset, layout.record_length);
                let mut rescan = Scan::new(file, owner, position)?;
                match rescan.step()? {
                    ScanItem::Record(key, location) if location.position == position => {
                        self.add_record(key, location)?
                    }
                    ScanItem::Broken(_, Defect::Unreadable) => self.keep(header, is_indexed)?,
                    // Discard the record only if the rescan skipped no unreadable page.
                    _ if rescan.skipped().is_empty() => self.discard(header),
                    _ => self.keep(header, is_indexed)?,
                }
            }
            // Retry once, because the disk may have been offline for a moment.
            Defect::Unreadable => match Scan::new(file, owner, position)?.step()? {
                ScanItem::Record(key, location) if location.position == position => {
                    self.add_record(key, location)?
                }
                _ => self.keep(header, is_indexed)?,
            },
            // The record may have been acknowledged and damaged later. Keep it for an
            // investigation.
            Defect::Damaged | Defect::Unfinished => self.keep(header, is_indexed)?,
        }
        Ok(())
    }

    /// Prevents the segment that contains an unusable record from being removed as empty.
    ///
    /// Does nothing for an indexed record, because its index entry already protects the segment.
    fn keep(&self, header: &Header, is_indexed: bool) -> Result<(), StoreError> {
        if !is_indexed {
            self.index.keep(header.position.segment, header.layout.record_length)?;
        }
        Ok(())
    }

    /// Marks an indexed record as damaged if it overlaps a range in `skipped`, which the disk could
    /// not read.
    fn report_skipped(&self) -> Result<(), StoreError> {
        if self.skipped.is_empty() {
            return Ok(());
        }

        let mut after = None;
        loop {
            let records = self.index.list(after, BATCH_RECORDS)?;
            let Some(last) = records.last() else { break };
            after = Some(last.key);

            for IndexedRecord { key, location } in records {
                if self.skipped.iter().any(|range| range.overlaps(&location)) {
                    self.damaged.add(key, location.sequence);
                }
            }
        }
        Ok(())
    }

    /// Queues an unusable record, so that its space is freed after the scan.
    fn discard(&mut self, header: &Header) {
        let Header { key, position, layout, sequence, .. } = *header;
        // The checksum is a placeholder, because the record is only going to be freed.
        let checksum = if layout.is_encrypted {
            StoredChecksum::Sealed(SealedValue::default())
        } else {
            StoredChecksum::Plain(Digest([0; 32]))
        };
        let location = Location { position, layout, sequence, checksum };
        self.unusable.push(IndexedRecord { key, location });
    }

    /// Adds a valid record to the batch. Of two records with the same key, the later one wins.
    fn add_record(&mut self, key: RecordKey, location: Location) -> Result<(), StoreError> {
        self.damaged.remove(&key);

        match self.look_up(&key)? {
            Some(other) if other.position >= location.position => return Ok(()),
            Some(other) => {
                self.totals.subtract(&other.layout);
                // An older record that is still in the batch has no index entry to replace, so it
                // only needs its space freed.
                let is_indexed = !self.batch.contains_key(&key);
                let obsolete_records =
                    if is_indexed { &mut self.replaced } else { &mut self.unusable };
                obsolete_records.push(IndexedRecord { key, location: other });
            }
            None => {}
        }

        self.totals.add(location.position, &location.layout);
        self.batch.insert(key, location);

        if self.batch.len() >= BATCH_RECORDS { self.commit() } else { Ok(()) }
    }

    /// Looks up a record in the uncommitted batch, and then in the index.
    fn look_up(&self, key: &RecordKey) -> Result<Option<Location>, StoreError> {
        Ok(match self.batch.get(key) {
            Some(location) => Some(*location),
            None => self.index.get(key)?,
        })
    }

    /// Adds the batched valid records to the index, and lists the obsolete ones there to be freed.
    fn commit(&mut self) -> Result<(), StoreError> {
        self.index.add_holes(&std::mem::take(&mut self.unusable))?;
        let replaced = std::mem::take(&mut self.replaced);
        Ok(self.index.commit(std::mem::take(&mut self.batch), &replaced, &self.totals)?)
    }
}

/// Fails if the whole disk has become unreadable, rather than just the sector at `position`.
fn check_disk(disk: &dyn Disk, position: Position) -> Result<(), StoreError> {
    // The store's identity file serves as the probe: if it is readable, the disk still works.
    if identity::is_readable(disk) { Ok(()) } else { Err(segment_error(position, &unreadable())) }
}

/// Generates the identity of a new store: a random id, and a secret `mark` that keeps user data
/// from imitating the store's records.
pub fn draw_owner(entropy: &dfs_transport::world::Entropy) -> Owner {
    Owner { store: StoreId(entropy.wide_number()), mark: entropy.wide_number() }
}
