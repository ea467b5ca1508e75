//! Tests what a source tells its mirror about users and grants, and how a target records that.

use super::*;

fn root(machine: &Machine) -> InodeId {
    crate::show_mirror(&machine.access(), &ShowMirror { directory: by_name("r") })
        .unwrap()
        .place
        .root
}

#[test]
fn a_source_describes_only_its_tree_and_only_after_a_change() {
    let mut machine = with_source();
    machine.make_directory(9, "other").unwrap();
    machine.grant("other", user("outsider"), "all").unwrap();
    machine.grant("r/d", user("ann"), "read").unwrap();
    machine.grant("/", user("login"), "all").unwrap();

    let root = root(&machine);
    let snapshot = Some(machine.take_for_mirror().unwrap().id);
    let describe = |machine: &mut Machine, name: &'static str, known_stamp| {
        let request = DescribeSetup { root, snapshot, known_stamp, cursor: SetupCursor::Start };
        machine.as_user(name, |machine| crate::describe_setup(&machine.access(), &request).ok())
    };

    let page = describe(&mut machine, SITE, None).unwrap();
    let text = format!("{page:?}");
    assert!(text.contains("ann") && text.contains("login") && !text.contains("outsider"), "{text}");
    assert_eq!(describe(&mut machine, "login", None), None);

    machine.create_empty("r/new").unwrap();
    assert_eq!(describe(&mut machine, SITE, page.stamp).unwrap().entries, []);
    machine.grant("r/d", user("ann"), "write").unwrap();
    assert_ne!(describe(&mut machine, SITE, page.stamp).unwrap().entries, []);
}

#[test]
fn a_record_names_only_directories_of_the_tree_and_outlasts_a_promotion() {
    let mut machine = with_target();
    machine.make_directory(9, "other").unwrap();
    let root = root(&machine);
    let entry = |directory, path: &str| SetupEntry {
        item: SetupItem::Grant { directory, principal: user("eve"), rights: Rights::ALL },
        path: Some(FileName::new(path).unwrap()),
    };
    let request = RecordSetup {
        root,
        snapshot: goal(1).id,
        removed: Vec::new(),
        entries: vec![entry(InodeId::ROOT, "d"), entry(root, "other")],
        version: SetupVersion { source: machine.target().source, stamp: None, is_complete: true },
    };

    machine.as_user(SITE, |machine| machine.once(request.clone())).unwrap();
    machine.change_role(Promote { is_forced: true }).unwrap();
    assert_eq!(machine.once(request), refused(NotTarget));

    let request = ShowRecordedSetup { root, part: RecordedPart::Resolved, after: None };
    let entries = crate::show_recorded_setup(&machine.access(), request).unwrap().entries;
    assert_eq!(entries.len(), 1);
    assert_ne!(entries[0].item.directory(), Some(InodeId::ROOT));

    // A later mirror of the same source must not take this record for a current one.
    machine.change_role(add(Some(goal(1).id), None)).unwrap();
    let request = ShowRecordedSetup { root, part: RecordedPart::Version, after: None };
    let version = crate::show_recorded_setup(&machine.access(), request).unwrap().version;
    assert!(!version.unwrap().is_complete);
}

#[test]
fn a_resync_makes_the_record_outdated() {
    let mut machine = with_target();
    let root = root(&machine);
    let source = machine.target().source;
    let request = RecordSetup {
        root,
        snapshot: goal(1).id,
        removed: Vec::new(),
        entries: Vec::new(),
        version: SetupVersion { source, stamp: None, is_complete: true },
    };
    machine.once(request).unwrap();

    machine.change_role(MirrorChange::Resync(source)).unwrap();

    let request = ShowRecordedSetup { root, part: RecordedPart::Version, after: None };
    let version = crate::show_recorded_setup(&machine.access(), request).unwrap().version;
    assert_eq!(version, Some(SetupVersion { source, stamp: None, is_complete: false }));
}

#[test]
fn no_cursor_reveals_a_user_without_rights_in_the_tree() {
    let mut machine = with_source();
    let root = root(&machine);

    machine.is_checked = false;
    for number in 0..dfs_core::limit::LIST_PAGE_MAX {
        machine.once(AddUser { name: format!("outsider-{number}"), ..AddUser::default() }).unwrap();
    }

    let request =
        DescribeSetup { root, snapshot: None, known_stamp: None, cursor: SetupCursor::Start };
    let page = machine
        .as_user(SITE, |machine| crate::describe_setup(&machine.access(), &request))
        .unwrap();
    assert_eq!(page.next, None);
}

#[test]
fn a_home_outside_the_tree_counts_as_a_right_even_without_a_grant() {
    let mut machine = with_target();
    let root = root(&machine);
    let home = Some(machine.make_directory(9, "other").unwrap().inode);
    machine.once(AddUser { name: "bob".into(), ..AddUser::default() }).unwrap();
    machine.once(ChangeUser { name: "bob".into(), home, ..ChangeUser::default() }).unwrap();

    let request =
        DescribeSetup { root, snapshot: None, known_stamp: None, cursor: SetupCursor::Start };
    let page = crate::describe_setup(&machine.access(), &request).unwrap();
    assert!(page.outside.contains(&OutsideRight { principal: user("bob"), target: None }));
}

#[test]
fn a_cleared_home_leaves_its_users_quota() {
    let mut machine = with_target();
    let home = machine.inode("r/d");
    machine.once(AddUser { name: "bob".into(), ..AddUser::default() }).unwrap();
    let change = ChangeUser {
        name: "bob".into(),
        home: Some(home),
        quota: bytes(99).into(),
        ..ChangeUser::default()
    };
    machine.once(change).unwrap();

    for (directory, has_quota) in [(machine.inode("r/empty"), true), (home, false)] {
        machine.once(ClearHome { user: "bob".into(), directory }).unwrap();
        let account = crate::inode::account::of(&machine.state, home).unwrap();
        assert_eq!(account.is_some(), has_quota);
    }
}

#[test]
fn a_target_remembers_a_prepared_item_until_it_is_withdrawn() {
    let mut machine = with_target();
    let root = root(&machine);
    let item = SetupItem::Grant { directory: root, principal: user("eve"), rights: Rights::ALL };
    let prepared = |is_prepared| RecordPrepared { root, item: item.clone(), is_prepared };
    assert_eq!(machine.once(prepared(true)), refused(NotTarget));

    let setup = RecordSetup {
        root,
        snapshot: goal(1).id,
        removed: Vec::new(),
        entries: Vec::new(),
        version: SetupVersion { source: machine.target().source, stamp: None, is_complete: true },
    };
    machine.once(setup).unwrap();

    for is_prepared in [true, false] {
        machine.once(prepared(is_prepared)).unwrap();

        let request = ShowRecordedSetup { root, part: RecordedPart::Prepared, after: None };
        let entries = crate::show_recorded_setup(&machine.access(), request).unwrap().entries;
        assert_eq!(entries.first().map(|entry| &entry.item), is_prepared.then_some(&item));
    }
}
