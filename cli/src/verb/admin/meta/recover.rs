//! `meta recover`: makes one metadata node the first of a recovered cluster.

mod administrator;

use crate::command::machine_options::MachineArgs;
use crate::command::{build, runtime};
use crate::verb::node::run::load_settings;
use crate::view::output::note;
use crate::view::table::count;
use administrator::{Administrator, AdministratorArgs};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::id::{NodeName, Role};
use dfs_machine::directory::MachineDirectory;
use dfs_machine::label::DiskLabel;
use dfs_machine::node::environment;
use dfs_machine::node::environment::with_node;
use dfs_machine::recovery_key::RecoveryKey;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{RecoveredState, RecoveryError, RecoverySource, StartError, find_backup};
use dfs_transport::world::World;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli meta recover --dry-run
  dfs-cli meta recover --lost metadata-2,metadata-3 --recovery-key recovery.key
  dfs-cli meta recover --lost metadata-2,metadata-3 --recovery-key recovery.key --from /mnt/disk1/backups
  dfs-cli meta recover --config /etc/dfs/node.toml --lost metadata-2,metadata-3

Use this only if most metadata nodes have lost their disks for good, or if `dfs-cli status` says that the metadata is an old copy. Otherwise start them again: the cluster continues when a majority is there.

1. Stop all metadata nodes.
2. Run --dry-run on each node that has kept its disk.
3. If a backup on a storage node has a higher log entry than all these nodes, or no disk is left, restore it with --from.
4. Otherwise recover the node with the highest term; among equals, the one with the highest log entry. Name the others with --lost.

If the metadata is an old copy, its log has grown since, so these numbers can mislead. Use the newest backup or disk from before the copy was put back.

Changes that the node or the backup does not have are lost, so keep the other disks until you have checked the result.

The recovered cluster serves one administrator at once: a new one with --recovery-key, or the one that --admin names. Other clients wait until all storage nodes have returned their revocation lists. Keys that the recovered metadata does not know need `dfs-cli certs admit`.

A backup does not contain the secret behind S3 access keys. After a restore with --from, they work again when `dfs-cli s3 secret import` has run.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// The root key that `dfs-cli init` has written; the cluster gets a new signing key from it
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    recovery_key: Option<PathBuf>,
    #[command(flatten)]
    machine: MachineArgs,
    /// For a node that does not run in the service: TOML file with its settings
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "recovery_key"])]
    config: Option<PathBuf>,
    /// Backup to restore: a file, or the directory `backups` of a storage node
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// The other metadata nodes, whose disks are lost for good
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    lost: Vec<NodeName>,
    #[command(flatten)]
    administrator: AdministratorArgs,
    /// Only show what the metadata of this node contains
    #[arg(long, conflicts_with = "from")]
    dry_run: bool,
}

impl RecoverArgs {
    pub fn run(self) -> Result<(), Failure> {
        let root = self.recovery_key.as_deref().map(RecoveryKey::read).transpose()?;
        let source = match &self.from {
            Some(path) => find_backup(path).map_err(|cause| Failure::local_file("read", path, &cause))?,
            None if self.dry_run => RecoverySource::DryRun,
            None => RecoverySource::Own,
        };
        self.lost.iter().copied().try_for_each(super::check_role)?;
        let lost = self.lost.iter().map(|node| node.id).collect();
        let machine = self.config.is_none().then(|| self.machine.open()).transpose()?;
        runtime::run(async |world| {
            let (_lock, settings) = match &machine {
                Some(directory) => {
                    (Some(directory.lock().await?), self.machine_settings(&world, directory, root.as_ref())?)
                }
                None => (None, load_settings(Role::Metadata, self.config.as_deref(), Vec::new())?),
            };
            let admin = match self.dry_run {
                true => None,
                false => self.administrator.choose(&world, &settings, machine.as_ref(), root.as_ref())?,
            };
            let environment = environment::open_without_metrics(&settings, build::current())?;
            let scope = environment.world.scope.clone();
            let cluster = machine.as_ref().map(MachineDirectory::read).transpose()?.map(|file| file.cluster);
            let recovered = dfs_nodes::recover(
                &settings,
                environment,
                source,
                lost,
                cluster,
                admin.as_ref().map(|admin| admin.record.clone()),
            )
            .await;
            scope.kill();
            let recovered = recovered.map_err(|error| match error {
                StartError::InUse => Failure::new(FailureKind::Other, error),
                error => Failure::new(FailureKind::LocalFile, error),
            })?;
            let (recovered, node) = (recovered.map_err(explain)?, NodeName::metadata(settings.node));
            if self.dry_run {
                show(&recovered, node);
                return Ok(());
            }
            report(&recovered);
            if let Some(directory) = &machine {
                DiskLabel { node, cluster: directory.read()?.cluster }
                    .write_settled(&dfs_machine::system::Linux, &settings.data)?;
            }
            // The recovery is done, so the advice holds even if this fails.
            let saved = match &admin {
                Some(admin) if recovered.guards_keys => admin.save(machine.as_ref()),
                None if recovered.guards_keys => {
                    note(
                        "warning: no administrator was named, so all clients wait for every storage node; if one is lost, recover again with --admin FILE",
                    );
                    Ok(())
                }
                _ => {
                    note(
                        "warning: this metadata has format level 1, so it accepts keys that it does not know, and revoked access keys work again",
                    );
                    Ok(())
                }
            };
            let issued = match root.as_ref().zip(admin.as_ref()) {
                Some((root, admin)) => set_issuer(&world, root, admin, settings).await,
                None => Ok(()),
            };
            advise(&recovered, node, machine.is_some());
            if self.from.is_some() {
                note("if the cluster has S3 access keys, they work again after `dfs-cli s3 secret import FILE`");
            }
            issued.map_err(|failure| failure.hint("start the service, and run `dfs-cli certs rotate`")).and(saved)
        })
    }

