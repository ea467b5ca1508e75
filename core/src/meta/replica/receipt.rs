//! Records receipts: the results of repair orders, and reports of damaged copies.
//!
//! One log entry adds the new copy and removes the lost copy that it replaces, so that the number of recorded copies
//! never drops. A receipt is obsolete if the chunk was written again, or if the node with the new copy has restarted or was
//! permitted to delete surplus copies.
//! Obsolete receipts are counted and ignored.
//!
//! The newest [`RECEIPTS_KEPT_MAX`] changes are kept in the state. This module never deletes the data of chunks.

use super::coding::RecordedStripe;
use crate::erasure::{Coding, CodingStage};
use crate::id::{ChunkId, Incarnation, NodeId};
use crate::limit::{RECEIPTS_KEPT_MAX, REPAIR_PAGE_MAX, REPORTS_PER_HEARTBEAT_MAX};
use crate::location::DomainKind;
use crate::mask::ChunkMask;
use crate::meta::blob::generation::StoreGenerations;
use crate::meta::record::{CopyChange, GroupRecord, NodeRecord, PlacedNode, ReceiptRecord};
use crate::meta::state::{BLOBS, GROUPS, RECEIPTS, Transaction};
use crate::meta::table::{MetadataError, QueueBounds, StateError, StateReader};
use crate::model::{CopyOrder, CopyReason, OrderMark, OrderOutcome, Receipt};
use crate::refusal::Refusal;
use crate::wire::metadata::{FindReceipts, FoundReceipts, ReceiptFilter};
use serde::{Deserialize, Serialize};

/// Records the results of repair orders that a storage node has executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordReceipts {
    /// The storage node that executed the orders.
    pub reporter: NodeId,
    /// The number of the process start (incarnation) of the node that executed the orders.
    pub incarnation: Incarnation,
    /// The results of the orders, at most [`REPORTS_PER_HEARTBEAT_MAX`](crate::limit::REPORTS_PER_HEARTBEAT_MAX).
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
        if !take(tx, &source, receipt)? {
            tx.counters.receipts_passed_over += 1;
        }
    }
    Ok(())
}

/// Records the result of one repair order. Returns false if the result changes nothing.
fn take(tx: &mut Transaction<'_>, source: &NodeRecord, receipt: &Receipt) -> Result<bool, MetadataError> {
    let (number, index, slot) = (receipt.chunk.blob.number, receipt.chunk.index.group(), receipt.chunk.index.slot());
    let record = tx.get(BLOBS, number)?;
    let Some(record) = record.filter(|record| record.random == receipt.chunk.blob.random) else { return Ok(false) };
    let Some(mut group) = tx.get(GROUPS, (number, index))? else { return Ok(false) };
    let is_known = group.placement_of(slot).is_some_and(|placement| placement.epoch == receipt.epoch);
    if !is_known {
        return Ok(false);
    }
    let known = group.clone();
    if let Some(coding) = group.coding.filter(|_| receipt.outcome == OrderOutcome::Disagrees) {
        // Abandon parity that is still being built, because either host may be wrong. Two hosts have agreed on coded parity, so
        // there the reporter is wrong.
        tx.counters.coding.disagreements += 1;
        if coding.stage == CodingStage::Building && index.is_parity() {
            tx.set_coding((number, index), Coding { stage: CodingStage::Leaving, ..coding }, record.copies())?;
        }
        return Ok(true);
    }
    let change = match (receipt.outcome, receipt.copy) {
        (OrderOutcome::Done { read_back }, _) if group.checksum(slot) != Some(read_back) => return Ok(false),
        (OrderOutcome::Done { read_back }, Some(copy)) => {
            let Some(replaced) = add_copy(tx, &mut group, receipt.chunk, &copy, record.copies())? else {
                return Ok(false);
            };
            group.verify(slot, placed(source), source.incarnation);
            let CopyOrder { target, reason, .. } = copy;
            if index.is_parity() && reason != CopyReason::Found {
                note_agreement(tx, &mut group, slot, source)?;
            }
            let was_counted = reason == CopyReason::Found && holds(&known, slot, source);
            (!was_counted).then_some(CopyChange::Made { target, replaced, reason, read_back })
        }
        (OrderOutcome::Done { .. }, None) => {
            group.verify(slot, placed(source), source.incarnation);
            None
        }
        (OrderOutcome::SourceMissing, _) => uncount(tx, &mut group, source, receipt)?.then_some(CopyChange::Missing),
        (OrderOutcome::SourceDamaged, _) => uncount(tx, &mut group, source, receipt)?.then_some(CopyChange::Damaged),
        _ => return Ok(false),
    };
    // A repeated receipt changes nothing.
    if group == known {
        return Ok(false);
    }
    tx.put_group(number, index, &group, record.copies())?;
    if let Some(coding) = group.coding.filter(|_| group.coding != known.coding) {
        tx.set_coding((number, index), coding, record.copies())?;
    }
    if let Some(change) = change {
        let is_found = matches!(change, CopyChange::Made { reason: CopyReason::Found, .. });
        tx.counters.copies_made += u64::from(matches!(change, CopyChange::Made { .. }) && !is_found);
        tx.counters.losses += u64::from(matches!(change, CopyChange::Missing | CopyChange::Damaged));
        let (chunk, epoch, source, at) = (receipt.chunk, receipt.epoch, source.node, tx.counters.time);
        RECEIPTS.push_within(&mut tx.state, &ReceiptRecord { at, chunk, epoch, source, change }, RECEIPTS_KEPT_MAX)?;
    }
    Ok(true)
}

