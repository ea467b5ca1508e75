//! Decides whether the metadata nodes keep a majority if some of them go offline.
//!
//! Both `status` and `maintenance` use this.

use crate::id::NodeId;
use crate::wire::NodeAddress;
use crate::wire::metadata::MetadataNodeInfo;
use std::net::IpAddr;

/// How many metadata nodes can vote, and how many a majority needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Majority {
    /// Number of remaining nodes that store log entries and have a vote.
    pub left: usize,
    /// Number of nodes in a majority.
    pub needed: usize,
}

impl Majority {
    /// Counts the `members` that are neither degraded nor offline.
    pub fn without(members: &[MetadataNodeInfo], is_offline: impl Fn(NodeId) -> bool) -> Majority {
        let voters = members
            .iter()
            .filter(|member| !member.is_degraded() && !is_offline(member.address.node));
        Majority { left: voters.count(), needed: members.len() / 2 + 1 }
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
