//! Decides whether a storage node can go into maintenance without making chunks or writes unavailable.
//!
//! Only nodes that are alive and active count as present. A node in maintenance may be switched off at any moment, and so may
//! a draining node when its drain ends.

use crate::id::NodeId;
use crate::location::Domains;
use crate::quorum::{DomainShortage, Topology, WriteQuorum};
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::unit::count;
use crate::wire::metadata::{ChunkTotals, Health, NodeMode, StorageNodeInfo};
use std::fmt;

/// What would be unavailable while a storage node is away.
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
        let has_room = info.load.is_some_and(|load| !load.refuses_chunks);
        (info.health, info.mode) == (Health::Alive, NodeMode::Active) && has_room && info.unreachable.is_none()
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
