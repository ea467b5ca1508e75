//! The hosts, each with its disks, its metadata nodes and its gateways.

use super::element::{card, node_link, table};
use super::nodes::{fill, member_badge, storage_tone};
use super::tone::Tone;
use crate::route::Route;
use dfs_client::ClusterNodes;
use dfs_client::report::words::{gateway_state, storage_state};
use dfs_core::id::NodeName;
use dfs_core::wire::metadata::{GatewayInfo, MetadataNodeInfo, StorageLoad, StorageNodeInfo};
use maud::{Markup, html};
use std::collections::BTreeMap;

#[derive(Default)]
struct Host<'n> {
    disks: Vec<&'n StorageNodeInfo>,
    members: Vec<&'n MetadataNodeInfo>,
    gateways: Vec<&'n GatewayInfo>,
}

pub fn list(nodes: &ClusterNodes) -> Markup {
    let mut hosts: BTreeMap<&str, Host<'_>> = BTreeMap::new();
    for node in &nodes.storage {
        hosts.entry(&node.location.host).or_default().disks.push(node);
    }
    for (host, node) in nodes.metadata.iter().filter_map(|node| Some((node.host.as_deref()?, node))) {
        hosts.entry(host).or_default().members.push(node);
    }
    for node in &nodes.gateways {
        hosts.entry(&node.host).or_default().gateways.push(node);
    }
    let headings = [("Host", ""), ("Disks", ""), ("Fill", "minor"), ("Metadata and S3", "")];
    let rows = html! { @for (name, host) in &hosts { (row(name, host)) } };
    html! { @if !hosts.is_empty() { (card("Hosts", hosts.len().to_string(), table("Hosts", &headings, rows))) } }
}

fn row(name: &str, host: &Host<'_>) -> Markup {
    let sum = |bytes: fn(StorageLoad) -> u64| host.disks.iter().filter_map(|disk| disk.load).map(bytes).sum();
    let load = StorageLoad {
        chunk_bytes: sum(|it| it.chunk_bytes),
        available_bytes: sum(|it| it.available_bytes),
        ..Default::default()
    };
    html! {
        tr {
            th scope="row" { (name) }
            td.wrap {
                @for disk in &host.disks {
                    @let (node, tone) = (NodeName::storage(disk.address.node), storage_tone(disk));
                    @let label = disk.disk.as_ref().map_or_else(|| node.to_string(), |it| it.disk.directory.clone());
                    a href=(Route::Node(node)) {
                        (tone.badge(if tone == Tone::Good { label } else { format!("{label}: {}", storage_state(disk)) }))
                    } " "
                }
            }
            td.minor { @if host.disks.iter().any(|disk| disk.load.is_some()) { (fill(&load)) } }
            td.wrap {
                @for member in &host.members { div { (node_link(NodeName::metadata(member.address.node))) " " (member_badge(member)) } }
                @for gateway in &host.gateways {
                    @let tone = gateway.is_running.map_or(Tone::Muted, |runs| if runs { Tone::Good } else { Tone::Critical });
                    div title=(gateway.address.address) { "gateway-" (gateway.address.node) " " (tone.badge(gateway_state(gateway))) }
                }
            }
        }
    }
}
