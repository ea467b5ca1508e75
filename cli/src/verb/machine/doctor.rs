//! `doctor`: checks this machine and its way to the cluster. It changes nothing, and each finding comes with its fix.

mod cluster;
mod disk;
mod gateway;
mod nodes;
mod system;

use crate::command::connect::ClusterArgs;
use crate::command::runtime;
use crate::machine::directory::MachineArgs;
use crate::machine::probe;
use crate::view::output::{print, print_lines};
use crate::view::table::count;
use crate::view::terminal::{Stream, Tone};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt::Display;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli doctor
  dfs-cli doctor --data /mnt/disk1 /mnt/disk2      before `init` or `join`
  dfs-cli doctor --json | jq 'select(.result != \"ok\")'

On a machine of a cluster, run it as root. Elsewhere it checks the way to the cluster as a client. It exits with code 1 if it finds a problem; warnings do not count.";

const SEE_LOG: &str = "see the log: journalctl -u dfs";
/// The fix for a revoked key of this machine.
const REPLACE_KEYS: &str = "if the machine was removed, run `dfs-cli leave --force`; otherwise stop the service, move the revoked .key files \
    out of its directory, and run `dfs-cli certs renew --recovery-key FILE`";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// Also measure the disks of these directories
    #[arg(long, value_name = "DIR", num_args = 1..)]
    data: Vec<PathBuf>,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    /// Test one disk for another process
    #[arg(long, value_name = "REQUEST", hide = true)]
    probe: Option<String>,
    #[command(flatten)]
    machine: MachineArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckResult {
    /// Nothing needs to be done.
    Ok,
    /// It works, but slowly or not for everything.
    Warning,
    /// Something does not work.
    Problem,
}

/// The result of one check.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Finding {
    /// What was checked: `buffers`, `offload`, `limits`, `fuse`, `service`, `disk`, `certificate`, `cluster`, `nodes`, `ports out`,
    /// `ports in`, `mtu` or `clock`.
    check: &'static str,
    /// How bad it is.
    result: CheckResult,
    /// What was found, in one line.
    text: String,
    /// What to do, unless nothing is wrong.
    fix: Option<String>,
}

impl Finding {
    fn ok(check: &'static str, text: impl Display) -> Finding {
        Finding { check, result: CheckResult::Ok, text: text.to_string(), fix: None }
    }

    fn warning(check: &'static str, text: impl Display, fix: impl Display) -> Finding {
        Finding { result: CheckResult::Warning, fix: Some(fix.to_string()), ..Finding::ok(check, text) }
    }

    fn problem(check: &'static str, text: impl Display, fix: impl Display) -> Finding {
        Finding { result: CheckResult::Problem, ..Finding::warning(check, text, fix) }
    }

    fn failure(check: &'static str, failure: Failure) -> Finding {
        Finding::problem(check, failure.message, failure.hint.unwrap_or_else(|| SEE_LOG.to_owned()))
    }

    fn lines(&self) -> String {
        let word = match self.result {
            CheckResult::Ok => Stream::Output.paint(Tone::Good, "ok     "),
            CheckResult::Warning => Stream::Output.paint(Tone::Warning, "warning"),
            CheckResult::Problem => Stream::Output.paint(Tone::Bad, "problem"),
        };
        let fix = self.fix.as_ref().map(|fix| format!("{:22}fix: {fix}\n", "")).unwrap_or_default();
        format!("{word}  {:<11}  {}\n{fix}", self.check, self.text)
    }
}

impl DoctorArgs {
    pub fn run(self) -> Result<(), Failure> {
        if let Some(request) = &self.probe {
            return probe::respond(request);
        }
        let is_machine =
            self.machine.dir.is_some() || self.cluster.choice.cluster.is_none() && self.machine.has_joined();
        let mut findings = Vec::from(system::check());
        let machine = is_machine.then(|| self.machine.open()).transpose()?;
        let reserve = machine.as_ref().and_then(|directory| directory.read().ok()?.reserve());
        let check_new = || {
            runtime::block_on(async {
                Ok(join_all(self.data.iter().map(|path| disk::check(path, None, reserve))).await)
            })
        };
        // These directories do not belong to the user of the service yet.
        findings
            .extend(machine.as_ref().map_or_else(check_new, |directory| directory.privileges.as_caller(check_new))?);
        runtime::run_interruptible(async |world| {
            match &machine {
                Some(directory) => cluster::check_machine(&world, directory, &mut findings).await,
                None => cluster::check_client(&world, &self.cluster, &mut findings).await,
            }
            Ok(())
        })?;
        if self.json {
            print_lines(&findings)?
        } else {
            print(findings.iter().map(Finding::lines).collect::<String>())?
        }
        match findings.iter().filter(|finding| finding.result == CheckResult::Problem).count() {
            0 => Ok(()),
            problems => Err(Failure::new(
                FailureKind::Other,
                format_args!("found {}", count(problems as u64, "problem", "problems")),
            )),
        }
    }
}
