//! Tracks the replicas that the simulator destroyed by wiping a disk, restoring old data, or
//! flipping bits.
//!
//! The simulator compares the node's data before and after each of these faults, so the invariants
//! excuse only the replicas that it really destroyed.

use crate::cluster::inspect::WholeRecords;
use dfs_core::id::NodeId;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

/// For each chunk and epoch, the nodes whose replica a fault destroyed.
#[derive(Clone, Debug, Default)]
pub struct DestroyedCopies(BTreeMap<RecordKey, BTreeSet<NodeId>>);

impl DestroyedCopies {
    /// Records the replicas that were intact on `node` before a fault, but not after it.
    ///
    /// Returns the number of newly destroyed replicas.
    pub fn record(&mut self, node: NodeId, before: &WholeRecords, after: &WholeRecords) -> u64 {
        let mut count = 0;
        for (key, checksum) in before {
            if after.get(key) != Some(checksum) {
                let is_new = self.0.entry(*key).or_default().insert(node);
                count += u64::from(is_new);
            }
        }

        count
    }

    /// True if the simulator destroyed the replica on `node`.
    pub fn contains(&self, node: NodeId, key: &RecordKey) -> bool {
        self.0.get(key).is_some_and(|nodes| nodes.contains(&node))
    }

    /// Returns the number of nodes on which the simulator destroyed the replica.
    pub fn count(&self, key: &RecordKey) -> usize {
        self.0.get(key).map_or(0, BTreeSet::len)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{digest, key};
    use super::*;

    #[test]
    fn a_copy_is_destroyed_if_it_was_there_before_and_is_gone_after() {
        let mut destroyed = DestroyedCopies::default();
        let one = key(1, 0, 1);
        let two = key(1, 1, 1);
        let three = key(1, 2, 1);
        let before = WholeRecords::from([(one, digest(1)), (two, digest(2))]);
        let after = WholeRecords::from([(one, digest(1)), (three, digest(3))]);

        assert_eq!(destroyed.record(NodeId(1), &before, &after), 1);
        assert_eq!(destroyed.record(NodeId(1), &before, &after), 0, "a store loses a replica once");
        assert_eq!(destroyed.record(NodeId(2), &before, &WholeRecords::new()), 2);
        assert!(
            destroyed.contains(NodeId(1), &two)
                && !destroyed.contains(NodeId(1), &one)
                && !destroyed.contains(NodeId(3), &two)
        );
        assert_eq!([one, two, three].map(|key| destroyed.count(&key)), [1, 2, 0]);
    }
}
