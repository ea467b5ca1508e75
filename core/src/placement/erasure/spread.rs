//! Checks how a stripe's shards are spread over disks and failure domains.

use super::{PARITY_SHARDS, SHARDS};
use crate::placement::location::{DomainKind, Domains};
use crate::placement::quorum::keeps_spread;
use crate::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A storage node that holds a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its id. A node has one disk.
    pub node: NodeId,
    /// Its failure domains.
    pub domains: Domains,
}

/// How many disks or hosts can fail, in the worst case, without losing a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Margin {
    /// The number of disks.
    pub disks: u32,
    /// The number of hosts.
    pub hosts: u32,
}

/// Returns how many disk and host failures a chunk survives, or `None` if it is already lost.
///
/// `shards` lists the holders of each shard in the stripe, and `chunk` is an index into it. For a
/// chunk without parity, it has only one element.
///
/// A chunk with parity is lost when all of its replicas and all replicas of any two other shards
/// are lost.
#[must_use]
pub fn margin(shards: &[Vec<Holder>], chunk: usize) -> Option<Margin> {
    Some(Margin {
        disks: survived_failures(shards, chunk, |holder| holder.node.0)?,
        hosts: survived_failures(shards, chunk, |holder| DomainKind::Host.of(holder.domains))?,
    })
}

/// Like [`margin`], for the kind of failure domain that `domain_of` identifies.
pub(crate) fn survived_failures(
    shards: &[Vec<Holder>],
    chunk: usize,
    domain_of: impl Fn(&Holder) -> u64,
) -> Option<u32> {
    let mut domains: Vec<u64> = Vec::new();
    let mut count = |lost_shards: &[usize]| {
        domains.clear();
        domains.extend(lost_shards.iter().flat_map(|shard| &shards[*shard]).map(&domain_of));
        domains.sort_unstable();
        domains.dedup();
        domains.len() as u32
    };

    // Try every pair of other shards. Without parity there is none, so only the chunk's own
    // replicas count.
    let others = || (0..shards.len()).filter(move |other| *other != chunk);
    let pairs = others().flat_map(|first| {
        others().filter(move |second| *second > first).map(move |second| (first, second))
    });
    let with_parity = pairs.map(|(first, second)| count(&[chunk, first, second])).min();

    // The chunk survives one failure fewer than it takes to lose it.
    with_parity.unwrap_or_else(|| count(&[chunk])).checked_sub(1)
}

/// Returns true if a chunk is replicated well enough to do without its parity.
///
/// It needs at least `copies` holders, in as many failure domains as a write needs. `stripe` lists
/// the holders of all shards.
#[must_use]
pub fn can_replace_stripe(holders: &[Holder], copies: u8, stripe: &[Holder]) -> bool {
    let domains =
        |holders: &[Holder]| holders.iter().map(|holder| holder.domains).collect::<Vec<_>>();
    holders.len() >= copies.into() && keeps_spread(copies, &domains(stripe), &domains(holders))
}

/// The maximum number of a stripe's shards in one zone, one rack and one host.
///
/// The array is indexed by [`DomainKind`]. A disk always holds at most one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpreadLimit([u32; 3]);

/// Why the disks of a cluster cannot hold a whole stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadShortage {
    /// There are only this many disks.
    Disks(usize),
    /// The `count` domains of this kind can hold only `shards` shards of a stripe.
    Domains {
        /// The kind of failure domain.
        kind: DomainKind,
        /// The number of such domains in the cluster.
        count: usize,
        /// The number of shards that they can hold.
        shards: usize,
    },
}

