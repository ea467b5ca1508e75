//! Runs many seeds in parallel, each in its own process.
//!
//! Results are appended to a log, so that an interrupted sweep can resume. Some seeds run twice:
//! the same seed must give the same trace. If it does not, [`divergence`] finds the first line that
//! differs. Remaining processes are killed when the sweep ends.

pub mod divergence;
mod log;
mod pairs;
mod process;
mod seeds;
mod total;

pub use log::{SecondRun, SweepEntry, SweepLog};
pub use pairs::FeaturePairs;
pub use process::ProcessLauncher;
pub use seeds::{SeedRange, is_repeated};
pub use total::SweepTotal;

use crate::command::report::{ENDS_IN_REAL_TIME, FailureSummary, RunSummary};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;

/// Name of the guarantee that all runs of a seed give the same trace.
pub const REPEATS: &str = "seed-gives-same-trace";
/// The failure kind that is reported if two runs of a seed differ.
pub const DETERMINISM: &str = "determinism";

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Settings of a sweep, which runs many seeds in parallel, each in its own process.
#[derive(Debug)]
pub struct SweepSettings {
    /// Starts the process of each seed.
    pub launch: ProcessLauncher,
    /// The seeds to run.
    pub seeds: SeedRange,
    /// Time after which no more seeds are started.
    pub duration: Option<Duration>,
    /// Number of processes that run in parallel.
    pub jobs: usize,
    /// Percentage of seeds that are run twice, to check that both runs are equal.
    pub twice_percent: u8,
}

/// Receives the progress of a sweep.
pub trait SweepObserver {
    /// Called when a seed has finished.
    fn ended(&mut self, entry: &SweepEntry, total: &SweepTotal);
    /// Called at regular intervals during the sweep.
    fn tick(&mut self, total: &SweepTotal);
}

/// Runs the sweep until all seeds are done or `stop_signal` resolves.
///
/// Appends the results to `log`, and skips the seeds that it already contains.
pub async fn run(
    settings: &SweepSettings,
    log: &mut SweepLog,
    observer: &mut impl SweepObserver,
    stop_signal: impl Future<Output = ()>,
) -> io::Result<SweepTotal> {
    let started_at = Instant::now();
    let mut total = SweepTotal::default();

    // Count the seeds that an earlier sweep already finished.
    for entry in log.entries() {
        let spec = &entry.summary.spec;
        if settings.seeds.contains(spec.seed) && *spec == settings.launch.spec(spec.seed) {
            total.add(entry);
            total.resumed += 1;
        }
    }

    let mut seeds = settings.seeds.iter();
    let mut in_flight = FuturesUnordered::new();
    let mut stop_signal = pin!(stop_signal);
    let mut progress_timer = tokio::time::interval(PROGRESS_INTERVAL);

    loop {
        let has_time_left =
            settings.duration.is_none_or(|duration| started_at.elapsed() < duration);
        while has_time_left && in_flight.len() < settings.jobs {
            let Some(seed) = seeds.find(|seed| !log.has(&settings.launch.spec(*seed))) else {
                break;
            };
            in_flight.push(run_seed(settings, seed));
        }
        total.wall_time = started_at.elapsed();

        // Returning drops the futures, which kills the remaining processes.
        if in_flight.is_empty() || total.interrupted {
            return Ok(total);
        }

        tokio::select! {
            Some(outcome) = in_flight.next() => match outcome? {
                Some(entry) => {
                    log.append(&entry)?;
                    total.add(&entry);
                    observer.ended(&entry, &total);
                }
                // A signal has killed the seed's process.
                None => total.interrupted = true,
            },
            () = &mut stop_signal => total.interrupted = true,
            _ = progress_timer.tick() => observer.tick(&total),
        }
    }
}

/// Runs one seed. Returns `None` if its process was interrupted.
///
/// Some seeds run twice, to check that both runs have the same trace.
async fn run_seed(settings: &SweepSettings, seed: u64) -> io::Result<Option<SweepEntry>> {
    let launcher = &settings.launch;
    let Some(mut summary) = launcher.run(seed).await? else { return Ok(None) };

    // Do not compare a run that hit the real-time limit: it may stop at another point next time.
    if has_timed_out(&summary) || !is_repeated(seed, settings.twice_percent) {
        return Ok(Some(SweepEntry { summary, repetition: None }));
    }

    let Some(second_run) = launcher.run(seed).await? else { return Ok(None) };
    let repetition = compare(&summary, &second_run);
    if repetition != Some(SecondRun::Differs) {
        return Ok(Some(SweepEntry { summary, repetition }));
    }

    // The hashes differ. Run the seed again with full traces to find out where.
    let detail = match divergence::find(launcher, seed).await? {
        Some(divergence) => divergence.to_string(),
        None => "two runs had different traces, but further runs did not".to_owned(),
    };

    let replay = summary.spec.replay(&summary.build);
    summary.held = false;
    summary.failure = Some(FailureSummary {
        kind: DETERMINISM.to_owned(),
        guarantee: REPEATS.to_owned(),
        detail,
        replay,
    });
    Ok(Some(SweepEntry { summary, repetition: Some(SecondRun::Differs) }))
}

/// Compares the traces of two runs. Returns `None` if the second run timed out.
fn compare(first: &RunSummary, second: &RunSummary) -> Option<SecondRun> {
    if has_timed_out(second) {
        return None;
    }
    Some(if first.trace == second.trace { SecondRun::Same } else { SecondRun::Differs })
}

fn has_timed_out(run: &RunSummary) -> bool {
    run.failure.as_ref().is_some_and(|failure| failure.guarantee == ENDS_IN_REAL_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::verdict::Failure;
    use crate::command::report::RunSpec;

    #[test]
    fn a_second_run_that_timed_out_is_not_compared() {
        let spec = RunSpec { scenario: "random".to_owned(), seed: 1, variant: Default::default() };
        let first = RunSummary::empty(spec);
        let mut second = RunSummary { trace: "other".to_owned(), ..first.clone() };
        assert_eq!(compare(&first, &first), Some(SecondRun::Same));
        assert_eq!(compare(&first, &second), Some(SecondRun::Differs));

        let timeout = Failure::crash(ENDS_IN_REAL_TIME, "too slow");
        second.failure = Some(FailureSummary::new(&timeout, &first.spec, "build"));
        assert_eq!(compare(&first, &second), None);
    }
}
