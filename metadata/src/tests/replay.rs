//! Replays the logs that the last release has recorded. See `support/formats/README.md`.
//!
//! During an upgrade, Raft members of two releases apply the same entries. Every build must
//! therefore make the same changes and return the same results.

mod coverage;
mod limits;
mod recording;

pub use recording::Recording;

use super::Memory;
use crate::{AppliedEntry, Changes, Entry, apply, extend_digest};
use dfs_core::format::FormatLevel;
use dfs_core::format::encoding::{decode, decode_at, encode_at};
use serde::{Deserialize, Serialize};

/// The name of the file that contains a release's recorded logs.
const LOGS: &str = "logs.gz";

/// The steps that one test applied, starting from an empty state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedLog {
    /// The name of the test.
    test: String,
    /// The release's newest format level.
    level: FormatLevel,
    steps: Vec<RecordedStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RecordedStep {
    /// An encoded entry, and the digests after applying it. Long logs omit most digests.
    Entry(#[serde(with = "dfs_core::format::encoding::bytes")] Vec<u8>, Option<LogDigests>),
    /// Rows that were written without an entry, by a recovery or by a test that approaches a limit.
    Rows(Changes),
}

/// The digests of all entries so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LogDigests {
    /// The digest of the entries' changes. Metadata nodes compare this value.
    changes: u64,
    /// The digest of the entries' results and refusals.
    results: u64,
}

impl LogDigests {
    /// Extends both digests with the entry at `index`.
    fn add(&mut self, level: FormatLevel, index: usize, applied: &AppliedEntry) {
        self.changes = extend_digest(self.changes, index as u64, &applied.changes);
        // `extend_digest` takes row changes, so pass the encoded outcome as the key of one change.
        self.results = extend_digest(
            self.results,
            index as u64,
            &vec![(encode_at(level, &applied.outcome).0, None)],
        );
    }
}

/// The first step at which a replay differs from its recording.
#[derive(Debug)]
struct Divergence {
    step: usize,
    difference: String,
}

impl RecordedLog {
    /// Applies the log to an empty state, and calls `observe` for each entry.
    fn replay(&self, mut observe: impl FnMut(&Entry, &AppliedEntry)) -> Result<(), Divergence> {
        let mut state = Memory::default();
        let mut digests = LogDigests::default();

        for (index, step) in self.steps.iter().enumerate() {
            match step {
                RecordedStep::Rows(changes) => state.write(changes.clone()),
                RecordedStep::Entry(bytes, expected) => {
                    let diverged = |difference: String| Divergence { step: index, difference };
                    let entry: Entry = decode_at(self.level, bytes)
                        .map_err(|error| diverged(error.to_string()))?;
                    let applied = apply(&state, &entry)
                        .map_err(|error| diverged(format!("{entry}: {error}")))?;

                    digests.add(self.level, index, &applied);
                    if let Some(expected) = expected
                        && *expected != digests
                    {
                        let part =
                            if expected.results == digests.results { "changes" } else { "results" };
                        let outcome = format!("{:?}", applied.outcome);
                        return Err(diverged(format!(
                            "the {part} differ after `{entry}`, which returns {outcome:.300}"
                        )));
                    }

                    observe(&entry, &applied);
                    state.write(applied.changes);
                }
            }
        }
        Ok(())
    }
}

/// Until a release is prepared, `apply` may change freely and there are no logs to replay.
#[test]
fn the_logs_of_the_last_release_give_the_same_changes_and_results() {
    let path = dfs_formats::directory().join(LOGS);
    if !path.exists() && !dfs_formats::is_released() {
        eprintln!("skipped: no release has recorded its logs yet");
        return;
    }

    let logs: Vec<RecordedLog> = decode(&dfs_formats::read_compressed(&path)).unwrap();
    let mut differences = Vec::new();
    for log in &logs {
        if let Err(Divergence { step, difference }) = log.replay(|_, _| ()) {
            differences.push(format!("{}, step {step}: {difference}", log.test));
        }
    }

    assert!(
        differences.is_empty(),
        "`apply` differs from the last release. Keep what it did at that format level.\n{}",
        differences.join("\n")
    );
}
