//! Lets storage nodes delete copies of chunks that have enough others.
//!
//! A surplus copy arises when a copy moves, a file needs fewer copies, or a node returns after its copies were replaced.
//! The node asks before it deletes such a
//! copy. The log entry that permits this first removes the copy from the records, and only if enough other copies were
//! read back by nodes that are alive, in enough failure domains. So there is no moment at which a recorded copy is being deleted.
//!
//! A shard of a stripe needs no other copies, but all shards must keep a disk of their own. See [`is_surplus`].
//!
//! Late messages must not count the deleted copy again. Two marks prevent this: [`GroupRecord::drop_copy`] closes the group
//! to reports of uploads, and [`NodeRecord::drops`](crate::meta::NodeRecord::drops) makes receipts of earlier orders obsolete.

use super::coding::RecordedStripe;
use crate::erasure::CodingStage;
use crate::id::{ChunkId, Incarnation, NodeId};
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

/// Like [`UncountCopies`], while six hosts have room. The shards of a stripe must then be on six hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncountSpreadCopies(pub UncountCopies);

/// The conditions that the other copies must meet before a copy may be deleted.
#[derive(Clone, Copy, Debug)]
pub struct OtherCopies<'a> {
    /// Only the copies on these nodes count.
    pub alive: &'a BTreeSet<NodeId>,
    /// True if each shard of a stripe needs a host of its own.
    pub is_one_per_host: bool,
}

impl OtherCopies<'_> {
    /// The copies on these nodes, in a cluster that has fewer than six hosts with room.
    #[must_use]
    pub fn on(alive: &BTreeSet<NodeId>) -> OtherCopies<'_> {
        OtherCopies { alive, is_one_per_host: false }
    }
}

/// Returns true if a chunk does not need its copy on `node`. Only copies count that were read back since the start of their nodes.
///
/// - Without parity, and in the stage `Leaving`, the chunk needs `replication` other copies in enough failure domains. A parity chunk needs
///   that many copies of each data chunk of its stripe.
/// - While the parity is built, nothing is surplus.
/// - When it is coded, each shard of its stripe needs a disk of its own, within the [`SpreadLimit`](crate::erasure::SpreadLimit).
pub fn is_surplus(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    (chunk, group, replication): (ChunkId, &GroupRecord, u8),
    node: NodeId,
    OtherCopies { alive, is_one_per_host }: OtherCopies<'_>,
) -> Result<bool, StateError> {
    let (place, slot) = ((chunk.blob.number, chunk.index), chunk.index.slot());
    match group.coding.map(|coding| (coding.stage, coding.shape)) {
        Some((CodingStage::Building, _)) => return Ok(false),
        Some((CodingStage::Coded, shape)) => {
            let stripe = RecordedStripe::read(view, generations, place, (group, shape))?;
            let stays = |shard, holder, is_verified| {
                is_verified && alive.contains(&holder) && (shard, holder) != (chunk.index, node)
            };
            let limit = generations.spread_limit(view)?;
            return Ok(if is_one_per_host { limit.one_per_host() } else { limit }.is_met(&stripe.holders(stays)));
        }
        Some((CodingStage::Leaving, shape)) if chunk.index.group().is_parity() => {
            return Ok(RecordedStripe::read(view, generations, place, (group, shape))?.has_copies(replication, alive));
        }
        Some((CodingStage::Leaving, _)) | None => {}
    }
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
    drop_copies(tx, command, false)
}

/// Like [`uncount`], with one shard of a stripe on each host.
pub fn uncount_spread(tx: &mut Transaction<'_>, command: &UncountSpreadCopies) -> Result<DroppedCopies, MetadataError> {
    drop_copies(tx, &command.0, true)
}

fn drop_copies(
    tx: &mut Transaction<'_>,
    UncountCopies { node, incarnation, records, alive }: &UncountCopies,
    is_one_per_host: bool,
) -> Result<DroppedCopies, MetadataError> {
    if records.len() > DROPPED_COPIES_MAX {
        return Err(Refusal::Malformed.into());
    }
    let mut owner = tx.reporter(*node, *incarnation)?;
    let mut generations = StoreGenerations::default();
    let mut dropped = Vec::new();
    for (place, record) in (0..).zip(records) {
        if drop_copy(tx, &mut generations, record, *node, OtherCopies { alive, is_one_per_host })? {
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
    others: OtherCopies<'_>,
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
    if !is_surplus(&tx.state, generations, (record.chunk, &group, stored.copies()), node, others)? {
        return Ok(false);
    }
    group.drop_copy(slot, node);
    tx.put_group(blob.number, index, &group, stored.copies())?;
    Ok(true)
}
