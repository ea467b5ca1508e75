//! Reads the chunk records of a storage node. Its files, the segments, are read again only where they have changed.

use super::{InspectedNode, RecordKey, StorageNodeView, VERIFIED};
use crate::check::verdict::Failure;
use crate::world::disk::{DurableDisk, DurableFile, JournalPosition};
use dfs_engine::chunk_store::inspect::{Owner, Position, SegmentReader, StoredRecord, owner, segment_path, segments};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

#[derive(Default)]
pub(super) struct StoreReader {
    owner: Option<Owner>,
    segments: BTreeMap<u32, Segment>,
}

/// The content of a segment (a file with many chunks) when it was last read.
struct Segment {
    file: DurableFile,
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
    pub fn read(&mut self, node: &InspectedNode, view: &mut StorageNodeView) -> Result<(), Failure> {
        view.name = node.name.to_string();
        view.new_records.clear();
        self.read_disk(&node.disk.durable(), view).map_err(|error| node.unreadable(error))
    }

    fn read_disk(&mut self, disk: &DurableDisk, view: &mut StorageNodeView) -> io::Result<()> {
        let found = owner(disk)?.map(|found| found.owner);
        if found != self.owner {
            *self = StoreReader { owner: found, ..StoreReader::default() };
            view.records.clear();
        }
        view.store = found.map(|owner| owner.store);
        let Some(owner) = found else { return Ok(()) };
        let numbers = segments(disk)?;
        let before = self.segments.len();
        self.segments.retain(|number, _| numbers.contains(number));
        let mut changed = self.segments.len() < before;
        for number in numbers {
            let file = disk.file(&segment_path(number))?;
            let known = self.segments.remove(&number).filter(|known| known.file.is_same_file(&file));
            changed |= known.is_none();
            let mut segment = known.unwrap_or_else(|| Segment::new(file));
            changed |= segment.read(owner, number, &mut view.new_records)?;
            self.segments.insert(number, segment);
        }
        if changed {
            view.records = latest_by_key(self.segments.values());
        }
        Ok(())
    }
}

/// Returns the last undamaged record for each key (chunk and epoch). If a key has none, returns its last damaged
/// record.
fn latest_by_key<'s>(segments: impl Iterator<Item = &'s Segment>) -> BTreeMap<RecordKey, StoredRecord> {
    let mut records: BTreeMap<_, StoredRecord> = BTreeMap::new();
    for FoundRecord { record, .. } in segments.flat_map(|segment| &segment.records) {
        let present = records.get(&record.key);
        if record.whole().is_some() || present.is_none_or(|present| present.whole().is_none()) {
            records.insert(record.key, *record);
        }
    }
    records
}

impl Segment {
    fn new(file: DurableFile) -> Segment {
        Segment { file, position: JournalPosition::default(), records: Vec::new(), end: 0 }
    }

    /// Reads what has changed in the segment and adds the changed records to `new_records`. Returns false if no record
    /// has changed.
    fn read(&mut self, owner: Owner, segment: u32, new_records: &mut Vec<StoredRecord>) -> io::Result<bool> {
        let (changes, position) = self.file.changes_since(self.position);
        let (end, old_end) = (self.file.written_end(), self.end);
        (self.position, self.end) = (position, end);
        if changes.is_empty() && end == old_end {
            return Ok(false);
        }
        let old = std::mem::take(&mut self.records);
        let new_before = new_records.len();
        let mut kept = 0;
        let mut at = 0;
        let mut reader = None;
        let mut old_records = old.iter().peekable();
        // A record at the end of the file may read differently once the end has moved, even if its bytes are the same.
        let unchanged = |bytes: Range<u64>| bytes.end <= end.min(old_end) && !overlaps(&changes, &bytes);
        loop {
            while old_records.next_if(|old| old.from < at).is_some() {}
            while let Some(old) = old_records.next_if(|old| old.from == at && unchanged(at..old.record.end)) {
                self.records.push(*old);
                at = old.record.end;
                kept += 1;
                reader = None;
            }
            let from = Position { segment, offset: at };
            let reader = match &mut reader {
                Some(reader) => reader,
                none => none.insert(SegmentReader::new(&self.file, owner, from)?),
            };
            let Some(record) = VERIFIED.with_borrow_mut(|verified| reader.next_record(verified))? else { break };
            self.records.push(FoundRecord { from: at, record });
            new_records.push(record);
            at = record.end;
        }
        Ok(kept < old.len() || new_records.len() > new_before)
    }
}

/// True if one of the changes overlaps the range `bytes`. The changes must be sorted and disjoint.
fn overlaps(changes: &[Range<u64>], bytes: &Range<u64>) -> bool {
    let first = changes.partition_point(|change| change.end <= bytes.start);
    changes.get(first).is_some_and(|change| change.start < bytes.end)
}
