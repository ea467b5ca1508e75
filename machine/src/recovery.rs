//! Recovers the metadata on this machine, for `meta recover`.
//!
//! With a backup and the recovery key, this works on any machine. A machine without a metadata node
//! gets a new one. The service may keep running: it stops only the metadata node meanwhile.

mod administrator;

pub use administrator::{Administrator, AdministratorChoice};

use crate::directory::MachineDirectory;
use crate::disk::NewDirectory;
use crate::enrolment::HostOptions;
use crate::file::{MachineFile, MachineNode};
use crate::node::environment::{self, with_node};
use crate::recovery_key::RecoveryKey;
use crate::system::{Linux, Lock};
use crate::{Program, format, network};
use administrator::AdministratorSigner;
use dfs_client::advice;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::operator::survey::{Doubt, Survey};
use dfs_core::types::id::{ClusterId, NodeId, NodeName, Role};
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{
    BackupDefect, RecoveredState, RecoveryError, RecoveryRequest, RecoverySource, StartError,
};
use dfs_transport::peers::Destination;
use dfs_transport::world::World;
use std::time::Duration;
use tokio::time::timeout;

/// The gap between the highest id of a lost metadata node and the id of a new node.
///
/// It avoids the ids of nodes that joined after the backup. The recovered cluster assigns higher
/// ids.
const NODE_ID_GAP: u64 = 500;
/// A cluster that does not answer a request within this time is considered down.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// How long the service may take to stop its metadata node.
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// A request to recover the metadata.
pub struct Recovery {
    /// Where the metadata comes from, and which nodes are lost.
    pub request: RecoveryRequest,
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

/// Why a recovery changed nothing.
pub enum NotRecovered {
    /// The operator must choose among the candidates. A dry run ends this way too.
    Undecided(Doubt, Box<Survey>),
    /// Any other reason.
    Failed(Failure),
}

impl From<Failure> for NotRecovered {
    fn from(failure: Failure) -> NotRecovered {
        NotRecovered::Failed(failure)
    }
}

impl Recovery {
    /// Recovers a standalone node, which the service does not run.
    pub async fn run_alone(
        &self,
        world: &World,
        settings: NodeSettings,
        program: Program,
    ) -> Result<Recovered, NotRecovered> {
        format::check_data(&Linux, &settings.data, program.build.levels)?;

        // A standalone node has no `machine.toml` that names its cluster, and cannot create a new
        // administrator.
        let machine = None;
        let signer = None;

        let admin = self.admin.choose(world, &settings, signer)?;
        let state = self.recover(&settings, program, machine, admin.as_ref()).await?;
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
    ) -> Result<Recovered, NotRecovered> {
        // Without `--lost`, this must be an existing machine, so fail early if it has no
        // `machine.toml`. A recovery on a new machine always lists the old metadata nodes as lost.
        if self.request.lost.is_empty() {
            directory.read()?;
        }

        let _lock = directory.lock().await?;
        directory.check_initialised()?;
        let existing_file = directory.find()?;
        let _pause = match &existing_file {
            Some(file) => self.stop_metadata_node(world, directory, file).await?,
            None => Vec::new(),
        };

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
            let admin = directory.privileges.as_caller(choose)?;

            let machine = cluster.map(|_| &file);
            let state = self.recover(&settings, directory.program, machine, admin.as_ref()).await?;
            if cluster.is_none() {
                self.check_new_machine(&state, &file)?;
            }
            Ok(Recovered { state, settings, is_new, admin, unfinished: None })
        };

