//! Says which failures the stored data survives, from where its replicas are. See
//! docs/internals/repair.md.
//!
//! A [`Tolerance`] is computed for one chunk. The census counts the chunks of each [`ChunkClass`],
//! its [`CensusReport`] has the lowest tolerance, and [`NodeDoubts`](crate::health::NodeDoubts)
//! subtracts the disks that cannot be counted on now. Every tool shows the resulting [`Survival`].
//!
//! Deliberately absent: the metadata nodes, whose majority [`health`](crate::health) checks.

mod census;
mod class;
mod layout;

#[cfg(test)]
mod tests;

pub use census::{CensusReport, Exposure, SpreadPage};
pub use class::{ChunkClass, Protection, Weakness};
pub use layout::{SharedPairs, SpreadGoal};

use crate::placement::erasure::{Holder, survived_failures};
use crate::placement::location::{DomainKind, Domains};
use crate::types::unit::{count, join_list};
use serde::{Deserialize, Serialize};
use std::fmt;

/// How many failure domains can fail at once, in the worst case, while data stays readable.
///
/// The numbers are alternatives: two disks *or* one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tolerance {
    /// The number of disks.
    pub disks: u32,
    /// The number of hosts.
    pub hosts: u32,
    /// The number of racks.
    pub racks: u32,
    /// The number of zones.
    pub zones: u32,
}

impl Tolerance {
    /// Returns the tolerance of a chunk, or `None` if it cannot be read.
    ///
    /// The arguments are those of [`margin`](crate::placement::erasure::margin).
    #[must_use]
    pub fn of_chunk(shards: &[Vec<Holder>], chunk: usize) -> Option<Tolerance> {
        let domains =
            |kind: DomainKind| survived_failures(shards, chunk, |holder| kind.of(holder.domains));

        Some(Tolerance {
            disks: survived_failures(shards, chunk, |holder| holder.node.0)?,
            hosts: domains(DomainKind::Host)?,
            racks: domains(DomainKind::Rack)?,
            zones: domains(DomainKind::Zone)?,
        })
    }

    /// Returns how many domains of this kind can fail.
    #[must_use]
    pub fn of(self, kind: DomainKind) -> u32 {
        match kind {
            DomainKind::Zone => self.zones,
            DomainKind::Rack => self.racks,
            DomainKind::Host => self.hosts,
        }
    }

    /// Returns each number with the name of what it counts, from disks to zones.
    #[must_use]
    pub fn by_name(self) -> [(&'static str, u32); 4] {
        [("disk", self.disks), ("host", self.hosts), ("rack", self.racks), ("zone", self.zones)]
    }

    /// Returns the failures that both tolerances allow.
    fn intersection(self, other: Tolerance) -> Tolerance {
        Tolerance {
            disks: self.disks.min(other.disks),
            hosts: self.hosts.min(other.hosts),
            racks: self.racks.min(other.racks),
            zones: self.zones.min(other.zones),
        }
    }

    /// Returns a lower bound for what is left after these disks have failed.
    pub(crate) fn without(self, disks: &[Domains]) -> Tolerance {
        let remaining = |kind: DomainKind| self.of(kind).saturating_sub(kind.count(disks) as u32);
        let hosts = remaining(DomainKind::Host);

        Tolerance {
            // Data that survives the loss of a host also survives the loss of one of its disks.
            disks: self.disks.saturating_sub(disks.len() as u32).max(hosts),
            hosts,
            racks: remaining(DomainKind::Rack),
            zones: remaining(DomainKind::Zone),
        }
    }
}

/// Continues a sentence whose subject is the data: "survives the loss of any 2 disks or 1 host".
impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let losses: Vec<String> = self
            .by_name()
            .into_iter()
            .filter(|(_, number)| *number > 0)
            .map(|(name, number)| count(number.into(), name, &format!("{name}s")))
            .collect();

        match &losses[..] {
            [] => f.write_str("may not survive the loss of a disk"),
            [disks] => {
                write!(f, "survives the loss of any {disks}, but may not survive a host failure")
            }
            _ => write!(f, "survives the loss of any {}", join_list(&losses, "or")),
        }
    }
}

/// What is known about the failures that a set of chunks survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Survival {
    /// The leader has not read all locations yet, or a disk has not confirmed its replicas.
    #[default]
    Unknown,
    /// There are no such chunks.
    NoData,
    /// Every chunk survives at least these failures. All zeros guarantee nothing.
    Tolerates(Tolerance),
}

impl Survival {
    /// Returns the failures that are survived, if there is data and they are known.
    #[must_use]
    pub fn tolerance(self) -> Option<Tolerance> {
        match self {
            Survival::Tolerates(tolerance) => Some(tolerance),
            Survival::Unknown | Survival::NoData => None,
        }
    }
}

/// The failures that a cluster's chunks survive, including those of uploads and the trash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSurvival {
    /// What all chunks survive.
    pub all: Survival,
    /// What the chunks survive that are erasure coded, or are getting their replicas back.
    pub coded: Survival,
}
