//! Tests when a round keeps, renames or deletes the previous checkpoint.

use super::*;
use dfs_core::limit::{
    CHECKPOINT_IDLE_MS, CHECKPOINT_READ_INTERVAL_MS, REPLACED_CHECKPOINT_KEPT_MS_MAX,
    REPLACED_CHECKPOINTS_MAX,
};
use dfs_core::types::id::CommitNumber;

fn latest(machine: &Machine) -> CommitNumber {
    machine.target().checkpoint.unwrap().number
}

/// Reads a snapshot as the leader does for `user`. Returns true if that wrote a log entry.
fn read_as(machine: &mut Machine, user: &str, number: CommitNumber) -> bool {
    let command = RecordCheckpointRead { number };
    let is_due = command.is_due(&machine.state, user, ClusterTime(machine.now)).unwrap();
    if is_due {
        machine.apply(command).unwrap();
    }
    is_due
}

/// Runs a round that adds a file, and lets a second pass.
fn add_file(machine: &mut Machine, id: u64) {
    machine
        .run_round(goal(id), |machine| machine.create_empty(&format!("r/{id}")).unwrap())
        .unwrap();
    machine.wait(1000);
}

/// Returns true if a replaced checkpoint still exists after the leader's scheduler has run.
fn is_kept(machine: &mut Machine, number: CommitNumber) -> bool {
    for command in due_schedules(&machine.state, ClusterTime(machine.now), WallTime(0)).unwrap() {
        machine.apply(command).unwrap();
    }
    machine.snapshot_names("r").contains(&SnapshotInfo::name_for_mirror(number))
}

/// Returns a target, and the number of a checkpoint that was read and then replaced.
fn with_replaced() -> (Machine, CommitNumber) {
    let mut machine = with_target();
    let number = latest(&machine);
    assert!(read_as(&mut machine, ADMIN, number));
    assert!(!read_as(&mut machine, ADMIN, number));

    add_file(&mut machine, 2);
    (machine, number)
}

#[test]
fn only_an_empty_round_keeps_the_checkpoint() {
    let mut machine = with_target();
    let number = latest(&machine);
    machine.take_snapshot("r", "own").unwrap();
    machine.run_round(goal(2), |_| ()).unwrap();

    let request = ListSnapshots { directory: by_name("r"), after: None };
    let info = crate::list_snapshots(&machine.access(), &request).unwrap().remove(0);
    assert_eq!((info.number, info.id), (number, goal(2).id));
    assert_eq!(info.time, machine.target().checkpoint.unwrap().goal.time);

    let request = DiffSnapshots {
        directory: by_name("r"),
        from: "own".to_owned(),
        to: Some(LATEST_SNAPSHOT.to_owned()),
        after: None,
    };
    assert_eq!(crate::diff_snapshots(&machine.access(), &request).unwrap(), DiffPage::default());

    // A grant applies only in the snapshots that were taken after its directory was marked.
    machine.grant("r/d", user(SITE), "list,read").unwrap();
    machine.run_round(goal(3), |_| ()).unwrap();
    assert_ne!(latest(&machine), number);
}

#[test]
fn the_mirror_is_no_reader_of_its_checkpoint() {
    let mut machine = with_target();
    let number = latest(&machine);
    assert!(!read_as(&mut machine, SITE, number));

    add_file(&mut machine, 2);
    assert_eq!(machine.snapshot_names("r"), [LATEST_SNAPSHOT]);
}

#[test]
fn a_replaced_checkpoint_stays_until_it_is_idle_also_after_a_promotion() {
    let (mut machine, number) = with_replaced();
    let last_checkpoint = latest(&machine);
    read_as(&mut machine, ADMIN, last_checkpoint);
    machine.change_role(Promote { is_forced: true }).unwrap();

    machine.wait(CHECKPOINT_IDLE_MS);
    assert!(is_kept(&mut machine, number));

    machine.wait(CHECKPOINT_READ_INTERVAL_MS);
    assert!(!is_kept(&mut machine, number));
    assert!(is_kept(&mut machine, last_checkpoint), "a failback needs it");
}

#[test]
fn only_a_hold_keeps_a_replaced_checkpoint_for_longer_than_a_day() {
    for is_held in [false, true] {
        let (mut machine, number) = with_replaced();
        if is_held {
            let name = SnapshotInfo::name_for_mirror(number);
            machine.change_snapshot("r", &name, SnapshotAction::Hold).unwrap();
        }

        machine.wait(REPLACED_CHECKPOINT_KEPT_MS_MAX / 2);
        read_as(&mut machine, ADMIN, number);
        assert!(is_kept(&mut machine, number));

        machine.wait(REPLACED_CHECKPOINT_KEPT_MS_MAX / 2);
        read_as(&mut machine, ADMIN, number);
        assert_eq!(is_kept(&mut machine, number), is_held);
    }
}

#[test]
fn short_readers_do_not_push_out_a_long_one() {
    let (mut machine, number) = with_replaced();
    assert!(read_as(&mut machine, ADMIN, number));

    for id in (3..).take(2 * REPLACED_CHECKPOINTS_MAX) {
        let checkpoint = latest(&machine);
        read_as(&mut machine, ADMIN, checkpoint);
        add_file(&mut machine, id);
    }
    assert!(is_kept(&mut machine, number));
    assert_eq!(machine.snapshot_names("r").len(), REPLACED_CHECKPOINTS_MAX + 1);
}
