//! The index table that tracks how much of each segment file is used.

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
    /// An upper bound for the end offsets of the segment's records. Deletions do not lower it.
    pub end: u64,
}

/// The changes that one batch makes to the usage of each segment, by segment number.
#[derive(Default)]
pub(super) struct UseChanges(BTreeMap<u32, UseChange>);

/// The change to one segment's usage.
#[derive(Default)]
struct UseChange {
    added: SegmentUse,
    removed_bytes: u64,
}

impl UseChanges {
    pub fn add(&mut self, location: &Location) {
        let change = self.0.entry(location.position.segment).or_default();
        change.added.bytes += location.layout.record_length;
        change.added.end = change.added.end.max(location.end());
    }

    pub fn subtract(&mut self, location: &Location) {
        self.0.entry(location.position.segment).or_default().removed_bytes +=
            location.layout.record_length;
    }
}

impl ChunkIndex {
    /// Returns the usage of each segment that is in use, by segment number.
    pub fn segment_uses(&self) -> Result<BTreeMap<u32, SegmentUse>, KeyValueError> {
        let start = Bound::Included(&[SEGMENT_TABLE][..]);
        let end = Bound::Excluded(&[SEGMENT_TABLE + 1][..]);
        let pairs = self.pairs.scan(start, end, usize::MAX)?;
        pairs.iter().map(|(key, value)| Ok((decode_key(key)?, decode_use(value)?))).collect()
    }

    /// Protects a segment from removal by permanently counting `bytes` of it as used.
    ///
    /// Recovery calls this for data that is not in the index, but may still be valuable.
    pub fn keep(&self, segment: u32, bytes: u64) -> Result<(), KeyValueError> {
        // `end: 0` leaves the segment's recorded end offset unchanged.
        let change = UseChange { added: SegmentUse { bytes, end: 0 }, removed_bytes: 0 };

        let mut batch = Batch::new();
        self.put_segment_usage(&mut batch, UseChanges(BTreeMap::from([(segment, change)])))?;
        self.write(batch, Durability::Buffered)
    }

    /// Lowers a segment's recorded end offset to `end`.
    pub fn shorten_segment(&self, segment: u32, end: u64) -> Result<(), KeyValueError> {
        let mut batch = Batch::new();
        put_use(&mut batch, segment, SegmentUse { end, ..self.segment_use(segment)? });
        self.write(batch, Durability::Buffered)
    }

    /// Adds the new usage of each changed segment to `batch`.
    pub(super) fn put_segment_usage(
        &self,
        batch: &mut Batch,
        changes: UseChanges,
    ) -> Result<(), KeyValueError> {
        for (segment, UseChange { added, removed_bytes }) in changes.0 {
            let usage = self.segment_use(segment)?;
            let bytes = (usage.bytes + added.bytes).saturating_sub(removed_bytes);
            put_use(batch, segment, SegmentUse { bytes, end: usage.end.max(added.end) });
        }
        Ok(())
    }

    /// Returns the usage of one segment.
    pub fn segment_use(&self, segment: u32) -> Result<SegmentUse, KeyValueError> {
        self.pairs
            .get(&encode_key(segment))?
            .map_or(Ok(SegmentUse::default()), |value| decode_use(&value))
    }
}

/// Writes a segment's usage to `batch`, or deletes its row if no bytes are used.
fn put_use(batch: &mut Batch, segment: u32, usage: SegmentUse) {
    match usage.bytes {
        0 => batch.delete(encode_key(segment)),
        bytes => {
            batch.put(encode_key(segment), [bytes.to_le_bytes(), usage.end.to_le_bytes()].concat())
        }
    }
}

fn encode_key(segment: u32) -> Vec<u8> {
    [&[SEGMENT_TABLE][..], &segment.to_be_bytes()].concat()
}

/// Decodes the segment number that follows the one-byte table prefix.
fn decode_key(key: &[u8]) -> Result<u32, KeyValueError> {
    key.get(1..)
        .and_then(|number| number.try_into().ok())
        .map(u32::from_be_bytes)
        .ok_or_else(damaged)
}

fn decode_use(value: &[u8]) -> Result<SegmentUse, KeyValueError> {
    if value.len() != 2 * size_of::<u64>() {
        return Err(damaged());
    }
    Ok(SegmentUse { bytes: u64_at(value, 0), end: u64_at(value, 8) })
}
