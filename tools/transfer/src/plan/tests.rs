use super::*;
use crate::Direction;
use crate::preservation::Fidelity;
use crate::sample::file_info;
use dfs_client::FileInfo;
use dfs_client::failure::FailureKind;
use dfs_core::types::id::BlobNumber;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::FileAttributes;

const KEEP: Rules = Rules {
    deletes: false,
    defers_replacements: false,
    keeps_newer: false,
    compares_contents: false,
    shares_blobs: false,
};
const DELETE: Rules = Rules { deletes: true, ..KEEP };

/// Builds a sorted tree from words such as `a/`, `a/b` and `a/c=newer,larger`.
///
/// A trailing slash marks a directory. Flags after `=` change the entry's type or attributes.
fn tree(words: &str) -> VecDeque<Entry> {
    let entry = |word: &str| {
        let (path, flags) = word.split_once('=').unwrap_or((word, ""));
        let has = |word| flags.split(',').any(|flag| flag == word);
        let attributes = FileAttributes {
            file_type: if has("symlink") { FileType::Symlink } else { FileType::Regular },
            mode: Some(
                if has("setuid") {
                    0o4755
                } else if has("private") {
                    0o700
                } else {
                    0o755
                }
                .into(),
            ),
            ..FileTime(1 + i64::from(has("newer"))).into()
        };

        let node = match flags {
            "excluded" => Node::Excluded,
            "unreadable" => Node::Unreadable(Failure::new(FailureKind::LocalFile, "unreadable")),
            "vanished" => Node::Vanished(Failure::new(FailureKind::LocalFile, "gone")),
            "implicit" => Node::Directory(EntryAttributes::default()),
            _ if path.is_empty() || path.ends_with('/') => Node::Directory(attributes.into()),
            _ => {
                let is_unfinished = has("unfinished").into();
                let file = FileInfo {
                    attributes,
                    is_unfinished,
                    ..file_info(path, 1 + u64::from(has("larger")))
                };
                Node::File(FileNode { links: 1 + u64::from(has("linked")), ..file.into() })
            }
        };
        Entry { path: path.into(), node }
    };

    // The empty path is the tree's root.
    let mut entries: Vec<Entry> =
        std::iter::once("").chain(words.split_whitespace()).map(entry).collect();
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    entries.into()
}

/// Plans a sync between two trees, given in the notation of [`tree`].
fn plan(rules: Rules, source: &str, target: &str) -> Plan {
    let mut planner =
        Planner::new(rules, Preservation::new(Direction::Upload, Fidelity::Plain).for_mirror());
    let mut source = tree(source);
    let mut target = tree(target);

    while planner.advance(&mut source, &mut target) {}
    planner.plan
}

/// Asserts that the plan has the `expected` steps. Omits directories that need no change.
#[track_caller]
fn check(rules: Rules, source: &str, target: &str, expected: &str) {
    let plan = plan(rules, source, target);

    let mut steps: Vec<String> =
        plan.failures.iter().map(|(path, _)| format!("fail {path}")).collect();
    steps.extend(plan.obstacles.iter().map(|entry| format!("clear {}", entry.path)));
    steps.extend(plan.new_directories.iter().map(|(path, _)| format!("mkdir {path}")));
    steps.extend(plan.files.iter().map(|step| {
        let comparison = if step.needs_comparison { "compare or " } else { "" };
        format!("{comparison}{:?} {}", step.change, step.path).to_lowercase()
    }));
    steps.extend(plan.surplus.iter().map(|entry| format!("delete {}", entry.path)));
    let differing = plan.finished_directories.iter().filter(|step| step.differs);
    steps.extend(differing.map(|step| format!("stamp {}", step.path)));

    assert_eq!(steps.join(", "), expected);
}

#[test]
fn equal_trees_need_no_step() {
    // The source and the target both have these four files and two directories.
    let words = "a a.txt b/ b/c b/d/ link=symlink";
    let plan = plan(DELETE, words, words);
    assert_eq!((plan.steps(), plan.unchanged), (0, 4));
}

#[test]
fn size_and_time_decide_whether_contents_are_looked_at() {
    // The strings are the source tree, the target tree and the expected steps. Only a file with the
    // same size but another time needs its content compared.
    check(
        KEEP,
        "a=larger b=newer c=setuid d",
        "a b c",
        "copy a, compare or attributes b, attributes c, copy d",
    );
    check(
        Rules { compares_contents: true, ..KEEP },
        "a b=larger",
        "a b",
        "compare or nothing a, copy b",
    );
}

/// A hard-linked target file is replaced instead of updated, so its other names stay unchanged.
#[test]
fn attributes_do_not_reach_other_names_of_the_target() {
    // The strings are the source tree, the target tree and the expected steps.
    check(KEEP, "a b=newer", "a=linked b=linked", "copy b");
    check(KEEP, "a=linked b=linked", "a", "nothing a, copy b");
}

#[test]
fn only_delete_removes_what_the_source_lacks() {
    // The strings are the source tree, the target tree and the expected steps.
    check(KEEP, "a", "a b c/ c/d", "");
    check(DELETE, "a", "a b c/ c/d c/e/", "delete b, delete c/d, delete c/e/, delete c/");
}

