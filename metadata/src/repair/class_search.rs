//! Decides when the balancer looks for replicas on the wrong class of disk. See
//! docs/internals/repair.md.
//!
//! A replica is on the wrong class only if a disk of its class could take it without a worse
//! spread. If all such disks are *closed*, because they are too full or out of service, its blob is
//! parked until a disk opens. So a cluster whose SSDs are full or lost does not keep searching.

use super::fill::Fill;
use super::search::GroupSearch;
use super::{ChunkFacts, GroupFacts, KnownNodes};
use dfs_core::placement::class::{DiskClass, RETURN_FROM_PERCENT, RETURN_UNTIL_PERCENT};
use dfs_core::placement::location::{self, Domains};
use dfs_core::types::id::{BlobNumber, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The counters of the metadata that can give the search new work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassProgress {
    /// Number of log entries that gave existing blobs another class.
    pub changes: u64,
    /// The lowest blob number that a small file may still get, if any are reserved.
    pub first_reserved: Option<BlobNumber>,
}

/// Whether a move could take one of a group's replicas to its class, from least to most urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClassMove {
    /// No disk could improve the group.
    None,
    /// Only a closed disk could.
    Later,
    /// An open disk could.
    Now,
}

/// The part of the balancer's search that concerns classes. It is stored with the position.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ClassSearch {
    /// The disks that take no replicas from the other class now.
    closed_disks: BTreeSet<NodeId>,
    /// The counters, as they were last read.
    latest: ClassProgress,
    /// The value of `latest.changes` when the last pass began.
    searched_changes: u64,
}

impl ClassSearch {
    /// Closes and opens disks. If one opens, `groups` visits the blobs that may have waited for it.
    pub fn observe(&mut self, nodes: &KnownNodes, groups: &mut GroupSearch) {
        let mut closed_disks = BTreeSet::new();
        let mut has_opened = false;
        for (node, facts) in nodes.iter().filter(|(_, facts)| facts.class.is_some()) {
            let was_closed = self.closed_disks.contains(node);
            let percent = if was_closed { RETURN_FROM_PERCENT } else { RETURN_UNTIL_PERCENT };

            if facts.takes_moves() && Fill::of(facts).free_share().reaches(percent) {
                has_opened |= was_closed;
            } else {
                closed_disks.insert(*node);
            }
        }
        self.closed_disks = closed_disks;

        if has_opened {
            groups.unpark();
            if let Some(first) = self.latest.first_reserved {
                groups.repeat(first..BlobNumber(u64::MAX));
            }
        }
    }

    /// Records the counters, and lets `groups` visit the small files of expired reservations.
    ///
    /// Small files get numbers that were reserved earlier, so they are never among the new blobs.
    pub fn note(&mut self, progress: ClassProgress, groups: &mut GroupSearch) {
        if let Some(first) = self.latest.first_reserved {
            groups.repeat(first..progress.first_reserved.unwrap_or(BlobNumber(u64::MAX)));
        }
        self.latest = progress;
    }

    /// Returns true if blobs have got another class since the last pass began.
    pub fn needs_pass(&self) -> bool {
        self.searched_changes != self.latest.changes
    }

    /// Notes that a pass over all blobs begins.
    pub fn handle_pass(&mut self) {
        self.searched_changes = self.latest.changes;
    }

    /// Returns true if replicas may move to `node` from the other class.
    pub fn is_open(&self, node: NodeId) -> bool {
        !self.closed_disks.contains(&node)
    }

    /// Returns whether a move could take one of the group's replicas to its class.
    pub fn assess(&self, group: &GroupFacts, nodes: &KnownNodes) -> ClassMove {
        let assess = |chunks: &[ChunkFacts]| self.assess_spread(chunks, group.class, nodes);
        let most_urgent = match group.coding() {
            _ if !group.is_stored() => None,
            Some(facts) => facts.stripes.iter().map(|stripe| assess(&stripe.shards)).max(),
            None => {
                let runs = group.chunks.chunk_by(|chunk, next| chunk.copies == next.copies);
                runs.map(|run| assess(&run[..1])).max()
            }
        };
        most_urgent.unwrap_or(ClassMove::None)
    }

    /// Assesses the replicas of one chunk, or the shards of one stripe.
    fn assess_spread(
        &self,
        chunks: &[ChunkFacts],
        class: DiskClass,
        nodes: &KnownNodes,
    ) -> ClassMove {
        let holders = || {
            let replicas = chunks.iter().flat_map(|chunk| &chunk.copies);
            replicas.filter(|copy| copy.stays(nodes)).map(|copy| &nodes[&copy.node])
        };

        let mut result = ClassMove::None;
        for (index, holder) in holders().enumerate().filter(|(_, node)| node.lacks_class(class)) {
            let domains: Vec<Domains> = holders().map(|node| node.domains).collect();
            let others = location::others(&domains, index);
            let overlap = holder.domains.overlap(&others);

            for (node, facts) in nodes {
                let could_take_it = facts.class == Some(class)
                    && facts.mode.stays()
                    && facts.domains.overlap(&others) <= overlap
                    && chunks.iter().all(|chunk| !chunk.is_on(*node));
                if could_take_it && self.is_open(*node) {
                    return ClassMove::Now;
                } else if could_take_it {
                    result = ClassMove::Later;
                }
            }
        }
        result
    }
}
