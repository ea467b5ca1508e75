//! The directories in `formats/releases`. The text files of each have the lines that no earlier release has.

use crate::Lines;
use std::fs;
use std::path::{Path, PathBuf};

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

pub(crate) fn check(file: &str, present: &Lines) {
    if let Some(directory) = directory_to_write() {
        let stored = read(file);
        let new = present.iter().filter(|(name, _)| !stored.contains_key(*name));
        let lines: Vec<String> = new.map(|(name, text)| format!("{name} = {text}\n")).collect();
        if !lines.is_empty() {
            fs::write(directory.join(file), lines.concat()).expect("the file is writable");
        }
    }
    let differences = differences(&read(file), present);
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
