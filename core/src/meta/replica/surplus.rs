//! Lets storage nodes delete copies of chunks that have enough others.
//!
//! A surplus copy arises when a copy moves, a file needs fewer copies, or a node returns after its copies were replaced.
//! The node asks before it deletes such a
//! copy. The log entry that permits this first removes the copy from the records, and only if enough other copies were
//! read back by nodes that are alive, in enough failure domains. So there is no moment at which a recorded copy is being deleted.
//!
//! Late messages must not count the deleted copy again. Two marks prevent this: [`GroupRecord::drop_copy`] closes the group
//! to reports of uploads, and [`NodeRecord::drops`](crate::meta::NodeRecord::drops) makes receipts of earlier orders obsolete.

use crate::id::{Incarnation, NodeId};
use crate::limit::DROPPED_COPIES_MAX;
use crate::meta::blob::generation::StoreGenerations;
use crate::meta::record::GroupRecord;
use crate::meta::state::{BLOBS, GROUPS, NODES, Transaction};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::InventoryRecord;
use crate::quorum::keeps_spread;
use crate::refusal::Refusal;
use crate::wire::membership::DroppedCopies;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Removes surplus copies on a storage node from the records. Returns those that the node must delete now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncountCopies {
    /// The storage node that asks to delete the copies.
    pub node: NodeId,
    /// The number of the process start (incarnation) of this node.
    pub incarnation: Incarnation,
    /// The chunks, at most [`DROPPED_COPIES_MAX`](crate::limit::DROPPED_COPIES_MAX).
    pub records: Vec<InventoryRecord>,
    /// The storage nodes that are alive according to the leader. Only their copies justify that others are deleted.
    pub alive: BTreeSet<NodeId>,
}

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
    let stored = tx.get(BLOBS, blob.number)?;
    let Some(stored) = stored.filter(|stored| stored.random == blob.random && stored.length().is_some()) else {
        return Ok(false);
    };
    let Some(mut group) = tx.get(GROUPS, (blob.number, index))? else { return Ok(false) };
    if group.placement_of(slot).is_none_or(|placement| placement.epoch != record.epoch) {
        return Ok(false);
    }
    if !is_surplus(&tx.state, generations, (&group, slot, stored.copies()), node, alive)? {
        return Ok(false);
    }
    group.drop_copy(slot, node);
    tx.put_group(blob.number, index, &group, stored.copies())?;
    Ok(true)
}
