//! Tests that the documents are true: their links resolve, and their commands and examples run.

mod decisions;
mod examples;
mod links;
mod readme;

use std::path::PathBuf;

/// Returns the root of the repository.
fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the lines of a Markdown text without the fences. A line in a code block has the language of the block.
fn lines(markdown: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    let mut language = None;
    markdown.lines().filter_map(move |line| match line.trim_start().strip_prefix("```") {
        Some(tag) => {
            language = language.xor(Some(tag));
            None
        }
        None => Some((language, line)),
    })
}
