//! Finds the storage nodes from which clients can read the chunks of a blob.

use super::generation::StoreGenerations;
use crate::record::{BlobRecord, BlobState};
use crate::state::GROUPS;
use crate::table::{StateError, StateReader};
use dfs_core::limit::LOCATE_PAGE_MAX;
use dfs_core::placement::erasure::Coding;
use dfs_core::types::id::{BlobId, GroupIndex};
use dfs_core::wire::metadata::{
    ChunkLocation, GroupHolder, GroupLocations, LocateGroups, LocateOpenBlob, ParityLocations,
};

/// Returns the storage nodes that hold consecutive groups of a stored blob.
///
/// Replicas are left out if their node now has another data directory.
pub fn of_groups(
    view: &dyn StateReader,
    request: &LocateGroups,
    record: &BlobRecord,
) -> Result<Vec<GroupLocations>, StateError> {
    let mut generations = StoreGenerations::default();
    let groups =
        (request.first.0..record.groups()).take((request.limit as usize).min(LOCATE_PAGE_MAX));
    groups
        .map(|index| of_group(view, record.id(request.blob), GroupIndex(index), &mut generations))
        .collect()
}

/// Returns the storage nodes for one page of the groups that an open upload has allocated.
pub fn of_open(
    view: &dyn StateReader,
    request: &LocateOpenBlob,
    record: &BlobRecord,
) -> Result<Vec<GroupLocations>, StateError> {
    let mut generations = StoreGenerations::default();
    let group_count = if let BlobState::Open(open) = &record.state { open.groups } else { 0 };
    let groups = (request.first.0..group_count).take(LOCATE_PAGE_MAX);
    groups
        .map(|index| of_group(view, record.id(request.blob), GroupIndex(index), &mut generations))
        .collect()
}

/// Returns a group's chunks and their replicas, up to the first unreported chunk.
fn of_group(
    view: &dyn StateReader,
    blob: BlobId,
    index: GroupIndex,
    generations: &mut StoreGenerations,
) -> Result<GroupLocations, StateError> {
    let group = GROUPS
        .get(view, (blob.number, index))?
        .ok_or_else(|| GROUPS.damaged((blob.number, index)))?;

    // `known` has the positions of the reported chunks. Stop at the first gap.
    let mut chunks = Vec::new();
    for (slot, _) in group.known().slots().zip(0..).take_while(|(slot, position)| slot == position)
    {
        let placement =
            group.placement_of(slot).ok_or_else(|| GROUPS.damaged((blob.number, index)))?;
        let checksum = group.checksum(slot).ok_or_else(|| GROUPS.damaged((blob.number, index)))?;
        chunks.push(ChunkLocation { epoch: placement.epoch, checksum });
    }

    // Omit holders whose data directory was replaced, for which `verified` returns `None`.
    let mut holders = Vec::new();
    for holder in group.holders() {
        if let Some(verified) = generations.verified(view, holder)? {
            holders.push(GroupHolder {
                node: holder.node,
                class: generations.class(view, holder.node)?,
                held: holder.held,
                bad: holder.bad,
                verified: verified.without(holder.bad),
            });
        }
    }

    // For erasure-coded data, also locate the parity chunks.
    let mut parity = None;
    if !index.is_parity()
        && let Some(Coding { stage, shape, .. }) = group.coding
    {
        let GroupLocations { epoch, chunks, holders, .. } =
            of_group(view, blob, index.parity(), generations)?;
        parity = Some(ParityLocations { stage, shape, epoch, chunks, holders });
    }

    Ok(GroupLocations { blob, group: index, epoch: group.current().epoch, chunks, holders, parity })
}
