//! Usable space: how many more bytes of files fit, with replicas spread over failure domains.
//!
//! The total free space overstates this. A node stores at most one replica of a chunk, and each
//! host, rack or zone must leave at least one replica for each of the others. So small disks limit
//! the use of large ones.
//!
//! Only live nodes that stay in the cluster count. If there are fewer nodes than replicas, the
//! result assumes one replica per node.

use crate::erasure::CodingTotals;
use crate::id::NodeId;
use crate::limit::LIMITING_NODES_MAX;
use crate::location::{DomainKind, Domains};
use crate::unit::ByteCount;
use crate::wire::metadata::StorageLoad;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The limiting nodes are reported if more than 1/N of the free space is unusable.
const STRANDED_PART: u64 = 10;

/// The space for files with the cluster's default number of copies. Sizes are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsableSpace {
    /// The size of the files that still fit.
    pub free_bytes: u64,
    /// `free_bytes`, plus the size of the stored chunks divided by the number of replicas.
    pub total_bytes: u64,
    /// Disk space that would still be free, but unusable, after storing `free_bytes` of files.
    pub stranded_bytes: u64,
    /// The nodes that would fill up, fullest first. At most [`LIMITING_NODES_MAX`].
    ///
    /// Empty unless much space is stranded.
    pub limited_by: Vec<NodeId>,
}

impl UsableSpace {
    /// Adjusts the sizes for erasure-coded data, which takes less space than replicas.
    ///
    /// If coding `is_on`, assumes that future files will save the same fraction as the stored ones.
    #[must_use]
    pub fn with_coding(self, totals: CodingTotals, replication: u8, is_on: bool) -> UsableSpace {
        // So far, the sizes treat every byte on disk as part of a replica. Replace the coded data's
        // share with its real size. `used` is then the size of the stored files.
        let coded_as_replicas =
            (totals.coded_bytes + totals.parity_bytes) / u64::from(replication.max(1));
        let used_as_replicas = self.total_bytes - self.free_bytes;
        let used =
            used_as_replicas + totals.coded_bytes - coded_as_replicas.min(totals.coded_bytes);

        let free_bytes = if is_on {
            // Scale the free space by `used / used_as_replicas`, the gain from coding so far.
            let divisor = u128::from(used_as_replicas.max(coded_as_replicas));
            let estimate = (u128::from(self.free_bytes) * u128::from(used)).checked_div(divisor);
            estimate.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(self.free_bytes)
        } else {
            self.free_bytes
        };

        UsableSpace { free_bytes, total_bytes: free_bytes.saturating_add(used), ..self }
    }
}

/// The space of a live storage node.
#[derive(Clone, Copy, Debug)]
pub struct NodeSpace {
    /// The id of the node.
    pub node: NodeId,
    /// The failure domains of the node.
    pub domains: Domains,
    /// The load that the node last reported.
    pub load: StorageLoad,
}

/// Divides each file system's size and free space among the nodes that share it.
///
/// Sums over the nodes then count each file system once.
pub fn divide_shared(nodes: &mut [NodeSpace]) {
    let mut node_counts: BTreeMap<u64, u64> = BTreeMap::new();
    for file_system in nodes.iter().filter_map(|node| node.load.file_system) {
        *node_counts.entry(file_system).or_default() += 1;
    }

    for NodeSpace { load, .. } in nodes {
        let node_count = load.file_system.map_or(1, |id| node_counts[&id]);
        load.capacity_bytes /= node_count;
        load.available_bytes /= node_count;
    }
}

