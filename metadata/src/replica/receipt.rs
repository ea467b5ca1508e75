//! Records receipts: the results of repair orders, and reports of damaged replicas.
//!
//! One log entry adds the new replica and removes the lost one that it replaces, so the number of
//! recorded replicas never drops. A receipt is obsolete if the chunk was written again, or if the
//! target node has since restarted or was allowed to delete surplus replicas. Obsolete receipts are
//! counted and ignored.
//!
//! The newest [`RECEIPTS_KEPT_MAX`] changes are kept in the state. This module never deletes the
//! data of chunks.

use super::coding::RecordedStripe;
use super::found_parity;
use crate::blob::generation::StoreGenerations;
use crate::record::{BlobRecord, GroupRecord, NodeRecord, PlacedNode};
use crate::state::{BLOBS, GROUPS, RECEIPTS, Transaction};
use crate::table::{MetadataError, QueueBounds, StateError, StateReader};
use dfs_core::limit::{RECEIPTS_KEPT_MAX, REPAIR_PAGE_MAX, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    CopyChange, CopyOrder, CopyReason, InventoryRecord, OrderMark, OrderOutcome, Receipt,
    ReceiptRecord,
};
use dfs_core::placement::erasure::{Coding, CodingStage};
use dfs_core::placement::location::DomainKind;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, Incarnation, NodeId};
use dfs_core::types::mask::ChunkMask;
use dfs_core::wire::metadata::{FindReceipts, FoundReceipts, ReceiptFilter};
use serde::{Deserialize, Serialize};

/// Maximum number of receipts that one request searches.
const SEARCHED_RECEIPTS_MAX: u64 = RECEIPTS_KEPT_MAX / 4;

/// Records the results of repair orders that a storage node has executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordReceipts {
    /// The storage node that executed the orders.
    pub reporter: NodeId,
    /// The incarnation of the node that executed the orders.
    pub incarnation: Incarnation,
    /// The results of the orders, at most
    /// [`REPORTS_PER_HEARTBEAT_MAX`](dfs_core::limit::REPORTS_PER_HEARTBEAT_MAX).
    pub receipts: Vec<Receipt>,
}

/// Records the results of repair orders that a storage node has executed.
pub fn record(tx: &mut Transaction<'_>, command: &RecordReceipts) -> Result<(), MetadataError> {
    let RecordReceipts { reporter, incarnation, receipts } = command;
    if receipts.len() > REPORTS_PER_HEARTBEAT_MAX {
        return Err(Refusal::Malformed.into());
    }

    let source = tx.reporter(*reporter, *incarnation)?;
    for receipt in receipts {
        if !apply_receipt(tx, &source, receipt)? {
            tx.counters.receipts_passed_over += 1;
        }
    }
    Ok(())
}

