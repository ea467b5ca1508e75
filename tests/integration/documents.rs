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

/// Returns the lines of a Markdown text, each with the language of its code block, if any.
///
/// Skips the fences themselves.
fn lines(markdown: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    let mut language = None;
    markdown.lines().filter_map(move |line| match line.trim_start().strip_prefix("```") {
        Some(tag) => {
            // A fence opens a block, or closes the open one.
            language = if language.is_none() { Some(tag) } else { None };
            None
        }
        None => Some((language, line)),
    })
}
