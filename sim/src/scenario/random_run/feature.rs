//! The closed list of features that a random run combines.
//!
//! Each run enables only some of them (swarm testing: Groce et al., ISSTA 2012). With all at once,
//! one feature's repairs and waits would hide the faults of another.

use crate::world::random::Random;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// Probability that a seed enables a feature, in parts per million.
const ENABLED_PPM: u32 = 400_000;

/// A part of the system that a random run can use.
///
/// Between two rounds of faults, features act in this order. `Mirror` directly follows
/// `Recoveries`, because a recovery leaves the mirrored directory read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "`Feature::description` describes each variant")]
pub enum Feature {
    Files,
    Mounts,
    Locks,
    Objects,
    Users,
    Upgrades,
    Certificates,
    Snapshots,
    Drains,
    Coding,
    Recoveries,
    Mirror,
    Zones,
    Leases,
    Delegations,
    CachedLocks,
    WriteBack,
    Races,
    Classes,
    Feed,
}

/// What a cluster must have for a feature.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Needs {
    /// Minimum number of storage nodes.
    pub disks: u64,
    /// Minimum number of client machines with an administrator's key.
    pub admins: u64,
    /// Number of S3 gateways.
    pub gateways: u64,
    /// True if the hosts must be able to hold a whole stripe.
    pub stripes: bool,
    /// True if the certificate authority must be a root, which can make issuers.
    pub root_authority: bool,
}

impl Feature {
    /// All features, in the order in which they act.
    pub const ALL: [Feature; 20] = [
        Feature::Files,
        Feature::Mounts,
        Feature::Locks,
        Feature::Objects,
        Feature::Users,
        Feature::Upgrades,
        Feature::Certificates,
        Feature::Snapshots,
        Feature::Drains,
        Feature::Coding,
        Feature::Recoveries,
        Feature::Mirror,
        Feature::Zones,
        Feature::Leases,
        Feature::Delegations,
        Feature::CachedLocks,
        Feature::WriteBack,
        Feature::Races,
        Feature::Classes,
        Feature::Feed,
    ];

