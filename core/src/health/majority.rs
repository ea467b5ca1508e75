//! Decides whether the metadata nodes keep a majority if some of them go offline.
//!
//! `status`, `maintenance`, `leave`, `meta remove` and the leader all use this.

use super::MACHINES_MIN;
use crate::model::refusal::Refusal;
use crate::placement::location::{DomainKind, Domains, Location};
use crate::types::id::NodeId;
use crate::wire::NodeAddress;
use crate::wire::metadata::MetadataNodeInfo;
use crate::wire::problem::Problem;
use std::net::IpAddr;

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

/// Returns the host name of a metadata node.
///
/// Metadata nodes register no location, so this uses the host of the storage nodes with the same IP
/// address. `storage` lists each storage node's address and host. If none match, or they disagree
/// as in a local cluster, the address itself is the name.
#[must_use]
pub fn member_host(member: NodeAddress, storage: &[(IpAddr, &str)]) -> String {
    host_at(member.address.ip(), storage)
}

/// Returns the host name of the storage nodes at `address`.
///
/// Falls back to the address as text if there are none, or if their host names differ.
pub(super) fn host_at(address: IpAddr, storage: &[(IpAddr, &str)]) -> String {
    let mut hosts = storage.iter().filter(|(other, _)| *other == address).map(|(_, host)| *host);
    if let Some(first) = hosts.next()
        && hosts.all(|host| host == first)
    {
        first.to_owned()
    } else {
        address.to_string()
    }
}

/// Reports a zone or rack whose failure would cost the metadata nodes their majority.
///
/// `storage` lists each storage node's address and location. A metadata node is where the storage
/// nodes with its IP address are; without any, it is assumed to fail on its own. Returns `None` if
/// there are too few domains to do better, or if the metadata nodes have another problem.
#[must_use]
pub fn indispensable_domain(
    members: &[MetadataNodeInfo],
    storage: &[(IpAddr, &Location)],
) -> Option<Problem> {
    if (members.len() as u64) < MACHINES_MIN || !members.iter().all(MetadataNodeInfo::can_commit) {
        return None;
    }

    let locate = |member: &MetadataNodeInfo| {
        let mut neighbours = storage.iter().filter(|(ip, _)| *ip == member.address.address.ip());
        let (_, location) = neighbours.next()?;
        neighbours.all(|(_, other)| other == location).then_some(*location)
    };
    let locations: Vec<&Location> = members.iter().filter_map(locate).collect();
    let domains: Vec<Domains> = storage.iter().map(|(_, location)| location.domains()).collect();
    let spare_members = (members.len() - 1) / 2;

    for kind in [DomainKind::Zone, DomainKind::Rack] {
        let path = |location: &Location| location.names()[..=kind as usize].join("/");
        let paths: Vec<String> = locations.iter().copied().map(path).collect();
        let is_crowded =
            |path: &&String| paths.iter().filter(|other| other == path).count() > spare_members;

        if kind.count(&domains) as u64 >= MACHINES_MIN
            && let Some(path) = paths.iter().find(is_crowded)
        {
            return Some(Problem::MajorityInOneDomain(kind, path.trim_matches('/').to_owned()));
        }
    }
    None
}
