//! Checks how the copies of a chunk and the other shards of its stripe are spread over disks and failure domains.

use super::{PARITY_SHARDS, SHARDS};
use crate::id::NodeId;
use crate::location::{DomainKind, Domains};
use crate::quorum::keeps_spread;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// A storage node with a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its id. A node has one disk.
    pub node: NodeId,
    /// Its failure domains.
    pub domains: Domains,
}

/// How many disks, or else how many hosts, can still be lost without losing a chunk, whichever they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Margin {
    /// The number of disks.
    pub disks: u32,
    /// The number of hosts.
    pub hosts: u32,
}

/// Returns the margin of one chunk, or `None` if it cannot be read. `shards` has the holders of each shard of its stripe, or only those
/// of the chunk if it has no parity. `chunk` is its place in that list.
///
/// A chunk with parity is lost when its own copies and all copies of any two other shards are lost.
#[must_use]
pub fn margin(shards: &[Vec<Holder>], chunk: usize) -> Option<Margin> {
    let others = || (0..shards.len()).filter(move |other| *other != chunk);
    let fewest = |id: fn(&Holder) -> u64| {
        let count = |lost: &[usize]| BTreeSet::from_iter(lost.iter().flat_map(|it| &shards[*it]).map(id)).len() as u32;
        let pairs =
            others().flat_map(|first| others().filter(move |it| *it > first).map(move |second| (first, second)));
        pairs.map(|(first, second)| count(&[chunk, first, second])).min().unwrap_or_else(|| count(&[chunk]))
    };
    Some(Margin {
        disks: fewest(|holder| holder.node.0).checked_sub(1)?,
        hosts: fewest(|holder| DomainKind::Host.of(holder.domains)).checked_sub(1)?,
    })
}

/// Returns true if the `holders` of a chunk make its parity unnecessary: it has its `copies`, in as many failure domains as a write needs.
/// `stripe` has the holders of all shards.
#[must_use]
pub fn can_replace_stripe(holders: &[Holder], copies: u8, stripe: &[Holder]) -> bool {
    let domains = |holders: &[Holder]| Vec::from_iter(holders.iter().map(|holder| holder.domains));
    holders.len() >= copies.into() && keeps_spread(copies, &domains(stripe), &domains(holders))
}

/// The most shards of a stripe in one zone, in one rack and on one host. A disk has one at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpreadLimit([u32; 3]);

/// Why the disks of a cluster cannot hold a whole stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadShortage {
    /// There are only this many disks.
    Disks(usize),
    /// The `count` domains of this kind can hold only `shards` shards of a stripe.
    Domains {
        /// Their kind.
        kind: DomainKind,
        /// Their number.
        count: usize,
        /// The number of shards that they can hold.
        shards: usize,
    },
}

impl SpreadLimit {
    /// Returns the limit for the stripes that exist. `staying` are the nodes that stay in the cluster, also dead ones.
    ///
    /// The limits for zones and racks apply only if the nodes can hold a stripe within them, so that the first disk in a second zone or
    /// rack does not stop repair. If they cannot, there is a [`SpreadShortage`], and no further group is coded.
    pub fn of(staying: impl Iterator<Item = Domains> + Clone) -> SpreadLimit {
        let (SpreadLimit([zone, rack, host]), any) = (SpreadLimit::for_new_stripes(staying.clone()), SHARDS as u32);
        let mut limits = [SpreadLimit([zone, rack, host]), SpreadLimit([any, rack, host])].into_iter();
        limits.find(|limit| limit.shards_on(staying.clone()) == SHARDS).unwrap_or(SpreadLimit([any, any, host]))
    }

    /// Returns the limit with which a stripe survives the loss of a host, and that of a zone or rack if there are several.
    fn for_new_stripes(staying: impl Iterator<Item = Domains> + Clone) -> SpreadLimit {
        let first = staying.clone().next();
        SpreadLimit(DomainKind::ALL.map(|kind| {
            let has_several = || staying.clone().any(|node| first.is_some_and(|first| kind.of(first) != kind.of(node)));
            (if kind == DomainKind::Host || has_several() { PARITY_SHARDS } else { SHARDS }) as u32
        }))
    }

    /// Returns the same limit, but with one shard on each host.
    #[must_use]
    pub fn one_per_host(self) -> SpreadLimit {
        SpreadLimit([self.0[0], self.0[1], 1])
    }

