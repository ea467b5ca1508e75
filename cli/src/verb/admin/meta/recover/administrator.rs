//! Chooses the administrator that a recovered cluster serves at once.
//!
//! With the recovery key it is a new one by default: a client file on this machine may have been revoked after the backup.

use crate::command::connect::ClusterChoice;
use crate::command::own_client_file::OwnFileArgs;
use crate::view::output::note;
use clap::Args;
use dfs_client::ClientError;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::id::Role;
use dfs_core::wire::metadata::{KeyHolder, RecoveryAdmin};
use dfs_machine::directory::MachineDirectory;
use dfs_machine::recovery_key::RecoveryKey;
use dfs_nodes::settings::NodeSettings;
use dfs_transport::identity::{Identity, IdentityPart};
use dfs_transport::key::OwnKey;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct AdministratorArgs {
    /// Client file of the administrator who is served at once [default: a new one with --recovery-key, or else your own]
    #[arg(long, value_name = "FILE", conflicts_with = "dry_run")]
    admin: Option<PathBuf>,
    /// Where to write the client file of the new administrator [default: recovery-XXXXXXXX.toml]
    #[arg(long, value_name = "FILE", requires = "recovery_key", conflicts_with = "admin")]
    client_file: Option<PathBuf>,
}

/// The administrator that a recovery records.
pub struct Administrator {
    pub record: RecoveryAdmin,
    /// Its private key, unless that is of an authority outside.
    pub key: Option<OwnKey>,
    /// Its client file.
    path: PathBuf,
    /// Its certificate, if the file is not written yet.
    new: Option<Identity>,
}

/// Runs `work` with the rights of the user who has started the command.
fn as_caller<T>(machine: Option<&MachineDirectory>, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    match machine {
        Some(directory) => directory.privileges.as_caller(work),
        None => work(),
    }
}

impl AdministratorArgs {
    /// Returns the administrator, or `None` if there is no way to have one. Changes nothing.
    pub fn choose(
        &self,
        world: &World,
        settings: &NodeSettings,
        machine: Option<&MachineDirectory>,
        root: Option<&RecoveryKey>,
    ) -> Result<Option<Administrator>, Failure> {
        let authority =
            Identity::load(&settings.ca, &settings.certificate, &settings.key).map_err(ClientError::from)?;
        let file = machine.map(MachineDirectory::read).transpose()?;
        as_caller(machine, || match (&self.admin, root.zip(file)) {
            (Some(path), _) => Administrator::named(path, &authority).map(Some),
            (None, Some((root, file))) => self.create(world, root, file.name).map(Some),
            (None, None) => {
                Ok(ClusterChoice::default().path().and_then(|path| Administrator::named(&path, &authority)).ok())
            }
        })
    }

    fn create(&self, world: &World, root: &RecoveryKey, host: String) -> Result<Administrator, Failure> {
        // A fixed name could be that of a removed user, which the cluster refuses.
        let (name, key) = (format!("recovery-{:08x}", world.entropy.number() as u32), OwnKey::generate(world));
        let client_file = Some(self.client_file.clone().unwrap_or_else(|| format!("{name}.toml").into()));
        let prepared = OwnFileArgs { client_file }.prepare();
        let path = prepared.map_err(|failure| failure.hint("choose another file with --client-file"))?;
        if path.symlink_metadata().is_ok() {
            return Err(dfs_machine::client_file::exists(&path));
        }
        let chain = root.certify(world, &KeyHolder { role: Role::Admin, name: name.clone(), host: None }, key)?;
        let identity = Identity::from_parts(&root.root(), chain, key).map_err(ClientError::from)?;
        let record = RecoveryAdmin { key: identity.key_id(), name, host: Some(host) };
        Ok(Administrator { record, key: Some(key), path, new: Some(identity) })
    }
}

impl Administrator {
    /// Reads a client file. `node` is the identity of the metadata node.
    fn named(path: &Path, node: &Identity) -> Result<Administrator, Failure> {
        let file = ClusterFile::find(path).map_err(ClientError::from)?;
        let identity = file.identity().map_err(ClientError::from)?;
        let peer = identity.peer();
        if peer.role != Role::Admin || peer.domain != node.peer().domain {
            let message = format!("{} is not the client file of an administrator of this cluster", path.display());
            return Err(Failure::new(FailureKind::Usage, message).hint("name another one with --admin"));
        }
        let key = file.key.read(IdentityPart::Key).ok().and_then(|pem| OwnKey::from_pem(&pem));
        let record = RecoveryAdmin { key: identity.key_id(), name: peer.name.clone(), host: None };
        Ok(Administrator { record, key, path: file.path, new: None })
    }

    /// Writes the client file if it is new, and says who is served when.
    pub fn save(&self, machine: Option<&MachineDirectory>) -> Result<(), Failure> {
        if let (Some(identity), Some(key), Some(directory)) = (&self.new, self.key, machine) {
            let file = directory.read()?;
            as_caller(machine, || {
                dfs_machine::client_file::write(&self.path, file.cluster, file.metadata, identity, key)
            })?;
            note(format_args!("wrote the client file of a new administrator to {}", self.path.display()));
        }
        note(format_args!(
            "{} is served at once, with --cluster {}; other clients wait until all storage nodes have returned their revocation lists",
            self.record.name,
            self.path.display()
        ));
        note("keys that the recovered metadata does not know are refused; `dfs-cli certs admit` lists and admits them");
        Ok(())
    }
}
