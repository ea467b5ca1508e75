//! `meta recover`: restores the metadata on one node, which becomes the cluster's first member.

mod backup_file;
mod candidates;

use crate::command::connect::ClusterChoice;
use crate::command::machine_options::MachineArgs;
use crate::command::{build, confirmation, runtime};
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::words::names;
use dfs_client::{ShellCommand, advice};
use dfs_core::operator::survey::Doubt;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_machine::enrolment::{HostOptions, domain_name};
use dfs_machine::node::environment::load_settings;
use dfs_machine::recovery::{AdministratorChoice, NotRecovered, Recovered, Recovery};
use dfs_machine::recovery_key::RecoveryKey;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{RecoveredState, RecoveryRequest, RecoverySource};
use dfs_transport::peers::Destination;
use dfs_transport::world::World;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta recover --lost metadata-2,metadata-3 --recovery-key recovery.key
  dfs-cli meta recover --dry-run
  dfs-cli meta recover --dry-run --from /mnt/disk1/backups
  dfs-cli meta recover --config /etc/dfs/node.toml --lost metadata-2,metadata-3

Use this only if a majority of metadata nodes have permanently lost their disks, or if `dfs-cli \
status` says that the metadata is an old copy. Otherwise start them again: the cluster resumes as \
soon as a majority is running.

Keep the service running on all machines, and run this on one that still has its metadata, if there \
is one. The command compares that metadata with the backups on the storage nodes, and takes the \
newest. If a node does not respond, or no second host confirms a backup, it lists the candidates \
and asks.

Later changes are lost, and files that were deleted, overwritten or edited in place since then may \
be unreadable. Keep all disks until you have checked the result.

The recovered cluster initially serves only one administrator: a new one with --recovery-key, or \
the one given with --admin. Other clients wait until all storage nodes have returned their \
revocation lists. Keys that the recovered metadata does not know need `dfs-cli certs admit`.

With --recovery-key, S3 access keys keep working.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// The root key written by `dfs-cli init`, used to give the cluster a new signing key, and to
    /// decrypt an encrypted backup and the secret of the S3 access keys
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
    /// TOML settings file, for a node that is not run by the service
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "client_file"])]
    config: Option<PathBuf>,
    /// Metadata to recover: a node, NODE:FILE as listed by --dry-run, a backup file, or a directory
    /// of backups [default: the newest]
    #[arg(long, value_name = "SOURCE")]
    from: Option<PathBuf>,
    /// Go back on purpose, although newer metadata exists
    #[arg(long, conflicts_with = "dry_run")]
    allow_older: bool,
    /// Address of any running storage node, if the command finds none by itself
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',')]
    storage: Vec<SocketAddr>,
    /// Restore the backup only up to this log entry
    #[arg(long, value_name = "ENTRY", requires = "from", conflicts_with = "dry_run")]
    until: Option<u64>,
    /// The other metadata nodes, whose disks are permanently lost
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    lost: Vec<NodeName>,
    /// Client file of the administrator who gets immediate access [default: a new one with
    /// --recovery-key, or else your own]
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    admin: Option<PathBuf>,
    /// Where to write the new administrator's client file [default: recovery-XXXXXXXX.toml]
    #[arg(long, value_name = "FILE", requires = "recovery_key", conflicts_with = "admin")]
    client_file: Option<PathBuf>,
    /// On a machine outside any cluster: the address that others use to reach it [default: its
    /// address on the default route]
    #[arg(long, value_name = "IP", requires = "lost", conflicts_with = "config")]
    address: Option<IpAddr>,
    /// On a machine outside any cluster: the UDP port for its metadata node [default: 7001]
    #[arg(long, value_name = "PORT", requires = "lost", conflicts_with = "config", value_parser = clap::value_parser!(u16).range(1..65_000))]
    port: Option<u16>,
    /// On a machine outside any cluster: a name not used by any host in the cluster [default: its
    /// host name and a number]
    #[arg(long, value_name = "NAME", requires = "lost", conflicts_with = "config", value_parser = domain_name)]
    name: Option<String>,
    /// Replace the master secret of the S3 access keys after a theft, which ends all of them
    #[arg(long, conflicts_with = "dry_run")]
    new_s3_secret: bool,
    /// Only list the candidates; with --from PATH, check those backups and list their restore points
    #[arg(long)]
    dry_run: bool,
}

