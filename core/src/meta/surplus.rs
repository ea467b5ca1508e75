//! Lets storage nodes delete copies of chunks that have enough others.
//!
//! A surplus copy arises when a copy moves, a file needs fewer copies, or a node returns after its copies were replaced.
//! The node asks before it deletes such a
//! copy. The log entry that permits this first removes the copy from the records, and only if enough other copies were
//! read back by nodes that are alive, in enough failure domains. So there is no moment at which a recorded copy is being deleted.
//!
//! Late messages must not count the deleted copy again. Two marks prevent this: [`GroupRecord::drop_copy`] closes the group
//! to reports of uploads, and [`NodeRecord::drops`](super::NodeRecord::drops) makes receipts of earlier orders obsolete.

use super::UncountCopies;
use super::error::{MetadataError, StateError};
use super::generation::StoreGenerations;
use super::group::GroupRecord;
use super::record::FileState;
use super::tables::{FILES, GROUPS, NODES};
use super::transaction::Transaction;
use super::view::StateReader;
use crate::id::NodeId;
use crate::limit::DROPPED_COPIES_MAX;
use crate::quorum::keeps_spread;
use crate::refusal::Refusal;
use crate::wire::membership::{DroppedCopies, InventoryRecord};
use std::collections::BTreeSet;

/// Returns true if the chunk at position `slot` of a group does not need its copy on `node`: other nodes have read back
/// `replication` copies since their start, and these span enough failure domains. Only the nodes in `alive` count.
pub fn is_surplus(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    (group, slot, replication): (&GroupRecord, u32, u8),
    node: NodeId,
    alive: &BTreeSet<NodeId>,
) -> Result<bool, StateError> {
    let mut others = Vec::new();
    for holder in group.holders().iter().filter(|holder| holder.node != node && holder.held.has(slot)) {
        if generations
            .verified(view, holder)?
            .is_some_and(|verified| verified.has(slot) && alive.contains(&holder.node))
        {
            others.push(holder.node);
        }
    }
    if others.len() < usize::from(replication) {
        return Ok(false);
    }
    let copies = [node].into_iter().chain(others).map(|node| generations.domains(view, node));
    let copies = copies.collect::<Result<Vec<_>, _>>()?;
    Ok(keeps_spread(replication, &copies, &copies[1..]))
}

/// Removes surplus copies on a storage node from the records, so that the node can delete them.
pub fn uncount(tx: &mut Transaction<'_>, command: &UncountCopies) -> Result<DroppedCopies, MetadataError> {
    let UncountCopies { node, incarnation, records, alive } = command;
    if records.len() > DROPPED_COPIES_MAX {
        return Err(Refusal::Malformed.into());
    }
    let mut owner = tx.reporter(*node, *incarnation)?;
    let mut generations = StoreGenerations::default();
    let mut dropped = Vec::new();
    for (place, record) in (0..).zip(records) {
        if drop_copy(tx, &mut generations, record, *node, alive)? {
            dropped.push(place);
        }
    }
    if !dropped.is_empty() {
        owner.drops += 1;
        tx.put(NODES, *node, &owner);
    }
    Ok(DroppedCopies { dropped, drops: owner.drops })
}

/// Removes a copy from the records if there are enough others. Returns false if the node must keep it.
fn drop_copy(
    tx: &mut Transaction<'_>,
    generations: &mut StoreGenerations,
    record: &InventoryRecord,
    node: NodeId,
    alive: &BTreeSet<NodeId>,
) -> Result<bool, MetadataError> {
    let (blob, index, slot) = (record.chunk.blob, record.chunk.index.group(), record.chunk.index.slot());
    let file = tx.get(FILES, blob.file)?;
    let Some(file) = file.filter(|file| file.random == blob.random && is_complete(&file.state)) else {
        return Ok(false);
    };
    let Some(mut group) = tx.get(GROUPS, (blob.file, index))? else { return Ok(false) };
    if group.placement_of(slot).is_none_or(|placement| placement.epoch != record.epoch) {
        return Ok(false);
    }
    if !is_surplus(&tx.state, generations, (&group, slot, file.replication), node, alive)? {
        return Ok(false);
    }
    group.drop_copy(slot, node);
    tx.put_group(blob.file, index, &group, file.replication)?;
    Ok(true)
}

/// Returns true if the upload of a file version is complete, and storage nodes do not delete its content anyway.
pub fn is_complete(state: &FileState) -> bool {
    match state {
        FileState::Committed(_) | FileState::Removed(_) | FileState::Appended(_) | FileState::Expired(_) => true,
        FileState::Open(_) | FileState::Abandoned | FileState::Freed => false,
    }
}
