//! Takes storage nodes of this machine out of the cluster, for `disks remove` and `leave`.
//!
//! The cluster can bar only a node that has registered. Any other one could still register and get data, so its lock keeps it from starting.

use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::machine::directory::MachineDirectory;
use crate::verb::admin::nodes::mode;
use dfs_client::{Client, ClientError};
use dfs_core::id::NodeName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::NodeMode;
use std::fs::File;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node that has just started may need to register.
const REGISTER_WITHIN: Duration = Duration::from_secs(15);
/// The pause between two questions whether it has.
const RETRY: Duration = Duration::from_millis(500);

/// What the cluster knows about a node.
enum Registration {
    Registered,
    Removed,
    /// The node has never registered, and cannot while this lock is held.
    Prevented(File),
}

/// Drains and removes these storage nodes. Returns the locks of those that have never registered; keep them until their keys are deleted.
///
/// Do not hold the lock of the machine meanwhile: a drain may need `disks add` or `certs renew`.
pub async fn retire(directory: &MachineDirectory, client: &Client, nodes: &[NodeName]) -> Result<Vec<File>, Failure> {
    let ids: Vec<_> = nodes.iter().map(|node| node.id).collect();
    client.admin().check_retirement(&ids, NodeMode::Draining).await?;
    let listed = client.admin().nodes().await?.storage;
    let (mut registered, unlisted): (Vec<NodeName>, Vec<NodeName>) =
        nodes.iter().partition(|node| listed.iter().any(|info| info.address.node == node.id));
    let mut locks = Vec::new();
    for node in unlisted {
        match settle(directory, client, node).await? {
            Registration::Registered => registered.push(node),
            Registration::Removed => {}
            Registration::Prevented(lock) => locks.push(lock),
        }
    }
    mode::begin_drains(client, &registered).await?;
    for node in &registered {
        mode::follow_drain(client, *node).await?;
    }
    for node in registered {
        client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
    }
    Ok(locks)
}

/// Waits until a node has registered or does not run. One that has registered begins to drain.
async fn settle(directory: &MachineDirectory, client: &Client, node: NodeName) -> Result<Registration, Failure> {
    let end = Instant::now() + REGISTER_WITHIN;
    while Instant::now() < end {
        // The lock comes first, so that the reply stays true.
        let lock = directory.node_lock(node).try_acquire().await?;
        match (client.admin().set_node_mode(node.id, NodeMode::Draining).await, lock) {
            (Ok(()), _) => return Ok(Registration::Registered),
            (Err(ClientError::Refused(Refusal::NodeRemoved)), _) => return Ok(Registration::Removed),
            (Err(ClientError::Refused(Refusal::UnknownNode)), Some(lock)) => return Ok(Registration::Prevented(lock)),
            (Err(ClientError::Refused(Refusal::UnknownNode)), None) => sleep(RETRY).await,
            (Err(error), _) => return Err(error.into()),
        }
    }
    Err(Failure::new(Exit::Unavailable, format_args!("{node} runs but has not registered, so it could still get data"))
        .hint("see `dfs-cli doctor`; or restart the service without its disk, and run this again"))
}
