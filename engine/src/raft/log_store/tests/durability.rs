//! Tests which data the log files keep after power failures and disk damage.

use super::super::LogOpenError;
use super::super::group::SECTOR_BYTES;
use super::super::record::Record;
use super::super::recovery::mark_read_failure;
use super::super::segments::{DIRECTORY, Segments, path};
use crate::chunk_store::tests::machine::Machine;
use crate::disk::Disk;
use crate::disk::directory::DirectoryDisk;
use crate::raft::codec::{LogIdForm, VoteForm};
use crate::raft::types::MemberId;
use dfs_core::types::id::NodeId;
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
    /// The index of the last entry, even if that entry was purged.
    last: Option<u64>,
    /// The index and content of each entry.
    entries: Vec<(u64, Vec<u8>)>,
}

fn id(term: u64, index: u64) -> LogIdForm {
    LogIdForm { term, index }
}

/// Returns the content of an entry.
///
/// Every third entry consists of zeros, which the log must not mistake for missing sectors.
fn content(term: u64, index: u64, bytes: usize) -> Vec<u8> {
    let byte = if index.is_multiple_of(3) { 0 } else { (term * 31 + index) as u8 };
    vec![byte; bytes]
}

/// Writes a step's records to the log in one atomic write.
fn apply(log: &mut Segments, step: &Step) -> std::io::Result<()> {
    // Build the entries' bytes first, because the records only borrow them.
    let entries: Vec<(LogIdForm, Vec<u8>)> = match *step {
        Step::Append { term, first, count, bytes } => (first..first + count)
            .map(|index| (id(term, index), content(term, index, bytes)))
            .collect(),
        _ => Vec::new(),
    };

    let group = match *step {
        Step::Append { .. } => {
            entries.iter().map(|(id, bytes)| Record::Entry(*id, bytes)).collect()
        }
        Step::Vote(term) => {
            vec![Record::Vote(VoteForm { term, committed: false, node: MemberId::default() })]
        }
        Step::Truncate(after) => vec![Record::Truncate(Some(id(1, after)))],
        Step::Purge { term, upto } => vec![Record::Purge(id(term, upto))],
    };
    log.append(group, None)
}

impl Expected {
    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append { term, first, count, bytes } => {
                self.entries.extend(
                    (first..first + count).map(|index| (index, content(term, index, bytes))),
                );
                self.last = Some(first + count - 1);
            }
            Step::Vote(term) => self.vote = Some(term),
            Step::Truncate(after) => {
                self.entries.retain(|(index, _)| *index <= after);
                self.last = Some(after);
            }
            Step::Purge { upto, .. } => {
                self.entries.retain(|(index, _)| *index > upto);
                self.purged = Some(upto);
                self.last = self.last.max(Some(upto));
            }
        }
    }

    /// Reads the actual content of a log.
    fn of(log: &Segments) -> Expected {
        let first = log.head.purged.map_or(0, |purged| purged.index + 1);
        let last = log.head.last.map_or(0, |last| last.index);
        let entries = log.index.read(&*log.disk, first..last + 1, usize::MAX).unwrap();

        Expected {
            vote: log.head.vote.map(|vote| vote.term),
            purged: log.head.purged.map(|purged| purged.index),
            last: log.head.last.map(|last| last.index),
            // Pair each entry with its index, counting from the first stored entry that is not
            // purged.
            entries: (log.index.first().unwrap_or(first).max(first)..).zip(entries).collect(),
        }
    }
}

/// Returns a series of changes of every kind, large enough to span several segments.
fn steps() -> Vec<Step> {
    // Appends `count` entries of `bytes` bytes each, starting at the index `first`.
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
    Ok(Segments::open(disk, SEGMENT, None)?.expect("there is a log"))
}

#[test]
fn a_power_cut_at_any_step_loses_nothing_that_was_acknowledged_and_never_prevents_a_start() {
    let log_id = 7;
    let mut cuts = 0;
    for seed in 0..6 {
        for operations in seed % 3.. {
            let machine = Machine::new();
            let mut log = Segments::create(machine.disk(), log_id, NODE, SEGMENT).unwrap();
            machine.cut_after(1 + operations);

            // Apply the steps until the power fails.
            let mut expected = Expected::default();
            let mut unfinished = None;
            for step in steps() {
                if apply(&mut log, &step).is_err() {
                    unfinished = Some(step);
                    break;
                }
                expected.apply(&step);
            }

            // If all steps finished before the cut, this seed has covered every operation.
            let Some(unfinished) = unfinished else { break };
            cuts += 1;

            // After the crash, the log has either all of the unfinished step or none of it.
            machine.crash(seed * 1000 + operations);
            let mut log =
                open(machine.disk()).unwrap_or_else(|error| panic!("{seed} {operations}: {error}"));
            let mut with_unfinished = expected.clone();
            with_unfinished.apply(&unfinished);
            let recovered_content = Expected::of(&log);
            assert!(
                recovered_content == expected || recovered_content == with_unfinished,
                "seed {seed}, operation {operations}, {unfinished:?}"
            );

            // The log can be written and read again.
            let next_index = recovered_content.last.map_or(0, |last| last + 1);
            apply(&mut log, &Step::Append { term: 9, first: next_index, count: 3, bytes: 5_000 })
                .unwrap();
            let extended_content = Expected::of(&log);
            machine.crash(seed);
            assert_eq!(Expected::of(&open(machine.disk()).unwrap()), extended_content);
        }
    }

    assert!(cuts > 300, "{cuts} cuts");
}

