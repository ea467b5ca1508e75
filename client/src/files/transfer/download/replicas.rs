//! The replicas of a chunk, and a pure function that chooses the order in which they are tried.

use crate::files::connection::peer_health::PeerRank;
use dfs_core::model::token::Token;
use dfs_core::types::id::{BlobNumber, ChunkIndex, NodeId};
use dfs_core::wire::metadata::GroupHolder;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Number of consecutive blobs whose reads start at the same replica.
///
/// Small files that were written together are often read together, and requests to one node share
/// packets.
const BLOBS_PER_TURN: u64 = 256;

/// Returns the storage nodes that hold a chunk, in the order in which to try them.
///
/// Good nodes come first, then slow nodes, then nodes that failed recently. Replicas that are
/// known to be damaged come last among equal nodes. Otherwise, SSDs come before HDDs, and
/// within a class the `preferred` nodes come first.
pub(super) fn order_replicas(
    blob: BlobNumber,
    index: ChunkIndex,
    holders: &[GroupHolder],
    ranks: &BTreeMap<NodeId, PeerRank>,
    preferred: &[NodeId],
) -> Vec<NodeId> {
    let slot = index.slot();
    let mut nodes: Vec<NodeId> = holders
        .iter()
        .filter(|holder| holder.worth_trying().has(slot))
        .map(|holder| holder.node)
        .collect();
    nodes.sort_unstable();
    nodes.dedup();

    // Put the preferred nodes first. Spread the load within each part, by starting at a node that
    // depends on the blob and the chunk.
    nodes.sort_by_key(|node| !preferred.contains(node));
    let preferred_count = nodes.partition_point(|node| preferred.contains(node));
    let (preferred_nodes, other_nodes) = nodes.split_at_mut(preferred_count);
    let turn = blob.0 / BLOBS_PER_TURN + u64::from(index.0);
    for part in [preferred_nodes, other_nodes] {
        let first = turn.checked_rem(part.len() as u64).unwrap_or(0);
        part.rotate_left(first as usize);
    }

    // The stable sort keeps that order among equal nodes.
    nodes.sort_by_key(|node| {
        let records = || holders.iter().filter(|holder| holder.node == *node);
        let is_bad = records().any(|holder| holder.bad.has(slot));
        let class = records().next().map(|holder| holder.class);
        (ranks.get(node).copied().unwrap_or_default(), is_bad, class)
    });
    nodes
}

/// A storage node that holds the chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) node: NodeId,
    /// The node's address and token, or `None` if the leader did not send them.
    pub(super) readable: Option<ReadableNode>,
}

