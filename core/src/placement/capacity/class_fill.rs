//! Estimates how much data fits into a cluster with both classes of disks.
//!
//! Placement fills the preferred class first. That can fill a host that later chunks need for their
//! spread, while the others still have space. This module replays such a filling in large steps.

use super::{NodeSpace, ReplicaSpread, free_space};
use crate::placement::class::DiskClass;
use crate::placement::location::{DomainKind, Domains};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Number of steps in which the data is placed. Each pool that becomes full can add a step.
const STEPS: u64 = 128;

/// Free space that can take one replica of a chunk: a disk, or a host's disks of one class.
#[derive(Clone, Copy)]
struct Pool {
    /// The ids are indexes, below the number of pools.
    domains: Domains,
    is_preferred: bool,
    free_bytes: u64,
}

/// The free space of a failure domain, indexed by whether it is on the preferred class.
type DomainSpace = [u128; 2];

/// Returns how much of `size` bytes of files fits, if all of it prefers the class `wanted`.
pub(super) fn fitting_bytes(
    nodes: &[&NodeSpace],
    spread: &ReplicaSpread,
    replicas: usize,
    wanted: DiskClass,
    size: u64,
) -> u64 {
    let mut pools = pools(nodes, spread, wanted);
    let step_bytes = size.div_ceil(STEPS);

    let mut placed_bytes = 0;
    while placed_bytes < size
        && let Some(chosen) = choose(&pools, spread, replicas)
    {
        let bytes = chosen.iter().map(|index| pools[*index].free_bytes).fold(step_bytes, u64::min);
        for index in chosen {
            pools[index].free_bytes -= bytes;
        }
        placed_bytes = placed_bytes.saturating_add(bytes);
    }

    // The last steps can miss the best placement, which real chunks are small enough to find.
    if size.saturating_sub(placed_bytes) <= step_bytes { size } else { placed_bytes }
}

/// Groups the disks, which keeps the replay cheap in a large cluster.
fn pools(nodes: &[&NodeSpace], spread: &ReplicaSpread, wanted: DiskClass) -> Vec<Pool> {
    let shares_hosts = spread.replicas_max[DomainKind::Host as usize] > 1;
    let mut pools = BTreeMap::new();
    for node in nodes {
        let is_preferred = node.class == Some(wanted);
        let key = (node.domains.0, is_preferred, shares_hosts.then_some(node.node));
        let pool =
            pools.entry(key).or_insert(Pool { domains: node.domains, is_preferred, free_bytes: 0 });
        pool.free_bytes = pool.free_bytes.saturating_add(free_space(node));
    }

    let domains = Domains::renumbered(&Vec::from_iter(pools.values().map(|pool| pool.domains)));
    pools.into_values().zip(domains).map(|(pool, domains)| Pool { domains, ..pool }).collect()
}

/// Chooses the pools for one step, by the ranks of [`choose`](crate::placement::choose).
///
/// Where that draws by free space, this takes the emptiest. Returns `None` if no chunk fits.
fn choose(pools: &[Pool], spread: &ReplicaSpread, replicas: usize) -> Option<Vec<usize>> {
    let spaces = DomainKind::ALL.map(|kind| {
        let mut spaces = vec![DomainSpace::default(); pools.len()];
        for pool in pools {
            spaces[kind.of(pool.domains) as usize][usize::from(pool.is_preferred)] +=
                u128::from(pool.free_bytes);
        }
        spaces
    });

    let mut chosen = Vec::new();
    let mut used_domains = Vec::new();
    while chosen.len() < replicas {
        let rank = |(index, pool): (usize, &Pool)| {
            let overlap = pool.domains.overlap(&used_domains);
            let keeps_spread =
                overlap.0.iter().zip(spread.replicas_max).all(|(used, max)| u64::from(*used) < max);

            // A second replica in a domain goes where both classes together have the most space.
            let space_around = DomainKind::ALL.map(|kind| {
                let space = spaces[kind as usize][kind.of(pool.domains) as usize];
                let is_shared = overlap.0[kind as usize] > 0;
                if is_shared { space[0] + space[1] } else { space[usize::from(pool.is_preferred)] }
            });
            (pool.free_bytes > 0 && keeps_spread && !chosen.contains(&index)).then_some((
                overlap,
                !pool.is_preferred,
                Reverse((space_around, pool.free_bytes)),
                index,
            ))
        };

        let (.., index) = pools.iter().enumerate().filter_map(rank).min()?;
        chosen.push(index);
        used_domains.push(pools[index].domains);
    }
    Some(chosen)
}

