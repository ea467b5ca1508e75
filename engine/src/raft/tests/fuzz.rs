//! Fuzzes snapshot files, backups, and the messages between metadata nodes.

use super::super::backup;
use super::super::codec;
use super::super::log_store::encode_entry;
use super::super::snapshot::{SnapshotFile, SnapshotWriter, StatePosition, encode_frame};
use super::super::types::{
    LogEntry, Member, MemberId, Membership, Payload, StoredMembership, TypeConfig, log_id,
};
use super::super::wire::*;
use crate::chunk_store::tests::machine::Machine;
use crate::disk::DiskFile;
use dfs_core::types::id::NodeId;
use dfs_core::types::position::LogPosition;
use dfs_core::types::time::ClusterTime;
use dfs_core::wire::{Request, decode};
use dfs_fuzz::{Input, Target};
use dfs_metadata::{Caller, Entry, Tick};
use openraft::raft::AppendEntriesRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::sync::Arc;

/// The index of the last log entry in the snapshot.
const APPLIED: u64 = 5;

/// A frame of a snapshot or backup, without its checksum.
struct Frame {
    kind: u8,
    payload: Vec<u8>,
}

fn members() -> Membership {
    let member = MemberId { node: NodeId(1), log: 7 };
    Membership::new(vec![BTreeSet::from([member])], BTreeMap::from([(member, Member::default())]))
        .unwrap()
}

/// Returns the frames of a valid snapshot file. The first frame holds the secret.
fn snapshot_frames() -> Vec<Frame> {
    let membership = StoredMembership::new(Some(log_id(1, 1)), members());
    let position = StatePosition {
        last: Some(log_id(2, APPLIED)),
        membership,
        log_bytes: 100,
        digest: 9,
        raised_at: None,
    };
    let mut writer =
        SnapshotWriter::create(&*Machine::new().disk(), "snapshot", &position, Some(vec![3; 4]))
            .unwrap();
    // Write two pages of sample key-value pairs.
    writer.page(&vec![(vec![0x01], vec![1, 0]), (vec![0x02], vec![1; 12])]).unwrap();
    writer.page(&vec![(vec![0x06, 0, 1], vec![1, 1, 1])]).unwrap();
    let snapshot = writer.finish().unwrap();

    let mut frames = Vec::new();
    let mut offset = 0;
    while offset < snapshot.length {
        let frame = snapshot.frame_at(offset).unwrap();
        frames.push(Frame { kind: frame.kind, payload: frame.payload });
        offset = frame.end;
    }
    frames
}

/// Returns the frames of a backup with one entry of each kind.
///
/// Some entries are mutated before framing, so their encoded lengths are still correct.
fn entry_frames(first_index: u64, input: &mut Input<'_>) -> Vec<Frame> {
    let tick = Entry::new(ClusterTime(1), Default::default(), Caller::Cluster, Tick);
    let payloads = [Payload::Blank, Payload::Membership(members()), Payload::Normal(tick)];

    let mut frames = Vec::new();
    for (offset, payload) in (0..).zip(payloads) {
        let mut entry = encode_entry(&LogEntry {
            log_id: log_id(2, first_index.wrapping_add(offset)),
            payload,
        });
        if input.one_in(6) {
            input.mutate(&mut entry);
        }
        frames.push(Frame { kind: b'L', payload: codec::encode(&vec![entry]) });
    }
    frames
}

/// Changes, removes or swaps frames, and encodes them with correct checksums.
fn mutate_with_checksums(mut frames: Vec<Frame>, input: &mut Input<'_>) -> Vec<u8> {
    let index = input.below(frames.len());
    let other_index = input.below(frames.len());
    match input.below(10) {
        0..=2 => {}
        3 => frames.swap(index, other_index),
        4 => frames[index].kind = frames[other_index].kind,
        5 => drop(frames.remove(index)),
        _ => input.mutate(&mut frames[index].payload),
    }

    frames.iter().flat_map(|frame| encode_frame(frame.kind, &frame.payload).unwrap()).collect()
}

/// Returns a file with these bytes. Sometimes damages them first, as a disk would.
fn file_of(mut bytes: Vec<u8>, input: &mut Input<'_>) -> Arc<dyn DiskFile> {
    if input.one_in(5) {
        input.mutate(&mut bytes);
    }

    let file = Machine::new().disk().open_or_create("file").unwrap();
    file.write_at(0, &[IoSlice::new(&bytes)]).unwrap();
    file
}

