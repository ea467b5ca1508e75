//! Directories that users create and remove.

use super::*;
use dfs_core::model::IfNotEmpty;

#[test]
fn a_created_directory_stays_when_it_is_empty_until_it_is_removed() {
    let mut machine = Machine::checked();
    // The numbers are request ids. With `false`, `remove_directory` refuses a non-empty directory.
    machine.make_directory(1, "a/b").unwrap();
    assert_eq!(machine.names(), ["a/b/"]);

    machine.upload("a/b/c/d", 0);
    assert_eq!(machine.names(), ["a/b/", "a/b/c/d"]);
    assert_eq!(
        machine.remove_directory(2, "a/b", IfNotEmpty::Fail),
        Err(Refusal::DirectoryNotEmpty)
    );

    machine.delete(3, "a/b/c/d").unwrap();
    assert_eq!(machine.names(), ["a/b/"]);
    assert_eq!(machine.remove_directory(4, "a/b/c", IfNotEmpty::Fail), Err(Refusal::NotFound));
    assert_eq!(machine.row_count(ENTRIES.number()), 2);

    machine.remove_directory(5, "a/b", IfNotEmpty::Fail).unwrap();
    assert_eq!(machine.row_count(ENTRIES.number()), 0, "its parent is removed too");
    assert_eq!(machine.remove_directory(6, "a/b", IfNotEmpty::Fail), Err(Refusal::NotFound));
}

#[test]
fn a_directory_can_be_removed_together_with_its_last_entry() {
    let mut machine = Machine::checked();
    machine.make_directory(1, "a").unwrap();
    machine.make_directory(2, "a/b").unwrap();
    machine.upload("a/c", 0);

    // With `true`, the directory is removed as soon as it becomes empty.
    machine.remove_directory(3, "a", IfNotEmpty::Defer).unwrap();
    machine.delete(4, "a/c").unwrap();
    assert_eq!(machine.names(), ["a/b/"]);

    machine.remove_directory(5, "a/b", IfNotEmpty::Defer).unwrap();
    assert_eq!(machine.row_count(ENTRIES.number()), 0);
}

#[test]
fn names_of_directories_and_files_exclude_each_other() {
    let mut machine = Machine::checked();
    machine.upload("file", 0);
    assert_eq!(machine.make_directory(1, "file"), Err(Refusal::NameExists));
    assert_eq!(machine.make_directory(2, "file/a"), Err(Refusal::NameConflict));

    machine.make_directory(3, "a").unwrap();
    let request = CreateBlob { size_hint: Some(0), ..create_request(9, "a") };
    assert_eq!(machine.create(request, &[]), Err(Refusal::NameConflict));
    assert_eq!(machine.rename(4, "file", "a"), Err(Refusal::NameExists));
    assert_eq!(machine.rename(5, "a", "b/c"), Ok(MovedName::Directory));
    assert_eq!(machine.names(), ["b/c/", "file"]);
}

#[test]
fn a_repeated_request_does_not_create_a_directory_again() {
    let mut machine = Machine::checked();
    // The numbers are request ids, so the third call is a retry of the first.
    machine.make_directory(1, "a").unwrap();
    machine.remove_directory(2, "a", IfNotEmpty::Fail).unwrap();
    machine.make_directory(1, "a").unwrap();
    assert!(machine.names().is_empty());
}

#[test]
fn the_pages_of_a_listing_have_all_directories() {
    let mut machine = Machine::checked();
    let names = ["a", "a/b", "a/b/c", "a/d", "a0", "b"];
    for (name, request) in names.iter().zip(1..) {
        machine.make_directory(request, name).unwrap();
    }
    machine.upload("a/b/x", 0);
    machine.upload("a/e/f", 0);

    for limit in [1, 2, 100] {
        for (prefix, expected) in [
            ("", vec!["a/", "a/b/", "a/b/c/", "a/b/x", "a/d/", "a/e/f", "a0/", "b/"]),
            ("a/b/", vec!["a/b/", "a/b/c/", "a/b/x"]),
            ("a/b", vec!["a/b/", "a/b/c/", "a/b/x"]),
            ("a/e/", vec!["a/e/f"]),
            ("b/", vec!["b/"]),
        ] {
            let mut listed_names = Vec::new();
            let mut after = None::<String>;
            loop {
                let page = machine.list(prefix, after.as_deref(), limit);
                listed_names.extend(page.entries.iter().map(|entry| entry.text().to_string()));
                after = listed_names.last().cloned();
                if !page.more {
                    break;
                }
            }
            assert_eq!(listed_names, expected, "{prefix:?} in pages of {limit}");
        }
    }

    // The `make_directory` helper gives each directory the modification time 7.
    let page = machine.list("a/d/", None, 9);
    let expected = DirectoryInfo {
        snapshot: Default::default(),
        past_settings: Default::default(),
        inode: machine.inode("a/d"),
        parent: machine.inode("a"),
        name: name("a/d"),
        entries: 0,
        subdirectories: 0,
        is_kept: true,
        attributes: WallTime(7).into(),
        created: file_time(0),
        changed: file_time(0),
        extended: Default::default(),
    };
    assert_eq!(page.entries, [ListEntry::Directory(expected)]);
    assert_eq!((machine.directory("a").entries, machine.directory("a").subdirectories), (3, 3));
}

#[test]
fn an_exclusive_request_is_refused_if_the_directory_exists() {
    let mut machine = Machine::checked();
    machine.upload("implicit/a", 0);

    let mut make = |text| {
        machine.once(MakeDirectory {
            path: path(text),
            attributes: START.into(),
            is_exclusive: true,
        })
    };
    assert!(make("a").is_ok());
    assert_eq!([make("a"), make("implicit")], [Err(Refusal::NameExists), Err(Refusal::NameExists)]);
}
