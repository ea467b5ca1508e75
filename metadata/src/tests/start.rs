//! Paths that are relative to a directory's inode, as a mount sends them.

use super::*;
use dfs_core::limit::{DEPTH_MAX, NAME_BYTES_MAX};
use dfs_core::model::IfNotEmpty;

fn inside(start: InodeId, text: &str) -> FilePath {
    FilePath::in_directory(start, name(text))
}

/// Lists the names directly inside the directory `start`.
fn names_in(machine: &Machine, start: InodeId) -> Result<Vec<String>, Refusal> {
    let page = query(list_level(
        &machine.state,
        &ListLevel { start, prefix: "".into(), after: None, limit: 9 },
    ))?;
    Ok(page.entries.iter().map(|entry| entry.text().to_string()).collect())
}

#[test]
fn a_path_follows_its_directory_when_that_is_moved() {
    let mut machine = Machine::checked();
    machine.upload("cur/old", 1);
    machine.upload("new/precious", 1);
    let start = machine.inode("cur");

    // Another directory takes the name `cur`, but `start` still refers to the original one.
    machine.rename(1, "cur", "trash").unwrap();
    machine.rename(2, "new", "cur").unwrap();
    assert_eq!(names_in(&machine, start).unwrap(), ["old"]);

    let mut delete =
        |text| machine.once(DeleteFile { path: inside(start, text), expected: None }).map(drop);
    assert_eq!(["precious", "old"].map(&mut delete), [Err(Refusal::NotFound), Ok(())]);
    assert_eq!(
        machine.send(new_file_at(inside(start, "a"), Expect::Absent, 1)).unwrap().name,
        name("a")
    );
    assert_eq!(machine.names(), ["cur/precious", "trash/", "trash/a"]);
    assert_eq!(machine.trash(), ["trash/old deleted"]);

    machine
        .create(
            CreateBlob {
                target: UploadTarget::Create(inside(start, "b")),
                ..create_request(1, "b")
            },
            &[1, 2],
        )
        .unwrap();
    let uploads = crate::list_uploads(
        &machine.access(),
        &ListUploads { prefix: "".into(), after: None, limit: 9 },
    );
    assert_eq!(uploads.unwrap().uploads[0].name, name("trash/b"));
}

#[test]
fn every_request_in_a_directory_that_is_gone_is_refused() {
    let mut machine = Machine::checked();
    let file = machine.upload("file", 1).inode;
    let removed = machine.make_directory(1, "removed").unwrap().inode;
    machine.upload("pruned/a", 0);
    let pruned = machine.inode("pruned");
    machine.remove("pruned/a");
    machine.remove_directory(2, "removed", IfNotEmpty::Fail).unwrap();

    // Create new directories under the same names.
    machine.make_directory(3, "removed").unwrap();
    machine.upload("pruned/a", 0);

    // None of these ids is a live directory: two were deleted, one is a file, and two never
    // existed.
    for start in [removed, pruned, file, InodeId(0), InodeId(u64::MAX)] {
        for parents in [Parents::Existing, Parents::Implicit] {
            let path = || FilePath { start, name: name("a"), parents };
            let target = FileTarget::Path(path());
            let change = AttributeChange::default();
            let upload =
                CreateBlob { target: UploadTarget::Replace(path()), ..create_request(1, "a") };
            let refusals = [
                machine.once(new_file_at(path(), Expect::Any, 0)).err(),
                machine.create(upload, &[1, 2, 3]).err(),
                machine
                    .once(MakeDirectory {
                        path: path(),
                        attributes: START.into(),
                        is_exclusive: false,
                    })
                    .err(),
                machine
                    .once(RemoveDirectory { path: path(), when_empty: false, expected: None })
                    .err(),
                machine.once(DeleteFile { path: path(), expected: None }).err(),
                machine.once(MakeLink { inode: file, path: path(), replaces: true }).err(),
                machine.once(MoveName { to: path(), ..move_of("file", "b") }).err(),
                machine.once(MoveName { from: path(), ..move_of("file", "b") }).err(),
                machine
                    .once(SetAttributes {
                        target: target.clone(),
                        change,
                        owner: None,
                        extended: None,
                    })
                    .err(),
                machine.once(SetReplication { target: target.clone(), copies: None }).err(),
                machine.find(&target).err(),
                names_in(&machine, start).err(),
            ];
            assert!(
                refusals.iter().all(|refusal| *refusal == Some(Refusal::DirectoryGone)),
                "{start}: {refusals:?}"
            );

            let files = vec![DeleteFile { path: path(), expected: None }];
            assert_eq!(machine.once(DeleteFiles { files }), Ok(vec![false]));
        }
    }

    assert_eq!(
        [removed, pruned].map(|id| machine.find(&FileTarget::Inode(id))),
        [Ok(None), Ok(None)]
    );
}

/// A path relative to a directory's inode creates no missing parents, and the directory then stays
/// when empty.
#[test]
fn a_path_with_existing_parents_creates_none_and_keeps_its_directory() {
    let mut machine = Machine::checked();
    let missing = new_file_at(inside(InodeId::ROOT, "missing/a"), Expect::Any, 0);
    assert_eq!(machine.once(missing), Err(Refusal::DirectoryGone));

    for text in ["added/a", "removed/a", "moved/a", "untouched/a"] {
        machine.upload(text, 0);
    }

    // Change three of the directories through relative paths, which keeps them from being pruned.
    let [added, removed, moved] = ["added", "removed", "moved"].map(|text| machine.inode(text));
    machine.once(new_file_at(inside(added, "b"), Expect::Absent, 0)).unwrap();
    machine.once(DeleteFile { path: inside(removed, "a"), expected: None }).unwrap();
    machine.once(MoveName { from: inside(moved, "a"), ..move_of("a", "a") }).unwrap();

    for text in ["added/a", "added/b", "untouched/a", "a"] {
        machine.remove(text);
    }
    assert_eq!(machine.names(), ["added/", "moved/", "removed/"]);
}

#[test]
fn a_directory_cannot_move_below_itself_from_another_start() {
    let mut machine = Machine::checked();
    let inner = machine.make_directory(1, "a/b/c").unwrap().inode;
    assert_eq!(
        machine.once(MoveName { to: inside(inner, "x"), ..move_of("a", "x") }),
        Err(Refusal::MoveIntoItself)
    );
}

#[test]
fn the_length_of_a_name_counts_from_the_root() {
    let mut machine = Machine::checked();
    // Nest as many 250-byte directory names as fit into the length limit.
    let deep_path = vec!["x".repeat(250); NAME_BYTES_MAX / 251].join("/");
    let start = machine.make_directory(1, &deep_path).unwrap().inode;
    let mut create = |bytes| {
        machine.once(new_file_at(inside(start, &"y".repeat(bytes)), Expect::Absent, 0)).map(drop)
    };

    let remaining_bytes = NAME_BYTES_MAX - deep_path.len() - 1;
    assert_eq!(
        [create(remaining_bytes + 1), create(remaining_bytes)],
        [Err(Refusal::NameTooLong), Ok(())]
    );
}

#[test]
fn the_depth_of_a_name_counts_from_the_root() {
    let mut machine = Machine::with_nodes(0);
    let mut create_below = |request, levels| {
        let start = machine.make_directory(request, &vec!["d"; levels].join("/")).unwrap().inode;
        machine.once(new_file_at(inside(start, "f"), Expect::Absent, 0)).map(drop)
    };

    assert_eq!(
        [create_below(1, DEPTH_MAX - 1), create_below(2, DEPTH_MAX)],
        [Ok(()), Err(Refusal::TooDeep)]
    );
}
