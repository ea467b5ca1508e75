//! Nothing that is logged or stored contains a type of `wire`, however deep.

use super::layers::sources;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const COMMANDS: &str = include_str!("../log/command.rs");
const TABLES: &str = include_str!("../state/tables.rs");

/// The name of a type in a declaration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TypeUse {
    name: String,
    /// True if its file takes the type from `wire`, or is a part of `wire`.
    is_from_wire: bool,
}

/// Returns the words that begin with a capital letter.
fn type_names(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| word.starts_with(char::is_uppercase))
}

/// Returns the types in `code`, which is a part of the file `source`.
fn type_uses(source: &str, code: &str) -> Vec<TypeUse> {
    let imports = source.split("\nuse crate::wire").skip(1).map(|rest| rest.split(';').next().unwrap());
    let imported: Vec<&str> = imports.flat_map(type_names).collect();
    let is_from_wire = |name: &str| imported.contains(&name) || code.contains("wire::");
    type_names(code).map(|name| TypeUse { name: name.to_owned(), is_from_wire: is_from_wire(name) }).collect()
}

/// Returns the name and the parts of each type that a formatted file declares.
fn declarations(source: &str) -> Vec<(&str, Vec<TypeUse>)> {
    let (mut lines, mut found) = (source.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let is_keyword = |word: &str| ["struct", "enum", "type"].contains(&word);
        if line.starts_with([' ', '/']) || !line.split(' ').any(is_keyword) {
            continue;
        }
        let name = type_names(line).next().unwrap();
        let mut parts = type_uses(source, line.split_once(name).unwrap().1);
        if line.ends_with('{') {
            for line in lines.by_ref().take_while(|line| *line != "}") {
                // A line begins with the name of a field or variant.
                let code = line.split("//").next().unwrap().trim().trim_start_matches(char::is_alphanumeric);
                parts.extend(type_uses(source, code));
            }
        }
        found.push((name, parts));
    }
    found
}

/// Returns these types and all that they contain. The parts of types from `wire` are left out.
fn with_parts(mut pending: Vec<TypeUse>) -> BTreeSet<TypeUse> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut messages, mut others) = (BTreeSet::new(), BTreeMap::<String, Vec<TypeUse>>::new());
    for file in sources(&root) {
        let source = fs::read_to_string(&file).unwrap();
        for (name, parts) in declarations(&source) {
            if file.with_extension("").starts_with(root.join("wire")) {
                messages.insert(name.to_owned());
            } else {
                others.entry(name.to_owned()).or_default().extend(parts);
            }
        }
    }
    let mut found = BTreeSet::new();
    while let Some(mut used) = pending.pop() {
        let parts = others.get(&used.name);
        used.is_from_wire |= parts.is_none() && messages.contains(&used.name);
        if found.insert(used.clone()) && !used.is_from_wire {
            pending.extend(parts.into_iter().flatten().cloned());
        }
    }
    found
}

/// Returns the log entry, all commands, the results that are kept, and the keys and records of all tables.
fn stored_types() -> Vec<TypeUse> {
    let mut stored = type_uses("", "Entry");
    for row in COMMANDS.lines().map(str::trim) {
        if row.starts_with("once ") {
            stored.extend(type_uses(COMMANDS, row));
        } else if row.starts_with("repeatable ") {
            stored.extend(type_uses(COMMANDS, row.split_once("=>").unwrap().0));
        }
    }
    for row in TABLES.lines().filter(|row| row.trim().starts_with("0x")) {
        let types = row.split_once('<').unwrap().1.split_once("=>").unwrap().0;
        stored.extend(type_uses(TABLES, types));
    }
    stored
}

#[test]
fn nothing_that_is_logged_or_stored_contains_a_type_of_the_protocol() {
    let stored = with_parts(stored_types());
    for deep in ["OperationId", "CommitMode", "OrderOutcome", "DirectoryInfo", "ShortChunk"] {
        assert!(stored.iter().any(|used| used.name == deep), "{deep} was not found");
    }
    let wrong: Vec<_> = stored.iter().filter(|used| used.is_from_wire).collect();
    assert!(wrong.is_empty(), "these must come from `model`: {wrong:?}");
}

#[test]
fn types_of_the_protocol_are_found_in_every_form() {
    let source = "\nuse crate::wire::metadata::{Commit};\npub enum A {\n    /// Extent\n    Order(Commit),\n    \
                  B { b: crate::wire::NewInode },\n    C(FileInfo),\n}\npub struct D(Vec<StatFile>);\n";
    let found = with_parts(declarations(source).into_iter().flat_map(|(_, parts)| parts).collect());
    let from_wire: Vec<&str> = found.iter().filter(|used| used.is_from_wire).map(|used| used.name.as_str()).collect();
    assert_eq!(from_wire, ["Commit", "NewInode", "StatFile"]);
}
