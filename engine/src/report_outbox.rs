//! The queue of a storage node's reports to the metadata leader.
//!
//! Transfers, the replicator and the chunk store add reports, and the `HeartbeatActor` sends them.
//! The queue belongs to the node, so a restart of an actor loses no reports. The queue is only in
//! memory: after a crash, the repair of the cluster detects what the lost reports contained.

use dfs_core::limit::{REPORTS_PER_HEARTBEAT_MAX, REPORTS_WAITING_MAX};
use dfs_core::types::id::{ChunkId, Epoch};
use dfs_core::wire::membership::{Receipt, Report};
use dfs_transport::lock::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// A storage node's queue of reports about chunks, such as new or damaged replicas.
///
/// Heartbeats send the reports to the metadata leader, oldest first. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct ReportOutbox(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The reports, oldest first.
    ///
    /// A withdrawn report leaves `None` in its place, because a heartbeat in flight acknowledges
    /// reports by count.
    reports: Mutex<VecDeque<Option<Report>>>,
    /// Signals that a report should be sent before the next regular heartbeat.
    urgent: Notify,
}

impl ReportOutbox {
    /// Adds a report to the queue. If the queue is full, drops the report and returns false.
    pub fn add(&self, report: Report) -> bool {
        let mut reports = self.0.reports.lock();
        if reports.len() >= REPORTS_WAITING_MAX {
            drop(reports);
            tracing::warn!(
                ?report,
                "too many reports are waiting for a heartbeat; dropping this one"
            );
            return false;
        }

        // Two kinds of reports are urgent. The leader may wait for the result of a finished order
        // before it orders more, and a damage report would be lost if this node crashed.
        let is_urgent = matches!(
            report,
            Report::Receipt { .. } | Report::Encoded { .. } | Report::Damaged { .. }
        );
        reports.push_back(Some(report));
        drop(reports);

        if is_urgent {
            self.0.urgent.notify_one();
        }
        true
    }

    /// Withdraws the queued reports that a chunk is missing, because it is now stored.
    ///
    /// Such a report would make the leader stop counting the new replica.
    pub fn withdraw_missing(&self, chunk: ChunkId, epoch: Epoch) {
        let missing_report = Report::from(Receipt::of_missing(chunk, epoch));
        for report in self.0.reports.lock().iter_mut() {
            // Leave `None` in the slot, because a heartbeat in flight acknowledges reports by
            // count.
            report.take_if(|report| *report == missing_report);
        }
    }

    /// Waits for an urgent report: the result of an order, or a damaged chunk.
    ///
    /// These reports should be sent before the next regular heartbeat.
    pub async fn urgent(&self) {
        loop {
            self.0.urgent.notified().await;
            // A heartbeat may have sent the report meanwhile.
            if !self.is_empty() {
                return;
            }
        }
    }

    /// Returns the oldest reports for the next heartbeat, and drops obsolete ones.
    ///
    /// The returned reports stay queued until [`acknowledge`](Self::acknowledge). Only one task may
    /// call these two functions.
    #[must_use]
    pub fn batch(&self, is_obsolete: impl Fn(&Report) -> bool) -> Vec<Report> {
        let mut batch = Vec::new();
        while batch.len() < REPORTS_PER_HEARTBEAT_MAX {
            // Release the lock before calling `is_obsolete`, which takes other locks.
            let Some(report) = self.0.reports.lock().get(batch.len()).cloned() else { break };
            if let Some(report) = report
                && !is_obsolete(&report)
            {
                batch.push(report);
            } else {
                // The report is obsolete or was withdrawn. The next one moves into its position.
                self.0.reports.lock().remove(batch.len());
            }
        }

        batch
    }

    /// Removes the oldest `count` reports, because the metadata leader has received them.
    pub fn acknowledge(&self, count: u32) {
        let mut reports = self.0.reports.lock();
        let count = reports.len().min(count as usize);
        reports.drain(..count);
    }

    /// Returns true if the leader has yet to acknowledge that a replica is missing or damaged.
    #[must_use]
    pub fn has_losses(&self) -> bool {
        self.0.reports.lock().iter().flatten().any(|report| match report {
            Report::Receipt { receipt, .. } => receipt.reports_loss(),
            Report::Damaged { .. } => true,
            Report::Copies { .. } | Report::Written { .. } | Report::Encoded { .. } => false,
        })
    }

    /// Returns the number of reports in the queue.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.reports.lock().len()
    }

    /// Returns true if no reports wait for a heartbeat.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::{BlobId, BlobNumber, ChunkIndex};

    /// Returns a damage report for the chunk with this index.
    fn report(index: usize) -> Report {
        let index = ChunkIndex(u32::try_from(index).unwrap());
        Report::Damaged {
            chunk: ChunkId { blob: BlobId { number: BlobNumber(1), random: 1 }, index },
            epoch: Epoch::FIRST,
        }
    }

    #[test]
    fn reports_stay_in_their_order_until_they_are_taken() {
        let outbox = ReportOutbox::default();
        let none_obsolete = |_: &Report| false;

        // Queue two more reports than fit into one heartbeat's batch.
        assert!((0..REPORTS_PER_HEARTBEAT_MAX + 2).all(|index| outbox.add(report(index))));
        let batch = outbox.batch(none_obsolete);
        assert_eq!((batch.len(), &batch[0]), (REPORTS_PER_HEARTBEAT_MAX, &report(0)));

        outbox.add(report(9999));
        assert_eq!(outbox.batch(none_obsolete), batch, "nothing was acknowledged");

        // Once the first batch is acknowledged, the next one has the three remaining reports.
        outbox.acknowledge(u32::try_from(batch.len()).unwrap());
        let rest = [REPORTS_PER_HEARTBEAT_MAX, REPORTS_PER_HEARTBEAT_MAX + 1, 9999].map(report);
        assert_eq!(outbox.batch(none_obsolete), rest);
        assert_eq!(
            outbox.batch(|other| *other == rest[0]),
            rest[1..],
            "an obsolete report is not sent"
        );
    }

    /// Withdrawing a report during a heartbeat does not change which reports its response removes.
    #[test]
    fn a_withdrawn_report_is_not_sent_and_shifts_no_acknowledgement() {
        let none_obsolete = |_: &Report| false;
        // `report(n)` is a damage report for chunk n. Chunk 1 will be reported as missing instead.
        let Report::Damaged { chunk, epoch } = report(1) else { unreachable!() };

        // A heartbeat carries the "missing" report and report 2. The leader acknowledges neither or
        // both.
        for (acknowledged_count, remaining_reports) in
            [(0, vec![report(2), report(3)]), (2, vec![report(3)])]
        {
            let outbox = ReportOutbox::default();
            assert!(outbox.add(Receipt::of_missing(chunk, epoch).into()) && outbox.add(report(2)));
            assert_eq!(outbox.batch(none_obsolete).len(), 2);

            outbox.add(report(3));
            outbox.withdraw_missing(chunk, epoch);
            outbox.acknowledge(acknowledged_count);
            assert_eq!(outbox.batch(none_obsolete), remaining_reports);
        }
    }

    #[test]
    fn a_full_outbox_keeps_the_oldest_reports() {
        let outbox = ReportOutbox::default();
        assert!((0..REPORTS_WAITING_MAX).all(|index| outbox.add(report(index))));

        assert!(!outbox.add(report(REPORTS_WAITING_MAX)));
        let none_obsolete = |_: &Report| false;
        assert_eq!(
            (outbox.len(), &outbox.batch(none_obsolete)[0]),
            (REPORTS_WAITING_MAX, &report(0))
        );
    }
}
