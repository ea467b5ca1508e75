//! Checks that each folder of the state machine imports only from lower layers, and that the
//! files of a folder do not import each other in a circle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the layers that the header of `lib.rs` lists, lowest first.
fn layers() -> Vec<&'static str> {
    let (_, rest) = include_str!("../lib.rs").split_once("from those before it:").unwrap();
    let (sentence, _) = rest.split_once('.').unwrap();

    // The names are between backticks.
    sentence.split('`').skip(1).step_by(2).collect()
}

/// Returns the folder with this crate's source.
pub fn own_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

/// Returns the folder with the source of `dfs-core`.
pub fn core_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/src")
}

/// Returns the source files below a folder, without tests.
pub fn sources(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.file_stem().unwrap() != "tests");
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// Returns a source file without its comments and its inline test module.
fn code_of(source: &str) -> String {
    let lines = source.lines().map(|line| line.split("//").next().unwrap());
    lines.take_while(|line| *line != "mod tests {").collect::<Vec<_>>().join("\n")
}

/// Returns the direct children of the crate that a source file refers to.
///
/// `depth` is the number of `super`s that lead from the file's module to the crate.
fn imports(source: &str, depth: usize) -> Vec<String> {
    let code = code_of(source);
    let mut items = Vec::new();
    for prefix in ["crate::".to_owned(), "super::".repeat(depth)] {
        // A `{..}` or `*` import yields an empty name, which matches no layer and so fails the
        // test.
        let item =
            |rest: &str| rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
        items.extend(code.split(&prefix).skip(1).map(item));
    }
    items
}

#[test]
fn each_folder_imports_only_from_those_before_it() {
    let root = own_root();
    let layers = layers();
    let files = sources(&root);
    assert!(files.len() > layers.len());

    for file in
        files.iter().filter(|file| !file.ends_with("inspect.rs") && !file.ends_with("lib.rs"))
    {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        let folder = module.iter().next().unwrap();
        let own_layer = layers.iter().position(|layer| folder == *layer);
        let own_layer = own_layer
            .unwrap_or_else(|| panic!("lib.rs does not list the folder of {}", file.display()));

        for item in imports(&fs::read_to_string(file).unwrap(), module.iter().count()) {
            assert!(
                layers[..=own_layer].contains(&item.as_str()),
                "{} imports crate::{item}",
                file.display()
            );
        }
    }
}

#[test]
fn imports_are_found_in_every_form() {
    let source = "use crate::log::Entry;\nuse crate::{a, b};\n/// \
                  [`crate::Tick`]\nuse super::path;\nuse super::super::tree::list;\nfn f() \
                  { crate::stat() }";
    // In a file two levels below the root, `super::super` is the crate.
    // A `{..}` import yields "".
    assert_eq!(imports(source, 2), ["log", "", "stat", "tree"]);
}

/// Returns the names that a file in `folder` takes from that folder: its siblings, among others.
fn sibling_imports(source: &str, folder: &str) -> BTreeSet<String> {
    let code = code_of(source).replace(&format!("crate::{folder}::"), "super::");
    let mut names = BTreeSet::new();
    for rest in code.split("super::").skip(1) {
        let paths = match rest.strip_prefix('{') {
            Some(group) => group.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        };
        let first_name = |path: &str| -> String {
            path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
        };
        names.extend(paths.into_iter().map(first_name));
    }
    names
}

#[test]
fn siblings_are_found_in_every_form() {
    let source = "use super::{a, b::C};\nuse super::d::{E, f};\nfn g() { crate::own::h::i() }";
    assert_eq!(Vec::from_iter(sibling_imports(source, "own")), ["a", "b", "d", "h"]);
}

#[test]
fn the_files_of_a_folder_do_not_import_each_other_in_a_circle() {
    for folder in ["access", "bucket", "cluster", "feed", "identity", "mirror", "query"] {
        let mut pending = BTreeMap::new();
        for file in sources(&own_root().join(folder)) {
            let name = file.file_stem().unwrap().to_str().unwrap().to_owned();
            pending.insert(name, sibling_imports(&fs::read_to_string(file).unwrap(), folder));
        }

        // Remove the files that import no remaining file. A circle is never removed.
        loop {
            let names: BTreeSet<String> = pending.keys().cloned().collect();
            pending.retain(|_, imports| !imports.is_disjoint(&names));
            if pending.len() == names.len() {
                break;
            }
        }
        assert!(pending.is_empty(), "`{folder}` has a circle among {:?}", pending.keys());
    }
}
