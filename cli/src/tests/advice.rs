//! Checks the advice in the product's sources: commands are values, and the parser knows them.
//!
//! The checks read the sources as text, and see only the fixed words of a command.

use crate::verb::command_line::CommandLine;
use clap::Parser;
use clap::error::ErrorKind;
use dfs_client::PROGRAM;
use std::fs;
use std::path::Path;

/// The folders of the workspace that hold no product code.
const OTHER_FOLDERS: [&str; 7] =
    ["docs", "examples", "node_modules", "sim", "support", "target", "tests"];

/// A string literal in the product.
#[derive(Debug)]
struct SourceLiteral {
    /// The file's path in the workspace.
    path: String,
    /// The text between the quotes, with continued lines joined.
    text: String,
    /// The end of the code before the literal.
    before: String,
    /// The end of the code before the parenthesis that encloses the literal.
    callee: String,
}

impl SourceLiteral {
    fn is_help(&self) -> bool {
        ["EXAMPLES: &str =", "HELP: &str =", "help =", "about ="]
            .iter()
            .any(|start| self.before.ends_with(start))
    }

    /// Returns true if this is the first argument of one of these functions or macros.
    fn is_first_of(&self, callees: &[&str]) -> bool {
        self.before.ends_with('(') && callees.iter().any(|callee| self.callee.ends_with(callee))
    }

    fn is_command(&self) -> bool {
        let is_advised = self.callee.ends_with("advice!") && self.before.ends_with(',');
        let is_remedy = self.path.contains("/diagnosis/") && self.is_first_of(&[".run"]);
        (is_advised && !self.text.starts_with('-'))
            || is_remedy
            || self.is_first_of(&["ShellCommand::dfs"])
    }
}

/// Returns the string literals of a file, without those of comments and of the tests at its end.
fn literals_in(path: &str, source: &str) -> Vec<SourceLiteral> {
    let source = source.split("\nmod tests {").next().unwrap_or_default();
    let code_before = |index: usize| {
        source[..index].trim_end().lines().next_back().unwrap_or_default().to_owned()
    };
    let bytes = source.as_bytes();
    let mut literals = Vec::new();
    let mut open_parentheses = Vec::new();

    let mut index = 0;
    while index < bytes.len() {
        let end_of = |mark: &str| index + source[index..].find(mark).expect("an end");
        match bytes[index..] {
            [b'/', b'/', ..] => index = end_of("\n"),
            [b'r', b'#', b'"', ..] => index = end_of("\"#") + 1,
            [b'\'', b'\\', _, b'\'', ..] => index += 3,
            [b'\'', _, b'\'', ..] => index += 2,
            [b'(', ..] => open_parentheses.push(index),
            [b')', ..] => _ = open_parentheses.pop(),
            [b'"', ..] => {
                let start = index;
                let is_raw = bytes[start - 1] == b'r';
                index += 1;
                while bytes[index] != b'"' {
                    index += if bytes[index] == b'\\' && !is_raw { 2 } else { 1 };
                }

                literals.push(SourceLiteral {
                    path: path.to_owned(),
                    text: source[start + 1..index].split("\\\n").map(str::trim_start).collect(),
                    before: code_before(start),
                    callee: open_parentheses.last().map_or_default(|open| code_before(*open)),
                });
            }
            _ => {}
        }
        index += 1;
    }
    literals
}

fn product_literals() -> Vec<SourceLiteral> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut pending = vec![root.to_owned()];
    let mut literals = Vec::new();

    while let Some(folder) = pending.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let name = entry.file_name().display().to_string();
            let path = entry.path();

            if entry.file_type().unwrap().is_dir() {
                if !name.starts_with('.') && !OTHER_FOLDERS.contains(&name.as_str()) {
                    pending.push(path);
                }
            } else if name.ends_with(".rs") && name != "tests.rs" {
                let relative_path = path.strip_prefix(root).unwrap().to_str().unwrap();
                literals.extend(literals_in(relative_path, &fs::read_to_string(&path).unwrap()));
            }
        }
    }
    literals
}

#[track_caller]
fn check_none(advice: &str, is_wrong: impl Fn(&SourceLiteral) -> bool) {
    let wrong: Vec<_> = product_literals().into_iter().filter(is_wrong).collect();
    assert!(wrong.is_empty(), "{advice}: {wrong:#?}");
}

#[test]
fn only_help_texts_spell_a_command() {
    check_none("use advice! or ShellCommand::dfs", |literal| {
        literal.text.contains(&format!("{PROGRAM} ")) && !literal.is_help()
    });
}

#[test]
fn core_and_metadata_advise_no_command() {
    check_none("give this advice in the client", |literal| {
        literal.is_command()
            && ["core/", "metadata/"].iter().any(|folder| literal.path.starts_with(folder))
    });
}

/// The console omits a hint that has only options, and must learn that from the hint's parts.
#[test]
fn the_hints_of_the_client_have_no_option_in_their_text() {
    check_none("pass the option as an argument of advice!", |literal| {
        literal.path.starts_with("client/")
            && literal.is_first_of(&["advice!", ".hint"])
            && literal.text.contains("--")
    });
}

#[test]
fn the_parser_knows_every_advised_command_and_its_options() {
    assert!(product_literals().iter().filter(|literal| literal.is_command()).count() > 400);

    check_none("no such command or option", |literal| {
        let words = [PROGRAM].into_iter().chain(literal.text.split_whitespace());
        // Accept other errors, because advice may omit arguments or have placeholders for them.
        literal.is_command()
            && CommandLine::try_parse_from(words).is_err_and(|error| {
                matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument)
            })
    });
}
