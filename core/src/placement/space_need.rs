//! Decides when storage nodes need the space of the trash, and how much of it. See
//! docs/internals/namespace.md.
//!
//! The cluster is short of space if most nodes are low on space, and the others are too few for a
//! new file. It is also short if a write waits: a few full disks can block writes that need their
//! host or zone.

use super::capacity::{NodeSpace, StorageLoad};
use crate::limit::CHUNK_BYTES_DEFAULT;
use crate::types::id::NodeId;

/// A storage node is low on space if less than its capacity divided by this number is free.
const LOW_SPACE_DIVISOR: u64 = 10;
/// A storage node with fewer free bytes is always low on space: it will soon refuse chunks.
const LOW_SPACE_BYTES: u64 = 16 * CHUNK_BYTES_DEFAULT as u64;
/// The trash is at risk when the nodes have less than this share of the space that they need.
const RISK_BEGINS_PERCENT: u64 = 150;
/// It stays at risk until they have this share, so that the warning does not come and go.
const RISK_ENDS_PERCENT: u64 = 200;

/// The deleted data that must be freed early.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceNeed {
    /// Its disk space in the whole cluster, in bytes, with redundancy.
    pub bytes: u64,
    /// The storage nodes that are low on space.
    pub nodes: Vec<NodeId>,
}

/// The free space of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct SpaceSupply<'n> {
    /// The live nodes that take new chunks. Call
    /// [`divide_shared`](super::capacity::divide_shared) first.
    pub nodes: &'n [NodeSpace],
    /// The default number of replicas.
    pub replication: u8,
    /// True if a write waits for the space of the trash.
    pub is_awaited: bool,
}

impl SpaceSupply<'_> {
    /// Returns true if the cluster is short of space, or nearly so.
    #[must_use]
    pub fn is_trash_at_risk(&self, was_at_risk: bool) -> bool {
        let percent = if was_at_risk { RISK_ENDS_PERCENT } else { RISK_BEGINS_PERCENT };
        let has_space =
            |node: &&NodeSpace| node.load.available_bytes >= low_mark(&node.load) / 100 * percent;
        let has_full_disks = self.nodes.iter().any(|node| node.load.is_full());

        self.nodes.iter().filter(has_space).count() < self.nodes_required()
            || (has_full_disks && (self.is_awaited || was_at_risk))
    }

    /// Returns the least deleted data that ends the shortage.
    ///
    /// `pending_bytes` returns the disk space of the cluster's freed blobs that the given node has
    /// yet to delete. Each node is assumed to hold deleted data in proportion to its chunks.
    #[must_use]
    pub fn need(&self, pending_bytes: impl Fn(NodeId) -> u64) -> SpaceNeed {
        let stored_bytes: u128 =
            self.nodes.iter().map(|node| u128::from(node.load.chunk_bytes)).sum();
        // How much the cluster must free until a node has `free_bytes`.
        let bytes_for = |NodeSpace { node, load, .. }: &NodeSpace, free_bytes: u64| {
            let missing_bytes = u128::from(free_bytes.saturating_sub(load.available_bytes));
            let bytes = missing_bytes * stored_bytes / u128::from(load.chunk_bytes.max(1));
            u64::try_from(bytes).unwrap_or(u64::MAX).saturating_sub(pending_bytes(*node))
        };

        let mut needs: Vec<(u64, NodeId)> = self
            .nodes
            .iter()
            .map(|node| (bytes_for(node, low_mark(&node.load)), node.node))
            .collect();
        needs.sort_unstable();
        let shortage = needs[..self.nodes_required()].last().map(|(bytes, _)| *bytes);

        // Help the full disk that needs least. If the write still waits then, the next one follows.
        let full_disks = self.nodes.iter().filter(|node| self.is_awaited && node.load.is_full());
        let awaited = full_disks.map(|node| bytes_for(node, LOW_SPACE_BYTES)).min();

        needs.retain(|(bytes, _)| *bytes > 0);
        let nodes = needs.into_iter().map(|(_, node)| node).collect();
        SpaceNeed { bytes: shortage.max(awaited).unwrap_or(0), nodes }
    }

    /// Returns how many nodes must have enough space.
    fn nodes_required(&self) -> usize {
        self.nodes.len().div_ceil(2).min(self.replication.into())
    }
}

/// Returns the free space below which a storage node is low on space, in bytes.
fn low_mark(load: &StorageLoad) -> u64 {
    (load.chunk_bytes.saturating_add(load.available_bytes) / LOW_SPACE_DIVISOR).max(LOW_SPACE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::location::Domains;

    const GIB: u64 = 1 << 30;

    /// Returns nodes of 100 GiB, of which so many are free.
    fn nodes(free_gib: &[u64]) -> Vec<NodeSpace> {
        let node = |(node, free_gib): (u64, &u64)| NodeSpace {
            node: NodeId(node),
            domains: Domains([0, 0, node]),
            class: None,
            load: StorageLoad {
                chunk_bytes: (100 - free_gib) * GIB,
                available_bytes: free_gib * GIB,
                refuses_chunks: *free_gib == 0,
                ..Default::default()
            },
        };
        (1..).zip(free_gib).map(node).collect()
    }

    fn supply(nodes: &[NodeSpace]) -> SpaceSupply<'_> {
        SpaceSupply { nodes, replication: 3, is_awaited: false }
    }

    #[test]
    fn nothing_is_needed_while_enough_nodes_have_space() {
        for free_gib in [&[][..], &[10, 10, 10], &[0, 9, 10, 10], &[0, 0, 0, 0, 10, 10, 10]] {
            assert_eq!(supply(&nodes(free_gib)).need(|_| 0).bytes, 0, "{free_gib:?}");
        }
    }

    #[test]
    fn the_need_is_what_the_nodes_lack_less_what_is_being_deleted() {
        let nodes = nodes(&[8, 8, 8]);
        let needed_gib = |pending_gib| supply(&nodes).need(|_| pending_gib * GIB).bytes / GIB;
        assert_eq!([0, 4, 6, 7].map(needed_gib), [6, 2, 0, 0]);
    }

    #[test]
    fn a_waiting_write_needs_a_little_space_on_a_full_disk() {
        let need = |free_gib: &[u64]| {
            SpaceSupply { is_awaited: true, ..supply(&nodes(free_gib)) }.need(|_| 0)
        };

        let expected_need = SpaceNeed { bytes: 2 * LOW_SPACE_BYTES, nodes: vec![NodeId(1)] };
        assert_eq!(need(&[0, 50, 50]), expected_need);
        assert_eq!(need(&[1, 50, 50]).bytes, 0, "the disk has got its space");
    }

    #[test]
    fn the_trash_is_at_risk_before_it_is_needed_and_for_a_while_afterwards() {
        let is_at_risk =
            |free_gib, was_at_risk| supply(&nodes(&[free_gib; 3])).is_trash_at_risk(was_at_risk);
        assert_eq!([9, 14, 16].map(|free_gib| is_at_risk(free_gib, false)), [true, true, false]);
        assert_eq!([16, 21].map(|free_gib| is_at_risk(free_gib, true)), [true, false]);
    }
}
