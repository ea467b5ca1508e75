//! The result of a run, as text for people and as JSON for programs.

mod page;

pub(crate) use page::{GroupedNumber, ReadableMillis};

use crate::check::verdict::{Counts, Failure, Verdict};
use crate::command::Variant;
use crate::command::build;
use crate::command::runner::{RunError, RunReport};
use dfs_core::types::time::whole_milliseconds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Name of the guarantee that a run ends within its real-time limit.
///
/// This is the only guarantee that can fail just because the computer is slow.
pub const ENDS_IN_REAL_TIME: &str = "run-ends-in-real-time";

/// The parameters that are needed to repeat a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunSpec {
    pub scenario: String,
    pub seed: u64,
    #[serde(flatten)]
    pub variant: Variant,
}

/// The result of a run. Programs read it as JSON, so the field names must not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunSummary {
    #[serde(flatten)]
    pub spec: RunSpec,
    pub build: String,
    /// True if no guarantee was broken.
    pub held: bool,
    /// True if the run was ended early on request, before its scenario was complete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended_early: bool,
    pub virtual_ms: u64,
    pub wall_ms: u64,
    /// Number of events in the trace, including packets.
    pub events: u64,
    /// Number of packets that were sent over the simulated network.
    pub packets: u64,
    pub packet_bytes: u64,
    /// The number of packets that were pieces of large packets.
    #[serde(default)]
    pub pieces: u64,
    /// The number of pieces that were lost, duplicated or reordered.
    #[serde(default)]
    pub disturbed_pieces: u64,
    /// Hash of the trace. Runs with the same hash had the same events.
    pub trace: String,
    pub panics: u64,
    /// Number of user operations, by operation and outcome.
    pub operations: BTreeMap<String, BTreeMap<String, u64>>,
    /// Number of injected faults, by kind of fault.
    pub faults: BTreeMap<String, u64>,
    /// Recovery times, by kind of disruption.
    pub recoveries: BTreeMap<String, RecoveryTimes>,
    /// Number of checks, by invariant.
    pub invariants: BTreeMap<String, u64>,
    /// Number of completed rounds of a random run, by feature that took part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, u64>,
    pub failure: Option<FailureSummary>,
}

/// Statistics of how long the cluster took to recover from one kind of disruption.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryTimes {
    pub count: u64,
    pub median_ms: u64,
    pub max_ms: u64,
}

/// The failure of a run, as it appears in reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureSummary {
    pub kind: String,
    pub guarantee: String,
    pub detail: String,
    /// The command that repeats the failed run.
    pub replay: String,
}

/// Returns the failure of a run, or `None` if the run succeeded.
pub fn failure(report: &RunReport<Verdict>) -> Option<Failure> {
    let panic_failure = |panics: &crate::command::runner::PanicCounts| {
        let first = panics.first.as_deref().unwrap_or("of unknown cause");
        Failure::crash("no-panics", format_args!("{} panics; the first: {first}", panics.count))
    };

    match &report.outcome {
        Err(RunError::Panicked) => Some(panic_failure(&report.panics)),
        Err(error @ RunError::VirtualTimeOver(_)) => Some(Failure::liveness("run-ends", error)),
        Err(error @ RunError::WallTimeOver(_)) => Some(Failure::crash(ENDS_IN_REAL_TIME, error)),
        Ok(Err(error)) => Some(Failure::of(error)),
        // A panic in any task fails the run, even if the scenario passed or was ended on request.
        Ok(Ok(())) | Err(RunError::Ended(_)) if report.panics.count > 0 => {
            Some(panic_failure(&report.panics))
        }
        Ok(Ok(())) | Err(RunError::Ended(_)) => None,
    }
}

impl RunSpec {
    /// Returns the command that repeats the run and shows its events.
    pub fn replay(&self, build: &str) -> String {
        let RunSpec { scenario, seed, variant } = self;
        let mut words = vec![format!("dfs-sim replay --scenario {scenario} --seed {seed}")];
        words.extend(variant.arguments());
        words.push(format!("--build {build}"));
        words.join(" ")
    }
}

impl RunSummary {
    /// Creates a summary without results.
    pub(crate) fn empty(spec: RunSpec) -> RunSummary {
        RunSummary { spec, build: build::version().to_owned(), ..RunSummary::default() }
    }

