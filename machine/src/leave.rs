//! Takes a machine out of its cluster. Each step can be repeated, so the command can be
//! interrupted.

use crate::directory::MachineDirectory;
use crate::file::{MachineFile, MachineNode};
use crate::format;
use crate::retirement::{Removal, Retirement, retire};
use crate::{original, serve};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::{Client, ClientError, ShellCommand, advice};
use dfs_core::health::Majority;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::wire::metadata::{JoinRefusal, MetadataNodeInfo};
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The data that a node has left behind.
#[derive(Clone, Debug)]
pub struct LeftData {
    /// The node that was removed from the machine.
    pub node: NodeName,
    /// The directory that still holds the node's data.
    pub directory: PathBuf,
    /// How a storage node has left the cluster; absent for a metadata node, and with `force`.
    pub removal: Option<Removal>,
}

/// Returns this machine's S3 gateways if they may be the last ones in the cluster.
///
/// The list is empty if another host is known to run a gateway.
pub async fn last_gateways(
    world: &World,
    directory: &MachineDirectory,
    file: &MachineFile,
) -> Vec<NodeName> {
    let own_gateways: Vec<_> = file.nodes_of(Role::Gateway).map(|node| node.name).collect();
    // If the cluster cannot be asked, assume that no other gateway runs.
    let Ok(client) = directory.client(world, file) else { return own_gateways };
    if own_gateways.is_empty() {
        return own_gateways;
    }

    let all_gateways = client.admin().nodes().await.map_or_default(|nodes| nodes.gateways);
    client.close().await;

    let runs_elsewhere = all_gateways
        .iter()
        .any(|gateway| gateway.host != file.name && gateway.is_running == Some(true));
    if runs_elsewhere { Vec::new() } else { own_gateways }
}

/// How a machine leaves its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// Skips the drain and the removal from the cluster.
    Forced,
    /// Drains the nodes and removes them from the cluster first.
    Orderly,
}

/// Drains the machine, removes it from the cluster, and deletes its settings and keys.
///
/// With `Departure::Forced`, skips the drain and the removal from the cluster. The nodes' data is
/// never deleted: the result lists where it remains.
pub async fn leave(
    world: &World,
    directory: &MachineDirectory,
    file: MachineFile,
    departure: Departure,
) -> Result<Vec<LeftData>, Failure> {
    // Check the directories that are renamed below. The other disks may hang.
    for data in file.nodes_of(Role::Metadata).filter_map(|node| directory.data_of(node)) {
        format::check_directory(&*directory.system, &data)?;
    }

    let (retirement, file) = if departure == Departure::Forced {
        let (lock, file) = directory.lock_and_read(&file).await?;
        (Retirement { removals: BTreeMap::new(), locks: vec![lock] }, file)
    } else {
        let client = directory.client(world, &file)?;
        let outcome = remove_nodes(world, directory, &client, file).await;
        client.close().await;
        outcome?
    };
    directory.forget(&file)?;

    let put_aside = |node: &MachineNode| {
        let data = directory.data_of(node)?;

        // Rename a metadata node's data directory, which is named after the node. If this machine
        // joins another cluster, its new node could get the same name.
        let new_path = data.with_added_extension(format!("of-{}", file.cluster));
        let has_moved =
            node.name.role == Role::Metadata && directory.system.rename(&data, &new_path).is_ok();

        let removal = retirement.removals.get(&node.name).copied();
        Some(LeftData {
            node: node.name,
            directory: if has_moved { new_path } else { data },
            removal,
        })
    };
    let left_data = file.nodes.iter().filter_map(put_aside).collect();

    // Wait for the service itself to exit, because the machine needs a fresh one if it joins a
    // cluster again. So never end the wait early.
    let may_return_early = || false;
    serve::wait_for_stop(directory, &file.nodes, may_return_early).await?;
    Ok(left_data)
}