    /// Returns the name that selects the feature in `--with`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Feature::Files => "files",
            Feature::Mounts => "mounts",
            Feature::Locks => "locks",
            Feature::Objects => "objects",
            Feature::Users => "users",
            Feature::Upgrades => "upgrades",
            Feature::Certificates => "certificates",
            Feature::Snapshots => "snapshots",
            Feature::Drains => "drains",
            Feature::Coding => "coding",
            Feature::Recoveries => "recoveries",
            Feature::Mirror => "mirror",
            Feature::Zones => "zones",
            Feature::Leases => "leases",
            Feature::Delegations => "delegations",
            Feature::CachedLocks => "cached-locks",
            Feature::WriteBack => "write-back",
            Feature::Races => "races",
            Feature::Classes => "classes",
            Feature::Feed => "feed",
        }
    }

    /// Says what the feature does in a run, and what it checks.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Feature::Files => "Clients write, move and delete files. The history is linearizable.",
            Feature::Mounts => "Two mounts change one tree. Each call agrees with a model.",
            Feature::Locks => "Programs count under file locks. No increment is lost.",
            Feature::Objects => "Gateways serve S3 users and get killed. No version is lost.",
            Feature::Users => "Grants and quotas keep changing. No user gets past them.",
            Feature::Upgrades => "Two builds run side by side. The new level waits for both.",
            Feature::Certificates => "The issuer is rotated. Every node stays reachable.",
            Feature::Snapshots => "Snapshots are taken, restored and deleted. None changes.",
            Feature::Drains => "Disks are drained and replaced. No data depends on them.",
            Feature::Coding => "Erasure coding goes on and off. Stripes keep their margin.",
            Feature::Recoveries => "The metadata is lost and recovered. Old files survive.",
            Feature::Mirror => "A second site follows and takes over. It equals its source.",
            Feature::Zones => "Hosts change their zones. Replicas spread out again.",
            Feature::Leases => "Mounts cache a tree that others change. No read is stale.",
            Feature::Delegations => "Mounts defer creations and get killed. Closed files stay.",
            Feature::CachedLocks => "Mounts keep their claims. Only held locks conflict.",
            Feature::WriteBack => "Mounts queue changes and get killed. A prefix stays.",
            Feature::Races => "Mounts race for names. One wins, and old paths are gone.",
            Feature::Classes => "Data moves between SSDs and HDDs. The moves come to an end.",
            Feature::Feed => "Readers follow a tree's changes. No gap is silent.",
        }
    }

    /// Returns what a cluster must have for this feature.
    fn needs(self) -> Needs {
        let nothing = Needs::default();
        match self {
            Feature::Files
            | Feature::Mounts
            | Feature::Locks
            | Feature::Delegations
            | Feature::CachedLocks
            | Feature::WriteBack
            | Feature::Races => Needs { admins: 2, ..nothing },
            // One more gateway serves the common files.
            Feature::Objects => {
                Needs { gateways: crate::workload::objects::GATEWAYS + 1, ..nothing }
            }
            Feature::Leases => Needs { admins: 2, gateways: 1, ..nothing },
            Feature::Certificates => Needs { root_authority: true, ..nothing },
            // Three replicas need a fourth disk to move to.
            Feature::Drains | Feature::Zones | Feature::Classes => Needs { disks: 4, ..nothing },
            Feature::Coding => Needs { stripes: true, ..nothing },
            // After a switch of sites, two more machines compete to run the mirror.
            Feature::Mirror => Needs { admins: 3, ..nothing },
            Feature::Users
            | Feature::Upgrades
            | Feature::Snapshots
            | Feature::Recoveries
            | Feature::Feed => nothing,
        }
    }

    /// Returns why no run combines the two features, or `None` if they can meet.
    #[must_use]
    pub fn conflict_with(self, other: Feature) -> Option<&'static str> {
        match (self.min(other), self.max(other)) {
            (Feature::Certificates, Feature::Recoveries) => Some(
                "a recovery can lose the record of a renewed key, and the simulated operator \
                 cannot renew a node with the root key",
            ),
            _ => None,
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The features of one run. Written as names with commas between them: `coding,mounts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureSet(BTreeSet<Feature>);

/// Why a list of features is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFeatures {
    /// No feature has this name.
    #[error(
        "there is no feature {0:?}; there are: {known}",
        known = Feature::ALL.map(Feature::name).join(", ")
    )]
    Unknown(String),
    /// Two of the features cannot run together.
    #[error("{first} cannot be combined with {second}: {reason}")]
    Conflict {
        /// The feature that acts first.
        first: Feature,
        /// The other feature.
        second: Feature,
        /// Why they cannot meet.
        reason: &'static str,
    },
}

impl FeatureSet {
    /// Draws at least two features that can be combined.
    pub(super) fn draw(random: &mut Random) -> FeatureSet {
        loop {
            let others = Feature::ALL.into_iter().filter(|feature| *feature < Feature::Classes);
            let mut features = FeatureSet(others.filter(|_| random.chance(ENABLED_PPM)).collect());
            if features.0.len() >= 2 && features.check().is_ok() {
                // Draw these last, so that they do not change the other features of a seed.
                features.0.extend(random.chance(ENABLED_PPM).then_some(Feature::Classes));
                features.0.extend(random.chance(ENABLED_PPM).then_some(Feature::Feed));
                return features;
            }
        }
    }

    /// Returns true if the set contains `feature`.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// Returns true if the set contains at least one of `features`.
    pub(super) fn has_any(&self, features: &[Feature]) -> bool {
        features.iter().any(|feature| self.has(*feature))
    }

    /// Returns the features in the order in which they act.
    pub fn iter(&self) -> impl Iterator<Item = Feature> {
        self.0.iter().copied()
    }

    /// Returns what a cluster must have for all of these features.
    pub(super) fn needs(&self) -> Needs {
        self.iter().map(Feature::needs).fold(Needs::default(), |total, needs| Needs {
            disks: total.disks.max(needs.disks),
            admins: total.admins.max(needs.admins),
            gateways: total.gateways.max(needs.gateways),
            stripes: total.stripes || needs.stripes,
            root_authority: total.root_authority || needs.root_authority,
        })
    }

    /// Fails if two of the features cannot be combined.
    fn check(&self) -> Result<(), InvalidFeatures> {
        for first in self.iter() {
            for second in self.iter() {
                if let Some(reason) = first.conflict_with(second) {
                    return Err(InvalidFeatures::Conflict { first, second, reason });
                }
            }
        }
        Ok(())
    }
}

impl FromStr for FeatureSet {
    type Err = InvalidFeatures;

    fn from_str(text: &str) -> Result<FeatureSet, InvalidFeatures> {
        let mut features = FeatureSet::default();
        for name in text.split(',').map(str::trim) {
            let feature = Feature::ALL.into_iter().find(|feature| feature.name() == name);
            features.0.insert(feature.ok_or_else(|| InvalidFeatures::Unknown(name.to_owned()))?);
        }

        features.check()?;
        Ok(features)
    }
}

impl fmt::Display for FeatureSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.iter().map(Feature::name).collect();
        f.pad(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::random::Seed;

    #[test]
    fn each_pair_of_features_is_drawn_or_has_a_reason() {
        let sets: Vec<_> =
            (0..100).map(|seed| FeatureSet::draw(&mut Seed::new(seed).random())).collect();

        for first in Feature::ALL {
            for second in Feature::ALL {
                let is_drawn = sets.iter().any(|set| set.has(first) && set.has(second));
                assert_eq!(is_drawn, first.conflict_with(second).is_none(), "{first}, {second}");
            }
        }
    }

    #[test]
    fn a_list_of_features_is_parsed_in_any_order() {
        let features: FeatureSet = "coding, mounts".parse().unwrap();
        assert_eq!(features.to_string(), "mounts,coding");
    }
}
