//! `doctor`: checks this machine and its connection to the cluster.

use crate::command::connect::ClusterArgs;
use crate::command::machine_options::MachineArgs;
use crate::command::runtime;
use crate::view::output::{print, print_lines};
use crate::view::table::count;
use crate::view::terminal::{Stream, Tone};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_machine::doctor::{
    CheckResult, Finding, check_client, check_disk, check_machine, check_system,
};
use dfs_machine::probe;
use futures_util::future::join_all;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli doctor
  dfs-cli doctor --data /mnt/disk1 /mnt/disk2      before `init` or `join`
  dfs-cli doctor --json | jq 'select(.result != \"ok\")'

On a cluster machine, run it as root. Elsewhere it checks the connection to the cluster as a \
client. It exits with code 1 if it finds a problem; warnings do not count.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// Also measure the disks that hold these directories
    #[arg(long, value_name = "DIR", num_args = 1..)]
    data: Vec<PathBuf>,
    /// Print JSON (described in docs/reference/json.md)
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

impl DoctorArgs {
    /// Checks the system, the disks and the connection to the cluster. Fails if it finds a problem.
    pub fn run(self) -> Result<(), Failure> {
        // With the hidden option `--probe`, only test one disk on behalf of another process.
        if let Some(request) = &self.probe {
            return print_lines([probe::respond(request)]);
        }

        // A machine that belongs to a cluster gets the full checks. Any other is checked as a
        // client.
        let is_cluster_machine = self.machine.dir.is_some()
            || (self.cluster.choice.cluster.is_none() && self.machine.has_joined());
        let mut findings = Vec::from(check_system());
        let machine = if is_cluster_machine { Some(self.machine.open()?) } else { None };

        let reserved_space =
            machine.as_ref().and_then(|directory| directory.read().ok()?.reserve());
        let root = machine.as_ref().map(|directory| directory.root());
        let check_new_disks = || {
            runtime::block_on(async {
                Ok(join_all(
                    self.data.iter().map(|path| check_disk(path, None, reserved_space, root)),
                )
                .await)
            })
        };
        let disk_findings = match &machine {
            // Check the `--data` directories as the calling user, because the service's user does
            // not own them yet.
            Some(directory) => directory.privileges.as_caller(check_new_disks)?,
            None => check_new_disks()?,
        };
        findings.extend(disk_findings);

        runtime::run_interruptible(async |world| {
            match &machine {
                Some(directory) => check_machine(&world, directory, &mut findings).await,
                None => {
                    check_client(
                        &world,
                        self.cluster.status_client(&world),
                        self.cluster.choice.given().is_some(),
                        &mut findings,
                    )
                    .await
                }
            }
            Ok(())
        })?;

        if self.json {
            print_lines(&findings)?
        } else {
            print(findings.iter().map(finding_text).collect::<String>())?
        }

        match findings.iter().filter(|finding| finding.result == CheckResult::Problem).count() {
            0 => Ok(()),
            problems => Err(Failure::other(format_args!(
                "found {}",
                count(problems as u64, "problem", "problems")
            ))),
        }
    }
}

/// Formats a finding as one line, followed by a line with its fix if it has one.
fn finding_text(finding: &Finding) -> String {
    let word = match finding.result {
        CheckResult::Ok => Stream::Output.paint(Tone::Good, "ok     "),
        CheckResult::Warning => Stream::Output.paint(Tone::Warning, "warning"),
        CheckResult::Problem => Stream::Output.paint(Tone::Bad, "problem"),
    };

    let fix = finding.fix.as_ref().map_or_default(|fix| format!("{:22}fix: {fix}\n", ""));
    format!("{word}  {:<11}  {}\n{fix}", finding.check, finding.text)
}
