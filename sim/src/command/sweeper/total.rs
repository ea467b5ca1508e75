//! The total result of a sweep, which runs many seeds.

use super::{DETERMINISM, FeaturePairs, SweepEntry};
use crate::check::verdict::FailureKind;
use crate::command::report::{FailureSummary, GroupedNumber, ReadableMillis};
use dfs_core::types::time::whole_milliseconds;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Exit code of a sweep that was interrupted.
const INTERRUPTED: u8 = 130;

/// Totals over all seeds of a sweep, including the seeds resumed from the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SweepTotal {
    /// Number of finished seeds.
    pub seeds: u64,
    /// Number of seeds whose result was already in the log.
    pub resumed: u64,
    /// Number of seeds that were run twice.
    pub repeated: u64,
    /// Number of seeds that ran without a failure.
    pub held: u64,
    /// Number of failed seeds, by kind of failure.
    pub failed: BTreeMap<String, u64>,
    /// Virtual time of all runs together, in milliseconds.
    pub virtual_ms: u64,
    /// Number of user operations in all runs.
    pub operations: u64,
    /// Number of injected faults in all runs.
    pub faults: u64,
    /// How often each pair of features has met.
    pub pairs: FeaturePairs,
    /// Real time that this sweep has taken.
    pub wall_time: Duration,
    /// The failure of each failed seed.
    pub failures: BTreeMap<u64, FailureSummary>,
    /// True if the sweep was interrupted.
    pub interrupted: bool,
}

/// The JSON form of [`SweepTotal`]. Programs read it, so the field names must not change.
#[derive(Serialize)]
struct SweepReport<'a> {
    seeds: u64,
    resumed: u64,
    repeated: u64,
    held: u64,
    failed: &'a BTreeMap<String, u64>,
    virtual_ms: u64,
    operations: u64,
    faults: u64,
    pairs: &'a FeaturePairs,
    wall_ms: u64,
    interrupted: bool,
    failures: Vec<FailedSeed<'a>>,
}

#[derive(Serialize)]
struct FailedSeed<'a> {
    seed: u64,
    failure: &'a FailureSummary,
}

impl SweepTotal {
    /// Adds the result of a seed to the totals.
    pub fn add(&mut self, entry: &SweepEntry) {
        let summary = &entry.summary;
        self.seeds += 1;
        self.repeated += u64::from(entry.repetition.is_some());
        self.virtual_ms += summary.virtual_ms;
        self.operations += summary.operation_count();
        self.faults += summary.fault_count();
        self.pairs.add(summary);

        match &summary.failure {
            None => self.held += 1,
            Some(failure) => {
                *self.failed.entry(failure.kind.clone()).or_default() += 1;
                self.failures.insert(summary.spec.seed, failure.clone());
            }
        }
    }

    /// Returns the exit code for the worst kind of failure. Wrong data is the worst.
    pub fn exit_code(&self) -> u8 {
        let has = |kind: &str| self.failed.contains_key(kind);

        if has(FailureKind::Correctness.word()) {
            FailureKind::Correctness.exit_code()
        } else if has(FailureKind::Crash.word()) || has(DETERMINISM) {
            FailureKind::Crash.exit_code()
        } else if has(FailureKind::Liveness.word()) {
            FailureKind::Liveness.exit_code()
        } else if self.interrupted {
            INTERRUPTED
        } else {
            0
        }
    }

    /// Formats the totals as one line of JSON.
    pub fn json(&self) -> String {
        let report = SweepReport {
            seeds: self.seeds,
            resumed: self.resumed,
            repeated: self.repeated,
            held: self.held,
            failed: &self.failed,
            virtual_ms: self.virtual_ms,
            operations: self.operations,
            faults: self.faults,
            pairs: &self.pairs,
            wall_ms: whole_milliseconds(self.wall_time),
            interrupted: self.interrupted,
            failures: self
                .failures
                .iter()
                .map(|(&seed, failure)| FailedSeed { seed, failure })
                .collect(),
        };

        serde_json::to_string(&report).expect("the totals are made of text and numbers")
    }
}

impl fmt::Display for SweepTotal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seeds         {}", GroupedNumber(self.seeds))?;
        write!(f, " ({} twice", GroupedNumber(self.repeated))?;
        match self.resumed {
            0 => writeln!(f, ")")?,
            resumed => writeln!(f, ", {} from the log)", GroupedNumber(resumed))?,
        }

        writeln!(f, "passed        {}", GroupedNumber(self.held))?;
        writeln!(f, "failed        {}", GroupedNumber(self.failed.values().sum()))?;
        for (kind, count) in &self.failed {
            writeln!(f, "  {kind:<12}{}", GroupedNumber(*count))?;
        }

        let hours = self.virtual_ms as f64 / 3_600_000.0;
        writeln!(f, "virtual time  {hours:.1} h")?;
        writeln!(f, "operations    {}", GroupedNumber(self.operations))?;
        writeln!(f, "faults        {}", GroupedNumber(self.faults))?;
        writeln!(f, "wall time     {}", ReadableMillis(whole_milliseconds(self.wall_time)))?;
        write!(f, "{}", self.pairs)?;

        for (seed, failure) in &self.failures {
            writeln!(f, "\nseed {seed}: {failure}\n  replay   {}", failure.replay)?;
        }
        if self.interrupted {
            writeln!(f, "\ninterrupted")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::verdict::Failure;
    use crate::command::report::{RunSpec, RunSummary};
    use crate::command::sweeper::SecondRun;

    /// Returns the result of a seed that ran twice. `failure` is its kind of failure, if any.
    fn entry(seed: u64, failure: Option<&str>) -> SweepEntry {
        let spec = RunSpec { scenario: "random".to_owned(), seed, variant: Default::default() };
        let failure = failure.map(|kind| {
            let failure =
                FailureSummary::new(&Failure::crash("a promise", "was broken"), &spec, "b");
            FailureSummary { kind: kind.to_owned(), ..failure }
        });
        SweepEntry {
            summary: RunSummary { failure, ..RunSummary::empty(spec) },
            repetition: Some(SecondRun::Same),
        }
    }

    #[test]
    fn the_worst_failure_determines_the_exit_code() {
        let mut total = SweepTotal::default();
        let mut code_after = |failure| {
            total.add(&entry(total.seeds, failure));
            total.exit_code()
        };

        // Add increasingly bad results. Liveness exits with 3, determinism and crashes with 4, and
        // correctness with 1.
        let codes =
            [None, Some("liveness"), Some("determinism"), Some("crash"), Some("correctness")]
                .map(&mut code_after);
        assert_eq!(codes, [0, 3, 4, 4, 1]);

        let text = total.to_string();
        assert!(
            text.starts_with("seeds         5 (5 twice)\npassed        1\nfailed        4\n"),
            "{text}"
        );
        assert!(
            text.contains(
                "\nseed 2: determinism: a promise: was broken\n  replay   dfs-sim replay"
            ),
            "{text}"
        );
        assert_eq!(SweepTotal { interrupted: true, ..SweepTotal::default() }.exit_code(), 130);
    }
}
