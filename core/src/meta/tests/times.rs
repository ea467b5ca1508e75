//! The timestamps of files and directories.

use super::edit::with_100_byte_file_a;
use super::*;
use crate::limit::CLIENT_CLOCK_AHEAD_MAX_MS;
use crate::model::IfNotEmpty;

#[test]
fn the_ctime_rises_with_every_change_whatever_the_clock_of_the_client() {
    let changes: [fn(&mut Machine, &FileInfo); 11] = [
        |machine, file| drop(machine.send(write(file, 0..1)).unwrap()),
        |machine, file| drop(machine.send(rewrite(file, file.size)).unwrap()),
        |machine, _| drop(machine.send(append("a", 1)).unwrap()),
        |machine, file| drop(machine.send(Commit { size: 1, ..write(file, 0..0) }).unwrap()),
        |machine, _| drop(machine.set_attributes("a", AttributeChange::default())),
        |machine, _| {
            assert!(machine.once(SetReplication { target: by_name("a"), copies: Some(2) }).is_ok())
        },
        |machine, file| drop(machine.link(file.inode, "b").unwrap()),
        |machine, _| drop(machine.once(move_of("b", "c")).unwrap()),
        |machine, _| drop(machine.remove("c")),
        |machine, _| drop(machine.send(new_file("a", Expect::Any, 0)).unwrap()),
        |machine, file| drop(machine.link(file.inode, "restored").unwrap()),
    ];

    for is_behind in [false, true] {
        let mut machine = Machine::checked();
        machine.now = 1000;
        let mut file = machine.send(new_file("a", Expect::Absent, 100)).unwrap();
        assert_eq!(file.changed, file_time(1000));

        for change in changes {
            machine.now = if is_behind { 0 } else { machine.now + 1 };
            change(&mut machine, &file);

            // If the client's clock is behind, the ctime still rises by the smallest possible step.
            let expected =
                if is_behind { FileTime(file.changed.0 + 1) } else { file_time(machine.now) };
            file = machine.by_id(file.inode).unwrap();
            assert_eq!((file.changed, file.attributes.modified), (expected, START.into()));
        }
    }
}

#[test]
fn a_directory_gets_the_time_at_which_its_entries_change() {
    let mut machine = Machine::checked();
    let file = machine.upload("outer/d/a", 1).inode;
    machine.upload("outer/d/stays", 0);
    let outer = machine.directory("outer");

    let changes: [&dyn Fn(&mut Machine); 8] = [
        &|machine| drop(machine.upload("outer/d/b", 0)),
        &|machine| drop(machine.send(new_file("outer/d/b", Expect::Any, 0)).unwrap()),
        &|machine| drop(machine.link(file, "outer/d/c").unwrap()),
        &|machine| drop(machine.once(move_of("outer/d/c", "c")).unwrap()),
        &|machine| drop(machine.once(move_of("c", "outer/d/c")).unwrap()),
        &|machine| drop(machine.remove("outer/d/c")),
        &|machine| drop(machine.make_directory(1, "outer/d/e").unwrap()),
        &|machine| machine.remove_directory(2, "outer/d/e", IfNotEmpty::Fail).unwrap(),
    ];

    for change in changes {
        machine.now += 1;
        change(&mut machine);
        let DirectoryInfo { attributes, changed, .. } = machine.directory("outer/d");
        assert_eq!(attributes.modified, changed);
        assert!((file_time(machine.now)..file_time(machine.now + 1)).contains(&changed));
    }

    // Changing a file's content or attributes does not touch its directories.
    let before = machine.directory("outer/d");
    machine.now += 1;
    machine.send(append("outer/d/a", 1)).unwrap();
    machine.set_attributes("outer/d/a", AttributeChange::default());
    assert_eq!((machine.directory("outer/d"), machine.directory("outer")), (before.clone(), outer));

    machine.now = 0;
    machine.remove("outer/d/b");
    assert!(
        machine.directory("outer/d").attributes.modified > before.attributes.modified,
        "with a slow clock too"
    );
}

#[test]
fn the_times_that_a_client_sets_are_stored() {
    let (mut machine, file) = with_100_byte_file_a();
    machine.upload("d/b", 0);
    let modified = Some(FileTime(5));
    let accessed = Some(FileTime(6));
    let attributes = AttributeChange { modified, accessed, ..AttributeChange::default() };

    machine.now = 9;
    machine.set_attributes("d", attributes);
    let file = machine.send(Commit { attributes, ..write(&file, 0..1) }).unwrap();

    let directory = machine.directory("d");
    for (stored_attributes, changed) in
        [(file.attributes, file.changed), (directory.attributes, directory.changed)]
    {
        assert_eq!(
            (Some(stored_attributes.modified), stored_attributes.accessed, changed),
            (modified, accessed, file_time(9))
        );
    }
}

/// A client's timestamp is replaced by the leader's (1000 ms here) if it is too far ahead of it.
#[test]
fn a_time_far_ahead_of_the_leaders_is_replaced() {
    let limit = CLIENT_CLOCK_AHEAD_MAX_MS;
    for (client_ms, stored_ms) in [(0, 0), (1000 + limit, 1000 + limit), (1001 + limit, 1000)] {
        let mut machine = Machine::checked();
        let key = RequestKey { time: file_time(client_ms), ..machine.key(1) };
        let mut entry = machine.entry(key.of(new_file("a", Expect::Absent, 0)));
        let digest = entry.request_digest();

        entry.set_wall_time(WallTime(START.0 + 1000));
        assert_eq!(entry.request_digest(), digest, "it is the same request");

        machine.execute(entry).unwrap();
        assert_eq!(machine.stat("a").unwrap().changed, file_time(stored_ms));
    }
}
