//! The write quorum: how many replicas must be durable, and in how many failure domains.
//!
//! A write needs W replicas, a majority. They must be on W hosts, or on all hosts if fewer are
//! registered. If W is at least two, they must also be in two zones if three or more are
//! registered, and likewise in two racks. With only two zones, writes continue while one is down.
//! Dead nodes count as registered, so an outage never weakens the rule. W is one only while a
//! cluster that was founded with one disk has never had a second one ([`Topology::OneDisk`]).
//!
//! Placement, the primary, the client and the commit all use [`WriteQuorum`]. Code that removes a
//! replica uses [`keeps_spread`].

use crate::placement::location::{DomainKind, Domains};
use crate::settings::{ClusterSettings, write_quorum};
use crate::types::unit::count;
use serde::{Deserialize, Serialize};
use std::fmt;

/// How the chunks of a blob are protected against the loss of storage nodes.
///
/// Once released, variants can only be added at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Redundancy {
    /// Each chunk is stored on this many nodes.
    Copies(u8),
}

impl Redundancy {
    /// Returns the number of full replicas of each chunk.
    #[must_use]
    pub fn copies(self) -> u8 {
        let Redundancy::Copies(copies) = self;
        copies
    }
}

/// The layout of a cluster's storage nodes, from which the write quorum is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topology {
    /// The cluster was founded with one disk, and has never had a second one.
    OneDisk,
    /// The numbers of zones, racks and hosts of all storage nodes that are not removed.
    Domains([usize; 3]),
}

impl Topology {
    /// Counts the failure domains of these storage nodes.
    #[must_use]
    pub fn of(nodes: &[Domains]) -> Topology {
        Topology::Domains(Domains::count(nodes))
    }

    /// Returns the topology after the storage nodes have changed to `nodes`.
    ///
    /// No cluster returns to [`Topology::OneDisk`].
    #[must_use]
    pub fn with_nodes(self, nodes: &[Domains]) -> Topology {
        if self == Topology::OneDisk && nodes.len() <= 1 { self } else { Topology::of(nodes) }
    }

    /// Returns the number of hosts.
    #[must_use]
    pub fn hosts(self) -> usize {
        match self {
            Topology::OneDisk => 1,
            Topology::Domains([_, _, hosts]) => hosts,
        }
    }

    /// Returns the write quorum's size for a replication factor. Settings do not affect it.
    #[must_use]
    pub fn write_copies(self, replication: u8) -> u8 {
        WriteQuorum::new(replication, self, &ClusterSettings::default()).copies
    }
}

/// With at least this many zones (or racks), a write must span more than one of them.
const SPANNED_FROM: usize = 3;

/// The durable replicas that a chunk needs before its write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteQuorum {
    /// The number of replicas, W.
    pub copies: u8,
    /// How many zones, racks and hosts the replicas must span. Each is at most `copies`.
    pub domains: [u8; 3],
}

/// Reports that a set of storage nodes spans fewer failure domains than a write needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainShortage {
    /// The kind of failure domain of which there are too few.
    pub kind: DomainKind,
    /// The number of such domains that a write needs.
    pub needed: u8,
    /// The number of such domains that the nodes span.
    pub found: u8,
}

impl WriteQuorum {
    /// Returns the quorum for a replication factor in this topology.
    #[must_use]
    pub fn new(replication: u8, topology: Topology, settings: &ClusterSettings) -> WriteQuorum {
        // A cluster with a single disk needs only one replica.
        let Topology::Domains([zones, racks, hosts]) = topology else {
            return WriteQuorum::anywhere(1);
        };

        // Writes must span several zones (or racks) only if the cluster has at least
        // `SPANNED_FROM`. Fewer count as one, so that writes continue while one of two is down.
        let usable = |domains: usize| if domains >= SPANNED_FROM { domains } else { 1 };
        let domains_max = usize::try_from(settings.write_domains_max).unwrap_or(usize::MAX);
        let domains = [usable(zones), usable(racks), hosts].map(|domains| domains.min(domains_max));

        WriteQuorum::within(replication, domains)
    }

    /// Returns a quorum of any `copies` storage nodes, regardless of failure domains.
    #[must_use]
    pub const fn anywhere(copies: u8) -> WriteQuorum {
        WriteQuorum { copies, domains: [1; 3] }
    }

    /// Returns the strictest quorum that is possible with this many zones, racks and hosts.
    #[must_use]
    pub fn within(replication: u8, domains: [usize; 3]) -> WriteQuorum {
        let copies = write_quorum(replication);

        // For each of [zones, racks, hosts], require as many as exist, but at most two zones, two
        // racks, and one host per replica.
        let domains_max = [copies.min(2), copies.min(2), copies];
        let domains = std::array::from_fn(|level| {
            domains_max[level].min(saturating_u8(domains[level]).max(1))
        });
        WriteQuorum { copies, domains }
    }

    /// Returns the quorum for writes to a placement with this many nodes.
    ///
    /// A placement is smaller than the quorum only if it was made while the cluster had one disk.
    /// One replica then acknowledges the write, and the commit waits until repair has made the
    /// rest.
    #[must_use]
    pub fn for_placement(self, nodes: usize) -> WriteQuorum {
        if nodes < usize::from(self.copies) { WriteQuorum::anywhere(1) } else { self }
    }

    /// Returns true if replicas on these nodes meet the quorum. The nodes must be distinct.
    #[must_use]
    pub fn is_met(self, nodes: &[Domains]) -> bool {
        nodes.len() >= usize::from(self.copies) && self.shortage(nodes).is_none()
    }

