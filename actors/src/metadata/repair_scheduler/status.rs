//! Reports the progress of repair, and which data lacks replicas.

use super::{RepairProgress, RepairState};
use dfs_core::wire::metadata::{ChunkExplanation, Health, NodeMode, RepairSummary};
use dfs_metadata::repair::{
    ClusterView, DegradedBlobs, GroupFacts, KnownLosses, KnownNodes, NodeFacts, explain,
};
use ractor::RpcReplyPort;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl RepairState {
    /// Publishes the state of repair through the handle and the event log.
    pub(super) fn announce(&mut self) {
        let summary = self.summary();
        let now = self.now();
        self.arguments.handle.lacks_chunks.store(summary.chunks_unavailable > 0, Ordering::Relaxed);
        self.progress.announcer.observe(summary, now, &self.arguments.events);
    }

    /// Replies with the state of the least healthy chunk in `groups`.
    ///
    /// A follower does not reply, nor does a leader that has yet to observe a new storage node. The
    /// client then tries again.
    pub(super) fn explain(
        &self,
        groups: &[GroupFacts],
        port: RpcReplyPort<Option<ChunkExplanation>>,
    ) {
        let RepairProgress { observation: Some(observation), leases, backlog, .. } = &self.progress
        else {
            return;
        };

        // The replicas on a node that registered after the last observation would seem lost.
        let registry = self.arguments.raft.storage_nodes();
        if registry.iter().any(|record| !observation.nodes.contains_key(&record.node)) {
            return;
        }

        let now = self.now();
        let time = self.arguments.raft.cluster_time();
        let view =
            ClusterView { nodes: &observation.nodes, listened: observation.listened, now, time };
        let _ = port.send(explain(groups, &view, leases, backlog));
    }

    /// Returns the blobs that lack the most replicas. Empty until this leader can detect dead
    /// nodes.
    pub(super) fn degraded_blobs(&self) -> DegradedBlobs {
        if self.progress.has_listened() {
            self.progress.backlog.degraded_blobs()
        } else {
            DegradedBlobs::default()
        }
    }

    pub(super) fn known_losses(&self) -> Option<KnownLosses> {
        let RepairProgress { observation, schedule, backlog, .. } = &self.progress;
        let nodes = &observation.as_ref()?.nodes;

        // The replicas on a node that registered after the last observation would seem lost.
        let registry = self.arguments.raft.storage_nodes();
        let is_current = registry.iter().all(|record| nodes.contains_key(&record.node));
        let is_complete = schedule.swept().is_some() && !schedule.is_catching_up();
        is_current.then(|| backlog.known_losses(nodes, is_complete))
    }

    /// Summarises the progress of repair. Empty if this node is not the leader.
    pub(super) fn summary(&self) -> RepairSummary {
        let progress = &self.progress;
        let now = self.now();
        let RepairProgress { observation: Some(observation), schedule, backlog, leases, .. } =
            progress
        else {
            return RepairSummary::default();
        };

        // The time since the scans for missing replicas last completed.
        let swept = schedule.swept().map(|swept| now.saturating_sub(swept));
        if !observation.listened {
            // A new leader cannot detect dead nodes yet. It reports its scan only if all nodes are
            // alive and no replica is missing.
            let is_all_healthy =
                observation.nodes.values().all(|node| node.health == Health::Alive)
                    && backlog.needs().all(|needs| needs.chunks_below == 0);
            let swept = if is_all_healthy { swept } else { None };
            return RepairSummary { swept, ..RepairSummary::default() };
        }

        let mut summary = RepairSummary {
            listened: true,
            swept,
            more: backlog.is_nearly_full() || schedule.is_catching_up(),
            copies_under_way: leases.copies() as u64,
            verifies_under_way: leases.verifies() as u64,
            copies_made: progress.copies_made,
            bytes_made: progress.bytes_made,
            orders_failed: progress.orders_failed,
            unindexed_groups: progress.unindexed_groups,
            held_back: backlog.waits(),
            balance: progress.balancer.summary(),
            balance_left: progress.balancer.left(now),
            files_below: backlog.files_with(|needs| needs.chunks_below > 0),
            files_unavailable: backlog.files_with(|needs| needs.chunks_unavailable > 0),
            ..RepairSummary::default()
        };

        let mut bytes_to_copy = 0;
        for needs in backlog.needs() {
            bytes_to_copy += needs.bytes_to_copy;
            summary.chunks_below += u64::from(needs.chunks_below);
            summary.chunks_unavailable += u64::from(needs.chunks_unavailable);
            summary.lacking += needs.lacking;
            summary.copies_missing += u64::from(needs.copies_missing);
            summary.bytes_missing += needs.bytes_missing;
        }

        // An empty backlog proves nothing until the scans have found the groups that it dropped.
        if summary.chunks_below == 0 && schedule.is_catching_up() {
            summary.swept = None;
        }

        summary.eta = progress.time_remaining(&observation.nodes, bytes_to_copy, now);
        summary
    }
}

impl RepairProgress {
    /// Estimates how long repair will take, from its average speed since it was last idle.
    ///
    /// `backlog_bytes` is the amount that is known to need copying. Returns `None` until something
    /// has been copied.
    fn time_remaining(
        &self,
        nodes: &KnownNodes,
        backlog_bytes: u64,
        now: Duration,
    ) -> Option<Duration> {
        let period = self.busy_period?;
        let copied_bytes = self.bytes_made.saturating_sub(period.bytes_before);
        if copied_bytes == 0 {
            return None;
        }

        // A full backlog holds only part of the work. In that case, estimate the total from the
        // data on dead and draining nodes, all of which must be copied.
        let mut remaining_bytes = backlog_bytes;
        if self.backlog.is_nearly_full() {
            let is_leaving = |node: &&NodeFacts| match node.mode {
                NodeMode::Active => node.health == Health::Dead && !node.is_awaited,
                mode => !mode.stays(),
            };
            let leaving_bytes: u64 =
                nodes.values().filter(is_leaving).map(|node| node.chunk_bytes).sum();
            remaining_bytes = remaining_bytes.max(leaving_bytes.saturating_sub(copied_bytes));
        }

        let elapsed = now.saturating_sub(period.started_at);
        Duration::try_from_secs_f64(
            elapsed.as_secs_f64() * remaining_bytes as f64 / copied_bytes as f64,
        )
        .ok()
    }
}
