//! The records of the census, which counts all chunks by the failures that they survive.

use dfs_core::placement::erasure::Unsuitable;
use dfs_core::placement::location::Domains;
use dfs_core::placement::survival::{ChunkClass, SpreadGoal};
use dfs_core::types::id::GroupId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The sums over all counted groups. The maps contain no zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CensusRecord {
    /// The first group that a recount has yet to read; absent if all groups are counted.
    pub uncounted: Option<GroupId>,
    /// The spread that the staying disks allow. A group that changes is listed if it is worse.
    pub goal: SpreadGoal,
    /// The number of data chunks in each class.
    pub chunks: BTreeMap<ChunkClass, u64>,
    /// The number of data groups with chunks.
    pub groups: u64,
    /// The number of groups in the index, for each [`Weakness`](dfs_core::placement::survival::Weakness).
    pub weak_groups: [u64; 4],
    /// The figures of `erasure status`.
    pub coding: BTreeMap<CodingSum, u64>,
    /// True once the cluster has had both classes of disks. Only then are bytes counted by class.
    pub counts_classes: bool,
}

impl CensusRecord {
    /// Returns true if the sums include this data group.
    pub fn covers(&self, group: GroupId) -> bool {
        self.uncounted.is_none_or(|uncounted| group < uncounted)
    }
}

/// One of the sums that describe what erasure coding saves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CodingSum {
    /// The groups that qualify for parity, but have none yet.
    WaitingGroups,
    /// The size of those groups.
    WaitingBytes,
    /// The data that would qualify for parity if it were not in the trash.
    DeletedBytes,
    /// The disk space that coded data saves.
    SavedBytes,
    /// The disk space that future conversions will save.
    SavingBytes,
    /// The data that stays replicated for this reason.
    UnsuitableBytes(Unsuitable),
    /// The size of the parity that the waiting data will get.
    WaitingParityBytes,
}

/// The counted replicas in one store (data directory). A store without any has no record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCensus {
    /// The failure domains with which the store's chunks were classified.
    pub domains: Domains,
    /// The number of data and parity groups with a replica in the store, even a bad one.
    pub groups: u64,
    /// The number of good replicas of data chunks.
    pub data_chunks: u64,
    /// The number of good replicas of parity chunks.
    pub parity_chunks: u64,
    /// The size of the good replicas in bytes, indexed by the class of disks that they belong on.
    pub class_bytes: [u64; 2],
}
