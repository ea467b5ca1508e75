//! Failure domains: groups of storage nodes that can fail together.
//!
//! A zone contains racks, and a rack contains hosts. The copies of a chunk are spread over zones first, then over racks,
//! then over hosts.

use crate::checksum::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The kinds of failure domains, largest first.
pub const LEVELS: [&str; 3] = ["zone", "rack", "host"];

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
        std::array::from_fn(|level| nodes.iter().map(|node| node.0[level]).collect::<BTreeSet<_>>().len())
    }
}

/// Returns the domains of all copies but the one at `place`.
#[must_use]
pub fn others(copies: &[Domains], place: usize) -> Vec<Domains> {
    [&copies[..place], &copies[place + 1..]].concat()
}

/// Returns true if the copies of a chunk would be spread better with one of them on one of the `free` nodes.
pub fn can_improve(copies: &[Domains], free: impl Iterator<Item = Domains> + Clone) -> bool {
    (0..copies.len()).any(|place| {
        let others = others(copies, place);
        let now = copies[place].overlap(&others);
        now > Overlap::default() && free.clone().any(|node| node.overlap(&others) < now)
    })
}
