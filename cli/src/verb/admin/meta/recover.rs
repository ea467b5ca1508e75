//! `meta recover`: restores the metadata on one node, which becomes the cluster's first member.

mod backup_file;

use crate::command::connect::ClusterChoice;
use crate::command::machine_options::MachineArgs;
use crate::command::{build, runtime};
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::unit::ByteCount;
use dfs_machine::enrolment::{HostOptions, domain_name};
use dfs_machine::node::environment::load_settings;
use dfs_machine::recovery::{AdministratorChoice, Recovered, Recovery};
use dfs_machine::recovery_key::RecoveryKey;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{RecoveredState, RecoverySource};
use std::net::IpAddr;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta recover --dry-run
  dfs-cli meta recover --dry-run --from /mnt/disk1/backups
  dfs-cli meta recover --lost metadata-2,metadata-3 --recovery-key recovery.key
  dfs-cli meta recover --lost metadata-2,metadata-3 --recovery-key recovery.key --from \
/mnt/disk1/backups
  dfs-cli meta recover --config /etc/dfs/node.toml --lost metadata-2,metadata-3

Use this only if a majority of metadata nodes have permanently lost their disks, or if `dfs-cli \
status` says that the metadata is an old copy. Otherwise start them again: the cluster resumes as \
soon as a majority is running.

1. Stop all metadata nodes.
2. Run --dry-run on each node that still has its disk.
3. If a backup on a storage node has a higher log entry than all these nodes, or no disk is left, \
restore it with --from. That works on any machine.
4. Otherwise recover the node with the highest term; if there is a tie, choose the one with the \
highest log entry. List the others with --lost.

If the metadata is an old copy, its log has grown since, so these numbers can be misleading. Use \
the newest backup or disk from before the copy was put back.

Changes missing from the chosen node or backup are lost, so keep the other disks until you have \
checked the result.

The recovered cluster initially serves only one administrator: a new one with --recovery-key, or \
the one given with --admin. Other clients wait until all storage nodes have returned their \
revocation lists. Keys that the recovered metadata does not know need `dfs-cli certs admit`.

A backup does not contain the master secret for S3 access keys. After a restore with --from, they \
work again once you run `dfs-cli s3 secret import`.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// The root key written by `dfs-cli init`, used to give the cluster a new signing key
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    recovery_key: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
    /// TOML settings file, for a node that is not run by the service
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "recovery_key"])]
    config: Option<PathBuf>,
    /// Backup to restore: a file, or a storage node's `backups` directory
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// Restore the backup only up to this log entry; files deleted since then may have lost their
    /// content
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
    #[arg(long, value_name = "IP", requires = "from", conflicts_with = "config")]
    address: Option<IpAddr>,
    /// On a machine outside any cluster: the UDP port for its metadata node [default: 7001]
    #[arg(long, value_name = "PORT", requires = "from", conflicts_with = "config", value_parser = clap::value_parser!(u16).range(1..65_000))]
    port: Option<u16>,
    /// On a machine outside any cluster: a name not used by any host in the cluster [default: its
    /// host name and a number]
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "config", value_parser = domain_name)]
    name: Option<String>,
    /// Only show what this node's metadata contains; with --from, check the backups and list their
    /// restore points
    #[arg(long)]
    dry_run: bool,
}

