//! The chunk store of a storage node in a [`SyntheticCluster`].
//!
//! The store's first segments and their index entries are computed when they are read, so they take
//! neither disk space nor memory. Everything above [`Disk`] and [`KeyValueStores`] is the
//! production code. Such a store lasts only as long as its process.

mod disk;
mod index;

use crate::synthetic::{self, FILE_BYTES, SyntheticCluster};
use dfs_core::format::FormatLevel;
use dfs_core::model::token::StoreKey;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{ClusterId, Epoch, NodeId};
use dfs_engine::chunk_store::index::{ChunkIndex, Location, Totals};
use dfs_engine::chunk_store::record::{
    Header, Layout, Owner, PAGE_BYTES, Position, RecordKey, State, StoredChecksum, Trailer,
};
use dfs_engine::chunk_store::{
    DIRECTORY, Identity, SEGMENT_BYTES_DEFAULT, SavedKey, StoreMembership, segment_path,
};
use dfs_engine::directory_level;
use dfs_engine::disk::Disk;
use dfs_engine::key_value::{KeyValueError, KeyValueStores};
use disk::SyntheticDisk;
use index::SyntheticIndex;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

/// The number of records in a full segment. Each takes one page.
const SEGMENT_RECORDS: u64 = SEGMENT_BYTES_DEFAULT / PAGE_BYTES;
/// The number of records that [`SyntheticStore::write_segments`] writes at once.
const RECORDS_PER_WRITE: usize = 256;

/// The generated records of one storage node. They are numbered from zero, in key order.
#[derive(Clone, Copy, Debug)]
pub struct SyntheticStore {
    cluster: SyntheticCluster,
    node: NodeId,
    record_count: u64,
}

impl SyntheticStore {
    /// Describes the store of `node`.
    #[must_use]
    pub fn new(cluster: SyntheticCluster, node: NodeId) -> SyntheticStore {
        SyntheticStore { cluster, node, record_count: cluster.replica_count(node) }
    }

    /// Gives an empty data directory this store's identity. Blocks the thread.
    ///
    /// With a `cluster`, the node behaves as after a restart, and checks its disk. Without one, it
    /// behaves like a new node.
    ///
    /// # Errors
    /// The directory already has a store, or the disk failed.
    pub fn create(self, disk: &dyn Disk, cluster: Option<ClusterId>) -> io::Result<()> {
        if Identity::load(disk)?.is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        // The node gets its real key when it registers.
        let membership = cluster.map(|id| StoreMembership {
            cluster: id.into(),
            key: SavedKey::Token(StoreKey([0; 32])),
        });
        directory_level::write(disk, FormatLevel::NEWEST)?;
        disk.create_directory(DIRECTORY)?;
        Identity { owner: self.owner(), membership }.save(disk)
    }

    /// Writes the records as real files, for an ordinary storage node. Blocks the thread.
    ///
    /// # Errors
    /// The disk failed.
    pub fn write_segments(self, disk: &dyn Disk) -> io::Result<()> {
        for number in self.segments() {
            let file = disk.open_or_create(&segment_path(number))?;

            let records = self.records_in(number);
            for first in records.clone().step_by(RECORDS_PER_WRITE) {
                let batch = (first..records.end).take(RECORDS_PER_WRITE);
                let pages: Vec<Vec<u8>> = batch.map(|record| self.page(record)).collect();
                let offset = self.location(first).position.offset;
                file.write_at(offset, &[IoSlice::new(&pages.concat())])?;
            }
            file.sync_data()?;
        }
        Ok(())
    }

    /// Returns a disk that has the generated segments, and its other files in `directory`.
    #[must_use]
    pub fn disk(self, directory: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(SyntheticDisk { store: self, directory })
    }

    /// Returns the key-value store with the index of the generated segments.
    ///
    /// # Errors
    /// The chunk index refused one of its own values.
    pub fn index(self) -> Result<Arc<dyn KeyValueStores>, KeyValueError> {
        let pairs = Arc::new(SyntheticIndex::new(self));
        let index = ChunkIndex::new(self.owner().store, pairs.clone());
        let next_segment = self.segments().end;
        let totals = Totals {
            chunks: self.record_count,
            bytes: self.record_count * PAGE_BYTES,
            next_segment,
        };

        // Commit each segment's last record, which sets the segment's end. Only count the others.
        for number in self.segments() {
            let records = self.records_in(number);
            let last = records.end - 1;
            index.commit([(self.key(last), self.location(last))], &[], &totals)?;
            index.keep(number, (last - records.start) * PAGE_BYTES)?;
        }

        index.save_checkpoint(Position { segment: next_segment, offset: 0 })?;
        Ok(pairs)
    }

    fn owner(self) -> Owner {
        Owner { store: self.cluster.store(self.node), mark: self.node.0.into() }
    }

    fn segments(self) -> Range<u32> {
        0..self.record_count.div_ceil(SEGMENT_RECORDS) as u32
    }

    fn records_in(self, segment: u32) -> Range<u64> {
        let first = u64::from(segment) * SEGMENT_RECORDS;
        first..self.record_count.min(first + SEGMENT_RECORDS)
    }

    fn file(self, record: u64) -> u64 {
        self.cluster.file_on(self.node, record)
    }

    fn key(self, record: u64) -> RecordKey {
        RecordKey { chunk: synthetic::chunk_id(self.file(record)), epoch: Epoch::FIRST }
    }

    fn location(self, record: u64) -> Location {
        let position = Position {
            segment: (record / SEGMENT_RECORDS) as u32,
            offset: record % SEGMENT_RECORDS * PAGE_BYTES,
        };
        let checksum = StoredChecksum::Plain(synthetic::checksum(self.file(record)));
        Location { position, layout: Layout::of(FILE_BYTES), sequence: record, checksum }
    }

    /// Returns a record's bytes: its header, payload, trailer and padding.
    fn page(self, record: u64) -> Vec<u8> {
        let key = self.key(record);
        let Location { position, layout, sequence, .. } = self.location(record);
        assert_eq!(layout.record_length, PAGE_BYTES);

        let owner = self.owner();
        let header = Header { state: State::Live, owner, key, layout, position, sequence };
        let payload = synthetic::content(self.file(record));
        let checksum = synthetic::checksum(self.file(record));
        let trailer = Trailer { key, sequence, sums: ChunkSums::of(&payload), checksum };

        let mut page = [&header.encode()[..], &payload[..], &trailer.encode()[..]].concat();
        page.resize(PAGE_BYTES as usize, 0);
        page
    }
}
