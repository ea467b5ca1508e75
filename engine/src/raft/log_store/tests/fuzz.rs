//! Fuzzes the segment files of the Raft log.

use super::super::group::{self, GroupHeader, SECTOR_BYTES};
use super::super::record::{LogHead, Record};
use super::super::segments::{Segments, path};
use super::super::{ReadLog, SalvagedLog, encode_entry};
use super::{NODE, tick};
use crate::chunk_store::tests::machine::Machine;
use crate::raft::codec::{LogIdForm, VoteForm};
use crate::raft::types::MemberId;
use dfs_core::types::checksum::crc32c;
use dfs_fuzz::Input;
use std::io::IoSlice;
use std::ops::Range;

/// The checksummed bytes of a group's header. The four bytes before them hold the checksum.
const HEADER_FIELDS: Range<usize> = 8..48;

/// Returns the content of a log with two segments: for each, the encoded records of each write.
///
/// The log is valid, except that its last record can have an arbitrary index.
fn segments(input: &mut Input<'_>) -> [Vec<Vec<u8>>; 2] {
    let id = |index| LogIdForm { term: 1, index };
    let entries: Vec<Vec<u8>> = (0..6).map(|index| encode_entry(&tick(1, index))).collect();
    let entry = |index: u64| Record::Entry(id(index), &entries[index as usize]);
    let vote = VoteForm { term: 1, committed: true, node: MemberId::default() };
    // A segment starts with a summary of the log before it. This is the second segment's.
    let head = LogHead {
        vote: Some(vote),
        last: Some(id(2)),
        committed: Some(id(1)),
        ..LogHead::new(NODE)
    };

    let arbitrary_id = id(input.number());
    let last_group = match input.below(8) {
        0..=3 => vec![entry(5)],
        4 => vec![Record::Truncate(Some(arbitrary_id))],
        5 => vec![Record::Purge(arbitrary_id)],
        6 => vec![Record::Committed(arbitrary_id)],
        _ => vec![Record::Truncate(None), Record::Entry(arbitrary_id, &entries[5])],
    };

    let payload = |records: &[Record<'_>]| {
        let mut payload = Vec::new();
        for record in records {
            record.write(&mut payload);
        }
        payload
    };

    [
        vec![
            payload(&[Record::Head(LogHead::new(NODE))]),
            payload(&[Record::Vote(vote), entry(0), entry(1)]),
            payload(&[entry(2), entry(3), Record::Committed(id(1)), Record::Truncate(Some(id(2)))]),
        ],
        vec![
            payload(&[Record::Head(head)]),
            payload(&[entry(3), entry(4), Record::Purge(id(0))]),
            payload(&last_group),
        ],
    ]
}

/// Returns a machine with a mutated log.
///
/// Most mutations happen before the checksums are computed, so that they reach the decoder.
fn machine(input: &mut Input<'_>) -> Machine {
    let machine = Machine::new();
    let mut previous_checksum = 0;
    for (segment, payloads) in (0..).zip(segments(input)) {
        let mut bytes = Vec::new();
        for mut payload in payloads {
            if input.one_in(6) {
                input.mutate(&mut payload);
            }

            let header = GroupHeader {
                log: 7,
                segment,
                offset: bytes.len() as u64,
                previous: previous_checksum,
            };
            let (mut group, checksum) = group::encode(&header, &payload);
            if input.one_in(32) {
                input.mutate_in_place(&mut group[HEADER_FIELDS]);
                let header_crc = crc32c(&group[HEADER_FIELDS]);
                group[4..8].copy_from_slice(&header_crc.to_le_bytes());
            }

            bytes.extend(group);
            previous_checksum = checksum;
        }

        bytes.resize(bytes.len() + SECTOR_BYTES, 0);
        if input.one_in(10) {
            input.mutate(&mut bytes);
        }
        machine
            .disk()
            .open_or_create(&path(segment))
            .unwrap()
            .write_at(0, &[IoSlice::new(&bytes)])
            .unwrap();
    }

    machine
}

/// Reading a mutated Raft log never panics. A run returns true if the log is still fully readable.
#[test]
fn logs_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let disk = machine(input).disk();
        let SalvagedLog { log, problem } = ReadLog::salvage(&*disk).unwrap();
        let Some(log) = log else { return false };
        let entries = log.page(&*disk, 0, usize::MAX).ok();
        if problem.is_some() {
            return false;
        }

        // Opening rewrites the end of the log, and must not change what it contains.
        Segments::open(disk.clone(), 4096, None).unwrap();
        let reopened_log = ReadLog::read(&*disk).unwrap().unwrap();
        assert_eq!(
            (reopened_log.head, &reopened_log.page(&*disk, 0, usize::MAX).ok()),
            (log.head, &entries)
        );
        entries.is_some()
    });
}