/// A deleting sync keeps the target's excluded entries and their parent directories.
#[test]
fn excluded_entries_stay_with_the_directories_above_them() {
    // The strings are the source tree, the target tree and the expected steps.
    check(DELETE, "a=excluded", "b=excluded c/ c/d/ c/d/e=excluded c/f", "delete c/f");
}

#[test]
fn nothing_changes_at_or_below_an_unreadable_directory() {
    // The strings are the source tree, the target tree and the expected steps.
    check(DELETE, "a/=unreadable b", "a/ a/x a/y/ a/y/z", "fail a/, copy b");
    check(DELETE, "a/=unreadable", "a", "fail a/");
    check(DELETE, "a/ a/x", "a/=unreadable b/ b/c/=unreadable", "fail a/, fail b/c/");
}

/// The source's directory `a/` replaces the target's file `a`, although `a.b` sorts between them.
#[test]
fn a_directory_replaces_a_file_although_other_names_are_between_them() {
    // The strings are the source tree, the target tree and the expected steps.
    check(
        KEEP,
        "a/ a/x a.b/ a.b/y",
        "a a.b a.b.c",
        "clear a.b, clear a, mkdir a.b/, mkdir a/, copy a.b/y, copy a/x",
    );
    check(KEEP, "a/ a/x", "a=symlink", "clear a, mkdir a/, copy a/x");
}

/// A source file replaces a non-empty target directory only if the sync may delete all its entries.
#[test]
fn a_file_replaces_a_directory_with_entries_only_with_delete() {
    // The strings are the source tree, the target tree and the expected steps.
    check(KEEP, "a", "a/", "clear a/, copy a");
    check(KEEP, "a b", "a/ a/x b/ b/c/", "fail a, fail b");
    check(
        DELETE,
        "a",
        "a/ a/x/ a/x/y a.txt",
        "clear a/x/y, clear a/x/, clear a/, copy a, delete a.txt",
    );
    check(DELETE, "a b", "a/ a/x=excluded b/=excluded", "fail a, fail b");
    check(DELETE, "a", "a/ a/x a/y=excluded", "fail a, delete a/x");
}

#[test]
fn update_keeps_files_that_are_newer_in_the_target() {
    // The strings are the source tree, the target tree and the expected steps.
    check(
        Rules { keeps_newer: true, ..KEEP },
        "a=larger b=larger c=newer,larger",
        "a=newer b c",
        "copy b, copy c",
    );
}

#[test]
fn an_unfinished_target_is_never_up_to_date() {
    check(KEEP, "a", "a=unfinished", "copy a");
    check(Rules { keeps_newer: true, ..KEEP }, "a", "a=unfinished,newer", "fail a");
}

#[test]
fn a_link_is_removed_before_a_file_takes_its_name() {
    // The strings are the source tree, the target tree and the expected steps.
    check(KEEP, "a b=symlink", "a=symlink b", "clear a, copy a, copy b");
}

#[test]
fn directories_get_their_attributes_after_changes_in_them() {
    // The strings are the source tree, the target tree and the expected steps. An implicit
    // directory has no attributes of its own, and "stamp" sets a directory's attributes.
    check(KEEP, "a/=newer b/=implicit c/", "a/ b/=newer c/=implicit", "mkdir c/, stamp a/");

    let plan = plan(KEEP, "p/ p/a p/a.d/ p/a.d/x q/", "p/ p/a.d/ p/a.d/x q/");
    assert_eq!(
        plan.finished_directories.iter().map(|step| step.path.to_string()).collect::<Vec<_>>(),
        ["p/"]
    );
}

/// A directory that vanishes from the source during the scan is not deleted from the target.
#[test]
fn the_target_keeps_what_has_vanished_from_the_source_and_loses_the_rest() {
    // The strings are the source tree, the target tree and the expected steps.
    check(DELETE, "a/=vanished", "a/ a/x b", "delete b");
    assert_eq!(plan(DELETE, "a/=vanished", "").vanished.len(), 1);
    check(DELETE, "a/ a/x", "a/=vanished b/=vanished", "mkdir a/, copy a/x");
}

#[test]
fn a_directory_closes_before_its_entries_change_and_opens_afterwards() {
    let plan = plan(KEEP, "closes/=private opens/", "closes/ opens/=private");

    let [(path, interim)] = &plan.restricted_directories[..] else { panic!("{plan:?}") };
    assert_eq!((path.to_string(), interim.mode), ("closes/".to_owned(), Some(0o700.into())));
    assert_eq!(plan.finished_directories.len(), 2);
}

#[test]
fn an_edit_of_the_target_is_noticed_although_its_time_was_restored() {
    let file = FileInfo { blob: Some(BlobNumber(1)), data_bytes: 5, ..file_info("a", 5) };
    let later = FileInfo { changed: FileTime(file.changed.0 + 1), ..file.clone() };
    let edited = FileInfo { blob: None, extents: 2, stored_bytes: 9, ..later.clone() };
    let replaced = FileInfo { blob: Some(BlobNumber(2)), ..later.clone() };

    let suspects = |rules: Rules| {
        [&later, &edited, &replaced]
            .map(|copy| rules.may_hide_change(&file.clone().into(), &copy.clone().into()))
    };
    assert_eq!(suspects(KEEP), [true, true, true]);
    assert_eq!(suspects(Rules { shares_blobs: true, ..KEEP }), [false, true, true]);
}
