//! `init`: creates a cluster of one machine.
//!
//! It runs the first metadata node for a moment, gives it an issuer, and joins this machine like any other. The file `initialising` exists
//! meanwhile. It keeps the service from starting, so a repeated `init` can discard what an interrupted one has left.

use crate::command::node_environment::with_node;
use crate::command::own_client_file::OwnFileArgs;
use crate::command::{own_client_file, runtime};
use crate::machine::directory::{HOST, INITIALISING, MachineArgs, MachineDirectory};
use crate::machine::disk::{DiskArgs, NamedPath};
use crate::machine::enrolment;
use crate::machine::enrolment::{Enrolment, HostArgs};
use crate::machine::file::{MachineFile, MachineNode};
use crate::machine::recovery_key::RecoveryKey;
use crate::verb::access::principal_name;
use crate::view::output::note;
use clap::Args;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{ClientSettings, Identity, local_file};
use dfs_core::id::{ClusterId, NodeId, NodeName, Role};
use dfs_core::settings::ClusterSettings;
use dfs_core::wire::metadata::InvitedRole;
use dfs_nodes::InitialiseCluster;
use dfs_nodes::settings::NodeSettings;
use dfs_transport::key::OwnKey;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli init --data /mnt/disk1 /mnt/disk2
  dfs-cli init --data /srv/dfs --address 10.0.0.1 --zone east

Then start the service with `systemctl enable --now dfs`, and add machines with `dfs-cli invite`. Run as root, it gives the directories to the user of the service.";

const FIRST: NodeName = NodeName { role: Role::Metadata, id: NodeId(1) };
/// The validity of the invitation with which this machine joins.
const INVITATION_TIME: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct InitArgs {
    /// One empty directory on each disk for file data
    #[arg(long, value_name = "DIR", num_args = 1.., required = true)]
    data: Vec<NamedPath>,
    #[command(flatten)]
    disks: DiskArgs,
    #[command(flatten)]
    host: HostArgs,
    /// Where to write the root key of the cluster
    #[arg(long, value_name = "FILE", default_value = "recovery.key")]
    recovery_key: PathBuf,
    /// Name of the first administrator
    #[arg(long, value_name = "NAME", default_value = "admin", value_parser = principal_name)]
    admin: String,
    #[command(flatten)]
    file: OwnFileArgs,
    #[command(flatten)]
    machine: MachineArgs,
}

impl InitArgs {
    pub fn run(self) -> Result<(), Failure> {
        let directory = self.machine.create()?;
        runtime::run_interruptible(async |world| self.init(&world, &directory).await)
    }

    async fn init(&self, world: &World, directory: &MachineDirectory) -> Result<(), Failure> {
        let _lock = directory.lock().await?;
        // The marker has the certificate of the root, by which the files of the interrupted run are known.
        let interrupted = std::fs::read(directory.path(INITIALISING)).ok();
        if interrupted.is_none() && (directory.find()?.is_some() || directory.path(FIRST.to_string()).exists()) {
            let message = format!("{} belongs to a cluster already", directory.root().display());
            return Err(Failure::new(FailureKind::AlreadyExists, message)
                .hint("see `dfs-cli disks list`; `dfs-cli leave` ends that"));
        }
        let (root, client_file) = directory.privileges.as_caller(|| self.check_files(world, interrupted.as_deref()))?;
        let mut enrolment = Enrolment::new(directory, self.host.describe(ClusterId(0), Vec::new(), None).await?);
        enrolment.add(Role::Metadata, enrolment.file.port);
        enrolment.add_disks(&self.data, self.disks)?;
        enrolment.check_free().await?;

        local_file::replace(&directory.path(INITIALISING), &root.root(), 0o644)?;
        directory.privileges.as_caller(|| root.write(&self.recovery_key)).inspect_err(|_| {
            interrupted.is_none().then(|| directory.remove(INITIALISING));
        })?;
        let key = OwnKey::generate(world);
        let (file, admin) = self.found(world, directory, &root, enrolment, key).await?;
        directory
            .privileges
            .as_caller(|| own_client_file::write(&client_file, file.cluster, file.metadata.clone(), &admin, key))?;
        directory.remove(INITIALISING)?;

        note(format_args!("created the cluster {} on {}:", file.cluster, file.name));
        enrolment::report(directory, &file)?;
        directory.privileges.as_caller(|| {
            own_client_file::report(&client_file, &admin);
            Ok(())
        })?;
        note(format_args!("wrote {}: move it to a safe place outside the cluster", self.recovery_key.display()));
        Ok(())
    }

