//! Drives `dfs-cli mirror` for the directory `projects`.

use crate::cluster::{Cluster, CommandResult, wait_until};
use serde_json::Value;

/// Runs a command line whose arguments have no spaces.
pub fn run(cluster: &Cluster, line: &str) -> CommandResult {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

/// Allows another site to mirror `projects`, and returns the invitation.
pub fn allow(cluster: &Cluster, site: &str) -> String {
    run(cluster, &format!("mirror allow projects {site}")).succeeds().stdout.trim().to_owned()
}

pub fn status(cluster: &Cluster) -> Value {
    cluster.json(&["mirror", "status"])
}

/// Waits until the mirror's latest snapshot contains a file.
pub fn wait_for_file(cluster: &Cluster, name: &str) {
    wait_until(name, || run(cluster, &format!("stat projects/.snapshots/latest/{name}")).code == 0);
}
