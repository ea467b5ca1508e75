//! Tests which data the log files keep after power failures and disk damage.

use super::super::LogOpenError;
use super::super::group::SECTOR_BYTES;
use super::super::record::Record;
use super::super::segments::{DIRECTORY, Segments, path};
use crate::chunk_store::tests::machine::Machine;
use crate::disk::Disk;
use crate::disk::directory::DirectoryDisk;
use crate::raft::codec::{LogIdForm, VoteForm};
use crate::raft::types::MemberId;
use dfs_core::id::NodeId;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

const NODE: NodeId = NodeId(1);
const SEGMENT: u64 = 64 * 1024;

/// A change of the log.
#[derive(Clone, Debug)]
enum Step {
    Append { term: u64, first: u64, count: u64, bytes: usize },
    Vote(u64),
    Truncate(u64),
    Purge { term: u64, upto: u64 },
}

/// The expected content of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct Expected {
    vote: Option<u64>,
    purged: Option<u64>,
    last: Option<u64>,
    entries: Vec<(u64, Vec<u8>)>,
}

fn id(term: u64, index: u64) -> LogIdForm {
    LogIdForm { term, index }
}

/// Returns the content of an entry. Some entries contain more consecutive zeros than a sector has bytes.
fn content(term: u64, index: u64, bytes: usize) -> Vec<u8> {
    let byte = if index.is_multiple_of(3) { 0 } else { (term * 31 + index) as u8 };
    vec![byte; bytes]
}

fn apply(log: &mut Segments, step: &Step) -> std::io::Result<()> {
    let entries: Vec<(LogIdForm, Vec<u8>)> = match *step {
        Step::Append { term, first, count, bytes } => {
            (first..first + count).map(|index| (id(term, index), content(term, index, bytes))).collect()
        }
        _ => Vec::new(),
    };
    let group = match *step {
        Step::Append { .. } => entries.iter().map(|(id, bytes)| Record::Entry(*id, bytes)).collect(),
        Step::Vote(term) => vec![Record::Vote(VoteForm { term, committed: false, node: MemberId::default() })],
        Step::Truncate(after) => vec![Record::Truncate(Some(id(1, after)))],
        Step::Purge { term, upto } => vec![Record::Purge(id(term, upto))],
    };
    log.append(group, None)
}

impl Expected {
    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append { term, first, count, bytes } => {
                self.entries.extend((first..first + count).map(|index| (index, content(term, index, bytes))));
                self.last = Some(first + count - 1);
            }
            Step::Vote(term) => self.vote = Some(term),
            Step::Truncate(after) => {
                self.entries.retain(|(index, _)| *index <= after);
                self.last = Some(after);
            }
            Step::Purge { upto, .. } => {
                self.entries.retain(|(index, _)| *index > upto);
                (self.purged, self.last) = (Some(upto), self.last.max(Some(upto)));
            }
        }
    }

    fn of(log: &Segments) -> Expected {
        let first = log.head.purged.map_or(0, |purged| purged.index + 1);
        let last = log.head.last.map_or(0, |last| last.index);
        let entries = log.index.read(first..last + 1, usize::MAX).unwrap();
        Expected {
            vote: log.head.vote.map(|vote| vote.term),
            purged: log.head.purged.map(|purged| purged.index),
            last: log.head.last.map(|last| last.index),
            entries: (log.index.first().unwrap_or(first).max(first)..).zip(entries).collect(),
        }
    }
}

fn steps() -> Vec<Step> {
    let append = |term, first, count, bytes| Step::Append { term, first, count, bytes };
    vec![
        append(1, 0, 1, 10),
        Step::Vote(1),
        append(1, 1, 20, 700),
        append(1, 21, 3, 9_000),
        Step::Truncate(22),
        append(2, 23, 30, 900),
        Step::Vote(3),
        append(3, 53, 4, 12_000),
        Step::Purge { term: 2, upto: 40 },
        append(3, 57, 2, 3_000),
        Step::Truncate(55),
        append(4, 56, 1, 100_000),
        Step::Purge { term: 4, upto: 56 },
        append(5, 57, 1, 600),
        Step::Purge { term: 6, upto: 90 },
        append(6, 91, 2, 40),
    ]
}

fn open(disk: Arc<dyn Disk>) -> Result<Segments, LogOpenError> {
    Ok(Segments::open(disk, SEGMENT)?.expect("there is a log"))
}

#[test]
fn a_power_cut_at_any_step_loses_nothing_that_was_acknowledged_and_never_prevents_a_start() {
    let mut cuts = 0;
    for seed in 0..6 {
        for operations in seed % 3.. {
            let machine = Machine::new();
            let mut log = Segments::create(machine.disk(), 7, NODE, SEGMENT).unwrap();
            machine.cut_after(1 + operations);
            let mut expected = Expected::default();
            let unfinished = steps().into_iter().find(|step| {
                let done = apply(&mut log, step).is_ok();
                if done {
                    expected.apply(step);
                }
                !done
            });
            let Some(unfinished) = unfinished else { break };
            cuts += 1;
            machine.crash(seed * 1000 + operations);
            let mut log = open(machine.disk()).unwrap_or_else(|error| panic!("{seed} {operations}: {error}"));
            let mut with_unfinished = expected.clone();
            with_unfinished.apply(&unfinished);
            let found = Expected::of(&log);
            assert!(
                found == expected || found == with_unfinished,
                "seed {seed}, operation {operations}, {unfinished:?}"
            );
            // The log can be written and read again.
            let next = found.last.map_or(0, |last| last + 1);
            apply(&mut log, &Step::Append { term: 9, first: next, count: 3, bytes: 5_000 }).unwrap();
            let written = Expected::of(&log);
            machine.crash(seed);
            assert_eq!(Expected::of(&open(machine.disk()).unwrap()), written);
        }
    }
    assert!(cuts > 300, "{cuts} cuts");
}

