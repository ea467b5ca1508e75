//! Failure domains: groups of storage nodes that can fail together.
//!
//! A zone contains racks, and a rack contains hosts. A chunk's replicas are spread over zones
//! first, then over racks, then over hosts.

use crate::types::checksum::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use strum::VariantArray;

/// The kinds of failure domains, largest first.
pub const LEVELS: [&str; 3] = ["zone", "rack", "host"];

/// A kind of failure domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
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
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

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

/// The zone, rack and host of a node.
///
/// Nodes without a zone name share one unnamed zone. The same goes for the racks in a zone.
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
    /// Returns true if `name` consists of at most 63 ASCII letters, digits and `-_.:`.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        name.len() <= 63
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.:".contains(letter))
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
            // Hash the whole path, so that equal names in different zones or racks get different
            // ids.
            let digest = Digest::of(self.names()[..=level].join("/").as_bytes());
            u64::from_le_bytes(std::array::from_fn(|byte| digest.0[byte]))
        }))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &self.names().into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join("/"),
        )
    }
}

/// The ids of a node's zone, rack and host, which are fast to compare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domains(pub [u64; 3]);

/// How many of a chunk's other replicas share a node's zone, rack and host. Less is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overlap(pub [u32; 3]);

impl Domains {
    /// Counts how many of the `others` share this zone, this rack and this host.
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

    /// Replaces the domain ids with small numbers, which take less space in messages.
    ///
    /// The results can only be compared with each other.
    #[must_use]
    pub fn renumbered(nodes: &[Domains]) -> Vec<Domains> {
        // A domain's new id is the index of its first node.
        let first_index = |node, kind: DomainKind| {
            nodes.iter().take_while(|other| kind.of(**other) != kind.of(node)).count()
        };
        nodes
            .iter()
            .map(|node| Domains(DomainKind::ALL.map(|kind| first_index(*node, kind) as u64)))
            .collect()
    }
}

/// Returns the domains of all replicas except the one at `index`.
#[must_use]
pub fn others(replicas: &[Domains], index: usize) -> Vec<Domains> {
    [&replicas[..index], &replicas[index + 1..]].concat()
}

/// Returns true if a replica on `node` would share a host only because others are dead or full.
///
/// The chunk has `replicas` and should have `replication`. `hosts` is the number of hosts that stay
/// in the cluster, including dead ones.
#[must_use]
pub fn is_temporary_replica(
    node: Domains,
    replicas: &[Domains],
    replication: usize,
    hosts: usize,
) -> bool {
    if DomainKind::Host.is_new(node, replicas) {
        return false;
    }

    // With fewer hosts than replicas, some replicas must share a host permanently.
    let duplicates = replicas.len() - DomainKind::Host.count(replicas);
    let unavoidable_duplicates = replication.saturating_sub(hosts);
    duplicates >= unavoidable_duplicates
}

/// Returns true if moving one replica to one of the `candidates` would improve the spread.
pub fn can_improve(
    replicas: &[Domains],
    candidates: impl Iterator<Item = Domains> + Clone,
) -> bool {
    (0..replicas.len()).any(|index| {
        let others = others(replicas, index);
        // The overlap counts the other replicas in the same zone, rack and host. Zero is ideal.
        let current_overlap = replicas[index].overlap(&others);
        current_overlap > Overlap::default()
            && candidates.clone().any(|node| node.overlap(&others) < current_overlap)
    })
}
