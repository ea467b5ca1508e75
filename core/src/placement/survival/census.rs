//! What the census says about a cluster. `meta` keeps its counts.

use super::{ChunkClass, DataSurvival, Protection, SpreadGoal, Survival, Tolerance};
use crate::placement::location::{DomainKind, Domains};
use crate::types::id::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Chunks that have all their replicas or shards, but would not survive the loss of one domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// The kind of failure domain. The cluster has several of this kind.
    pub kind: DomainKind,
    /// True for erasure-coded chunks, and false for replicated ones.
    pub is_coded: bool,
    /// The number of chunks.
    pub chunks: u64,
}

/// One page of the search for groups that repair should spread.
#[derive(Clone, Debug, Default)]
pub struct SpreadPage {
    /// The number of groups that were searched.
    pub rows: u64,
    /// The groups that were found.
    pub groups: Vec<GroupId>,
    /// The next page begins after this group; absent after the last page.
    pub next: Option<GroupId>,
}

/// What the census knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CensusReport {
    /// What the chunks survive if all their recorded replicas can be read.
    pub recorded: DataSurvival,
    /// The chunks found so far that depend on one of several failure domains.
    pub exposures: Vec<Exposure>,
    /// True if `exposures` is complete.
    pub is_spread_checked: bool,
    /// True if some data has a replication factor of one.
    pub has_single_copies: bool,
    /// The storage nodes with replicas.
    pub holders: BTreeSet<NodeId>,
    /// The domains of the replaced or removed disks whose replicas `recorded` still counts.
    pub lost_stores: Vec<Domains>,
}

impl CensusReport {
    /// Sums up the numbers of chunks in each class. Leaves `holders` and `lost_stores` empty.
    #[must_use]
    pub fn new(chunks: &BTreeMap<ChunkClass, u64>, goal: &SpreadGoal) -> CensusReport {
        let survival = |is_included: fn(&ChunkClass) -> bool| {
            let classes = chunks.keys().copied().filter(is_included);
            let tolerances = classes.map(|class| class.tolerance.unwrap_or_default());
            tolerances.reduce(Tolerance::intersection).map_or(Survival::NoData, Survival::Tolerates)
        };
        let recorded = DataSurvival {
            all: survival(|_| true),
            coded: survival(|class| class.is_coded() || class.protection == Protection::Leaving),
        };

        let mut exposures = Vec::new();
        for &kind in &goal.redundant_kinds {
            for is_coded in [false, true] {
                let counts = chunks
                    .iter()
                    .filter(|(class, _)| class.is_coded() == is_coded && class.depends_on_one(kind))
                    .map(|(_, count)| *count);
                exposures.push(Exposure { kind, is_coded, chunks: counts.sum() });
            }
        }
        exposures.retain(|exposure| exposure.chunks > 0);

        let is_single = |class: &ChunkClass| class.protection == Protection::Unreplicated;
        CensusReport {
            recorded,
            exposures,
            is_spread_checked: true,
            has_single_copies: chunks.keys().any(is_single),
            ..CensusReport::default()
        }
    }
}
