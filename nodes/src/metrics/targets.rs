//! The list of all nodes for Prometheus: <https://prometheus.io/docs/prometheus/latest/http_sd/>.

use dfs_actors::metadata::namespace::NamespaceServer;
use dfs_actors::runtime::metrics_endpoint::RenderTargets;
use dfs_core::host::DescribedNodes;
use dfs_core::id::Role;
use serde_json::{Value, json};
use std::sync::Arc;

/// Returns a function that lists the scrape targets that this metadata node knows.
///
/// The function returns `None` until a host has reported its nodes.
pub fn of(namespace: NamespaceServer) -> RenderTargets {
    Arc::new(move || {
        let storage_nodes = namespace.raft.storage_nodes();
        let nodes = storage_nodes.described();
        if nodes.0.is_empty() { None } else { Some(render_json(nodes)) }
    })
}

/// Renders the nodes that serve metrics in the JSON format of Prometheus' service discovery.
fn render_json(nodes: &DescribedNodes) -> String {
    let mut targets = Vec::new();

    for (name, description) in &nodes.0 {
        let Some(address) = description.node.metrics else { continue };

        // Name a storage node after its disk, if the disk is known.
        let instance = match nodes.disk(name.id) {
            Some(disk) if name.role == Role::Storage => disk.to_string(),
            _ => name.to_string(),
        };
        let labels = json!({ "instance": instance, "machine": description.host });
        targets.push(json!({ "targets": [address.to_string()], "labels": labels }));
    }

    Value::Array(targets).to_string()
}
