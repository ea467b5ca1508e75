//! The command line of the simulator. Each command has a file of its own.
//!
//! A process runs only one seed, because libraries keep process-wide counters. The exit code shows
//! how a run failed.

pub(crate) mod build;
mod duration;
mod list;
mod prepared_run;
mod replay;
pub(crate) mod report;
mod run;
pub(crate) mod runner;
mod scenarios;
mod sweep;
pub mod sweeper;
mod variant;

pub use variant::Variant;

use clap::{CommandFactory, Parser, Subcommand};
use std::ffi::OsString;
use std::process::ExitCode;

const AFTER_HELP: &str = "\
Examples:
  dfs-sim run --seed 7                      run one random cluster with faults
  dfs-sim run --with coding,mounts          choose the features of that run
  dfs-sim sweep --seeds 0..500              run many, each in its own process
  dfs-sim replay --seed 7 --only storage-1  run one again, and show the events of one node
  dfs-sim list                              list scenarios, features, faults and invariants

Exit codes:
    0  no guarantee was violated
    1  correctness: data was lost or wrong
    2  the command line is invalid, and nothing was run
    3  liveness: something did not happen in time
    4  crash: something failed unexpectedly, or a seed gave two different traces
  130  interrupted by Ctrl-C or SIGTERM";

/// Exit code for an invalid command line.
const USAGE: u8 = 2;

/// Run simulated clusters on virtual time, from a seed.
#[derive(Debug, Parser)]
#[command(name = "dfs-sim", version = build::version(), arg_required_else_help = true, max_term_width = 100,
    after_help = AFTER_HELP)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one seed and check all guarantees
    Run(run::RunArgs),
    /// Run one seed again and show its events
    Replay(replay::ReplayArgs),
    /// Run many seeds, each in its own process
    Sweep(sweep::SweepArgs),
    /// Run every scenario once
    Scenarios(scenarios::ScenariosArgs),
    /// List scenarios, features, faults and invariants
    List(list::ListArgs),
}

impl CommandLine {
    /// Parses the arguments, and rejects options that the scenario does not have.
    fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<CommandLine, clap::Error> {
        let line = CommandLine::try_parse_from(arguments)?;
        let (scenario, variant) = match &line.command {
            Command::Run(run) => (run.scenario(), run.variant()),
            Command::Replay(replay) => (replay.scenario(), replay.variant()),
            Command::Sweep(sweep) => (sweep.scenario(), sweep.variant()),
            Command::Scenarios(_) | Command::List(_) => return Ok(line),
        };

        variant.check(scenario).map_err(|message| {
            CommandLine::command().error(clap::error::ErrorKind::ArgumentConflict, message)
        })?;
        Ok(line)
    }
}

/// Runs a command line, whose first argument is the program's name.
///
/// `seed_thread` makes the calling thread draw its random bytes from a seed instead of the
/// operating system. `version` identifies the build in reports.
pub fn run(
    arguments: impl IntoIterator<Item = OsString>,
    seed_thread: fn(u64),
    version: &'static str,
) -> ExitCode {
    build::STAMP.get_or_init(|| version);

    match CommandLine::read(arguments) {
        Ok(CommandLine { command: Command::Run(arguments) }) => arguments.run(seed_thread),
        Ok(CommandLine { command: Command::Replay(arguments) }) => arguments.run(seed_thread),
        Ok(CommandLine { command: Command::Sweep(arguments) }) => arguments.run(),
        Ok(CommandLine { command: Command::Scenarios(arguments) }) => arguments.run(),
        Ok(CommandLine { command: Command::List(arguments) }) => arguments.run(),
        Err(error) => {
            // Help and version are not failures, and go to standard output.
            let _ = error.print();
            ExitCode::from(if error.use_stderr() { USAGE } else { 0 })
        }
    }
}

/// Prints to standard output.
///
/// Ignores errors, because the reader of a pipe may have exited, as in `… | head`.
fn print(text: std::fmt::Arguments<'_>) {
    use std::io::Write;
    let mut output = std::io::stdout().lock();
    let _ = output.write_fmt(text).and_then(|()| output.flush());
}

fn print_error(text: std::fmt::Arguments<'_>) {
    use std::io::Write;
    let _ = std::io::stderr().lock().write_fmt(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::read(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn every_command_has_examples() {
        CommandLine::command().debug_assert();
        for command in CommandLine::command().get_subcommands() {
            let help = command.get_after_help().map_or_default(ToString::to_string);
            assert!(help.contains("Example"), "{} has no examples", command.get_name());
        }
    }

    #[test]
    fn documented_commands_are_valid() {
        for line in [
            "dfs-sim run",
            "dfs-sim run random --seed 1",
            "dfs-sim run idle --hours 2",
            "dfs-sim run --scenario random --seed 1 --hours 2 --trace out --json --log info",
            "dfs-sim replay --seed 7",
            "dfs-sim replay --seed 7 --scenario random --until 90s --only storage-1,12:3 \
             --packets --trace out --build x",
            "dfs-sim sweep --seeds 0..500",
            "dfs-sim sweep --seeds 5..=9 --scenario random --jobs 2 --log log --twice 20 --json",
            "dfs-sim sweep --minutes 30",
            "dfs-sim sweep --minutes 30 --with coding,mounts",
            "dfs-sim sweep --seeds 100.. --minutes 0.5",
            "dfs-sim scenarios --seed 7 --jobs 2",
            "dfs-sim list --json",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn an_invalid_command_line_is_refused_with_the_reason() {
        for (line, reason) in [
            ("dfs-sim walk", "unrecognized subcommand"),
            ("dfs-sim run --seed=-1", "invalid digit"),
            ("dfs-sim run --seed", "a value is required"),
            ("dfs-sim run nonsense", "there are: random, machines, idle, "),
            ("dfs-sim run random --scenario random", "cannot be used with"),
            ("dfs-sim run --hours 0", "is not a number of hours"),
            ("dfs-sim run --hours many", "is not a number of hours"),
            ("dfs-sim run files --hours 2", "--hours cannot be used with files"),
            (
                "dfs-sim replay --seed 1 --scenario leader-killed --hours 2",
                "--hours cannot be used with leader-killed",
            ),
            (
                "dfs-sim sweep --seeds 0..9 --scenario sizes --hours 2",
                "--hours cannot be used with sizes",
            ),
            ("dfs-sim run --with magic", "there are: files, mounts, "),
            ("dfs-sim run --with recoveries,certificates", "cannot be combined"),
            ("dfs-sim run idle --with coding", "--with cannot be used with idle"),
            ("dfs-sim replay", "--seed <SEED>"),
            ("dfs-sim replay --seed 1 --until soon", "is not a duration"),
            ("dfs-sim sweep", "--seeds"),
            ("dfs-sim sweep --seeds 9..9", "is empty"),
            ("dfs-sim sweep --seeds many", "is not a range"),
            ("dfs-sim sweep --seeds 0..9 --twice 101", "0..=100"),
            ("dfs-sim sweep --seeds 0..9 --jobs 0", "1..="),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.to_string().contains(reason), "{line}: {error}");
            assert_eq!(error.exit_code(), i32::from(USAGE));
        }
    }
}
