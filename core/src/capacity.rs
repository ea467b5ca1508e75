//! Usable space: how many bytes of files still fit, with all their copies spread over the failure domains.
//!
//! The sum of the free space says little. A node stores one copy of a chunk at most, and a host, rack or zone only as many
//! as leave one for each of the others. So small disks limit the use of large ones.
//!
//! Only nodes that are alive and stay in the cluster count. While there are fewer of them than copies, the result is for
//! one copy on each.

use crate::erasure::CodingTotals;
use crate::id::NodeId;
use crate::limit::LIMITING_NODES_MAX;
use crate::location::{DomainKind, Domains};
use crate::unit::ByteCount;
use crate::wire::metadata::StorageLoad;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The limiting nodes are named if more than one of this many parts of the free space cannot be used.
const STRANDED_PART: u64 = 10;

/// The space for files with the cluster's default number of copies. Sizes are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsableSpace {
    /// The size of the files that still fit.
    pub free_bytes: u64,
    /// The same, plus the space of the stored chunks divided by the number of copies.
    pub total_bytes: u64,
    /// Free disk space that is left over when these files are stored.
    pub stranded_bytes: u64,
    /// The nodes that are full then, if much space is left over elsewhere. At most [`LIMITING_NODES_MAX`], the fullest first.
    pub limited_by: Vec<NodeId>,
}

impl UsableSpace {
    /// Accounts for the coded data, which takes less space than `replication` copies. If coding `is_on`, further files are expected to save
    /// as much as the stored ones have so far.
    #[must_use]
    pub fn with_coding(self, totals: CodingTotals, replication: u8, is_on: bool) -> UsableSpace {
        let on_disks = (totals.coded_bytes + totals.parity_bytes) / u64::from(replication.max(1));
        let as_copies = self.total_bytes - self.free_bytes;
        let used = as_copies + totals.coded_bytes - on_disks.min(totals.coded_bytes);
        let expected = (u128::from(self.free_bytes) * u128::from(used)).checked_div(as_copies.max(on_disks).into());
        let free_bytes = expected.and_then(|it| it.try_into().ok()).filter(|_| is_on).unwrap_or(self.free_bytes);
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
    /// What the node has last reported.
    pub load: StorageLoad,
}

/// Divides the size and the free space of each file system among the nodes that share it, so that sums count it once.
pub fn divide_shared(nodes: &mut [NodeSpace]) {
    let mut users: BTreeMap<u64, u64> = BTreeMap::new();
    nodes.iter().filter_map(|node| node.load.file_system).for_each(|id| *users.entry(id).or_default() += 1);
    for NodeSpace { load, .. } in nodes {
        let users = load.file_system.map_or(1, |id| users[&id]);
        load.capacity_bytes /= users;
        load.available_bytes /= users;
    }
}

/// Returns the space for files with `replication` copies on these nodes. Call [`divide_shared`] first.
#[must_use]
pub fn usable(nodes: &[NodeSpace], replication: u8) -> UsableSpace {
    let copies = usize::from(replication).min(nodes.len()).max(1);
    let domains = Domains::count(&nodes.iter().map(|node| node.domains).collect::<Vec<_>>());
    let mut nodes: Vec<&NodeSpace> = nodes.iter().collect();
    nodes.sort_by_key(|node| node.domains.0);
    let layout = Layout { copies_max: domains.map(|domains| (copies + 1 - domains.clamp(1, copies)) as u64) };
    let sum = |bytes: fn(&NodeSpace) -> u64| nodes.iter().map(|node| bytes(node)).fold(0, u64::saturating_add);
    let (available, copies) = (sum(room), copies as u64);
    let (mut fits, mut at_most) = (0, available / copies);
    while fits < at_most {
        let size = at_most - (at_most - fits) / 2;
        if layout.stored(&nodes, &DomainKind::ALL, size, &mut BTreeSet::new()) >= size * copies {
            fits = size;
        } else {
            at_most = size - 1;
        }
    }
    let stranded_bytes = available - fits * copies;
    let mut full = BTreeSet::new();
    if stranded_bytes > available / STRANDED_PART {
        layout.stored(&nodes, &DomainKind::ALL, fits.saturating_add(1), &mut full);
    }
    UsableSpace {
        free_bytes: fits,
        total_bytes: fits.saturating_add(sum(|node| node.load.chunk_bytes) / copies),
        stranded_bytes,
        limited_by: full.into_iter().take(LIMITING_NODES_MAX).map(|(_, node)| node).collect(),
    }
}

fn room(node: &NodeSpace) -> u64 {
    if node.load.refuses_chunks { 0 } else { node.load.available_bytes }
}

/// How the copies of a chunk are spread.
struct Layout {
    /// The most copies in one zone, in one rack and on one host.
    copies_max: [u64; 3],
}

impl Layout {
    /// Returns how many bytes of copies the sorted `nodes` can store for files of `size` bytes. `kinds` are the failure
    /// domains into which they are divided. Adds to `full` the nodes on which more room would raise the result.
    fn stored(&self, nodes: &[&NodeSpace], kinds: &[DomainKind], size: u64, full: &mut BTreeSet<(u64, NodeId)>) -> u64 {
        let Some((kind, smaller)) = kinds.split_first() else {
            full.extend(nodes.iter().map(|node| (room(node), node.node)).filter(|(room, _)| *room < size));
            return nodes.iter().map(|node| room(node).min(size)).fold(0, u64::saturating_add);
        };
        let allowed = size.saturating_mul(self.copies_max[*kind as usize]);
        let in_domain = |domain: &[&NodeSpace]| {
            let mut full_here = BTreeSet::new();
            let stored = self.stored(domain, smaller, size, &mut full_here);
            full.extend(full_here.into_iter().filter(|_| stored < allowed));
            stored.min(allowed)
        };
        nodes.chunk_by(|a, b| kind.of(a.domains) == kind.of(b.domains)).map(in_domain).fold(0, u64::saturating_add)
    }
}

/// Returns how much space the other `nodes` lack for the chunks of the `leaving` ones, or `None` if the chunks fit.
/// Space that would need several copies of a chunk in one failure domain does not count.
#[must_use]
pub fn lacking_space(mut nodes: Vec<NodeSpace>, leaving: &[NodeId], replication: u8) -> Option<ByteCount> {
    let moving: u64 = nodes.iter().filter(|it| leaving.contains(&it.node)).map(|it| it.load.chunk_bytes).sum();
    let stored: u64 = nodes.iter().map(|it| it.load.chunk_bytes).sum();
    nodes.retain(|it| !leaving.contains(&it.node));
    divide_shared(&mut nodes);
    let free: u64 = nodes.iter().map(|it| it.load.available_bytes).sum();
    let spread = usable(&nodes, replication).total_bytes.saturating_mul(replication.into());
    let lacking = moving.saturating_sub(free).max(stored.saturating_sub(spread)).min(moving);
    (lacking > 0).then_some(ByteCount(lacking))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns nodes with these zones, hosts and free bytes.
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
        let lacking = |disks: &[(u64, u64, u64)]| lacking_space(nodes(disks), &[NodeId(1)], 3).map(|bytes| bytes.0);
        assert_eq!(lacking(&[(0, 1, 0), (0, 2, 50), (0, 3, 50), (0, 4, 50)]), None);
        assert_eq!(lacking(&[(0, 1, 999), (0, 2, 20), (0, 3, 20), (0, 4, 20)]), Some(40));
        assert!(lacking(&[(0, 1, 0), (0, 2, 999), (0, 3, 0), (0, 4, 0)]).is_some(), "one host has all the room");
    }

