//! Every copy that the metadata lists comes from an upload or from repair.
//!
//! When an upload commits a chunk, the metadata accepts only copies on the nodes that were chosen for the chunk (its
//! placement). Each copy that repair makes leaves a receipt, with the checksum that was read back from the new copy. So
//! each node that is listed for a chunk is in the placement under which the chunk was written, or is the target of a
//! receipt for this chunk and placement. The metadata drops old receipts; this check remembers those that it has seen.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::id::{ChunkId, Epoch, NodeId};
use dfs_core::meta::CopyChange;
use dfs_core::meta::inspect::{GroupRecord, NodeCopies};
use dfs_core::wire::membership::CopyReason;
use std::collections::BTreeSet;
use std::ops::Bound;

#[derive(Default)]
pub(super) struct CopiesAreAccountedFor {
    /// Copies that repair has made according to its receipts (reports): chunk, epoch, and the node with the new copy.
    repaired: BTreeSet<(ChunkId, Epoch, NodeId)>,
    /// Number of receipts so far that report a new copy.
    receipts: u64,
    /// The highest number of any receipt that was read so far. Receipts are numbered consecutively.
    last_receipt: Option<u64>,
    /// True if the metadata dropped some receipts before the check could read them.
    missed_receipts: bool,
}

impl CopiesAreAccountedFor {
    fn read_receipts(&mut self, tables: &StateTables) -> Result<(), String> {
        let after = self.last_receipt.map_or(Bound::Unbounded, Bound::Excluded);
        for (number, receipt) in tables.receipts.range((after, Bound::Unbounded)) {
            self.missed_receipts |= *number != self.last_receipt.map_or(0, |last| last + 1);
            self.last_receipt = Some(*number);
            let CopyChange::Made { target, replaced, read_back, reason } = &receipt.change else { continue };
            let (chunk, epoch) = (receipt.chunk, receipt.epoch);
            let is_found = *reason == CopyReason::Found;
            if *replaced == Some(*target) || (receipt.source == *target) != is_found {
                return Err(format!("receipt {number}: node {target} copied chunk {chunk} from itself"));
            }
            let group = tables.groups.get(&(chunk.blob.number, chunk.index.group()));
            let slot = chunk.index.slot();
            let present = group.filter(|group| epoch_of(group, slot) == Some(epoch));
            if let Some(checksum) = present.and_then(|group| group.checksum(slot)).filter(|sum| sum != read_back) {
                return Err(format!("receipt {number}: the copy of chunk {chunk} has {read_back}, not {checksum}"));
            }
            self.repaired.insert((chunk, epoch, *target));
            self.receipts += u64::from(!is_found);
        }
        if !self.missed_receipts && self.receipts != tables.counters.copies_made {
            let (receipts, made) = (self.receipts, tables.counters.copies_made);
            return Err(format!("repair has made {made} copies, and there are {receipts} receipts"));
        }
        Ok(())
    }

    fn check_holder(
        &self,
        group: &GroupRecord,
        holder: &NodeCopies,
        chunk: impl Fn(u32) -> ChunkId,
    ) -> Result<(), String> {
        for slot in holder.held.slots() {
            let (chunk, node) = (chunk(slot), holder.node);
            let Some(placement) = group.placement_of(slot) else {
                return Err(format!("storage node {node} counts for chunk {chunk}, which does not exist"));
            };
            let placed = placement.nodes.iter().any(|placed| holder.is_on(*placed));
            if !placed && !self.missed_receipts && !self.repaired.contains(&(chunk, placement.epoch, node)) {
                let (epoch, nodes) = (placement.epoch, &placement.nodes);
                return Err(format!(
                    "storage node {node} counts for chunk {chunk} of epoch {epoch}, but was not placed there ({nodes:?}) \
                     and has no receipt"
                ));
            }
        }
        Ok(())
    }
}

fn epoch_of(group: &GroupRecord, slot: u32) -> Option<Epoch> {
    group.placement_of(slot).map(|placement| placement.epoch)
}

