//! Chooses the administrator who gets immediate access to a recovered cluster.
//!
//! With the recovery key, the default is to create a new administrator, because the key in an
//! existing client file may have been revoked after the backup.

use crate::client_file;
use crate::file::MachineFile;
use crate::recovery_key::RecoveryKey;
use dfs_client::ClientError;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_core::wire::metadata::RecoveryAdmin;
use dfs_nodes::settings::NodeSettings;
use dfs_transport::identity::{Identity, IdentityPart};
use dfs_transport::key::OwnPrivateKey;
use dfs_transport::world::World;
use std::path::{Path, PathBuf};

/// The client files from which the administrator is chosen.
#[derive(Debug)]
pub struct AdministratorChoice {
    /// The client file that the user has named with `--admin`.
    pub named: Option<PathBuf>,
    /// Where the client file of a new administrator is written.
    pub new: Option<PathBuf>,
    /// The user's own client file.
    pub own: Option<PathBuf>,
}

/// What is needed to create a new administrator.
pub(super) struct AdministratorSigner<'a> {
    /// Signs the administrator's certificate.
    pub(super) root: &'a RecoveryKey,
    /// This machine's name, which the cluster records with the new key.
    pub(super) host: &'a str,
}

/// The administrator that a recovery records.
pub struct Administrator {
    /// The administrator's name and key id.
    pub record: RecoveryAdmin,
    /// The private key, unless it comes from an external certificate authority.
    pub(super) key: Option<OwnPrivateKey>,
    /// The path of the client file.
    pub path: PathBuf,
    /// The certificate, if the administrator is new.
    pub new: Option<Identity>,
}

impl AdministratorChoice {
    /// Chooses the administrator, without writing a client file. Returns `None` if there is none.
    ///
    /// Prefers the named client file, then a new administrator from `signer`, then the user's own
    /// client file.
    pub(super) fn choose(
        &self,
        world: &World,
        node: &NodeSettings,
        signer: Option<AdministratorSigner<'_>>,
    ) -> Result<Option<Administrator>, Failure> {
        let node =
            Identity::load(&node.ca, &node.certificate, &node.key).map_err(ClientError::from)?;
        if let Some(path) = &self.named {
            return Administrator::named(path, &node).map(Some);
        }
        let Some(AdministratorSigner { root: recovery_key, host }) = signer else {
            return Ok(self.own.as_ref().and_then(|path| Administrator::named(path, &node).ok()));
        };

        // Use a random name: a fixed one could be that of a removed user, which the cluster
        // refuses.
        let name = format!("recovery-{:08x}", world.entropy.number() as u32);
        let key = OwnPrivateKey::generate(world);

        let path = self.new.clone().unwrap_or_else(|| format!("{name}.toml").into());
        client_file::prepare(&path)
            .map_err(|failure| failure.hint("choose another file with --client-file"))?;
        if path.symlink_metadata().is_ok() {
            return Err(client_file::exists(&path));
        }

        let identity = recovery_key.admin_identity(world, &name, key)?;
        let record = RecoveryAdmin { key: identity.key_id(), name, host: Some(host.to_owned()) };
        Ok(Some(Administrator { record, key: Some(key), path, new: Some(identity) }))
    }
}

impl Administrator {
    /// Reads a client file, which must belong to an administrator of `node`'s cluster.
    fn named(path: &Path, node: &Identity) -> Result<Administrator, Failure> {
        let file = ClusterFile::find(path).map_err(ClientError::from)?;
        let identity = file.identity().map_err(ClientError::from)?;
        let peer = identity.peer();
        if peer.role != Role::Admin || peer.domain != node.peer().domain {
            let message = format!(
                "{} is not the client file of an administrator of this cluster",
                path.display()
            );
            return Err(Failure::usage(message).hint("specify another one with --admin"));
        }

        let key =
            file.key.read(IdentityPart::Key).ok().and_then(|pem| OwnPrivateKey::from_pem(&pem));
        let record = RecoveryAdmin { key: identity.key_id(), name: peer.name.clone(), host: None };
        Ok(Administrator { record, key, path: file.path, new: None })
    }

    /// Writes the client file of an administrator that the recovery created.
    ///
    /// Only such an administrator has a certificate in `self.new`. Any other has a client file
    /// already.
    pub(super) fn save(&self, machine: &MachineFile) -> Result<(), Failure> {
        let Some((identity, key)) = self.new.as_ref().zip(self.key) else { return Ok(()) };
        client_file::write(&self.path, machine.cluster, machine.metadata.clone(), identity, key)
    }
}
