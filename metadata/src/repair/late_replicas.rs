//! The leader's memory of small blobs that were acknowledged before their last replica was durable.
//!
//! The client commits such a blob with its write quorum, and the primary reports the *late* replica
//! in a heartbeat. Either can reach the leader first:
//!
//! - After the commit, the replica is awaited for [`LATE_REPLICA_WAIT_MS`]. Meanwhile its chunk
//!   neither enters the repair backlog nor counts as under-replicated.
//! - A report that overtakes the commit is kept, and recorded with a later heartbeat of its node.
//!
//! Nothing here is replicated. Whatever a new leader or a full table forgets, repair completes.

use super::{ChunkFacts, GroupFacts, KnownNodes};
use dfs_core::limit::{
    AWAITED_BLOBS_MAX, EARLY_REPORTS_MAX, LATE_REPLICA_WAIT_MS, REPLICATION_MAX,
    REPORTS_PER_HEARTBEAT_MAX,
};
use dfs_core::model::LateReport;
use dfs_core::model::token::CopyProof;
use dfs_core::settings::write_quorum;
use dfs_core::types::id::{BlobNumber, NodeId};
use dfs_core::types::time::ClusterTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// A primary's report, with the proofs of its holders.
type ProvenReport = (LateReport, Vec<CopyProof>);

/// The blobs whose last replicas are awaited, and the reports that await their blobs.
#[derive(Debug, Default)]
pub struct LateReplicas {
    /// Until when the late replicas of each blob are awaited.
    awaited: BTreeMap<BlobNumber, ClusterTime>,
    /// The reports that could not be recorded yet, each with its sender, oldest first.
    early: Vec<(NodeId, ProvenReport)>,
}

impl LateReplicas {
    /// Awaits the replicas that a small blob lacks. Call this before proposing its commit.
    ///
    /// The wait ends at `permit_end` at the latest, so that a client cannot delay repair by
    /// repeating its commit.
    pub fn handle_commit(&mut self, blob: BlobNumber, permit_end: ClusterTime, now: ClusterTime) {
        // Blob numbers grow with time, so the first ones expire first.
        while let Some((_, until)) = self.awaited.first_key_value()
            && (*until <= now || self.awaited.len() >= AWAITED_BLOBS_MAX)
        {
            self.awaited.pop_first();
        }

        let until = now.plus(Duration::from_millis(LATE_REPLICA_WAIT_MS));
        self.awaited.insert(blob, until.min(permit_end));
    }

    /// Returns true if a group lacks only replicas that are still awaited.
    #[must_use]
    pub fn awaits(&self, group: &GroupFacts, nodes: &KnownNodes, now: ClusterTime) -> bool {
        let expected_counts =
            usize::from(write_quorum(group.replication))..usize::from(group.replication);
        let is_as_written = |chunk: &ChunkFacts| {
            expected_counts.contains(&chunk.copies.len())
                && chunk.copies.iter().all(|copy| copy.stays(nodes))
        };

        self.awaited.get(&group.blob).is_some_and(|until| now < *until)
            && group.chunks.iter().all(is_as_written)
    }

    /// Keeps reports that could not be recorded, because their commits may still arrive.
    pub fn keep_early(&mut self, reporter: NodeId, reports: Vec<ProvenReport>) {
        let is_small = |(report, proofs): &ProvenReport| {
            report.holders.len().max(proofs.len()) <= usize::from(REPLICATION_MAX)
        };
        self.early.extend(reports.into_iter().filter(is_small).map(|report| (reporter, report)));
        self.early.drain(..self.early.len().saturating_sub(EARLY_REPORTS_MAX));
    }

    /// Moves the kept reports of `reporter` whose commits have arrived to `reports`.
    ///
    /// `reports` does not grow beyond what one log entry may have.
    pub fn take_committed(
        &mut self,
        reporter: NodeId,
        reports: &mut Vec<ProvenReport>,
        now: ClusterTime,
    ) {
        let is_due = |(sender, (report, _)): &mut (NodeId, ProvenReport)| {
            *sender == reporter
                && self.awaited.get(&report.chunk.blob.number).is_some_and(|until| now < *until)
        };
        let space = REPORTS_PER_HEARTBEAT_MAX.saturating_sub(reports.len());
        reports.extend(self.early.extract_if(.., is_due).take(space).map(|(_, report)| report));
    }
}
