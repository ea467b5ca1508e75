//! Takes storage nodes of this machine out of the cluster, for `disks remove` and `leave`.
//!
//! The cluster can bar only a node that has registered. Any other one could still register and get data, so its lock keeps it from starting.

use crate::directory::MachineDirectory;
use crate::file::MachineNode;
use crate::system::Lock;
use crate::{drain, label};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::local_file::blocking;
use dfs_client::{Client, ClientError};
use dfs_core::id::NodeName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::NodeMode;
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a node that has just started may need to register.
pub const REGISTER_WITHIN: Duration = Duration::from_secs(15);
/// The pause between two checks of its registration.
pub const RETRY: Duration = Duration::from_millis(500);
/// The timeout for reading the label of a disk.
const DISK_WITHIN: Duration = Duration::from_secs(10);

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
    /// All its chunks have their copies elsewhere, so its disk can be wiped.
    Drained,
    /// Another command had removed it. Its disk may have the only copies of chunks.
    Earlier,
    /// It has never registered, and cannot any more.
    Unregistered,
}

/// What [`retire`] has done.
pub struct Retirement {
    /// How each node has left.
    pub removals: BTreeMap<NodeName, Removal>,
    /// The locks of unregistered nodes. Keep them until their keys are deleted.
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
    // `begin_drains` checks this too, but `drain_or_lock` may begin a drain earlier.
    client.admin().check_retirement(&ids, NodeMode::Draining).await?;
    client.admin().check_space(&ids).await?;
    let listed = client.admin().nodes().await?.storage;
    let (mut registered, mut locks) = (Vec::new(), Vec::new());
    let mut removals: BTreeMap<_, _> = nodes.iter().map(|node| (node.name, Removal::Earlier)).collect();
    for node in nodes {
        let is_listed = listed.iter().any(|info| info.address.node == node.name.id);
        let registration =
            if is_listed { Registration::Registered } else { drain_or_lock(directory, client, node.name).await? };
        match registration {
            Registration::Registered => registered.push(node.name),
            Registration::Removed => {}
            Registration::Prevented(lock) => {
                check_unused(world, directory, node).await?;
                locks.push(lock);
                removals.insert(node.name, Removal::Unregistered);
            }
        }
    }
    drain::begin_drains(client, &registered, directory.program.notes).await?;
    for node in &registered {
        match drain::follow_drain(client, *node, directory.program.notes).await {
            Ok(()) => drop(removals.insert(*node, Removal::Drained)),
            // Another command has removed it.
            Err(failure) if failure.kind == FailureKind::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    for node in registered {
        client.admin().set_node_mode(node.id, NodeMode::Removed).await?;
    }
    Ok(Retirement { removals, locks })
}

/// Waits until a node has registered or does not run. One that has registered begins to drain.
async fn drain_or_lock(directory: &MachineDirectory, client: &Client, node: NodeName) -> Result<Registration, Failure> {
    let end = Instant::now() + REGISTER_WITHIN;
    while Instant::now() < end {
        // The lock comes first, so that the node cannot register after the reply.
        let lock = directory.node_lock(node).try_acquire().await?;
        match client.admin().set_node_mode(node.id, NodeMode::Draining).await {
            Ok(()) => return Ok(Registration::Registered),
            Err(ClientError::Refused(Refusal::NodeRemoved)) => return Ok(Registration::Removed),
            // After a recovery from an older backup, the cluster may not even know that the node is of this host.
            Err(ClientError::Refused(Refusal::UnknownNode | Refusal::NotPermitted)) => match lock {
                Some(lock) => return Ok(Registration::Prevented(lock)),
                None => sleep(RETRY).await,
            },
            Err(error) => return Err(error.into()),
        }
    }
    Err(registration_timeout(node))
}

/// Returns the error for a locked node that has not registered in time.
pub fn registration_timeout(node: NodeName) -> Failure {
    Failure::new(
        FailureKind::Unavailable,
        format_args!("{node} has not registered, but it runs or another command removes it"),
    )
    .hint("see `dfs-cli doctor`; if the node hangs, restart the service without its disk, and run this again")
}

/// Fails if a node that the cluster does not know has used its disk. That happens after a recovery from an older backup.
/// A disk that cannot be read counts as used.
pub async fn check_unused(world: &World, directory: &MachineDirectory, node: &MachineNode) -> Result<(), Failure> {
    let (data, system) = (directory.data_of(node).unwrap_or_default(), directory.system.clone());
    if let Ok(Ok(Ok(false))) = timeout(DISK_WITHIN, blocking(world, move || label::is_settled(&*system, &data))).await {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Refused,
        format_args!("the cluster does not know {}, but its disk may have chunks", node.name),
    )
    .hint("start the service, and run this again when the node is alive; to give the chunks up, unmount the disk"))
}
