//! Lets storage nodes delete surplus replicas.
//!
//! A replica becomes surplus when it is moved, when a file needs fewer replicas, or when a node
//! returns after its replicas were replaced. The node asks for permission before deleting it. The
//! log entry that grants permission also removes the replica from the records, so a recorded
//! replica is never deleted. Permission requires enough other verified replicas on live nodes, in
//! enough failure domains.
//!
//! A shard of a stripe needs no other replicas, but every shard must keep a disk of its own. See
//! [`is_surplus`].
//!
//! Late messages must not add the deleted replica again. [`GroupRecord::drop_copy`] closes the
//! group to upload reports, and [`NodeRecord::drops`](crate::NodeRecord::drops) makes the
//! receipts of earlier orders obsolete.

use super::coding::RecordedStripe;
use crate::blob::generation::StoreGenerations;
use crate::record::GroupRecord;
use crate::state::{BLOBS, GROUPS, NODES, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::DROPPED_COPIES_MAX;
use dfs_core::model::InventoryRecord;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::{Coding, CodingStage, GroupShape};
use dfs_core::placement::quorum::keeps_spread;
use dfs_core::types::id::{ChunkId, ChunkIndex, Incarnation, NodeId};
use dfs_core::wire::membership::DroppedCopies;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Removes a storage node's surplus replicas from the records.
///
/// The result lists the replicas that the node must now delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncountCopies {
    /// The storage node that asks to delete the replicas.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The chunks, at most [`DROPPED_COPIES_MAX`](dfs_core::limit::DROPPED_COPIES_MAX).
    pub records: Vec<InventoryRecord>,
    /// The storage nodes that the leader considers alive. Only their replicas can justify a
    /// deletion.
    pub alive: BTreeSet<NodeId>,
    /// True if each shard of a stripe must keep a host of its own. The leader requires that while
    /// at least six hosts have free space.
    pub is_one_per_host: bool,
}

/// The conditions that a chunk's other replicas must meet before one may be deleted.
#[derive(Clone, Copy, Debug)]
pub struct OtherCopies<'a> {
    /// Only the replicas on these nodes count.
    pub alive: &'a BTreeSet<NodeId>,
    /// True if each shard of a stripe needs a host of its own.
    pub is_one_per_host: bool,
}

impl OtherCopies<'_> {
    /// Returns conditions that accept replicas on the `alive` nodes, and let shards share a host.
    #[must_use]
    pub fn on(alive: &BTreeSet<NodeId>) -> OtherCopies<'_> {
        OtherCopies { alive, is_one_per_host: false }
    }
}

/// Returns true if a chunk does not need its replica on `node`.
///
/// Only replicas that their nodes have verified since they started count.
///
/// - Without parity, and in the stage `Leaving`, the chunk needs `replication` other replicas in
///   enough failure domains. A parity chunk needs that many replicas of each data chunk in its
///   stripe.
/// - In the stage `Building`, nothing is surplus.
/// - In the stage `Coded`, each shard of the stripe needs a disk of its own, within the
///   [`SpreadLimit`](dfs_core::placement::erasure::SpreadLimit).
pub fn is_surplus(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    chunk: ChunkId,
    group: &GroupRecord,
    replication: u8,
    node: NodeId,
    others: OtherCopies<'_>,
) -> Result<bool, StateError> {
    let alive = others.alive;
    let blob = chunk.blob.number;
    let slot = chunk.index.slot();

    if let Some(Coding { stage, shape, .. }) = group.coding
        && (stage != CodingStage::Leaving || chunk.index.group().is_parity())
    {
        let stripe = RecordedStripe::read(view, generations, blob, chunk.index, group, shape)?;
        let is_deleted = |shard, holder| (shard, holder) == (chunk.index, node);
        return stays_protected(view, generations, &stripe, stage, replication, others, is_deleted);
    }

    let mut other_holders = Vec::new();
    for holder in
        group.holders().iter().filter(|holder| holder.node != node && holder.held.has(slot))
    {
        let is_verified =
            generations.verified(view, holder)?.is_some_and(|chunks| chunks.has(slot));
        if is_verified && alive.contains(&holder.node) {
            other_holders.push(holder.node);
        }
    }
    if other_holders.len() < usize::from(replication) {
        return Ok(false);
    }

    // Compare the spread over failure domains with and without `node`, which comes first.
    let mut domains = vec![generations.domains(view, node)?];
    for holder in other_holders {
        domains.push(generations.domains(view, holder)?);
    }
    Ok(keeps_spread(replication, &domains, &domains[1..]))
}