impl Invariant for CopiesAreAccountedFor {
    const NAME: &'static str = "copies-are-accounted-for";
    const STATEMENT: &'static str = "Each copy that metadata counts is where it was placed or has a receipt of repair.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;
        self.read_receipts(tables)?;
        let mut facts = 0;
        for ((number, index), group) in &tables.groups {
            let record = tables.blobs.get(number).ok_or_else(|| format!("blob {number} has a group, but no record"))?;
            let blob = record.id(*number);
            for holder in group.holders() {
                let node = tables.nodes.get(&holder.node);
                if node.is_none_or(|node| holder.generation > node.generation || holder.verified_in > node.incarnation)
                {
                    return Err(format!("group {index} of blob {number} has the holder {holder:?} on {node:?}"));
                }
                self.check_holder(group, holder, |slot| ChunkId { blob, index: index.chunk(slot) })?;
                facts += 1;
            }
        }
        Ok(facts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, digest, key};
    use super::*;
    use dfs_core::id::{BlobNumber, GroupIndex, Incarnation};
    use dfs_core::meta::inspect::{PlacedNode, ReceiptRecord};
    use dfs_core::time::ClusterTime;

    const GROUP: (BlobNumber, GroupIndex) = (BlobNumber(1), GroupIndex(0));

    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut invariant = CopiesAreAccountedFor::default();
        let mut test = TestEvidence::consistent();
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 2);
        test.change_tables(change);
        invariant.check(&test.evidence()).is_err()
    }

    fn holds(state: &mut StateTables, node: u64, generation: u32) {
        let placed = PlacedNode { node: NodeId(node), generation };
        state.groups.get_mut(&GROUP).unwrap().add_holders(0, &[placed]);
    }

    fn receipt(state: &mut StateTables, epoch: u32, source: u64, read_back: u64) {
        let change = CopyChange::Made {
            target: NodeId(4),
            replaced: None,
            reason: CopyReason::TooFew,
            read_back: digest(read_back),
        };
        let (chunk, at) = (key(1, 0, 1).chunk, ClusterTime(1_000));
        let record = ReceiptRecord { at, chunk, epoch: Epoch(epoch), source: NodeId(source), change };
        state.receipts.insert(0, record);
        state.queues.entry(dfs_core::meta::inspect::RECEIPT_QUEUE).or_default().next = 1;
        state.counters.copies_made = 1;
    }

    #[test]
    fn a_holder_needs_a_placement_or_a_receipt() {
        assert!(!fails(|state| holds(state, 3, 0)), "placed");
        assert!(fails(|state| holds(state, 4, 0)), "not placed");
        assert!(fails(|state| holds(state, 3, 1)), "on an unknown store");
        assert!(fails(|state| holds(state, 9, 0)), "unknown node");
        let made = |epoch, source, read_back| {
            fails(|state| {
                holds(state, 4, 0);
                receipt(state, epoch, source, read_back);
            })
        };
        assert!(!made(1, 1, 7));
        assert!(made(2, 1, 7), "wrong epoch");
        assert!(made(1, 4, 7), "copied from itself");
        assert!(made(1, 1, 8), "wrong content");
    }

    #[test]
    fn every_repaired_copy_needs_a_receipt() {
        assert!(fails(|state| state.counters.copies_made = 1));
    }

    #[test]
    fn a_copy_cannot_be_verified_in_a_future_incarnation() {
        let verified = |incarnation| {
            fails(|state| {
                let placed = PlacedNode { node: NodeId(1), generation: 0 };
                state.groups.get_mut(&GROUP).unwrap().verify(0, placed, Incarnation(incarnation));
            })
        };
        assert!(!verified(1));
        assert!(verified(2));
    }

    #[test]
    fn dropped_receipts_still_count() {
        let mut invariant = CopiesAreAccountedFor::default();
        let mut test = TestEvidence::consistent();
        test.change_tables(|state| {
            holds(state, 4, 0);
            receipt(state, 1, 1, 7);
        });
        assert!(invariant.check(&test.evidence()).is_ok());
        test.change_tables(|state| state.receipts.clear());
        assert!(invariant.check(&test.evidence()).is_ok());
    }
}