impl SpreadLimit {
    /// Returns how many shards of an existing stripe may share a zone, a rack and a host.
    ///
    /// `staying` are the nodes that stay in the cluster, including dead ones.
    ///
    /// A zone or rack limit is dropped if the nodes cannot hold a stripe within it. Otherwise,
    /// adding the first disk of a second zone or rack would block repair. In that case the cluster
    /// has a [`SpreadShortage`], and codes no further groups.
    pub fn of(staying: impl Iterator<Item = Domains> + Clone) -> SpreadLimit {
        let SpreadLimit([zone, rack, host]) = SpreadLimit::for_new_stripes(staying.clone());
        let unlimited = SHARDS as u32;

        // Try the full limit first. Then drop the limit per zone, and finally the one per rack.
        let mut limits =
            [SpreadLimit([zone, rack, host]), SpreadLimit([unlimited, rack, host])].into_iter();
        limits
            .find(|limit| limit.shards_on(staying.clone()) == SHARDS)
            .unwrap_or(SpreadLimit([unlimited, unlimited, host]))
    }

    /// Returns the limit that lets a stripe survive the loss of one failure domain.
    ///
    /// A domain may hold as many shards as there are parity shards. If the `staying` nodes all
    /// share one zone or rack, that zone or rack may hold the whole stripe.
    fn for_new_stripes(staying: impl Iterator<Item = Domains> + Clone) -> SpreadLimit {
        let first = staying.clone().next();
        SpreadLimit(DomainKind::ALL.map(|kind| {
            let has_several = || {
                staying
                    .clone()
                    .any(|node| first.is_some_and(|first| kind.of(first) != kind.of(node)))
            };
            let shards_max =
                if kind == DomainKind::Host || has_several() { PARITY_SHARDS } else { SHARDS };
            shards_max as u32
        }))
    }

    /// Returns the maximum number of shards in one domain of this kind.
    #[must_use]
    pub fn shards_per(self, kind: DomainKind) -> u32 {
        self.0[kind as usize]
    }

    /// Keeps the limits per zone and per rack, but allows only one shard per host.
    #[must_use]
    pub fn one_per_host(self) -> SpreadLimit {
        SpreadLimit([self.0[0], self.0[1], 1])
    }

    /// Tightens the limit to one shard per host, if these nodes can still hold a stripe.
    #[must_use]
    pub fn strictest_on(self, with_space: impl Iterator<Item = Domains>) -> SpreadLimit {
        if self.one_per_host().shards_on(with_space) == SHARDS { self.one_per_host() } else { self }
    }

    /// Returns how many shards of a stripe these nodes can hold.
    ///
    /// Domains are nested, so the order of the nodes does not matter.
    pub fn shards_on(self, nodes: impl Iterator<Item = Domains>) -> usize {
        let mut holders = Vec::with_capacity(SHARDS);
        for node in nodes {
            if holders.len() == SHARDS {
                break;
            } else if self.allows(node, &holders) {
                holders.push(node);
            }
        }
        holders.len()
    }

    /// Returns true if `node` may hold a shard, given the `holders` of the other shards.
    #[must_use]
    pub fn allows(self, node: Domains, holders: &[Domains]) -> bool {
        // `overlap` counts the holders in the node's zone, rack and host.
        node.overlap(holders)
            .0
            .into_iter()
            .zip(self.0)
            .all(|(shard_count, shards_max)| shard_count < shards_max)
    }

    /// Assigns a separate disk to as many shards as the limit allows.
    ///
    /// `shards` lists each shard's holders in order of preference. Returns the chosen holder for
    /// each shard.
    #[must_use]
    pub fn assign(self, shards: &[Vec<Holder>]) -> Vec<Option<Holder>> {
        // Count the shards that these disks could hold at best, so that the search can stop early.
        let mut disks: Vec<&Holder> = shards.iter().flatten().collect();
        disks.sort_by_key(|holder| holder.node);
        disks.dedup();
        let assignable_max = self.shards_on(disks.into_iter().map(|holder| holder.domains));

        let mut search = AssignmentSearch {
            limit: self,
            shards,
            assignable_max,
            current: Vec::new(),
            best: vec![None; shards.len()],
        };
        search.assign_next_shard();
        search.best
    }

    /// Returns true if all shards can have a disk of their own within the limit.
    #[must_use]
    pub fn is_met(self, shards: &[Vec<Holder>]) -> bool {
        shards.iter().all(|holders| !holders.is_empty())
            && self.assign(shards).iter().all(Option::is_some)
    }
}

