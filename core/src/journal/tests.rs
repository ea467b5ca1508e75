//! Tests the choice of records, and tries every order of events in a model of closing and replay.

use super::*;
use crate::types::checksum::ChunkSums;
use crate::types::id::{BlobId, BlobNumber};
use std::collections::BTreeSet;

const JOURNAL: JournalId = JournalId(BlobId { number: BlobNumber(8192), random: 7 });
const BASE: CommitNumber = CommitNumber(5);

fn signature(message: &[u8]) -> [u8; SIGNATURE_BYTES] {
    *[Digest::of(message).0; 2].as_flattened().first_chunk().unwrap()
}

/// Builds the record that writes `ranges`, as a node would list it. It has seen `number` changes.
fn record(number: u32, sequence: u32, ranges: &[(u64, u64)]) -> FoundRecord {
    let ranges: Vec<FileSpan> = ranges.iter().map(|(start, end)| (*start..*end).into()).collect();
    let mut chunk = vec![number as u8; data_bytes(&ranges) as usize];
    let change = RecordedChange {
        base: BASE,
        sequence,
        ranges,
        modified: FileTime(1),
        clears_set_id: false,
    };
    let descriptor = Descriptor { number, change, seen_changes: number.into(), leaves: Vec::new() };

    let checksum = descriptor.append_to(&mut chunk, JOURNAL, signature);
    assert_eq!(checksum, ChunkSums::of(&chunk).checksum());
    FoundRecord { tail: chunk.chunks(LEAF_BYTES as usize).last().unwrap().to_vec(), checksum }
}

fn replay(lists: &[&[&FoundRecord]], seen_max: Option<u64>) -> Replay {
    let answer = |list: &&[&FoundRecord]| ClosedJournal {
        records: list.iter().copied().cloned().collect(),
        ..ClosedJournal::default()
    };
    let answers = (1..).map(NodeId).zip(lists.iter().map(answer)).collect();
    Replay::of(JOURNAL, BASE, seen_max, &answers, |message, given| signature(message) == *given)
}

/// The lists of all nodes are joined, and later records hide the bytes of earlier ones.
#[test]
fn a_replay_takes_the_last_write_of_each_byte_from_any_node() {
    let first = record(3, 0, &[(0, 100), (200, 300)]);
    let second = record(4, 1, &[(50, 250)]);
    let replay = replay(&[&[&first], &[&second, &first]], None);

    let holders: Vec<usize> = replay.records.iter().map(|record| record.holders.len()).collect();
    assert_eq!((holders, replay.is_incomplete), (vec![2, 1], false));
    let extent =
        |start, end, record, from| RecordExtent { span: (start..end).into(), record, from };
    assert_eq!(
        replay.extents(),
        [extent(0, 50, 3, 0), extent(50, 250, 4, 0), extent(250, 300, 3, 150)]
    );
}

/// A missing, forged or altered record ends a replay loudly. A lost position ends it as intended.
#[test]
fn a_replay_stops_before_a_record_that_it_cannot_trust() {
    let records = [0, 1, 2].map(|number| record(number, number, &[(0, 10)]));
    let [first, second, third] = &records;
    let outcome = |list: &[&FoundRecord], seen_max| {
        let replay = replay(&[list], seen_max);
        (replay.records.len(), replay.is_incomplete)
    };

    let mut forged = second.clone();
    *forged.tail.last_mut().unwrap() ^= 1;
    forged.checksum = Descriptor::of_tail(&forged.tail).unwrap().checksum(&forged.tail);
    let altered = FoundRecord { checksum: first.checksum, ..second.clone() };

    assert_eq!(outcome(&[first, second, third], None), (3, false));
    assert_eq!(outcome(&[first, third], None), (1, true));
    assert_eq!(outcome(&[first, &forged], None), (1, true));
    assert_eq!(outcome(&[first, &altered], None), (1, true));
    assert_eq!(outcome(&[first, second, third], Some(1)), (2, false));
}