impl RecoverArgs {
    /// Recovers the metadata from this node's disk or from a backup, and prints the next steps.
    pub fn run(self) -> Result<(), Failure> {
        let recovery_key = self.recovery_key.as_deref().map(RecoveryKey::read).transpose()?;
        let source = match &self.from {
            Some(path) if self.dry_run => return backup_file::list_restore_points(path),
            Some(path) => RecoverySource::Backup(backup_file::open(path, self.until)?),
            None if self.dry_run => RecoverySource::DryRun,
            None => RecoverySource::Own,
        };

        for &node in &self.lost {
            super::check_role(node)?;
        }
        let lost = self.lost.iter().map(|node| node.id).collect();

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
        // With a backup and the recovery key, even a machine outside the cluster can run the
        // recovery.
        let works_on_any_machine =
            !self.lost.is_empty() && self.from.is_some() && recovery_key.is_some();
        let recovery = Recovery { source, lost, root: recovery_key, admin, host };

        // With `--config`, the node is a standalone process. Otherwise this machine's service runs
        // it.
        let outcome = if let Some(config) = &self.config {
            let settings = load_settings(Some(config), Vec::new(), |sources| {
                NodeSettings::load(Role::Metadata, sources)
            })?;
            runtime::run(async |world| {
                recovery.run_alone(&world, settings, build::program()).await
            })?
        } else {
            let directory =
                if works_on_any_machine { self.machine.create() } else { self.machine.open() }?;
            runtime::run(async |world| recovery.run(&world, &directory).await)?
        };

        if self.dry_run {
            report_dry_run(&outcome.state, outcome.settings.name());
            return Ok(());
        }

        report_recovery(&outcome.state);
        if self.from.is_some() {
            note(
                "some disks keep outdated backups; before you start this node, check that no \
                 storage node has a newer one",
            );
        }
        if self.until.is_some() {
            note(
                "warning: files that were deleted after this entry may have lost their content; \
                 `dfs-cli verify` checks them",
            );
        }
        report_administrator(&outcome);
        report_next_steps(&outcome, self.config.is_none());
        if self.from.is_some() {
            note(
                "if the cluster has S3 access keys, they work again after `dfs-cli s3 secret \
                 import FILE`",
            );
        }

        // The metadata is recovered. `unfinished` is the error of a later step, such as writing the
        // client file.
        match outcome.unfinished {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }
}

/// Prints which administrator can use the recovered cluster at once.
///
/// Warns instead if none was named.
fn report_administrator(outcome: &Recovered) {
    match &outcome.admin {
        None => note(
            "warning: no administrator was specified, so all clients wait for every storage node; \
             if one is lost, recover again with --admin FILE",
        ),
        Some(admin) => {
            let name = &admin.record.name;
            let path = admin.path.display();
            if admin.new.is_some() {
                note(format_args!("wrote the client file for a new administrator to {path}"));
            }

            note(format_args!(
                "{name} has immediate access with --cluster {path}; other clients wait until all \
                 storage nodes have returned their revocation lists"
            ));
            note(
                "keys that the recovered metadata does not know are refused; `dfs-cli certs \
                 admit` lists and admits them",
            );
        }
    }
}

/// Prints how recent the metadata of `node` is, so that the operator can compare nodes.
fn report_dry_run(state: &RecoveredState, node: NodeName) {
    let last_entry = state.last;
    let files = count(state.files, "file", "files");
    note(format_args!(
        "{node}: term {}, log entry {}, about {files}",
        last_entry.term, last_entry.index
    ));
    if state.log_damaged {
        note("its Raft log is damaged, so some of its latest changes may be missing");
    }
}

/// Prints how much was recovered, and which changes may be lost.
fn report_recovery(state: &RecoveredState) {
    let RecoveredState { last, files, uploads, log_damaged, silent_storage, .. } = state;
    note(format_args!(
        "recovered {} as of log entry {}",
        count(*files, "file", "files"),
        last.index
    ));
    note(
        "changes after this entry are lost: newer files are missing, and files that were deleted \
         or moved since then have reappeared",
    );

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
    // `silent_storage` is the number of storage nodes that did not respond during the recovery.
    if *silent_storage > 0 {
        let silent_nodes = count(*silent_storage as u64, "storage node", "storage nodes");
        note(format_args!(
            "{silent_nodes} did not respond; check with `dfs-cli status` that they all accept \
             this recovery"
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
        note("now start the service");
        if *is_new {
            note(format_args!(
                "this machine now hosts the new {node}; on every other machine, run: dfs-cli \
                 set-address --metadata {address}"
            ));
            note("give users that address for their client files");
        }

        for other in other_nodes {
            note(format_args!(
                "then, on the machine that ran {other}, move its old data aside and run: dfs-cli \
                 disks replace {other}; if that machine is lost: dfs-cli meta remove {other}"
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
