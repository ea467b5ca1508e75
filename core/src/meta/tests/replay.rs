//! Replays the logs that each release has recorded. See `formats/README.md`.
//!
//! Members of two releases apply the same entries. So every build must make the same changes, and return the same results.

mod coverage;
mod limits;
mod recording;

pub use recording::Recording;

use super::Memory;
use crate::encoding::{decode, decode_at, encode_at};
use crate::format::FormatLevel;
use crate::meta::{AppliedEntry, Changes, Entry, apply, extend_digest};
use serde::{Deserialize, Serialize};

/// The file of a release that has its logs.
const LOGS: &str = "logs.gz";

/// What one test of a release has done to an empty state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedLog {
    /// The name of the test.
    test: String,
    /// The newest level of the release.
    level: FormatLevel,
    steps: Vec<RecordedStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RecordedStep {
    /// An encoded entry, and the digests after it. A long log has them only after some entries.
    Entry(#[serde(with = "crate::encoding::bytes")] Vec<u8>, Option<LogDigests>),
    /// Rows that were written without an entry: by a recovery, or to come close to a limit.
    Rows(Changes),
}

/// The digests of all entries so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LogDigests {
    /// The digest of their changes. Metadata nodes compare this value.
    changes: u64,
    /// The digest of their results and refusals.
    results: u64,
}

impl LogDigests {
    fn add(&mut self, level: FormatLevel, index: usize, applied: &AppliedEntry) {
        self.changes = extend_digest(self.changes, index as u64, &applied.changes);
        self.results = extend_digest(self.results, index as u64, &vec![(encode_at(level, &applied.outcome).0, None)]);
    }
}

impl RecordedLog {
    /// Applies the entries, and shows each to `observe`. Returns the place of the first difference, and a description.
    fn replay(&self, mut observe: impl FnMut(&Entry, &AppliedEntry)) -> Result<(), (usize, String)> {
        let (mut state, mut digests) = (Memory::default(), LogDigests::default());
        for (index, step) in self.steps.iter().enumerate() {
            match step {
                RecordedStep::Rows(changes) => state.write(changes.clone()),
                RecordedStep::Entry(bytes, expected) => {
                    let entry: Entry = decode_at(self.level, bytes).map_err(|error| (index, error.to_string()))?;
                    let applied = apply(&state, &entry).map_err(|error| (index, format!("{entry}: {error}")))?;
                    digests.add(self.level, index, &applied);
                    if let Some(expected) = expected.filter(|expected| *expected != digests) {
                        let part = if expected.results == digests.results { "changes" } else { "results" };
                        let now = format!("{:?}", applied.outcome);
                        return Err((index, format!("the {part} differ after `{entry}`, which returns {now:.300}")));
                    }
                    observe(&entry, &applied);
                    state.write(applied.changes);
                }
            }
        }
        Ok(())
    }
}

#[test]
fn the_logs_of_each_release_cover_apply_and_give_the_same_changes_and_results() {
    for release in dfs_formats::releases().into_iter().filter(|release| !release.ends_with("unreleased")) {
        let logs: Vec<RecordedLog> = decode(&dfs_formats::read_compressed(&release.join(LOGS))).unwrap();
        let (mut covered, mut differences) = (coverage::Coverage::default(), Vec::new());
        for log in &logs {
            if let Err((step, difference)) = log.replay(|entry, applied| covered.add(entry, applied)) {
                differences.push(format!("{}, step {step}: {difference}", log.test));
            }
        }
        assert!(
            differences.is_empty(),
            "`apply` differs from {}. Keep what it did, and add a `Behaviour` for the change.\n{}",
            release.display(),
            differences.join("\n")
        );
        covered.check(&release, logs[0].level);
    }
}
