//! The owners, modes and privileges of new and replaced files.

use super::*;
use dfs_core::model::{CAPABILITY_ATTRIBUTE, ExtendedChange, SetAttributes};

/// Returns a change that sets the mode, and `id` as both user and group.
fn owned_by(id: u32, mode: u32) -> AttributeChange {
    let owner = Some(FileOwner { user: id, group: id });
    AttributeChange { mode: Some(mode.into()), owner, ..AttributeChange::default() }
}

fn create(machine: &mut Machine, text: &str, attributes: AttributeChange) -> FileInfo {
    machine.send(Commit { attributes, ..new_file(text, Expect::Any, 5) }).unwrap()
}

fn set_extended(machine: &mut Machine, text: &str, name: &str) {
    let extended = Some(ExtendedChange { name: name.to_owned(), value: Some(vec![1]) });
    let change = AttributeChange::default();
    machine.once(SetAttributes { target: by_name(text), change, owner: None, extended }).unwrap();
}

/// Formats a mode and a user like `stat -c '%04a %u'`.
fn shown(attributes: FileAttributes) -> String {
    format!("{} {}", attributes.mode.unwrap(), attributes.owner.unwrap().user)
}

#[test]
fn a_replaced_file_keeps_its_owner_and_gains_no_permissions_unless_the_commit_sets_them() {
    let mut machine = Machine::with_nodes(3);
    let source = create(&mut machine, "source", owned_by(1, 0o4755));
    create(&mut machine, "target", owned_by(2, 0o2660));

    let copy = copy_of(&source, "target", Expect::Any);
    assert_eq!(shown(machine.send(copy.clone()).unwrap().attributes), "0640 2");

    let exact_copy = Commit { attributes: owned_by(1, 0o4755), ..copy };
    assert_eq!(shown(machine.send(exact_copy).unwrap().attributes), "4755 1");
}

#[test]
fn new_bytes_drop_capabilities_and_keep_security_labels() {
    let mut machine = Machine::checked();
    let source = create(&mut machine, "source", owned_by(1, 0o755));
    let file = create(&mut machine, "a", owned_by(1, 0o755));
    set_extended(&mut machine, "source", CAPABILITY_ATTRIBUTE);
    set_extended(&mut machine, "a", "security.NTACL");

    for commit in [
        write(&file, 0..1),
        append("a", 1),
        Commit { expect: Expect::Any, ..rewrite(&file, 3) },
        new_file("a", Expect::Any, 1),
        copy_of(&source, "a", Expect::Any),
    ] {
        set_extended(&mut machine, "a", CAPABILITY_ATTRIBUTE);
        machine.send(commit).unwrap();
        let names = Vec::from_iter(machine.stat("a").unwrap().extended.0.into_keys());
        assert_eq!(names, ["security.NTACL"]);
    }
}

#[test]
fn a_sticky_directory_passes_on_no_write_access() {
    let mut machine = Machine::checked();
    machine.upload("tmp/first", 0);
    machine.set_attributes("tmp", owned_by(0, 0o1777));

    assert_eq!(shown(machine.upload("tmp/file", 0).attributes), "0644 0");
    assert_eq!(shown(machine.upload("tmp/parent/file", 0).attributes), "0644 0");
    assert_eq!(shown(machine.directory("tmp/parent").attributes), "0755 0");
}

#[test]
fn another_group_does_not_inherit_the_permissions_of_the_directorys_group() {
    let mut machine = Machine::checked();
    machine.upload("team/first", 0);
    machine.set_attributes("team", owned_by(0, 0o775));

    let file = create(&mut machine, "team/file", AttributeChange { mode: None, ..owned_by(1, 0) });
    assert_eq!(shown(file.attributes), "0644 1");
}
