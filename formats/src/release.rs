//! The directories in `formats/releases`. The text files of each have the lines that no earlier release has.

use crate::Lines;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const CHANGED: &str = "A released format never changes. Keep it, and add a new version or row: see formats/README.md.";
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

/// Returns the directory of the release that `scripts/record-formats` is recording, if it has started this test.
#[must_use]
pub fn directory_to_write() -> Option<PathBuf> {
    std::env::var_os("DFS_RECORD_FORMATS").map(|release| root().join(release))
}

/// Returns the content of a file that gzip has compressed.
#[must_use]
pub fn read_compressed(path: &Path) -> Vec<u8> {
    let output = Command::new("gzip").args(["--decompress", "--stdout"]).arg(path).output().expect("gzip runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Writes a file whose name ends with `.gz`.
pub fn write_compressed(path: &Path, content: &[u8]) {
    let plain = path.with_extension("");
    fs::write(&plain, content).expect("the file is writable");
    let status = Command::new("gzip").args(["--best", "--force", "--no-name"]).arg(plain).status();
    assert!(status.expect("gzip runs").success());
}

/// Whether lines that no release has must be in `unreleased`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewLines {
    Stored,
    Ignored,
}

pub(crate) fn check(file: &str, present: &Lines, new_lines: NewLines) {
    if let Some(directory) = directory_to_write() {
        let stored = read(file);
        let new = present.iter().filter(|(name, _)| !stored.contains_key(*name));
        let lines: Vec<String> = new.map(|(name, text)| format!("{name} = {text}\n")).collect();
        if !lines.is_empty() {
            fs::write(directory.join(file), lines.concat()).expect("the file is writable");
        }
    }
    let (stored, mut present) = (read(file), present.clone());
    present.retain(|name, _| new_lines == NewLines::Stored || stored.contains_key(name));
    let differences = differences(&stored, &present);
    assert!(differences.is_empty(), "this build differs from formats/releases/*/{file}:\n{}", differences.join("\n"));
}

fn read(file: &str) -> Lines {
    let mut lines = Lines::new();
    for path in releases().iter().map(|release| release.join(file)).filter(|path| path.exists()) {
        for line in fs::read_to_string(&path).expect("the file is readable").lines() {
            let (name, text) = line.split_once(" = ").expect("a line is NAME = TEXT");
            assert!(lines.insert(name.to_owned(), text.to_owned()).is_none(), "{} repeats {name}", path.display());
        }
    }
    lines
}

/// Returns the differences, and then what to do about them.
pub(crate) fn differences(stored: &Lines, present: &Lines) -> Vec<String> {
    let mut found = Vec::new();
    for (name, old) in stored {
        match present.get(name) {
            None => found.push(format!("removed: {name}")),
            Some(new) if new != old => found.push(format!("changed: {name}\n    from {old}\n    to   {new}")),
            Some(_) => {}
        }
    }
    let advice = if found.is_empty() { NEW } else { CHANGED };
    found.extend(present.keys().filter(|name| !stored.contains_key(*name)).map(|name| format!("new: {name}")));
    if !found.is_empty() {
        found.push(advice.to_owned());
    }
    found
}
