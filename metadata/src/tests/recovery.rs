//! Recovering the metadata from a backup.

use super::*;
use crate::recovery::{begin_history, close_uploads};
use dfs_core::types::id::{History, NodeName};
use dfs_core::wire::metadata::Decision;

/// Runs a recovery at a wall time, and returns the number of steps needed to close the open
/// uploads.
pub fn recover(machine: &mut Machine, wall_seconds: u64) -> usize {
    // Start a new history (a generation of the metadata), with an arbitrary random part and secret.
    let history = History::default().next([], WallTime(wall_seconds * 1000), 7);
    machine.state.write(
        begin_history(
            &machine.state,
            history,
            TokenSecret([9; 32]),
            WallTime(wall_seconds * 1000),
            0,
        )
        .unwrap(),
    );

    let mut steps = 0;
    while let Some(changes) = close_uploads(&machine.state).unwrap() {
        machine.state.write(changes);
        steps += 1;
    }

    machine.now = time(&machine.state).unwrap().0;
    steps
}

/// Recovers `backup`, and returns the revocation list of the `lost` state to it.
pub fn recovered(mut backup: Machine, lost: &Machine) -> Machine {
    recover(&mut backup, 1_800_000_000);
    backup.apply(RecordRevocations { entries: revocations(&lost.state, 0).unwrap() }).unwrap();
    backup
}

#[test]
fn ids_are_not_used_again_and_files_stay() {
    let mut machine = Machine::with_nodes(3);
    let kept_file = machine.upload("kept", 2);
    let mut backup = machine.clone();
    let lost_file = machine.upload("directory/lost", 1);
    let mut second_backup = backup.clone();

    recover(&mut backup, 1_800_000_000);
    assert_eq!(backup.stat("kept").unwrap(), kept_file);
    assert_eq!(backup.stat("directory/lost"), Err(Refusal::NotFound));

    let next = backup.upload("directory/next", 1);
    assert!(
        next.blob > lost_file.blob
            && next.inode > lost_file.inode
            && next.commit > lost_file.commit
    );

    // The cluster records the blob numbers that it skipped, which include the lost file's.
    let (cluster, _) = cluster(&backup.state).unwrap().unwrap();
    assert_eq!(cluster.history.number(), 1_800_000_000);
    let record = CLUSTER.referred(&backup.state, ()).unwrap();
    assert_eq!(record.skipped.len(), 1);
    assert!(
        record.skipped[0].contains(&lost_file.blob.unwrap())
            && !record.skipped[0].contains(&next.blob.unwrap())
    );

    // A second recovery from the same backup, a minute later, uses different ids.
    recover(&mut second_backup, 1_800_000_060);
    let numbers = |info: FileInfo| [info.blob.unwrap().0, info.inode.0, info.commit.0];
    for (later, earlier) in numbers(second_backup.upload("next", 1)).into_iter().zip(numbers(next))
    {
        assert!(later > earlier + 1_000_000);
    }
}

#[test]
fn an_upload_cannot_continue_after_a_recovery() {
    let mut machine = Machine::with_nodes(3);
    let blobs: Vec<BlobNumber> =
        (0..300).map(|number| machine.open(number, &format!("open-{number}"))).collect();
    // Closing 300 uploads takes the recovery two steps.
    assert_eq!(recover(&mut machine, 0), 2);

    // A retry from before the recovery has an unknown outcome, and a new commit finds no upload.
    let commit = finished_upload(blobs[0], UploadNonce(0).0, 0, Vec::new());
    let old_request = request_key(1, 0).of(machine.commit_of(commit.clone()));
    assert_eq!(
        machine.apply(old_request),
        Err(Refusal::OutcomeUnknown),
        "it may have been executed in the lost history"
    );
    assert_eq!(machine.commit(commit), Err(Refusal::UploadGone));

    assert_eq!(counters(&machine.state).unwrap().open_uploads, 0);
    machine.upload("open-0", 1);
}

/// A recovery does not change how long a deleted file stays in the trash.
#[test]
fn a_deleted_file_can_be_restored_for_as_long_after_a_recovery() {
    let mut machine = Machine::with_nodes(3);
    let old = machine.upload("old", 1).inode;
    machine.delete(1, "old").unwrap();
    machine.now += delete_grace_ms();
    let file = machine.upload("file", 1).inode;
    machine.delete(2, "file").unwrap();

    recover(&mut machine, 0);
    assert!(machine.by_id(old).is_err());

    machine.now += delete_grace_ms() - 1;
    machine.apply(Tick).unwrap();
    assert!(machine.by_id(file).is_ok());

    machine.now += 1;
    machine.apply(Tick).unwrap();
    assert!(machine.by_id(file).is_err());
}