/// The largest record has a descriptor that fits, and one more byte or range is refused.
#[test]
fn the_limits_of_a_record_bound_its_descriptor() {
    let length = u64::from(RECORD_DATA_BYTES_MAX) / RECORD_RANGES_MAX as u64;
    let starts = (1..=RECORD_RANGES_MAX as u64).map(|index| EDITED_FILE_BYTES_MAX - index * length);
    let ranges: Vec<_> = starts.map(|start| (start, start + length)).collect();
    assert_eq!(replay(&[&[&record(8000, 0, &ranges)]], None).records.len(), 1);

    let small = FileSpan { offset: 0, length: 1 };
    let large = FileSpan { length: RECORD_DATA_BYTES_MAX.into(), ..small };
    assert_eq!(Unfolded::default().with(&[large, small]), None);
    assert_eq!(Unfolded::default().with(&[small; RECORD_RANGES_MAX + 1]), None);
}

/// A rule that the model can drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    AllNodesAcknowledge,
    FoldsContainAllRecords,
    ClosedNodesRefuse,
    RestartedNodesRefuse,
    RestartedNodesDoNotSuffice,
    RevisionIsReadAfterClosing,
    ReplayExpectsRevision,
    RecordsReachQuorum,
    RecordsStayUntilTheEnd,
    ReplayedWritesAreDropped,
}

/// The number of writes in the model. Sets of writes are bit masks.
const WRITES: usize = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Node {
    records: u8,
    is_closed: bool,
    has_restarted: bool,
}

/// A mount, two nodes, the leader and the file. Any of them may be silent for any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Model {
    nodes: [Node; 2],
    /// The base of each write's record, once it is sent.
    bases: [Option<u8>; WRITES],
    acknowledged: u8,
    /// The revision that the mount knows, and the writes that it has not committed.
    mount: (u8, u8),
    /// The file's revision, and its writes.
    file: (u8, u8),
    /// The revision for which the leader is asking, and each node's list with its restart.
    asked: Option<u8>,
    answers: [Option<(u8, bool)>; 2],
    /// True if the leader has seen the revision unchanged after sufficient answers.
    is_confirmed: bool,
    /// The writes that the replay has applied, once the journal has ended.
    replayed: Option<u8>,
    /// True once a disk has come back as an older copy, which one host may do.
    has_lost_disk: bool,
    is_violated: bool,
}

impl Model {
    fn successors(self, keeps: impl Fn(Rule) -> bool) -> Vec<Model> {
        let mut next = Vec::new();
        let mut step = |change: &dyn Fn(&mut Model)| {
            let mut model = self;
            change(&mut model);
            next.push(model);
        };

        let sent = self.bases.iter().flatten().count();
        let last = (1_u8 << sent) >> 1;
        if sent < WRITES && self.acknowledged & last == last {
            step(&|model| {
                model.bases[sent] = Some(model.mount.0);
                model.mount.1 |= 1 << sent;
            });
        }

        let holders = self.nodes.iter().filter(|node| node.records & last != 0).count();
        if holders >= if keeps(Rule::AllNodesAcknowledge) { 2 } else { 1 } {
            step(&|model| model.acknowledged |= last);
        }

        if self.mount.1 != 0 && self.mount.0 == self.file.0 {
            let folded = if keeps(Rule::FoldsContainAllRecords) { self.mount.1 } else { last };
            step(&|model| {
                model.is_violated |= model.file.1 & folded != 0;
                model.file = (model.file.0 + 1, model.file.1 | folded);
                model.acknowledged |= folded;
                model.mount = (model.file.0, model.mount.1 & !folded);
            });
        }
        if let Some(replayed) = self.replayed {
            let dropped = if keeps(Rule::ReplayedWritesAreDropped) { replayed } else { 0 };
            step(&|model| model.mount = (model.file.0, model.mount.1 & !dropped));
        }

        for (index, node) in self.nodes.into_iter().enumerate() {
            let refuses = (node.is_closed && keeps(Rule::ClosedNodesRefuse))
                || (node.has_restarted && keeps(Rule::RestartedNodesRefuse));
            if !refuses {
                step(&|model| model.nodes[index].records |= last);
            }

            let restarted = Node { is_closed: false, has_restarted: true, ..node };
            step(&|model| model.nodes[index] = restarted);
            if !self.has_lost_disk {
                step(&|model| {
                    model.nodes[index] = Node { records: 0, ..restarted };
                    model.has_lost_disk = true;
                });
            }
            if !keeps(Rule::RecordsStayUntilTheEnd) {
                step(&|model| model.nodes[index].records = 0);
            }

            if self.asked.is_some() && self.answers[index].is_none() {
                step(&|model| {
                    model.nodes[index].is_closed = true;
                    model.answers[index] = Some((node.records, node.has_restarted));
                });
            }
        }

        if self.replayed.is_none() {
            // A new leader, or a new attempt.
            step(&|model| {
                (model.asked, model.answers) = (Some(model.file.0), [None; 2]);
                model.is_confirmed = false;
            });
            if self.has_answers(&keeps) {
                if self.asked == Some(self.file.0) || !keeps(Rule::RevisionIsReadAfterClosing) {
                    step(&|model| model.is_confirmed = true);
                }
                if self.is_confirmed {
                    step(&|model| model.replay(&keeps));
                }
            }
        }
        next
    }

