//! `cluster add`, `cluster list` and `cluster forget`: the user's names for clusters.

use crate::command::connect::ClusterChoice;
use crate::view::output::{note, show};
use crate::view::table::Table;
use dfs_client::cluster::ClusterFile;
use dfs_client::failure::Failure;
use dfs_client::naming::cluster_name::{ClusterName, ClusterNames};
use dfs_client::{ClientError, ShellCommand, advice};
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;

/// The output of `cluster list`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterListReport {
    /// The clusters that have a name, in alphabetical order.
    clusters: Vec<NamedClusterReport>,
}

/// A cluster that has a name.
#[derive(Debug, Serialize, JsonSchema)]
struct NamedClusterReport {
    /// The name, for `--cluster` and `DFS_CLUSTER`.
    name: String,
    /// Path of the cluster directory or cluster file.
    path: String,
    /// True if commands without `--cluster` use this cluster.
    current: bool,
}

/// Gives a name to the cluster at `path`. Fails if no cluster file is found there.
pub fn add(name: &ClusterName, path: &Path) -> Result<(), Failure> {
    ClusterFile::find(path).map_err(ClientError::from)?;
    let path = std::path::absolute(path).map_err(Failure::cannot("find", path))?;
    ClusterNames::of_user()?.add(name, &path)?;

    note(format_args!(
        "to use it: {}, or {}",
        ShellCommand::of_option("--cluster", name.to_string()),
        ShellCommand::export("DFS_CLUSTER", name.to_string())
    ));
    Ok(())
}

/// Removes a name without changing its cluster.
pub fn forget(name: &ClusterName) -> Result<(), Failure> {
    let path = ClusterNames::of_user()?.forget(name)?;
    note(format_args!("forgot the name {name}; {} was not changed", path.display()));
    Ok(())
}

/// Prints the named clusters, and marks the one that commands use by default.
pub fn list(json: bool) -> Result<(), Failure> {
    let current = ClusterChoice::default().path().ok();
    let clusters =
        ClusterNames::of_user()?.all().into_iter().map(|(name, path)| NamedClusterReport {
            name: name.to_string(),
            path: path.display().to_string(),
            current: Some(path) == current,
        });
    let report = ClusterListReport { clusters: clusters.collect() };

    show(json, || &report, || text(&report))
}

fn text(report: &ClusterListReport) -> String {
    if report.clusters.is_empty() {
        return advice!("there are no named clusters; see {}\n", "cluster add --help").to_string();
    }
    let mut table = Table::new(["NAME", "CURRENT", "PATH"]);
    for NamedClusterReport { name, path, current } in &report.clusters {
        table.row([name, &if *current { "yes" } else { "" }, path]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_marks_the_current_cluster() {
        let cluster = NamedClusterReport {
            name: "prod".to_owned(),
            path: "/etc/dfs".to_owned(),
            current: true,
        };
        let report = ClusterListReport { clusters: vec![cluster] };
        assert_eq!(text(&report), "NAME  CURRENT  PATH\nprod  yes      /etc/dfs\n");
    }
}
