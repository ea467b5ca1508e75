//! Moves of files and directories.

use super::*;
use dfs_core::limit::{COMPONENT_BYTES_MAX, DEPTH_MAX, NAME_BYTES_MAX, REQUEST_KEPT_MS};
use proptest::collection::vec;
use proptest::prelude::*;

#[test]
fn a_file_gets_another_name_and_keeps_everything_else() {
    let mut machine = Machine::with_nodes(3);
    let before = machine.upload("a/b/c", 2);
    let groups = machine.locate(before.blob.unwrap());

    machine.now = 5;
    let after = FileInfo { name: name("a/d"), changed: file_time(5), ..before.clone() };
    assert_eq!(machine.rename(1, "a/b/c", "a/d"), Ok(MovedName::File(after.clone())));
    assert_eq!(machine.stat("a/d"), Ok(after.clone()));
    assert_eq!(machine.by_id(before.inode), Ok(after));
    assert_eq!(machine.stat("a/b/c"), Err(Refusal::NotFound));
    assert_eq!(
        (machine.names(), machine.locate(before.blob.unwrap())),
        (vec!["a/d".to_owned()], groups)
    );
    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!(machine.totals(), [1, before.size, 0, 3]);

    machine.upload("a/b", 0);
    assert_eq!(machine.names(), ["a/b", "a/d"], "the directory went with its last entry");
}

#[test]
fn a_directory_moves_with_its_contents_and_empty_parents_are_deleted() {
    let mut machine = Machine::with_nodes(3);
    for text in ["x/d/1", "x/d/e/2", "x/d/e/f/3", "y"] {
        machine.upload(text, 0);
    }

    assert_eq!(machine.rename(1, "x/d", "p/q/r"), Ok(MovedName::Directory));
    assert_eq!(machine.names(), ["p/q/r/1", "p/q/r/e/2", "p/q/r/e/f/3", "y"]);
    assert_eq!(machine.stat("p/q/r/e/2").unwrap().name, name("p/q/r/e/2"));
    machine.upload("x", 0);

    // Move the directory deeper into its own parent, which has no other entry.
    assert_eq!(machine.rename(2, "p/q/r", "p/q/s/t"), Ok(MovedName::Directory));
    assert_eq!(machine.names(), ["p/q/s/t/1", "p/q/s/t/e/2", "p/q/s/t/e/f/3", "x", "y"]);
    assert_eq!(machine.rename(3, "p/q/s/t", "p/q/t"), Ok(MovedName::Directory));

    for (text, request) in ["p/q/t/1", "p/q/t/e/2", "p/q/t/e/f/3", "x", "y"].into_iter().zip(10..) {
        machine.delete(request, text).unwrap();
    }
    assert_eq!(machine.row_count(ENTRIES.number()), 0, "no name and no directory is left");
}

#[test]
fn an_exchange_swaps_two_names_of_the_expected_inodes_and_removes_nothing() {
    let mut machine = Machine::with_nodes(3);
    let [file, nested_file] = ["a/f", "b/d/g"].map(|text| machine.upload(text, 0).inode);
    let directory = machine.inode("b/d");
    let mut exchange = |texts: [&str; 2], expected| {
        let entries = machine.once(ExchangeNames { paths: texts.map(path), expected })?;
        Ok(entries.map(|entry| entry.inode()))
    };

    assert_eq!(exchange(["a/f", "b/d"], Some([file, nested_file])), Err(Refusal::NotFound));
    assert_eq!(exchange(["a/f", "b/e"], None), Err(Refusal::NotFound));
    assert_eq!(exchange(["b", "b/d/g"], None), Err(Refusal::MoveIntoItself));
    assert_eq!(exchange(["b/d", "b"], None), Err(Refusal::MoveIntoItself));

    assert_eq!(exchange(["a/f", "b/d"], Some([file, directory])), Ok([directory, file]));
    assert_eq!(machine.names(), ["a/f/g", "b/d"]);
    assert_eq!(["a", "b"].map(|text| machine.directory(text).subdirectories), [1, 0]);
    assert!(machine.trash().is_empty());
}

