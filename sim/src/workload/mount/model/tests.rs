//! Tests that the model refuses wrong results.

use super::Interface::{Client, MountA, MountB};
use super::*;

/// Returns the model after these calls have succeeded.
fn after(calls: &[(Interface, Call)]) -> Model {
    let mut model = Model::new();
    for (interface, call) in calls {
        model.check(*interface, call, &Ok(Reply::Done)).unwrap();
    }
    model
}

/// Returns the candidate contents that the model allows `interface` to read from `/f`.
///
/// "missing" stands for `ENOENT`.
fn readable(model: &mut Model, interface: Interface) -> Vec<&'static str> {
    let result = |text: &'static str| {
        if text == "missing" { Err(Errno::NOENT) } else { Ok(Reply::Bytes(text.into())) }
    };
    let read = Call::ReadFile("/f".into());

    ["missing", "", "a", "ab", "b"]
        .into_iter()
        .filter(|text| model.check(interface, &read, &result(text)).is_ok())
        .collect()
}

/// Other mounts and clients must see synced writes, and may or may not see unsynced ones.
#[test]
fn other_interfaces_see_at_least_what_was_synced() {
    // Mount A appends "a", syncs, appends "b" and closes, all through handle 0.
    let calls = [
        Call::Open(0, "/f".into(), Access::APPEND),
        Call::Write(0, 0, "a".into()),
        Call::Sync(0),
        Call::Write(0, 0, "b".into()),
        Call::Close(0),
    ]
    .map(|call| (MountA, call));

    // `readable` lists the contents that a reader may see after a prefix of these calls.
    assert_eq!(readable(&mut after(&calls[..2]), MountA), ["a"]);
    assert_eq!(readable(&mut after(&calls[..2]), MountB), ["missing", "", "a"]);
    assert_eq!(readable(&mut after(&calls[..4]), Client), ["a", "ab"]);
    assert_eq!(readable(&mut after(&calls), MountB), ["ab"]);
}

#[test]
fn other_interfaces_see_what_an_idle_writer_has_written() {
    // Mount A writes through handle 0 and goes idle without syncing. Mount B must then read "a".
    let calls =
        [Call::Open(0, "/f".into(), Access::APPEND), Call::Write(0, 0, "a".into()), Call::Idle];
    assert_eq!(readable(&mut after(&calls.map(|call| (MountA, call))), MountB), ["a"]);
}

#[test]
fn a_killed_mount_loses_only_what_was_not_synced() {
    let calls = [
        Call::Open(0, "/f".into(), Access::APPEND),
        Call::Write(0, 0, "a".into()),
        Call::Sync(0),
        Call::Kill,
    ];
    let mut model = after(&calls.map(|call| (MountA, call)));

    // The content of `/f` is uncertain until a read settles it, but the synced byte must be there.
    assert_eq!(model.unsettled(), ["/f"]);
    assert!(model.settle("/f", &Err(Errno::NOENT)).is_err());
    assert!(
        model.settle("/f", &Ok(Reply::Bytes("a".into()))).is_ok() && model.unsettled().is_empty()
    );
}

#[test]
fn a_working_directory_follows_its_renames() {
    let mut model = after(&[
        (Client, Call::MakeDirectory("/d1".into())),
        (Client, Call::WriteFile("/d1/old".into(), "a".into())),
        (MountA, Call::ChangeDirectory("/d1".into())),
        (MountB, Call::Rename("/d1".into(), "/d2".into())),
        (MountB, Call::MakeDirectory("/d1".into())),
    ]);

    // Mount A is still in the original directory, now `/d2`, and not in the new, empty `/d1`.
    let mut may_list = |names: &[&str]| {
        let names = Reply::Names(names.iter().map(ToString::to_string).collect());
        model.check(MountA, &Call::List(".".into()), &Ok(names)).is_ok()
    };

    assert!(may_list(&["old"]) && !may_list(&[]) && !may_list(&["old", "other"]));
}

/// Hard links share an inode number, until an upload replaces one of them with a new file.
#[test]
fn the_names_of_a_file_have_one_inode_number_until_an_upload_replaces_one() {
    let mut model = after(&[
        (Client, Call::WriteFile("/f".into(), "a".into())),
        (MountA, Call::Link("/f".into(), "/g".into())),
        (MountB, Call::AppendFile("/g".into(), "b".into())),
    ]);
    // The model accepts any unused inode number at first, and then holds the file to it.
    let may_have_inode = |model: &mut Model, path: &str, number| {
        model.check(MountA, &Call::Identify(path.into()), &Ok(Reply::Inode(number))).is_ok()
    };

    assert!(
        may_have_inode(&mut model, "/f", 7)
            && may_have_inode(&mut model, "/g", 7)
            && !may_have_inode(&mut model, "/g", 8)
    );
    assert!(model.untouched_by(Client, &Call::AppendFile("/g".into(), "c".into())).is_empty());

    model.check(Client, &Call::WriteFile("/g".into(), "b".into()), &Ok(Reply::Done)).unwrap();
    assert!(!may_have_inode(&mut model, "/g", 7) && may_have_inode(&mut model, "/g", 8));
    assert_eq!(readable(&mut model, MountB), ["ab"]);
}