    /// Checks that no file of another cluster would be replaced. Returns the root key and the path of the client file.
    fn check_files(&self, world: &World, interrupted: Option<&[u8]>) -> Result<(RecoveryKey, PathBuf), Failure> {
        let is_own_key = |path: &Path| RecoveryKey::read(path).is_ok_and(|key| Some(&key.root()[..]) == interrupted);
        let root = match self.recovery_key.symlink_metadata() {
            Err(_) => RecoveryKey::generate(world)?,
            Ok(_) if is_own_key(&self.recovery_key) => RecoveryKey::read(&self.recovery_key)?,
            Ok(_) => {
                return Err(Failure::new(
                    FailureKind::AlreadyExists,
                    format_args!("{} already exists", self.recovery_key.display()),
                )
                .hint("it may be the key of another cluster; choose another file with --recovery-key"));
            }
        };
        let path = self.file.prepare()?;
        let known = ClusterFile::find(&path).ok().and_then(|file| file.identity().ok());
        if path.symlink_metadata().is_ok() && known.is_none_or(|known| Some(known.root()) != interrupted) {
            return Err(own_client_file::exists(&path));
        }
        Ok((root, path))
    }

    /// Creates the metadata, and joins this machine. Returns the machine, and the identity of the administrator with this `key`.
    async fn found(
        &self,
        world: &World,
        directory: &MachineDirectory,
        root: &RecoveryKey,
        mut enrolment: Enrolment<'_>,
        key: OwnKey,
    ) -> Result<(MachineFile, Identity), Failure> {
        let node = MachineNode {
            name: FIRST,
            port: enrolment.file.port,
            data: Some(FIRST.to_string().into()),
            replacements: 0,
        };
        let (address, data) = (enrolment.file.address_of(&node), directory.path(FIRST.to_string()));
        if data.exists() {
            std::fs::remove_dir_all(&data).map_err(|cause| Failure::local_file("remove", &data, &cause))?;
        }
        let node_key = OwnKey::generate(world);
        directory.remove_identity(HOST)?;
        directory.write_key(Enrolment::pending_name(Role::Metadata, 0), node_key)?;
        directory.write_key(FIRST, node_key)?;
        directory.write_certificate(FIRST, &root.certify(world, &FIRST.into(), node_key)?)?;
        directory.write_certificate("ca", &[root.root()])?;
        enrolment.file.metadata = vec![address.into()];
        let settings =
            directory.settings((&enrolment.file, &node), |sources| NodeSettings::load(FIRST.role, sources))?;

        with_node(NodeSettings { may_be_empty: true, ..settings }, async |node| {
            let cluster =
                InitialiseCluster { members: [(FIRST.id, address)].into(), settings: ClusterSettings::default() };
            node.initialise(cluster).await.map_err(|error| Failure::new(FailureKind::Other, error))?;
            let admin = root.admin(world, &self.admin, key, vec![address.into()])?;
            admin.joining().set_issuer(&root.new_issuer(world, &admin).await?).await.map_err(|error| {
                Failure::from(error).hint(format_args!(
                    "check that this machine can reach itself at {address}, or give another --address"
                ))
            })?;
            admin.joining().renew().await.map_err(|error| Failure::new(FailureKind::Other, error))?;
            let invitation = admin.joining().invite(InvitedRole::Metadata, 1, INVITATION_TIME).await?;
            let joiner = invitation.client(world, ClientSettings::default())?;
            let file = enrolment.complete(world, &joiner).await?;
            admin.admin().set_key_host(&file.name).await?;
            tokio::join!(joiner.close(), admin.close());
            Ok((file, admin.joining().credentials().clone()))
        })
        .await
    }
}
