//! Commands about the cluster and its storage nodes.

use super::{privilege, query, upgrade};
use crate::record::{ClusterRecord, NodeRecord, SecretRecord};
use crate::state::{CLUSTER, EXCUSED_MEMBERS, GRANTS_NARROWED, NODES, SECRETS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::format::build::Build;
use dfs_core::health::maintenance;
use dfs_core::limit::{CHANGED_MEMBERS_MAX, REPLICATION_MAX};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{ChangeSettings, ExcuseMembers, NodeMode, Privilege, SetNodeMode};
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::{Domains, Location};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::{ClusterSettings, SettingKey};
use dfs_core::types::backup::Ancestry;
use dfs_core::types::id::{
    BlobNumber, BootId, ClusterId, Incarnation, NodeId, NodeName, Role, StoreId,
};
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Creates the cluster. This is the first command of the log.
///
/// Repeating it with the same cluster id changes nothing, and another cluster id is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialise {
    /// The random id of the new cluster.
    pub cluster: ClusterId,
    /// The first settings of the cluster.
    pub settings: ClusterSettings,
    /// The secret from which the keys of storage nodes are derived.
    pub secret: TokenSecret,
    /// The wrapping key. It alone decides whether the cluster is encrypted.
    pub wrapping_key: Option<EncryptionKey>,
    /// The first format level of the cluster.
    pub level: FormatLevel,
}

/// Registers a newly started storage node, and returns its incarnation.
///
/// Repeating the command with the same boot id returns the same incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterNode {
    /// The id of the storage node.
    pub node: NodeId,
    /// The random id of this process start.
    pub boot: BootId,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The address at which others reach the node.
    pub address: SocketAddr,
    /// The node's zone, rack and host.
    pub location: Location,
    /// The class of the node's disk.
    pub class: DiskClass,
    /// The program that the node runs.
    pub build: Build,
}

/// Creates the cluster. Repeating the command changes nothing.
pub fn initialise(tx: &mut Transaction<'_>, command: &Initialise) -> Result<(), MetadataError> {
    let Initialise { cluster, settings, secret, wrapping_key, level } = command.clone();
    if let Some(record) = tx.get(CLUSTER, ())? {
        return (record.cluster.id == cluster).ok_or(Refusal::WrongCluster.into());
    }
    settings.check().map_err(Refusal::from)?;

    let record = ClusterRecord {
        cluster: cluster.into(),
        skipped: Vec::new(),
        ancestry: Ancestry::default(),
        recovered_at: None,
        settings: ClusterSettings { is_encrypted: wrapping_key.is_some(), ..settings },
        level,
    };
    tx.state.level = level;
    tx.put(CLUSTER, (), &record);
    tx.put(SECRETS, (), &SecretRecord { wrapping_key, ..SecretRecord::new(secret) });
    if level >= FormatLevel::RELEASE_0_5 {
        tx.put(GRANTS_NARROWED, (), &());
    }
    Ok(())
}

/// Changes cluster settings. The default replication must not exceed the number of nodes.
pub fn change_settings(
    tx: &mut Transaction<'_>,
    change: &ChangeSettings,
) -> Result<ClusterSettings, MetadataError> {
    let cluster = tx.cluster()?;
    let keys: BTreeSet<SettingKey> = change.changes.iter().map(|change| change.key).collect();
    if keys.is_empty() || keys.len() != change.changes.len() {
        return Err(Refusal::Malformed.into());
    }

    let settings = cluster.settings.changed(&change.changes).map_err(Refusal::from)?;
    let replication = settings.replication;
    let nodes = tx.counters.storage_nodes;
    if keys.contains(&SettingKey::Replication) && u64::from(replication) > nodes {
        return Err(Refusal::TooManyCopies {
            asked: replication,
            nodes: u32::try_from(nodes).unwrap_or(u32::MAX),
        }
        .into());
    }

    // If the write quorum becomes stricter, increment `losses`, so that commits recheck replicas.
    if settings.write_domains_max > cluster.settings.write_domains_max {
        tx.counters.losses += 1;
    }

    tx.put(CLUSTER, (), &ClusterRecord { settings: settings.clone(), ..cluster });
    Ok(settings)
}

/// Registers a newly started storage node, and returns its incarnation.
///
/// If the node has a different store (data directory) than before, its generation increases. All
/// replicas on the old store then stop counting, without any change to their records.
///
/// A removed node is refused, whatever its store. So is a build that does not support the cluster's
/// format level.
pub fn register(
    tx: &mut Transaction<'_>,
    command: &RegisterNode,
) -> Result<Incarnation, MetadataError> {
    let RegisterNode { node, boot, store, address, location, class, build } = command.clone();
    location.names().into_iter().all(Location::is_name).ok_or(Refusal::Malformed)?;
    upgrade::check_build(NodeName::storage(node), build, tx.state.level)?;

    let previous = tx.node(node)?;
    if previous.as_ref().is_some_and(|previous| previous.mode == NodeMode::Removed) {
        return Err(Refusal::NodeRemoved.into());
    }
    // The same boot id means that the request is a retry.
    if let Some(previous) = previous.as_ref().filter(|previous| previous.boot == boot) {
        return Ok(previous.incarnation);
    }

    // A new store or location can leave open uploads without a write quorum. Incrementing `losses`
    // makes their commits recheck the replicas.
    let drops = previous.as_ref().map_or(0, |previous| previous.drops);
    let (incarnation, generation) = match &previous {
        Some(previous) => {
            let has_new_store = previous.store != store;
            tx.counters.losses += u64::from(has_new_store);
            (previous.incarnation.0 + 1, previous.generation + u32::from(has_new_store))
        }
        None => (1, 0),
    };

    let has_moved = previous.as_ref().is_some_and(|previous| previous.location != location);
    tx.counters.losses += u64::from(has_moved);

    // Another data directory may have backups that the operator has never seen.
    let same_store = previous.as_ref().filter(|previous| previous.store == store);
    let discarded_before = same_store.map_or(BlobNumber(0), |previous| previous.discarded_before);

    let is_new = previous.is_none();
    tx.counters.storage_nodes += u64::from(is_new);

    let mode = previous.map_or_default(|previous| previous.mode);
    let incarnation = Incarnation(incarnation);
    tx.put(
        NODES,
        node,
        &NodeRecord {
            node,
            incarnation,
            store,
            boot,
            address,
            generation,
            drops,
            discarded_before,
            mode,
            location,
            class,
            build,
        },
    );

    if is_new || has_moved {
        count_domains(tx)?;
    }
    Ok(incarnation)
}

