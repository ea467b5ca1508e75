//! Sets up a node in this process: for `node`, and for a moment in `init` and `meta recover`.

use dfs_client::failure::{Failure, FailureKind};
use dfs_core::build::Build;
use dfs_nodes::settings::{MetricsListen, NodeSettings};
use dfs_nodes::{Environment, EnvironmentError, Node};

/// Opens the identity, the data directory and the metrics port of a node.
pub fn open(settings: &NodeSettings, build: Build) -> Result<Environment, Failure> {
    Environment::production(settings, build).map_err(unusable)
}

/// Like [`open`], for a node that lives only during a command.
pub fn open_without_metrics(settings: &NodeSettings, build: Build) -> Result<Environment, Failure> {
    open(&NodeSettings { metrics_listen: MetricsListen::Off, ..settings.clone() }, build)
}

/// Runs a metadata node while `work` runs. That is how `init` and `meta recover` give it its first entries.
pub async fn with_node<T>(
    settings: NodeSettings,
    build: Build,
    work: impl AsyncFnOnce(&Node) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let environment = open_without_metrics(&settings, build)?;
    let scope = environment.world.scope.clone();
    let node =
        dfs_nodes::start(settings, environment).await.map_err(|error| Failure::new(FailureKind::Other, error))?;
    let outcome = work(&node).await;
    scope.enter(node.stop()).await;
    outcome
}

/// Converts the error of creating the environment of a node.
fn unusable(error: EnvironmentError) -> Failure {
    let kind = match &error {
        EnvironmentError::Settings(_) => FailureKind::Usage,
        EnvironmentError::Identity(_) | EnvironmentError::Data { .. } => FailureKind::LocalFile,
        EnvironmentError::Metrics { .. } => FailureKind::Other,
    };
    Failure::new(kind, error)
}
