//! The records that are known to be damaged.
//!
//! A damaged record is not reported as stored, is reported to the metadata leader as damaged, and
//! can be replaced by the same content.
//!
//! The list is in memory only. After a restart, the next read of a damaged record finds the damage
//! again. A damaged record that recovery finds may be in this list without being in the index.

use super::index::Location;
use super::lost::ShortSegments;
use super::record::RecordKey;
use crate::report_outbox::ReportOutbox;
use dfs_core::wire::membership::Report;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;

/// Maximum number of records in [`DamagedRecords`]. A full list takes a few MiB.
///
/// Reads still detect further damaged records, but do not report them to the metadata leader.
const REMEMBERED_MAX: usize = 65_536;

/// The records (stored chunks) of one chunk store that are known to be damaged.
pub struct DamagedRecords {
    /// The sequence number of each damaged record, which distinguishes it from its replacement.
    records: Mutex<BTreeMap<RecordKey, u64>>,
    /// Missing or truncated segments, whose lost records count as damaged.
    ///
    /// There can be too many such records to list here. They are reported instead when the node
    /// compares its disk with the metadata.
    pub(super) short_segments: ShortSegments,
    pub(super) reports: ReportOutbox,
}

impl DamagedRecords {
    /// Creates an empty list. Damaged records are reported through `reports`.
    #[must_use]
    pub fn new(reports: ReportOutbox) -> DamagedRecords {
        DamagedRecords {
            records: Mutex::default(),
            short_segments: ShortSegments::default(),
            reports,
        }
    }

    /// Adds a damaged record to the list and reports it. Returns true if the record was added.
    ///
    /// `sequence` distinguishes this record from a later replacement with the same key. Does
    /// nothing if the record is already listed, or the list is full.
    pub fn add(&self, key: RecordKey, sequence: u64) -> bool {
        let mut records = self.records.lock();
        let has_space = records.len() < REMEMBERED_MAX || records.contains_key(&key);
        let is_new = has_space && records.insert(key, sequence) != Some(sequence);
        drop(records);
        if !is_new {
            return false;
        }

        let is_reported = self.reports.add(Report::Damaged { chunk: key.chunk, epoch: key.epoch });
        if !is_reported {
            // The outbox refused the report. Forget the record, so that the next read reports it.
            self.remove(&key);
        }
        is_reported
    }

    /// Returns true if the record at this location is known to be damaged.
    #[must_use]
    pub fn contains(&self, key: &RecordKey, location: &Location) -> bool {
        self.short_segments.has_lost(location)
            || self.records.lock().get(key) == Some(&location.sequence)
    }

    /// Returns true if a record with this key is known to be damaged and was not replaced.
    #[must_use]
    pub fn contains_key(&self, key: &RecordKey) -> bool {
        self.records.lock().contains_key(key)
    }

    /// Forgets a record that was replaced or is readable again. Returns true if it was listed.
    pub fn remove(&self, key: &RecordKey) -> bool {
        self.records.lock().remove(key).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk_store::conformance::chunk;
    use dfs_core::types::id::Epoch;

    /// Adding damaged records while their reports are being sent loses no report and does not
    /// deadlock.
    #[test]
    fn one_thread_finds_damage_while_another_sends_the_reports() {
        const RECORDS: u32 = 20_000;
        let damaged = DamagedRecords::new(ReportOutbox::default());

        // The sender skips the report of a record that is no longer listed as damaged.
        let is_obsolete = |report: &Report| match *report {
            Report::Damaged { chunk, epoch } => !damaged.contains_key(&RecordKey { chunk, epoch }),
            _ => false,
        };

        // Each number yields a distinct record, because it serves as the epoch.
        let sequence = 1;
        let add =
            |number| damaged.add(RecordKey { chunk: chunk(0), epoch: Epoch(number) }, sequence);

        std::thread::scope(|threads| {
            let finder = threads.spawn(|| assert!((0..RECORDS).all(add)));
            let mut sent_count = 0;
            while !finder.is_finished() || !damaged.reports.is_empty() {
                let batch_size = u32::try_from(damaged.reports.batch(is_obsolete).len()).unwrap();
                damaged.reports.acknowledge(batch_size);
                sent_count += batch_size;
            }
            assert_eq!(sent_count, RECORDS);
        });
    }
}
