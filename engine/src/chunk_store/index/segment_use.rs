//! The table of the index that says how much of each segment file is used.

use super::{ChunkIndex, Location, SEGMENT_TABLE, damaged};
use crate::chunk_store::record::u64_at;
use crate::key_value::{Batch, Durability, KeyValueError};
use std::collections::BTreeMap;
use std::ops::Bound;

/// How much of a segment file is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentUse {
    /// Total size of the records.
    pub bytes: u64,
    /// No indexed record ends after this offset. Deleting a record does not lower it.
    pub end: u64,
}

/// The records that a batch adds to each segment, and the bytes that it removes.
#[derive(Default)]
pub(super) struct UseChanges(BTreeMap<u32, (SegmentUse, u64)>);

impl UseChanges {
    pub fn add(&mut self, location: &Location) {
        let (added, _) = self.0.entry(location.position.segment).or_default();
        added.bytes += location.layout.record_length;
        added.end = added.end.max(location.end());
    }

    pub fn subtract(&mut self, location: &Location) {
        self.0.entry(location.position.segment).or_default().1 += location.layout.record_length;
    }
}

impl ChunkIndex {
    /// Returns the use of each segment file, without unused segments.
    pub fn segment_uses(&self) -> Result<BTreeMap<u32, SegmentUse>, KeyValueError> {
        let (start, end) = (Bound::Included(&[SEGMENT_TABLE][..]), Bound::Excluded(&[SEGMENT_TABLE + 1][..]));
        let pairs = self.pairs.scan(start, end, usize::MAX)?;
        pairs.iter().map(|(key, value)| Ok((decode_key(key)?, decode_use(value)?))).collect()
    }

    /// Counts bytes of a segment as used for good, although the index has no record there. The segment is then kept.
    pub fn keep(&self, segment: u32, bytes: u64) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        self.put_uses(&mut batch, UseChanges(BTreeMap::from([(segment, (SegmentUse { bytes, end: 0 }, 0))])))?;
        self.pairs.commit(batch, Durability::Buffered)
    }

    /// Records that no record of a segment ends after the offset `end`.
    pub fn shorten_segment(&self, segment: u32, end: u64) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        put_use(&mut batch, segment, SegmentUse { end, ..self.segment_use(segment)? });
        self.pairs.commit(batch, Durability::Buffered)
    }

    pub(super) fn put_uses(&self, batch: &mut Batch, changes: UseChanges) -> Result<(), KeyValueError> {
        for (segment, (added, removed)) in changes.0 {
            let used = self.segment_use(segment)?;
            let bytes = (used.bytes + added.bytes).saturating_sub(removed);
            put_use(batch, segment, SegmentUse { bytes, end: used.end.max(added.end) });
        }
        Ok(())
    }

    fn segment_use(&self, segment: u32) -> Result<SegmentUse, KeyValueError> {
        self.pairs.get(&encode_key(segment))?.map_or(Ok(SegmentUse::default()), |value| decode_use(&value))
    }
}

fn put_use(batch: &mut Batch, segment: u32, used: SegmentUse) {
    match used.bytes {
        0 => batch.delete(encode_key(segment)),
        bytes => batch.put(encode_key(segment), [bytes.to_le_bytes(), used.end.to_le_bytes()].concat()),
    }
}

fn encode_key(segment: u32) -> Vec<u8> {
    [&[SEGMENT_TABLE][..], &segment.to_be_bytes()].concat()
}

fn decode_key(key: &[u8]) -> Result<u32, KeyValueError> {
    key.get(1..).and_then(|number| number.try_into().ok()).map(u32::from_be_bytes).ok_or_else(damaged)
}

fn decode_use(value: &[u8]) -> Result<SegmentUse, KeyValueError> {
    (value.len() == 16).then(|| SegmentUse { bytes: u64_at(value, 0), end: u64_at(value, 8) }).ok_or_else(damaged)
}
