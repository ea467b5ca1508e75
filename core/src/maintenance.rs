//! Decides whether nodes can go into maintenance without making chunks, writes or the majority of the metadata nodes unavailable.
//!
//! Only nodes that are alive and active count as present. A node in maintenance may be switched off at any moment, and so may
//! a draining node when its drain ends. So may a metadata node, if all storage nodes of its host are in maintenance.

use crate::health::{Majority, member_host};
use crate::id::NodeId;
use crate::location::Domains;
use crate::quorum::{DomainShortage, Topology, WriteQuorum};
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::unit::count;
use crate::wire::metadata::{ChunkTotals, Health, MetadataNodeInfo, NodeMode, StorageNodeInfo};
use std::collections::BTreeSet;
use std::fmt;

/// What would be unavailable while a node is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceRisk {
    /// This many chunks have no copy on another present node.
    Chunks(u64),
    /// The other nodes cannot acknowledge a write with the default number of copies.
    Writes {
        /// Number of durable copies that a write needs.
        needed: u8,
        /// Number of other present nodes that accept chunks.
        left: usize,
    },
    /// The other present nodes that accept chunks are in too few failure domains for such a write.
    Domains(DomainShortage),
    /// The other present metadata nodes are no majority.
    Majority(Majority),
    /// The other present metadata nodes that have room on their disks are no majority, so uploads would be refused.
    MetadataSpace(Majority),
}

/// Returns the metadata nodes that are on the host with the name `host`, or on a host whose storage nodes are all `chosen`.
pub fn members_on_hosts(
    members: &[MetadataNodeInfo],
    storage: &[StorageNodeInfo],
    host: Option<&str>,
    chosen: impl Fn(&StorageNodeInfo) -> bool,
) -> BTreeSet<NodeId> {
    let hosts: Vec<_> = storage.iter().map(|node| (node.address.address.ip(), node.location.host.as_str())).collect();
    let is_there = |member: &&MetadataNodeInfo| {
        let mut beside =
            storage.iter().filter(|node| node.address.address.ip() == member.address.address.ip()).peekable();
        host == Some(&member_host(member.address, &hosts)) || beside.peek().is_some() && beside.all(&chosen)
    };
    members.iter().filter(is_there).map(|member| member.address.node).collect()
}

/// Returns one of the metadata nodes in `leaving` and what would be unavailable without them, or `None` if they may be away. The disks
/// of the metadata nodes in `full` are nearly full. Those in `excused` are in maintenance.
#[must_use]
pub fn find_member_risk(
    leaving: &BTreeSet<NodeId>,
    excused: &[NodeId],
    members: &[MetadataNodeInfo],
    storage: &[StorageNodeInfo],
    full: &[NodeId],
) -> Option<(NodeId, MaintenanceRisk)> {
    // There is no risk if none of the leaving nodes works now.
    let needed = members.iter().find(|member| leaving.contains(&member.address.node) && !member.is_degraded())?;
    let away = members_on_hosts(members, storage, None, |node| matches!(node.mode, NodeMode::Maintenance { .. }));
    let is_offline = |node| leaving.contains(&node) || away.contains(&node) || excused.contains(&node);
    let (votes, room) = (
        Majority::without(members, is_offline),
        Majority::without(members, |node| is_offline(node) || full.contains(&node)),
    );
    // Ignore full disks if uploads are refused already. The maintenance may be meant to fix such a disk.
    let has_space_now = Majority::without(members, |node| full.contains(&node)).holds();
    let risk = match votes.holds() {
        false => Some(MaintenanceRisk::Majority(votes)),
        true => (has_space_now && !room.holds()).then_some(MaintenanceRisk::MetadataSpace(room)),
    };
    risk.map(|risk| (needed.address.node, risk))
}

/// Returns what would be unavailable without `node`, or `None` if it may be away. `nodes` are all storage nodes, and
/// `on_node` counts the chunks of `node` without its own copies.
#[must_use]
pub fn find_risk(
    node: NodeId,
    nodes: &[StorageNodeInfo],
    on_node: ChunkTotals,
    settings: &ClusterSettings,
) -> Option<MaintenanceRisk> {
    // The maintenance of a dead node only postpones repair that is not urgent.
    if nodes.iter().any(|info| info.address.node == node && info.health == Health::Dead) {
        return None;
    }
    if on_node.without_active_copy > 0 {
        return Some(MaintenanceRisk::Chunks(on_node.without_active_copy));
    }
    let takes_writes = |info: &&StorageNodeInfo| {
        let has_space = info.load.is_some_and(|load| !load.refuses_chunks);
        (info.health, info.mode) == (Health::Alive, NodeMode::Active) && has_space && info.unreachable.is_none()
    };
    let domains = |info: &StorageNodeInfo| info.location.domains();
    let left: Vec<Domains> =
        nodes.iter().filter(|info| info.address.node != node).filter(takes_writes).map(domains).collect();
    let registered = Topology::of(&nodes.iter().map(domains).collect::<Vec<_>>());
    let quorum = WriteQuorum::new(settings.replication, registered, settings);
    if left.len() < usize::from(quorum.copies) {
        return Some(MaintenanceRisk::Writes { needed: quorum.copies, left: left.len() });
    }
    quorum.shortage(&left).map(MaintenanceRisk::Domains)
}

impl fmt::Display for MaintenanceRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            MaintenanceRisk::Chunks(chunks) => {
                write!(f, "{} no copy on a node that is alive and active", count(chunks, "chunk has", "chunks have"))
            }
            MaintenanceRisk::Domains(shortage) => shortage.fmt(f),
            MaintenanceRisk::Majority(Majority { left, needed }) => {
                let needed = count(needed as u64, "metadata node", "metadata nodes");
                write!(
                    f,
                    "the cluster would stop: a majority needs {needed}, and {left} would be working and not in maintenance"
                )
            }
            MaintenanceRisk::MetadataSpace(Majority { left, needed }) => {
                write!(
                    f,
                    "uploads would be refused: they need {needed} metadata nodes with free space, and {left} would be left"
                )
            }
            MaintenanceRisk::Writes { needed, left } => {
                let needed = count(needed.into(), "storage node", "storage nodes");
                write!(f, "a write needs {needed}, and only {left} would be alive, active and writable")
            }
        }
    }
}

/// Checks that the storage nodes in `others` are enough when the rest gets the `mode` draining or removed.
///
/// # Errors
/// [`Refusal::NodeNeeded`], [`Refusal::DomainNeeded`].
pub fn check_left(replication: u8, quorum: WriteQuorum, others: &[Domains], mode: NodeMode) -> Result<(), Refusal> {
    if others.len() < usize::from(replication) {
        return Err(Refusal::NodeNeeded { replication, left: u32::try_from(others.len()).unwrap_or(u32::MAX) });
    }
    // A drain would stop uploads, and bring the copies closer together than an acknowledgement allows.
    quorum
        .shortage(others)
        .filter(|_| mode == NodeMode::Draining)
        .map_or(Ok(()), |shortage| Err(Refusal::DomainNeeded(shortage)))
}
