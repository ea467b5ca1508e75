//! The command `dfs-sim scenarios`.

use super::{duration, print, print_error};
use crate::scenario::scripted::ScriptedScenario;
use clap::Args;
use parking_lot::Mutex;
use std::process::{Command, ExitCode};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-sim scenarios
  dfs-sim scenarios --seed 7
  dfs-sim scenarios --skip scrubbed quarantine

Each scenario runs in its own process. `dfs-sim list` describes them.";

/// Run every scenario once
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ScenariosArgs {
    /// Seed of all scenarios
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Scenarios to leave out
    #[arg(long, value_name = "NAME", num_args = 1.., value_parser = scenario_name)]
    skip: Vec<&'static str>,
    /// Number of parallel processes [default: one per core]
    #[arg(short, long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Real time after which a scenario is aborted
    #[arg(long, value_name = "T", value_parser = duration::parse, default_value = "10m")]
    wall_limit: Duration,
}

fn scenario_name(text: &str) -> Result<&'static str, &'static str> {
    ScriptedScenario::named(text)
        .map(|scripted| scripted.name())
        .ok_or("there is no such scenario; see `dfs-sim list`")
}

impl ScenariosArgs {
    /// Runs the scripted scenarios in parallel. Exits with 1 if any of them fails.
    pub(super) fn run(self) -> ExitCode {
        let mut names: Vec<&str> =
            ScriptedScenario::all().iter().map(ScriptedScenario::name).collect();
        names.retain(|name| !self.skip.contains(name));
        let total = names.len();

        let queue = Mutex::new(names);
        let failures = Mutex::new(0);
        let worker = || {
            loop {
                let Some(name) = queue.lock().pop() else { return };
                if let Err(output) = self.run_scenario(name) {
                    *failures.lock() += 1;
                    print_error(format_args!("{output}\n"));
                }
            }
        };

        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.map_or(cores, usize::from) {
                scope.spawn(worker);
            }
        });

        let failures = failures.into_inner();
        print(format_args!("{} of {total} scenarios succeeded\n", total - failures));
        ExitCode::from(u8::from(failures > 0))
    }

    /// Runs a scenario in its own process. Returns the output if it fails.
    fn run_scenario(&self, name: &str) -> Result<(), String> {
        let seed = self.seed.to_string();
        let limit = format!("{}s", self.wall_limit.as_secs());
        let program = std::env::current_exe().map_err(|error| error.to_string())?;

        let output = Command::new(program)
            .args(["run", name, "--seed", &seed, "--wall-limit", &limit])
            .output();
        let output = output.map_err(|error| format!("{name}: {error}"))?;

        let text = [output.stdout, output.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .concat();
        if output.status.success() { Ok(()) } else { Err(text) }
    }
}