        let mut report = recover.await.inspect_err(|_: &NotRecovered| {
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

        file.cluster = report.state.cluster;
        file.label_of(&node).write_settled(&*directory.system, &report.settings.data)?;
        if is_new {
            // Make the service restart the storage nodes, so that they learn the new address.
            for node in &mut file.nodes {
                node.replacements += 1;
            }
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
            Err(failure) => {
                Some(failure.hint(advice!("start the service, and run {}", "certs rotate")))
            }
        };
        Ok(report)
    }

    /// Keeps the service from running the metadata node, until the returned locks are dropped.
    ///
    /// Fails if the cluster works, unless the operator explicitly chose a metadata node's own state.
    async fn stop_metadata_node(
        &self,
        world: &World,
        directory: &MachineDirectory,
        file: &MachineFile,
    ) -> Result<Vec<Lock>, Failure> {
        let is_deliberate = matches!(
            self.request.source,
            RecoverySource::Node { node: NodeName { role: Role::Metadata, .. }, .. }
        );
        if !is_deliberate && directory.service_lock().is_held()? {
            let client = directory.client(world, file)?;
            let reply = timeout(ANSWER_WITHIN, client.admin().settings()).await;
            client.close().await;
            if let Ok(Ok(_)) = reply {
                return Err(Failure::refused("the cluster has a leader").hint(advice!(
                    "see {}; to replace its metadata, stop the service on every machine with a \
                         metadata node, rename that node's directory, and start the service again",
                    "status"
                )));
            }
        }

        let mut locks = vec![directory.recovery_lock().acquire().await?];
        for MachineNode { name, .. } in file.nodes_of(Role::Metadata) {
            let lock = timeout(STOP_WITHIN, directory.node_lock(name).acquire()).await;
            locks.push(lock.map_err(|_| {
                Failure::other(format_args!("{name} does not stop"))
                    .hint("its disk may hang; recover on another machine")
            })??);
        }
        Ok(locks)
    }

    /// Checks that the recovery key matches the metadata, and that a new machine's name is unused.
    fn check_new_machine(&self, state: &RecoveredState, file: &MachineFile) -> Result<(), Failure> {
        if let Some(recovery_key) = &self.root {
            recovery_key.check_issuer(state.issuer.as_deref())?;
        }

        if state.hosts.contains(&file.name) {
            return Err(Failure::already_exists(format_args!(
                "the cluster already has a host named {}",
                file.name
            ))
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
        let (Some(highest_id), Some(_)) = (self.request.lost.last(), &self.root) else {
            return Err(Failure::usage("this machine has no metadata node").hint(
                "run this on a machine that has one, or restore a backup here with --lost and \
                     --recovery-key",
            ));
        };

        // Leave a gap in the ids, for nodes that may have joined after the backup was made.
        let name = NodeName::metadata(NodeId(highest_id.0.saturating_add(NODE_ID_GAP)));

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
            std::fs::remove_dir_all(&data).map_err(Failure::cannot("remove", &data))?;
        }
        NewDirectory::of_service(&data, directory)?.create()?;

        file.metadata.insert(0, file.address_of(&node).into());
        file.nodes.push(node.clone());
        Ok((file, node))
    }

    /// Opens the node's data directory, and recovers the metadata into it.
    ///
    /// `machine` describes this machine if it is in a cluster.
    async fn recover(
        &self,
        settings: &NodeSettings,
        program: Program,
        machine: Option<&MachineFile>,
        admin: Option<&Administrator>,
    ) -> Result<RecoveredState, NotRecovered> {
        let mut request = self.request.clone();
        request.admin = admin.map(|admin| admin.record.clone());
        let local_root = RecoveryKey::next_to(&settings.ca);
        let root = self.root.as_ref().or(local_root.as_ref());
        request.wrapping_key = root.and_then(RecoveryKey::wrapping_key);
        request.root_key = root.and_then(RecoveryKey::private_key);
        if let Some(file) = machine {
            request.cluster = Some(file.cluster);
            request.storage.extend(file.nodes_of(Role::Storage).map(|node| Destination {
                address: file.address_of(node),
                role: Role::Storage,
                node: Some(node.name.id),
            }));
        }

        let environment = environment::open_without_metrics(settings, program.build)?;
        let scope = environment.world.scope.clone();
        let outcome = dfs_nodes::recover(settings, environment, request).await;

        // Wait until the node's port is free again.
        scope.kill();
        scope.wait_until_idle().await;

        match outcome {
            Ok(recovery) => recovery.map_err(|error| explain(error, settings)),
            Err(error @ StartError::InUse) => Err(Failure::other(error).into()),
            Err(error) => Err(Failure::local(error).into()),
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
        let key = admin
            .key
            .ok_or_else(|| Failure::usage("the administrator's key is of a different type"))?;

        with_node(report.settings.clone(), program.build, async |node| {
            let admin =
                recovery_key.admin(world, &admin.record.name, key, vec![node.address().into()])?;
            Ok(admin.joining().set_issuer(&recovery_key.new_issuer(world, &admin).await?).await?)
        })
        .await
    }
}

/// Converts a recovery error, and adds advice for the operator.
fn explain(error: RecoveryError, settings: &NodeSettings) -> NotRecovered {
    let kind = match error {
        RecoveryError::NeedsKey | RecoveryError::Encrypted | RecoveryError::WrongKey => {
            FailureKind::Usage
        }
        _ => FailureKind::Other,
    };
    let failure = Failure::new(kind, &error);

    let hint = match error {
        RecoveryError::Undecided(doubt, survey) => return NotRecovered::Undecided(doubt, survey),
        RecoveryError::Nothing => advice!(
            "start the storage nodes, and name one with --storage IP:PORT (usually port 7002); or \
             specify a backup file with --from"
        ),
        RecoveryError::NeedsKey | RecoveryError::Encrypted => advice!("add --recovery-key FILE"),
        RecoveryError::WrongKey => advice!("use the one that {} wrote for this cluster", "init"),
        RecoveryError::NotEmpty | RecoveryError::Outdated | RecoveryError::Incomplete => advice!(
            "to restore a backup, rename {}, keep it, and run this command again",
            settings.data.display().to_string()
        ),
        RecoveryError::OtherRuns(_) => advice!(
            "if most metadata nodes have kept their disks, start them all instead; otherwise run \
             this command on that node's machine, or rename its data directory if it is outdated"
        ),
        RecoveryError::Silent(_) => advice!(
            "if their disks are permanently lost, list them with --lost; otherwise start them"
        ),
        RecoveryError::Backup(BackupDefect::Damaged { intact_until: Some(index), .. }) => advice!(
            "omit --from to search the storage nodes; otherwise --until {index} restores the \
             intact part"
        ),
        RecoveryError::Backup(_) | RecoveryError::OtherCluster => advice!("use another backup"),
        RecoveryError::BackupFormat(_)
        | RecoveryError::Download(_)
        | RecoveryError::Open(_)
        | RecoveryError::Storage(_) => return failure.into(),
    };
    failure.hint(hint).into()
}