/// `undelete --as-of` compares these ages with a time of day.
#[test]
fn the_ages_of_a_deleted_file_include_the_outage_but_not_the_jump() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("file", 1);
    machine.wait(1_000);
    machine.remove("file");
    recover(&mut machine, 1_800_000_000);

    let mut now = timestamp(machine.now);
    now.wall.0 += 60_000;
    let request = ListDeleted { prefix: "file".into(), whole_name: true, after: None, limit: 1 };
    let file = crate::list_deleted(&machine.access(), now, &request).unwrap().files.remove(0);
    assert_eq!((file.removed_ms, file.written_ms), (60_000, Some(61_000)));
    assert_eq!(file.left_ms, delete_grace_ms());
}

#[test]
fn a_recovery_does_not_end_a_maintenance() {
    let mut machine = Machine::with_nodes(3);
    let until = ClusterTime(machine.now + 1_000);
    machine.apply(ExcuseMembers { nodes: vec![NodeName::metadata(NodeId(2))], until }).unwrap();
    recover(&mut machine, 1_800_000_000);

    let in_maintenance = |now| {
        let role = dfs_core::types::id::Role::Metadata;
        let mode = dfs_core::model::NodeMode::Maintenance { until };
        [!excused_members(&machine.state, role, now).unwrap().is_empty(), mode.at(now) == mode]
    };
    assert_eq!(in_maintenance(ClusterTime(machine.now + 999)), [true; 2]);
    assert_eq!(in_maintenance(ClusterTime(machine.now + 1_000)), [false; 2]);
}

#[test]
fn a_request_from_before_the_recovery_is_not_executed_again() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("file", 1);
    // The request was first sent a minute after the backup, so the lost history may have executed
    // it.
    let first_tried_ms = time(&machine.state).unwrap().0 + 60_000;

    recover(&mut machine, 0);
    assert_eq!(machine.delete_tried_at(1, "file", first_tried_ms), Err(Refusal::OutcomeUnknown));

    let now = time(&machine.state).unwrap().0;
    machine.delete_tried_at(2, "file", now).unwrap();
}

#[test]
fn a_second_recovery_from_one_backup_starts_after_the_history_of_the_first() {
    const DAY_S: u64 = 24 * 60 * 60;
    // The backup itself is from a history that a recovery began.
    let start_after_days = |days| {
        let mut machine = Machine::with_nodes(3);
        recover(&mut machine, 1_800_000_000);
        recover(&mut machine, 1_800_000_000 + days * DAY_S);
        time(&machine.state).unwrap()
    };

    assert!(start_after_days(2) > start_after_days(1).plus(std::time::Duration::from_secs(DAY_S)));
}

#[test]
fn no_copy_is_verified_after_a_recovery() {
    let mut machine = Machine::with_nodes(3);
    let blob = machine.upload_blob("a", 1);
    super::receipts::copy(&mut machine, blob, 0, 3, 1);
    // Each holder is (node, bit mask of held chunks, bit mask of verified chunks).
    assert_eq!(super::receipts::holders(&machine, blob), [(1, 1, 1), (2, 1, 0), (3, 1, 1)]);

    recover(&mut machine, 0);
    for node in 1..=3 {
        // The processes were not restarted.
        machine.register(node, u128::from(node), u128::from(node)).unwrap();
    }

    assert_eq!(super::receipts::holders(&machine, blob), [(1, 1, 0), (2, 1, 0), (3, 1, 0)]);
}

/// A recovery's history number comes from the clock, but also exceeds those that other nodes
/// report.
#[test]
fn a_recovery_outranks_the_histories_of_other_nodes_whatever_the_clock_says() {
    let now = WallTime(1_800_000_000_000);
    let first = History::default();
    // `next` takes the other nodes' histories, the time and a random part. `ahead` comes from a
    // clock that is a day fast.
    let ahead = first.next([], WallTime(now.0 + 86_400_000), 7);

    assert!(first.next([first, ahead], now, 0).number() > ahead.number());
    assert_eq!(
        first.next([History(u64::MAX)], now, 0).number(),
        1_800_000_000,
        "a forged history is ignored"
    );
}

#[test]
fn a_recovery_is_an_event() {
    let mut machine = Machine::with_nodes(3);
    machine.upload("file", 1);
    recover(&mut machine, 1_800_000_000);

    let (_, event) = events(&machine.state, 0, FormatLevel::NEWEST).unwrap().pop().unwrap();
    assert_eq!(event.at, WallTime(1_800_000_000_000));
    assert!(matches!(event.decision, Decision::MetadataRecovered { files: 1, .. }), "{event:?}");
}
