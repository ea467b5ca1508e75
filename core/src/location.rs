//! Failure domains: groups of storage nodes that can fail together.
//!
//! A zone contains racks, and a rack contains hosts. The copies of a chunk are spread over zones first, then over racks,
//! then over hosts.

use crate::checksum::Digest;
use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The kinds of failure domains, largest first.
pub const LEVELS: [&str; 3] = ["zone", "rack", "host"];

/// A kind of failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DomainKind {
    /// A group of racks, such as a building.
    Zone,
    /// A group of hosts.
    Rack,
    /// One machine, which can run several storage nodes.
    Host,
}

impl DomainKind {
    /// All kinds, in the order of [`LEVELS`].
    pub const ALL: [DomainKind; 3] = [DomainKind::Zone, DomainKind::Rack, DomainKind::Host];

    /// Returns the name of this kind in lower case.
    #[must_use]
    pub fn word(self) -> &'static str {
        LEVELS[self as usize]
    }

    /// Returns the id of a node's domain of this kind.
    #[must_use]
    pub fn of(self, node: Domains) -> u64 {
        node.0[self as usize]
    }

    /// Returns how many domains of this kind the nodes are in.
    #[must_use]
    pub fn count(self, nodes: &[Domains]) -> usize {
        nodes.iter().map(|node| self.of(*node)).collect::<BTreeSet<_>>().len()
    }

    /// Returns true if none of the `others` is in the same domain of this kind as `node`.
    #[must_use]
    pub fn is_new(self, node: Domains, others: &[Domains]) -> bool {
        others.iter().all(|other| self.of(*other) != self.of(node))
    }
}

/// Where a storage node is. All nodes without a zone are in the same one; likewise for the racks of a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The name of the zone, or empty.
    pub zone: String,
    /// The name of the rack in the zone, or empty.
    pub rack: String,
    /// The name of the host in the rack. A node without one uses its IP address.
    pub host: String,
}

impl Location {
    /// Returns true if `name` has at most 63 characters, all of them ASCII letters, digits or one of `-_.:`.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        name.len() <= 63 && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter))
    }

    /// Returns the names in the order of [`LEVELS`].
    #[must_use]
    pub fn names(&self) -> [&str; 3] {
        [&self.zone, &self.rack, &self.host]
    }

    /// Returns the ids of the failure domains.
    #[must_use]
    pub fn domains(&self) -> Domains {
        Domains(std::array::from_fn(|level| {
            let digest = Digest::of(self.names()[..=level].join("/").as_bytes());
            u64::from_le_bytes(std::array::from_fn(|byte| digest.0[byte]))
        }))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/"))
    }
}

/// The ids of a node's zone, rack and host, which are fast to compare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domains(pub [u64; 3]);

/// How many other copies of a chunk are in the same zone, rack and host as a node. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overlap(pub [u32; 3]);

impl Domains {
    /// Compares these domains with those of the `others`.
    #[must_use]
    pub fn overlap(self, others: &[Domains]) -> Overlap {
        Overlap(std::array::from_fn(|level| {
            others.iter().map(|other| u32::from(other.0[level] == self.0[level])).sum()
        }))
    }

    /// Returns how many different zones, racks and hosts these nodes are in.
    #[must_use]
    pub fn count(nodes: &[Domains]) -> [usize; 3] {
        DomainKind::ALL.map(|kind| kind.count(nodes))
    }

    /// Returns the same domains with small ids, which are short in messages. They can only be compared with each other.
    #[must_use]
    pub fn renumbered(nodes: &[Domains]) -> Vec<Domains> {
        let first = |node, kind: DomainKind| nodes.iter().take_while(|other| kind.of(**other) != kind.of(node)).count();
        nodes.iter().map(|node| Domains(DomainKind::ALL.map(|kind| first(*node, kind) as u64))).collect()
    }
}

/// Returns the domains of all copies but the one at `place`.
#[must_use]
pub fn others(copies: &[Domains], place: usize) -> Vec<Domains> {
    [&copies[..place], &copies[place + 1..]].concat()
}

/// Returns true if a further copy on `node` would share a host only because another host cannot take it now. The chunk has
/// `copies` and should have `replication`. `hosts` is the number of hosts that stay in the cluster, dead ones included.
#[must_use]
pub fn is_temporary_replica(node: Domains, copies: &[Domains], replication: usize, hosts: usize) -> bool {
    !DomainKind::Host.is_new(node, copies)
        && copies.len() - DomainKind::Host.count(copies) >= replication.saturating_sub(hosts)
}

/// Chooses up to `count` of the `nodes` in different failure domains. Among equally good nodes, the one with the
/// lowest id is chosen. `taken` has the domains of nodes that are already chosen, and gets the new ones.
pub fn spread(mut nodes: Vec<(NodeId, Domains)>, count: usize, taken: &mut Vec<Domains>) -> Vec<NodeId> {
    let mut chosen = Vec::new();
    while chosen.len() < count
        && let Some(best) = (0..nodes.len()).min_by_key(|place| (nodes[*place].1.overlap(taken), nodes[*place].0))
    {
        let (node, domains) = nodes.swap_remove(best);
        chosen.push(node);
        taken.push(domains);
    }
    chosen
}

/// Returns true if the copies of a chunk would be spread better with one of them on one of the `free` nodes.
pub fn can_improve(copies: &[Domains], free: impl Iterator<Item = Domains> + Clone) -> bool {
    (0..copies.len()).any(|place| {
        let others = others(copies, place);
        let now = copies[place].overlap(&others);
        now > Overlap::default() && free.clone().any(|node| node.overlap(&others) < now)
    })
}