#[test]
fn a_move_costs_the_same_whatever_is_below_the_directory() {
    // Returns the rows that a move writes, the rows that it reads, and its largest scan.
    let cost = |files: usize| {
        let mut machine = Machine::with_nodes(0);
        for file in 0..files {
            machine.upload(&format!("a/b/{file:05}"), 0);
        }

        machine.state.gets.set(0);
        machine.state.scan_limit_max.set(0);
        let change =
            apply(&machine.state, &machine.entry(request_key(1, 0).of(move_of("a/b", "c/d"))))
                .unwrap();
        change.outcome.unwrap();
        (change.changes.len(), machine.state.gets.get(), machine.state.scan_limit_max.get())
    };

    assert_eq!(cost(1), cost(500));
}

#[test]
fn a_refused_move_changes_nothing() {
    let mut machine = Machine::with_nodes(3);
    for text in ["a/b", "a/c/d", "f"] {
        machine.upload(text, 0);
    }
    machine.open(77, "open");
    let names = machine.names();

    for (from, to, refusal) in [
        ("g", "h", Refusal::NotFound),
        ("a/g", "h", Refusal::NotFound),
        ("f/g", "h", Refusal::NotFound),
        ("open", "h", Refusal::NotFound),
        ("f", "a/b", Refusal::NameExists),
        ("f", "a", Refusal::NameExists),
        ("f", "f", Refusal::NameExists),
        ("a", "a", Refusal::NameExists),
        ("a", "f", Refusal::NameExists),
        ("a/c", "a", Refusal::NameExists),
        ("a/c/d", "a/c", Refusal::NameExists),
        ("a", "a/x", Refusal::MoveIntoItself),
        ("a", "a/c/x", Refusal::MoveIntoItself),
        ("a", "a/y/z", Refusal::MoveIntoItself),
        ("a", "a/c", Refusal::MoveIntoItself),
        ("f", "f/x", Refusal::NameConflict),
        ("a", "f/x", Refusal::NameConflict),
        ("f", "a/b/x", Refusal::NameConflict),
    ] {
        assert_eq!(machine.rename(1, from, to), Err(refusal), "{from} to {to}");
        assert_eq!(machine.names(), names);
    }

    assert_eq!(
        machine.rename(1, "a", "ab"),
        Ok(MovedName::Directory),
        "a longer name is not below a shorter one"
    );
}

#[test]
fn a_repeated_move_is_executed_once() {
    let mut machine = Machine::with_nodes(3);
    let moved_file = FileInfo { name: name("b"), changed: file_time(5), ..machine.upload("a", 0) };
    let command = RequestKey { time: file_time(5), ..request_key(1, 0) }.of(move_of("a", "b"));
    let first_result = Ok(MovedName::File(moved_file));

    assert_eq!(machine.apply(command.clone()), first_result);
    let other = machine.upload("a", 1);
    assert_eq!(machine.apply(command.clone()), first_result);
    assert_eq!(machine.stat("a"), Ok(other), "what came later under the old name stays");

    // A different request cannot reuse the request id.
    assert_eq!(machine.delete(1, "a"), Err(Refusal::Malformed));
    let change = dfs_core::settings::SettingChange {
        key: dfs_core::settings::SettingKey::Replication,
        value: 2,
    };
    let request = request_key(1, 0).of(ChangeSettings { changes: vec![change] });
    assert_eq!(machine.apply(request), Err(Refusal::Malformed));

    // Once the stored result has expired, a retry is refused.
    machine.now = REQUEST_KEPT_MS + 1;
    assert_eq!(machine.apply(command), Err(Refusal::OutcomeUnknown));
}

#[test]
fn uploads_keep_their_names_through_moves() {
    let mut machine = Machine::checked();
    machine.upload("d/old", 1);
    let new_upload = machine.open_replacing(1, "d/new");
    let replacing_upload = machine.open_replacing(2, "d/old");
    machine.rename(1, "d", "e").unwrap();

    let commit = |machine: &mut Machine, blob, nonce| {
        machine.commit(finished_upload(blob, nonce, 0, vec![]))
    };
    let first = commit(&mut machine, new_upload, 1).unwrap();
    assert_eq!(first.name, name("d/new"));

    assert_eq!(
        commit(&mut machine, replacing_upload, 2),
        Err(Refusal::Replaced),
        "the expected file has another name"
    );
    // The refused upload is still open, and can be committed as a new file.
    let upload = Some(CheckedUpload::Open(finished_upload(replacing_upload, 2, 0, vec![])));
    machine.once(new_file("d/old", Expect::Absent, 0).with_upload(upload)).unwrap();
    assert_eq!(machine.names(), ["d/new", "d/old", "e/old"]);

    machine.rename(2, "d/new", "f").unwrap();
    assert_eq!(
        commit(&mut machine, new_upload, 1),
        Ok(first),
        "a repeated commit has its first result"
    );

    // An upload does not replace a different file that was moved to its name meanwhile.
    let replacing_upload = machine.open_replacing(3, "d/old");
    machine.delete(3, "d/old").unwrap();
    machine.rename(4, "e/old", "d/old").unwrap();
    assert_eq!(commit(&mut machine, replacing_upload, 3), Err(Refusal::Replaced));
}