/// Records the result of one repair order. Returns false if the result changes nothing.
fn apply_receipt(
    tx: &mut Transaction<'_>,
    source: &NodeRecord,
    receipt: &Receipt,
) -> Result<bool, MetadataError> {
    let number = receipt.chunk.blob.number;
    let index = receipt.chunk.index.group();
    let slot = receipt.chunk.index.slot();

    // Ignore the receipt if the blob no longer exists.
    let record = tx.get(BLOBS, number)?;
    let Some(record) = record.filter(|record| record.random == receipt.chunk.blob.random) else {
        return Ok(false);
    };

    if is_current_find(source, receipt) {
        let replica = InventoryRecord { chunk: receipt.chunk, epoch: receipt.epoch };
        match receipt.outcome {
            OrderOutcome::Done { read_back } => {
                found_parity::adopt(tx, &record, &replica, read_back, source.node)?;
            }
            OrderOutcome::FoundDamaged { checksum } => {
                return add_damaged_replica(tx, &record, &replica, checksum, source);
            }
            _ => {}
        }
    }

    // Ignore the receipt if the chunk no longer exists, or was written again.
    let Some(mut group) = tx.get(GROUPS, (number, index))? else { return Ok(false) };
    let is_current_epoch =
        group.placement_of(slot).is_some_and(|placement| placement.epoch == receipt.epoch);
    if !is_current_epoch {
        return Ok(false);
    }

    // The node recomputed the chunk, and got a different checksum than the recorded one.
    if receipt.outcome == OrderOutcome::Disagrees
        && let Some(coding) = group.coding
    {
        // Abandon parity that is still being built, because either host may be wrong. Completed
        // parity stays: two hosts agreed on it, so the reporter must be wrong.
        tx.counters.coding.disagreements += 1;
        if coding.stage == CodingStage::Building && index.is_parity() {
            tx.set_coding(
                (number, index),
                Coding { stage: CodingStage::Leaving, ..coding },
                record.copies(),
            )?;
        }
        return Ok(true);
    }

    let old_group = group.clone();
    // `receipt.copy` is the copy order. Without one, the node only checked its own replica.
    let change = match (receipt.outcome, receipt.copy) {
        (OrderOutcome::Done { read_back }, _) if group.checksum(slot) != Some(read_back) => {
            return Ok(false);
        }
        (OrderOutcome::Done { read_back }, Some(order)) => {
            let Some(AddedReplica { replaced }) =
                add_replica(tx, &mut group, receipt.chunk, &order, record.copies())?
            else {
                return Ok(false);
            };
            group.verify(slot, placed(source), source.incarnation);

            let CopyOrder { target, reason, .. } = order;
            if index.is_parity() && reason != CopyReason::Found {
                confirm_parity(tx, &mut group, slot, source)?;
            }

            // `Found` means that the node reported a replica already on its disk, which may be
            // recorded.
            let was_counted = reason == CopyReason::Found && holds(&old_group, slot, source);
            if was_counted {
                None
            } else {
                Some(CopyChange::Made { target, replaced, reason, read_back })
            }
        }
        (OrderOutcome::Done { .. }, None) => {
            group.verify(slot, placed(source), source.incarnation);
            None
        }
        (OrderOutcome::SourceMissing, _) => {
            uncount(tx, &mut group, source, receipt)?.then_some(CopyChange::Missing)
        }
        (OrderOutcome::SourceDamaged, _) => {
            uncount(tx, &mut group, source, receipt)?.then_some(CopyChange::Damaged)
        }
        _ => return Ok(false),
    };

    // A repeated receipt changes nothing.
    if group == old_group {
        return Ok(false);
    }

    tx.put_group(number, index, &group, record.copies())?;
    if group.coding != old_group.coding
        && let Some(coding) = group.coding
    {
        tx.set_coding((number, index), coding, record.copies())?;
    }
    if let Some(change) = change {
        record_change(tx, source.node, receipt, change)?;
    }
    Ok(true)
}

/// Returns true if `source` reports a replica that it found on its disk, and cannot have deleted.
fn is_current_find(source: &NodeRecord, receipt: &Receipt) -> bool {
    let current_find = CopyOrder {
        target: source.node,
        incarnation: source.incarnation,
        drops: source.drops,
        replaces: None,
        reason: CopyReason::Found,
    };
    receipt.copy == Some(current_find)
}

/// Records a damaged replica that `finder` has on its disk, if its chunk has no intact one.
///
/// The replica never counts, but its intact blocks can be salvaged (docs/internals/copying.md).
/// Returns false if
/// nothing changes.
fn add_damaged_replica(
    tx: &mut Transaction<'_>,
    blob: &BlobRecord,
    replica: &InventoryRecord,
    checksum: Digest,
    finder: &NodeRecord,
) -> Result<bool, MetadataError> {
    let number = replica.chunk.blob.number;
    let index = replica.chunk.index.group();
    let slot = replica.chunk.index.slot();
    let has_chunk = |group: &GroupRecord| {
        let epoch = group.placement_of(slot).map(|placement| placement.epoch);
        epoch == Some(replica.epoch) && group.checksum(slot) == Some(checksum)
    };

    match tx.get(GROUPS, (number, index))? {
        Some(group) if count_replicas(tx, &group, slot)? > 0 => return Ok(false),
        Some(group) if has_chunk(&group) => {}
        _ => found_parity::adopt(tx, blob, replica, checksum, finder.node)?,
    }

    let Some(mut group) = tx.get(GROUPS, (number, index))?.filter(has_chunk) else {
        return Ok(false);
    };
    let is_new = group.add_bad(slot, placed(finder));
    if is_new {
        tx.put_group(number, index, &group, blob.copies())?;
    }
    Ok(is_new)
}

