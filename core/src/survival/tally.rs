//! Sums up what the chunks of some groups survive.
//!
//! A tally counts all recorded replicas, whatever the health of their nodes. So it stays valid
//! while nodes fail, return or join.

use super::Tolerance;
use crate::erasure::CodingStage;
use crate::id::NodeId;
use crate::location::{DomainKind, Domains};
use crate::repair::{ChunkFacts, FileStatus, GroupFacts, GroupId};
use crate::wire::metadata::CodingSurvey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A storage node's entry in a [`DiskLayout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacedDisk {
    /// The node's failure domains.
    pub domains: Domains,
    /// The generation of the node's data directory.
    pub generation: u32,
    /// False if the node is leaving the cluster.
    pub stays: bool,
}

/// The failure domains of all storage nodes that are not removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskLayout {
    disks: BTreeMap<NodeId, PlacedDisk>,
    /// The kinds of domain of which a healthy cluster can lose one, because it has several.
    redundant_kinds: Vec<DomainKind>,
}

impl DiskLayout {
    /// Creates the layout of these nodes.
    #[must_use]
    pub fn new(disks: BTreeMap<NodeId, PlacedDisk>) -> DiskLayout {
        let staying_disks = disks.values().filter(|disk| disk.stays);
        let domains: Vec<Domains> = staying_disks.map(|disk| disk.domains).collect();
        let [zones, racks, hosts] = Domains::count(&domains);

        // Each zone has an unnamed rack. Racks matter only if a zone has several.
        let kinds = [
            (zones > 1).then_some(DomainKind::Zone),
            (racks > zones).then_some(DomainKind::Rack),
            (hosts > 1).then_some(DomainKind::Host),
        ];
        DiskLayout { disks, redundant_kinds: kinds.into_iter().flatten().collect() }
    }

    /// Returns the disks that are moved, replaced or removed in the layout `newer`.
    #[must_use]
    pub fn changed_in(&self, newer: &DiskLayout) -> Vec<(NodeId, PlacedDisk)> {
        let disks = self.disks.iter().map(|(node, disk)| (*node, *disk));
        let changed_disks = disks.filter(|(node, old)| {
            let new = newer.disks.get(node);
            new.is_none_or(|new| new.domains != old.domains || new.generation != old.generation)
        });
        changed_disks.collect()
    }

    /// Returns true if a chunk could depend on one of several domains, because disks share one.
    pub(super) fn can_expose(&self) -> bool {
        let domains: Vec<Domains> = self.disks.values().map(|disk| disk.domains).collect();
        self.redundant_kinds.iter().any(|kind| kind.count(&domains) < domains.len())
    }

    fn domains(&self, node: NodeId) -> Option<Domains> {
        self.disks.get(&node).map(|disk| disk.domains)
    }
}

/// Chunks that have all their replicas or shards, but would not survive the loss of one domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// The kind of failure domain. The cluster has several of this kind.
    pub kind: DomainKind,
    /// True for erasure-coded chunks, and false for replicated ones.
    pub is_coded: bool,
    /// The number of chunks.
    pub chunks: u64,
}

/// What the chunks of some groups survive, and what erasure coding saves of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// What all chunks survive; absent if there are none.
    pub(super) all: Option<Tolerance>,
    /// What the chunks survive that rely on parity; absent if there are none.
    pub(super) coded: Option<Tolerance>,
    /// The replicated chunks that depend on one domain, indexed by [`DomainKind`].
    exposed_replicated: [u64; 3],
    /// The coded chunks that depend on one domain, indexed by [`DomainKind`].
    exposed_coded: [u64; 3],
    /// True if the tally can change although no group does, such as by the commit of an upload.
    pub(super) is_provisional: bool,
    pub(super) survey: CodingSurvey,
}

impl Tally {
    /// Adds the tally of other groups.
    pub(super) fn add(&mut self, other: &Tally) {
        self.merge(other, u64::saturating_add);
        self.survey = std::mem::take(&mut self.survey).with(other.survey.clone());
    }

    /// Includes the new state of a group whose old state may be in this tally.
    ///
    /// The tally can only get worse, because the old state cannot be taken out.
    pub(super) fn lower_to(&mut self, other: &Tally) {
        self.merge(other, u64::max);
    }

