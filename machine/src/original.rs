//! Tells a machine from its clone. Both have the same keys, so the cluster would let the clone remove the nodes of the original.

use super::file::{MachineFile, MachineNode};
use dfs_client::ClusterNodes;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::id::Role;

/// Fails if the cluster knows a node of this machine at another address.
pub fn check(file: &MachineFile, node: &MachineNode, known: &ClusterNodes) -> Result<(), Failure> {
    let members = known.metadata.iter().map(|info| (Role::Metadata, info.address));
    let mut all = members.chain(known.storage.iter().map(|info| (Role::Storage, info.address)));
    let (name, own) = (node.name, file.address_of(node));
    match all.find(|(role, found)| (*role, found.node) == (name.role, name.id) && found.address != own) {
        None => Ok(()),
        Some((_, other)) => {
            let message = format!("the cluster knows {name} at {}, and not at {own}", other.address);
            Err(Failure::new(FailureKind::Refused, message).hint(
                "if this machine is a clone, `dfs-cli leave --force` resets it; if its address has changed, start the service",
            ))
        }
    }
}