/// A log in a real directory, and the position of its last group.
struct OnDisk {
    directory: TempDir,
    expected: Expected,
    before_last: Expected,
    segment: u64,
    last_group: std::ops::Range<usize>,
}

impl OnDisk {
    fn new() -> OnDisk {
        let directory = tempfile::tempdir().unwrap();
        let mut log = Segments::create(disk(directory.path()), 7, NODE, SEGMENT).unwrap();
        let (mut expected, mut before_last, mut start) = (Expected::default(), Expected::default(), 0);
        // The last write is in the same segment as the one before it.
        let last = Step::Append { term: 3, first: 53, count: 3, bytes: 1500 };
        for step in steps()[..7].iter().chain([&last]) {
            (before_last, start) = (expected.clone(), log.end);
            apply(&mut log, step).unwrap();
            expected.apply(step);
        }
        let segment = log.segments.back().unwrap().number;
        OnDisk { directory, expected, before_last, segment, last_group: start as usize..log.end as usize }
    }

    fn file(&self, segment: u64) -> std::path::PathBuf {
        self.directory.path().join(path(segment))
    }

    /// Opens the log after `change` has changed the bytes of a segment, and then restores the segment.
    fn open_with(&self, segment: u64, change: impl FnOnce(&mut Vec<u8>)) -> Result<Expected, LogOpenError> {
        let before = std::fs::read(self.file(segment)).unwrap();
        let mut bytes = before.clone();
        change(&mut bytes);
        std::fs::write(self.file(segment), bytes).unwrap();
        let found = open(disk(self.directory.path())).map(|log| Expected::of(&log));
        std::fs::write(self.file(segment), before).unwrap();
        found
    }
}

fn disk(directory: &Path) -> Arc<dyn Disk> {
    Arc::new(DirectoryDisk::open(directory).unwrap())
}

#[test]
fn a_missing_sector_or_page_of_the_last_write_ends_the_log_before_it() {
    let log = OnDisk::new();
    assert_eq!(log.open_with(log.segment, |_| {}).unwrap(), log.expected);
    for size in [SECTOR_BYTES, 4096, log.last_group.len()] {
        for start in log.last_group.clone().step_by(SECTOR_BYTES) {
            let end = (start + size).min(log.last_group.end);
            let found = log.open_with(log.segment, |bytes| bytes[start..end].fill(0)).unwrap();
            assert_eq!(found, log.before_last, "{size} bytes at {start}");
        }
    }
}

#[test]
fn damage_that_may_hide_an_acknowledged_entry_is_found() {
    let log = OnDisk::new();
    let is_damaged = |found: Result<Expected, LogOpenError>| matches!(found, Err(LogOpenError::Damaged));
    // Any flipped bit is detected, except in the padding of a group, which contains no data.
    let (mut harmless, mut hidden) = (0, 0);
    for segment in 0..=log.segment {
        let written = if segment == log.segment { log.last_group.end } else { SEGMENT as usize / 2 };
        for byte in (0..written).step_by(97) {
            match log.open_with(segment, |bytes| bytes[byte] ^= 16) {
                Ok(found) => {
                    assert_eq!(found, log.expected, "byte {byte} of segment {segment}");
                    harmless += 1;
                }
                found => {
                    assert!(is_damaged(found));
                    hidden += 1;
                }
            }
        }
    }
    assert!(hidden > 10 * harmless, "{hidden} and {harmless}");
    // A sector is missing in an earlier write or in an earlier segment.
    let earlier = log.last_group.start - SECTOR_BYTES;
    assert!(is_damaged(log.open_with(log.segment, |bytes| bytes[earlier..][..SECTOR_BYTES].fill(0))));
    assert!(is_damaged(log.open_with(0, |bytes| bytes[1024..][..SECTOR_BYTES].fill(0))));
    // A file is truncated or missing.
    assert!(is_damaged(log.open_with(log.segment, |bytes| bytes.truncate(log.last_group.end - 1))));
    let moved = log.directory.path().join("moved");
    for segment in 0..log.segment {
        std::fs::rename(log.file(segment), &moved).unwrap();
        assert!(is_damaged(open(disk(log.directory.path())).map(|log| Expected::of(&log))), "segment {segment}");
        std::fs::rename(&moved, log.file(segment)).unwrap();
    }
}

#[test]
fn purged_segments_are_removed_and_the_vote_outlives_them() {
    let directory = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(directory.path().join(DIRECTORY)).unwrap().count();
    let mut log = Segments::create(disk(directory.path()), 7, NODE, SEGMENT).unwrap();
    apply(&mut log, &Step::Vote(5)).unwrap();
    for first in 0..40 {
        apply(&mut log, &Step::Append { term: 1, first, count: 1, bytes: 9_000 }).unwrap();
    }
    assert!(files() > 5);
    apply(&mut log, &Step::Purge { term: 1, upto: 38 }).unwrap();
    assert_eq!(files(), 1);
    let found = Expected::of(&open(disk(directory.path())).unwrap());
    assert_eq!((found.vote, found.purged, found.entries.len()), (Some(5), Some(38), 1));
}
