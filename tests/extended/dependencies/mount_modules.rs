//! Checks that the modules of the mount import one way, and that no type grows too large. See
//! docs/internals/mount.md.
//!
//! The checks read the sources as text, and rely on the layout that rustfmt gives them.

use std::collections::BTreeMap;
use std::path::Path;

/// The modules of `interfaces/mount/src`, from the lowest to the highest.
const MODULES: [&str; 17] = [
    "limit",
    "error",
    "settings",
    "interface",
    "entry_name",
    "job",
    "state",
    "inode",
    "context",
    "kernel",
    "names",
    "writing",
    "reading",
    "locks",
    "volume",
    "file_system",
    "fuse",
];
/// The largest number of methods that a type may have, private ones included.
const METHODS_MAX: usize = 64;
/// The same for `InodeState`, whose parts are private and so change only through its methods.
const INODE_STATE_METHODS_MAX: usize = 100;

/// The sources by their paths below `interfaces/mount/src`.
type Sources = BTreeMap<String, String>;

fn read_sources() -> Sources {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("interfaces/mount/src");
    let mut pending = vec![root.clone()];
    let mut sources = Sources::new();

    while let Some(path) = pending.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).expect("the directory is readable");
            pending.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if !path.ends_with("lib.rs") && !path.ends_with("tests.rs") {
            let text = std::fs::read_to_string(&path).expect("the file is readable");
            sources.insert(path.strip_prefix(&root).unwrap().display().to_string(), text);
        }
    }
    sources
}

/// Returns the lines that are neither comments nor the unit tests at the end of the file.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    lines.filter(|line| !line.trim_start().starts_with("//"))
}

fn first_word(text: &str) -> &str {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap_or_default()
}

/// Returns one sentence for each import of a higher module, and each type that is too large or
/// spans modules.
fn violations(sources: &Sources) -> Vec<String> {
    let mut violations = Vec::new();
    let mut modules_of_methods: BTreeMap<&str, Vec<&str>> = BTreeMap::new();

    for (path, text) in sources {
        let module = first_word(path);
        let rank = MODULES.iter().position(|name| *name == module);
        let rank = rank.unwrap_or_else(|| panic!("{path} must be in one of {MODULES:?}"));
        let path_to_root = "super::".repeat(path.split('/').count());
        let mut current_type = None;

        for line in code(text) {
            // Only the highest module may use what the crate's root exports.
            for import in line.split("crate::").skip(1).map(first_word) {
                if !MODULES[..=rank].contains(&import) && rank + 1 < MODULES.len() {
                    violations.push(format!("{path} uses crate::{import}"));
                }
            }
            if line.contains(&path_to_root) {
                violations.push(format!("{path} leaves its module with super"));
            }

            if line.starts_with("impl") && !line.contains(" for ") {
                current_type = line.split(' ').nth(1).map(first_word);
            } else if line == "}" {
                current_type = None;
            } else if let Some(name) = current_type
                && line.contains(" fn ")
            {
                modules_of_methods.entry(name).or_default().push(module);
            }
        }
    }

    for (name, modules) in modules_of_methods {
        let methods_max = if name == "InodeState" { INODE_STATE_METHODS_MAX } else { METHODS_MAX };
        if modules.len() > methods_max {
            violations.push(format!("{name} has too many methods"));
        }
        // A lower module could call such a method without an import.
        if modules.iter().any(|module| *module != modules[0]) {
            violations.push(format!("{name} has methods in several modules"));
        }
    }
    violations
}

#[test]
fn the_modules_of_the_mount_import_one_way_and_have_small_types() {
    let violations = violations(&read_sources());
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn each_kind_of_violation_is_found() {
    let large_type = format!("impl Large {{\n{}}}", "    fn a() {}\n".repeat(METHODS_MAX + 1));

    for (text, expected) in [
        ("use crate::writing::Writing;", "names/new.rs uses crate::writing"),
        ("use crate::FileSystem;", "names/new.rs uses crate::FileSystem"),
        ("use super::super::locks::Locks;", "names/new.rs leaves its module with super"),
        ("impl Kernel {\n    fn a() {}\n}", "Kernel has methods in several modules"),
        (&large_type, "Large has too many methods"),
    ] {
        let mut sources = read_sources();
        sources.insert("names/new.rs".to_owned(), text.to_owned());

        assert_eq!(violations(&sources), [expected]);
    }
}
