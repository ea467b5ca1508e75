//! Assigns storage nodes to the groups of an open blob. Repeating a command has no further effect.

use super::{charge, report};
use crate::cluster::query;
use crate::record::{BlobRecord, BlobState, GroupRecord, OpenBlob, PlacedNode};
use crate::state::{BLOBS, GROUPS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::GroupReport;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::id::{BlobId, BlobNumber, Epoch, GroupIndex, NodeId, UploadNonce};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::AllocateGroup;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Whether the leader has to choose storage nodes for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementNeed<T> {
    /// No storage nodes have to be chosen: the request was already executed, with this result.
    Done(T),
    /// The leader has to choose storage nodes.
    Needed(NodeNeed),
}

/// The storage nodes that a group of chunks needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeNeed {
    /// The number of storage nodes to choose: one for each replica.
    pub replication: u8,
    /// The durable replicas that a write needs before it is acknowledged.
    pub write_quorum: WriteQuorum,
    /// The class of disks to prefer.
    pub class: DiskClass,
}

/// Assigns storage nodes to a new group of chunks, or replaces the nodes of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceGroup {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The random id of the upload, which proves that the caller owns it.
    pub nonce: UploadNonce,
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The requested epoch. If the group has already reached it, its storage nodes stay.
    pub epoch: Epoch,
    /// The chunks that became durable, without their proofs.
    pub reports: Vec<GroupReport>,
    /// The storage nodes that the leader has chosen for the group.
    pub nodes: Vec<NodeId>,
}

impl PlaceGroup {
    /// Returns the command for a request, with the storage nodes that the leader has chosen.
    #[must_use]
    pub fn new(request: AllocateGroup, nodes: Vec<NodeId>) -> PlaceGroup {
        let AllocateGroup { blob, nonce, group, epoch, reports, excluded: _ } = request;
        PlaceGroup { blob, nonce, group, epoch, reports, nodes }
    }
}

/// The storage nodes that are assigned to a group of chunks.
///
/// The leader adds the nodes' addresses before it replies to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// The blob that the group is a part of.
    pub blob: BlobId,
    /// The position of the group in its blob, from zero.
    pub group: GroupIndex,
    /// The epoch of the group. It increases when other storage nodes are assigned.
    pub epoch: Epoch,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// The durable replicas that a write needs before it is acknowledged.
    pub write_quorum: WriteQuorum,
    /// The assigned storage nodes. The chunk at position *i* of the group is sent to
    /// `nodes[i % nodes.len()]`, its primary, which forwards it to the others.
    pub nodes: Vec<NodeId>,
}

/// Records the reported chunks, and then assigns storage nodes to the requested group.
pub fn allocate(
    tx: &mut Transaction<'_>,
    request: &PlaceGroup,
) -> Result<Allocation, MetadataError> {
    let (record, mut open) = find_open(&tx.state, request.blob, request.nonce)?;
    report::take(tx, request.blob, &record, &mut open, &request.reports)?;

    let stored_group =
        requested_group(&tx.state, request.blob, request.group, request.epoch, &open)?;
    let group = match stored_group {
        // The group has already reached the epoch, so it keeps its nodes.
        Some(group) if group.current().epoch >= request.epoch => group,
        stored_group => {
            let nodes = place(tx, &request.nodes, record.copies())?;
            let group = match stored_group {
                Some(mut group) => {
                    group.replace(request.epoch, nodes);
                    group
                }
                None => {
                    open.groups += 1;
                    GroupRecord::new(request.epoch, nodes)
                }
            };

            open.progress = tx.counters.time;
            tx.put_group(request.blob, request.group, &group, record.copies())?;
            group
        }
    };

    let allocation = allocation(&tx.state, request.blob, &record, request.group, &group)?;
    charge::update(tx, &open, record.chunk_size)?;
    tx.put(BLOBS, request.blob, &BlobRecord { state: BlobState::Open(open), ..record });
    Ok(allocation)
}

