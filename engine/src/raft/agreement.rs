//! Detects metadata nodes whose states differ although they applied the same log entries.
//!
//! Only a bug or a defective machine can cause this. Such a node must not be trusted until
//! [`rebuild`](super::rebuild) has replaced its state.
//!
//! Each node computes a [digest](dfs_metadata::extend_digest) of the changes that all entries
//! have made so far, and remembers its value after every [`CHECKPOINT_ENTRIES`] entries. The nodes
//! compare these values when they introduce themselves to each other.

use dfs_core::advice;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// Number of log entries between two checkpoints, at which the nodes compare their digests.
const CHECKPOINT_ENTRIES: u64 = 64;
/// Number of checkpoints that a node keeps. A node that lags further is compared once it catches
/// up.
const CHECKPOINTS_MAX: usize = 16;

/// Maps a log index to the digest of all changes up to that entry.
pub(super) type Checkpoints = BTreeMap<u64, u64>;

/// Records `digest` if `index` is a checkpoint, and keeps only the latest checkpoints.
pub(super) fn remember(checkpoints: &mut Checkpoints, index: u64, digest: u64) {
    if index.is_multiple_of(CHECKPOINT_ENTRIES) {
        checkpoints.insert(index, digest);
        if checkpoints.len() > CHECKPOINTS_MAX {
            checkpoints.pop_first();
        }
    }
}

/// The latest digests that each voter has reported to this node.
#[derive(Debug, Default)]
pub(super) struct KnownDigests(Mutex<BTreeMap<NodeId, Checkpoints>>);

impl KnownDigests {
    /// Stores a node's digests, and logs an error for each node that is newly found to diverge.
    ///
    /// Drops the digests of nodes that are not among the current `voters`.
    pub(super) fn learn(&self, node: NodeId, checkpoints: Checkpoints, voters: &BTreeSet<NodeId>) {
        let mut digests = self.0.lock();
        let old_outliers = outliers(&digests, voters.len());

        digests.insert(node, checkpoints);
        digests.retain(|node, _| voters.contains(node));

        for outlier in outliers(&digests, voters.len()).difference(&old_outliers) {
            let name = NodeName::metadata(*outlier);
            tracing::error!(
                name: "state_differs",
                "{name} has diverged from the other metadata nodes; {}", advice!("see {}", "status")
            );
        }
    }

    /// Returns the nodes whose state differs from that of a majority of the voters.
    pub(super) fn outliers(&self, voter_count: usize) -> BTreeSet<NodeId> {
        outliers(&self.0.lock(), voter_count)
    }

    /// Returns true if two nodes differ, and no majority shows which of them is wrong.
    pub(super) fn is_undecided(&self, voter_count: usize) -> bool {
        let digests = self.0.lock();
        // Leave out the outliers, which a majority has already shown to be wrong.
        let outliers = outliers(&digests, voter_count);
        let trusted_checkpoints: Vec<&Checkpoints> = digests
            .iter()
            .filter(|(node, _)| !outliers.contains(node))
            .map(|(_, checkpoints)| checkpoints)
            .collect();

        trusted_checkpoints
            .iter()
            .any(|first| trusted_checkpoints.iter().any(|second| disagree(first, second)))
    }

    /// Forgets the digests of a node whose state was replaced.
    pub(super) fn forget(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }
}

/// Returns true if two nodes have different digests for the same log index.
fn disagree(first: &Checkpoints, second: &Checkpoints) -> bool {
    first.iter().any(|(index, digest)| second.get(index).is_some_and(|other| other != digest))
}

/// Returns the nodes whose digest differs from the majority's at some checkpoint.
///
/// Without a majority it is unknown which nodes are right, so the result is empty.
fn outliers(digests: &BTreeMap<NodeId, Checkpoints>, voter_count: usize) -> BTreeSet<NodeId> {
    let has_majority = |index: &u64, digest: &u64| {
        let votes =
            digests.values().filter(|checkpoints| checkpoints.get(index) == Some(digest)).count();
        votes * 2 > voter_count
    };
    // A node's checkpoint is outvoted if a majority has another digest for that log index.
    let is_outvoted = |(index, own_digest): (&u64, &u64)| {
        let mut digests_at_index =
            digests.values().filter_map(|checkpoints| checkpoints.get(index));
        digests_at_index.any(|digest| digest != own_digest && has_majority(index, digest))
    };

    digests
        .iter()
        .filter(|(_, checkpoints)| checkpoints.iter().any(is_outvoted))
        .map(|(node, _)| *node)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds each node's checkpoints from its id and its `(log index, digest)` pairs.
    fn known(nodes: &[(u64, &[(u64, u64)])]) -> BTreeMap<NodeId, Checkpoints> {
        nodes
            .iter()
            .map(|(node, checkpoints)| (NodeId(*node), checkpoints.iter().copied().collect()))
            .collect()
    }

    /// Returns the outliers among three voters. Each node has an id and `(index, digest)` pairs.
    fn outlier_ids(nodes: &[(u64, &[(u64, u64)])]) -> Vec<u64> {
        outliers(&known(nodes), 3).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn the_node_that_differs_from_a_majority_is_found() {
        // Each item is `(node id, [(log index, digest)])`. The cluster has three voters.
        assert_eq!(outlier_ids(&[(1, &[(64, 7)]), (2, &[(64, 7)]), (3, &[(64, 7)])]), [0; 0]);
        assert_eq!(outlier_ids(&[(1, &[(64, 7)]), (2, &[(64, 8)]), (3, &[(64, 7)])]), [2]);
        assert_eq!(
            outlier_ids(&[(1, &[(64, 7)]), (2, &[(64, 8)])]),
            [0; 0],
            "nobody knows which one is right"
        );
        assert_eq!(
            outlier_ids(&[(1, &[(64, 7), (128, 9)]), (2, &[(64, 7), (128, 9)]), (3, &[(64, 8)])]),
            [3]
        );
        // Node 1 has no digest for index 64, so no majority decides between nodes 2 and 3.
        assert_eq!(outlier_ids(&[(1, &[(128, 9)]), (2, &[(64, 7)]), (3, &[(64, 8)])]), [0; 0]);
    }

    #[test]
    fn the_latest_digests_are_remembered() {
        let mut checkpoints = Checkpoints::new();
        // Pass 40 checkpoints, 64 entries apart. Only the last 16 (from number 24 on) are kept.
        for index in 0..64 * 40 {
            remember(&mut checkpoints, index, index);
        }

        assert_eq!(
            (checkpoints.len(), checkpoints.first_key_value()),
            (16, Some((&(64 * 24), &(64 * 24))))
        );
    }
}
