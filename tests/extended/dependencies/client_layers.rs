//! Checks that the layers of `client` import one way, and that only the top layer names `dfs-cli`.
//! The modules of `files` have an order too. See docs/internals/code.md.
//!
//! The check reads the sources as text, and relies on the layout that rustfmt gives them.

use std::collections::BTreeSet;
use std::path::Path;

/// The folders of `client/src`, from the lowest layer to the highest.
const LAYERS: [&str; 3] = ["files", "admin", "operator"];
/// The modules of `client/src/files`, from the lowest to the highest.
const FILES_MODULES: [&str; 15] = [
    "settings",
    "cluster",
    "error",
    "source",
    "commit",
    "holder_state",
    "connection",
    "level_4",
    "transfer",
    "tree",
    "lease_holder",
    "session",
    "change",
    "object",
    "client",
];

struct SourceFile {
    /// The path below `client/src`.
    path: String,
    text: String,
}

impl SourceFile {
    /// Returns the index of the file's layer in [`LAYERS`].
    fn layer(&self) -> usize {
        let layer = LAYERS.iter().position(|name| *name == first_word(&self.path));
        layer.unwrap_or_else(|| panic!("{} must be in one of {LAYERS:?}", self.path))
    }

    /// Returns the file's place in the order of all [`FILES_MODULES`], followed by the [`LAYERS`].
    fn rank(&self) -> usize {
        let Some(path) = self.path.strip_prefix("files/") else {
            return FILES_MODULES.len() + self.layer();
        };
        let module = FILES_MODULES.iter().position(|name| *name == first_word(path));
        module.unwrap_or_else(|| panic!("{} must be in one of {FILES_MODULES:?}", self.path))
    }

    /// Returns the lines that are neither comments nor the unit tests at the end of the file.
    ///
    /// A doc comment may link to a higher layer, and a test may use the samples.
    fn code(&self) -> impl Iterator<Item = &str> {
        let lines = self.text.lines().take_while(|line| *line != "mod tests {");
        lines.filter(|line| !line.trim_start().starts_with("//"))
    }

    /// Returns the word after each occurrence of `prefix` in the code.
    fn words_after(&self, prefix: &str) -> Vec<&str> {
        self.code().flat_map(|line| line.split(prefix).skip(1)).map(first_word).collect()
    }

    /// Returns the public methods that this file adds to any of `types`.
    fn methods_of(&self, types: &BTreeSet<&str>) -> Vec<&str> {
        let mut methods = Vec::new();
        let mut is_in_impl = false;

        // Rely on rustfmt's layout: an `impl` block starts and ends in the first column.
        for line in self.code() {
            if line.starts_with("impl") {
                is_in_impl = line.split([' ', ':']).any(|word| types.contains(first_word(word)));
            } else if line == "}" {
                is_in_impl = false;
            } else if is_in_impl && line.starts_with("    pub") {
                methods.extend(line.split(" fn ").nth(1).map(first_word));
            }
        }

        methods
    }
}

fn first_word(text: &str) -> &str {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap_or_default()
}

/// Reads all sources of `client`, except the crate's root.
fn read_sources() -> Vec<SourceFile> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("client/src");
    let mut pending = vec![root.clone()];
    let mut sources = Vec::new();

    while let Some(path) = pending.pop() {
        if path.is_dir() {
            let entries = std::fs::read_dir(&path).expect("the directory is readable");
            pending.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else {
            let text = std::fs::read_to_string(&path).expect("the file is readable");
            let path =
                path.strip_prefix(&root).expect("a path below the root").display().to_string();
            sources.push(SourceFile { path, text });
        }
    }

    sources.retain(|file| file.path != "lib.rs");
    sources
}

