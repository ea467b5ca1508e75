//! Recovers the metadata on this machine, for `meta recover`.
//!
//! With a backup and the recovery key, this works on any machine. A machine without a metadata node
//! gets a new one.

mod administrator;

pub use administrator::{Administrator, AdministratorChoice};

use crate::directory::MachineDirectory;
use crate::disk::NewDirectory;
use crate::enrolment::HostOptions;
use crate::file::{MachineFile, MachineNode};
use crate::node::environment::{self, with_node};
use crate::recovery_key::RecoveryKey;
use crate::system::Linux;
use crate::{Program, format, network};
use administrator::AdministratorSigner;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::types::id::{ClusterId, NodeId, NodeName, Role};
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{BackupDefect, RecoveredState, RecoveryError, RecoverySource, StartError};
use dfs_transport::world::World;
use std::collections::BTreeSet;

/// The gap between the highest metadata node id in the backup and the id of a new node.
///
/// It avoids the ids of nodes that joined after the backup. The recovered cluster assigns higher
/// ids.
const NODE_ID_GAP: u64 = 500;

/// A request to recover the metadata.
pub struct Recovery {
    /// Where the metadata comes from.
    pub source: RecoverySource,
    /// The other metadata nodes, whose disks are lost for good.
    pub lost: BTreeSet<NodeId>,
    /// The recovery key.
    pub root: Option<RecoveryKey>,
    /// Selects the administrator who gets immediate access to the recovered cluster.
    pub admin: AdministratorChoice,
    /// Describes this machine if it is in no cluster.
    pub host: HostOptions,
}

/// The result of a recovery.
pub struct Recovered {
    /// A summary of the recovered metadata.
    pub state: RecoveredState,
    /// The settings of the recovered node.
    pub settings: NodeSettings,
    /// True if that node is new, so that other machines do not know its address.
    pub is_new: bool,
    /// The administrator who has immediate access.
    ///
    /// A new administrator's client file has been written, unless `unfinished` reports otherwise.
    pub admin: Option<Administrator>,
    /// The error of a later step, if one failed after the metadata itself was recovered.
    pub unfinished: Option<Failure>,
}

impl Recovery {
    /// Returns true if this recovery is only a dry run.
    fn is_dry(&self) -> bool {
        matches!(self.source, RecoverySource::DryRun)
    }

    /// Recovers a standalone node, which the service does not run.
    pub async fn run_alone(
        &self,
        world: &World,
        settings: NodeSettings,
        program: Program,
    ) -> Result<Recovered, Failure> {
        format::check_data(&Linux, &settings.data, program.build.levels)?;

        // A standalone node has no `machine.toml` that names its cluster, and cannot create a new
        // administrator.
        let expected_cluster = None;
        let signer = None;

        let admin =
            if self.is_dry() { None } else { self.admin.choose(world, &settings, signer)? };
        let state = self.recover(&settings, program, expected_cluster, admin.as_ref()).await?;
        Ok(Recovered { state, settings, is_new: false, admin, unfinished: None })
    }

