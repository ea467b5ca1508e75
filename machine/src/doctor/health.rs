//! The health check of a container: quick enough to run every few seconds, and it writes nothing.

use super::{CheckResult, cluster, gateway};
use crate::directory::MachineDirectory;
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::ServiceLevel;
use dfs_transport::world::World;

/// Checks that the service runs, that all of its nodes respond, and that the cluster takes writes.
///
/// # Errors
/// The first of these that does not hold.
pub async fn check(world: &World, directory: &MachineDirectory) -> Result<(), Failure> {
    let file = directory.read()?;
    let locks =
        file.nodes.iter().map(|node| (node.name.to_string(), directory.node_lock(node.name)));
    for (name, lock) in
        [("the service".to_owned(), directory.service_lock())].into_iter().chain(locks)
    {
        if !lock.is_held()? {
            return Err(Failure::unavailable(format_args!("{name} is not running")));
        }
    }

    // A frozen process still holds its lock, so call each node.
    let nodes: Vec<_> = file
        .nodes
        .iter()
        .filter(|node| node.name.role != Role::Gateway)
        .map(|node| {
            (node.name.role, NodeAddress { node: node.name.id, address: file.address_of(node) })
        })
        .collect();
    let client = directory.client(world, &file)?;
    let (level, responses) = tokio::join!(
        client.admin().service_level(),
        cluster::check_outbound_ports(&client, &nodes)
    );
    client.close().await;
    let level = level?;

    let mut findings = vec![responses];
    for node in file.nodes_of(Role::Gateway) {
        findings.push(gateway::check(world, directory, &file, node).await?);
    }
    match findings.into_iter().find(|finding| finding.result == CheckResult::Problem) {
        Some(problem) => Err(Failure::unavailable(problem.text)),
        None if level < ServiceLevel::Writes => {
            Err(Failure::unavailable("too few storage or metadata nodes are working for a write"))
        }
        None => Ok(()),
    }
}
