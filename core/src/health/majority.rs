//! Decides whether the metadata nodes have a majority without some of them. `status` and `maintenance` both ask this.

use crate::id::NodeId;
use crate::wire::NodeAddress;
use crate::wire::metadata::MetadataNodeInfo;
use std::net::IpAddr;

/// How many metadata nodes can vote, and how many must.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Majority {
    /// Number of nodes that are left, store log entries and have a vote.
    pub left: usize,
    /// Number of nodes in a majority.
    pub needed: usize,
}

impl Majority {
    /// Counts the `members` that work, without those that are away.
    pub fn without(members: &[MetadataNodeInfo], is_offline: impl Fn(NodeId) -> bool) -> Majority {
        let left = members.iter().filter(|member| !member.is_degraded() && !is_offline(member.address.node));
        Majority { left: left.count(), needed: members.len() / 2 + 1 }
    }

    /// Returns true if enough nodes are left.
    #[must_use]
    pub fn holds(self) -> bool {
        self.left >= self.needed
    }
}

/// Returns the name of the host of a metadata node. `storage` has the address and the host of each storage node.
///
/// Metadata nodes register no location. So the host is that of the storage nodes with the same IP address. If there are none,
/// or if they disagree as in a local cluster, the name is that address.
#[must_use]
pub fn member_host(member: NodeAddress, storage: &[(IpAddr, &str)]) -> String {
    host_at(member.address.ip(), storage)
}

pub(super) fn host_at(address: IpAddr, storage: &[(IpAddr, &str)]) -> String {
    let mut hosts = storage.iter().filter(|(other, _)| *other == address).map(|(_, host)| *host);
    let agreed = hosts.next().filter(|first| hosts.all(|host| host == *first));
    agreed.map_or_else(|| address.to_string(), str::to_owned)
}
