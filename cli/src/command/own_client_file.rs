//! Where `init`, `join` and `certs admin` write the client file for the user who runs them.

use crate::view::output::note;
use clap::Args;
use dfs_client::cluster::FILE_NAME;
use dfs_client::failure::Failure;
use dfs_client::naming::base_directory::{BaseDirectory, local_cluster};
use dfs_transport::identity::Identity;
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
    pub fn path(&self) -> Result<PathBuf, Failure> {
        self.client_file.clone().map_or_else(default_path, Ok)
    }

    /// Returns the path of the file, after checking that it can be written. Creates its directory.
    pub fn prepare(&self) -> Result<PathBuf, Failure> {
        self.path().and_then(|path| dfs_machine::client_file::prepare(&path).map(|()| path))
    }
}

/// Says how commands use a new client file.
pub fn report(path: &Path, identity: &Identity) {
    let has_local = local_cluster().is_ok_and(|local| local.join(FILE_NAME).exists());
    let is_default = default_path().is_ok_and(|default| default == path) && !has_local;
    let usage = if is_default {
        "commands use it by default".to_owned()
    } else {
        format!("use it with --cluster {}", path.display())
    };
    note(format_args!("wrote the client file of {} to {}; {usage}", identity.peer().name, path.display()));
}
