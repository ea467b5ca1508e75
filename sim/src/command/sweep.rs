//! The command `dfs-sim sweep`.

use super::prepared_run::{clear_line, on_terminal};
use super::{USAGE, duration, print, print_error};
use crate::command::Variant;
use crate::command::report::{GroupedNumber, ReadableMillis};
use crate::command::sweeper::{
    self, ProcessLauncher, SeedRange, SweepEntry, SweepLog, SweepObserver, SweepSettings,
    SweepTotal,
};
use crate::scenario::Scenario;
use clap::Args;
use dfs_core::types::time::whole_milliseconds;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const EXAMPLES: &str = "\
Examples:
  dfs-sim sweep --seeds 0..500
  dfs-sim sweep --seeds 0..500 --log sweep.jsonl      resume if interrupted
  dfs-sim sweep --minutes 60 --log sweep.jsonl        run for an hour, from seed 0 or the end of \
                        the log
  dfs-sim sweep --seeds 0..100 --twice 100            run every seed twice
  dfs-sim sweep --seeds 0..100 --with coding,mirror   use these features in every run

Failed seeds are printed at once and again at the end, with the command that replays them. The log \
                        has one line of JSON for each seed.";

/// Time between two progress lines when standard error is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Run many seeds, each in its own process
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct SweepArgs {
    /// Seeds to run: A..B (without B), A..=B, or A.. with --minutes
    #[arg(long, value_name = "A..B", required_unless_present = "minutes")]
    seeds: Option<SeedRange>,
    /// Start no more seeds after this many minutes
    #[arg(long, value_name = "M", value_parser = minutes)]
    minutes: Option<Duration>,
    /// Scenario to run
    #[arg(long, value_name = "S", value_parser = Scenario::named, default_value = Scenario::DEFAULT.name())]
    scenario: Scenario,
    #[command(flatten)]
    variant: Variant,
    /// Number of parallel processes [default: one per core]
    #[arg(short, long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Append results to FILE, and skip seeds that it already has for this build
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Percentage of seeds that are run twice, to check that the trace is the same
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=100))]
    twice: u8,
    /// Real time after which a run is aborted
    #[arg(long, value_name = "T", value_parser = duration::parse, default_value = "10m")]
    wall_limit: Duration,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Parses a number of minutes.
fn minutes(text: &str) -> Result<Duration, duration::InvalidDuration> {
    duration::parse(&format!("{text}m"))
}

impl SweepArgs {
    pub(super) fn scenario(&self) -> Scenario {
        self.scenario
    }

    pub(super) fn variant(&self) -> &Variant {
        &self.variant
    }

    pub(super) fn run(self) -> ExitCode {
        let seeds = self.seeds.unwrap_or(SeedRange::from(0));
        if seeds.count().is_none() && self.minutes.is_none() {
            print_error(format_args!("error: an open range of seeds needs --minutes\n"));
            return ExitCode::from(USAGE);
        }

        let log = self.log.as_deref().map(SweepLog::open).transpose();
        let mut log = match log {
            Ok(log) => log.unwrap_or_default(),
            Err(error) => {
                print_error(format_args!("error: the log cannot be opened: {error}\n"));
                return ExitCode::from(USAGE);
            }
        };

        match self.sweep(seeds, &mut log) {
            Ok(total) => {
                if self.json {
                    print(format_args!("{}\n", total.json()));
                } else {
                    print(format_args!("{total}"));
                }
                ExitCode::from(total.exit_code())
            }
            Err(error) => {
                print_error(format_args!("error: the sweep failed: {error}\n"));
                ExitCode::from(USAGE)
            }
        }
    }

    /// Runs the seeds until they are done, or until SIGINT or SIGTERM arrives.
    fn sweep(&self, seeds: SeedRange, log: &mut SweepLog) -> io::Result<SweepTotal> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let settings = SweepSettings {
            launch: ProcessLauncher {
                directory: PathBuf::from("."),
                program: std::env::current_exe()?,
                scenario: self.scenario.name().to_owned(),
                variant: self.variant.clone(),
                wall_limit: self.wall_limit,
            },
            seeds,
            duration: self.minutes,
            jobs: self.jobs.map_or(cores, usize::from),
            twice_percent: self.twice,
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut interrupt = signal(SignalKind::interrupt())?;
            let mut terminate = signal(SignalKind::terminate())?;
            let stop_signal = async {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
            };

            let mut printer = ProgressPrinter {
                seed_count: seeds.count(),
                is_terminal: on_terminal(),
                printed_at: Duration::ZERO,
            };
            let total = sweeper::run(&settings, log, &mut printer, stop_signal).await;
            printer.clear();
            total
        })
    }
}

/// Prints the progress of a sweep to standard error.
struct ProgressPrinter {
    /// The number of seeds to run, or `None` for an open range.
    seed_count: Option<u64>,
    /// True if standard error is a terminal. If not, progress is printed every [`LINE_INTERVAL`].
    is_terminal: bool,
    /// When progress was last printed, in real time since the sweep started.
    printed_at: Duration,
}

impl ProgressPrinter {
    fn clear(&self) {
        if self.is_terminal {
            clear_line();
        }
    }
}

impl SweepObserver for ProgressPrinter {
    fn ended(&mut self, entry: &SweepEntry, total: &SweepTotal) {
        if let Some(failure) = &entry.summary.failure {
            self.clear();
            print_error(format_args!(
                "seed {}: {failure}\n  replay   {}\n",
                entry.summary.spec.seed, failure.replay
            ));
        }
        self.tick(total);
    }

    fn tick(&mut self, total: &SweepTotal) {
        let is_due = self.is_terminal || total.wall_time >= self.printed_at + LINE_INTERVAL;
        if !is_due {
            return;
        }
        self.printed_at = total.wall_time;

        // On a terminal, overwrite the previous progress line.
        let (prefix, suffix) = if self.is_terminal { ("\r\x1b[K", "") } else { ("", "\n") };
        let of_total =
            self.seed_count.map_or_default(|count| format!(" of {}", GroupedNumber(count)));
        print_error(format_args!(
            "{prefix}{}{of_total} seeds, {} failed, {} virtual, {} real{suffix}",
            GroupedNumber(total.seeds),
            GroupedNumber(total.failed.values().sum()),
            ReadableMillis(total.virtual_ms),
            ReadableMillis(whole_milliseconds(total.wall_time)),
        ));
    }
}