#[cfg(test)]
mod tests {
    use super::super::{StorageLoad, usable};
    use super::*;
    use crate::placement::class::DiskClass::{Hdd, Ssd};
    use crate::placement::quorum::WriteQuorum;
    use crate::placement::{self, PlacementCandidate, PlacementGoal};
    use crate::types::id::NodeId;

    const GIB: u64 = 1 << 30;

    /// Returns one node for each `(host, class, free GiB)`.
    fn nodes(disks: &[(u64, DiskClass, u64)]) -> Vec<NodeSpace> {
        let node = |(node, &(host, class, gib))| NodeSpace {
            node: NodeId(node),
            domains: Domains([0, 0, host]),
            class: Some(class),
            load: StorageLoad { available_bytes: gib * GIB, ..StorageLoad::default() },
        };
        (0..).zip(disks).map(node).collect()
    }

    /// Places chunks of 1 GiB as the leader does, while they get three well spread replicas.
    fn placed_gib(nodes: &[NodeSpace], class: DiskClass) -> u64 {
        let mut candidates = Vec::from_iter(nodes.iter().map(|node| PlacementCandidate {
            node: node.node,
            available_bytes: node.load.available_bytes,
            chunk_bytes: 0,
            writes: 0,
            fresh: true,
            slow: false,
            domains: node.domains,
            class: node.class,
        }));
        let hosts = DomainKind::Host.count(&Vec::from_iter(nodes.iter().map(|node| node.domains)));
        let quorum = WriteQuorum::within(3, [1, 1, hosts]);
        let goal = PlacementGoal { replication: 3, quorum, hosts, class };

        let mut gib = 0;
        while let Ok(chosen) = placement::choose(&candidates, goal, &[], gib)
            && chosen.len() == 3
        {
            for candidate in candidates.iter_mut().filter(|node| chosen.contains(&node.node)) {
                candidate.available_bytes -= GIB;
                candidate.chunk_bytes += GIB;
            }
            candidates.retain(|candidate| candidate.available_bytes > 0);
            gib += 1;
        }
        gib
    }

    #[test]
    fn the_free_space_is_what_fits_of_the_class_that_fits_worst() {
        for disks in [
            // Large files put two replicas on the second host, and fill it first.
            &[(1, Ssd, 345), (1, Hdd, 168), (1, Ssd, 240), (2, Hdd, 384), (2, Hdd, 381)][..],
            // Large files leave only one host with space.
            &[(1, Hdd, 500), (2, Hdd, 500), (3, Hdd, 500), (4, Ssd, 500)],
            &[(1, Hdd, 500), (2, Hdd, 500), (3, Ssd, 500), (4, Ssd, 500)],
            // The classes cost nothing.
            &[(1, Hdd, 500), (1, Ssd, 50), (2, Hdd, 500), (2, Ssd, 50), (3, Hdd, 550)],
            &[(1, Hdd, 500), (1, Hdd, 500), (1, Hdd, 500), (1, Ssd, 9), (1, Ssd, 9), (1, Ssd, 9)],
        ] {
            let nodes = nodes(disks);
            let shown_gib = usable(&nodes, 3).free_bytes / GIB;
            let fitting_gib = placed_gib(&nodes, Ssd).min(placed_gib(&nodes, Hdd));
            assert!(
                shown_gib.abs_diff(fitting_gib) * 20 <= fitting_gib,
                "{shown_gib} GiB are shown, but {fitting_gib} GiB fit on {disks:?}"
            );
        }
    }
}