/// Notes that a node has sent a parity chunk with the recorded checksum. Until another host than that of the encoder has done so, the leader
/// orders the chunk to be computed, never copied.
fn note_agreement(
    tx: &Transaction<'_>,
    parity: &mut GroupRecord,
    slot: u32,
    sender: &NodeRecord,
) -> Result<(), MetadataError> {
    let host = |node: &NodeRecord| DomainKind::Host.of(node.location.domains());
    if let Some(coding) = &mut *parity.coding
        && tx.node(coding.encoder)?.is_some_and(|encoder| host(&encoder) != host(sender))
    {
        coding.agreed = coding.agreed.union(ChunkMask::of(slot));
    }
    Ok(())
}

/// Returns how many shards of the stripe of a coded chunk have a disk of their own. Without the copy on `without`, if that is given.
fn spread_shards(
    tx: &Transaction<'_>,
    group: &GroupRecord,
    chunk: ChunkId,
    without: Option<NodeId>,
) -> Result<usize, MetadataError> {
    let Some(coding) = group.coding.filter(|coding| coding.stage == CodingStage::Coded) else { return Ok(0) };
    let (place, mut generations) = ((chunk.blob.number, chunk.index), StoreGenerations::default());
    let stripe = RecordedStripe::read(&tx.state, &mut generations, place, (group, coding.shape))?;
    let holders = stripe.holders(|shard, node, _| (shard, Some(node)) != (chunk.index, without));
    Ok(generations.spread_limit(&tx.state)?.assign(&holders).iter().flatten().count())
}

/// Adds the new copy, and removes the record of the copy that it replaces.
///
/// Returns `None` and changes nothing if the node with the new copy has restarted since the order, or may have deleted the
/// copy. Otherwise returns the node whose copy was removed, if any.
fn add_copy(
    tx: &Transaction<'_>,
    group: &mut GroupRecord,
    chunk: ChunkId,
    copy: &CopyOrder,
    replication: u8,
) -> Result<Option<Option<NodeId>>, MetadataError> {
    let is_current = |node: &NodeRecord| (node.incarnation, node.drops) == (copy.incarnation, copy.drops);
    let target = tx.node(copy.target)?.filter(is_current);
    let Some(target) = target else { return Ok(None) };
    let slot = chunk.index.slot();
    let (before, shards_before) = (counted(tx, group, slot)?, spread_shards(tx, group, chunk, None)?);
    let replication = group.coding.map_or(replication, |coding| coding.copies(chunk.index.group(), replication));
    if group.coding.is_some() {
        // A shard can be rebuilt on the disk that has its bad copy.
        group.forget_bad(slot);
    }
    // The new copy counts as verified only when its own node reports this.
    group.add_holders(slot, &[placed(&target)]);
    // A node that has begun to drain since the order may be switched off already.
    let Some(replaced) = copy.replaces.filter(|replaced| *replaced != copy.target && target.mode.stays()) else {
        return Ok(Some(None));
    };
    // A replaced copy that still counts is removed only if enough others remain. If the order assumed that the copy was
    // lost with its store, the copy stays: the node has made a new one since.
    let after = counted(tx, group, slot)?;
    let lives = tx.node(replaced)?;
    let counts = group.holders().iter().any(|holder| {
        holder.node == replaced
            && holder.held.has(slot)
            && lives.as_ref().is_some_and(|node| holder.is_on(placed(node)))
    });
    let is_left_over = copy.reason != CopyReason::StoreLost && (after > before || after > u32::from(replication));
    // Keep the replaced copy if the stripe's spread would suffer: the new copy may be next to another shard of the stripe.
    let may_go = !counts || is_left_over && spread_shards(tx, group, chunk, Some(replaced))? >= shards_before;
    let is_gone = may_go && group.remove_copy(slot, replaced);
    Ok(Some(is_gone.then_some(replaced)))
}

