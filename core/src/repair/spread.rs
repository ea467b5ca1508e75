//! Finds the chunks that have all their replicas on one host.
//!
//! A chunk is *confined* if it has all its replicas, two or more, on a single host, although the
//! cluster has another host. Repair adds a replica on another host. The
//! [`Balancer`](super::Balancer) then deletes the surplus replica.
//!
//! No index has these chunks, because a change of the nodes confines them without changing their
//! records. So the leader reads all groups after its election, and after each change of the
//! [`HostLayout`] that can confine chunks.

use super::{ChunkFacts, KnownNodes};
use crate::id::NodeId;
use crate::location::{DomainKind, Domains};
use std::collections::{BTreeMap, BTreeSet};

/// A chunk with all replicas on one host is as urgent as one with this many live replicas.
///
/// It survives the loss of a disk, but not the loss of its host.
pub(super) const CONFINED_LIKE_LIVE: u32 = 2;

impl ChunkFacts {
    /// Returns true if the chunk has `replication` replicas on one host, and another host exists.
    #[must_use]
    pub fn is_confined(&self, replication: u8, nodes: &KnownNodes) -> bool {
        let replicas = self.copies.iter().filter(|copy| copy.is_live(nodes));
        let mut hosts =
            replicas.filter_map(|copy| Some(DomainKind::Host.of(nodes.get(&copy.node)?.domains)));
        let Some(host) = hosts.next() else { return false };
        if replication <= 1 || hosts.any(|other| other != host) {
            return false;
        }

        self.live(nodes) >= u32::from(replication)
            && nodes
                .values()
                .any(|node| node.mode.stays() && DomainKind::Host.of(node.domains) != host)
    }
}

/// The assignment of storage nodes to hosts, used to detect when replicas may share a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostLayout {
    nodes: BTreeMap<NodeId, NodeHost>,
    /// The cluster setting `write_domains_max`. While it is low, uploads can put all replicas of a
    /// chunk on one host.
    write_domains_max: u64,
}

/// A storage node's entry in a [`HostLayout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NodeHost {
    host: u64,
    /// False if the node is leaving the cluster.
    stays: bool,
}

impl HostLayout {
    /// Creates the layout of all storage nodes that are not removed.
    ///
    /// Each node comes with its domains, and with whether it stays in the cluster.
    pub fn new(
        nodes: impl IntoIterator<Item = (NodeId, Domains, bool)>,
        write_domains_max: u64,
    ) -> HostLayout {
        let nodes = nodes.into_iter().map(|(node, domains, stays)| {
            (node, NodeHost { host: DomainKind::Host.of(domains), stays })
        });
        HostLayout { nodes: nodes.collect(), write_domains_max }
    }

    /// Returns true if a chunk could needlessly have all its replicas on one host.
    ///
    /// That requires several hosts, one of which has several nodes.
    fn can_confine(&self) -> bool {
        let all_hosts: BTreeSet<_> = self.nodes.values().map(|node| node.host).collect();
        let staying_hosts: BTreeSet<_> =
            self.nodes.values().filter(|node| node.stays).map(|node| node.host).collect();
        staying_hosts.len() > 1 && all_hosts.len() < self.nodes.len()
    }

    /// Returns true if the change from `before` may have left chunks with all replicas on one host.
    #[must_use]
    pub fn may_have_confined(&self, before: &HostLayout) -> bool {
        let has_moved = |(node, new): (&NodeId, &NodeHost)| {
            before.nodes.get(node).is_some_and(|old| old.host != new.host)
        };

        // Such chunks need several hosts, one with several nodes (`can_confine`). They can appear
        // when that first becomes true, when the write quorum's setting changes, or when a node
        // changes hosts.
        self.can_confine()
            && (!before.can_confine()
                || self.write_domains_max != before.write_domains_max
                || self.nodes.iter().any(has_moved))
    }
}

/// What the leader knows about the chunks that a single failure would make unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpreadSummary {
    /// Number of chunks in the repair backlog that have all their replicas on one host.
    pub confined: u64,
    /// True if a complete search found no chunk with all replicas on one host, and no later change
    /// of hosts can have created one.
    pub is_checked: bool,
    /// True if the current or previous full scan found a file with a replication factor of one.
    pub has_single_copies: bool,
}