/// A move can replace a file only with a file, and an empty directory only with a directory.
#[test]
fn a_move_replaces_only_its_own_kind() {
    let mut machine = Machine::checked();
    let file = machine.send(new_file("a", Expect::Absent, 100)).unwrap();
    let old = machine.upload("d/b", 1);
    machine.upload("e/c", 0);
    machine.make_directory(1, "empty").unwrap();

    let mut replace =
        |from, to| machine.once(MoveName { replaces: true, ..move_of(from, to) }).map(drop);
    for (from, to) in [("a", "d"), ("d", "a"), ("a", "empty")] {
        assert_eq!(replace(from, to), Err(Refusal::NameExists));
    }
    assert_eq!(
        [replace("a", "a"), replace("d", "d")],
        [Ok(()), Ok(())],
        "nothing changes, as in rename(2)"
    );
    assert_eq!([replace("d", "e"), replace("a", "d/b")], [Err(Refusal::DirectoryNotEmpty), Ok(())]);
    assert_eq!(replace("e", "empty"), Ok(()));

    // The totals are [files, bytes, open uploads, storage nodes].
    assert_eq!((machine.inode("d/b"), machine.totals()), (file.inode, [2, 100, 0, 3]));
    assert_eq!(machine.trash(), ["d/b replaced", "empty/ replaced"]);
    assert_eq!(machine.by_id(old.inode).unwrap().links, 0);
}

#[test]
fn a_name_is_moved_only_if_it_has_the_expected_inode() {
    let mut machine = Machine::checked();
    let [a, b] = ["a", "b"].map(|text| machine.upload(text, 0).inode);
    assert_eq!(
        machine.once(MoveName { expected: Some(b), ..move_of("a", "c") }),
        Err(Refusal::NotFound)
    );
    assert!(machine.once(MoveName { expected: Some(a), ..move_of("a", "c") }).is_ok());
}

/// Returns a path whose components have these lengths.
fn long_path(lengths: &[usize]) -> String {
    lengths.iter().map(|length| "x".repeat(*length)).collect::<Vec<_>>().join("/")
}

/// The number of directories that [`near_limit`] prepends to a name.
const FAR_LEVELS: usize = (NAME_BYTES_MAX - 1024) / (COMPONENT_BYTES_MAX + 1);

/// Prepends long directory names to `name`, which leave it only 1,024 bytes of the length limit.
fn near_limit(name: &str) -> String {
    format!("{}/{name}", long_path(&[COMPONENT_BYTES_MAX; FAR_LEVELS]))
}

#[test]
fn a_move_that_makes_a_tree_too_deep_is_refused() {
    let mut machine = Machine::with_nodes(0);
    machine.upload(&["d"; DEPTH_MAX - 1].join("/"), 0);

    assert_eq!(machine.rename(1, "d", "a/b/d"), Err(Refusal::TooDeep));
    assert_eq!(machine.rename(2, "d", "a/d"), Ok(MovedName::Directory));
    assert_eq!(
        machine.rename(3, "a", "b/a"),
        Err(Refusal::TooDeep),
        "its new parent records the depth too"
    );

    consistency::check(&machine.state);
    let file = machine.stat(&machine.names()[0]).unwrap();
    assert_eq!(machine.by_id(file.inode), Ok(file));
}

