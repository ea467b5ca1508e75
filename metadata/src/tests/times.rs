//! The timestamps of files and directories.

use super::access::user;
use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::{CLIENT_CLOCK_AHEAD_MAX_MS, TOUCHED_FILES_MAX};
use dfs_core::model::IfNotEmpty;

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

#[test]
fn an_inode_keeps_its_birth_time_and_a_copy_gets_its_own() {
    let mut machine = Machine::checked();
    machine.now = 1;
    let file = machine.send(new_file("d/a", Expect::Absent, 100)).unwrap();

    machine.now = 2;
    machine.send(rewrite(&file, file.size)).unwrap();
    machine.set_attributes("d/a", AttributeChange::default());
    machine.make_directory(1, "d/e").unwrap();
    machine.remove("d/a");
    machine.link(file.inode, "restored").unwrap();
    let file = machine.stat("restored").unwrap();
    let copy = machine.send(copy_of(&file, "copy", Expect::Absent)).unwrap();

    assert_eq!([file.created, machine.directory("d").created], [file_time(1); 2]);
    assert_eq!([copy.created, machine.directory("d/e").created], [file_time(2); 2]);
}

#[test]
fn a_mount_proposes_a_birth_time_that_is_not_after_the_commit() {
    let mut machine = Machine::checked();
    machine.now = 5;

    for (text, proposed_ms, stored_ms) in [("early", 3, 3), ("late", 9, 5)] {
        let inode = NewInode { created: Some(file_time(proposed_ms)), ..new_inode() };
        let target = CommitTarget::Path(path(text), inode);
        let file = machine.send(Commit { target, ..new_file(text, Expect::Absent, 0) }).unwrap();
        assert_eq!(file.created, file_time(stored_ms));
    }
}

/// Returns a touch at 7 ms by a mount that knows the file in this state.
pub(super) fn touch_of(file: &FileInfo) -> FileTouch {
    FileTouch { inode: file.inode, expected_ctime: file.changed, time: file_time(7), session: None }
}

#[test]
fn a_touch_changes_only_the_times_and_never_undoes_a_later_change() {
    let (mut machine, file) = with_100_byte_file_a();
    let [dated, written, removed] = ["b", "c", "d"].map(|text| machine.upload(text, 1));

    // This `utimes` keeps the mtime, as a program does that hides its write.
    machine.now = 8;
    let modified = Some(dated.attributes.modified);
    machine.set_attributes("b", AttributeChange { modified, ..AttributeChange::default() });
    machine.send(append("c", 1)).unwrap();
    machine.remove("d");

    let files = [&dated, &written, &file, &removed].map(touch_of).to_vec();
    let skipped_files = machine.once(TouchFiles { files });
    assert_eq!(skipped_files, Ok(vec![dated.inode, written.inode, removed.inode]));
    assert_eq!(machine.stat("b").unwrap().attributes, dated.attributes);

    let attributes = FileAttributes { modified: file_time(7), ..file.attributes };
    assert_eq!(machine.stat("a"), Ok(FileInfo { attributes, changed: file_time(7), ..file }));
}

#[test]
fn a_touch_needs_the_write_right_and_the_writers_session() {
    let mut machine = Machine::checked();
    let [own, foreign] = ["own/a", "foreign/a"].map(|text| machine.upload(text, 1));
    let settings = UserSettings::default();
    machine.once(AddUser { name: "alice".to_owned(), home: None, settings }).unwrap();
    machine.grant("own", user("alice"), "write").unwrap();
    machine.grant("foreign", user("alice"), "list,read").unwrap();

    machine.as_user("alice", |machine| {
        let open = || OpenSession { label: "host".to_owned() };
        let [ended, live] = [machine.once(open()).unwrap(), machine.once(open()).unwrap()];
        machine.apply(EndSession { session: ended }).unwrap();

        for (file, session, is_skipped) in
            [(&foreign, None, true), (&own, Some(ended), true), (&own, Some(live), false)]
        {
            let files = vec![FileTouch { session, ..touch_of(file) }];
            let skipped_files = machine.once(TouchFiles { files }).unwrap();
            assert_eq!(skipped_files.contains(&file.inode), is_skipped);
        }
    });
    assert_eq!(machine.stat("foreign/a"), Ok(foreign));
}

#[test]
fn the_largest_touch_fits_in_a_log_entry() {
    let (mut machine, file) = with_100_byte_file_a();
    let time = FileTime(i64::MIN);
    let session = Some(machine.once(OpenSession { label: String::new() }).unwrap());
    let touch = FileTouch { inode: InodeId(u64::MAX), expected_ctime: time, time, session };

    assert!(machine.once(TouchFiles { files: vec![touch; TOUCHED_FILES_MAX] }).is_ok());
    let files = vec![touch_of(&file); TOUCHED_FILES_MAX + 1];
    assert_eq!(machine.once(TouchFiles { files }), Err(Refusal::TooLarge));
}