/// Removes all nodes and then the host from the cluster.
///
/// Also returns the current `machine.toml`. The returned `Retirement` holds the directory's lock.
async fn remove_nodes(
    world: &World,
    directory: &MachineDirectory,
    client: &Client,
    mut file: MachineFile,
) -> Result<(Retirement, MachineFile), Failure> {
    let mut drained_nodes = BTreeMap::new();
    loop {
        // Drain and remove the storage nodes. This can take long, so it runs without the
        // directory's lock.
        let member = check_can_leave(client, &file).await?;
        let storage: Vec<_> = file.nodes_of(Role::Storage).collect();
        let mut retirement = retire(world, directory, client, &storage).await?;
        retirement.removals.extend(drained_nodes);

        let (lock, current_file) = directory.lock_and_read(&file).await?;
        if current_file.nodes == file.nodes {
            retirement.locks.push(lock);
            remove_host(directory, client, &current_file, member).await?;
            return Ok((retirement, current_file));
        }

        // Another command has changed the nodes during the drain. Start again, and remember which
        // nodes are drained.
        drained_nodes = retirement
            .removals
            .into_iter()
            .filter(|(_, removal)| *removal == Removal::Drained)
            .collect();
        file = current_file;
    }
}

/// Fails if the machine cannot leave. Returns its metadata node if that node is a Raft member.
async fn check_can_leave(client: &Client, file: &MachineFile) -> Result<Option<NodeName>, Failure> {
    let cluster_nodes = client.admin().nodes().await.map_err(|error| match error {
        // A revoked key does not prove that the host was removed: its nodes may still hold data.
        ClientError::Refused(Refusal::Revoked) => Failure::new(
            FailureKind::Denied,
            "this machine's key was revoked, so it cannot check that its data has moved",
        )
        .hint(advice!(
            "add --force when {} no longer lists it; an administrator can use `drain` and `nodes \
             remove` with {:#}",
            "nodes",
            ShellCommand::of_option("--host", file.name.to_string())
        )),
        error => error.into(),
    })?;

    // Refuse to run on a cloned machine, which would remove the original machine's nodes.
    for node in &file.nodes {
        original::check(file, node, &cluster_nodes)?;
    }

    let is_member = |name: &NodeName| {
        cluster_nodes.metadata.iter().any(|member| member.address.node == name.id)
    };
    let own_member = file.nodes_of(Role::Metadata).map(|node| node.name).find(is_member);
    if let Some(member) = own_member {
        let excused = client.admin().status().await?.excused_members;
        check_majority(member, &cluster_nodes.metadata, &excused)?;
    }
    Ok(own_member)
}

/// Removes the machine's Raft `member`, if it has one, and then the host itself.
async fn remove_host(
    directory: &MachineDirectory,
    client: &Client,
    file: &MachineFile,
    member: Option<NodeName>,
) -> Result<(), Failure> {
    if let Some(node) = member {
        client.admin().remove_metadata_node(node.id).await.map_err(|error| {
            Failure::from(error).hint(advice!(
                "the storage nodes have already been removed; see {}, and run this again",
                "status"
            ))
        })?;
        directory.note(advice!(
            "removed {node}; it knew the signing key, so an administrator should run {}",
            "certs rotate"
        ));
    }

    match client.joining().remove_host(&file.name).await {
        // Both errors mean that the host is gone. Removing it revokes this client's own key, which
        // can close the connection before the reply arrives.
        Ok(())
        | Err(ClientError::Refused(Refusal::Revoked | Refusal::Join(JoinRefusal::UnknownHost))) => {
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Fails if the other Raft members would have no majority without `node`.
///
/// The nodes in `excused` are in maintenance. The leader checks this too, but only after the disks
/// have been drained.
fn check_majority(
    node: NodeName,
    members: &[MetadataNodeInfo],
    excused: &[NodeId],
) -> Result<(), Failure> {
    if members.len() == 1 {
        Err(Failure::refused(format_args!("{node} is the only metadata node")).hint(advice!(
            "add another with {} first; --force abandons the whole cluster",
            "invite metadata"
        )))
    } else if !Majority::after_removal(members, node.id, excused).holds() {
        Err(Failure::refused(format_args!(
            "the metadata nodes would have no majority without {node}"
        ))
        .hint("the others must be up to date and out of maintenance; nothing was changed"))
    } else {
        Ok(())
    }
}