/// Reading a mutated snapshot never panics. A run returns true if the snapshot is still valid.
#[test]
fn snapshots_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let bytes = mutate_with_checksums(snapshot_frames(), input);
        let snapshot = SnapshotFile::of(file_of(bytes, input)).unwrap();
        let _ = snapshot.has_position(LogPosition::default());
        let checked_frames = snapshot.read_frames(0, usize::MAX);

        let is_valid = snapshot.verify().is_ok();
        if is_valid {
            assert_eq!(
                checked_frames.unwrap(),
                snapshot.read_part(0, usize::MAX).unwrap(),
                "each byte is in a checked frame"
            );
        }
        is_valid
    });
}

#[test]
fn backups_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let has_snapshot = !input.one_in(4);
        let snapshot = if has_snapshot {
            // Backups omit the snapshot's first frame, which holds the secret.
            mutate_with_checksums(snapshot_frames().split_off(1), input)
        } else {
            Vec::new()
        };
        let first_index = if has_snapshot { APPLIED + 1 } else { 0 };
        let entries = mutate_with_checksums(entry_frames(first_index, input), input);

        // The footer states the snapshot's length. Make it wrong one time in ten.
        let snapshot_bytes = if input.one_in(10) { input.number() } else { snapshot.len() as u64 };
        let bytes =
            [&snapshot[..], &entries, &backup::footer(Default::default(), snapshot_bytes).unwrap()]
                .concat();
        backup::verify(file_of(bytes, input), Default::default()).is_ok()
    });
}

/// A backup whose snapshot ends at log index `u64::MAX` is invalid: the next index would overflow.
#[test]
fn a_backup_whose_last_index_has_no_successor_is_damaged() {
    for (index, is_valid) in [(APPLIED, true), (u64::MAX, false)] {
        let position = StatePosition { last: Some(log_id(2, index)), ..StatePosition::default() };
        let snapshot = SnapshotWriter::create(&*Machine::new().disk(), "file", &position, None)
            .unwrap()
            .finish()
            .unwrap();
        let frames = snapshot.read_frames(snapshot.header, usize::MAX).unwrap();
        let bytes =
            [&frames[..], &backup::footer(Default::default(), frames.len() as u64).unwrap()]
                .concat();
        assert_eq!(
            backup::verify(file_of(bytes, &mut Input::new(&[])), Default::default()).is_ok(),
            is_valid
        );
    }
}

/// A backup in a future format (`TRIAL`) produces advice to upgrade, not a report of damage.
#[test]
fn a_backup_of_a_later_level_is_not_taken_for_damaged() {
    let bytes = backup::footer(dfs_core::format::FormatLevel::TRIAL, 0).unwrap();
    let error =
        backup::verify(file_of(bytes, &mut Input::new(&[])), Default::default()).unwrap_err();
    assert!(error.to_string().ends_with("install a newer release"), "{error}");
}

/// Fuzzes the decoder of `R` or of its reply. Returns whether the input was accepted.
fn request_or_reply<R: Request>(input: &mut Input<'_>) -> bool {
    if input.one_in(2) {
        dfs_fuzz::message(input, decode::<R::Reply>).is_some()
    } else {
        dfs_fuzz::message(input, decode::<R>).is_some()
    }
}

/// Fuzzes the decoder of [`Append`], and the conversion of its entries to openraft's types.
fn append(input: &mut Input<'_>) -> bool {
    let append = dfs_fuzz::message(input, decode::<Append>);
    append.is_some_and(|append| AppendEntriesRequest::<TypeConfig>::try_from(append).is_ok())
}

#[test]
fn raft_messages_survive_fuzzing() {
    const TARGETS: [Target; RAFT.rows.len()] = [
        request_or_reply::<AskVote>,
        request_or_reply::<AskPreVote>,
        append,
        request_or_reply::<StreamAppends>,
        request_or_reply::<InstallSnapshot>,
        request_or_reply::<TransferLeadership>,
        request_or_reply::<Introduce>,
        request_or_reply::<ShowTerm>,
        request_or_reply::<FetchSnapshot>,
        request_or_reply::<AskLowSpace>,
    ];
    dfs_fuzz::run!(|input| TARGETS[input.below(TARGETS.len())](input));
}
