//! Reads and writes the recorded formats in `support/formats/releases`.
//!
//! Each release has a directory. Its text files contain only the lines that were new in that
//! release.

use crate::Lines;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The advice to print if a recorded line was changed or removed.
const CHANGED: &str = "A released format never changes. Keep it, and add a new version or row: \
                       see support/formats/README.md.";
/// The advice to print if lines were only added.
const NEW: &str = "To store new encodings, run `scripts/record-formats unreleased`.";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

/// Returns the directories of all releases, and `unreleased` if it exists.
#[must_use]
pub fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(root()).expect("the directory of the releases");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

/// Returns the directory of the release that `scripts/record-formats` is recording.
///
/// Returns `None` in an ordinary test run.
#[must_use]
pub fn directory_to_write() -> Option<PathBuf> {
    std::env::var_os("DFS_RECORD_FORMATS").map(|release| root().join(release))
}

/// Reads and decompresses a gzip file.
#[must_use]
pub fn read_compressed(path: &Path) -> Vec<u8> {
    let output = Command::new("gzip")
        .args(["--decompress", "--stdout"])
        .arg(path)
        .output()
        .expect("gzip runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Writes `content` compressed with gzip. `path` must end with `.gz`.
pub fn write_compressed(path: &Path, content: &[u8]) {
    let uncompressed_path = path.with_extension("");
    fs::write(&uncompressed_path, content).expect("the file is writable");

    let status = Command::new("gzip")
        .args(["--best", "--force", "--no-name"])
        .arg(uncompressed_path)
        .status();
    assert!(status.expect("gzip runs").success());
}

/// How [`check`] treats lines that are not part of any release.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewLines {
    /// New lines must be recorded in `unreleased`.
    Stored,
    /// New lines are not checked.
    Ignored,
}

/// Asserts that this build's lines match the lines that all releases have recorded in `file`.
///
/// When `scripts/record-formats` runs the test, this records the new lines first.
pub(crate) fn check(file: &str, current_lines: &Lines, new_lines: NewLines) {
    if let Some(directory) = directory_to_write() {
        let recorded_lines = read(file);
        let additions =
            current_lines.iter().filter(|(name, _)| !recorded_lines.contains_key(*name));
        let lines: Vec<String> =
            additions.map(|(name, text)| format!("{name} = {text}\n")).collect();
        if !lines.is_empty() {
            fs::write(directory.join(file), lines.concat()).expect("the file is writable");
        }
    }

    let recorded_lines = read(file);
    let mut current_lines = current_lines.clone();
    if new_lines == NewLines::Ignored {
        current_lines.retain(|name, _| recorded_lines.contains_key(name));
    }

    let differences = differences(&recorded_lines, &current_lines);
    assert!(
        differences.is_empty(),
        "this build differs from support/formats/releases/*/{file}:\n{}",
        differences.join("\n")
    );
}

/// Reads `file` from every release that has it, and merges the lines.
fn read(file: &str) -> Lines {
    let mut lines = Lines::new();

    for path in releases().iter().map(|release| release.join(file)).filter(|path| path.exists()) {
        for line in fs::read_to_string(&path).expect("the file is readable").lines() {
            let (name, text) = line.split_once(" = ").expect("a line is NAME = TEXT");
            assert!(
                lines.insert(name.to_owned(), text.to_owned()).is_none(),
                "{} repeats {name}",
                path.display()
            );
        }
    }

    lines
}

/// Returns one message per difference, followed by advice. Returns none if the lines match.
pub(crate) fn differences(recorded_lines: &Lines, current_lines: &Lines) -> Vec<String> {
    let mut messages = Vec::new();

    for (name, old) in recorded_lines {
        match current_lines.get(name) {
            None => messages.push(format!("removed: {name}")),
            Some(new) if new != old => {
                messages.push(format!("changed: {name}\n    from {old}\n    to   {new}"))
            }
            Some(_) => {}
        }
    }

    // Choose the advice before listing the new lines, because only changes and removals break a
    // format.
    let advice = if messages.is_empty() { NEW } else { CHANGED };
    messages.extend(
        current_lines
            .keys()
            .filter(|name| !recorded_lines.contains_key(*name))
            .map(|name| format!("new: {name}")),
    );
    if !messages.is_empty() {
        messages.push(advice.to_owned());
    }

    messages
}