/// Removes the record of a node's missing or damaged copy, or marks it as bad if it is the last copy of the chunk. Returns
/// true if the copy counted until now.
fn uncount(
    tx: &Transaction<'_>,
    group: &mut GroupRecord,
    source: &NodeRecord,
    receipt: &Receipt,
) -> Result<bool, MetadataError> {
    let slot = receipt.chunk.index.slot();
    let has_counted = holds(group, slot, source);
    if has_counted && counted(tx, group, slot)? > 1 {
        return Ok(group.remove_copy(slot, source.node));
    }
    // A report without an order can be outdated, so repair has the copy checked again.
    group.mark_bad(slot, placed(source), (receipt.mark != OrderMark::NONE).then_some(source.incarnation));
    Ok(has_counted)
}

/// Returns true if the node's copy of a chunk is recorded.
fn holds(group: &GroupRecord, slot: u32, node: &NodeRecord) -> bool {
    group.holders().iter().any(|holder| holder.is_on(placed(node)) && holder.held.has(slot))
}

/// Returns the number of copies of a chunk whose nodes still have the same store (data directory).
fn counted(tx: &Transaction<'_>, group: &GroupRecord, slot: u32) -> Result<u32, MetadataError> {
    let mut count = 0;
    for holder in group.holders().iter().filter(|holder| holder.held.has(slot)) {
        count += u32::from(tx.node(holder.node)?.is_some_and(|node| holder.is_on(placed(&node))));
    }
    Ok(count)
}

fn placed(node: &NodeRecord) -> PlacedNode {
    PlacedNode { node: node.node, generation: node.generation }
}

/// Returns the receipts (results of repair orders) with higher numbers than `after`, oldest first: at most `limit`, and
/// at most [`REPAIR_PAGE_MAX`].
pub fn receipts(
    view: &dyn StateReader,
    after: Option<u64>,
    limit: usize,
) -> Result<Vec<(u64, ReceiptRecord)>, StateError> {
    RECEIPTS.rows(view, after.map_or(0, |after| after.saturating_add(1))..u64::MAX, limit.min(REPAIR_PAGE_MAX))
}

/// Searches [`REPAIR_PAGE_MAX`] receipts.
pub fn find_receipts(view: &dyn StateReader, request: &FindReceipts) -> Result<FoundReceipts, StateError> {
    let QueueBounds { first: oldest, next } = RECEIPTS.bounds(view)?;
    let end = next.min(request.before);
    let first = end.saturating_sub(REPAIR_PAGE_MAX as u64);
    let fits = |receipt: &ReceiptRecord| match (request.filter, &receipt.change) {
        (ReceiptFilter::Chunk(number, index), _) => (receipt.chunk.blob.number, receipt.chunk.index) == (number, index),
        (ReceiptFilter::Node(node), CopyChange::Made { target, replaced, .. }) => {
            [receipt.source, *target].contains(&node) || *replaced == Some(node)
        }
        (ReceiptFilter::Node(node), _) => receipt.source == node,
    };
    let page = RECEIPTS.rows(view, first..end, REPAIR_PAGE_MAX)?.into_iter().rev();
    let receipts = page.map(|(_, receipt)| receipt).filter(fits).collect();
    Ok(FoundReceipts { receipts, before: (first > oldest).then_some(first) })
}
