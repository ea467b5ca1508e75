//! Group commit: records that were completed while the disk was busy become durable together.
//!
//! A flush takes all waiting records, writes their last pieces, syncs each of their segments once (and the directory, if a
//! segment is new), adds the records to the index, and then replies to their writers. After a failed fdatasync the content of
//! the disk is unknown, so the store accepts no more work.

use super::StoreError;
use super::index::{IndexedRecord, Location};
use super::record::Header;
use super::shared::SharedStore;
use super::write_claims::WriteClaim;
use super::writer::{Piece, Region};
use crate::disk::buffer::DIRECT_BYTES_MIN;
use dfs_core::checksum::Digest;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// A record that is written except for its last piece, and not durable yet.
pub struct Sealed {
    pub region: Region,
    pub claim: WriteClaim,
    pub last: Piece,
    pub header: Header,
    /// The damaged record of the same chunk that this record replaces, if there is one.
    pub replaces: Option<Location>,
    pub checksum: Digest,
    pub done: oneshot::Sender<Result<(), StoreError>>,
}

impl Sealed {
    /// Ends the write of a record: lets other writers write the same chunk, and then reports `outcome` to the writer.
    fn complete(self, outcome: Result<(), StoreError>) {
        drop((self.region, self.claim));
        let _ = self.done.send(outcome);
    }
}

impl SharedStore {
    /// Queues a record for the next flush.
    pub fn enqueue(self: &Arc<Self>, sealed: Sealed) {
        let shared = self.clone();
        self.sealed.add(sealed, async move |batch| {
            let outcomes = shared.flushes.clone().run(move || shared.write_and_flush(batch)).await;
            outcomes.into_iter().flatten().for_each(|(sealed, outcome)| sealed.complete(outcome));
        });
    }

    fn write_and_flush(&self, mut batch: Vec<Sealed>) -> Vec<(Sealed, Result<(), StoreError>)> {
        batch.sort_by_key(|sealed| sealed.header.position);
        let write = |run: &[Sealed]| {
            let pieces: Vec<IoSlice<'_>> = run.iter().map(|sealed| IoSlice::new(&sealed.last.buffer)).collect();
            vec![self.write(&run[0].region.segment, run[0].last.offset, &pieces); run.len()]
        };
        let writes: Vec<_> = batch.chunk_by(Sealed::shares_write_with).flat_map(write).collect();
        let (written, mut outcomes): (Vec<_>, Vec<_>) =
            batch.into_iter().zip(writes).partition(|(_, write)| write.is_ok());
        let mut written: Vec<Sealed> = written.into_iter().map(|(sealed, _)| sealed).collect();
        if !written.is_empty() {
            written.iter_mut().for_each(|sealed| sealed.region.keep());
            let flushed = self.flush(&written);
            outcomes.extend(written.into_iter().map(|sealed| (sealed, flushed)));
        }
        outcomes
    }

    fn flush(&self, batch: &[Sealed]) -> Result<(), StoreError> {
        let synced = if self.is_failed() {
            Err(StoreError::Failed)
        } else {
            self.sync(batch).map_err(|error| self.fail(&error, "make chunks durable"))
        };
        if synced.is_err() {
            batch.iter().for_each(Sealed::disown);
            return synced;
        }
        let replaced =
            |sealed: &Sealed| sealed.replaces.map(|location| IndexedRecord { key: sealed.header.key, location });
        let replaced: Vec<IndexedRecord> = batch.iter().filter_map(replaced).collect();
        let mut totals = *self.totals.lock();
        replaced.iter().for_each(|damaged| totals.subtract(&damaged.location.layout));
        batch.iter().for_each(|sealed| totals.add(sealed.header.position, &sealed.header.layout));
        self.index
            .commit(batch.iter().map(|sealed| (sealed.header.key, sealed.location())), &replaced, &totals)
            .map_err(|error| self.fail(&error, "enter chunks into the index"))?;
        *self.totals.lock() = totals;
        for sealed in batch {
            self.damaged.remove(&sealed.header.key);
        }
        let bytes = batch.iter().map(|sealed| sealed.header.layout.record_length).sum();
        self.unsaved_bytes.fetch_add(bytes, Ordering::AcqRel);
        if replaced.is_empty() { Ok(()) } else { self.close_holes(replaced) }
    }

    fn sync(&self, batch: &[Sealed]) -> io::Result<()> {
        let segments: BTreeMap<u32, _> =
            batch.iter().map(|sealed| (sealed.region.segment.number, &sealed.region.segment)).collect();
        segments.values().try_for_each(|segment| segment.file.sync_data())?;
        self.segments.sync_names(segments.values().copied())
    }
}

impl Sealed {
    /// Returns true if the last pieces of two records are side by side, and too small for direct IO.
    fn shares_write_with(&self, next: &Sealed) -> bool {
        self.region.segment.number == next.region.segment.number
            && self.last.offset + self.last.buffer.len() as u64 == next.last.offset
            && self.last.buffer.len().max(next.last.buffer.len()) < DIRECT_BYTES_MIN
    }

    fn location(&self) -> Location {
        Location {
            position: self.header.position,
            layout: self.header.layout,
            sequence: self.header.sequence,
            checksum: self.checksum,
        }
    }

    /// Marks a record as invalid on the disk, if possible, because its fdatasync failed. Its data may be only in the
    /// page cache, where the next process would find it and consider it durable.
    fn disown(&self) {
        let _ = self.region.segment.invalidate(&self.header);
    }
}