    /// Returns the settings of this machine's metadata node. With the root key, it first gets valid certificates.
    fn machine_settings(
        &self,
        world: &World,
        directory: &MachineDirectory,
        root: Option<&RecoveryKey>,
    ) -> Result<NodeSettings, Failure> {
        let file = directory.read()?;
        let Some(node) = file.nodes_of(Role::Metadata).next() else {
            return Err(Failure::new(FailureKind::Usage, "this machine has no metadata node")
                .hint("run this on a machine that had one"));
        };
        if !self.dry_run && directory.service_lock().is_held()? {
            return Err(
                Failure::new(FailureKind::Refused, "the service is running").hint("stop it first: systemctl stop dfs")
            );
        }
        match root {
            Some(root) => root.renew_machine(world, directory, &file)?,
            None if self.from.is_some() => {
                return Err(Failure::new(
                    FailureKind::Usage,
                    "a backup lacks the key with which the cluster signs certificates",
                )
                .hint("add --recovery-key FILE"));
            }
            None => {}
        }
        directory.settings((&file, node), |sources| NodeSettings::load(Role::Metadata, sources))
    }
}

/// Runs the recovered node for a moment, and gives it a new issuer.
async fn set_issuer(
    world: &World,
    root: &RecoveryKey,
    admin: &Administrator,
    settings: NodeSettings,
) -> Result<(), Failure> {
    let key =
        admin.key.ok_or_else(|| Failure::new(FailureKind::Usage, "the key of the administrator is of another kind"))?;
    with_node(settings, build::current(), async |node| {
        let admin = root.admin(world, &admin.record.name, key, vec![node.address().into()])?;
        Ok(admin.joining().set_issuer(&root.new_issuer(world, &admin).await?).await?)
    })
    .await
}

fn explain(error: RecoveryError) -> Failure {
    let failure = Failure::new(FailureKind::Other, &error);
    let hint = match error {
        RecoveryError::Nothing => "give a backup with --from; storage nodes keep some in `backups`",
        RecoveryError::NotEmpty => "run the command without --from to use it, or move it away to restore the backup",
        RecoveryError::Incomplete => "use another metadata node, or move the data directory away and restore a backup",
        RecoveryError::OtherRuns(_) => {
            "if most metadata nodes have kept their disks, start them all instead; otherwise stop this one first"
        }
        RecoveryError::Silent(_) => "if their disks are lost for good, name them with --lost; otherwise start them",
        RecoveryError::Backup | RecoveryError::OtherCluster => "use another backup",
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

fn report(recovered: &RecoveredState) {
    let RecoveredState { last, files, uploads, log_damaged, silent_storage, .. } = recovered;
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
}

fn advise(recovered: &RecoveredState, node: NodeName, has_service: bool) {
    let others: Vec<String> = recovered.others.iter().map(|other| NodeName::metadata(other.node).to_string()).collect();
    if has_service {
        note("now start the service");
        for other in others {
            note(format_args!(
                "then, on the machine of {other}, move its old data aside and run: dfs-cli disks replace {other}"
            ));
        }
        return;
    }
    note(format_args!("now start {node}"));
    if !others.is_empty() {
        note(format_args!(
            "then start {} with --join; move their old data aside first, and keep it",
            others.join(" and ")
        ));
    }
}
