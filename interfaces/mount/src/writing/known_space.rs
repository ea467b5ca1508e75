//! Caches whether the cluster or a quota is full, so that most writes need no request to find out.

use crate::limit::METADATA_FULL_TIME;
use crate::state::SpaceEstimate;
use dfs_client::{ClientError, InodeId};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::Space;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Whether the storage nodes or the metadata disks were full at the last check.
#[derive(Default)]
pub struct KnownSpace {
    are_nodes_full: bool,
    /// The metadata nodes' disks count as full until this time, or until the next upload's result.
    metadata_full_until: Option<Instant>,
    /// Recent estimates for delegated directories, by the nearest ancestor that may have a quota.
    estimates: BTreeMap<InodeId, SpaceEstimate>,
}

impl KnownSpace {
    /// Returns true if the storage nodes were full at the last check.
    pub fn were_nodes_full(&self) -> bool {
        self.are_nodes_full
    }

    pub fn is_metadata_full(&self, now: Instant) -> bool {
        self.metadata_full_until > Some(now)
    }

    /// Marks the storage nodes as full if a statfs(2) reply shows no free space.
    ///
    /// The next write then asks the cluster whether they still are.
    pub fn handle_statistics(&mut self, space: &Space) {
        self.are_nodes_full |= space.are_nodes_full || space.free_bytes == 0;
    }

    /// Records the result of a check of the storage nodes.
    pub fn handle_nodes_checked(&mut self, are_full: bool) {
        self.are_nodes_full = are_full;
    }

    /// Learns from an upload's outcome whether the metadata is full.
    pub fn handle_upload<T>(&mut self, outcome: &Result<T, ClientError>, now: Instant) {
        let is_full = matches!(outcome, Err(ClientError::Refused(Refusal::MetadataFull)));
        self.metadata_full_until = is_full.then(|| now + METADATA_FULL_TIME);
    }

    /// Returns the last estimate for the directories that have the same quotas as `ancestor`.
    pub fn estimate_below(&self, ancestor: InodeId) -> Option<SpaceEstimate> {
        self.estimates.get(&ancestor).copied()
    }

    /// Records an estimate for these directories, and drops the expired ones.
    pub fn share_estimate(&mut self, ancestor: InodeId, estimate: SpaceEstimate, now: Instant) {
        self.estimates.retain(|_, other| other.can_be_shared(None, now));
        self.estimates.insert(ancestor, estimate);
    }
}
