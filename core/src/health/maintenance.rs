//! Decides whether nodes can safely go into maintenance.
//!
//! Chunks must stay readable, writes must stay possible, and the metadata nodes must keep a
//! majority.
//!
//! Only nodes that are alive and active count as available. An operator may switch off a node in
//! maintenance at any moment, and a draining node when its drain ends. The same goes for a metadata
//! node whose host has all its storage nodes in maintenance.

use crate::health::{Locator, MachineChoice, Majority};
use crate::model::refusal::Refusal;
use crate::placement::location::Domains;
use crate::placement::quorum::{DomainShortage, Topology, WriteQuorum};
use crate::settings::ClusterSettings;
use crate::types::id::{NodeId, NodeName};
use crate::types::unit::count;
use crate::wire::metadata::{ChunkTotals, Health, MetadataNodeInfo, NodeMode, StorageNodeInfo};
use std::collections::BTreeSet;
use std::fmt;

/// What would be unavailable while a node is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceRisk {
    /// At least this many chunks have no replica on another available node.
    Chunks(u64),
    /// Chunks may have no other replica, because this node has not checked its disk yet.
    Unchecked(NodeId),
    /// The other nodes cannot acknowledge a write with the default replication.
    Writes {
        /// Number of durable replicas that a write needs.
        needed: u8,
        /// Number of other available nodes that accept chunks.
        left: usize,
    },
    /// The remaining writable nodes are in too few failure domains for a write.
    Domains(DomainShortage),
    /// The remaining metadata nodes do not form a majority.
    Majority(Majority),
    /// Too few remaining metadata nodes have free disk space, so uploads would be refused.
    MetadataSpace(Majority),
}

/// Returns the metadata nodes on the machines that a maintenance affects.
///
/// These are the `machines`, if given, and any machine whose storage nodes all pass `is_chosen`. A
/// node whose zone is unknown counts as being in the chosen one.
pub fn members_on_hosts(
    members: &[MetadataNodeInfo],
    storage: &[StorageNodeInfo],
    machines: Option<MachineChoice<'_>>,
    is_chosen: impl Fn(&StorageNodeInfo) -> bool,
) -> BTreeSet<NodeId> {
    let locator = Locator::of(storage);
    let is_affected = |member: &&MetadataNodeInfo| {
        let node = locator.member(member);
        let mut disks = storage.iter().filter(|disk| disk.location == node.location).peekable();

        machines.is_some_and(|machines| machines.may_include(&node))
            || (disks.peek().is_some() && disks.all(&is_chosen))
    };

    members.iter().filter(is_affected).map(|member| member.address.node).collect()
}

/// Checks whether the metadata nodes in `leaving` can go offline.
///
/// If not, returns one of them and the risk. The nodes in `excused` may be offline too, and those
/// in `full` have nearly full disks.
#[must_use]
pub fn find_member_risk(
    leaving: &BTreeSet<NodeId>,
    excused: &[NodeId],
    members: &[MetadataNodeInfo],
    storage: &[StorageNodeInfo],
    full: &[NodeId],
) -> Option<(NodeId, MaintenanceRisk)> {
    // There is no new risk if all the leaving nodes are offline already.
    let working_member = members
        .iter()
        .find(|member| leaving.contains(&member.address.node) && member.responds())?;

    let in_maintenance = members_on_hosts(members, storage, None, |node| {
        matches!(node.mode, NodeMode::Maintenance { .. })
    });
    let is_offline =
        |node| leaving.contains(&node) || in_maintenance.contains(&node) || excused.contains(&node);
    let votes = Majority::without(members, is_offline);
    if !votes.holds() {
        return Some((working_member.address.node, MaintenanceRisk::Majority(votes)));
    }

    // Uploads need a majority with free disk space. Report a risk only if the maintenance would
    // break that majority; if it is already broken, the maintenance may be meant to fix it.
    let has_space_now = Majority::without(members, |node| full.contains(&node)).holds();
    let votes_with_space =
        Majority::without(members, |node| is_offline(node) || full.contains(&node));
    if has_space_now && !votes_with_space.holds() {
        return Some((
            working_member.address.node,
            MaintenanceRisk::MetadataSpace(votes_with_space),
        ));
    }

    None
}

