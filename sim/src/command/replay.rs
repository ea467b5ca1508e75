//! The command `dfs-sim replay`.

use super::prepared_run::{
    PreparedRun, RunOptions, create_trace_file, exit_code, on_terminal, print_failure,
};
use super::{duration, print_error};
use crate::command::Variant;
use crate::command::build;
use crate::scenario::Scenario;
use crate::world::trace::{LineFilter, TraceReader};
use clap::Args;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tracing::level_filters::LevelFilter;

const EXAMPLES: &str = "\
Examples:
  dfs-sim replay --seed 7
  dfs-sim replay --seed 7 --until 90s | less
  dfs-sim replay --seed 7 --only storage-1,NodeWatcher
  dfs-sim replay --seed 7 --only 12:3                    events of one chunk
  dfs-sim replay --seed 7 --packets --trace all.trace

Each line shows the virtual time in seconds, the node, the actor or kind of event, and a text. Log \
                        lines of the nodes are included. The result of the run is printed to \
                        standard error.";

/// Run one seed again and show its events
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReplayArgs {
    /// Seed of the run
    #[arg(long, value_name = "SEED")]
    seed: u64,
    /// Scenario to run
    #[arg(long, value_name = "S", value_parser = Scenario::named, default_value = Scenario::DEFAULT.name())]
    scenario: Scenario,
    /// End the run at this virtual time, for example 90s or 2m
    #[arg(long, value_name = "T", value_parser = duration::parse)]
    until: Option<Duration>,
    /// Write the trace to FILE instead of standard output
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Show only lines that contain one of these texts, separated by commas; a chunk is FILE:INDEX
    #[arg(long, value_name = "FILTER", default_value = "", hide_default_value = true)]
    only: String,
    /// Include packets
    #[arg(long)]
    packets: bool,
    /// The build on which the seed failed; warns if this is another one
    #[arg(long, value_name = "B")]
    build: Option<String>,
    #[command(flatten)]
    options: RunOptions,
}

impl ReplayArgs {
    pub(super) fn scenario(&self) -> Scenario {
        self.scenario
    }

    pub(super) fn variant(&self) -> &Variant {
        &self.options.variant
    }

    /// Replays the seed, and writes its trace to a file or standard output.
    pub(super) fn run(self, seed_thread: fn(u64)) -> ExitCode {
        if let Some(build) = self.build
            && build != build::version()
        {
            print_error(format_args!(
                "warning: the seed failed on build {build}, and this is {}; it may behave \
                 differently\n",
                build::version()
            ));
        }

        let writes_to_file = self.trace.is_some();
        let sink: Box<dyn Write + Send> = match create_trace_file(self.trace.as_deref()) {
            Ok(Some(file)) => Box::new(file),
            Ok(None) => Box::new(BufWriter::new(io::stdout())),
            Err(code) => return code,
        };

        let run = PreparedRun {
            scenario: self.scenario,
            seed: self.seed,
            options: self.options,
            until: self.until,
            reader: Some(TraceReader {
                sink,
                packets: self.packets,
                filter: LineFilter::new(&self.only),
            }),
            level: LevelFilter::DEBUG,
            progress: writes_to_file && on_terminal(),
        };
        let (summary, report) = run.run(seed_thread);

        print_error(format_args!("\n{summary}"));
        if writes_to_file {
            print_failure(&summary, &report);
        }
        exit_code(&summary)
    }
}