    fn merge(&mut self, other: &Tally, merge_counts: fn(u64, u64) -> u64) {
        let merged = |left: [u64; 3], right: [u64; 3]| -> [u64; 3] {
            std::array::from_fn(|kind| merge_counts(left[kind], right[kind]))
        };

        self.all = lowest(self.all, other.all);
        self.coded = lowest(self.coded, other.coded);
        self.exposed_replicated = merged(self.exposed_replicated, other.exposed_replicated);
        self.exposed_coded = merged(self.exposed_coded, other.exposed_coded);
        self.is_provisional |= other.is_provisional;
    }

    /// Returns the chunks that depend on one domain, for each kind of which `layout` has several.
    pub(super) fn exposures(&self, layout: &DiskLayout) -> impl Iterator<Item = Exposure> {
        let of_kind = move |&kind: &DomainKind| {
            [
                Exposure { kind, is_coded: false, chunks: self.exposed_replicated[kind as usize] },
                Exposure { kind, is_coded: true, chunks: self.exposed_coded[kind as usize] },
            ]
        };
        layout.redundant_kinds.iter().flat_map(of_kind).filter(|exposure| exposure.chunks > 0)
    }

    fn add_chunk(&mut self, group: &GroupFacts, chunk: &ChunkFacts, layout: &DiskLayout) {
        // A lost chunk counts only while it raises an alarm. An operator can change that.
        let tolerance = group.tolerance(chunk, &|node| layout.domains(node));
        self.is_provisional |= tolerance.is_none();
        if tolerance.is_none() && group.purpose != FileStatus::Visible {
            return;
        }

        let tolerance = tolerance.unwrap_or_default();
        self.all = lowest(self.all, Some(tolerance));
        if group.coding().is_some_and(|facts| facts.coding.stage != CodingStage::Building) {
            self.coded = lowest(self.coded, Some(tolerance));
        }

        // Missing replicas and a replication factor of one are problems of their own.
        if group.replication > 1 && is_complete(group, chunk) {
            let counts = if group.is_coded() {
                &mut self.exposed_coded
            } else {
                &mut self.exposed_replicated
            };
            for kind in DomainKind::ALL {
                counts[kind as usize] += u64::from(tolerance.of(kind) == 0);
            }
        }
    }
}

fn lowest(left: Option<Tolerance>, right: Option<Tolerance>) -> Option<Tolerance> {
    left.into_iter().chain(right).reduce(Tolerance::intersection)
}

/// Returns true if all replicas of a chunk are recorded, or all shards of its stripe.
fn is_complete(group: &GroupFacts, chunk: &ChunkFacts) -> bool {
    let replicas = |chunk: &ChunkFacts| chunk.copies.iter().filter(|copy| copy.counts).count();
    let stripe = group.coding().and_then(|facts| facts.stripe_of(chunk.chunk));

    replicas(chunk) >= usize::from(group.replication)
        || stripe.is_some_and(|(stripe, _)| stripe.shards.iter().all(|shard| replicas(shard) > 0))
}

/// A group of data chunks, as the census has read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountedGroup {
    /// The id of the group.
    pub id: GroupId,
    /// The tally of its chunks.
    pub tally: Tally,
    /// True if repair should spread the group. No index of repair lists such a group.
    pub needs_spreading: bool,
}

impl CountedGroup {
    /// Counts the chunks of a group. `survey` is what erasure coding saves of this group.
    #[must_use]
    pub fn new(group: &GroupFacts, survey: CodingSurvey, layout: &DiskLayout) -> CountedGroup {
        let is_provisional = matches!(group.purpose, FileStatus::Upload { .. } | FileStatus::Gone);
        let mut tally = Tally { survey, is_provisional, ..Tally::default() };
        if group.purpose != FileStatus::Gone {
            for chunk in &group.chunks {
                tally.add_chunk(group, chunk, layout);
            }
        }

        // Repair spreads replicas over hosts, and shards as far as their limit demands.
        // Rebalancing does the rest.
        let is_degraded =
            |chunk: &ChunkFacts| group.worth(chunk, &|node| layout.domains(node)).missing() > 0;
        let needs_spreading = tally.exposures(layout).any(|exposure| {
            exposure.kind == DomainKind::Host || group.chunks.iter().any(is_degraded)
        });

        CountedGroup { id: (group.blob, group.group), tally, needs_spreading }
    }
}
