//! Reads a storage node's chunk records incrementally: only the changed parts of segment files are
//! read again.

use super::{InspectedNode, RecordKey, StorageNodeView, VERIFIED};
use crate::check::verdict::Failure;
use crate::cluster::WRAPPING_KEY;
use crate::world::disk::{DurableDisk, DurableFile, JournalPosition};
use dfs_core::model::encryption::EncryptionKey;
use dfs_engine::chunk_store::inspect::{
    Owner, Position, SegmentReader, StoredRecord, owner, segment_path, segments,
};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

#[derive(Default)]
pub(super) struct StoreReader {
    /// The store, and its data key if it is encrypted.
    owner: Option<(Owner, Option<EncryptionKey>)>,
    segments: BTreeMap<u32, Segment>,
}

/// The content of a segment (a file with many chunks) when it was last read.
struct Segment {
    file: DurableFile,
    /// The position in the file's change journal at the last read.
    position: JournalPosition,
    records: Vec<FoundRecord>,
    /// Offset of the end of the written pages.
    end: u64,
}

#[derive(Clone, Copy, Debug)]
struct FoundRecord {
    /// Offset at which the search for this record began.
    from: u64,
    record: StoredRecord,
}

impl StoreReader {
    /// Updates `view` with everything that has changed on the node.
    pub fn read(
        &mut self,
        node: &InspectedNode,
        view: &mut StorageNodeView,
    ) -> Result<(), Failure> {
        view.name = node.name.to_string();
        view.new_records.clear();
        self.read_disk(&node.disk.durable(), view).map_err(|error| node.unreadable(error))
    }

    /// Updates `view` from the segment files that changed since the last read.
    fn read_disk(&mut self, disk: &DurableDisk, view: &mut StorageNodeView) -> io::Result<()> {
        // Start over if the disk now has a different store.
        let current_owner = owner(disk)?.map(|file| (file.owner, file.data_key(&WRAPPING_KEY)));
        if current_owner != self.owner {
            *self = StoreReader { owner: current_owner, ..StoreReader::default() };
            view.records.clear();
        }

        view.store = current_owner.map(|(owner, _)| owner.store);
        let Some((owner, data_key)) = current_owner else { return Ok(()) };

        // Forget deleted segments. Then read the others, from scratch if a file is new or was
        // replaced.
        let numbers = segments(disk)?;
        let old_count = self.segments.len();
        self.segments.retain(|number, _| numbers.contains(number));
        let mut has_changed = self.segments.len() < old_count;

        for number in numbers {
            let file = disk.file(&segment_path(number))?;
            let cached_segment = self
                .segments
                .remove(&number)
                .filter(|cached_segment| cached_segment.file.is_same_file(&file));
            has_changed |= cached_segment.is_none();
            let mut segment = cached_segment.unwrap_or_else(|| Segment::new(file));
            has_changed |= segment.read(owner, data_key, number, &mut view.new_records)?;
            self.segments.insert(number, segment);
        }

        if has_changed {
            view.records = latest_by_key(self.segments.values());
        }
        Ok(())
    }
}

/// Returns the last intact record for each key, or else its last damaged record.
fn latest_by_key<'s>(
    segments: impl Iterator<Item = &'s Segment>,
) -> BTreeMap<RecordKey, StoredRecord> {
    let mut records: BTreeMap<_, StoredRecord> = BTreeMap::new();
    for FoundRecord { record, .. } in segments.flat_map(|segment| &segment.records) {
        let previous = records.get(&record.key);
        // `whole` returns `Some` only for an intact record.
        if record.whole().is_some() || previous.is_none_or(|previous| previous.whole().is_none()) {
            records.insert(record.key, *record);
        }
    }

    records
}

impl Segment {
    fn new(file: DurableFile) -> Segment {
        Segment { file, position: JournalPosition::default(), records: Vec::new(), end: 0 }
    }

    /// Reads the segment's changes, and adds the changed records to `new_records`.
    ///
    /// Returns true if any record was added, changed or removed.
    fn read(
        &mut self,
        owner: Owner,
        data_key: Option<EncryptionKey>,
        segment: u32,
        new_records: &mut Vec<StoredRecord>,
    ) -> io::Result<bool> {
        let (changes, position) = self.file.changes_since(self.position);
        let end = self.file.written_end();
        let old_end = self.end;
        self.position = position;
        self.end = end;
        if changes.is_empty() && end == old_end {
            return Ok(false);
        }

        // Rebuild the record list in file order. `reader` is reopened at `offset` after reused
        // records were skipped.
        let old_records = std::mem::take(&mut self.records);
        let mut candidates = old_records.iter().peekable();
        let initial_new_count = new_records.len();
        let mut reused_count = 0;
        let mut offset = 0;
        let mut reader = None;

        // A record at the end of the file may read differently once the end has moved, even if its
        // bytes are the same.
        let is_unchanged =
            |bytes: Range<u64>| bytes.end <= end.min(old_end) && !overlaps(&changes, &bytes);

        loop {
            // Reuse old records for as long as they continue at `offset` and their bytes are
            // unchanged.
            while candidates.next_if(|old| old.from < offset).is_some() {}
            while let Some(old) =
                candidates.next_if(|old| old.from == offset && is_unchanged(offset..old.record.end))
            {
                self.records.push(*old);
                offset = old.record.end;
                reused_count += 1;
                reader = None;
            }

            // Read the next record from the file.
            let from = Position { segment, offset };
            let reader = match &mut reader {
                Some(reader) => reader,
                none => none.insert(SegmentReader::new(&self.file, owner, data_key, from)?),
            };
            let Some(record) = VERIFIED.with_borrow_mut(|verified| reader.next_record(verified))?
            else {
                break;
            };
            self.records.push(FoundRecord { from: offset, record });
            new_records.push(record);
            offset = record.end;
        }

        Ok(reused_count < old_records.len() || new_records.len() > initial_new_count)
    }
}

/// True if any change overlaps `bytes`. The changes must be sorted and disjoint.
fn overlaps(changes: &[Range<u64>], bytes: &Range<u64>) -> bool {
    let first = changes.partition_point(|change| change.end <= bytes.start);
    changes.get(first).is_some_and(|change| change.start < bytes.end)
}