    /// Recovers a machine's metadata node, and creates that node if the machine has none.
    ///
    /// If the operator supplied the recovery key (`self.root`), the machine's certificates are
    /// renewed first.
    pub async fn run(
        &self,
        world: &World,
        directory: &MachineDirectory,
    ) -> Result<Recovered, Failure> {
        // Without `--lost`, this must be an existing machine, so fail early if it has no
        // `machine.toml`. A recovery on a new machine always lists the old metadata nodes as lost.
        if self.lost.is_empty() {
            directory.read()?;
        }

        let _lock = directory.lock().await?;
        directory.check_initialised()?;
        let existing_file = directory.find()?;
        self.check_preconditions(directory)?;

        let cluster = existing_file.as_ref().map(|file| file.cluster);
        let existing_node =
            existing_file.as_ref().and_then(|file| file.nodes_of(Role::Metadata).next().cloned());
        let is_new = existing_node.is_none();
        let (mut file, node) = match (existing_file, existing_node) {
            (Some(file), Some(node)) => (file, node),
            (existing_file, _) => self.add_node(world, directory, existing_file).await?,
        };

        directory.check_data(&directory.data_of(&node).unwrap_or_default())?;

        let recover = async {
            if let Some(root) = &self.root {
                root.renew_machine(world, directory, &file)?;
            }

            let settings = directory
                .settings(&file, &node, |sources| NodeSettings::load(Role::Metadata, sources))?;
            let signer =
                self.root.as_ref().map(|root| AdministratorSigner { root, host: &file.name });
            let choose = || self.admin.choose(world, &settings, signer);
            let admin =
                if self.is_dry() { None } else { directory.privileges.as_caller(choose)? };

            let state = self.recover(&settings, directory.program, cluster, admin.as_ref()).await?;
            if cluster.is_none() {
                self.check_new_machine(&state, &file)?;
            }
            Ok(Recovered { state, settings, is_new, admin, unfinished: None })
        };

        let mut report = recover.await.inspect_err(|_: &Failure| {
            // Undo the creation of a new node. Ignore errors: the original failure matters more,
            // and a repeated command removes any leftovers.
            if is_new {
                let _ = std::fs::remove_dir_all(directory.data_of(&node).unwrap_or_default());
                let _ = if cluster.is_none() {
                    directory.forget(&file)
                } else {
                    directory.remove_identity(node.name)
                };
            }
        })?;
        if self.is_dry() {
            return Ok(report);
        }

        file.cluster = report.state.cluster;
        file.label_of(&node).write_settled(&*directory.system, &report.settings.data)?;
        if is_new {
            directory.write(&file)?;
        }

        // The metadata is recovered, so later errors are only reported, in `unfinished`.
        let save_result = match &report.admin {
            Some(admin) => directory.privileges.as_caller(|| admin.save(&file)),
            None => Ok(()),
        };
        let issuer_result = self.set_issuer(world, &report, directory.program).await;

        report.unfinished = match issuer_result {
            Ok(()) => save_result.err(),
            Err(failure) => Some(failure.hint("start the service, and run `dfs-cli certs rotate`")),
        };
        Ok(report)
    }

    /// Fails if the service is running, or if a backup is given without the recovery key.
    fn check_preconditions(&self, directory: &MachineDirectory) -> Result<(), Failure> {
        if !self.is_dry() && directory.service_lock().is_held()? {
            return Err(Failure::new(FailureKind::Refused, "the service is running")
                .hint("stop it first: systemctl stop dfs"));
        }

        let has_recovery_key = self.root.is_some();
        if !has_recovery_key && matches!(self.source, RecoverySource::Backup(_)) {
            return Err(Failure::new(
                FailureKind::Usage,
                "a backup does not contain the cluster's certificate signing key",
            )
            .hint("add --recovery-key FILE"));
        }
        Ok(())
    }

    /// Checks that the recovery key matches the metadata, and that a new machine's name is unused.
    fn check_new_machine(&self, state: &RecoveredState, file: &MachineFile) -> Result<(), Failure> {
        if let Some(recovery_key) = &self.root {
            recovery_key.check_issuer(state.issuer.as_deref())?;
        }

        if state.hosts.contains(&file.name) {
            return Err(Failure::new(
                FailureKind::AlreadyExists,
                format_args!("the cluster already has a host named {}", file.name),
            )
            .hint(
                "choose another name; to restore that host, copy its machine.toml from one of its \
                 data disks",
            ));
        }
        Ok(())
    }

    /// Adds a metadata node to the machine's description, and creates its data directory.
    ///
    /// Does not write `machine.toml` yet.
    async fn add_node(
        &self,
        world: &World,
        directory: &MachineDirectory,
        existing_file: Option<MachineFile>,
    ) -> Result<(MachineFile, MachineNode), Failure> {
        let RecoverySource::Backup(backup) = &self.source else {
            return Err(Failure::new(FailureKind::Usage, "this machine has no metadata node")
                .hint(
                    "run this on a machine that has one, or restore a backup here with --from and \
                     --recovery-key",
                ));
        };

        let content = backup.check(directory.program.build.levels).map_err(|cause| {
            Failure::new(FailureKind::Other, format!("cannot use the backup: {cause}"))
                .hint("use another backup")
        })?;
        let highest_id = content.map_err(|defect| explain(defect.into()))?.last_member();
        // Leave a gap in the ids, for nodes that may have joined after the backup was made.
        let name = NodeName::metadata(NodeId(highest_id + NODE_ID_GAP));

        let mut file = match existing_file {
            Some(file) => self.host.check_same(&file).map(|()| file)?,
            None => {
                let file = self.host.describe(world, ClusterId(0), Vec::new(), None).await?;
                // Append the node id to the default host name, because a reinstalled machine would
                // otherwise clash with its old entry in the backup.
                MachineFile {
                    id: name.id.0,
                    name: self
                        .host
                        .name
                        .clone()
                        .unwrap_or(format!("{:.40}-{}", file.name, name.id)),
                    ..file
                }
            }
        };

        let node = MachineNode::new(name, file.port, None, None);
        network::bind(world, &file, node.port)?;

        // Delete the data that an interrupted recovery has left. That is safe: the cluster has
        // never seen it.
        let data = directory.data_of(&node).unwrap_or_default();
        directory.check_data(&data)?;
        if data.exists() {
            std::fs::remove_dir_all(&data)
                .map_err(|cause| Failure::local_file("remove", &data, &cause))?;
        }
        NewDirectory::of_service(&data, directory)?.create()?;

        file.metadata.insert(0, file.address_of(&node).into());
        file.nodes.push(node.clone());
        Ok((file, node))
    }

