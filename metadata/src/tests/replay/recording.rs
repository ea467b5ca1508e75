//! Records the log of every state machine test, and selects the logs to keep for a release.
//!
//! `scripts/record-formats --release` sets `DFS_RECORD_LOGS` to a directory. Each
//! [`Machine`](super::super::Machine) then writes its log there.

use super::coverage::{Coverage, variant_name};
use super::{LOGS, LogDigests, RecordedLog, RecordedStep};
use crate::tests::Memory;
use crate::{AppliedEntry, Changes, Command, Entry, Outcome};
use dfs_core::format::FormatLevel;
use dfs_core::format::encoding::{decode, encode, encode_at};
use dfs_core::types::checksum::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

/// Recording stops after this many steps, because a longer log would take too long to replay.
const STEPS_MAX: usize = 2_500;
/// Recording also stops after this many bytes of entries.
const LOG_BYTES_MAX: usize = 4 << 20;
/// The number of steps at the start of a log that all keep their digests.
const CHECKED_STEPS: usize = 64;
/// Later steps keep their digests only at this interval, because digests do not compress.
const DIGEST_INTERVAL: usize = 16;
/// If a test has more logs than this, as property tests do, a log is kept only if it adds coverage.
const LOGS_PER_TEST_MAX: usize = 12;

/// Returns the directory for recorded logs, or `None` if recording is off.
fn directory() -> Option<PathBuf> {
    std::env::var_os("DFS_RECORD_LOGS").map(PathBuf::from)
}

/// The log of one test machine. Dropping it writes it to a file.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    steps: Vec<RecordedStep>,
    /// The total size of the encoded entries.
    bytes: usize,
    digests: LogDigests,
    /// The state after the last step.
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    has_ended: bool,
}

impl Recording {
    /// Records an entry that was applied to `state`.
    pub fn add(&mut self, state: &Memory, entry: &Entry, applied: &AppliedEntry) {
        let level = match &entry.command {
            Command::RaiseLevel(raise) if applied.outcome.is_ok() => raise.level,
            Command::Initialise(initialise) => initialise.level,
            _ => entry.level().max(FormatLevel::NEWEST),
        };
        // Stop for good once the log is too long, or uses a level that the next release lacks.
        self.has_ended |= level != FormatLevel::NEWEST
            || self.steps.len() >= STEPS_MAX
            || self.bytes >= LOG_BYTES_MAX;
        if self.has_ended || directory().is_none() {
            return;
        }

        // First record any rows that the test changed directly since the last entry.
        if self.rows != state.pairs {
            let changes = self.changes_to_reach(state);
            self.write(&changes);
            self.steps.push(RecordedStep::Rows(changes));
        }

        let (bytes, _) = encode_at(FormatLevel::NEWEST, entry);
        self.bytes += bytes.len();
        self.digests.add(FormatLevel::NEWEST, self.steps.len(), applied);
        self.steps.push(RecordedStep::Entry(bytes, Some(self.digests)));
        self.write(&applied.changes);
    }

    /// Returns the changes that turn the recorded rows into `state`.
    fn changes_to_reach(&self, state: &Memory) -> Changes {
        let removed_keys = self.rows.keys().filter(|key| !state.pairs.contains_key(*key));
        let written_rows =
            state.pairs.iter().filter(|(key, value)| self.rows.get(*key) != Some(value));

        let deletions = removed_keys.map(|key| (key.clone(), None));
        let writes = written_rows.map(|(key, value)| (key.clone(), Some(value.clone())));
        deletions.chain(writes).collect()
    }

    fn write(&mut self, changes: &Changes) {
        for (key, value) in changes.iter().cloned() {
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        if let Some(directory) = directory()
            && !self.steps.is_empty()
        {
            // The test harness names each thread after its test.
            let test =
                std::thread::current().name().unwrap().trim_start_matches("tests::").to_owned();
            let bytes = encode(&RecordedLog {
                test,
                level: FormatLevel::NEWEST,
                steps: std::mem::take(&mut self.steps),
            });
            fs::write(directory.join(Digest::of(&bytes).to_string()), bytes).unwrap();
        }
    }
}

/// Describes the case that an entry covers: its command, caller kind, refusal and changed tables.
fn feature(entry: &Entry, applied: &AppliedEntry) -> String {
    let tables: BTreeSet<_> =
        applied.changes.iter().map(|(key, value)| (key[0], value.is_some())).collect();
    let refusal = match &applied.outcome {
        Ok(Outcome::CheckedBatch(batch)) => batch.refusal.as_ref().map(variant_name),
        outcome => outcome.as_ref().err().map(variant_name),
    };
    format!(
        "{} {} {refusal:?} {tables:?}",
        variant_name(&entry.command),
        variant_name(&entry.caller)
    )
}

/// Picks the recorded test logs that are worth keeping, and writes them to the release's archive.
#[test]
#[ignore = "scripts/record-formats --release runs it"]
fn select_the_logs_of_a_release() {
    let mut by_test = BTreeMap::<String, Vec<RecordedLog>>::new();
    for file in fs::read_dir(directory().unwrap()).unwrap() {
        let log: RecordedLog = decode(&fs::read(file.unwrap().path()).unwrap()).unwrap();
        by_test.entry(log.test.clone()).or_default().push(log);
    }

    // Handle tests with few logs first, and within each test the longest log first.
    let mut tests: Vec<_> = by_test.into_values().collect();
    tests.sort_by_key(|logs| logs.len() > LOGS_PER_TEST_MAX);
    let mut kept_logs = Vec::<RecordedLog>::new();
    let mut features = BTreeSet::new();
    for mut logs in tests {
        let keeps_all = logs.len() <= LOGS_PER_TEST_MAX;
        logs.sort_by_cached_key(|log| (std::cmp::Reverse(log.steps.len()), encode(log)));
        for log in logs {
            let features_before = features.len();
            log.replay(|entry, applied| _ = features.insert(feature(entry, applied))).unwrap();

            let adds_coverage = features.len() > features_before;
            let is_prefix_of = |other: &RecordedLog| other.steps.starts_with(&log.steps);
            if adds_coverage || (keeps_all && !kept_logs.iter().any(is_prefix_of)) {
                kept_logs.push(log);
            }
        }
    }

    let mut coverage = Coverage::default();
    for log in &kept_logs {
        log.replay(|entry, applied| coverage.add(entry, applied)).unwrap();
    }
    coverage.check();

    // Drop most digests of long logs.
    for log in &mut kept_logs {
        let last = log.steps.len() - 1;
        for (index, step) in log.steps.iter_mut().enumerate() {
            let keeps_digests =
                index < CHECKED_STEPS || index.is_multiple_of(DIGEST_INTERVAL) || index == last;
            if !keeps_digests && let RecordedStep::Entry(_, digests) = step {
                *digests = None;
            }
        }
    }

    dfs_formats::write_compressed(&dfs_formats::directory().join(LOGS), &encode(&kept_logs));
}
