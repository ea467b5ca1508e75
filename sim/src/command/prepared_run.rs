//! Runs a scenario for the commands `run` and `replay`.

use super::{USAGE, duration, print_error};
use crate::check::verdict::{FailureKind, Verdict};
use crate::command::Variant;
use crate::command::report::{RunSpec, RunSummary};
use crate::command::runner::{self, Progress, RunReport, RunSettings};
use crate::scenario::Scenario;
use crate::world::WorldSettings;
use crate::world::trace::{LogLayer, TraceReader};
use clap::Args;
use std::fmt;
use std::fs::File;
use std::io::{BufWriter, IsTerminal};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// Virtual time after which an unfinished run fails.
///
/// No scenario of fixed length needs this much. A large `--hours` raises the limit.
const VIRTUAL_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Number of trace lines that are shown after a failure.
const LAST_LINES: usize = 20;

/// Options of the commands `run` and `replay`.
#[derive(Args, Clone, Debug)]
pub(super) struct RunOptions {
    #[command(flatten)]
    pub(super) variant: Variant,
    /// Real time after which the run is aborted
    #[arg(long, value_name = "T", value_parser = duration::parse, default_value = "10m")]
    pub(super) wall_limit: Duration,
    /// Write log lines that match FILTER to standard error, for example `info` or
    /// `dfs_actors=debug`
    #[arg(long, value_name = "FILTER")]
    pub(super) log: Option<String>,
}

/// A run that is ready to start.
pub(super) struct PreparedRun {
    pub(super) scenario: Scenario,
    pub(super) seed: u64,
    pub(super) options: RunOptions,
    /// Virtual time at which the run stops early.
    pub(super) until: Option<Duration>,
    /// Receives the trace while it is written.
    pub(super) reader: Option<TraceReader>,
    /// The lowest level of log lines that the trace includes.
    pub(super) level: LevelFilter,
    /// True if a progress line is shown on the terminal.
    pub(super) progress: bool,
}

impl PreparedRun {
    /// Runs the scenario, and returns its printable summary and its full report.
    ///
    /// `seed_thread` makes the simulation's thread draw its random bytes from the seed.
    pub(super) fn run(self, seed_thread: fn(u64)) -> (RunSummary, RunReport<Verdict>) {
        let PreparedRun { scenario, seed, options, until, reader, level, progress } = self;
        start_logging(options.log.as_deref(), level);

        let length = options.variant.hours.map(|hours| Duration::from_secs_f64(hours * 3600.0));
        let settings = RunSettings {
            seed,
            world: WorldSettings { length, ..scenario.world() },
            virtual_time_max: VIRTUAL_TIME_MAX.max(length.unwrap_or_default() * 2),
            wall_time_max: options.wall_limit,
            until,
            reader,
            progress: progress.then_some(print_progress as fn(&Progress)),
            seed_thread,
        };

        let features = options.variant.with.clone();
        let report = runner::run(settings, async move |world| scenario.play(world, features).await);
        if progress {
            clear_line();
        }

        let spec = RunSpec { scenario: scenario.name().to_owned(), seed, variant: options.variant };
        (RunSummary::new(spec, &report), report)
    }
}

/// Returns the exit code for a run's result. An unknown kind of failure counts as a crash.
pub(super) fn exit_code(summary: &RunSummary) -> ExitCode {
    let Some(failure) = &summary.failure else { return ExitCode::SUCCESS };

    let kinds = [FailureKind::Correctness, FailureKind::Liveness, FailureKind::Crash];
    let kind =
        kinds.into_iter().find(|kind| kind.word() == failure.kind).unwrap_or(FailureKind::Crash);
    ExitCode::from(kind.exit_code())
}

/// Prints what failed, and the last lines of the trace, to standard error.
pub(super) fn print_failure(summary: &RunSummary, report: &RunReport<Verdict>) {
    let Some(failure) = &summary.failure else { return };

    let lines = report.trace.as_ref().map_or_default(|trace| trace.last_lines(LAST_LINES).concat());
    if !lines.is_empty() {
        print_error(format_args!("\nlast lines of the trace:\n{lines}"));
    }

    print_error(format_args!(
        "\n{} failure of seed {} of {}, build {}\n  broken   {}\n  detail   {}\n  replay   {}\n",
        failure.kind,
        summary.spec.seed,
        summary.spec.scenario,
        summary.build,
        failure.guarantee,
        failure.detail,
        failure.replay
    ));
}

/// Creates a file for the trace if `path` is set. Prints an error if that fails.
pub(super) fn create_trace_file(path: Option<&Path>) -> Result<Option<BufWriter<File>>, ExitCode> {
    let Some(path) = path else { return Ok(None) };

    match File::create(path) {
        Ok(file) => Ok(Some(BufWriter::new(file))),
        Err(error) => {
            print_error(format_args!("error: the trace cannot be written: {error}\n"));
            Err(ExitCode::from(USAGE))
        }
    }
}

/// True if standard error is a terminal, which can show progress.
pub(super) fn on_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Overwrites the terminal's current line with the progress of the run.
fn print_progress(progress: &Progress) {
    let Progress { virtual_time, wall_time, counts } = progress;
    let operations: u64 = counts.operations.values().sum();
    let faults: u64 = counts.faults.values().sum();
    print_error(format_args!(
        "\r\x1b[K{} s virtual, {}.{} s real, {operations} operations, {faults} faults",
        virtual_time.as_secs(),
        wall_time.as_secs(),
        wall_time.subsec_millis() / 100
    ));
}

/// Clears the progress line on the terminal.
pub(super) fn clear_line() {
    print_error(format_args!("\r\x1b[K"));
}

/// Starts writing log lines to the trace and, if there is a filter, to standard error.
fn start_logging(filter: Option<&str>, level: LevelFilter) {
    let stderr_layer = filter.map(|filter| {
        let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
        layer.with_timer(VirtualTime).with_filter(EnvFilter::new(filter))
    });

    // Ignore the error, which only means that the process is already logging.
    let _ =
        tracing_subscriber::registry().with(LogLayer::layer(level)).with(stderr_layer).try_init();
}

/// Adds the virtual time to log lines.
struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let time = runner::virtual_time().unwrap_or_default();
        write!(writer, "{:>7}.{:03}", time.as_secs(), time.subsec_millis())
    }
}