    fn free(disks: &[(u64, u64, u64)], replication: u8) -> (u64, Vec<u64>) {
        let space = usable(&nodes(disks), replication);
        (space.free_bytes, space.limited_by.iter().map(|node| node.0).collect())
    }

    #[test]
    fn small_disks_limit_the_usable_space() {
        let unequal = [(0, 1, 700), (0, 2, 700), (0, 3, 4096)];
        assert_eq!(free(&unequal, 3), (700, vec![1, 2]));
        assert_eq!(free(&unequal, 2), (1400, vec![1, 2]));
        assert_eq!(free(&unequal, 1), (5496, vec![]));
        let full = usable(&nodes(&[(0, 1, 0), (0, 2, 0), (0, 3, 3396)]), 3);
        assert_eq!((full.free_bytes, full.total_bytes, full.stranded_bytes), (0, 100, 3396));
    }

    #[test]
    fn small_hosts_and_zones_limit_the_usable_space() {
        assert_eq!(free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900), (0, 3, 900)], 3), (900, vec![5]));
        assert_eq!(free(&[(1, 1, 900), (1, 2, 900), (1, 3, 900), (2, 4, 100)], 3), (100, vec![4]));
        assert_eq!(free(&[(0, 1, 900), (0, 1, 900), (0, 2, 900), (0, 2, 900)], 3), (1200, vec![]));
        assert_eq!(free(&[(0, 1, 900), (0, 2, 900)], 3), (900, vec![]), "the third node is down");
        assert_eq!(free(&[], 3), (0, vec![]));
    }

    #[test]
    fn a_shared_file_system_counts_once() {
        let mut nodes = nodes(&[(0, 1, 900); 3]);
        nodes.iter_mut().for_each(|node| node.load.file_system = Some(7));
        divide_shared(&mut nodes);
        assert_eq!(usable(&nodes, 3).free_bytes, 300);
    }
}
