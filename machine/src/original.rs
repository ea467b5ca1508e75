//! Detects that a machine is a clone of another one.
//!
//! Both have the same keys, so the cluster would let the clone remove the original's nodes.

use super::file::{MachineFile, MachineNode};
use dfs_client::failure::Failure;
use dfs_client::{ClusterNodes, advice};
use dfs_core::types::id::Role;

/// Fails if the cluster knows a node of this machine at another address.
///
/// This machine may then be a clone, which must not remove the original machine's nodes.
pub fn check(
    file: &MachineFile,
    node: &MachineNode,
    cluster_nodes: &ClusterNodes,
) -> Result<(), Failure> {
    let members = cluster_nodes.metadata.iter().map(|info| (Role::Metadata, info.address));
    let mut all_nodes =
        members.chain(cluster_nodes.storage.iter().map(|info| (Role::Storage, info.address)));
    let name = node.name;
    let own_address = file.address_of(node);

    let conflict = all_nodes.find(|(role, entry)| {
        *role == name.role && entry.node == name.id && entry.address != own_address
    });
    let Some((_, entry)) = conflict else { return Ok(()) };

    let message = format!("the cluster knows {name} at {}, not at {own_address}", entry.address);
    Err(Failure::refused(message).hint(advice!(
        "if this machine is a clone, {} resets it; if its address has changed, start the service",
        "leave --force"
    )))
}
