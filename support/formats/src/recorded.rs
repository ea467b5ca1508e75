//! Reads and writes the files in `support/formats/recorded`.

use crate::Lines;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The advice to print if a line of a release was changed or removed.
const CHANGED: &str = "A released format never changes. Keep it, and add a new version or row: \
                       see support/formats/README.md.";
/// The advice to print for any other difference.
const RECORD: &str = "If that is intended, run `scripts/record-formats`.";

/// Returns the directory with the recorded formats.
#[must_use]
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded")
}

/// Returns true if a release has the recorded formats, so that they must not change.
#[must_use]
pub fn is_released() -> bool {
    directory().join("commit").exists()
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

/// Asserts that this build's lines match those in `file`.
///
/// When `scripts/record-formats` runs the test, this records them first. After a release, it only
/// adds lines.
pub(crate) fn check(file: &str, current_lines: &Lines) {
    let path = directory().join(file);
    if std::env::var_os("DFS_RECORD_FORMATS").is_some() {
        let mut lines = current_lines.clone();
        if is_released() {
            lines.extend(read(&path));
        }

        let text: Vec<String> =
            lines.iter().map(|(name, text)| format!("{name} = {text}\n")).collect();
        fs::create_dir_all(directory()).expect("the directory is writable");
        fs::write(&path, text.concat()).expect("the file is writable");
    }

    let differences = differences(&read(&path), current_lines);
    assert!(
        differences.is_empty(),
        "this build differs from support/formats/recorded/{file}:\n{}",
        differences.join("\n")
    );
}

/// Reads the lines of a file. A missing file has none.
fn read(path: &Path) -> Lines {
    let text = fs::read_to_string(path).unwrap_or_default();
    let pairs = text.lines().map(|line| line.split_once(" = ").expect("a line is NAME = TEXT"));
    pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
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
    let advice = if messages.is_empty() || !is_released() { RECORD } else { CHANGED };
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
