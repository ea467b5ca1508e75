//! Tracks the copies that the simulator destroyed by wiping a disk, restoring old data, or flipping bits.
//!
//! The data of the node is compared before and after each such fault, so invariants excuse exactly the destroyed
//! copies.

use crate::cluster::inspect::WholeRecords;
use dfs_core::id::NodeId;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct DestroyedCopies(BTreeMap<RecordKey, BTreeSet<NodeId>>);

impl DestroyedCopies {
    /// Records the copies that a fault has destroyed: the undamaged records of the node before the fault that are
    /// missing after it. Returns the number of newly destroyed copies.
    pub fn record(&mut self, node: NodeId, before: &WholeRecords, after: &WholeRecords) -> u64 {
        let gone = before.iter().filter(|(key, checksum)| after.get(key) != Some(checksum));
        gone.map(|(key, _)| u64::from(self.0.entry(*key).or_default().insert(node))).sum()
    }

    /// True if the simulator destroyed the copy on `node`.
    pub fn contains(&self, node: NodeId, key: &RecordKey) -> bool {
        self.0.get(key).is_some_and(|nodes| nodes.contains(&node))
    }

    /// Returns the number of nodes on which the simulator destroyed the copy.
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
        let (one, two, three) = (key(1, 0, 1), key(1, 1, 1), key(1, 2, 1));
        let before = WholeRecords::from([(one, digest(1)), (two, digest(2))]);
        let after = WholeRecords::from([(one, digest(1)), (three, digest(3))]);
        assert_eq!(destroyed.record(NodeId(1), &before, &after), 1);
        assert_eq!(destroyed.record(NodeId(1), &before, &after), 0, "a store loses a copy once");
        assert_eq!(destroyed.record(NodeId(2), &before, &WholeRecords::new()), 2);
        assert!(
            destroyed.contains(NodeId(1), &two)
                && !destroyed.contains(NodeId(1), &one)
                && !destroyed.contains(NodeId(3), &two)
        );
        assert_eq!([one, two, three].map(|key| destroyed.count(&key)), [1, 2, 0]);
    }
}
