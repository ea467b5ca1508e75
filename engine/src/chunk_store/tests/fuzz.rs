//! Fuzzes the recovery that reads the records of a segment file at startup.

use super::super::identity::Identity;
use super::super::inspect::{self, StoredRecord};
use super::super::record::{Header, Layout, Owner, Position, RecordKey, State, Trailer};
use super::super::recovery::recover;
use super::super::segment;
use super::machine::Machine;
use crate::chunk_store::conformance::{Place, chunk};
use crate::report_outbox::ReportOutbox;
use dfs_core::types::checksum::{ChunkSums, crc32c};
use dfs_core::types::id::{Epoch, StoreId};
use dfs_fuzz::Input;
use dfs_transport::world::World;
use std::io::{ErrorKind, IoSlice};

const OWNER: Owner = Owner { store: StoreId(1), mark: 2 };
const RECORDS: usize = 3;

/// Mutates a header, trailer or file one time in five, and recomputes the CRC at its end.
fn mutate_with_checksums(bytes: &mut [u8], input: &mut Input<'_>) {
    if input.one_in(5) {
        let (content, crc) = bytes.split_last_chunk_mut().unwrap();
        input.mutate_in_place(content);
        *crc = crc32c(content).to_le_bytes();
    }
}

/// Appends a record to a segment. Records can have the same key.
fn append_record(segment: &mut Vec<u8>, input: &mut Input<'_>) {
    let payload = vec![7; [1, 100, 5000][input.below(3)]];
    let key = RecordKey {
        chunk: chunk(input.below(RECORDS) as u64),
        epoch: Epoch(input.number() as u32),
    };
    let sums = ChunkSums::of(&payload);
    let sequence = input.number();
    let start = segment.len();
    let layout = Layout::of(sums.length);
    let position = Position { segment: 0, offset: start as u64 };

    let mut header =
        Header { state: State::Live, owner: OWNER, key, layout, position, sequence }.encode();
    let mut trailer = Trailer { key, sequence, checksum: sums.checksum(), sums }.encode();
    mutate_with_checksums(&mut header, input);
    mutate_with_checksums(&mut trailer, input);

    segment.extend([&header[..], &payload, &trailer].concat());
    segment.resize(start + layout.record_length as usize, 0);
}

/// Recovery accepts any mutated records of a known version. A run returns true if all are intact.
#[test]
fn chunk_records_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let machine = Machine::new();
        let world = World::production("test");
        let Place { scope, disk, index, .. } = machine.place(&world);
        Identity { owner: OWNER, membership: None }.save(&*disk).unwrap();
        if input.one_in(4) {
            machine.with_file("STORE", |bytes| mutate_with_checksums(bytes, input));
        }

        let mut bytes = Vec::new();
        for _ in 0..RECORDS {
            append_record(&mut bytes, input);
        }
        if input.one_in(4) {
            input.mutate(&mut bytes);
        }
        disk.open_or_create(&segment::path(0))
            .unwrap()
            .write_at(0, &[IoSlice::new(&bytes)])
            .unwrap();

        let records = match inspect::records(&*disk, None, &mut Default::default()) {
            Err(error) if error.kind() == ErrorKind::Unsupported => return false,
            records => records.unwrap(),
        };
        let intact_count = records.iter().filter_map(StoredRecord::whole).count();

        let recovery = recover(&scope, &disk, index, OWNER, ReportOutbox::default());
        assert!(recovery.is_ok(), "no record of a known version can keep a store from starting");
        intact_count == RECORDS
    });
}

#[test]
fn a_record_of_an_unknown_version_keeps_the_store_from_starting_and_is_not_changed() {
    let machine = Machine::new();
    let world = World::production("test");
    let Place { scope, disk, index, .. } = machine.place(&world);
    Identity { owner: OWNER, membership: None }.save(&*disk).unwrap();

    let key = RecordKey { chunk: chunk(0), epoch: Epoch(1) };
    let layout = Layout::of(100);
    let position = Position { segment: 0, offset: 0 };
    let mut header =
        Header { state: State::Live, owner: OWNER, key, layout, position, sequence: 1 }.encode();

    // Raise the version, and recompute the CRC.
    header[8] += 1;
    let (content, crc) = header.split_last_chunk_mut().unwrap();
    *crc = crc32c(content).to_le_bytes();

    let mut bytes = header.to_vec();
    bytes.resize(layout.record_length as usize, 7);
    disk.open_or_create(&segment::path(0)).unwrap().write_at(0, &[IoSlice::new(&bytes)]).unwrap();

    assert!(recover(&scope, &disk, index, OWNER, ReportOutbox::default()).is_err());
    machine.with_file(&segment::path(0), |stored_bytes| assert_eq!(stored_bytes[..], bytes[..]));
}
