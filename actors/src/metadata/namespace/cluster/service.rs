//! Answers health checks: which requests the cluster can serve now.

use super::ClusterServer;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{Health, ServiceLevel};
use dfs_metadata::{self as meta, MetadataError, NodeRecord, StateReader};
use tokio::time::Instant;

impl ClusterServer<'_> {
    /// Returns the requests for which enough nodes are online. Writes no log entry.
    pub(crate) async fn service_level(&self, deadline: Instant) -> Result<ServiceLevel, Refusal> {
        // The read is linearizable, so it fails on a leader that has lost its majority.
        let read = |view: &dyn StateReader| {
            let (_, settings) = meta::cluster(view)?.ok_or(Refusal::Unavailable)?;
            Ok::<_, MetadataError>(meta::quorum(view, settings.replication)?)
        };
        let quorum = self.raft.look_up(read).await?;

        let registry = self.raft.storage_nodes();
        let records: Vec<NodeRecord> = registry.iter().cloned().collect();
        let mut level = ServiceLevel::MetadataOnly;
        let mut targets = Vec::new();
        for (record, status) in
            records.iter().zip(self.survey.node_status(&records, deadline).await?)
        {
            // A new leader has not heard from all nodes yet. That is no outage.
            if matches!(status.health, Health::Alive | Health::Unknown) {
                level = ServiceLevel::Reads;
                if record.mode.stays() && !status.load.is_some_and(|load| load.is_faulty()) {
                    targets.push(registry.domains(record.node));
                }
            }
        }

        // A member that hangs or is catching up may still serve reads, but commits nothing.
        let can_write = quorum.is_met(&targets) && self.raft.majority().holds();
        Ok(if can_write { ServiceLevel::Writes } else { level })
    }
}
