//! Where `init`, `join` and `certs admin` write the client file for the user who runs them.

use crate::view::output::note;
use clap::Args;
use dfs_client::ShellCommand;
use dfs_client::cluster::FILE_NAME;
use dfs_client::failure::Failure;
use dfs_client::naming::base_directory::{BaseDirectory, local_cluster};
use dfs_transport::identity::Identity;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
pub struct OwnFileArgs {
    /// Where to write the client file [default: ~/.config/dfs/client.toml, which commands use
    /// without --cluster]
    #[arg(long, value_name = "FILE")]
    pub client_file: Option<PathBuf>,
}

/// Returns the path of the user's default client file.
///
/// Commands use it if no cluster is given and there is no local cluster.
pub fn default_path() -> Result<PathBuf, Failure> {
    Ok(BaseDirectory::Configuration.path()?.join(FILE_NAME))
}

impl OwnFileArgs {
    /// Returns the path from `--client-file`, or else the default path.
    pub fn path(&self) -> Result<PathBuf, Failure> {
        self.client_file.clone().map_or_else(default_path, Ok)
    }

    /// Creates the file's directory, checks that the file can be written, and returns its path.
    pub fn prepare(&self) -> Result<PathBuf, Failure> {
        let path = self.path()?;
        dfs_machine::client_file::prepare(&path)?;
        Ok(path)
    }
}

/// Prints where a new client file was written, and how to use it.
pub fn report(path: &Path, identity: &Identity) {
    // A local test cluster takes precedence over the default client file.
    let has_local_cluster = local_cluster().is_ok_and(|local| local.join(FILE_NAME).exists());
    let is_default = default_path().is_ok_and(|default| default == path) && !has_local_cluster;
    let usage = if is_default {
        "commands use it by default".to_owned()
    } else {
        format!("use it with {}", ShellCommand::of_option("--cluster", path.as_os_str()))
    };

    note(format_args!(
        "wrote the client file for {} to {}; {usage}",
        identity.peer().name,
        path.display()
    ));
}
