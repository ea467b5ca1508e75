//! Runs many seeds in parallel, each in its own process.
//!
//! Results are appended to a log, so that an interrupted sweep can resume. Some seeds run twice: the same seed must
//! give the same trace. If it does not, [`divergence`] finds the first line that differs. The processes end with the
//! sweep.

pub mod divergence;
mod log;
mod process;
mod seeds;
mod total;

pub use log::{SecondRun, SweepEntry, SweepLog};
pub use process::ProcessLauncher;
pub use seeds::{SeedRange, is_repeated};
pub use total::SweepTotal;

use crate::command::report::{ENDS_IN_REAL_TIME, FailureSummary};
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
    /// Called when a seed has ended.
    fn ended(&mut self, entry: &SweepEntry, total: &SweepTotal);
    /// Called at regular intervals during the sweep.
    fn tick(&mut self, total: &SweepTotal);
}

/// Runs the sweep until all seeds are done or `interrupted` resolves. Appends the results to `log`.
pub async fn run(
    settings: &SweepSettings,
    log: &mut SweepLog,
    watch: &mut impl SweepObserver,
    interrupted: impl Future<Output = ()>,
) -> io::Result<SweepTotal> {
    let began = Instant::now();
    let mut total = SweepTotal::default();
    for entry in log.entries() {
        let spec = &entry.summary.spec;
        if settings.seeds.contains(spec.seed) && *spec == settings.launch.spec(spec.seed) {
            total.add(entry);
            total.resumed += 1;
        }
    }
    let mut seeds = settings.seeds.iter();
    let (mut running, mut interrupted) = (FuturesUnordered::new(), pin!(interrupted));
    let mut clock = tokio::time::interval(PROGRESS_INTERVAL);
    loop {
        let is_open = settings.duration.is_none_or(|duration| began.elapsed() < duration);
        while is_open && running.len() < settings.jobs {
            let Some(seed) = seeds.find(|seed| !log.has(&settings.launch.spec(*seed))) else { break };
            running.push(run_seed(settings, seed));
        }
        total.wall_time = began.elapsed();
        // Dropping the futures ends the remaining processes.
        if running.is_empty() || total.interrupted {
            return Ok(total);
        }
        tokio::select! {
            Some(ended) = running.next() => match ended? {
                Some(entry) => {
                    log.append(&entry)?;
                    total.add(&entry);
                    watch.ended(&entry, &total);
                }
                None => total.interrupted = true,
            },
            () = &mut interrupted => total.interrupted = true,
            _ = clock.tick() => watch.tick(&total),
        }
    }
}

/// Runs one seed. Some seeds are run twice, to check that both runs have the same events. Returns `None` if the process
/// was interrupted.
async fn run_seed(settings: &SweepSettings, seed: u64) -> io::Result<Option<SweepEntry>> {
    let launch = &settings.launch;
    let Some(mut summary) = launch.run(seed).await? else { return Ok(None) };
    let out_of_time = |guarantee: &str| guarantee == ENDS_IN_REAL_TIME;
    // A run that has reached the real-time limit may end at another point the next time.
    let comparable = !summary.failure.as_ref().is_some_and(|failure| out_of_time(&failure.guarantee));
    if !comparable || !is_repeated(seed, settings.twice_percent) {
        return Ok(Some(SweepEntry { summary, repetition: None }));
    }
    let Some(again) = launch.run(seed).await? else { return Ok(None) };
    if again.trace == summary.trace || again.failure.is_some_and(|failure| out_of_time(&failure.guarantee)) {
        return Ok(Some(SweepEntry { summary, repetition: Some(SecondRun::Same) }));
    }
    let detail = match divergence::find(launch, seed).await? {
        Some(divergence) => divergence.to_string(),
        None => "two runs had different traces, but further runs did not".to_owned(),
    };
    let replay = summary.spec.replay(&summary.build);
    summary.held = false;
    summary.failure =
        Some(FailureSummary { kind: DETERMINISM.to_owned(), guarantee: REPEATS.to_owned(), detail, replay });
    Ok(Some(SweepEntry { summary, repetition: Some(SecondRun::Differs) }))
}