    /// Returns [`SpreadLimit::one_per_host`] if these nodes can hold a stripe within that, and otherwise this limit.
    #[must_use]
    pub fn strictest_on(self, with_space: impl Iterator<Item = Domains>) -> SpreadLimit {
        if self.one_per_host().shards_on(with_space) == SHARDS { self.one_per_host() } else { self }
    }

    /// Returns how many shards of a stripe these nodes can hold. Domains are nested, so the order of the nodes does not matter.
    pub fn shards_on(self, nodes: impl Iterator<Item = Domains>) -> usize {
        let mut taken = Vec::with_capacity(SHARDS);
        for node in nodes {
            if taken.len() == SHARDS {
                break;
            } else if self.allows(node, &taken) {
                taken.push(node);
            }
        }
        taken.len()
    }

    /// Returns true if a further shard can be on `node`. `taken` are the nodes of the others.
    #[must_use]
    pub fn allows(self, node: Domains, taken: &[Domains]) -> bool {
        node.overlap(taken).0.into_iter().zip(self.0).all(|(others, most)| others < most)
    }

    /// Gives as many shards as possible a disk of their own within the limit. `shards` has the holders of each, the preferred ones first.
    /// Returns the chosen holder of each.
    #[must_use]
    pub fn assign(self, shards: &[Vec<Holder>]) -> Vec<Option<Holder>> {
        let mut disks = Vec::from_iter(shards.iter().flatten());
        disks.sort_by_key(|holder| holder.node);
        disks.dedup();
        let most = self.shards_on(disks.into_iter().map(|holder| holder.domains));
        let mut search = Search { limit: self, shards, most, chosen: Vec::new(), best: vec![None; shards.len()] };
        search.extend();
        search.best
    }

    /// Returns true if all shards can have a disk of their own within the limit.
    #[must_use]
    pub fn is_met(self, shards: &[Vec<Holder>]) -> bool {
        shards.iter().all(|holders| !holders.is_empty()) && self.assign(shards).iter().all(Option::is_some)
    }
}

/// A backtracking search that assigns a holder to each shard. Six shards with a few copies each need at most some hundred steps.
struct Search<'s> {
    limit: SpreadLimit,
    shards: &'s [Vec<Holder>],
    /// An upper bound for the number of shards that can be assigned.
    most: usize,
    chosen: Vec<Option<Holder>>,
    best: Vec<Option<Holder>>,
}

impl Search<'_> {
    fn extend(&mut self) {
        let (shards, taken) = (self.shards, Vec::from_iter(self.chosen.iter().flatten().map(|it| it.domains)));
        let rest = &shards[self.chosen.len()..];
        let possible = self.most.min(taken.len() + rest.iter().filter(|holders| !holders.is_empty()).count());
        if possible <= self.best.iter().flatten().count() {
            return;
        }
        let Some(holders) = rest.first() else { return self.best.clone_from(&self.chosen) };
        for choice in holders.iter().copied().map(Some).chain([None]) {
            let is_free = |new: Holder| self.chosen.iter().flatten().all(|other| other.node != new.node);
            if choice.is_none_or(|new| is_free(new) && self.limit.allows(new.domains, &taken)) {
                self.chosen.push(choice);
                self.extend();
                self.chosen.pop();
            }
        }
    }
}

impl SpreadShortage {
    /// Returns what these nodes lack for a stripe, if anything.
    #[must_use]
    pub fn of(nodes: &[Domains]) -> Option<SpreadShortage> {
        let whole = SpreadLimit::for_new_stripes(nodes.iter().copied());
        let of_kind = |kind: DomainKind| {
            let limit = SpreadLimit(std::array::from_fn(|at| if at < kind as usize { u32::MAX } else { whole.0[at] }));
            let shards = limit.shards_on(nodes.iter().copied());
            (shards < SHARDS).then(|| SpreadShortage::Domains { kind, count: kind.count(nodes), shards })
        };
        let few_disks = (nodes.len() < SHARDS).then_some(SpreadShortage::Disks(nodes.len()));
        few_disks.or_else(|| DomainKind::ALL.into_iter().rev().find_map(of_kind))
    }
}

impl fmt::Display for SpreadShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            SpreadShortage::Disks(disks) => {
                write!(f, "a stripe needs {SHARDS} disks on 3 hosts, and the cluster has {disks}")
            }
            SpreadShortage::Domains { kind, count, shards } => {
                let domains = crate::unit::count(count as u64, kind.word(), &format!("{}s", kind.word()));
                write!(
                    f,
                    "a stripe needs {SHARDS} disks, at most {PARITY_SHARDS} in each {}, and {domains} can give only {shards}",
                    kind.word()
                )
            }
        }
    }
}
