//! Finds what endangers the redundancy of the data: offline nodes, and a poor spread of chunks.

use crate::limit::TEMPORARY_FILL_PERCENT_MAX;
use crate::placement::capacity::NodeSpace;
use crate::placement::capacity::free_space;
use crate::placement::erasure::{PARITY_SHARDS, SHARDS};
use crate::placement::location::DomainKind;
use crate::placement::location::Domains;
use crate::placement::survival::CensusReport;
use crate::placement::survival::Survival;
use crate::types::id::NodeId;
use crate::types::unit::ByteCount;
use crate::wire::metadata::{Health, NodeMode, StorageNodeInfo};
use crate::wire::problem::Problem;
use std::collections::BTreeMap;

/// The storage nodes whose recorded replicas cannot be counted on now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDoubts {
    /// The live nodes that have not compared their disks with the metadata yet.
    pub unchecked: Vec<NodeId>,
    /// The domains of each node that does not serve reads, or may be switched off at any moment.
    offline: Vec<Domains>,
    /// True if a node has not reported to this leader yet.
    awaits_report: bool,
}

impl NodeDoubts {
    /// Collects the doubts about the disks on which a census counts.
    #[must_use]
    pub fn of_census(nodes: &[StorageNodeInfo], census: &CensusReport) -> NodeDoubts {
        let holders = nodes.iter().filter(|node| census.holders.contains(&node.address.node));
        let mut doubts = NodeDoubts::of(holders);
        doubts.offline.extend(&census.lost_stores);
        doubts
    }

    /// Collects the doubts about these nodes. Leave out the nodes without replicas.
    pub fn of<'n>(holders: impl IntoIterator<Item = &'n StorageNodeInfo>) -> NodeDoubts {
        let mut doubts = NodeDoubts::default();
        for node in holders {
            doubts.awaits_report |= node.health == Health::Unknown;
            if node.is_unchecked() {
                doubts.unchecked.push(node.address.node);
            }
            if is_offline(node) {
                doubts.offline.push(node.location.domains());
            }
        }
        doubts
    }

    /// Returns what data survives now, given what it would survive with all recorded replicas.
    #[must_use]
    pub fn reduce(&self, recorded: Survival) -> Survival {
        let Survival::Tolerates(tolerance) = recorded else { return recorded };
        if self.awaits_report || !self.unchecked.is_empty() {
            return Survival::Unknown;
        }

        Survival::Tolerates(tolerance.without(&self.offline))
    }
}

/// Returns true if a node does not serve reads, or may be switched off at any moment.
fn is_offline(node: &StorageNodeInfo) -> bool {
    node.health != Health::Alive
        || node.unreachable.is_some()
        || node.load.is_some_and(|load| !load.serves_reads())
        || matches!(node.mode, NodeMode::Maintenance { .. })
}

/// Returns a problem if repair would run out of space after the loss of a host, zone or rack.
///
/// Call [`divide_shared`](crate::placement::capacity::divide_shared) first.
#[must_use]
pub fn repair_problem(nodes: &[NodeSpace], replication: u8, has_stripes: bool) -> Option<Problem> {
    let stripe_domains = if has_stripes { SHARDS / PARITY_SHARDS } else { 0 };
    let domains_needed = stripe_domains.max(replication.into());

    // Zones come before racks, because a zone without named racks counts as one rack.
    [DomainKind::Host, DomainKind::Zone, DomainKind::Rack].into_iter().find_map(|kind| {
        let mut domains = BTreeMap::<u64, Vec<&NodeSpace>>::new();
        for node in nodes {
            domains.entry(kind.of(node.domains)).or_default().push(node);
        }

        // Without a spare domain, the new replicas are temporary, and may not fill a disk.
        let fill_percent =
            if domains.len() > domains_needed { 100 } else { TEMPORARY_FILL_PERCENT_MAX };
        let spare_bytes = |node: &NodeSpace| {
            let capacity = u128::from(node.load.chunk_bytes) + u128::from(free_space(node));
            (capacity * u128::from(fill_percent) / 100).saturating_sub(node.load.chunk_bytes.into())
        };
        let all_spare_bytes: u128 = nodes.iter().map(spare_bytes).sum();

        // A failed domain loses both its chunks and its spare space. Skip it if too few disks
        // remain, because space would not help then.
        let lost_bytes = |node: &&NodeSpace| u128::from(node.load.chunk_bytes) + spare_bytes(node);
        let largest_loss: u128 = domains
            .values()
            .filter(|domain| nodes.len() - domain.len() >= domains_needed)
            .map(|domain| domain.iter().map(lost_bytes).sum::<u128>())
            .max()?;

        let shortfall = u64::try_from(largest_loss.checked_sub(all_spare_bytes)?).ok()?;
        (domains_needed > 1 && shortfall > 0)
            .then_some(Problem::NoSpaceForRepair(kind, ByteCount(shortfall)))
    })
}

impl CensusReport {
    /// Returns the problems with the spread of chunks.
    ///
    /// `confined_chunks` have all their *live* replicas on one host, according to repair.
    #[must_use]
    pub fn problems(&self, mut confined_chunks: u64) -> Vec<Problem> {
        let mut problems = Vec::new();
        for exposure in &self.exposures {
            if exposure.kind == DomainKind::Host && !exposure.is_coded {
                confined_chunks = confined_chunks.max(exposure.chunks);
            } else {
                problems.push(Problem::ChunksNeedOneDomain(*exposure));
            }
        }

        if confined_chunks > 0 {
            problems.insert(0, Problem::ChunksOnOneHost(confined_chunks));
        }
        if !self.is_spread_checked {
            problems.push(Problem::CopiesUnchecked);
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::survival::Tolerance;

    #[test]
    fn offline_nodes_are_subtracted_and_unchecked_ones_make_the_claim_unknown() {
        let recorded = Survival::Tolerates(Tolerance { disks: 2, hosts: 2, racks: 1, zones: 1 });

        // Two disks of one host are offline.
        let doubts = NodeDoubts { offline: vec![Domains([1, 1, 1]); 2], ..NodeDoubts::default() };
        let tolerance = doubts.reduce(recorded).tolerance().unwrap();
        assert_eq!(tolerance.to_string(), "survives the loss of any 1 disk or 1 host");

        let doubts = NodeDoubts { unchecked: vec![NodeId(1)], ..NodeDoubts::default() };
        assert_eq!(doubts.reduce(recorded), Survival::Unknown);
    }
}
