//! The client file that `init`, `join` and `certs admin` write for the user who runs them.
//!
//! A [`ClientFileRequest`] issues a client file for someone else.

mod issue;

pub use issue::{ClientFileRequest, IssuedClientFile, PreparedClientFile, authority_directory};

use crate::Notes;
use crate::directory::host_in;
use dfs_client::cluster::{ClusterFile, Pem};
use dfs_client::failure::Failure;
use dfs_client::{Client, local_file};
use dfs_core::types::id::ClusterId;
use dfs_transport::address::HostAddress;
use dfs_transport::identity::Identity;
use dfs_transport::key::{OwnPrivateKey, certificates_pem};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::path::Path;

/// Creates the client file's directory, and checks that it is writable.
///
/// Fails if the caller is root, and another account can redirect the directory's path.
pub fn prepare(path: &Path) -> Result<(), Failure> {
    let directory = local_file::directory_of(path);
    let cannot_write = |cause: std::io::Error| Failure::local_file("write to", directory, &cause);

    crate::route::create_directories(directory, 0o700)?;
    accessat(CWD, directory, Access::WRITE_OK, AtFlags::EACCESS)
        .map_err(|errno| cannot_write(errno.into()))
}

/// Returns the error for a client file that already exists.
pub fn exists(path: &Path) -> Failure {
    Failure::already_exists(format_args!("{} already exists", path.display()))
        .hint("choose another file with --client-file")
}

/// Writes a user's client file, which holds the cluster's addresses and the user's credentials.
///
/// Only the owner can read the file, because it contains the private key.
pub fn write(
    path: &Path,
    cluster: ClusterId,
    addresses: Vec<HostAddress>,
    identity: &Identity,
    key: OwnPrivateKey,
) -> Result<(), Failure> {
    let file = ClusterFile {
        path: path.to_owned(),
        cluster: Some(cluster),
        addresses,
        ca: Pem::Text(certificates_pem([identity.root()])),
        certificate: Pem::Text(identity.certificate_pem()),
        key: Pem::Text(key.to_pem()),
    };

    let values = toml::to_string(&file).map_err(Failure::other)?;
    let text = format!(
        "# The client file of {}, with the private key {}. Keep it secret, with mode 0600.\n# \
         Commands renew its certificate and its addresses automatically.\n{values}",
        identity.peer().name,
        identity.key_id()
    );
    local_file::replace(path, text.as_bytes(), 0o600)
}

/// Ties the client's key to this host, so that removing the host revokes the key.
///
/// Does nothing unless this user can read the state directory `machine`, and it shows that this
/// host belongs to `cluster`. A failure only prints a warning.
pub async fn record_host(client: &Client, machine: &Path, cluster: ClusterId, notes: Notes) {
    let Some(host) = host_in(machine, cluster) else { return };
    if let Err(error) = client.admin().set_key_host(&host).await {
        notes.tell(format_args!(
            "warning: this key will not be revoked when the host {host} is removed: {error}"
        ));
    }
}