/// Returns the space for files with `replication` replicas on these nodes.
///
/// Call [`divide_shared`] first.
#[must_use]
pub fn usable(nodes: &[NodeSpace], replication: u8) -> UsableSpace {
    let replicas = usize::from(replication).min(nodes.len()).max(1);
    let domain_counts = Domains::count(&nodes.iter().map(|node| node.domains).collect::<Vec<_>>());
    // A failure domain must leave one replica for each other domain of its kind.
    let layout = ReplicaSpread {
        replicas_max: domain_counts.map(|count| (replicas + 1 - count.clamp(1, replicas)) as u64),
    };
    let replicas = replicas as u64;

    let mut nodes: Vec<&NodeSpace> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.domains.0);
    let sum = |bytes: fn(&NodeSpace) -> u64| {
        nodes.iter().map(|node| bytes(node)).fold(0, u64::saturating_add)
    };
    let available_bytes = sum(free_space);

    // Binary search for the largest size of which all replicas fit.
    let mut free_bytes = 0;
    let mut upper_bound = available_bytes / replicas;
    while free_bytes < upper_bound {
        let size = upper_bound - (upper_bound - free_bytes) / 2;
        if layout.storable_bytes(&nodes, &DomainKind::ALL, size, &mut BTreeSet::new())
            >= size * replicas
        {
            free_bytes = size;
        } else {
            upper_bound = size - 1;
        }
    }

    // If much space is stranded, try one byte more to see which nodes are the limit.
    let stranded_bytes = available_bytes - free_bytes * replicas;
    let mut full_nodes = BTreeSet::new();
    if stranded_bytes > available_bytes / STRANDED_PART {
        layout.storable_bytes(
            &nodes,
            &DomainKind::ALL,
            free_bytes.saturating_add(1),
            &mut full_nodes,
        );
    }

    UsableSpace {
        free_bytes,
        total_bytes: free_bytes.saturating_add(sum(|node| node.load.chunk_bytes) / replicas),
        stranded_bytes,
        limited_by: full_nodes.into_iter().take(LIMITING_NODES_MAX).map(|(_, node)| node).collect(),
    }
}

fn free_space(node: &NodeSpace) -> u64 {
    if node.load.refuses_chunks { 0 } else { node.load.available_bytes }
}

/// How the replicas of a chunk are spread.
struct ReplicaSpread {
    /// The maximum number of replicas in one failure domain, indexed by [`DomainKind`].
    replicas_max: [u64; 3],
}

impl ReplicaSpread {
    /// Returns how many bytes of replicas `nodes` can store for `size` bytes of files.
    ///
    /// `nodes` must be sorted by failure domain. The function recurses through `kinds`, largest
    /// first. Each node whose free space limits the result is added to `full_nodes`, with that free
    /// space.
    fn storable_bytes(
        &self,
        nodes: &[&NodeSpace],
        kinds: &[DomainKind],
        size: u64,
        full_nodes: &mut BTreeSet<(u64, NodeId)>,
    ) -> u64 {
        let Some((kind, smaller_kinds)) = kinds.split_first() else {
            // Within a host, each node stores at most one replica of the files.
            full_nodes.extend(
                nodes
                    .iter()
                    .map(|node| (free_space(node), node.node))
                    .filter(|(bytes, _)| *bytes < size),
            );
            return nodes
                .iter()
                .map(|node| free_space(node).min(size))
                .fold(0, u64::saturating_add);
        };

        let domain_bytes_max = size.saturating_mul(self.replicas_max[*kind as usize]);
        let mut total_bytes = 0_u64;
        for domain in nodes.chunk_by(|a, b| kind.of(a.domains) == kind.of(b.domains)) {
            let mut full_in_domain = BTreeSet::new();
            let domain_bytes =
                self.storable_bytes(domain, smaller_kinds, size, &mut full_in_domain);
            // A full node is a bottleneck only if its domain would be allowed to store more.
            if domain_bytes < domain_bytes_max {
                full_nodes.extend(full_in_domain);
            }
            total_bytes = total_bytes.saturating_add(domain_bytes.min(domain_bytes_max));
        }
        total_bytes
    }
}