#[test]
fn a_move_that_makes_a_name_too_long_is_refused() {
    let mut machine = Machine::with_nodes(0);
    machine.upload(&format!("d/{}", long_path(&[250, 250, 250])), 0);
    machine.upload("d/short", 0);

    // The longest name below `d` has 752 bytes, which leaves 271 bytes for the directory's new
    // name.
    assert_eq!(
        machine.rename(1, "d", &near_limit(&long_path(&[70, 201]))),
        Err(Refusal::NameTooLong)
    );
    assert_eq!(
        machine.rename(1, "d", &near_limit(&long_path(&[70, 200]))),
        Ok(MovedName::Directory)
    );

    // The new parent directories also track that longest name, which limits their own moves.
    assert_eq!(
        machine.rename(2, &near_limit(&long_path(&[70])), &near_limit(&"z".repeat(71))),
        Err(Refusal::NameTooLong)
    );
    assert_eq!(
        machine.rename(
            2,
            &near_limit(&long_path(&[70])),
            &near_limit(&format!("z/{}", "z".repeat(68)))
        ),
        Ok(MovedName::Directory)
    );
    assert_eq!(machine.names()[1].len(), NAME_BYTES_MAX);
}

#[test]
fn deleted_names_still_count_for_the_longest_name_of_a_directory() {
    let mut machine = Machine::with_nodes(0);
    let deleted_name = format!("d/{}", long_path(&[250, 250, 250]));
    machine.upload(&deleted_name, 0);
    machine.upload("d/short", 0);
    machine.delete(1, &deleted_name).unwrap();

    // The move would make only the deleted name too long, but `d` still remembers that length.
    assert_eq!(
        machine.rename(2, "d", &near_limit(&long_path(&[250, 100]))),
        Err(Refusal::NameTooLong),
        "a bound, not a measure"
    );

    // Deleting the last file removes `d`, so the new `d` starts with a fresh bound.
    machine.delete(3, "d/short").unwrap();
    machine.upload("d/short", 0);
    assert_eq!(
        machine.rename(4, "d", &near_limit(&long_path(&[250, 100]))),
        Ok(MovedName::Directory),
        "the directory began anew"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn moves_never_make_a_name_too_long_and_short_names_always_move(
        files in vec(vec((any::<bool>(), 0_usize..3), 1..5), 1..12),
        moves in vec((any::<prop::sample::Index>(), 1_usize..5, vec((any::<bool>(), 0_usize..3), 1..4)), 1..20),
    ) {
        let text = |parts: &[(bool, usize)]| {
            let part = |(is_long, kind): &(bool, usize)| ["a", "b", "c"][*kind].repeat(if *is_long { COMPONENT_BYTES_MAX } else { 1 });
            near_limit(&parts.iter().map(part).collect::<Vec<_>>().join("/"))
        };

        let mut machine = Machine::with_nodes(0);
        for file_name in files.iter().filter_map(|parts| FileName::new(text(parts)).ok()) {
            let _ = machine.once(new_file(&file_name.to_string(), Expect::Absent, 0));
        }

        // Each directory records the longest name that was ever below it. `bound` is an upper limit
        // for those lengths.
        let mut bound = machine.names().iter().map(|name| name.len() - near_limit("").len()).max().unwrap_or(0);
        for ((pick, depth, to), request) in moves.iter().zip(1..) {
            let names = machine.names();
            // Move the first `depth` components of a random name, not counting the long prefix.
            let Some(from) = names.get(pick.index(names.len().max(1))) else { break };
            let from = from.split('/').take(FAR_LEVELS + depth).collect::<Vec<_>>().join("/");
            let to = text(to);
            let longest_child =
                names.iter().filter_map(|name| name.strip_prefix(&format!("{from}/"))).map(str::len).max();
            let needed_bytes = longest_child.map_or(to.len(), |longest_child| to.len() + 1 + longest_child);

            match machine.rename(request, &from, &to) {
                Ok(_) => {
                    prop_assert!(needed_bytes <= NAME_BYTES_MAX);
                    bound += to.len() - near_limit("").len() + 1;
                }
                Err(Refusal::NameTooLong) => prop_assert!(to.len() + 1 + bound > NAME_BYTES_MAX),
                Err(Refusal::NameExists | Refusal::NameConflict | Refusal::MoveIntoItself) => {}
                Err(refusal) => prop_assert!(false, "{refusal}"),
            }

            consistency::check(&machine.state);
            // The listing reads every directory, and a query by id walks back to the root.
            for entry in machine.list("", None, 1000).entries {
                let ListEntry::File(info) = entry else { unreachable!("no directory was created") };
                prop_assert_eq!(machine.by_id(info.inode), Ok(info));
            }
        }
    }
}