/// Returns the group for which a client requests storage nodes, or `None` if it is new.
///
/// Fails if the request skips a group or an epoch, or if the group is too far ahead of the reported
/// chunks.
fn requested_group(
    view: &dyn StateReader,
    blob: BlobNumber,
    index: GroupIndex,
    epoch: Epoch,
    open: &OpenBlob,
) -> Result<Option<GroupRecord>, MetadataError> {
    // An existing group may advance by at most one epoch (the version of its placement).
    if index.0 < open.groups {
        let group = GROUPS.referred(view, (blob, index))?;
        let next_epoch = group.current().epoch.0.checked_add(1);
        let is_valid = epoch <= group.current().epoch || Some(epoch.0) == next_epoch;
        return if is_valid { Ok(Some(group)) } else { Err(Refusal::Malformed.into()) };
    }

    // A new group must be the next data group, and start at the first epoch.
    let is_next_group = index.0 == open.groups && epoch == Epoch::FIRST;
    let is_valid = is_next_group && index.0 < open.groups_max() && !index.is_parity();
    if is_valid { Ok(None) } else { Err(Refusal::Malformed.into()) }
}

/// Returns the record and the state of an open blob.
///
/// Fails with [`Refusal::UploadGone`] unless the upload is open and has the random id `nonce`,
/// which proves that the caller owns it.
pub fn find_open(
    view: &dyn StateReader,
    number: BlobNumber,
    nonce: UploadNonce,
) -> Result<(BlobRecord, OpenBlob), MetadataError> {
    let record = BLOBS.get(view, number)?.ok_or(Refusal::UploadGone)?;
    match &record.state {
        BlobState::Open(open) if open.nonce == nonce => {
            let open = open.clone();
            Ok((record, open))
        }
        _ => Err(Refusal::UploadGone.into()),
    }
}

/// Checks the storage nodes that the leader has chosen for a group.
///
/// Returns them with the current generations of their stores (data directories). Fails if there are
/// too few or too many nodes, or if one is unknown or listed twice.
pub fn place(
    tx: &Transaction<'_>,
    nodes: &[NodeId],
    replication: u8,
) -> Result<Vec<PlacedNode>, MetadataError> {
    let needed = tx.counters.topology.write_copies(replication);
    if nodes.len() < usize::from(needed) {
        return Err(Refusal::TooFewNodes {
            needed,
            available: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
        }
        .into());
    }

    let distinct: BTreeSet<NodeId> = nodes.iter().copied().collect();
    if distinct.len() != nodes.len() || nodes.len() > usize::from(replication) {
        return Err(Refusal::Malformed.into());
    }

    nodes
        .iter()
        .map(|node| {
            let record = tx.node(*node)?.ok_or(Refusal::Malformed)?;
            Ok(PlacedNode { node: *node, generation: record.generation })
        })
        .collect()
}

/// Describes a group's current placement for the reply to a client.
pub fn allocation(
    view: &dyn StateReader,
    number: BlobNumber,
    record: &BlobRecord,
    index: GroupIndex,
    group: &GroupRecord,
) -> Result<Allocation, StateError> {
    let current = group.current();
    Ok(Allocation {
        blob: record.id(number),
        group: index,
        epoch: current.epoch,
        chunk_size: record.chunk_size,
        write_quorum: query::quorum(view, record.copies())?.for_placement(current.nodes.len()),
        nodes: current.nodes.iter().map(|placed| placed.node).collect(),
    })
}

/// Returns whether the leader has to choose storage nodes and propose [`PlaceGroup`].
///
/// Returns [`PlacementNeed::Done`] if the group has already reached the requested epoch, and all
/// replicas that the request reports are already recorded.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn allocation_state(
    view: &dyn StateReader,
    request: &AllocateGroup,
) -> Result<PlacementNeed<Allocation>, MetadataError> {
    let (record, mut open) = find_open(view, request.blob, request.nonce)?;

    // Apply the reports to a scratch transaction, to see whether they change any row.
    let mut tx = Transaction::open(view)?;
    report::take(&mut tx, request.blob, &record, &mut open, &request.reports)?;
    let stored_group =
        requested_group(&tx.state, request.blob, request.group, request.epoch, &open)?;

    let mut has_changes = false;
    for (key, value) in tx.into_changes() {
        has_changes |= view.get(&key)? != value;
    }

    Ok(match stored_group {
        Some(group) if group.current().epoch >= request.epoch && !has_changes => {
            PlacementNeed::Done(allocation(view, request.blob, &record, request.group, &group)?)
        }
        _ => PlacementNeed::Needed(NodeNeed {
            replication: record.copies(),
            write_quorum: query::quorum(view, record.copies())?,
            class: record.class(),
        }),
    })
}