/// Returns how much more space the other nodes need for the `leaving` nodes' chunks.
///
/// Returns `None` if the chunks fit. Space does not count if using it would put several replicas of
/// a chunk in one failure domain.
#[must_use]
pub fn lacking_space(
    mut nodes: Vec<NodeSpace>,
    leaving: &[NodeId],
    replication: u8,
) -> Option<ByteCount> {
    let is_leaving = |space: &NodeSpace| leaving.contains(&space.node);
    let moving_bytes: u64 =
        nodes.iter().filter(|node| is_leaving(node)).map(|node| node.load.chunk_bytes).sum();
    let stored_bytes: u64 = nodes.iter().map(|node| node.load.chunk_bytes).sum();

    nodes.retain(|node| !is_leaving(node));
    divide_shared(&mut nodes);
    let free_bytes: u64 = nodes.iter().map(|node| node.load.available_bytes).sum();
    let usable_bytes = usable(&nodes, replication).total_bytes.saturating_mul(replication.into());

    // Two limits apply: the moving chunks must fit into the raw free space, and all chunks must fit
    // into the space that is usable when replicas are spread over failure domains.
    let free_shortfall = moving_bytes.saturating_sub(free_bytes);
    let usable_shortfall = stored_bytes.saturating_sub(usable_bytes);
    let shortfall = free_shortfall.max(usable_shortfall).min(moving_bytes);
    (shortfall > 0).then_some(ByteCount(shortfall))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one node for each `(zone, host, free bytes)`. Ids start at 1; each stores 100 bytes.
    fn nodes(disks: &[(u64, u64, u64)]) -> Vec<NodeSpace> {
        let node = |(node, &(zone, host, available_bytes))| NodeSpace {
            node: NodeId(node),
            domains: Domains([zone, zone, host]),
            load: StorageLoad { available_bytes, chunk_bytes: 100, ..StorageLoad::default() },
        };
        (1..).zip(disks).map(node).collect()
    }

    #[test]
    fn a_disk_can_leave_if_its_chunks_fit_into_other_failure_domains() {
        // `lacking` returns how many more bytes the other disks need, with three replicas per
        // chunk. A disk is (zone, host, free bytes) and stores 100 bytes. The first disk leaves.
        let lacking = |disks: &[(u64, u64, u64)]| {
            lacking_space(nodes(disks), &[NodeId(1)], 3).map(|bytes| bytes.0)
        };
        assert_eq!(lacking(&[(0, 1, 0), (0, 2, 50), (0, 3, 50), (0, 4, 50)]), None);
        assert_eq!(lacking(&[(0, 1, 999), (0, 2, 20), (0, 3, 20), (0, 4, 20)]), Some(40));
        assert!(
            lacking(&[(0, 1, 0), (0, 2, 999), (0, 3, 0), (0, 4, 0)]).is_some(),
            "one host has all the room"
        );
    }

    /// Returns the usable free bytes and the ids of the limiting nodes.
    fn free(disks: &[(u64, u64, u64)], replication: u8) -> (u64, Vec<u64>) {
        let space = usable(&nodes(disks), replication);
        (space.free_bytes, space.limited_by.iter().map(|node| node.0).collect())
    }

    #[test]
    fn small_disks_limit_the_usable_space() {
        // A disk is (zone, host, free bytes). `free` takes the replication factor, and returns the
        // usable bytes and the limiting nodes, numbered from 1.
        let unequal = [(0, 1, 700), (0, 2, 700), (0, 3, 4096)];
        assert_eq!(free(&unequal, 3), (700, vec![1, 2]));
        assert_eq!(free(&unequal, 2), (1400, vec![1, 2]));
        assert_eq!(free(&unequal, 1), (5496, vec![]));

        let full = usable(&nodes(&[(0, 1, 0), (0, 2, 0), (0, 3, 3396)]), 3);
        assert_eq!((full.free_bytes, full.total_bytes, full.stranded_bytes), (0, 100, 3396));
    }

    #[test]
    fn small_hosts_and_zones_limit_the_usable_space() {
        // A disk is (zone, host, free bytes). `free` takes the replication factor, and returns the
        // usable bytes and the limiting nodes, numbered from 1.
        assert_eq!(
            free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900), (0, 3, 900)], 3),
            (900, vec![5])
        );
        assert_eq!(free(&[(1, 1, 900), (1, 2, 900), (1, 3, 900), (2, 4, 100)], 3), (100, vec![4]));
        assert_eq!(free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900)], 3), (1200, vec![]));
        assert_eq!(free(&[(0, 1, 900), (0, 2, 900)], 3), (900, vec![]), "the third node is down");
        assert_eq!(free(&[], 3), (0, vec![]));
    }

    #[test]
    fn a_shared_file_system_counts_once() {
        // Three nodes on one host all report the same 900 free bytes.
        let mut nodes = nodes(&[(0, 1, 900); 3]);
        for node in &mut nodes {
            node.load.file_system = Some(7);
        }

        divide_shared(&mut nodes);
        assert_eq!(usable(&nodes, 3).free_bytes, 300);
    }
}
