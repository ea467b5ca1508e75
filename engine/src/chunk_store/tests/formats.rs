//! Checks that a storage node's on-disk formats match the recorded ones.
//!
//! This covers records, the index and the small files. See `support/formats/README.md`.

use super::machine::Machine;
use crate::chunk_store::identity::{Identity, StoreMembership};
use crate::chunk_store::index::{ChunkIndex, IndexedRecord, Location, StopRecord, Totals};
use crate::chunk_store::record::{Header, Layout, Owner, Position, RecordKey, State, Trailer};
use crate::directory_level;
use crate::key_value::KeyValueStores;
use crate::key_value::memory::MemoryStores;
use crate::revocation_file;
use dfs_core::format::FormatLevel;
use dfs_core::model::ScanKind;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::StoreId;
use dfs_formats::Catalog;
use std::ops::Bound::Unbounded;

const OWNER: Owner = Owner { store: StoreId(1), mark: 2 };
const POSITION: Position = Position { segment: 3, offset: 4096 };

/// Compares a storage node's on-disk encodings with the recorded ones.
#[test]
fn encodings_are_as_recorded() {
    let mut catalog = Catalog::default();
    let (chunk, epoch) = catalog.sample().value;
    add_records(&mut catalog, RecordKey { chunk, epoch });
    add_index(&mut catalog, RecordKey { chunk, epoch });
    add_files(&mut catalog);
    catalog.check("storage");
}

/// Adds the encoded header and trailer of a small and a large record to the format catalog.
fn add_records(catalog: &mut Catalog, key: RecordKey) {
    for (state, length) in [(State::Live, 10), (State::Dead, 100_000)] {
        let header = Header {
            state,
            owner: OWNER,
            key,
            layout: Layout::of(length),
            position: POSITION,
            sequence: 4,
        };
        assert_eq!(Header::decode(&header.encode(), &OWNER, POSITION), Some(header));
        catalog.bytes(format!("record of {length} bytes, header {state:?}"), header.encode());

        let sums = ChunkSums::of(&vec![5; length as usize]);
        let trailer = Trailer { key, sequence: 4, checksum: sums.checksum(), sums };
        catalog.bytes(format!("record of {length} bytes, trailer"), trailer.encode());
        assert_eq!(Trailer::decode(&trailer.encode(), length), Some(trailer));
    }
}

/// Adds one index row of each kind to the format catalog. The numbers are arbitrary.
fn add_index(catalog: &mut Catalog, key: RecordKey) {
    let pairs = MemoryStores::default().open("index").unwrap();
    let index = ChunkIndex::new(OWNER.store, pairs.clone());
    let location = Location {
        position: POSITION,
        layout: Layout::of(10),
        sequence: 4,
        checksum: Digest([5; 32]),
    };
    index.commit([(key, location)], &[], &Totals { chunks: 6, bytes: 7, next_segment: 8 }).unwrap();
    index.add_holes(&[IndexedRecord { key, location }]).unwrap();
    index.save_freed(9).unwrap();
    index.save_log_position(catalog.sample().value).unwrap();
    index.save_scan_record(ScanKind::Scrub, &catalog.sample().value).unwrap();
    index
        .save_stop(&StopRecord { stop: catalog.sample().value, blank_tail: Some(POSITION) })
        .unwrap();
    index.save_checkpoint(POSITION).unwrap();

    // Count the kinds of rows in the index's source, so that a new kind cannot be forgotten here.
    let rows = pairs.scan(Unbounded, Unbounded, usize::MAX).unwrap();
    let source = include_str!("../index.rs");
    let kinds = source.matches("_KEY: [u8").count() + source.matches("_TABLE: u8").count();
    assert_eq!(rows.len(), kinds, "`add_index` must write one row of each kind");
    for (key, value) in rows {
        catalog.bytes(format!("index {:02} key", key[0]), &key);
        catalog.bytes(format!("index {:02} value", key[0]), value);
    }
}

/// Adds a store's identity, revocation and format-level files to the format catalog.
fn add_files(catalog: &mut Catalog) {
    let machine = Machine::new();
    let (cluster, key, revocations) = catalog.sample().value;
    Identity { owner: OWNER, membership: Some(StoreMembership { cluster, key }) }
        .save(&*machine.disk())
        .unwrap();
    revocation_file::save(&*machine.disk(), &[revocations]).unwrap();

    // Write a very high level: every release must be able to read it in order to refuse the
    // directory.
    directory_level::write(&*machine.disk(), FormatLevel(300)).unwrap();

    for path in ["STORE", "STORE.copy", "revocations", "FORMAT", "FORMAT.copy"] {
        machine.with_file(path, |bytes| catalog.bytes(format!("file {path}"), bytes));
    }
}