    /// Summarizes the report of a finished run. `held` is true if no guarantee was broken.
    pub fn new(spec: RunSpec, report: &RunReport<Verdict>) -> RunSummary {
        let Counts { operations, faults, recoveries, invariants, features } = &report.counts;

        let mut outcomes_by_operation: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
        for ((operation, outcome), count) in operations {
            outcomes_by_operation
                .entry((*operation).to_owned())
                .or_default()
                .insert((*outcome).to_owned(), *count);
        }

        let with_owned_keys = |counts: &BTreeMap<&'static str, u64>| {
            counts.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
        };
        let failure =
            failure(report).map(|failure| FailureSummary::new(&failure, &spec, build::version()));

        RunSummary {
            build: build::version().to_owned(),
            held: failure.is_none(),
            ended_early: matches!(report.outcome, Err(RunError::Ended(_))),
            virtual_ms: whole_milliseconds(report.virtual_time),
            wall_ms: whole_milliseconds(report.wall_time),
            events: report.summary.events,
            packets: report.network.sent,
            packet_bytes: report.network.sent_bytes,
            pieces: report.network.pieces,
            disturbed_pieces: report.network.disturbed_pieces,
            trace: report.summary.to_string(),
            panics: report.panics.count,
            operations: outcomes_by_operation,
            faults: with_owned_keys(faults),
            recoveries: recoveries
                .iter()
                .map(|(disruption, times)| ((*disruption).to_owned(), RecoveryTimes::new(times)))
                .collect(),
            invariants: with_owned_keys(invariants),
            features: with_owned_keys(features),
            failure,
            spec,
        }
    }

    pub fn operation_count(&self) -> u64 {
        self.operations.values().flat_map(BTreeMap::values).sum()
    }

    pub fn fault_count(&self) -> u64 {
        self.faults.values().sum()
    }

    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a summary is made of text and numbers")
    }
}

impl RecoveryTimes {
    fn new(times: &[Duration]) -> RecoveryTimes {
        let mut times = times.to_vec();
        times.sort_unstable();

        let millis_at = |index: usize| times.get(index).copied().map_or_default(whole_milliseconds);
        // For an even count, take the lower of the two middle values.
        let median_ms = millis_at(times.len().saturating_sub(1) / 2);
        let max_ms = millis_at(times.len().saturating_sub(1));

        RecoveryTimes { count: times.len() as u64, median_ms, max_ms }
    }
}

impl FailureSummary {
    pub fn new(failure: &Failure, spec: &RunSpec, build: &str) -> FailureSummary {
        let Failure { kind, guarantee, detail } = failure;
        let kind = kind.word().to_owned();
        let guarantee = (*guarantee).to_owned();
        FailureSummary { kind, guarantee, detail: detail.clone(), replay: spec.replay(build) }
    }
}

impl fmt::Display for FailureSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.kind, self.guarantee, self.detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replay_command_has_all_arguments() {
        let spec = RunSpec { scenario: "random".to_owned(), seed: 7, variant: Default::default() };
        assert_eq!(
            spec.replay("0.1.0+ab"),
            "dfs-sim replay --scenario random --seed 7 --build 0.1.0+ab"
        );

        let spec =
            RunSpec { variant: Variant { hours: Some(2.5), with: "coding".parse().ok() }, ..spec };
        assert_eq!(
            spec.replay("0.1.0"),
            "dfs-sim replay --scenario random --seed 7 --hours 2.5 --with coding --build 0.1.0"
        );
    }

    #[test]
    fn recovery_times_have_a_median_and_a_maximum() {
        let seconds = |times: &[u64]| {
            RecoveryTimes::new(&times.iter().map(|&s| Duration::from_secs(s)).collect::<Vec<_>>())
        };
        assert_eq!(seconds(&[3, 1, 9]), RecoveryTimes { count: 3, median_ms: 3000, max_ms: 9000 });
        assert_eq!(seconds(&[3, 1]), RecoveryTimes { count: 2, median_ms: 1000, max_ms: 3000 });
        assert_eq!(seconds(&[]), RecoveryTimes { count: 0, median_ms: 0, max_ms: 0 });
    }
}
