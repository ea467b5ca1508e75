//! The state of a local cluster as JSON.

use super::LocalNode;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `cluster status`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LocalClusterReport {
    /// The cluster directory.
    directory: String,
    /// The nodes of the local cluster.
    nodes: Vec<LocalNodeReport>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct LocalNodeReport {
    /// The name, such as `metadata-1`.
    name: String,
    /// Where the node listens: a TCP address for a gateway, otherwise a UDP address.
    address: String,
    /// The id of its process; null if the node is not running.
    pid: Option<i32>,
    /// The path of its log file.
    log: String,
}

impl LocalClusterReport {
    /// Describes the cluster in `directory`.
    #[must_use]
    pub fn new(directory: &str, nodes: &[LocalNode]) -> LocalClusterReport {
        let node = |node: &LocalNode| LocalNodeReport {
            name: node.name.to_string(),
            address: node.address.to_string(),
            pid: node.pid,
            log: node.log.display().to_string(),
        };
        LocalClusterReport {
            directory: directory.to_owned(),
            nodes: nodes.iter().map(node).collect(),
        }
    }
}
