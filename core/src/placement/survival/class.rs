//! Sorts chunks into the classes that the census counts.
//!
//! A class follows from the recorded replicas alone, whatever the health of their nodes. So it
//! stays valid while nodes fail, return or join. Classes are stored: the rules here are part of
//! the format.

use super::{SharedPairs, SpreadGoal, Tolerance};
use crate::placement::erasure::{Coding, CodingStage, Holder, LIKE_COPIES};
use crate::placement::location::{DomainKind, Domains};
use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// What protects a chunk against failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protection {
    /// Nothing, because its replication factor is one.
    Unreplicated,
    /// Replicas with this spread.
    Replicas(SharedPairs),
    /// Replicas, while its parity is being built.
    Building,
    /// A stripe in which some shard still has several replicas.
    StripeWithSurplus,
    /// A stripe with at most one replica of each shard.
    Stripe,
    /// A stripe, while the chunk gets its replicas back.
    Leaving,
}

/// Why the census lists a group in its index, from the worst reason to the mildest.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
pub enum Weakness {
    /// A chunk cannot be read from its recorded replicas.
    Lost,
    /// A replica or shard is missing, or a conversion is in progress.
    Unsettled,
    /// The replication factor is one.
    Unreplicated,
    /// The disks allowed a better spread when the group last changed.
    Misplaced,
}

impl Weakness {
    /// All reasons, in their order.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();
}

/// All that the census knows about a data chunk. A cluster has only a few different classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChunkClass {
    /// What protects the chunk.
    pub protection: Protection,
    /// The failures that the chunk survives; absent if it cannot be read.
    pub tolerance: Option<Tolerance>,
    /// True if all replicas of the chunk are recorded, or all shards of its stripe.
    pub is_complete: bool,
    /// Where the census's index lists the chunk's group, if it does.
    pub listed_as: Option<Weakness>,
}

impl ChunkClass {
    /// Classifies a chunk without parity.
    #[must_use]
    pub fn of_replicas(holders: Vec<Holder>, replication: u8) -> ChunkClass {
        let domains: Vec<Domains> = holders.iter().map(|holder| holder.domains).collect();
        let protection = match replication {
            1 => Protection::Unreplicated,
            _ => Protection::Replicas(SharedPairs::of(&domains)),
        };

        ChunkClass {
            protection,
            is_complete: holders.len() >= usize::from(replication),
            tolerance: Tolerance::of_chunk(&[holders], 0),
            listed_as: None,
        }
    }

    /// Classifies the data chunk at `index` of a stripe. `shards` has the holders of each shard.
    #[must_use]
    pub fn of_shard(
        shards: &[Vec<Holder>],
        index: usize,
        coding: Coding,
        replication: u8,
    ) -> ChunkClass {
        let has_surplus = shards.iter().any(|holders| holders.len() > 1);
        let protection = match coding.stage {
            CodingStage::Building => Protection::Building,
            CodingStage::Coded if has_surplus => Protection::StripeWithSurplus,
            CodingStage::Coded => Protection::Stripe,
            CodingStage::Leaving => Protection::Leaving,
        };

        // Parity counts only once two hosts have agreed on it.
        let tolerance = if coding.is_agreed() {
            Tolerance::of_chunk(shards, index)
        } else {
            Tolerance::of_chunk(&shards[index..=index], 0)
        };

        let has_replicas = replication > 1 && shards[index].len() >= usize::from(replication);
        let is_complete = has_replicas || shards.iter().all(|holders| !holders.is_empty());
        ChunkClass { protection, tolerance, is_complete, listed_as: None }
    }

    /// Returns the reason under which the index would list the chunk. No layout affects it.
    #[must_use]
    pub fn possible_weakness(self) -> Weakness {
        match self.protection {
            _ if self.tolerance.is_none() => Weakness::Lost,
            Protection::Unreplicated => Weakness::Unreplicated,
            Protection::Replicas(_) | Protection::Stripe if self.is_complete => Weakness::Misplaced,
            _ => Weakness::Unsettled,
        }
    }

    /// Returns true if the chunk is certainly neither under-replicated nor misplaced, as long as
    /// all its holders are alive.
    #[must_use]
    pub fn meets(self, goal: &SpreadGoal) -> bool {
        let Some(tolerance) = self.tolerance.filter(|_| self.is_complete) else { return false };
        let replicas = tolerance.disks + 1;

        match self.protection {
            Protection::Unreplicated => replicas == 1,
            Protection::Replicas(pairs) => goal.is_best(replicas, pairs),
            Protection::Stripe => {
                replicas >= u32::from(LIKE_COPIES)
                    && goal.stripe_kinds.iter().all(|kind| tolerance.of(*kind) > 0)
            }
            Protection::Building | Protection::StripeWithSurplus | Protection::Leaving => false,
        }
    }

    /// Returns true if the chunk certainly stays readable without these disks.
    #[must_use]
    pub fn survives(self, disks: &[Domains]) -> bool {
        let Some(tolerance) = self.tolerance else { return false };
        let covers = |kind: DomainKind| kind.count(disks) <= tolerance.of(kind) as usize;
        disks.len() <= tolerance.disks as usize || DomainKind::ALL.into_iter().any(covers)
    }

    /// Returns true if repair should spread the chunk.
    ///
    /// Repair spreads replicas over hosts, and shards as far as their limit demands. Rebalancing
    /// does the rest.
    #[must_use]
    pub fn needs_spreading(self, goal: &SpreadGoal) -> bool {
        let mut kinds = goal.redundant_kinds.iter().filter(|kind| self.depends_on_one(**kind));
        kinds.any(|kind| {
            *kind == DomainKind::Host || (self.is_coded() && goal.stripe_kinds.contains(kind))
        })
    }

    /// Returns true if the chunk has all its redundancy, yet is lost with one domain of this kind.
    pub(super) fn depends_on_one(self, kind: DomainKind) -> bool {
        // Missing replicas and a replication factor of one are problems of their own.
        self.is_complete
            && self.protection != Protection::Unreplicated
            && self.tolerance.is_some_and(|tolerance| tolerance.of(kind) == 0)
    }

    /// Returns true if the chunk's conversion to a stripe is decided, and is not being undone.
    pub(super) fn is_coded(self) -> bool {
        matches!(self.protection, Protection::Stripe | Protection::StripeWithSurplus)
    }
}
