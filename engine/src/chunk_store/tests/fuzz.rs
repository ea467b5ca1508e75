//! Fuzzes the records in a segment file, through the recovery that reads them at a start.

use super::super::identity::Identity;
use super::super::inspect::{self, StoredRecord};
use super::super::record::{Header, Layout, Owner, Position, RecordKey, State, Trailer};
use super::super::recovery::recover;
use super::super::segment;
use super::machine::Machine;
use crate::chunk_store::conformance::{Place, chunk};
use crate::report_outbox::ReportOutbox;
use dfs_core::checksum::{ChunkSums, crc32c};
use dfs_core::id::{Epoch, StoreId};
use dfs_fuzz::Input;
use dfs_transport::world::World;
use std::io::{ErrorKind, IoSlice};

const OWNER: Owner = Owner { store: StoreId(1), mark: 2 };
const RECORDS: usize = 3;

/// Sometimes changes bytes that end with their CRC, and then computes the CRC again.
fn mutate_and_seal(bytes: &mut [u8], input: &mut Input<'_>) {
    if input.one_in(5) {
        let (content, crc) = bytes.split_last_chunk_mut().unwrap();
        input.mutate_in_place(content);
        *crc = crc32c(content).to_le_bytes();
    }
}

/// Appends a record to a segment. Records can have the same key.
fn append_record(segment: &mut Vec<u8>, input: &mut Input<'_>) {
    let payload = vec![7; [1, 100, 5000][input.below(3)]];
    let key = RecordKey { chunk: chunk(input.below(RECORDS) as u64), epoch: Epoch(input.number() as u32) };
    let (sums, sequence, start) = (ChunkSums::of(&payload), input.number(), segment.len());
    let (layout, position) = (Layout::of(sums.length), Position { segment: 0, offset: start as u64 });
    let mut header = Header { state: State::Live, owner: OWNER, key, layout, position, sequence }.encode();
    let mut trailer = Trailer { key, sequence, checksum: sums.checksum(), sums }.encode();
    mutate_and_seal(&mut header, input);
    mutate_and_seal(&mut trailer, input);
    segment.extend([&header[..], &payload, &trailer].concat());
    segment.resize(start + layout.record_length as usize, 0);
}

#[test]
fn chunk_records_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let (machine, world) = (Machine::new(), World::production("test"));
        let Place { scope, disk, index, .. } = machine.place(&world);
        Identity { owner: OWNER, membership: None }.save(&*disk).unwrap();
        if input.one_in(4) {
            machine.with_file("STORE", |bytes| mutate_and_seal(bytes, input));
        }
        let mut bytes = Vec::new();
        (0..RECORDS).for_each(|_| append_record(&mut bytes, input));
        if input.one_in(4) {
            input.mutate(&mut bytes);
        }
        disk.open(&segment::path(0), true).unwrap().write_at(0, &[IoSlice::new(&bytes)]).unwrap();

        let found = match inspect::records(&*disk, &mut Default::default()) {
            Err(error) if error.kind() == ErrorKind::Unsupported => return false,
            found => found.unwrap(),
        };
        let whole = found.iter().filter_map(StoredRecord::whole).count();
        let recovered = recover(&scope, &disk, index, OWNER, ReportOutbox::default());
        assert!(recovered.is_ok(), "no record of a known version can keep a store from starting");
        whole == RECORDS
    });
}

#[test]
fn a_record_of_an_unknown_version_keeps_the_store_from_starting_and_is_not_changed() {
    let (machine, world) = (Machine::new(), World::production("test"));
    let Place { scope, disk, index, .. } = machine.place(&world);
    Identity { owner: OWNER, membership: None }.save(&*disk).unwrap();
    let (key, layout) = (RecordKey { chunk: chunk(0), epoch: Epoch(1) }, Layout::of(100));
    let position = Position { segment: 0, offset: 0 };
    let mut header = Header { state: State::Live, owner: OWNER, key, layout, position, sequence: 1 }.encode();
    header[8] += 1;
    let (content, crc) = header.split_last_chunk_mut().unwrap();
    *crc = crc32c(content).to_le_bytes();
    let mut bytes = header.to_vec();
    bytes.resize(layout.record_length as usize, 7);
    disk.open(&segment::path(0), true).unwrap().write_at(0, &[IoSlice::new(&bytes)]).unwrap();

    assert!(recover(&scope, &disk, index, OWNER, ReportOutbox::default()).is_err());
    machine.with_file(&segment::path(0), |kept| assert_eq!(kept[..], bytes[..]));
}
