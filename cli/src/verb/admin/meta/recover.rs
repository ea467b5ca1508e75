//! `meta recover`: makes one metadata node the first of a recovered cluster.

use crate::command::build;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::runtime::block_on;
use crate::verb::node::run::{load_settings, unusable};
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_core::id::{NodeName, Role};
use dfs_nodes::settings::MetricsListen;
use dfs_nodes::{Environment, RecoveredState, RecoveryError, RecoverySource, StartError, find_backup};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta recover --config /etc/dfs/node.toml --dry-run
  dfs-cli meta recover --config /etc/dfs/node.toml --lost metadata-2,metadata-3
  dfs-cli meta recover --config /etc/dfs/node.toml --lost metadata-2,metadata-3 --from /srv/dfs/storage-2/backups

Use this only if most metadata nodes have lost their disks for good, or if `dfs-cli status` says that the metadata is an old copy. Otherwise start them again: the cluster continues when a majority is there.

1. Stop all metadata nodes.
2. Run --dry-run on each node that has kept its disk.
3. If a backup on a storage node has a higher log entry than all these nodes, or no disk is left, restore it with --from.
4. Otherwise recover the node with the highest term; among equals, the one with the highest log entry. Name the others with --lost.

If the metadata is an old copy, its log has grown since, so these numbers can mislead. Use the newest backup or disk from before the copy was put back.

Changes that the node or the backup does not have are lost, so keep the other disks until you have checked the result.

A backup does not contain the secret behind S3 access keys. After a restore with --from, they work again when `dfs-cli s3 secret import` has run.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// TOML file with the settings of this metadata node
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Backup to restore: a file, or the directory `backups` of a storage node
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// The other metadata nodes, whose disks are lost for good
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    lost: Vec<NodeName>,
    /// Only show what the metadata of this node contains
    #[arg(long, conflicts_with = "from")]
    dry_run: bool,
}

impl RecoverArgs {
    pub fn run(self) -> Result<(), Failure> {
        let mut settings = load_settings(Role::Metadata, Some(&self.config), Vec::new())?;
        settings.metrics_listen = MetricsListen::Off;
        let source = match &self.from {
            Some(path) => find_backup(path).map_err(|cause| Failure::local_file("read", path, &cause))?,
            None if self.dry_run => RecoverySource::DryRun,
            None => RecoverySource::Own,
        };
        self.lost.iter().copied().try_for_each(super::check_role)?;
        let lost = self.lost.iter().map(|node| node.id).collect();
        block_on(async {
            let environment = Environment::production(&settings, build::current()).map_err(unusable)?;
            let scope = environment.world.scope.clone();
            let recovered = dfs_nodes::recover(&settings, environment, source, lost).await;
            scope.kill();
            let recovered = recovered.map_err(|error| match error {
                StartError::InUse => Failure::new(Exit::Failure, error),
                error => Failure::new(Exit::LocalFile, error),
            })?;
            let (recovered, node) = (recovered.map_err(explain)?, NodeName::metadata(settings.node));
            if self.dry_run {
                show(&recovered, node);
            } else {
                report(&recovered, node);
            }
            if self.from.is_some() {
                note("if the cluster has S3 access keys, they work again after `dfs-cli s3 secret import FILE`");
            }
            Ok(())
        })
    }
}

fn explain(error: RecoveryError) -> Failure {
    let failure = Failure::new(Exit::Failure, &error);
    let hint = match error {
        RecoveryError::Nothing => "give a backup with --from; storage nodes keep some in `backups`",
        RecoveryError::NotEmpty => "run the command without --from to use it, or move it away to restore the backup",
        RecoveryError::Incomplete => "use another metadata node, or move the data directory away and restore a backup",
        RecoveryError::OtherRuns(_) => {
            "if most metadata nodes have kept their disks, start them all instead; otherwise stop this one first"
        }
        RecoveryError::Silent(_) => "if their disks are lost for good, name them with --lost; otherwise start them",
        RecoveryError::Backup => "use another backup",
        RecoveryError::BackupFormat(_)
        | RecoveryError::RestoreInterrupted
        | RecoveryError::Open(_)
        | RecoveryError::Storage(_) => return failure,
    };
    failure.hint(hint)
}

fn show(found: &RecoveredState, node: NodeName) {
    let (last, files) = (found.last, count(found.files, "file", "files"));
    note(format_args!("{node}: term {}, log entry {}, about {files}", last.term, last.index));
    if found.log_damaged {
        note("its Raft log is damaged, so some of its latest changes may be missing");
    }
}

fn report(recovered: &RecoveredState, node: NodeName) {
    let RecoveredState { last, files, uploads, others, log_damaged, silent_storage } = recovered;
    note(format_args!("recovered {} as of log entry {}", count(*files, "file", "files"), last.index));
    note(
        "changes after this entry are lost: newer files are missing, and files that were deleted or moved since are back",
    );
    if *log_damaged {
        note("the Raft log of this node is damaged, so some of its latest changes may be missing too");
    }
    if *uploads > 0 {
        note(format_args!("{} must start again", count(*uploads, "interrupted upload", "interrupted uploads")));
    }
    if *silent_storage > 0 {
        let silent = count(*silent_storage as u64, "storage node", "storage nodes");
        note(format_args!("{silent} did not respond; check with `dfs-cli status` that all accept this recovery"));
    }
    let others: Vec<String> = others.iter().map(|other| NodeName::metadata(other.node).to_string()).collect();
    note(format_args!("now start {node}"));
    if !others.is_empty() {
        note(format_args!(
            "then start {} with --join; move their old data aside first, and keep it",
            others.join(" and ")
        ));
    }
}