/// A storage node's address, and the token that permits reads from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadableNode {
    pub(super) address: SocketAddr,
    pub(super) token: Token,
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::placement::class::DiskClass;
    use dfs_core::types::mask::ChunkMask;

    /// Returns a node that holds the chunks whose bits are set in `held`.
    fn holder(node: u64, held: u16) -> GroupHolder {
        GroupHolder {
            node: NodeId(node),
            class: DiskClass::Ssd,
            held: ChunkMask(held),
            bad: ChunkMask(0),
            verified: ChunkMask::EMPTY,
        }
    }

    /// Returns the read order for chunk `index`, which nodes 1, 2 and 3 hold and node 9 does not.
    fn order(index: u32, ranks: &[(u64, PeerRank)]) -> Vec<u64> {
        let holders = [holder(3, 0xffff), holder(1, 0xffff), holder(2, 0xffff), holder(9, 0)];
        let ranks = ranks.iter().map(|(node, rank)| (NodeId(*node), *rank)).collect();
        order_replicas(BlobNumber(1), ChunkIndex(index), &holders, &ranks, &[])
            .into_iter()
            .map(|node| node.0)
            .collect()
    }

    #[test]
    fn consecutive_chunks_begin_at_different_holders() {
        // Nodes 1, 2 and 3 hold every chunk. `order` takes a chunk index, and returns node ids.
        assert_eq!(
            [order(0, &[]), order(1, &[]), order(2, &[])],
            [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
        );
    }

    /// Reads of small files rotate through the nodes, with 256 consecutive blobs for each.
    #[test]
    fn all_holders_serve_small_files_and_neighbours_share_one() {
        // Nodes 1, 2 and 3 each hold the only chunk (mask 1) of every blob.
        let holders = [holder(1, 1), holder(2, 1), holder(3, 1)];
        let first_node_for_blob = |blob| {
            order_replicas(BlobNumber(blob), ChunkIndex(0), &holders, &BTreeMap::new(), &[])[0].0
        };
        assert_eq!([0, 255, 256, 511, 512, 768].map(first_node_for_blob), [1, 1, 2, 2, 3, 1]);
    }

    #[test]
    fn nodes_that_were_slow_or_failed_lately_come_last() {
        // `order` takes a chunk index and the ranks of unhealthy nodes, and returns node ids.
        // With all nodes healthy, the order is [2, 3, 1] for chunk 1, and [1, 2, 3] for chunk 0.
        assert_eq!(order(1, &[(2, PeerRank::Failed)]), [3, 1, 2]);
        assert_eq!(order(1, &[(2, PeerRank::Failed), (3, PeerRank::Slow)]), [1, 3, 2]);
        assert_eq!(
            order(0, &[(1, PeerRank::Slow), (2, PeerRank::Slow), (3, PeerRank::Slow)]),
            [1, 2, 3]
        );
    }

    #[test]
    fn an_ssd_is_asked_first_unless_it_is_slow() {
        let hdd = |node| GroupHolder { class: DiskClass::Hdd, ..holder(node, 0xffff) };
        let holders = [hdd(1), holder(2, 0xffff), hdd(3)];
        let first = |index, ranks| {
            order_replicas(BlobNumber(1), ChunkIndex(index), &holders, ranks, &[])[0]
        };

        let no_ranks = BTreeMap::new();
        let slow_ssd = BTreeMap::from([(NodeId(2), PeerRank::Slow)]);
        assert_eq!([0, 1, 2].map(|index| first(index, &no_ranks)), [NodeId(2); 3]);
        assert_eq!(first(0, &slow_ssd), NodeId(1));
    }

    #[test]
    fn preferred_nodes_are_asked_first_and_share_the_load() {
        // Returns the first node for each of six chunks.
        let holders = [1, 2, 3].map(|node| holder(node, 0xffff));
        let first_nodes = |preferred: &[u64]| {
            let preferred: Vec<_> = preferred.iter().copied().map(NodeId).collect();
            let ranks = BTreeMap::new();
            [0, 1, 2, 3, 4, 5].map(|index| {
                order_replicas(BlobNumber(1), ChunkIndex(index), &holders, &ranks, &preferred)[0].0
            })
        };

        assert_eq!(first_nodes(&[2]), [2; 6]);
        assert_eq!(first_nodes(&[3, 2]), [2, 3, 2, 3, 2, 3]);
        assert_eq!(first_nodes(&[1, 2, 3]), [1, 2, 3, 1, 2, 3]);
        assert_eq!(first_nodes(&[9]), [1, 2, 3, 1, 2, 3]);
    }

    #[test]
    fn rank_damage_and_class_count_more_than_a_preference() {
        // Node 2 is preferred. The other nodes must share its load evenly.
        let intact = || holder(2, 0xffff);
        let cases = [
            (intact(), PeerRank::Slow),
            (intact(), PeerRank::Failed),
            (GroupHolder { bad: ChunkMask(0xffff), ..intact() }, PeerRank::Good),
            (GroupHolder { class: DiskClass::Hdd, ..intact() }, PeerRank::Good),
        ];

        for (preferred, rank) in cases {
            let holders = [holder(1, 0xffff), preferred, holder(3, 0xffff)];
            let ranks = BTreeMap::from([(NodeId(2), rank)]);
            let orders = [0, 1].map(|index| {
                order_replicas(BlobNumber(1), ChunkIndex(index), &holders, &ranks, &[NodeId(2)])
            });
            assert_eq!(orders, [[1, 3, 2].map(NodeId), [3, 1, 2].map(NodeId)], "{holders:?}");
        }
    }

    #[test]
    fn only_nodes_that_hold_the_chunk_are_asked() {
        // Each mask has a bit for each of a group's 16 chunks. Chunk 17 is bit 1, which node 1 has.
        // Chunk 18 is bit 2, which no node has.
        let holders = [holder(1, 0b10), holder(2, 0b01)];
        assert_eq!(
            order_replicas(BlobNumber(1), ChunkIndex(17), &holders, &BTreeMap::new(), &[]),
            [NodeId(1)]
        );
        assert!(
            order_replicas(BlobNumber(1), ChunkIndex(18), &holders, &BTreeMap::new(), &[])
                .is_empty()
        );
    }
}