/// Recounts the failure domains after a node has joined, moved or left.
fn count_domains(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    let nodes =
        query::all_nodes(&tx.state)?.into_iter().filter(|node| node.mode != NodeMode::Removed);
    let domains: Vec<Domains> = nodes.map(|node| node.location.domains()).collect();
    let new_topology = tx.counters.topology.with_nodes(&domains);
    let old_topology = std::mem::replace(&mut tx.counters.topology, new_topology);

    // With more domains, chunks of open uploads may no longer have a write quorum. Increment
    // `losses`, so that their commits check them again.
    let strictest_quorum =
        |topology| WriteQuorum::new(REPLICATION_MAX, topology, &ClusterSettings::default());
    if strictest_quorum(old_topology) != strictest_quorum(new_topology) {
        tx.counters.losses += 1;
    }
    Ok(())
}

/// Changes the mode of a storage node.
///
/// A removal works like a replaced store: all replicas stop counting, and reports from the running
/// process are refused. It deletes nothing, so a removed node can be made active again.
pub fn set_mode(tx: &mut Transaction<'_>, command: &SetNodeMode) -> Result<(), MetadataError> {
    let SetNodeMode { node, mode, .. } = *command;
    let record = tx.node(node)?.ok_or(Refusal::UnknownNode)?;

    // Before a drain or a removal, check that enough other nodes remain.
    if record.mode.stays() && !mode.stays() {
        let replication = tx.cluster()?.settings.replication;
        let others = query::all_nodes(&tx.state)?
            .into_iter()
            .filter(|other| other.node != node && other.mode.stays());
        let others: Vec<Domains> = others.map(|other| other.location.domains()).collect();
        maintenance::check_left(
            replication,
            query::quorum(&tx.state, replication)?,
            &others,
            mode,
        )?;
    }

    if mode == NodeMode::Removed || record.mode == NodeMode::Removed {
        let was_member = record.mode != NodeMode::Removed;
        let is_member = mode != NodeMode::Removed;
        privilege::record_change(tx, Privilege::StorageNode(node), was_member, is_member)?;
    }
    store_mode(tx, record, mode)
}

/// Changes the mode of a storage node, however many other nodes remain.
pub fn store_mode(
    tx: &mut Transaction<'_>,
    mut record: NodeRecord,
    mode: NodeMode,
) -> Result<(), MetadataError> {
    let node = record.node;
    let joins_or_leaves = (record.mode == NodeMode::Removed) != (mode == NodeMode::Removed);
    match (record.mode, mode) {
        (NodeMode::Removed, NodeMode::Removed) => {}
        (NodeMode::Removed, NodeMode::Active) => tx.counters.storage_nodes += 1,
        (NodeMode::Removed, _) => return Err(Refusal::NodeRemoved.into()),
        (_, NodeMode::Removed) => {
            // A new generation invalidates the node's replicas, and a new incarnation its reports.
            // `losses` makes open uploads recheck their replicas at commit.
            record.generation += 1;
            record.incarnation.0 += 1;
            tx.counters.storage_nodes -= 1;
            tx.counters.losses += 1;
            super::returned_lists::forget_node(tx, node)?;
        }
        _ => {}
    }

    tx.put(NODES, node, &NodeRecord { mode, ..record });
    if joins_or_leaves { count_domains(tx) } else { Ok(()) }
}

/// Returns the metadata nodes or gateways that are in maintenance ("excused") at the time `now`.
///
/// # Errors
/// The state cannot be read.
pub fn excused_members(
    view: &dyn StateReader,
    role: Role,
    now: ClusterTime,
) -> Result<Vec<NodeId>, StateError> {
    let excused = EXCUSED_MEMBERS.get(view, ())?.unwrap_or_default().0;
    Ok(excused
        .into_iter()
        .filter(|(node, until)| node.role == role && !now.has_reached(*until))
        .map(|(node, _)| node.id)
        .collect())
}

/// Begins or ends the maintenance of metadata nodes and gateways.
///
/// Returns all metadata nodes that are now in maintenance.
pub fn excuse_members(
    tx: &mut Transaction<'_>,
    command: &ExcuseMembers,
) -> Result<Vec<NodeId>, MetadataError> {
    let mut excused = tx.get(EXCUSED_MEMBERS, ())?.unwrap_or_default();
    // An `until` that has already passed ends the node's maintenance.
    excused.0.extend(command.nodes.iter().map(|node| (*node, command.until)));
    excused.0.retain(|_, until| !tx.counters.time.has_reached(*until));
    if excused.0.len() > CHANGED_MEMBERS_MAX {
        return Err(Refusal::TooLarge.into());
    }

    tx.put(EXCUSED_MEMBERS, (), &excused);
    Ok(excused
        .0
        .into_keys()
        .filter(|node| node.role == Role::Metadata)
        .map(|node| node.id)
        .collect())
}
