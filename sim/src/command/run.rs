//! The command `dfs-sim run`.

use super::prepared_run::{
    PreparedRun, RunOptions, create_trace_file, exit_code, on_terminal, print_failure,
};
use super::{print, print_error};
use crate::check::verdict::Verdict;
use crate::command::Variant;
use crate::command::report::RunSummary;
use crate::command::runner::RunReport;
use crate::scenario::Scenario;
use crate::world::trace::{LineFilter, TraceReader};
use clap::Args;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tracing::level_filters::LevelFilter;

const EXAMPLES: &str = "\
Examples:
  dfs-sim run --seed 7
  dfs-sim run random --seed 7
  dfs-sim run --seed 7 --hours 2
  dfs-sim run --seed 7 --with coding,mounts
  dfs-sim run --seed 7 --json

If the run fails, its trace is written to the file of --trace, or else to \
                        dfs-sim-<SCENARIO>-<SEED>.trace in the current directory. It does not \
                        include packets.";

/// Run one seed and check all guarantees
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RunArgs {
    /// Scenario to run
    #[arg(value_name = "SCENARIO", value_parser = Scenario::named, conflicts_with = "scenario")]
    named: Option<Scenario>,
    /// Scenario to run
    #[arg(long, value_name = "S", value_parser = Scenario::named, default_value = Scenario::DEFAULT.name())]
    scenario: Scenario,
    /// Seed of the run
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// Write the trace to FILE while the scenario runs, without packets
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    options: RunOptions,
}

impl RunArgs {
    pub(super) fn scenario(&self) -> Scenario {
        self.named.unwrap_or(self.scenario)
    }

    pub(super) fn variant(&self) -> &Variant {
        &self.options.variant
    }

    /// Runs the seed and prints its summary. If the run fails, also saves its trace.
    pub(super) fn run(self, seed_thread: fn(u64)) -> ExitCode {
        let reader = match create_trace_file(self.trace.as_deref()) {
            Ok(file) => file.map(|file| TraceReader {
                sink: Box::new(file),
                packets: false,
                filter: LineFilter::default(),
            }),
            Err(code) => return code,
        };

        let run = PreparedRun {
            scenario: self.scenario(),
            seed: self.seed,
            options: self.options,
            until: None,
            reader,
            level: LevelFilter::INFO,
            progress: on_terminal(),
        };
        let (summary, report) = run.run(seed_thread);

        if self.json {
            print(format_args!("{}\n", summary.json()));
        } else {
            print(format_args!("{summary}"));
        }
        print_failure(&summary, &report);

        let has_failed = !summary.held;
        if has_failed {
            let path = self.trace.unwrap_or_else(|| default_trace_path(&summary));
            match write_trace(&report, &path) {
                Ok(()) => print_error(format_args!("  trace    {}\n", path.display())),
                Err(error) => print_error(format_args!(
                    "  trace    cannot be written to {}: {error}\n",
                    path.display()
                )),
            }
        }

        exit_code(&summary)
    }
}

/// Returns the default path for the trace of a failed run.
fn default_trace_path(summary: &RunSummary) -> PathBuf {
    PathBuf::from(format!("dfs-sim-{}-{}.trace", summary.spec.scenario, summary.spec.seed))
}

fn write_trace(report: &RunReport<Verdict>, path: &Path) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    if let Some(trace) = &report.trace {
        trace.write_lines(&mut file)?;
    }
    file.flush()
}