    /// Returns just enough of `nodes` to meet the quorum. They include the first, and prefer earlier ones.
    #[must_use]
    pub fn select<T: Copy>(self, nodes: &[T], domains: impl Fn(T) -> Domains) -> Option<Vec<T>> {
        let odd_masks = (1..1_u32 << nodes.len().min(16)).step_by(2);
        let masks = odd_masks.filter(|mask| mask.count_ones() == u32::from(self.copies));
        let mut subsets = masks.map(|mask| {
            let chosen = (0..nodes.len()).filter(|index| mask >> index & 1 == 1);
            chosen.map(|index| nodes[index]).collect::<Vec<T>>()
        });
        subsets.find(|subset| self.is_met(&Vec::from_iter(subset.iter().copied().map(&domains))))
    }

    /// Returns the first domain kind (zone, rack, host) of which `nodes` span too few, if any.
    #[must_use]
    pub fn shortage(self, nodes: &[Domains]) -> Option<DomainShortage> {
        for (kind, needed) in DomainKind::ALL.into_iter().zip(self.domains) {
            if needed <= 1 {
                continue;
            }

            let domain_count = saturating_u8(kind.count(nodes));
            if domain_count < needed {
                return Some(DomainShortage { kind, needed, found: domain_count });
            }
        }

        None
    }
}

/// Returns true if a change of a chunk's replicas keeps them spread widely enough.
///
/// The replicas `after` must span as many failure domains as the replicas `before`, or as many as
/// the strictest write quorum needs. The result depends neither on the settings nor on the other
/// nodes.
#[must_use]
pub fn keeps_spread(replication: u8, before: &[Domains], after: &[Domains]) -> bool {
    WriteQuorum::within(replication, Domains::count(before)).shortage(after).is_none()
}

fn saturating_u8(number: usize) -> u8 {
    u8::try_from(number).unwrap_or(u8::MAX)
}

impl fmt::Display for DomainShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DomainShortage { kind, needed, found } = self;
        let needed = count((*needed).into(), kind.word(), &format!("{}s", kind.word()));
        write!(f, "a durable write needs {needed}, but only {found} can take a copy")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the failure domains of nodes on these hosts, all in one zone and rack.
    fn on_hosts(hosts: &[u64]) -> Vec<Domains> {
        hosts.iter().map(|host| Domains([0, 0, *host])).collect()
    }

    /// A write needs a host per quorum replica, and two zones (or racks) once there are three.
    #[test]
    fn an_acknowledgement_spans_w_hosts_and_two_of_three_zones() {
        let defaults = ClusterSettings::default();
        // Each row has the replication factor, the cluster's [zones, racks, hosts], and the
        // [zones, racks, hosts] that a write must span.
        for (replication, registered, domains) in [
            (3, [0, 0, 0], [1, 1, 1]),
            (3, [1, 1, 1], [1, 1, 1]),
            (3, [1, 1, 2], [1, 1, 2]),
            (3, [2, 2, 6], [1, 1, 2]),
            (3, [2, 3, 6], [1, 2, 2]),
            (3, [3, 3, 6], [2, 2, 2]),
            (1, [3, 3, 6], [1, 1, 1]),
            (5, [1, 1, 2], [1, 1, 2]),
            (5, [4, 4, 900], [2, 2, 3]),
        ] {
            assert_eq!(
                WriteQuorum::new(replication, Topology::Domains(registered), &defaults).domains,
                domains,
                "{registered:?}"
            );
        }

        // The setting `write_domains_max` caps each number. With a cap of one, any three of the
        // five replicas form a quorum.
        let lowered = |write_domains_max| ClusterSettings { write_domains_max, ..defaults.clone() };
        assert_eq!(
            WriteQuorum::new(5, Topology::Domains([3, 3, 6]), &lowered(2)).domains,
            [2, 2, 2]
        );
        assert_eq!(
            WriteQuorum::new(5, Topology::Domains([3, 3, 6]), &lowered(1)),
            WriteQuorum::anywhere(3)
        );
    }

    #[test]
    fn copies_on_one_host_are_not_enough() {
        // With three replicas, in one zone, one rack and three hosts, a write needs two hosts.
        // `on_hosts` takes the host number of each replica.
        let quorum = WriteQuorum::new(3, Topology::Domains([1, 1, 3]), &ClusterSettings::default());
        assert!(quorum.is_met(&on_hosts(&[1, 2])) && !quorum.is_met(&on_hosts(&[1, 1, 1])));

        let text = quorum.shortage(&on_hosts(&[1, 1])).unwrap().to_string();
        assert_eq!(text, "a durable write needs 2 hosts, but only 1 can take a copy");
        assert!(!WriteQuorum::anywhere(2).is_met(&on_hosts(&[1])));
    }

    /// Deleting a replica must not reduce a replicated chunk from two hosts to one.
    #[test]
    fn the_last_copy_on_a_second_host_keeps_the_spread() {
        // `before` and `after` list the host of each replica.
        let keeps = |replication, before: &[u64], after: &[u64]| {
            keeps_spread(replication, &on_hosts(before), &on_hosts(after))
        };

        // Going from two hosts to one is refused.
        assert!(!keeps(3, &[1, 1, 1, 2], &[1, 1, 1]) && !keeps(2, &[1, 1, 2], &[1, 1]));

        // A deletion is allowed if two hosts remain, if there was only one host before, or if the
        // replication factor is one.
        assert!(
            keeps(3, &[1, 1, 2, 3], &[1, 1, 2])
                && keeps(3, &[1, 1, 1, 1], &[1, 1, 1])
                && keeps(1, &[1, 2], &[1])
        );
    }
}