/// Returns the risk of taking the storage node `node` offline, or `None` if it is safe.
///
/// `nodes` are all storage nodes. `on_node` counts this node's chunks by their replicas on other
/// nodes.
#[must_use]
pub fn find_risk(
    node: NodeId,
    nodes: &[StorageNodeInfo],
    on_node: ChunkTotals,
    settings: &ClusterSettings,
) -> Option<MaintenanceRisk> {
    // A dead node is offline already. Maintenance only postpones its non-urgent repair.
    if nodes.iter().any(|info| info.address.node == node && info.health == Health::Dead) {
        return None;
    }
    if on_node.without_active_copy > 0 {
        return Some(match other_unchecked_node(node, nodes) {
            Some(other) => MaintenanceRisk::Unchecked(other),
            None => MaintenanceRisk::Chunks(on_node.without_active_copy),
        });
    }

    let takes_writes = |info: &&StorageNodeInfo| {
        let has_space = info.load.is_some_and(|load| !load.refuses_chunks);
        info.health == Health::Alive
            && info.mode == NodeMode::Active
            && has_space
            && info.unreachable.is_none()
    };
    let domains = |info: &StorageNodeInfo| info.location.domains();
    let writable_nodes: Vec<Domains> = nodes
        .iter()
        .filter(|info| info.address.node != node)
        .filter(takes_writes)
        .map(domains)
        .collect();

    let topology = Topology::of(&nodes.iter().map(domains).collect::<Vec<_>>());
    let quorum = WriteQuorum::new(settings.replication, topology, settings);
    if writable_nodes.len() < usize::from(quorum.copies) {
        return Some(MaintenanceRisk::Writes { needed: quorum.copies, left: writable_nodes.len() });
    }
    quorum.shortage(&writable_nodes).map(MaintenanceRisk::Domains)
}

/// Returns a node other than `node` whose replicas do not count until it has checked its disk.
#[must_use]
pub fn other_unchecked_node(node: NodeId, nodes: &[StorageNodeInfo]) -> Option<NodeId> {
    let unchecked_nodes = nodes.iter().filter(|info| info.is_unchecked());
    unchecked_nodes.map(|info| info.address.node).find(|other| *other != node)
}

impl fmt::Display for MaintenanceRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            MaintenanceRisk::Chunks(chunks) => {
                write!(
                    f,
                    "at least {} no copy on a node that is alive and active",
                    count(chunks, "chunk has", "chunks have")
                )
            }
            MaintenanceRisk::Unchecked(node) => write!(
                f,
                "chunks may have no copy, because {} has not checked its disk yet",
                NodeName::storage(node)
            ),
            MaintenanceRisk::Domains(shortage) => shortage.fmt(f),
            MaintenanceRisk::Majority(Majority { left, needed }) => {
                let needed = count(needed as u64, "metadata node", "metadata nodes");
                write!(
                    f,
                    "the cluster would stop: a majority needs {needed}, but {left} would be \
                     up to date and not in maintenance"
                )
            }
            MaintenanceRisk::MetadataSpace(Majority { left, needed }) => {
                write!(
                    f,
                    "uploads would be refused: they need {needed} metadata nodes with free space, \
                     but {left} would be left"
                )
            }
            MaintenanceRisk::Writes { needed, left } => {
                let needed = count(needed.into(), "storage node", "storage nodes");
                write!(
                    f,
                    "a write needs {needed}, but only {left} would be alive, active and writable"
                )
            }
        }
    }
}

/// Checks that enough storage nodes remain when some are drained or removed.
///
/// `others` are the remaining nodes' failure domains. `mode` is the new mode of the leaving nodes.
///
/// # Errors
/// [`Refusal::NodeNeeded`], [`Refusal::DomainNeeded`].
pub fn check_left(
    replication: u8,
    quorum: WriteQuorum,
    others: &[Domains],
    mode: NodeMode,
) -> Result<(), Refusal> {
    if others.len() < usize::from(replication) {
        return Err(Refusal::NodeNeeded {
            replication,
            left: u32::try_from(others.len()).unwrap_or(u32::MAX),
        });
    }

    // Refuse a drain that leaves too few failure domains: uploads would stop, and the moved
    // replicas would be less spread than the write quorum requires.
    match quorum.shortage(others) {
        Some(shortage) if mode == NodeMode::Draining => Err(Refusal::DomainNeeded(shortage)),
        _ => Ok(()),
    }
}