/// Counts a change to a chunk's replicas, and appends it to the queue of receipts.
fn record_change(
    tx: &mut Transaction<'_>,
    source: NodeId,
    receipt: &Receipt,
    change: CopyChange,
) -> Result<(), StateError> {
    match change {
        // The node already had this replica on its disk, so repair copied nothing.
        CopyChange::Made { reason: CopyReason::Found, .. } => {}
        CopyChange::Made { .. } => tx.counters.copies_made += 1,
        CopyChange::Missing | CopyChange::Damaged => tx.counters.losses += 1,
    }

    let record = ReceiptRecord {
        at: tx.counters.time,
        chunk: receipt.chunk,
        epoch: receipt.epoch,
        source,
        change,
    };
    RECEIPTS.push_within(&mut tx.state, &record, RECEIPTS_KEPT_MAX)
}

/// Marks a parity chunk as confirmed if `sender` is not on the host that first computed it.
///
/// The sender produced the chunk with the recorded checksum. Until a second host has done that, the
/// leader orders the chunk to be recomputed rather than copied.
fn confirm_parity(
    tx: &Transaction<'_>,
    parity: &mut GroupRecord,
    slot: u32,
    sender: &NodeRecord,
) -> Result<(), MetadataError> {
    let host = |node: &NodeRecord| DomainKind::Host.of(node.location.domains());
    if let Some(coding) = &mut parity.coding
        && tx.node(coding.encoder)?.is_some_and(|encoder| host(&encoder) != host(sender))
    {
        coding.agreed = coding.agreed.union(ChunkMask::of(slot));
    }
    Ok(())
}

/// Counts the shards of a chunk's stripe that are on separate disks. Zero without erasure coding.
///
/// Ignores the chunk's replica on the node `without`.
fn count_spread_shards(
    tx: &Transaction<'_>,
    group: &GroupRecord,
    chunk: ChunkId,
    without: Option<NodeId>,
) -> Result<usize, MetadataError> {
    let Some(coding) = group.coding.filter(|coding| coding.stage == CodingStage::Coded) else {
        return Ok(0);
    };

    let mut generations = StoreGenerations::default();
    let stripe = RecordedStripe::read(
        &tx.state,
        &mut generations,
        chunk.blob.number,
        chunk.index,
        group,
        coding.shape,
    )?;
    let holders = stripe.holders(|shard, node, _| (shard, Some(node)) != (chunk.index, without));
    // `assign` gives each shard a disk of its own where possible, and `None` otherwise.
    Ok(generations.spread_limit(&tx.state)?.assign(&holders).iter().flatten().count())
}

/// The result of [`add_replica`].
struct AddedReplica {
    /// The node whose replica was removed in exchange, if any.
    replaced: Option<NodeId>,
}

/// Records a new replica, and removes the one that it replaces if that is safe.
///
/// Returns `None` and changes nothing if the target node has restarted since the order, or may have
/// deleted the replica.
fn add_replica(
    tx: &Transaction<'_>,
    group: &mut GroupRecord,
    chunk: ChunkId,
    order: &CopyOrder,
    replication: u8,
) -> Result<Option<AddedReplica>, MetadataError> {
    // `drops` counts the times that the node was allowed to delete surplus replicas.
    let is_current =
        |node: &NodeRecord| (node.incarnation, node.drops) == (order.incarnation, order.drops);
    let Some(target) = tx.node(order.target)?.filter(is_current) else { return Ok(None) };

    let slot = chunk.index.slot();
    let replicas_before = count_replicas(tx, group, slot)?;
    let shards_before = count_spread_shards(tx, group, chunk, None)?;
    let replication =
        group.coding.map_or(replication, |coding| coding.copies(chunk.index.group(), replication));

    // Forget the bad replicas first, because the new one can replace one on the same disk.
    group.forget_bad(slot);
    // The new replica counts as verified only when its own node reports that.
    group.add_holders(slot, &[placed(&target)]);

    // Keep the old replica if the target has started to drain since the order, because the target
    // may already be switched off.
    let replaced = match order.replaces {
        Some(node) if node != order.target && target.mode.stays() => node,
        _ => return Ok(Some(AddedReplica { replaced: None })),
    };

    // An old replica that no longer counts can always go. One that still counts is surplus only if
    // the chunk keeps as many replicas as before without it, or as many as it needs.
    //
    // The exception is an order that replaces a replica on a lost disk. If `replaced` holds the
    // chunk nevertheless, that is a newer replica on its new disk, which must stay.
    let replicas_after = count_replicas(tx, group, slot)?;
    let still_counts = tx.node(replaced)?.is_some_and(|node| holds(group, slot, &node));
    let has_enough_others =
        replicas_after > replicas_before || replicas_after > u32::from(replication);
    let is_surplus = order.reason != CopyReason::StoreLost && has_enough_others;

    // Also keep the old replica if the stripe would end up on fewer disks: the new replica may
    // share a disk with another shard.
    let may_remove = !still_counts
        || (is_surplus && count_spread_shards(tx, group, chunk, Some(replaced))? >= shards_before);
    let is_removed = may_remove && group.remove_copy(slot, replaced);
    Ok(Some(AddedReplica { replaced: is_removed.then_some(replaced) }))
}

