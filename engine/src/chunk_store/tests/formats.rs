//! Checks that a storage node's on-disk formats match the recorded ones.
//!
//! This covers records, the index and the small files. See `support/formats/README.md`.

use super::machine::Machine;
use crate::chunk_store::identity::{Identity, SavedKey, StoreMembership};
use crate::chunk_store::index::{ChunkIndex, IndexedRecord, Location, StopRecord, Totals};
use crate::chunk_store::record::{
    Header, Layout, Owner, Position, RecordKey, State, StoredChecksum, Trailer,
};
use crate::chunk_store::sealed::RecordSealer;
use crate::directory_level;
use crate::key_value::KeyValueStores;
use crate::key_value::memory::MemoryStores;
use crate::revocation_file;
use dfs_core::format::FormatLevel;
use dfs_core::model::ScanKind;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::types::checksum::{ChunkSums, Digest};
use dfs_core::types::id::{ClusterId, NodeId, StoreId};
use dfs_formats::Catalog;
use dfs_transport::cipher::DataKeyOwner;
use dfs_transport::world::{Entropy, EntropySource};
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
    add_encrypted(&mut catalog, RecordKey { chunk, epoch });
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
        checksum: StoredChecksum::Plain(Digest([5; 32])),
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
    Identity {
        owner: OWNER,
        membership: Some(StoreMembership { cluster, key: SavedKey::Token(key) }),
    }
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

/// Makes all salts and keys the same in each run.
struct FixedBytes;

impl EntropySource for FixedBytes {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

/// Adds a record, its index row and the identity file of an encrypted store to the format catalog.
fn add_encrypted(catalog: &mut Catalog, key: RecordKey) {
    let entropy = Entropy::new(FixedBytes);
    let secret = EncryptionKey([6; 32]);
    let layout = Layout::new(10, true);
    let header =
        Header { state: State::Live, owner: OWNER, key, layout, position: POSITION, sequence: 4 };

    let mut payload = [5; 10];
    let sums = ChunkSums::of(&payload);
    let mut sealer = RecordSealer::new(&secret, &header, &entropy);
    sealer.seal_block(&mut payload);
    let (trailer, checksum) =
        sealer.finish(&Trailer { key, sequence: 4, checksum: sums.checksum(), sums });
    catalog
        .bytes("encrypted record".to_owned(), [&header.encode()[..], &payload, &trailer].concat());

    let pairs = MemoryStores::default().open("index").unwrap();
    let index = ChunkIndex::new(OWNER.store, pairs.clone());
    let location = Location { position: POSITION, layout, sequence: 4, checksum };
    index.commit([(key, location)], &[], &Totals { chunks: 6, bytes: 7, next_segment: 8 }).unwrap();
    assert_eq!(index.get(&key).unwrap(), Some(location));
    for (key, value) in pairs.scan(Unbounded, Unbounded, usize::MAX).unwrap() {
        catalog.bytes(format!("encrypted index {:02} value", key[0]), value);
    }

    let machine = Machine::new();
    let owner = DataKeyOwner { cluster: ClusterId(8), node: NodeId(9), store: OWNER.store };
    let key = SavedKey::Wrapped(owner.new_data_key(&secret, &entropy));
    let membership = Some(StoreMembership { cluster: owner.cluster.into(), key });
    Identity { owner: OWNER, membership }.save(&*machine.disk()).unwrap();
    machine.with_file("STORE", |bytes| catalog.bytes("encrypted file STORE".to_owned(), bytes));
}
