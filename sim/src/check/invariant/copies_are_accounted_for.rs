//! Every replica that the metadata lists comes from an upload or from repair.
//!
//! When an upload commits a chunk, the metadata accepts only replicas on the nodes that were chosen
//! for the chunk (its placement). Each replica that repair makes leaves a receipt, with the
//! checksum that was read back from the new replica. So each holder of a chunk is either in the
//! placement under which the chunk was written, or the target of a receipt for that chunk and
//! placement. The metadata drops old receipts, so this check remembers them.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::model::CopyChange;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{ChunkId, Epoch, NodeId};
use dfs_core::wire::membership::CopyReason;
use dfs_metadata::inspect::{GroupRecord, NodeCopies};
use std::collections::BTreeSet;
use std::ops::Bound;

#[derive(Default)]
pub(super) struct CopiesAreAccountedFor {
    /// The replicas that receipts have reported, as chunk, epoch and target node.
    repaired: BTreeSet<(ChunkId, Epoch, NodeId)>,
    /// Number of receipts so far that report a new replica.
    receipts: u64,
    /// The number of the last receipt that was read. Receipts are numbered consecutively.
    last_receipt: Option<u64>,
    /// True if the metadata dropped some receipts before the check could read them.
    missed_receipts: bool,
}

impl CopiesAreAccountedFor {
    /// Validates the new repair receipts, and remembers the replicas that they report.
    ///
    /// A receipt is the metadata's record that repair created or dropped a replica.
    fn read_receipts(&mut self, tables: &StateTables) -> Result<(), String> {
        let start = self.last_receipt.map_or(Bound::Unbounded, Bound::Excluded);
        for (number, receipt) in tables.receipts.range((start, Bound::Unbounded)) {
            self.missed_receipts |= *number != self.last_receipt.map_or(0, |last| last + 1);
            self.last_receipt = Some(*number);

            let CopyChange::Made { target, replaced, read_back, reason } = &receipt.change else {
                continue;
            };
            let chunk = receipt.chunk;
            let epoch = receipt.epoch;

            // Source and target must be the same node exactly if that node found the chunk on its
            // own disk.
            let is_found = *reason == CopyReason::Found;
            if *replaced == Some(*target) || (receipt.source == *target) != is_found {
                return Err(format!(
                    "receipt {number}: node {target} copied chunk {chunk} from itself"
                ));
            }

            // The new replica must have the chunk's checksum. Skip receipts for another epoch of
            // the chunk, and for parity whose record was deleted and has returned as a placeholder,
            // because another chunk of its group was found after a recovery.
            let group = tables.groups.get(&(chunk.blob.number, chunk.index.group()));
            let slot = chunk.index.slot();
            let current_group = group.filter(|group| epoch_of(group, slot) == Some(epoch));
            if let Some(checksum) = current_group.and_then(|group| group.checksum(slot))
                && checksum != Digest::UNKNOWN
                && checksum != *read_back
            {
                return Err(format!(
                    "receipt {number}: the replica of chunk {chunk} has {read_back}, not \
                     {checksum}"
                ));
            }

            self.repaired.insert((chunk, epoch, *target));
            self.receipts += u64::from(!is_found);
        }

        // If every receipt was seen, their number must equal the metadata's counter.
        if !self.missed_receipts && self.receipts != tables.counters.copies_made {
            let receipts = self.receipts;
            let replicas_made = tables.counters.copies_made;
            return Err(format!(
                "repair has made {replicas_made} replicas, and there are {receipts} receipts"
            ));
        }
        Ok(())
    }