/// Marks a missing or damaged replica as bad, or forgets it if it can no longer help.
///
/// Returns true if the replica was recorded as good until now.
fn uncount(
    tx: &Transaction<'_>,
    group: &mut GroupRecord,
    source: &NodeRecord,
    receipt: &Receipt,
) -> Result<bool, MetadataError> {
    let slot = receipt.chunk.index.slot();
    let was_counted = holds(group, slot, source);
    // The other replicas may turn out to be damaged too, in other blocks.
    let may_help = receipt.outcome == OrderOutcome::SourceDamaged;
    if was_counted && !may_help && count_replicas(tx, group, slot)? > 1 {
        return Ok(group.remove_copy(slot, source.node));
    }

    // A report that answers no repair order can be outdated. Leave the replica unchecked then, so
    // that repair checks it again.
    let checked_in = if receipt.mark == OrderMark::NONE { None } else { Some(source.incarnation) };
    group.mark_bad(slot, placed(source), checked_in);
    Ok(was_counted)
}

/// Returns true if the chunk has a recorded replica in the node's current data directory.
fn holds(group: &GroupRecord, slot: u32, node: &NodeRecord) -> bool {
    group.holders().iter().any(|holder| holder.is_on(placed(node)) && holder.held.has(slot))
}

/// Counts a chunk's replicas, except those in stores (data directories) that were replaced.
fn count_replicas(
    tx: &Transaction<'_>,
    group: &GroupRecord,
    slot: u32,
) -> Result<u32, MetadataError> {
    let mut count = 0;
    for holder in group.holders().iter().filter(|holder| holder.held.has(slot)) {
        if tx.node(holder.node)?.is_some_and(|node| holder.is_on(placed(&node))) {
            count += 1;
        }
    }
    Ok(count)
}

/// Returns the node's id with the generation of its current data directory.
fn placed(node: &NodeRecord) -> PlacedNode {
    PlacedNode { node: node.node, generation: node.generation }
}

/// Returns the repair results whose numbers are higher than `after`, oldest first.
///
/// `limit` is capped at [`REPAIR_PAGE_MAX`].
pub fn receipts(
    view: &dyn StateReader,
    after: Option<u64>,
    limit: usize,
) -> Result<Vec<(u64, ReceiptRecord)>, StateError> {
    let first = after.map_or(0, |after| after.saturating_add(1));
    RECEIPTS.rows(view, first..u64::MAX, limit.min(REPAIR_PAGE_MAX))
}

/// Searches the repair results before the cursor, and returns the matches newest first.
///
/// Stops after the first page with a match, so a reply has at most [`REPAIR_PAGE_MAX`] results.
pub fn find_receipts(
    view: &dyn StateReader,
    request: &FindReceipts,
) -> Result<FoundReceipts, StateError> {
    let QueueBounds { first: oldest, next } = RECEIPTS.bounds(view)?;
    let mut end = next.min(request.before);
    let search_start = oldest.max(end.saturating_sub(SEARCHED_RECEIPTS_MAX));

    let matches_filter = |receipt: &ReceiptRecord| match (request.filter, &receipt.change) {
        (ReceiptFilter::Chunk(number, index), _) => {
            (receipt.chunk.blob.number, receipt.chunk.index) == (number, index)
        }
        (ReceiptFilter::Node(node), CopyChange::Made { target, replaced, .. }) => {
            [receipt.source, *target].contains(&node) || *replaced == Some(node)
        }
        (ReceiptFilter::Node(node), _) => receipt.source == node,
    };

    let mut receipts = Vec::new();
    while receipts.is_empty() && end > search_start {
        let first = search_start.max(end.saturating_sub(REPAIR_PAGE_MAX as u64));
        let page = RECEIPTS.rows(view, first..end, REPAIR_PAGE_MAX)?.into_iter().rev();
        receipts.extend(page.map(|(_, receipt)| receipt).filter(matches_filter));
        end = first;
    }

    Ok(FoundReceipts { receipts, before: (end > oldest).then_some(end) })
}
