//! Decides whether the metadata nodes keep a majority if some of them go offline.
//!
//! `status`, `maintenance`, `leave`, `meta remove` and the leader all use this.

use super::MACHINES_MIN;
use super::locator::{Locator, most_crowded};
use crate::model::refusal::Refusal;
use crate::placement::location::{DomainKind, Location};
use crate::types::id::NodeId;
use crate::wire::metadata::MetadataNodeInfo;
use crate::wire::problem::Problem;

/// How many metadata nodes can commit, and how many a majority needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Majority {
    /// Number of remaining nodes that can commit.
    pub left: usize,
    /// Number of nodes in a majority.
    pub needed: usize,
}

impl Majority {
    /// Counts the `members` that can commit, and are not offline.
    pub fn without(members: &[MetadataNodeInfo], is_offline: impl Fn(NodeId) -> bool) -> Majority {
        let voters =
            members.iter().filter(|member| member.can_commit() && !is_offline(member.address.node));
        Majority { left: voters.count(), needed: members.len() / 2 + 1 }
    }

    /// Counts the `members` that remain if `node` is removed. Those in `excused` may go offline.
    #[must_use]
    pub fn after_removal(
        members: &[MetadataNodeInfo],
        node: NodeId,
        excused: &[NodeId],
    ) -> Majority {
        let mut others = members.to_vec();
        others.retain(|member| member.address.node != node);
        Majority::without(&others, |other| excused.contains(&other))
    }

    /// Returns the refusal of a change that needs this majority.
    #[must_use]
    pub fn refusal(self) -> Refusal {
        Refusal::MajorityNeeded { left: self.left as u64, needed: self.needed as u64 }
    }

    /// Returns true if enough nodes are left.
    #[must_use]
    pub fn holds(self) -> bool {
        self.left >= self.needed
    }
}

/// Reports a zone or rack whose failure would cost the metadata nodes their majority.
///
/// The name is empty if that depends on machines whose location is unknown. Returns `None` if there
/// are too few domains to do better, or if the metadata nodes have another problem.
#[must_use]
pub fn indispensable_domain(
    members: &[MetadataNodeInfo],
    locator: &Locator<'_>,
) -> Option<Problem> {
    if (members.len() as u64) < MACHINES_MIN || !members.iter().all(MetadataNodeInfo::can_commit) {
        return None;
    }

    let nodes = Vec::from_iter(members.iter().map(|member| locator.member(member)));
    let disks = Vec::from_iter(locator.locations().map(Location::domains));
    let spare_members = (members.len() - 1) / 2;

    for kind in [DomainKind::Zone, DomainKind::Rack] {
        if (kind.count(&disks) as u64) < MACHINES_MIN {
            continue;
        }

        let crowded = most_crowded(&nodes, kind);
        if let Some((node, _)) = crowded.filter(|(_, size)| *size > spare_members) {
            let path = node.location.names()[..=kind as usize].join("/");
            return Some(Problem::MajorityInOneDomain(kind, path.trim_matches('/').to_owned()));
        }

        // Skip nodes without a service: they cannot report a location, so the problem would never
        // end. `ServiceLayout` and `maintenance` still assume the worst of them.
        let unknown_nodes = members
            .iter()
            .zip(&nodes)
            .filter(|(member, node)| member.host.is_some() && node.domain(kind).is_none());
        if crowded.map_or(0, |(_, size)| size) + unknown_nodes.count() > spare_members {
            return Some(Problem::MajorityInOneDomain(kind, String::new()));
        }
    }
    None
}