    /// Opens the node's data directory, and recovers the metadata into it.
    async fn recover(
        &self,
        settings: &NodeSettings,
        program: Program,
        cluster: Option<ClusterId>,
        admin: Option<&Administrator>,
    ) -> Result<RecoveredState, Failure> {
        let environment = environment::open_without_metrics(settings, program.build)?;
        let scope = environment.world.scope.clone();
        let admin = admin.map(|admin| admin.record.clone());

        let outcome = dfs_nodes::recover(
            settings,
            environment,
            self.source.clone(),
            self.lost.clone(),
            cluster,
            admin,
        )
        .await;
        scope.kill();

        match outcome {
            Ok(recovery) => recovery.map_err(explain),
            Err(error @ StartError::InUse) => Err(Failure::new(FailureKind::Other, error)),
            Err(error) => Err(Failure::new(FailureKind::LocalFile, error)),
        }
    }

    /// Briefly runs the recovered node to install a new issuer, the intermediate certificate
    /// authority.
    ///
    /// This needs the cluster's recovery key (`self.root`) to sign the issuer, and an administrator
    /// to send the request. If either is missing, it does nothing.
    async fn set_issuer(
        &self,
        world: &World,
        report: &Recovered,
        program: Program,
    ) -> Result<(), Failure> {
        let Some(recovery_key) = &self.root else { return Ok(()) };
        let Some(admin) = &report.admin else { return Ok(()) };
        // The private key is unavailable if the administrator's certificate comes from an external
        // authority.
        let key = admin.key.ok_or_else(|| {
            Failure::new(FailureKind::Usage, "the administrator's key is of a different type")
        })?;

        with_node(report.settings.clone(), program.build, async |node| {
            let admin =
                recovery_key.admin(world, &admin.record.name, key, vec![node.address().into()])?;
            Ok(admin.joining().set_issuer(&recovery_key.new_issuer(world, &admin).await?).await?)
        })
        .await
    }
}

/// Converts a recovery error, and adds advice for the operator.
fn explain(error: RecoveryError) -> Failure {
    let failure = Failure::new(FailureKind::Other, &error);
    let hint = match error {
        RecoveryError::Nothing => {
            "specify a backup with --from; storage nodes keep backups in `backups`"
        }
        RecoveryError::NotEmpty => {
            "run the command without --from to use it, or move it elsewhere to restore the backup"
        }
        RecoveryError::Incomplete => {
            "use another metadata node, or move the data directory elsewhere and restore a backup"
        }
        RecoveryError::OtherRuns(_) => {
            "if most metadata nodes have kept their disks, start them all instead; otherwise stop \
             this one first"
        }
        RecoveryError::Silent(_) => {
            "if their disks are permanently lost, list them with --lost; otherwise start them"
        }
        RecoveryError::Backup(BackupDefect::Damaged { intact_until: Some(index), .. }) => {
            return failure.hint(format!(
                "use another storage node's backup if it extends beyond entry {index}; otherwise \
                 --until {index} restores the intact part"
            ));
        }
        RecoveryError::Backup(_) | RecoveryError::OtherCluster => "use another backup",
        RecoveryError::BackupFormat(_)
        | RecoveryError::RestoreInterrupted
        | RecoveryError::Open(_)
        | RecoveryError::Storage(_) => return failure,
    };
    failure.hint(hint)
}
