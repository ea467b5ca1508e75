//! Notices metadata nodes whose states differ, although they have applied the same log entries. This can only happen
//! because of a bug or a defective machine, and such a node must not be trusted until [`rebuild`](super::rebuild) has replaced its state.
//!
//! Each node computes a [digest](dfs_core::meta::extend_digest) of the changes that all entries have made so far, and remembers its value after every
//! [`CHECKPOINT_ENTRIES`] entries. The nodes compare these values when they introduce themselves to each other.

use dfs_core::id::{NodeId, NodeName};
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// Number of log entries between two values that are compared.
const CHECKPOINT_ENTRIES: u64 = 64;
/// Number of values that a node remembers. Nodes that are further behind are compared later.
const CHECKPOINTS_MAX: usize = 16;

/// The digest of all changes up to some log entries, by the index of the entry.
pub(super) type Checkpoints = BTreeMap<u64, u64>;

/// Remembers the digest after an entry, if the entry has an index at which digests are compared.
pub(super) fn remember(checkpoints: &mut Checkpoints, index: u64, digest: u64) {
    if index.is_multiple_of(CHECKPOINT_ENTRIES) {
        checkpoints.insert(index, digest);
        if checkpoints.len() > CHECKPOINTS_MAX {
            checkpoints.pop_first();
        }
    }
}

/// What this node knows about the digests of the metadata nodes that have votes.
#[derive(Debug, Default)]
pub(super) struct KnownDigests(Mutex<BTreeMap<NodeId, Checkpoints>>);

impl KnownDigests {
    /// Stores the digests of a node. `voters` are the nodes that have votes now.
    pub(super) fn learn(&self, node: NodeId, checkpoints: Checkpoints, voters: &BTreeSet<NodeId>) {
        let mut known = self.0.lock();
        let before = outliers(&known, voters.len());
        known.insert(node, checkpoints);
        known.retain(|node, _| voters.contains(node));
        for differing in outliers(&known, voters.len()).difference(&before) {
            let name = NodeName::metadata(*differing);
            tracing::error!(
                name: "state_differs",
                "{name} has diverged from the other metadata nodes; see `dfs-cli status`"
            );
        }
    }

    /// Returns the nodes whose state differs from that of a majority. `voters` is the number of nodes that have votes.
    pub(super) fn outliers(&self, voters: usize) -> BTreeSet<NodeId> {
        outliers(&self.0.lock(), voters)
    }

    /// Returns true if two nodes differ, and no majority shows which of them is wrong.
    pub(super) fn is_undecided(&self, voters: usize) -> bool {
        let known = self.0.lock();
        let outliers = outliers(&known, voters);
        let trusted = || known.iter().filter(|(node, _)| !outliers.contains(node)).map(|(_, checkpoints)| checkpoints);
        trusted()
            .flatten()
            .any(|(index, digest)| trusted().any(|other| other.get(index).is_some_and(|other| other != digest)))
    }

    /// Forgets the digests of a node whose state was replaced.
    pub(super) fn forget(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }
}

/// Returns the nodes that have another digest than a majority of the voters at some entry. Without a majority, nobody knows which
/// nodes are right, and the result is empty.
fn outliers(known: &BTreeMap<NodeId, Checkpoints>, voters: usize) -> BTreeSet<NodeId> {
    let holders = |index: &u64, digest: &u64| known.values().filter(|other| other.get(index) == Some(digest)).count();
    let is_outvoted = |(index, own): (&u64, &u64)| {
        known
            .values()
            .filter_map(|other| other.get(index))
            .any(|other| other != own && holders(index, other) * 2 > voters)
    };
    known.iter().filter(|(_, checkpoints)| checkpoints.iter().any(is_outvoted)).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(nodes: &[(u64, &[(u64, u64)])]) -> BTreeMap<NodeId, Checkpoints> {
        nodes.iter().map(|(node, checkpoints)| (NodeId(*node), checkpoints.iter().copied().collect())).collect()
    }

    fn found(nodes: &[(u64, &[(u64, u64)])]) -> Vec<u64> {
        outliers(&known(nodes), 3).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn the_node_that_differs_from_a_majority_is_found() {
        assert_eq!(found(&[(1, &[(64, 7)]), (2, &[(64, 7)]), (3, &[(64, 7)])]), []);
        assert_eq!(found(&[(1, &[(64, 7)]), (2, &[(64, 8)]), (3, &[(64, 7)])]), [2]);
        assert_eq!(found(&[(1, &[(64, 7)]), (2, &[(64, 8)])]), [], "nobody knows which one is right");
        assert_eq!(found(&[(1, &[(64, 7), (128, 9)]), (2, &[(64, 7), (128, 9)]), (3, &[(64, 8)])]), [3]);
        // A node that is behind is compared later.
        assert_eq!(found(&[(1, &[(128, 9)]), (2, &[(64, 7)]), (3, &[(64, 8)])]), []);
    }

    #[test]
    fn the_latest_digests_are_remembered() {
        let mut checkpoints = Checkpoints::new();
        (0..64 * 40).for_each(|index| remember(&mut checkpoints, index, index));
        assert_eq!((checkpoints.len(), checkpoints.first_key_value()), (16, Some((&(64 * 24), &(64 * 24)))));
    }
}
