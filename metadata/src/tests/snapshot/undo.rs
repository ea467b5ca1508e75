//! Undo snapshots, of which one per directory may exceed the limits.

use super::*;

/// Returns a cluster in which the caller is a snapshotter with a quota of 100 bytes on `home`.
pub(super) fn as_snapshotter() -> Machine {
    let mut machine = Machine::with_nodes(3);
    machine.once(AddUser { name: "ann".to_owned(), ..AddUser::default() }).unwrap();
    let users = vec!["ann".to_owned()];
    machine.once(SetMembership { group: SNAPSHOTTERS.to_owned(), users, is_member: true }).unwrap();

    machine.make_directory(1, "home").unwrap();
    machine.grant("home", user("ann"), "all").unwrap();
    let change = Quota { bytes: Some(100), files: None }.into();
    machine.once(SetQuota { target: by_name("home"), change }).unwrap();
    machine.user = "ann";
    machine
}

/// Tries to keep `bytes` more bytes in a new snapshot, and returns the refusal.
pub(super) fn keep(
    machine: &mut Machine,
    directory: &str,
    snapshot: &str,
    bytes: u64,
) -> Option<Refusal> {
    let file = format!("{directory}/a");
    machine.user = ADMIN;
    machine.send(new_file(&file, Expect::Absent, bytes)).unwrap();
    machine.user = "ann";
    let refusal = machine.take_snapshot(directory, snapshot).err();

    machine.user = ADMIN;
    machine.remove(&file);
    machine.expire_all();
    refusal
}

#[test]
fn one_undo_snapshot_exceeds_the_number_of_snapshots() {
    let mut machine = as_snapshotter();
    for number in 0..USER_SNAPSHOTS_MAX {
        machine.take_snapshot("home", &format!("before-restore-{number}")).unwrap();
    }
    assert_eq!(machine.take_snapshot("home", "plain"), Err(TooMany.into()));

    machine.take_snapshot("home", "before-restore-a").unwrap();
    assert_eq!(machine.take_snapshot("home", "before-restore-b"), Err(UndoExceedsLimits.into()));
    assert_eq!(machine.row_count(SNAPSHOTS.number()), USER_SNAPSHOTS_MAX + 1);

    machine.change_snapshot("home", "before-restore-a", SnapshotAction::Delete).unwrap();
    machine.take_snapshot("home", "before-restore-b").unwrap();
}

#[test]
fn undo_snapshots_in_many_directories_keep_at_most_two_more_quotas() {
    let mut machine = as_snapshotter();
    for directory in ["home/1", "home/2", "home/3", "home/4"] {
        assert_eq!(keep(&mut machine, directory, "s", 90), None);
    }

    // A directory without snapshots has nothing to restore.
    let refusals = ["home/new", "home/1", "home/2", "home/3"]
        .map(|directory| keep(&mut machine, directory, "before-restore-a", 90));
    assert_eq!(refusals, [Some(KeepTooMuch.into()), None, None, Some(UndoExceedsLimits.into())]);
}
