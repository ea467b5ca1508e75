//! Repair never reduces the number of copies of a chunk.
//!
//! Repair replaces a copy in one log entry, which removes the old copy from the metadata and adds the new one.
//! Otherwise the metadata removes a copy only if its node reports it as damaged. So between two moments, a chunk loses
//! only copies that the simulator destroyed and copies on a replaced store, unless enough copies are left.
//!
//! The check compares the copies in the newest metadata state at two moments, for chunks with the same epoch. It does
//! not see changes that were undone in between.

use super::{Evidence, Invariant};
use dfs_core::id::{Incarnation, NodeId, StoreId};
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

/// The default number of copies in simulated clusters.
const REPLICATION: usize = 3;

#[derive(Default)]
pub(super) struct RepairKeepsCopies {
    /// For each chunk at the last check: the nodes with a copy, how many copies it needed, and how many were destroyed.
    holders: BTreeMap<RecordKey, (BTreeSet<NodeId>, usize, usize)>,
    /// The store and its generation for each node at the last check.
    stores: BTreeMap<NodeId, (StoreId, u32)>,
    /// The incarnation of each node at the last check.
    incarnations: BTreeMap<NodeId, Incarnation>,
}

impl Invariant for RepairKeepsCopies {
    const NAME: &'static str = "repair-keeps-copies";
    const STATEMENT: &'static str =
        "A chunk loses counted copies only if a fault destroyed them or if it has more than it needs.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let stores: BTreeMap<NodeId, (StoreId, u32)> =
            state.tables.nodes.values().map(|node| (node.node, (node.store, node.generation))).collect();
        let incarnations: BTreeMap<NodeId, Incarnation> =
            state.tables.nodes.values().map(|node| (node.node, node.incarnation)).collect();
        let mut holders = BTreeMap::new();
        for known in state.chunks.values() {
            let key = RecordKey { chunk: known.chunk, epoch: known.epoch };
            let now: BTreeSet<NodeId> = known.holders.iter().copied().collect();
            let needs = state.copies_wanted(key.chunk).unwrap_or(REPLICATION);
            let needs = if state.is_coded(key.chunk) { needs.min(1) } else { needs };
            let lost = evidence.truth.destroyed.count(&key);
            if let Some((before, needed, lost_before)) = self.holders.get(&key) {
                // A node with a new store has lost its old copy, even if it has received a new copy since then. So has
                // a node that has restarted without its copy.
                let is_destroyed = |node: &&NodeId| {
                    let has_restarted = self.incarnations.get(node) != incarnations.get(node);
                    self.stores.get(node) != stores.get(node)
                        || (has_restarted || !now.contains(node)) && evidence.truth.destroyed.contains(**node, &key)
                };
                // A copy may also have been moved to another node, and destroyed there since the last check.
                let others = stores.keys().filter(|node| !before.contains(node) && !now.contains(node));
                let moved = others.filter(|node| evidence.truth.destroyed.contains(**node, &key)).count();
                let destroyed =
                    before.iter().filter(is_destroyed).count() + moved.min(lost.saturating_sub(*lost_before));
                if now.len() + destroyed < before.len().min(needs).min(*needed) {
                    return Err(format!("chunk {key} was on storage nodes {before:?}, and is only on {now:?}"));
                }
            }
            holders.insert(key, (now, needs, lost));
        }
        (self.holders, self.stores, self.incarnations) = (holders, stores, incarnations);
        Ok(self.holders.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, digest, key};
    use super::*;
    use crate::cluster::inspect::WholeRecords;

    fn holds(before: &[u64], now: &[u64], destroyed: &[u64]) -> bool {
        let mut invariant = RepairKeepsCopies::default();
        let mut test = TestEvidence::new();
        test.set_chunks(&[(key(1, 0, 1), 7, before)]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 1);
        test.set_chunks(&[(key(1, 0, 1), 7, now)]);
        let whole = WholeRecords::from([(key(1, 0, 1), digest(7))]);
        for node in destroyed {
            test.destroyed.record(NodeId(*node), &whole, &WholeRecords::new());
        }
        invariant.check(&test.evidence()).is_ok()
    }

    #[test]
    fn a_replaced_store_loses_its_copies() {
        for (now, store, holds) in [(&[1, 2][..], 8, true), (&[1, 3], 8, true), (&[1, 2], 7, false)] {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2, 3])]);
            test.set_store(3, 7);
            assert!(invariant.check(&test.evidence()).is_ok());
            test.set_chunks(&[(key(1, 0, 1), 7, now)]);
            test.set_store(3, store);
            assert_eq!(invariant.check(&test.evidence()).is_ok(), holds);
        }
    }

    #[test]
    fn a_restarted_node_may_receive_its_destroyed_copy_again() {
        for restarts in [0, 1] {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2, 3])]);
            test.set_store(3, 7);
            assert!(invariant.check(&test.evidence()).is_ok());
            test.destroyed.record(NodeId(3), &WholeRecords::from([(key(1, 0, 1), digest(7))]), &WholeRecords::new());
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 3])]);
            test.set_store(3, 7);
            test.change_tables(|tables| tables.nodes.get_mut(&NodeId(3)).unwrap().incarnation.0 += restarts);
            assert_eq!(invariant.check(&test.evidence()).is_ok(), restarts == 1);
        }
    }

    #[test]
    fn a_copy_is_removed_only_if_replaced_or_destroyed() {
        assert!(holds(&[1, 2, 3], &[1, 2, 4], &[]), "swapped");
        assert!(holds(&[1, 2], &[1, 2, 3], &[]), "added");
        assert!(!holds(&[1, 2, 3], &[1, 2], &[]), "gone");
        assert!(holds(&[1, 2, 3], &[1, 2], &[3]), "destroyed");
        assert!(!holds(&[1, 2, 3], &[1, 2], &[2]), "another was destroyed");
        assert!(holds(&[1, 2], &[4], &[1]), "one was destroyed, the other swapped");
        assert!(!holds(&[1, 2, 3], &[4], &[1]), "one was destroyed and another is gone");
        assert!(holds(&[1, 2, 3, 4], &[1, 2, 3], &[]), "enough are left");
    }

    #[test]
    fn a_copy_may_be_moved_and_destroyed_between_two_checks() {
        let whole = WholeRecords::from([(key(1, 0, 1), digest(7))]);
        for is_destroyed_meanwhile in [true, false] {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            let mut check = |holders: &[u64], destroys: bool| {
                test.set_chunks(&[(key(1, 0, 1), 7, holders)]);
                test.set_store(4, 7);
                if destroys {
                    test.destroyed.record(NodeId(4), &whole, &WholeRecords::new());
                }
                invariant.check(&test.evidence()).is_ok()
            };
            assert!(check(&[1, 2, 3], !is_destroyed_meanwhile));
            assert_eq!(check(&[1, 2], is_destroyed_meanwhile), is_destroyed_meanwhile);
        }
    }
}
