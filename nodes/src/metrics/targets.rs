//! The list of all nodes for Prometheus: <https://prometheus.io/docs/prometheus/latest/http_sd/>.

use dfs_actors::metadata::namespace::MetadataParts;
use dfs_actors::runtime::metrics_endpoint::RenderTargets;
use dfs_client::advice;
use dfs_core::model::{DescribedNodes, HostedNode};
use dfs_core::types::id::Role;
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

const NO_REPORTS: &str = "no targets: no host has reported its nodes yet\n";

/// Returns a function that lists the scrape targets that this metadata node knows.
pub fn of(metadata: MetadataParts) -> RenderTargets {
    Arc::new(move || {
        let storage_nodes = metadata.raft.storage_nodes();
        render_json(storage_nodes.described(), metadata.raft.has_remote_metrics())
    })
}

/// Returns the address from which Prometheus should read a node's metrics.
fn scrape_address(node: &HostedNode, has_remote_metrics: bool) -> Option<SocketAddr> {
    let default_address = SocketAddr::from((Ipv4Addr::LOCALHOST, node.address.port()));
    let is_local_only = node.metrics.is_none_or(|address| address == default_address);

    // A gateway serves S3 on its own address, so it always needs `metrics_listen`.
    if has_remote_metrics && is_local_only && node.name.role != Role::Gateway {
        Some(node.address)
    } else {
        node.metrics
    }
}

/// Renders the targets in the JSON format of Prometheus' service discovery.
///
/// If there are none, returns an explanation for the operator.
fn render_json(nodes: &DescribedNodes, has_remote_metrics: bool) -> Result<String, String> {
    if nodes.0.is_empty() {
        return Err(NO_REPORTS.to_owned());
    }

    let mut targets = Vec::new();
    for (name, description) in &nodes.0 {
        let Some(address) = scrape_address(&description.node, has_remote_metrics) else { continue };

        // Name a storage node after its disk, if the disk is known.
        let instance = match nodes.disk(name.id) {
            Some(disk) if name.role == Role::Storage => disk.to_string(),
            _ => name.to_string(),
        };
        let labels = json!({ "instance": instance, "machine": description.host });
        targets.push(json!({ "targets": [address.to_string()], "labels": labels }));
    }

    if targets.is_empty() {
        let advice = advice!("run {}", "settings set remote_metrics=1");
        return Err(format!("no targets: the nodes serve metrics only on loopback; {advice}\n"));
    }
    Ok(Value::Array(targets).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::model::HostDescription;

    #[test]
    fn nodes_with_default_settings_are_targets_only_with_remote_metrics() {
        let node = |name: &str, address: &str| HostedNode {
            name: name.parse().unwrap(),
            address: address.parse().unwrap(),
            metrics: None,
            disk: None,
        };
        let nodes = vec![node("storage-1", "10.0.0.1:7002"), node("gateway-1", "10.0.0.1:9000")];
        let host = HostDescription { nodes, ..HostDescription::default() };
        let nodes = DescribedNodes::new([("oak".to_owned(), host)]);

        assert!(render_json(&nodes, false).unwrap_err().contains("only on loopback"));
        let json = render_json(&nodes, true).unwrap();
        assert!(json.contains("10.0.0.1:7002") && !json.contains("gateway"), "{json}");
    }
}