/// Returns the methods that higher ranks add to the types that `rank` can use. Calling one needs no
/// import.
fn methods_above(sources: &[SourceFile], rank: usize) -> BTreeSet<&str> {
    let mut types = BTreeSet::new();
    let mut functions = BTreeSet::new();
    for file in sources.iter().filter(|file| file.rank() <= rank) {
        types.extend(file.words_after("struct "));
        types.extend(file.words_after("enum "));
        functions.extend(file.words_after("fn "));
    }

    // Skip a method if this rank or a lower one has a function of the same name, because a text
    // search cannot tell their calls apart.
    let higher_files = sources.iter().filter(|file| file.rank() > rank);
    higher_files
        .flat_map(|file| file.methods_of(&types))
        .filter(|name| !functions.contains(name))
        .collect()
}

/// Returns one sentence for each rule that a file breaks.
fn violations_in(file: &SourceFile, higher_methods: &BTreeSet<&str>) -> Vec<String> {
    let path = &file.path;
    let mut violations = Vec::new();

    // A path must name its layer, because the crate's root re-exports the types of all layers.
    for module in file.words_after("crate::") {
        if !LAYERS[..=file.layer()].contains(&module) {
            violations.push(format!("{path} uses crate::{module}"));
        }
    }

    let lower_modules = FILES_MODULES.get(..=file.rank()).unwrap_or(&FILES_MODULES);
    for module in file.words_after("crate::files::") {
        if !lower_modules.contains(&module) {
            violations.push(format!("{path} uses crate::files::{module}"));
        }
    }

    // One `super::` per path component would reach the crate's root, or `files` from its modules.
    let depth = path.trim_prefix("files/").split('/').count();
    let path_to_root = "super::".repeat(depth);
    if file.code().any(|line| line.contains(&path_to_root)) {
        violations.push(format!("{path} leaves its layer with super"));
    }

    for method in higher_methods {
        let calls = [format!(".{method}("), format!("::{method}("), format!("::{method})")];
        if calls
            .iter()
            .any(|call| file.text.contains(call) && file.code().any(|line| line.contains(call)))
        {
            violations.push(format!("{path} calls {method}, a method of a higher layer"));
        }
    }

    if file.text.contains("dfs-cli") {
        violations.push(format!("{path} names dfs-cli"));
    }

    violations
}

/// Checks all layers below the top one, which may use everything.
fn violations(sources: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();

    for rank in 0..FILES_MODULES.len() + LAYERS.len() - 1 {
        let higher_methods = methods_above(sources, rank);
        for file in sources.iter().filter(|file| file.rank() == rank) {
            violations.extend(violations_in(file, &higher_methods));
        }
    }

    violations
}

#[test]
fn the_layers_of_the_client_import_one_way() {
    let violations = violations(&read_sources());
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn each_kind_of_violation_is_found() {
    let sources = read_sources();

    for (path, text, expected) in [
        ("files/client.rs", "use crate::admin::cluster::Admin;", "uses crate::admin"),
        ("admin/new.rs", "use crate::operator::failure::Failure;", "uses crate::operator"),
        ("files/client.rs", "use crate::Admin;", "uses crate::Admin"),
        ("files/client.rs", "use crate::{Admin, Client};", "uses crate::"),
        ("files/tree.rs", "use super::client::Client;", "leaves its layer with super"),
        ("files/client.rs", "client.admin();", "calls admin, a method of a higher layer"),
        ("admin/new.rs", "leaderless.diagnosis();", "calls diagnosis, a method of a higher layer"),
        (
            "files/tree.rs",
            "use crate::files::lease_holder::LeaseHolder;",
            "uses crate::files::lease_holder",
        ),
        (
            "files/lease_holder.rs",
            "tree.move_name(a, b);",
            "calls move_name, a method of a higher layer",
        ),
        ("admin/new.rs", "// See `dfs-cli status`.", "names dfs-cli"),
    ] {
        let file = SourceFile { path: path.to_owned(), text: text.to_owned() };
        let violations = violations_in(&file, &methods_above(&sources, file.rank()));

        assert_eq!(violations, [format!("{path} {expected}")]);
    }
}