/// A log in a real directory, and the position of its last group (one atomic write of records).
struct OnDisk {
    directory: TempDir,
    expected: Expected,
    /// The content before the last group was written.
    before_last: Expected,
    /// The number of the segment that holds the last group.
    segment: u64,
    /// The last group's byte range in its segment.
    last_group: std::ops::Range<usize>,
}

impl OnDisk {
    /// Writes a log of several segments, and remembers its content before and after the last write.
    fn new() -> OnDisk {
        let directory = tempfile::tempdir().unwrap();
        let log_id = 7;
        let mut log = Segments::create(disk(directory.path()), log_id, NODE, SEGMENT).unwrap();
        let mut expected = Expected::default();
        let mut before_last = Expected::default();
        let mut start = 0;

        // The last write is in the same segment as the one before it.
        let last_step = Step::Append { term: 3, first: 53, count: 3, bytes: 1500 };
        for step in steps()[..7].iter().chain([&last_step]) {
            before_last = expected.clone();
            start = log.end;
            apply(&mut log, step).unwrap();
            expected.apply(step);
        }

        let segment = log.active.number;
        OnDisk {
            directory,
            expected,
            before_last,
            segment,
            last_group: start as usize..log.end as usize,
        }
    }

    fn file(&self, segment: u64) -> std::path::PathBuf {
        self.directory.path().join(path(segment))
    }

