//! Checks that each folder of the state machine imports only from lower layers.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the layers that the header of `meta.rs` lists, lowest first.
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

/// Returns the direct children of `meta` that a source file refers to.
///
/// `depth` is the number of `super`s that lead from the file's module to `meta`.
fn imports(source: &str, depth: usize) -> Vec<String> {
    // Ignore comments and the inline test module.
    let lines = source.lines().map(|line| line.split("//").next().unwrap());
    let code = lines.take_while(|line| *line != "mod tests {").collect::<Vec<_>>().join("\n");

    let mut items = Vec::new();
    for prefix in ["meta::".to_owned(), "super::".repeat(depth)] {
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

    for file in files.iter().filter(|file| **file != root.join("inspect.rs")) {
        let module = file.strip_prefix(&root).unwrap().with_extension("");
        let folder = module.iter().next().unwrap();
        let own_layer = layers.iter().position(|layer| folder == *layer);
        let own_layer = own_layer
            .unwrap_or_else(|| panic!("meta.rs does not list the folder of {}", file.display()));

        for item in imports(&fs::read_to_string(file).unwrap(), module.iter().count()) {
            assert!(
                layers[..=own_layer].contains(&item.as_str()),
                "{} imports meta::{item}",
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
    // In a file two levels below `meta`, `super::super` is `meta`. A `{..}` import yields "".
    assert_eq!(imports(source, 2), ["log", "", "stat", "tree"]);
}
