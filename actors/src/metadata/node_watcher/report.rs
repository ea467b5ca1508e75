//! Checks the reports that arrive with heartbeats, and writes them to the Raft log.

use super::WatcherArguments;
use crate::metadata::repair_scheduler::RepairMessage;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::types::id::{Incarnation, NodeId};
use dfs_core::wire::membership::{LateReport, Receipt, Report};
use dfs_engine::raft::StateView;
use dfs_metadata::{self as meta, RecordCopies, RecordReceipts, StateError};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often receipts are logged again because a deletion on their target may have overtaken them.
const RENEWALS_MAX: usize = 4;
/// The time that a logged deletion gets to reach the repair scheduler.
const RENEWAL_DELAY: Duration = Duration::from_millis(5);

impl WatcherArguments {
    /// Writes a storage node's reports, such as new or damaged replicas, to the Raft log.
    ///
    /// Returns the number of reports. The heartbeat reply acknowledges that many, so that the node
    /// does not resend them.
    pub(super) async fn record(
        &self,
        reporter: NodeId,
        incarnation: Incarnation,
        reports: Vec<Report>,
        deadline: Instant,
    ) -> Result<u32, Refusal> {
        let report_count = u32::try_from(reports.len()).unwrap_or(u32::MAX);

        // Sort the reports into client writes, replicas that were stored late, and repair results
        // (receipts).
        let mut writes = Vec::new();
        let mut copies = Vec::new();
        let mut receipts = Vec::new();
        for report in reports {
            match report {
                Report::Copies { report, proofs } => copies.push((report, proofs)),
                Report::Written { report, proofs } => writes.push((report, proofs)),
                Report::Receipt { receipt, proof } => receipts.push((receipt, proof)),
                // If this message is lost, the scheduler repeats the order.
                Report::Encoded { group, checksums } => {
                    let _ =
                        self.repair.slot.cast(RepairMessage::Encoded(reporter, group, checksums));
                }
                Report::Damaged { chunk, epoch } => {
                    receipts.push((Receipt::of_damage(chunk, epoch), CopyProof::default()));
                }
            }
        }

        // A written chunk needs a log entry only if it is not in the metadata yet.
        if !writes.is_empty() {
            let unrecorded_writes =
                self.raft.read_local(move |view| meta::unrecorded_chunks(view, writes)).await?;
            copies.splice(..0, unrecorded_writes);
        }
        let now = self.raft.cluster_time();
        self.repair.late.lock().take_committed(reporter, &mut copies, now);
        if copies.is_empty() && receipts.is_empty() {
            return Ok(report_count);
        }

        // Keep only the reports with valid signatures, and write those to the log.
        let mut early_reports = copies.clone();
        let (copies, receipts) =
            self.raft.read_local(move |view| confirm(view, reporter, copies, receipts)).await?;

        // A small file has no metadata until its commit, which a report can overtake.
        let confirmed_chunks: BTreeSet<_> = copies.iter().map(|report| report.chunk).collect();
        early_reports.retain(|(report, _)| !confirmed_chunks.contains(&report.chunk));
        self.repair.late.lock().keep_early(reporter, early_reports);

        if !copies.is_empty() {
            self.raft.write(RecordCopies { reporter, incarnation, reports: copies }).await?;
        }
        if !receipts.is_empty() {
            let receipts = self.repair.judge(receipts, deadline).await?;
            let command = RecordReceipts { reporter, incarnation, receipts: receipts.clone() };
            self.write_receipts(command, deadline).await?;
            self.repair.recorded(reporter, receipts);
        }

        Ok(report_count)
    }

    /// Writes receipts to the log, and repeats those that a concurrent deletion may have voided.
    ///
    /// A voided receipt would leave an unrecorded replica until its node's next inventory.
    async fn write_receipts(
        &self,
        mut command: RecordReceipts,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        self.raft.write(command.clone()).await?;

        for _ in 0..RENEWALS_MAX {
            let nodes = self.raft.storage_nodes();
            let is_overtaken =
                command.receipts.iter().filter_map(|receipt| receipt.copy).any(|copy| {
                    nodes.get(copy.target).is_some_and(|target| target.drops > copy.drops)
                });
            if !is_overtaken {
                break;
            }

            sleep(RENEWAL_DELAY).await;
            let mut receipts = self.repair.judge(command.receipts.clone(), deadline).await?;
            let changes = receipts.iter().zip(&command.receipts).filter(|(new, old)| new != old);
            let renewed_chunks: BTreeSet<_> = changes.map(|(new, _)| new.chunk).collect();
            if renewed_chunks.is_empty() {
                break;
            }

            // Repeat all receipts of these chunks, so that a later report of damage stays the last.
            receipts.retain(|receipt| renewed_chunks.contains(&receipt.chunk));
            command.receipts = receipts;
            self.raft.write(command.clone()).await?;
        }
        Ok(())
    }
}

/// Keeps only the reports and receipts that the nodes storing those replicas have signed.
fn confirm(
    view: &StateView,
    reporter: NodeId,
    copies: Vec<(LateReport, Vec<CopyProof>)>,
    receipts: Vec<(Receipt, CopyProof)>,
) -> Result<(Vec<LateReport>, Vec<Receipt>), StateError> {
    let nodes = view.storage_nodes();
    Ok((
        meta::confirmed_copies(view, nodes, copies)?,
        meta::confirmed_receipts(view, nodes, reporter, receipts)?,
    ))
}