    /// Reads the log while `change` is applied to a segment, and then restores the segment.
    fn open_with(
        &self,
        segment: u64,
        change: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Expected, LogOpenError> {
        let original = std::fs::read(self.file(segment)).unwrap();
        let mut bytes = original.clone();
        change(&mut bytes);
        std::fs::write(self.file(segment), bytes).unwrap();

        let outcome = open(disk(self.directory.path())).map(|log| Expected::of(&log));
        std::fs::write(self.file(segment), original).unwrap();
        outcome
    }
}

fn disk(directory: &Path) -> Arc<dyn Disk> {
    Arc::new(DirectoryDisk::open(directory).unwrap())
}

/// If a part of the last write is zeroed, as in a torn write, recovery discards just that write.
#[test]
fn a_missing_sector_or_page_of_the_last_write_ends_the_log_before_it() {
    let log = OnDisk::new();
    assert_eq!(log.open_with(log.segment, |_| {}).unwrap(), log.expected);

    for size in [SECTOR_BYTES, 4096, log.last_group.len()] {
        for start in log.last_group.clone().step_by(SECTOR_BYTES) {
            let end = (start + size).min(log.last_group.end);
            let log_content =
                log.open_with(log.segment, |bytes| bytes[start..end].fill(0)).unwrap();
            assert_eq!(log_content, log.before_last, "{size} bytes at {start}");
        }
    }
}

#[test]
fn damage_that_may_hide_an_acknowledged_entry_is_found() {
    let log = OnDisk::new();
    let is_damaged =
        |outcome: Result<Expected, LogOpenError>| matches!(outcome, Err(LogOpenError::Damaged));

    // Any flipped bit is detected, except in the padding of a group, which contains no data.
    let mut harmless_flips = 0;
    let mut detected_flips = 0;
    for segment in 0..=log.segment {
        let used_bytes =
            if segment == log.segment { log.last_group.end } else { SEGMENT as usize / 2 };
        for byte in (0..used_bytes).step_by(97) {
            match log.open_with(segment, |bytes| bytes[byte] ^= 16) {
                Ok(outcome) => {
                    assert_eq!(outcome, log.expected, "byte {byte} of segment {segment}");
                    harmless_flips += 1;
                }
                outcome => {
                    assert!(is_damaged(outcome));
                    detected_flips += 1;
                }
            }
        }
    }
    assert!(detected_flips > 10 * harmless_flips, "{detected_flips} and {harmless_flips}");

    // A sector is missing in an earlier write or in an earlier segment.
    let earlier_sector = log.last_group.start - SECTOR_BYTES;
    assert!(is_damaged(
        log.open_with(log.segment, |bytes| bytes[earlier_sector..][..SECTOR_BYTES].fill(0))
    ));
    assert!(is_damaged(log.open_with(0, |bytes| bytes[1024..][..SECTOR_BYTES].fill(0))));

    // A file is truncated or missing.
    assert!(is_damaged(log.open_with(log.segment, |bytes| bytes.truncate(log.last_group.end - 1))));
    let temporary_path = log.directory.path().join("moved");
    for segment in 0..log.segment {
        std::fs::rename(log.file(segment), &temporary_path).unwrap();
        assert!(
            is_damaged(open(disk(log.directory.path())).map(|log| Expected::of(&log))),
            "segment {segment}"
        );
        std::fs::rename(&temporary_path, log.file(segment)).unwrap();
    }
}

#[test]
fn purged_segments_are_removed_and_the_vote_outlives_them() {
    let directory = tempfile::tempdir().unwrap();
    let files = || std::fs::read_dir(directory.path().join(DIRECTORY)).unwrap().count();
    let log_id = 7;
    let mut log = Segments::create(disk(directory.path()), log_id, NODE, SEGMENT).unwrap();
    apply(&mut log, &Step::Vote(5)).unwrap();
    for first in 0..40 {
        apply(&mut log, &Step::Append { term: 1, first, count: 1, bytes: 9_000 }).unwrap();
    }
    assert!(files() > 5);

    apply(&mut log, &Step::Purge { term: 1, upto: 38 }).unwrap();
    assert_eq!(files(), 1);

    let log_content = Expected::of(&open(disk(directory.path())).unwrap());
    assert_eq!(
        (log_content.vote, log_content.purged, log_content.entries.len()),
        (Some(5), Some(38), 1)
    );
}

/// Writes the entries `0..300`, seven to a segment. Term 2 replaces those from 140 on.
fn long_log(machine: &Machine) -> Segments {
    let log_id = 7;
    let mut log = Segments::create(machine.disk(), log_id, NODE, SEGMENT).unwrap();
    let append = |term, first| Step::Append { term, first, count: 1, bytes: 9_000 };

    let first_term = (0..160).map(|index| append(1, index));
    let second_term = (140..300).map(|index| append(2, index));
    for step in first_term.chain([Step::Truncate(139)]).chain(second_term) {
        apply(&mut log, &step).unwrap();
    }
    log
}

#[test]
fn a_start_skips_applied_segments_and_still_finds_their_entries() {
    let machine = Machine::new();
    let expected = Expected::of(&long_log(&machine));

    machine.take_bytes_read();
    let log = Segments::open(machine.disk(), SEGMENT, Some(id(2, 299))).unwrap().unwrap();
    assert!(machine.take_bytes_read() < 7 * SEGMENT);

    assert!(Expected::of(&log) == expected);
    assert_eq!(log.index.term_ends(), [id(1, 139), id(2, 299)]);
    assert_eq!(log.index.bytes_from(0) / 9_000 / 100, 3);
}

#[test]
fn a_start_that_skips_segments_finds_the_same_log_after_any_change() {
    let append = |term, first| Step::Append { term, first, count: 3, bytes: 9_000 };
    let machine = Machine::new();
    let log_id = 7;
    let mut log = Segments::create(machine.disk(), log_id, NODE, SEGMENT).unwrap();

    // Term 2 replaces entries of term 1, and a later leader brings them back within one segment.
    let mut steps: Vec<Step> = (0..21).step_by(3).map(|first| append(1, first)).collect();
    let short_term = Step::Append { term: 2, first: 17, count: 1, bytes: 10 };
    steps.extend([Step::Truncate(16), short_term, Step::Vote(3), Step::Truncate(16)]);
    steps.extend((17..35).step_by(3).map(|first| append(1, first)));

    // The second purge follows a snapshot that ends beyond the log, in the same term.
    steps.extend([8, 99].map(|upto| Step::Purge { term: 1, upto }));
    steps.extend((100..118).step_by(3).map(|first| append(1, first)));

    let mut expected = Expected::default();
    for step in steps {
        apply(&mut log, &step).unwrap();
        expected.apply(&step);

        let disk = machine.duplicate().disk();
        let reopened_log = Segments::open(disk, SEGMENT, log.head.last).unwrap().unwrap();
        assert!(Expected::of(&reopened_log) == expected, "{step:?}");
    }
}

#[test]
fn a_start_finds_damage_in_unapplied_entries_and_after_a_failed_read() {
    let machine = Machine::new();
    drop(long_log(&machine));
    machine.with_file(&path(5), |bytes| bytes[2_000] ^= 1);
    let open = |applied| Segments::open(machine.disk(), SEGMENT, Some(applied));
    assert!(matches!(open(id(1, 20)), Err(LogOpenError::Damaged)));

    let log = open(id(2, 299)).unwrap().unwrap();
    assert!(log.index.read(&*log.disk, 0..300, usize::MAX).is_err());

    mark_read_failure(&*log.disk).unwrap();
    assert!(matches!(open(id(2, 299)), Err(LogOpenError::Damaged)));
}

#[test]
fn a_large_purge_is_spread_over_several_writes() {
    let machine = Machine::new();
    let mut log = long_log(&machine);

    apply(&mut log, &Step::Purge { term: 2, upto: 299 }).unwrap();
    assert!(log.oldest < log.active.number / 2);

    let mut log = open(machine.disk()).unwrap();
    for term in 3..6 {
        apply(&mut log, &Step::Vote(term)).unwrap();
    }
    assert_eq!(log.oldest, log.active.number);
}
