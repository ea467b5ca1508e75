//! The log of a sweep: one line of JSON for each finished seed.
//!
//! An interrupted sweep resumes from its log. Results of other builds and incomplete lines are
//! ignored.

use crate::command::build;
use crate::command::report::{RunSpec, RunSummary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// The result of one seed in a sweep.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SweepEntry {
    /// The result of the first run of the seed.
    #[serde(flatten)]
    pub summary: RunSummary,
    /// Whether a second run gave the same trace. `None` if there was none, or if it timed out.
    pub repetition: Option<SecondRun>,
}

/// The result of comparing two runs of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecondRun {
    /// The traces of both runs were equal.
    Same,
    /// The traces of the two runs differed.
    Differs,
}

/// The results of all seeds that ran with this build, optionally backed by a file.
#[derive(Debug, Default)]
pub struct SweepLog {
    file: Option<File>,
    /// The results that the file contained when it was opened.
    entries: Vec<SweepEntry>,
    /// The keys of all runs with a result, including the runs appended since opening.
    run_keys: BTreeSet<String>,
}

impl SweepLog {
    /// Opens or creates the log file at `path`, and loads the results of this build.
    pub fn open(path: &Path) -> io::Result<SweepLog> {
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);

        // Terminate an incomplete last line, so that it does not corrupt the next entry.
        if !text.is_empty() && !text.ends_with('\n') {
            file.write_all(b"\n")?;
        }

        let mut log = SweepLog { file: Some(file), ..SweepLog::default() };
        let entries = text.lines().filter_map(|line| serde_json::from_str::<SweepEntry>(line).ok());
        for entry in entries.filter(|entry| entry.summary.build == build::version()) {
            if log.run_keys.insert(key(&entry.summary.spec)) {
                log.entries.push(entry);
            }
        }

        Ok(log)
    }

    /// Returns the results that the log file contained when it was opened.
    pub fn entries(&self) -> impl Iterator<Item = &SweepEntry> {
        self.entries.iter()
    }

    /// True if the log contains a result for this run.
    pub fn has(&self, spec: &RunSpec) -> bool {
        self.run_keys.contains(&key(spec))
    }

    /// Appends the result of a seed to the log file.
    pub(super) fn append(&mut self, entry: &SweepEntry) -> io::Result<()> {
        self.run_keys.insert(key(&entry.summary.spec));

        let Some(file) = &mut self.file else { return Ok(()) };
        let mut line = serde_json::to_string(entry)?;
        line.push('\n');
        file.write_all(line.as_bytes())
    }
}

/// Returns a key that identifies a run. `RunSpec` contains a float, so it is not `Ord`.
fn key(spec: &RunSpec) -> String {
    format!("{spec:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_lines_and_other_builds_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let spec =
            |seed| RunSpec { scenario: "random".to_owned(), seed, variant: Default::default() };
        let entry = |seed| SweepEntry {
            summary: RunSummary::empty(spec(seed)),
            repetition: Some(SecondRun::Same),
        };

        // Log two results of this build, and one (seed 3) of another build.
        let mut log = SweepLog::open(&path).unwrap();
        log.append(&entry(1)).unwrap();
        log.append(&entry(u64::MAX)).unwrap();
        let other = RunSummary { build: "another".to_owned(), ..RunSummary::empty(spec(3)) };
        log.append(&SweepEntry { summary: other, repetition: None }).unwrap();
        drop(log);

        // Append the start of a line, as an interrupted write would leave it.
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("{text}{}", &text[..40])).unwrap();

        let mut log = SweepLog::open(&path).unwrap();
        assert_eq!(log.entries().cloned().collect::<Vec<_>>(), [entry(1), entry(u64::MAX)]);
        assert!(log.has(&spec(1)) && !log.has(&spec(2)) && !log.has(&spec(3)));
        assert!(!log.has(&RunSpec {
            variant: crate::command::Variant { hours: Some(2.0), with: None },
            ..spec(1)
        }));

        log.append(&entry(4)).unwrap();
        drop(log);
        assert!(
            SweepLog::open(&path).unwrap().has(&spec(4)),
            "lines after an incomplete one are read"
        );
    }
}
