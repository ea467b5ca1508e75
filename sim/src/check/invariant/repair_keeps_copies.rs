//! Repair never reduces the number of replicas of a chunk.
//!
//! Repair replaces a replica in one log entry, which removes the old replica from the metadata and
//! adds the new one. Otherwise the metadata removes a replica only if its node reports it as
//! damaged. So between two moments, a chunk loses only replicas that the simulator destroyed and
//! replicas on a replaced store, unless enough replicas are left.
//!
//! The check compares the replicas in the newest metadata state at two moments, for chunks with the
//! same epoch. It does not see changes that were undone in between.

use super::{Evidence, Invariant};
use dfs_core::types::id::{Incarnation, NodeId, StoreId};
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

/// The default number of replicas in simulated clusters.
const REPLICATION: usize = 3;

#[derive(Default)]
pub(super) struct RepairKeepsCopies {
    /// Each chunk's replicas at the last check.
    chunks: BTreeMap<RecordKey, ChunkReplicas>,
    /// The store and its generation for each node at the last check.
    stores: BTreeMap<NodeId, (StoreId, u32)>,
    /// The incarnation of each node at the last check.
    incarnations: BTreeMap<NodeId, Incarnation>,
}

/// A chunk's replicas at one moment.
struct ChunkReplicas {
    /// The nodes that the metadata lists for the chunk.
    holders: BTreeSet<NodeId>,
    /// Number of replicas that the chunk should have.
    target_count: usize,
    /// Number of replicas that faults have destroyed so far.
    destroyed_count: usize,
}

impl Invariant for RepairKeepsCopies {
    const NAME: &'static str = "repair-keeps-copies";
    const STATEMENT: &'static str = "The metadata drops a replica only if a fault destroyed it, \
                                     or the chunk has more than it needs.";

    /// Checks that faults explain every needed replica that a chunk lost since the last check.
    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        let stores: BTreeMap<NodeId, (StoreId, u32)> = state
            .tables
            .nodes
            .values()
            .map(|node| (node.node, (node.store, node.generation)))
            .collect();
        let incarnations: BTreeMap<NodeId, Incarnation> =
            state.tables.nodes.values().map(|node| (node.node, node.incarnation)).collect();

        let destroyed = evidence.truth.destroyed;
        let mut chunks = BTreeMap::new();
        for chunk_info in state.chunks.values() {
            let key = RecordKey { chunk: chunk_info.chunk, epoch: chunk_info.epoch };
            let holders: BTreeSet<NodeId> = chunk_info.holders.iter().copied().collect();
            let replication = state.copies_wanted(key.chunk).unwrap_or(REPLICATION);
            let target_count =
                if state.is_coded(key.chunk) { replication.min(1) } else { replication };
            let destroyed_count = destroyed.count(&key);

            if let Some(old) = self.chunks.get(&key) {
                // A node lost its old replica if it has a new store, or restarted without the
                // replica. That counts as a loss even if the node has received a new replica since
                // then.
                let has_lost_replica = |node: &&NodeId| {
                    let has_new_store = self.stores.get(node) != stores.get(node);
                    let has_restarted = self.incarnations.get(node) != incarnations.get(node);
                    has_new_store
                        || ((has_restarted || !holders.contains(node))
                            && destroyed.contains(**node, &key))
                };
                let holder_losses = old.holders.iter().filter(has_lost_replica).count();

                // Since the last check, a replica may also have moved to another node and been
                // destroyed there.
                let other_nodes = stores
                    .keys()
                    .filter(|node| !old.holders.contains(node) && !holders.contains(node));
                let new_losses = destroyed_count.saturating_sub(old.destroyed_count);
                let other_losses = other_nodes
                    .filter(|node| destroyed.contains(**node, &key))
                    .count()
                    .min(new_losses);

                // The remaining replicas and the explained losses must add up to the old count,
                // excluding any surplus.
                let replicas_min = old.holders.len().min(target_count).min(old.target_count);
                if holders.len() + holder_losses + other_losses < replicas_min {
                    return Err(format!(
                        "chunk {key} was on storage nodes {:?}, and is only on {holders:?}",
                        old.holders
                    ));
                }
            }

            chunks.insert(key, ChunkReplicas { holders, target_count, destroyed_count });
        }

