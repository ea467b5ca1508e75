//! The service's connection to its cluster.
//!
//! It reports the machine's state to the leader, and tracks the metadata nodes' addresses.

use super::reporter::Reporter;
use super::{ServiceState, TICK};
use crate::directory::MachineDirectory;
use crate::file::MachineFile;
use dfs_client::Client;
use dfs_client::failure::Failure;
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::id::Role;
use dfs_core::wire::NodeAddress;
use dfs_transport::world::{Scope, World};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often the service asks for the addresses of the metadata nodes.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after [`update_members`] fails.
const MEMBERS_BACKOFF: Backoff = Backoff::new(250, 30_000);

/// The host's client, and the reporter that uses it.
pub(super) struct ClusterLink {
    client: Client,
    reporter: Reporter,
}

impl ClusterLink {
    /// Tells the metadata leader that this machine is shutting down on purpose.
    pub(super) async fn announce_shutdown(&self) {
        self.reporter.announce_shutdown(&self.client).await;
    }
}

/// Reports this machine's state to the leader, and tracks the metadata nodes' addresses.
///
/// Returns only if it cannot create a client.
///
/// The client's tasks belong to `scope`. If one of them fails, only this actor restarts, with a new
/// client.
pub(super) async fn run(service: Arc<ServiceState>, scope: Scope) -> Failure {
    let world = service.world.with_scope(scope);
    let directory = &service.directory;
    let mut changes = service.file.subscribe();
    let mut link = service.link.lock().await;

    // If this actor was restarted, drop the previous client without closing it. Closing needs the
    // client's background tasks, which died in the failure.
    *link = None;

    // Create a new client whenever the nodes in `machine.toml` change, because the addresses or the
    // keys may have changed with them.
    loop {
        let file = changes.borrow_and_update().clone();
        let client = match directory.client(&world, &file) {
            Ok(client) => client,
            Err(failure) => return failure,
        };

        let reporter = Reporter::new(directory, file.clone());
        let old_link = link.take();
        let ClusterLink { client, reporter } = link.insert(ClusterLink { client, reporter });
        if let Some(old_link) = old_link {
            old_link.client.close().await;
        }

        tokio::select! {
            biased;
            _ = changes.changed() => {}
            () = track_members(&world, directory, &file, client) => {}
            () = reporter.run(client, service.down_nodes.subscribe()) => {}
        }
    }
}

/// Periodically synchronises `machine.toml` with the Raft membership. Never returns.
///
/// Retries with a back-off after failures.
async fn track_members(
    world: &World,
    directory: &MachineDirectory,
    file: &MachineFile,
    client: &Client,
) {
    let mut failures = 0;
    loop {
        let mut pause = MEMBERS_INTERVAL;
        match update_members(directory, file, client).await {
            Ok(()) => failures = 0,
            Err(failure) => {
                failures += 1;
                pause = MEMBERS_BACKOFF.after(failures, world.entropy.number());
                // Log only once the back-off has grown, because failures are normal while the nodes
                // start.
                if pause > 10 * TICK {
                    tracing::warn!("{}", failure.message);
                }
            }
        }

        sleep(pause).await;
    }
}

/// Saves the Raft members' addresses in `machine.toml`, and adds this machine's nodes to Raft.
///
/// Each local metadata node that is not a member yet is added. If one fails, the others are still
/// tried, and the last error is returned.
async fn update_members(
    directory: &MachineDirectory,
    machine_file: &MachineFile,
    client: &Client,
) -> Result<(), Failure> {
    let members = client.admin().members().await?;
    directory.update(machine_file, |file| file.set_members(&members)).await?;

    let mut outcome = Ok(());
    let new_nodes = machine_file
        .nodes_of(Role::Metadata)
        .filter(|node| members.iter().all(|member| member.node != node.name.id));
    for node in new_nodes {
        let name = node.name;
        let address = machine_file.address_of(node);
        if let Err(error) =
            client.admin().add_metadata_node(NodeAddress { node: name.id, address }).await
        {
            let failure = Failure::from(error);
            outcome = Err(Failure {
                message: format!("{name} is not a member: {}", failure.message),
                ..failure
            });
            continue;
        }

        tracing::info!("{name} joined the metadata cluster");
        directory.update(machine_file, |file| file.metadata.push(address.into())).await?;
    }
    outcome
}