impl RecoverArgs {
    /// Recovers the metadata from this node's disk or from a backup, and prints the next steps.
    pub fn run(self) -> Result<(), Failure> {
        let recovery_key = self.recovery_key.as_deref().map(RecoveryKey::read).transpose()?;
        let source = match &self.from {
            Some(path) if self.dry_run => return backup_file::list_restore_points(path),
            Some(source) => parse_source(source, self.until)?,
            None if self.dry_run => RecoverySource::DryRun,
            None => RecoverySource::Newest,
        };

        for &node in &self.lost {
            super::check_role(node)?;
        }
        let storage_node = |&address| Destination { address, role: Role::Storage, node: None };
        let request = RecoveryRequest {
            allows_older: self.allow_older,
            replaces_key_secret: self.new_s3_secret,
            may_restore: recovery_key.is_some() || self.config.is_some(),
            storage: self.storage.iter().map(storage_node).collect(),
            lost: self.lost.iter().map(|node| node.id).collect(),
            progress: backup_file::progress(),
            ..RecoveryRequest::new(source)
        };

        // Choose the administrator who can use the recovered cluster first: the one named by
        // `--admin`, a new one, or the caller.
        let admin = AdministratorChoice {
            named: self.admin,
            new: self.client_file,
            own: ClusterChoice::default().path().ok(),
        };
        let host = HostOptions {
            address: self.address,
            port: self.port,
            name: self.name,
            ..HostOptions::default()
        };
        // With the recovery key, even a machine outside the cluster can run the recovery.
        let works_on_any_machine = !self.lost.is_empty() && recovery_key.is_some();
        let mut recovery = Recovery { request, root: recovery_key, admin, host };

        // With `--config`, the node is a standalone process. Otherwise this machine's service runs
        // it.
        let outcome = if let Some(config) = &self.config {
            let settings = load_settings(Some(config), Vec::new(), |sources| {
                NodeSettings::load(Role::Metadata, sources)
            })?;
            recover(&mut recovery, async |world, recovery| {
                recovery.run_alone(world, settings.clone(), build::program()).await
            })?
        } else {
            let directory =
                if works_on_any_machine { self.machine.create() } else { self.machine.open() }?;
            recover(&mut recovery, async |world, recovery| recovery.run(world, &directory).await)?
        };
        let Some(outcome) = outcome else { return Ok(()) };

        report_recovery(&outcome.state);
        report_administrator(&outcome);
        report_next_steps(&outcome, self.config.is_none());
        if outcome.state.lacks_key_secret && self.new_s3_secret {
            note("replace all S3 access keys, and add the sign-on providers and targets again");
        } else if outcome.state.lacks_key_secret {
            note(advice!(
                "warning: the secret of the S3 access keys was not restored; run {}, or replace \
                 the keys",
                "s3 secret import FILE"
            ));
        }

        // The metadata is recovered. `unfinished` is the error of a later step, such as writing the
        // client file.
        match outcome.unfinished {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

/// Interprets the value of `--from`. `./storage-1` is a path.
fn parse_source(source: &Path, until: Option<u64>) -> Result<RecoverySource, Failure> {
    let text = source.to_string_lossy();
    let (node, file) = text.split_once(':').unwrap_or((&text, ""));
    let backup = BackupId::from_file_name(file);

    match node.parse::<NodeName>() {
        Ok(node) if node.role == Role::Metadata && until.is_some() => {
            Err(Failure::usage("--until applies only to a backup"))
        }
        Ok(node) if backup.is_some() || file.is_empty() => {
            Ok(RecoverySource::Node { node, backup, until })
        }
        _ => backup_file::open(source, until).map(RecoverySource::Backup),
    }
}

/// Runs `attempt`, and runs it again if the operator chooses a candidate on the terminal.
///
/// Returns `None` after a dry run.
fn recover(
    recovery: &mut Recovery,
    attempt: impl AsyncFn(&World, &Recovery) -> Result<Recovered, NotRecovered>,
) -> Result<Option<Recovered>, Failure> {
    let has_terminal = confirmation::check_can_ask().is_ok();
    if has_terminal {
        note("looking for the metadata nodes and the backups; this can take half a minute");
    }

    loop {
        let (doubt, survey) = match runtime::run(async |world| Ok(attempt(&world, recovery).await))?
        {
            Ok(outcome) => return Ok(Some(outcome)),
            Err(NotRecovered::Failed(failure)) => return Err(failure),
            Err(NotRecovered::Undecided(doubt, survey)) => (doubt, survey),
        };

        candidates::show(&survey)?;
        if doubt == Doubt::DryRun {
            return Ok(None);
        }

        let may_ask = matches!(recovery.request.source, RecoverySource::Newest)
            && !survey.candidates.is_empty()
            && has_terminal;
        let choice = may_ask.then(|| candidates::ask(doubt, &survey)).flatten();
        let choice = choice.ok_or_else(|| candidates::refusal(doubt, &survey))?;
        recovery.request.source = parse_source(Path::new(&choice), None)?;
    }
}

/// Prints which administrator can use the recovered cluster at once.
///
/// Warns instead if none was named.
fn report_administrator(outcome: &Recovered) {
    match &outcome.admin {
        None => note(
            "warning: no administrator was specified, so all clients wait for every storage node; \
             if one is lost, recover again with --from NODE and --admin FILE",
        ),
        Some(admin) => {
            let name = &admin.record.name;
            let path = admin.path.display();
            if admin.new.is_some() {
                note(format_args!("wrote the client file for a new administrator to {path}"));
            }

            let option = ShellCommand::of_option("--cluster", &admin.path);
            note(format_args!(
                "{name} has immediate access with {option}; other clients and encrypted disks \
                 wait until all storage nodes have returned their revocation lists"
            ));
            note(advice!(
                "keys that the recovered metadata does not know are refused; {} lists and admits \
                 them",
                "certs admit"
            ));
        }
    }
}

/// Prints how much was recovered, and which changes may be lost.
fn report_recovery(state: &RecoveredState) {
    let RecoveredState { last, files, uploads, log_damaged, survey, unrestored, .. } = state;
    for candidate in survey.candidates.iter().filter(|candidate| !candidate.is_own()) {
        if !candidate.note.is_empty() {
            note(format_args!("warning: {}: {}", candidates::name(candidate), candidate.note));
        }
    }
    if !survey.silent.is_empty() {
        let nodes = names(&Vec::from_iter(survey.silent.keys().copied()));
        note(format_args!("warning: {nodes} did not respond, and may have a newer backup"));
    }

    note(format_args!(
        "recovered {} as of log entry {}",
        count(*files, "file", "files"),
        last.index
    ));
    note(format_args!("any changes after this entry are lost: {}", candidates::LOSS_WARNING));
    for candidate in unrestored {
        note(advice!(
            "warning: {} has changes that this recovery lacks; if files are missing, recover again \
             from it before you run {}",
            candidates::name(candidate).to_string(),
            "meta discard-unknown"
        ));
    }

    if *log_damaged {
        note("this node's Raft log is damaged, so some of its latest changes may be missing too");
    }
    if state.ignored_backup_bytes > 0 {
        note(format_args!(
            "the last {} of the backup are incomplete or damaged, and were ignored",
            ByteCount(state.ignored_backup_bytes)
        ));
    }
    if *uploads > 0 {
        note(format_args!(
            "{} must be restarted",
            count(*uploads, "interrupted upload", "interrupted uploads")
        ));
    }
}

/// Prints the steps with which the operator restarts the cluster.
///
/// `has_service` is true if the machine's service runs the node, and false if the node runs from
/// `--config`. `is_new` is true if the recovery created a new metadata node on this machine.
fn report_next_steps(Recovered { state, settings, is_new, .. }: &Recovered, has_service: bool) {
    let node = settings.name();
    let address = settings.advertise.unwrap_or(settings.listen);
    let other_nodes: Vec<String> =
        state.others.iter().map(|other| NodeName::metadata(other.node).to_string()).collect();

    if has_service {
        note(format_args!("the service now starts {node}; start the service if it is stopped"));
        if *is_new {
            note(format_args!(
                "this machine now hosts the new {node}; on every other machine, run: {}",
                ShellCommand::dfs("set-address").option("--metadata", address.to_string())
            ));
            note("give users that address for their client files");
        }

        for other in other_nodes {
            note(format_args!(
                "then, on the machine that ran {other}, move its old data aside and run: {}; if \
                 that machine is lost: {}",
                ShellCommand::dfs("disks replace").operand(other.to_string()),
                ShellCommand::dfs("meta remove").operand(other.to_string())
            ));
        }
        return;
    }

    note(format_args!("now start {node}"));
    if !other_nodes.is_empty() {
        note(format_args!(
            "then start {} with --join; move their old data aside first, and keep it",
            other_nodes.join(" and ")
        ));
    }
}