    /// Checks that each replica that `holder` has in a group came from an upload or from repair.
    ///
    /// The node must be in the chunk's placement or in a repair receipt. `chunk_at` maps a position
    /// in the group to its chunk id.
    fn check_holder(
        &self,
        group: &GroupRecord,
        holder: &NodeCopies,
        chunk_at: impl Fn(u32) -> ChunkId,
    ) -> Result<(), String> {
        for slot in holder.held.slots() {
            let chunk = chunk_at(slot);
            let node = holder.node;
            let Some(placement) = group.placement_of(slot) else {
                return Err(format!(
                    "storage node {node} is listed for chunk {chunk}, which does not exist"
                ));
            };

            if group.checksum(slot) == Some(Digest::UNKNOWN) {
                return Err(format!("storage node {node} is listed for the placeholder {chunk}"));
            }

            let is_placed = placement.nodes.iter().any(|placed| holder.is_on(*placed));
            // If receipts were dropped before this check read them, one of them may explain the
            // replica.
            let may_be_repaired =
                self.missed_receipts || self.repaired.contains(&(chunk, placement.epoch, node));
            if !is_placed && !may_be_repaired {
                let epoch = placement.epoch;
                let nodes = &placement.nodes;
                return Err(format!(
                    "storage node {node} is listed for chunk {chunk} of epoch {epoch}, but is not \
                     in its placement ({nodes:?}) and has no receipt"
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
    const STATEMENT: &'static str =
        "Each replica in the metadata is in its chunk's placement, or has a repair receipt.";

    /// Checks the origin of every replica in the metadata. Returns the number of holders checked.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let tables = &*state.tables;
        self.read_receipts(tables)?;

        let mut comparisons = 0;
        for ((number, index), group) in &tables.groups {
            let record = tables
                .blobs
                .get(number)
                .ok_or_else(|| format!("blob {number} has a group, but no record"))?;
            let blob = record.id(*number);

            for holder in group.holders() {
                // A holder must not refer to a store generation or an incarnation that its node has
                // not reached.
                let node = tables.nodes.get(&holder.node);
                let matches_node = node.is_some_and(|node| {
                    holder.generation <= node.generation && holder.verified_in <= node.incarnation
                });
                if !matches_node {
                    return Err(format!(
                        "group {index} of blob {number} has the holder {holder:?} on {node:?}"
                    ));
                }

                self.check_holder(group, holder, |slot| ChunkId {
                    blob,
                    index: index.chunk(slot),
                })?;
                comparisons += 1;
            }
        }

        Ok(comparisons)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, digest, key};
    use super::*;
    use dfs_core::model::ReceiptRecord;
    use dfs_core::types::id::{BlobNumber, GroupIndex, Incarnation};
    use dfs_core::types::time::ClusterTime;
    use dfs_metadata::inspect::PlacedNode;

    const GROUP: (BlobNumber, GroupIndex) = (BlobNumber(1), GroupIndex(0));

    /// Returns true if the invariant fails after this change to a consistent state.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut invariant = CopiesAreAccountedFor::default();
        let mut test = TestEvidence::consistent();
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 2);

        test.change_tables(change);
        invariant.check(&test.evidence()).is_err()
    }

    /// Lists `node` as a holder of the first chunk.
    fn add_holder(state: &mut StateTables, node: u64, generation: u32) {
        let placed = PlacedNode { node: NodeId(node), generation };
        state.groups.get_mut(&GROUP).unwrap().add_holders(0, &[placed]);
    }

    /// Adds a receipt that says that `source` copied the first chunk to node 4.
    ///
    /// `read_back` stands for the checksum that node 4 read from its new replica.
    fn receipt(state: &mut StateTables, epoch: u32, source: u64, read_back: u64) {
        let change = CopyChange::Made {
            target: NodeId(4),
            replaced: None,
            reason: CopyReason::TooFew,
            read_back: digest(read_back),
        };
        let chunk = key(1, 0, 1).chunk;
        let at = ClusterTime(1_000);
        let record =
            ReceiptRecord { at, chunk, epoch: Epoch(epoch), source: NodeId(source), change };

        state.receipts.insert(0, record);
        state.queues.entry(dfs_metadata::inspect::RECEIPT_QUEUE).or_default().next = 1;
        state.counters.copies_made = 1;
    }

    #[test]
    fn a_holder_needs_a_placement_or_a_receipt() {
        // The fixture has nodes 1 to 4, and places its chunk on nodes 1 to 3. The arguments are the
        // node and its store generation, which is 0 in the fixture.
        assert!(!fails(|state| add_holder(state, 3, 0)), "placed");
        assert!(fails(|state| add_holder(state, 4, 0)), "not placed");
        assert!(fails(|state| add_holder(state, 3, 1)), "on an unknown store");
        assert!(fails(|state| add_holder(state, 9, 0)), "unknown node");

        // A repair receipt explains node 4's replica if it has the chunk's epoch (1) and content
        // (7).
        let fails_with_receipt = |epoch, source, read_back| {
            fails(|state| {
                add_holder(state, 4, 0);
                receipt(state, epoch, source, read_back);
            })
        };
        assert!(!fails_with_receipt(1, 1, 7));
        assert!(fails_with_receipt(2, 1, 7), "wrong epoch");
        assert!(fails_with_receipt(1, 4, 7), "copied from itself");
        assert!(fails_with_receipt(1, 1, 8), "wrong content");
    }

    #[test]
    fn every_repaired_copy_needs_a_receipt() {
        // The invariant must fail if the counter reports a repair but no receipt exists.
        assert!(fails(|state| state.counters.copies_made = 1));
    }

    #[test]
    fn a_copy_cannot_be_verified_in_a_future_incarnation() {
        let fails_if_verified_in = |incarnation| {
            fails(|state| {
                let slot = 0;
                let placed = PlacedNode { node: NodeId(1), generation: 0 };
                state.groups.get_mut(&GROUP).unwrap().verify(
                    slot,
                    placed,
                    Incarnation(incarnation),
                );
            })
        };

        // The fixture's nodes are all in incarnation 1.
        assert!(!fails_if_verified_in(1));
        assert!(fails_if_verified_in(2));
    }

    #[test]
    fn dropped_receipts_still_count() {
        let mut invariant = CopiesAreAccountedFor::default();
        let mut test = TestEvidence::consistent();
        // Node 4 is not in the chunk's placement, so only the repair receipt explains its replica.
        test.change_tables(|state| {
            let node = 4;
            let generation = 0;
            add_holder(state, node, generation);

            let epoch = 1;
            let source = 1;
            let content = 7;
            receipt(state, epoch, source, content);
        });
        assert!(invariant.check(&test.evidence()).is_ok());

        // The invariant remembers the receipt after the metadata has dropped it.
        test.change_tables(|state| state.receipts.clear());
        assert!(invariant.check(&test.evidence()).is_ok());
    }
}