/// A backtracking search that assigns a holder to each shard.
///
/// Six shards with a few replicas each take at most a few hundred steps.
struct AssignmentSearch<'s> {
    limit: SpreadLimit,
    shards: &'s [Vec<Holder>],
    /// An upper bound for the number of shards that can be assigned.
    assignable_max: usize,
    /// The choices for the first shards, on the branch that is being explored.
    current: Vec<Option<Holder>>,
    /// The assignment that covers the most shards so far.
    best: Vec<Option<Holder>>,
}

impl AssignmentSearch<'_> {
    /// Tries each choice for the next shard, and recurses for the remaining shards.
    fn assign_next_shard(&mut self) {
        let shards = self.shards;
        let used_domains: Vec<Domains> =
            self.current.iter().flatten().map(|holder| holder.domains).collect();
        let remaining_shards = &shards[self.current.len()..];

        // Prune this branch if it cannot beat the best assignment.
        let candidate_count = remaining_shards.iter().filter(|holders| !holders.is_empty()).count();
        let upper_bound = self.assignable_max.min(used_domains.len() + candidate_count);
        if upper_bound <= self.best.iter().flatten().count() {
            return;
        }

        let Some(holders) = remaining_shards.first() else {
            // Every shard is decided, and the check above shows that this beats the best so far.
            self.best.clone_from(&self.current);
            return;
        };

        // Try each holder, and then try leaving the shard unassigned.
        for choice in holders.iter().copied().map(Some).chain([None]) {
            let is_unused = |holder: Holder| {
                self.current.iter().flatten().all(|other| other.node != holder.node)
            };
            if choice.is_none_or(|holder| {
                is_unused(holder) && self.limit.allows(holder.domains, &used_domains)
            }) {
                self.current.push(choice);
                self.assign_next_shard();
                self.current.pop();
            }
        }
    }
}

impl SpreadShortage {
    /// Returns why a drain cannot move stripes to these nodes, or `None` if it can.
    ///
    /// Existing stripes accept too few zones or racks; see [`SpreadLimit::of`].
    #[must_use]
    pub fn for_existing_stripes(nodes: &[Domains]) -> Option<SpreadShortage> {
        let shards_max = SpreadLimit::of(nodes.iter().copied()).shards_on(nodes.iter().copied());
        if shards_max < SHARDS { SpreadShortage::of(nodes) } else { None }
    }

    /// Returns why these nodes cannot hold a stripe, or `None` if they can.
    #[must_use]
    pub fn of(nodes: &[Domains]) -> Option<SpreadShortage> {
        if nodes.len() < SHARDS {
            return Some(SpreadShortage::Disks(nodes.len()));
        }

        // Add the limits one at a time, from hosts to zones, and report the first that cannot be
        // met.
        let full_limit = SpreadLimit::for_new_stripes(nodes.iter().copied());
        for kind in DomainKind::ALL.into_iter().rev() {
            // Leave the kinds of domain that are larger than `kind` unlimited.
            let limit = SpreadLimit(std::array::from_fn(|index| {
                if index < kind as usize { u32::MAX } else { full_limit.0[index] }
            }));
            let shards = limit.shards_on(nodes.iter().copied());
            if shards < SHARDS {
                return Some(SpreadShortage::Domains { kind, count: kind.count(nodes), shards });
            }
        }
        None
    }
}

impl fmt::Display for SpreadShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            SpreadShortage::Disks(disks) => {
                write!(f, "a stripe needs {SHARDS} disks on 3 hosts, but the cluster has {disks}")
            }
            SpreadShortage::Domains { kind, count, shards } => {
                let domains = crate::types::unit::count(
                    count as u64,
                    kind.word(),
                    &format!("{}s", kind.word()),
                );
                write!(
                    f,
                    "a stripe needs {SHARDS} disks, at most {PARITY_SHARDS} in each {}, but \
                     {domains} can provide only {shards}",
                    kind.word()
                )
            }
        }
    }
}