    fn has_answers(self, keeps: impl Fn(Rule) -> bool) -> bool {
        let answer = |(_, has_restarted): &(u8, bool)| ClosedJournal {
            has_run_since_grant: !has_restarted || !keeps(Rule::RestartedNodesDoNotSuffice),
            ..ClosedJournal::default()
        };
        let answers: BTreeMap<_, _> =
            (1..).map(NodeId).zip(self.answers.iter().flatten().map(answer)).collect();
        is_sufficient(&answers, 2 - answers.len())
    }

    fn replay(&mut self, keeps: impl Fn(Rule) -> bool) {
        let listed = self.answers.iter().flatten().fold(0, |all, (records, _)| all | records);
        let on_base = (0..WRITES).filter(|write| self.bases[*write] == self.asked);
        let writes = on_base.map(|write| 1 << write).take_while(|write| listed & write != 0).sum();
        let applies = self.asked == Some(self.file.0) || !keeps(Rule::ReplayExpectsRevision);
        let writes: u8 = if applies { writes } else { 0 };

        // Without the copy, the loss of one host could take bytes that the file had before.
        let has_quorum = self.nodes.iter().all(|node| node.records & writes == writes);
        self.is_violated |= !has_quorum && !self.has_lost_disk && !keeps(Rule::RecordsReachQuorum);
        self.is_violated |= self.file.1 & writes != 0;
        self.file = (self.file.0 + u8::from(writes != 0), self.file.1 | writes);
        (self.replayed, self.asked, self.answers) = (Some(writes), None, [None; 2]);
    }

    /// Returns true if a write was applied twice, or if others can read the file without it.
    fn is_wrong(self) -> bool {
        self.is_violated || (self.replayed.is_some() && self.acknowledged & !self.file.1 != 0)
    }
}

/// Visits all reachable states. Returns their number, or the first one that is wrong.
fn search(dropped: Option<Rule>) -> Result<usize, Model> {
    let mut visited = BTreeSet::from([Model::default()]);
    let mut open = vec![Model::default()];
    while let Some(model) = open.pop() {
        if model.is_wrong() {
            return Err(model);
        }
        let successors = model.successors(|rule| Some(rule) != dropped);
        open.extend(successors.into_iter().filter(|next| visited.insert(*next)));
    }
    Ok(visited.len())
}

/// In every order of events, the file gets each acknowledged write exactly once.
#[test]
fn no_order_of_events_loses_or_repeats_a_write() {
    let states = search(None).unwrap();
    assert!(states > 10_000, "the model has only {states} states");
}

/// The model needs each of its rules.
#[test]
fn dropping_any_rule_loses_or_repeats_a_write() {
    for rule in [
        Rule::AllNodesAcknowledge,
        Rule::FoldsContainAllRecords,
        Rule::ClosedNodesRefuse,
        Rule::RestartedNodesRefuse,
        Rule::RestartedNodesDoNotSuffice,
        Rule::RevisionIsReadAfterClosing,
        Rule::ReplayExpectsRevision,
        Rule::RecordsReachQuorum,
        Rule::RecordsStayUntilTheEnd,
        Rule::ReplayedWritesAreDropped,
    ] {
        assert!(search(Some(rule)).is_err(), "{rule:?} is not needed");
    }
}
