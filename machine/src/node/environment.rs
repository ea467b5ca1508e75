//! Sets up a node in this process, for `dfs-cli node`, `init` and `meta recover`.

use crate::format;
use crate::system::Linux;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::format::build::Build;
use dfs_nodes::settings::{MetricsListen, NodeSettings};
use dfs_nodes::settings::{SettingsError, SettingsFile, Sources};
use dfs_nodes::{Environment, EnvironmentError, Node};
use dfs_transport::small_file;
use std::path::Path;

/// Opens the identity, the data directory and the metrics port of a node.
pub fn open(settings: &NodeSettings, build: Build) -> Result<Environment, Failure> {
    format::check_data(&Linux, &settings.data, build.levels)?;
    Environment::production(settings, build).map_err(environment_failure)
}

/// Opens a node's identity and data directory, but no metrics port.
///
/// This suits a node that runs only for the duration of a command.
pub fn open_without_metrics(settings: &NodeSettings, build: Build) -> Result<Environment, Failure> {
    open(&NodeSettings { metrics_listen: MetricsListen::Off, ..settings.clone() }, build)
}

/// Runs a metadata node during `work`, so that `init` and `meta recover` can send it requests.
///
/// When this returns, another process can take the port and the data directory of the node.
pub async fn with_node<T>(
    settings: NodeSettings,
    build: Build,
    work: impl AsyncFnOnce(&Node) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let environment = open_without_metrics(&settings, build)?;
    let scope = environment.world.scope.clone();
    let node = dfs_nodes::start(settings, environment).await.map_err(Failure::other)?;

    let outcome = work(&node).await;

    scope.enter(node.stop()).await;
    scope.wait_until_idle().await;
    outcome
}

/// Converts an [`EnvironmentError`] into a failure of the matching kind.
fn environment_failure(error: EnvironmentError) -> Failure {
    let kind = match &error {
        EnvironmentError::Settings(_) => FailureKind::Usage,
        EnvironmentError::Identity(_)
        | EnvironmentError::Data { .. }
        | EnvironmentError::Audit { .. } => FailureKind::LocalFile,
        EnvironmentError::Metrics { .. } => FailureKind::Other,
    };
    Failure::new(kind, error)
}

/// Loads the settings of a node that runs without the service.
///
/// `parse` receives the `config` file, the environment variables and the command-line `flags`.
pub fn load_settings<T>(
    config: Option<&Path>,
    flags: Vec<(&'static str, String)>,
    parse: impl FnOnce(&Sources<'_>) -> Result<T, SettingsError>,
) -> Result<T, Failure> {
    let text = match config {
        Some(path) => small_file::read_text(path).map_err(Failure::cannot("read", path))?,
        None => String::new(),
    };

    let file = config.map(|path| SettingsFile { path, text: &text });
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        })
        .collect();

    let sources = Sources { file, environment, flags };
    parse(&sources).map_err(Failure::usage)
}
