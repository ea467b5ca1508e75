//! The spread over failure domains that a set of disks allows.

use crate::limit::REPLICATION_MAX;
use crate::placement::erasure::SpreadLimit;
use crate::placement::location::{DomainKind, Domains};
use serde::{Deserialize, Serialize};

/// How many pairs of a chunk's replicas share a zone, a rack and a host. Less is better.
///
/// Every move that [improves the spread](crate::placement::location::can_improve) lowers this value. So a
/// chunk with the lowest possible value is not misplaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SharedPairs([u32; 3]);

impl SharedPairs {
    /// Counts the pairs among these replicas.
    #[must_use]
    pub fn of(replicas: &[Domains]) -> SharedPairs {
        let mut pairs = [0; 3];
        for (index, replica) in replicas.iter().enumerate() {
            for (sum, overlap) in pairs.iter_mut().zip(replica.overlap(&replicas[..index]).0) {
                *sum += overlap;
            }
        }
        SharedPairs(pairs)
    }
}

/// The spread that chunks should have on a set of disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadGoal {
    /// The best spread of one replica, of two replicas, and so on, while there are enough disks.
    best_pairs: Vec<SharedPairs>,
    /// The kinds of domain whose loss a stripe must survive, or else repair moves its shards.
    pub(super) stripe_kinds: Vec<DomainKind>,
    /// The kinds of domain of which a healthy cluster can lose one, because it has several.
    pub(super) redundant_kinds: Vec<DomainKind>,
}

impl SpreadGoal {
    /// Computes the goal for the disks that stay in the cluster.
    #[must_use]
    pub fn of(disks: &[Domains]) -> SpreadGoal {
        // Domains are nested, so choosing the disk with the least overlap each time is optimal.
        let mut free_disks = disks.to_vec();
        let mut replicas = Vec::new();
        let mut best_pairs = Vec::new();
        while replicas.len() < usize::from(REPLICATION_MAX)
            && let Some(index) =
                (0..free_disks.len()).min_by_key(|index| free_disks[*index].overlap(&replicas))
        {
            replicas.push(free_disks.swap_remove(index));
            best_pairs.push(SharedPairs::of(&replicas));
        }

        // Hosts always have a limit. Zones and racks have the same one, or none.
        let limit = SpreadLimit::of(disks.iter().copied());
        let is_limited =
            |kind: &DomainKind| limit.shards_per(*kind) == limit.shards_per(DomainKind::Host);

        // Each zone has an unnamed rack. Racks matter only if a zone has several.
        let [zones, racks, hosts] = Domains::count(disks);
        let redundant_kinds = [
            (zones > 1).then_some(DomainKind::Zone),
            (racks > zones).then_some(DomainKind::Rack),
            (hosts > 1).then_some(DomainKind::Host),
        ];

        SpreadGoal {
            best_pairs,
            stripe_kinds: DomainKind::ALL.into_iter().filter(is_limited).collect(),
            redundant_kinds: redundant_kinds.into_iter().flatten().collect(),
        }
    }

    /// Expects chunks to survive the loss of each kind of domain of which `disks` have several.
    pub fn expect_domains_of(&mut self, disks: &[Domains]) {
        let kinds = SpreadGoal::of(disks).redundant_kinds;
        let is_redundant =
            |kind: &DomainKind| kinds.contains(kind) || self.redundant_kinds.contains(kind);
        self.redundant_kinds = DomainKind::ALL.into_iter().filter(is_redundant).collect();
    }

    /// Returns true if this many replicas are known to have no better spread than `pairs`.
    pub(super) fn is_best(&self, replicas: u32, pairs: SharedPairs) -> bool {
        let best_pairs = self.best_pairs.get(replicas.saturating_sub(1) as usize);
        pairs <= best_pairs.copied().unwrap_or_default()
    }

    /// Returns true if a chunk could depend on one of several domains, because `disks` share one.
    #[must_use]
    pub fn can_expose(&self, disks: &[Domains]) -> bool {
        self.redundant_kinds.iter().any(|kind| kind.count(disks) < disks.len())
    }
}