        self.chunks = chunks;
        self.stores = stores;
        self.incarnations = incarnations;
        Ok(self.chunks.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{TestEvidence, digest, key};
    use super::*;
    use crate::cluster::inspect::IntactRecords;

    /// Returns true if a chunk's holders may change like this after faults on `damaged_nodes`.
    fn holds(old_holders: &[u64], new_holders: &[u64], damaged_nodes: &[u64]) -> bool {
        let mut invariant = RepairKeepsCopies::default();
        let mut test = TestEvidence::new();
        // The key and the content (7) of the chunk are arbitrary.
        test.set_chunks(&[(key(1, 0, 1), 7, old_holders)]);
        assert_eq!(invariant.check(&test.evidence()).unwrap(), 1);

        test.set_chunks(&[(key(1, 0, 1), 7, new_holders)]);
        let records = IntactRecords::from([(key(1, 0, 1), digest(7))]);
        for node in damaged_nodes {
            test.destroyed.record(NodeId(*node), &records, &IntactRecords::new());
        }

        invariant.check(&test.evidence()).is_ok()
    }

    #[test]
    fn a_replaced_store_loses_its_copies() {
        // The chunk starts on nodes 1 to 3, and node 3 has store 7. The chunk may lose one replica
        // only if node 3 gets another store.
        for (new_holders, store, is_allowed) in
            [(&[1, 2][..], 8, true), (&[1, 3], 8, true), (&[1, 2], 7, false)]
        {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2, 3])]);
            test.set_store(3, 7);
            assert!(invariant.check(&test.evidence()).is_ok());

            test.set_chunks(&[(key(1, 0, 1), 7, new_holders)]);
            test.set_store(3, store);
            assert_eq!(invariant.check(&test.evidence()).is_ok(), is_allowed);
        }
    }

    /// If a node restarted after a fault destroyed its replica, the chunk may have one replica
    /// less.
    ///
    /// This applies even if the node is listed as a holder again.
    #[test]
    fn a_restarted_node_may_receive_its_destroyed_copy_again() {
        for restarts in [0, 1] {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 2, 3])]);
            test.set_store(3, 7);
            assert!(invariant.check(&test.evidence()).is_ok());

            // A fault destroys node 3's replica, and the holders shrink from nodes 1 to 3 to nodes
            // 1 and 3.
            test.destroyed.record(
                NodeId(3),
                &IntactRecords::from([(key(1, 0, 1), digest(7))]),
                &IntactRecords::new(),
            );
            test.set_chunks(&[(key(1, 0, 1), 7, &[1, 3])]);
            test.set_store(3, 7);
            test.change_tables(|tables| {
                tables.nodes.get_mut(&NodeId(3)).unwrap().incarnation.0 += restarts
            });
            assert_eq!(invariant.check(&test.evidence()).is_ok(), restarts == 1);
        }
    }

    #[test]
    fn a_copy_is_removed_only_if_replaced_or_destroyed() {
        // The arguments are the chunk's old holders, its new holders, and the nodes on which a
        // fault destroyed the replica.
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
        let records = IntactRecords::from([(key(1, 0, 1), digest(7))]);
        for is_destroyed_meanwhile in [true, false] {
            let mut invariant = RepairKeepsCopies::default();
            let mut test = TestEvidence::new();
            // Lists the chunk on `holders`, and returns true if the invariant holds. With
            // `destroys`, a fault first destroys a replica on node 4.
            let mut check = |holders: &[u64], destroys: bool| {
                test.set_chunks(&[(key(1, 0, 1), 7, holders)]);
                test.set_store(4, 7);
                if destroys {
                    test.destroyed.record(NodeId(4), &records, &IntactRecords::new());
                }
                invariant.check(&test.evidence()).is_ok()
            };

            // Node 3's replica disappears. A fault on node 4 explains that only if it happened
            // between the two checks.
            assert!(check(&[1, 2, 3], !is_destroyed_meanwhile));
            assert_eq!(check(&[1, 2], is_destroyed_meanwhile), is_destroyed_meanwhile);
        }
    }
}
