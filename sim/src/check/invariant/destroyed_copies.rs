//! Tracks the replicas that the simulator destroyed by wiping a disk, restoring old data, or
//! flipping bits.
//!
//! The simulator compares the node's data before and after each of these faults, so the invariants
//! excuse only the replicas that it really destroyed.

use crate::cluster::inspect::{IntactRecords, StoredBackup};
use dfs_core::types::id::NodeId;
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};

/// The replicas and backups that faults have destroyed.
#[derive(Clone, Debug, Default)]
pub struct DestroyedCopies {
    /// For each chunk and epoch, the nodes whose replica a fault destroyed.
    replicas: BTreeMap<RecordKey, BTreeSet<NodeId>>,
    /// The newest backup of the metadata that each node has lost.
    backups: BTreeMap<NodeId, StoredBackup>,
}

impl DestroyedCopies {
    /// Records the replicas that were intact on `node` before a fault, but not after it.
    ///
    /// Returns the number of newly destroyed replicas.
    pub fn record(&mut self, node: NodeId, before: &IntactRecords, after: &IntactRecords) -> u64 {
        let mut count = 0;
        for (key, checksum) in before {
            if after.get(key) != Some(checksum) {
                let is_new = self.replicas.entry(*key).or_default().insert(node);
                count += u64::from(is_new);
            }
        }

        count
    }

    /// Records the newest backup that `node` had before its disk was replaced.
    pub fn record_backup(&mut self, node: NodeId, backup: StoredBackup) {
        let newest = self.backups.entry(node).or_insert(backup);
        *newest = backup.max(*newest);
    }

    /// Returns the newest backup that the simulator destroyed on `node`.
    pub fn backup(&self, node: NodeId) -> Option<StoredBackup> {
        self.backups.get(&node).copied()
    }

    /// True if the simulator destroyed the replica on `node`.
    pub fn contains(&self, node: NodeId, key: &RecordKey) -> bool {
        self.replicas.get(key).is_some_and(|nodes| nodes.contains(&node))
    }

    /// Returns the number of nodes on which the simulator destroyed the replica.
    pub fn count(&self, key: &RecordKey) -> usize {
        self.replicas.get(key).map_or(0, BTreeSet::len)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{digest, key};
    use super::*;

    #[test]
    fn a_copy_is_destroyed_if_it_was_there_before_and_is_gone_after() {
        let mut destroyed = DestroyedCopies::default();
        let surviving_key = key(1, 0, 1);
        let lost_key = key(1, 1, 1);
        let new_key = key(1, 2, 1);
        let before = IntactRecords::from([(surviving_key, digest(1)), (lost_key, digest(2))]);
        let after = IntactRecords::from([(surviving_key, digest(1)), (new_key, digest(3))]);

        // `record` returns how many replicas the node newly lost. Node 1 loses one, and node 2
        // loses both.
        assert_eq!(destroyed.record(NodeId(1), &before, &after), 1);
        assert_eq!(destroyed.record(NodeId(1), &before, &after), 0, "a store loses a replica once");
        assert_eq!(destroyed.record(NodeId(2), &before, &IntactRecords::new()), 2);
        assert!(
            destroyed.contains(NodeId(1), &lost_key)
                && !destroyed.contains(NodeId(1), &surviving_key)
                && !destroyed.contains(NodeId(3), &lost_key)
        );
        assert_eq!([surviving_key, lost_key, new_key].map(|key| destroyed.count(&key)), [1, 2, 0]);
    }
}
