//! Checks that no logged or stored type contains a type from `wire`, at any depth.

use super::layers::{core_root, own_root, sources};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const COMMANDS: &str = include_str!("../log/command.rs");
const TABLES: &str = include_str!("../state/tables.rs");

/// The name of a type in a declaration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TypeUse {
    name: String,
    /// True if the type comes from the `wire` module.
    is_from_wire: bool,
}

/// Returns the words that begin with a capital letter.
fn type_names(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| word.starts_with(char::is_uppercase))
}

/// Returns the types that `code` mentions. `source` is the whole file, which supplies the imports.
fn type_uses(source: &str, code: &str) -> Vec<TypeUse> {
    let imports =
        source.split("\nuse dfs_core::wire").skip(1).map(|rest| rest.split(';').next().unwrap());
    let wire_types: Vec<&str> = imports.flat_map(type_names).collect();
    let is_from_wire = |name: &str| wire_types.contains(&name) || code.contains("wire::");
    type_names(code)
        .map(|name| TypeUse { name: name.to_owned(), is_from_wire: is_from_wire(name) })
        .collect()
}

/// Returns the name and the field types of each top-level type in a file formatted by rustfmt.
fn declarations(source: &str) -> Vec<(&str, Vec<TypeUse>)> {
    let mut lines = source.lines();
    let mut declarations = Vec::new();

    while let Some(line) = lines.next() {
        let is_keyword = |word: &str| ["struct", "enum", "type"].contains(&word);
        if line.starts_with([' ', '/']) || !line.split(' ').any(is_keyword) {
            continue;
        }

        let name = type_names(line).next().unwrap();
        let mut field_types = type_uses(source, line.split_once(name).unwrap().1);
        if line.ends_with('{') {
            for line in lines.by_ref().take_while(|line| *line != "}") {
                // Strip the comment, and the leading name of the field or variant.
                let code = line
                    .split("//")
                    .next()
                    .unwrap()
                    .trim()
                    .trim_start_matches(char::is_alphanumeric);
                field_types.extend(type_uses(source, code));
            }
        }
        declarations.push((name, field_types));
    }
    declarations
}

/// Returns these types and all types nested in them, without descending into types from `wire`.
fn with_parts(mut pending: Vec<TypeUse>) -> BTreeSet<TypeUse> {
    // Index the type declarations of both crates.
    let root = core_root();
    let mut wire_types = BTreeSet::new();
    let mut parts_by_type = BTreeMap::<String, Vec<TypeUse>>::new();
    for file in [sources(&root), sources(&own_root())].concat() {
        // Join the type aliases that rustfmt has broken after the equals sign.
        let source = fs::read_to_string(&file).unwrap().replace(" =\n", " =");
        for (name, parts) in declarations(&source) {
            if file.with_extension("").starts_with(root.join("wire")) {
                wire_types.insert(name.to_owned());
            } else {
                parts_by_type.entry(name.to_owned()).or_default().extend(parts);
            }
        }
    }

    // Follow the field types. A name that only `wire` declares must come from there.
    let mut reachable_types = BTreeSet::new();
    while let Some(mut type_use) = pending.pop() {
        let parts = parts_by_type.get(&type_use.name);
        type_use.is_from_wire |= parts.is_none() && wire_types.contains(&type_use.name);
        if reachable_types.insert(type_use.clone()) && !type_use.is_from_wire {
            pending.extend(parts.into_iter().flatten().cloned());
        }
    }
    reachable_types
}

/// Returns the top-level stored types: the log entry, commands, kept results, and table keys and
/// records.
fn stored_types() -> Vec<TypeUse> {
    let mut stored_types = type_uses("", "Entry");

    // Only `once` commands store their results for retries, so skip the result types of the others.
    for row in COMMANDS.lines().map(str::trim) {
        if row.starts_with("once ") {
            stored_types.extend(type_uses(COMMANDS, row));
        } else if row.starts_with("repeatable ") {
            stored_types.extend(type_uses(COMMANDS, row.split_once("=>").unwrap().0));
        }
    }

    // A table's line has the form `70 NAME: Table<Key, Record> => Variant;`.
    for row in
        TABLES.lines().filter(|row| row.trim().starts_with(|first: char| first.is_ascii_digit()))
    {
        let types = row.split_once('<').unwrap().1.split_once("=>").unwrap().0;
        stored_types.extend(type_uses(TABLES, types));
    }
    stored_types
}

#[test]
fn nothing_that_is_logged_or_stored_contains_a_type_of_the_protocol() {
    let types = with_parts(stored_types());
    // Make sure that the search reaches deeply nested types.
    for nested_type in ["OperationId", "CommitMode", "OrderOutcome", "DirectoryInfo", "ShortChunk"]
    {
        assert!(
            types.iter().any(|type_use| type_use.name == nested_type),
            "{nested_type} was not found"
        );
    }

    let wire_types: Vec<_> = types.iter().filter(|type_use| type_use.is_from_wire).collect();
    assert!(wire_types.is_empty(), "these must come from `model`: {wire_types:?}");
}

#[test]
fn types_of_the_protocol_are_found_in_every_form() {
    // The three forms: an imported type, a qualified path, and a name that only `wire` declares.
    let source = "\nuse dfs_core::wire::metadata::{Commit};\npub enum A {\n    /// Extent\n    \
                  Order(Commit),\n    B { b: dfs_core::wire::NewInode },\n    C(FileInfo),\n}\npub \
                  struct D(Vec<StatFile>);\n";

    let types = with_parts(declarations(source).into_iter().flat_map(|(_, parts)| parts).collect());
    let from_wire: Vec<&str> = types
        .iter()
        .filter(|type_use| type_use.is_from_wire)
        .map(|type_use| type_use.name.as_str())
        .collect();
    assert_eq!(from_wire, ["Commit", "NewInode", "StatFile"]);
}