/// Returns true if a stripe does not need a parity chunk that the metadata does not record.
pub(super) fn is_unrecorded_parity_surplus(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    chunk: ChunkId,
    shape: GroupShape,
    replication: u8,
    others: OtherCopies<'_>,
) -> Result<bool, StateError> {
    let blob = chunk.blob.number;
    let first_chunk = shape.stripe_of(chunk.index).0.chunk(0);
    let group = GROUPS.referred(view, (blob, first_chunk.group()))?;
    let stripe = RecordedStripe::read(view, generations, blob, first_chunk, &group, shape)?;

    // A group without recorded parity must have all its replicas, like one that drops its parity.
    let stage = group.coding.map_or(CodingStage::Leaving, |coding| coding.stage);
    stays_protected(view, generations, &stripe, stage, replication, others, |_, _| false)
}

/// Returns true if a stripe's data stays fully protected after a deletion.
///
/// This guards every deletion of parity, and of replicas that parity replaces. `is_deleted` selects
/// the recorded replicas that will go, by shard and node. In the stage `Leaving`, it must select
/// only parity.
fn stays_protected(
    view: &dyn StateReader,
    generations: &mut StoreGenerations,
    stripe: &RecordedStripe,
    stage: CodingStage,
    replication: u8,
    OtherCopies { alive, is_one_per_host }: OtherCopies<'_>,
    is_deleted: impl Fn(ChunkIndex, NodeId) -> bool,
) -> Result<bool, StateError> {
    match stage {
        CodingStage::Building => Ok(false),
        CodingStage::Coded => {
            let stays = |shard, holder, is_verified| {
                is_verified && alive.contains(&holder) && !is_deleted(shard, holder)
            };
            let limit = generations.spread_limit(view)?;
            let limit = if is_one_per_host { limit.one_per_host() } else { limit };
            Ok(limit.is_met(&stripe.holders(stays)))
        }
        CodingStage::Leaving => Ok(stripe.has_copies(replication, alive)),
    }
}

/// Removes each listed replica that is surplus, and returns their positions in the list.
pub fn uncount(
    tx: &mut Transaction<'_>,
    UncountCopies { node, incarnation, records, alive, is_one_per_host }: &UncountCopies,
) -> Result<DroppedCopies, MetadataError> {
    if records.len() > DROPPED_COPIES_MAX {
        return Err(Refusal::Malformed.into());
    }

    let mut owner = tx.reporter(*node, *incarnation)?;
    let mut generations = StoreGenerations::default();
    let others = OtherCopies { alive, is_one_per_host: *is_one_per_host };
    let mut dropped = Vec::new();
    for (position, record) in (0..).zip(records) {
        if drop_copy(tx, &mut generations, record, *node, others)? {
            dropped.push(position);
        }
    }

    // Raising the node's `drops` counter invalidates the results of earlier copy orders, which
    // could add the deleted replicas again.
    if !dropped.is_empty() {
        owner.drops += 1;
        tx.put(NODES, *node, &owner);
    }
    Ok(DroppedCopies { dropped, drops: owner.drops })
}

/// Removes a replica from the records if it is surplus. Returns false if the node must keep it.
fn drop_copy(
    tx: &mut Transaction<'_>,
    generations: &mut StoreGenerations,
    record: &InventoryRecord,
    node: NodeId,
    others: OtherCopies<'_>,
) -> Result<bool, MetadataError> {
    let blob = record.chunk.blob;
    let index = record.chunk.index.group();
    let slot = record.chunk.index.slot();

    // The chunk must belong to a committed blob, and have the recorded epoch.
    let Some(blob_record) = tx.get(BLOBS, blob.number)? else { return Ok(false) };
    if blob_record.random != blob.random || blob_record.length().is_none() {
        return Ok(false);
    }
    let Some(mut group) = tx.get(GROUPS, (blob.number, index))? else { return Ok(false) };
    if group.placement_of(slot).is_none_or(|placement| placement.epoch != record.epoch) {
        return Ok(false);
    }

    if !is_surplus(
        &tx.state,
        generations,
        record.chunk,
        &group,
        blob_record.copies(),
        node,
        others,
    )? {
        return Ok(false);
    }

    // The chunk has enough verified replicas, and the node may be deleting a damaged one.
    group.forget_bad(slot);
    group.drop_copy(slot, node);
    tx.put_group(blob.number, index, &group, blob_record.copies())?;
    Ok(true)
}
