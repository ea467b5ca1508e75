//! The client file that `init`, `join` and `certs admin` write for the user who runs them.

use crate::lab::launcher::Layout;
use crate::local::base_directory::BaseDirectory;
use crate::machine::directory::MachineArgs;
use crate::view::output::note;
use clap::Args;
use dfs_client::cluster::{ClusterFile, FILE_NAME, Pem};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, local_file};
use dfs_core::id::ClusterId;
use dfs_transport::address::HostAddress;
use dfs_transport::identity::Identity;
use dfs_transport::key::{OwnKey, certificates_pem};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
pub struct OwnFileArgs {
    /// Where to write the client file [default: ~/.config/dfs/client.toml, which commands use without --cluster]
    #[arg(long, value_name = "FILE")]
    pub client_file: Option<PathBuf>,
}

/// Returns the path of the client file that commands use if no cluster is given and there is no local one.
pub fn default_path() -> Result<PathBuf, Failure> {
    Ok(BaseDirectory::Configuration.path()?.join(FILE_NAME))
}

impl OwnFileArgs {
    /// Returns the path of the file, after checking that it can be written. Creates its directory.
    pub fn prepare(&self) -> Result<PathBuf, Failure> {
        let path = self.client_file.clone().map_or_else(default_path, Ok)?;
        let directory = local_file::directory_of(&path);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        let checked = created.and_then(|()| Ok(accessat(CWD, directory, Access::WRITE_OK, AtFlags::EACCESS)?));
        checked.map_err(|cause| Failure::local_file("write to", directory, &cause))?;
        Ok(path)
    }
}

/// Returns the failure for a file that is in the way.
pub fn exists(path: &Path) -> Failure {
    Failure::new(FailureKind::AlreadyExists, format_args!("{} already exists", path.display()))
        .hint("choose another file with --client-file")
}

/// Writes a client file with mode 0600.
pub fn write(
    path: &Path,
    cluster: ClusterId,
    addresses: Vec<HostAddress>,
    identity: &Identity,
    key: OwnKey,
) -> Result<(), Failure> {
    let [ca, certificate, key] =
        [certificates_pem([identity.root()]), identity.certificate_pem(), key.to_pem()].map(Pem::Text);
    let file = ClusterFile { path: path.to_owned(), cluster: Some(cluster), addresses, ca, certificate, key };
    let values = toml::to_string(&file).map_err(|error| Failure::new(FailureKind::Other, error))?;
    let text = format!(
        "# The client file of {}, with the private key {}. Keep it secret, with mode 0600.\n\
         # Commands renew its certificate and its addresses by themselves.\n{values}",
        identity.peer().name,
        identity.key_id()
    );
    local_file::replace(path, text.as_bytes(), 0o600)
}

/// Tells the cluster that the key of `client` was made on this machine, if that is one of its hosts and this user can see that.
pub async fn record_host(client: &Client, machine: &MachineArgs, cluster: ClusterId) {
    let Some(host) = machine.host_in(cluster) else { return };
    if let Err(error) = client.admin().set_key_host(&host).await {
        note(format_args!("warning: this key will not end when the host {host} is removed: {error}"));
    }
}

/// Says how commands use a new client file.
pub fn report(path: &Path, identity: &Identity) {
    let has_local = Layout::default_directory().is_ok_and(|local| local.join(FILE_NAME).exists());
    let is_default = default_path().is_ok_and(|default| default == path) && !has_local;
    let usage = if is_default {
        "commands use it by default".to_owned()
    } else {
        format!("use it with --cluster {}", path.display())
    };
    note(format_args!("wrote the client file of {} to {}; {usage}", identity.peer().name, path.display()));
}
