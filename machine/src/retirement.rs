//! Takes storage nodes of this machine out of the cluster, for `disks remove` and `leave`.
//!
//! The cluster can remove only a node that has registered. An unregistered node could still
//! register later and receive data, so the command holds that node's lock to keep it from starting.

use crate::directory::MachineDirectory;
use crate::file::MachineNode;
use crate::system::Lock;
use crate::{drain, label};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::blocking;
use dfs_client::{Client, ClientError, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::NodeMode;
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a node that has just started may need to register.
pub const REGISTER_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause between two checks of a node's registration.
pub const RETRY: Duration = Duration::from_millis(500);
/// The timeout for reading the label of a disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);

/// What the cluster knows about a node.
enum Registration {
    Registered,
    Removed,
    /// The cluster does not know the node, and it cannot register while this lock is held.
    Prevented(Lock),
}

/// How a node has left the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// All its chunks are fully replicated elsewhere, so its disk can be wiped.
    Drained,
    /// Another command removed it. Its disk may hold the only replicas of some chunks.
    Earlier,
    /// It never registered, and no longer can.
    Unregistered,
}

/// The result of removing storage nodes from the cluster.
pub struct Retirement {
    /// How each node has left.
    pub removals: BTreeMap<NodeName, Removal>,
    /// The locks that keep unregistered nodes from starting.
    ///
    /// Hold them until those nodes' keys are deleted.
    pub locks: Vec<Lock>,
}

/// Drains and removes these storage nodes.
///
/// Do not hold the lock of the machine meanwhile: a drain may need `disks add` or `certs renew`.
pub async fn retire(
    world: &World,
    directory: &MachineDirectory,
    client: &Client,
    nodes: &[&MachineNode],
) -> Result<Retirement, Failure> {
    let ids: Vec<_> = nodes.iter().map(|node| node.name.id).collect();
    // Check first that the cluster can spare all these nodes, because the loop below may already
    // start draining some of them.
    client.admin().check_retirement(&ids, NodeMode::Draining).await?;
    client.admin().check_space(&ids).await?;

    let storage_nodes = client.admin().nodes().await?.storage;
    let mut registered_nodes = Vec::new();
    let mut locks = Vec::new();
    // Each node counts as removed by an earlier command, unless the steps below find otherwise.
    let mut removals: BTreeMap<_, _> =
        nodes.iter().map(|node| (node.name, Removal::Earlier)).collect();

    for node in nodes {
        let is_listed = storage_nodes.iter().any(|info| info.address.node == node.name.id);
        let registration = if is_listed {
            Registration::Registered
        } else {
            drain_or_lock(directory, client, node.name).await?
        };
        match registration {
            Registration::Registered => registered_nodes.push(node.name),
            Registration::Removed => {}
            // The node never registered, and `lock` now keeps it from starting.
            Registration::Prevented(lock) => {
                check_unused(world, directory, node).await?;
                locks.push(lock);
                removals.insert(node.name, Removal::Unregistered);
            }
        }
    }

    drain::begin_drains(client, &registered_nodes, directory.program.notes).await?;
    for node in &registered_nodes {
        match drain::follow_drain(client, *node, directory.program.notes).await {
            Ok(()) => {
                removals.insert(*node, Removal::Drained);
            }
            // Another command removed the node meanwhile.
            Err(failure) if failure.kind == FailureKind::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }

    for node in registered_nodes {
        client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
    }
    Ok(Retirement { removals, locks })
}

/// Starts draining a node if it has registered, or locks it if it is not running.
///
/// The lock keeps an unregistered node from starting and receiving data. If the node is running but
/// has not registered yet, this waits.
async fn drain_or_lock(
    directory: &MachineDirectory,
    client: &Client,
    node: NodeName,
) -> Result<Registration, Failure> {
    let deadline = Instant::now() + REGISTER_TIMEOUT;
    while Instant::now() < deadline {
        // Take the lock before asking, so that the node cannot register right after the cluster
        // reports it as unknown.
        let lock = directory.node_lock(node).try_acquire().await?;
        match client.admin().set_node_mode(node.id, NodeMode::Draining).await {
            Ok(()) => return Ok(Registration::Registered),
            Err(ClientError::Refused(Refusal::NodeRemoved)) => return Ok(Registration::Removed),
            // The node has not registered. After a recovery from an older backup, the cluster
            // reports that as `NotPermitted`, because it does not know that the node belongs to
            // this host.
            Err(ClientError::Refused(Refusal::UnknownNode | Refusal::NotPermitted)) => match lock {
                Some(lock) => return Ok(Registration::Prevented(lock)),
                None => sleep(RETRY).await,
            },
            Err(error) => return Err(error.into()),
        }
    }

    Err(registration_timeout(node))
}

/// Returns the error for a node whose lock another process holds, but which did not register in
/// time.
pub fn registration_timeout(node: NodeName) -> Failure {
    Failure::unavailable(format_args!(
        "{node} has not registered, but it is running or another command is removing it"
    ))
    .hint(advice!(
        "see {}; if the node hangs, restart the service without its disk, and run this again",
        "doctor"
    ))
}

/// Fails if a node that the cluster does not know has already used its disk.
///
/// That happens after a recovery from an older backup. An unreadable disk counts as used.
pub async fn check_unused(
    world: &World,
    directory: &MachineDirectory,
    node: &MachineNode,
) -> Result<(), Failure> {
    let data = directory.data_of(node).unwrap_or_default();
    let system = directory.system.clone();
    let was_accepted =
        timeout(DISK_TIMEOUT, blocking(world, move || label::is_settled(&*system, &data))).await;

    // The disk is unused only if the check finished in time, succeeded, and found that no cluster
    // has accepted the disk.
    if matches!(was_accepted, Ok(Ok(Ok(false)))) {
        return Ok(());
    }

    Err(Failure::refused(format_args!(
        "the cluster does not know {}, but its disk may contain chunks",
        node.name
    ))
    .hint(
        "start the service, and run this again when the node is alive; to abandon the chunks, \
         unmount the disk",
    ))
}
