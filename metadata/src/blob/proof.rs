//! Checks that every reported replica is confirmed by the storage node that holds it.
//!
//! Clients report replicas on storage nodes, and storage nodes report replicas on each other. To
//! prevent invented replicas, the holder signs each one ([`CopyProof`]). The leader checks the
//! proofs before it writes a report to the log. The log does not contain the proofs, because a
//! recovery replays it with a different secret.

use super::generation::StoreGenerations;
use crate::cluster::storage_nodes::StorageNodes;
use crate::record::{BlobState, GroupRecord, PlacedNode};
use crate::state::{BLOBS, GROUPS};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::model::{GroupReport, LateReport, OrderMark, OrderOutcome, Receipt};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkId, Epoch, NodeId};

/// Checks the replicas that a client reports for its upload, and removes the proofs.
///
/// # Errors
/// [`Refusal::BadReport`] if a storage node has not confirmed its replica, [`Refusal::StaleEpoch`]
/// if other storage nodes were assigned since. Also fails if `view` is outdated.
pub fn check_reports(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    number: BlobNumber,
    mut reports: Vec<GroupReport>,
) -> Result<Vec<GroupReport>, MetadataError> {
    let open_blob =
        BLOBS.get(view, number)?.filter(|record| matches!(record.state, BlobState::Open(_)));

    for report in &mut reports {
        if let Some(record) = &open_blob {
            let group = GROUPS.get(view, (number, report.group))?.ok_or(Refusal::BadReport)?;
            let stale = Refusal::StaleEpoch { current: group.current().epoch };
            let placement = group
                .placements()
                .iter()
                .find(|placement| placement.epoch == report.epoch)
                .ok_or(stale)?;

            for chunk in &report.chunks {
                let id = ChunkId { blob: record.id(number), index: chunk.index };
                let holders =
                    placement.select(chunk.holders.iter().copied()).ok_or(Refusal::BadReport)?;
                if !nodes.have_confirmed(
                    &holders,
                    id,
                    report.epoch,
                    chunk.checksum,
                    chunk.length,
                    &chunk.proofs,
                ) {
                    return Err(Refusal::BadReport.into());
                }
            }
        }

        // Drop the proofs. If the blob is not open, they need no check, because the command then
        // ignores the reports.
        for chunk in &mut report.chunks {
            chunk.proofs.clear();
        }
    }

    Ok(reports)
}

/// Filters a storage node's reports of durable chunks, keeping those that are not recorded yet.
///
/// Only these need a log entry. Reports for an outdated placement (epoch) are dropped too.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn unrecorded_chunks(
    view: &dyn StateReader,
    reports: Vec<(LateReport, Vec<CopyProof>)>,
) -> Result<Vec<(LateReport, Vec<CopyProof>)>, StateError> {
    let mut unrecorded = Vec::new();
    for (report, proofs) in reports {
        let ChunkId { blob, index } = report.chunk;
        let group = GROUPS.get(view, (blob.number, index.group()))?;
        if group.is_some_and(|group| {
            group.current().epoch == report.epoch && !group.known().has(index.slot())
        }) {
            unrecorded.push((report, proofs));
        }
    }
    Ok(unrecorded)
}

/// Keeps only the chunk reports in which every listed holder has signed a proof of its replica.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn confirmed_copies(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    reports: Vec<(LateReport, Vec<CopyProof>)>,
) -> Result<Vec<LateReport>, StateError> {
    let mut confirmed_reports = Vec::new();
    for (report, proofs) in reports {
        let LateReport { chunk, epoch, checksum, length, .. } = report;
        let group = GROUPS.get(view, (chunk.blob.number, chunk.index.group()))?;
        let placement = group
            .iter()
            .flat_map(GroupRecord::placements)
            .find(|placement| placement.epoch == epoch);
        let holders =
            placement.and_then(|placement| placement.select(report.holders.iter().copied()));

        if let Some(holders) = holders
            && nodes.have_confirmed(&holders, chunk, epoch, checksum, length, &proofs)
        {
            confirmed_reports.push(report);
        }
    }

    Ok(confirmed_reports)
}

/// Checks a storage node's receipts for repair orders.
///
/// If the target node has not confirmed its new replica, the receipt becomes a failure. A report of
/// a missing replica is dropped unless the replica is recorded and unverified: any client can ask a
/// node for chunks that it never had, or does not have yet.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn confirmed_receipts(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    reporter: NodeId,
    receipts: Vec<(Receipt, CopyProof)>,
) -> Result<Vec<Receipt>, StateError> {
    let mut valid_receipts = Vec::new();
    for (mut receipt, proof) in receipts {
        // A successful copy to another node needs that node's signed proof.
        if let (OrderOutcome::Done { read_back }, Some(copy)) = (receipt.outcome, receipt.copy)
            && copy.target != reporter
        {
            let key = nodes.key(copy.target);
            if key
                .and_then(|key| key.proved_length(receipt.chunk, receipt.epoch, read_back, &proof))
                .is_none()
            {
                receipt.outcome = OrderOutcome::TargetFailed;
            }
        }

        // A node can also report a missing replica on its own, without an order.
        let is_loss_report =
            receipt.mark == OrderMark::NONE && receipt.outcome == OrderOutcome::SourceMissing;
        if !is_loss_report || may_be_missing(view, reporter, &receipt)? {
            valid_receipts.push(receipt);
        }
    }

    Ok(valid_receipts)
}

/// Returns true if a node's report that it lacks a replica is plausible.
///
/// The replica must be recorded for that node and epoch, and not verified since the node started.
fn may_be_missing(
    view: &dyn StateReader,
    reporter: NodeId,
    receipt: &Receipt,
) -> Result<bool, StateError> {
    let number = receipt.chunk.blob.number;
    let index = receipt.chunk.index.group();
    let slot = receipt.chunk.index.slot();

    let Some(group) = GROUPS.get(view, (number, index))? else { return Ok(false) };
    let is_same_epoch =
        group.placement_of(slot).is_some_and(|placement| placement.epoch == receipt.epoch);
    if !is_same_epoch {
        return Ok(false);
    }

    let holder =
        group.holders().iter().find(|holder| holder.node == reporter && holder.held.has(slot));
    let Some(holder) = holder else { return Ok(false) };
    Ok(StoreGenerations::default()
        .verified(view, holder)?
        .is_some_and(|verified| !verified.has(slot)))
}

impl StorageNodes {
    /// Returns true if `proofs` has a valid proof from each of the `holders`, in the same order.
    ///
    /// Replicas in earlier data directories are not checked, because they do not count.
    fn have_confirmed(
        &self,
        holders: &[PlacedNode],
        chunk: ChunkId,
        epoch: Epoch,
        checksum: Digest,
        length: u32,
        proofs: &[CopyProof],
    ) -> bool {
        let has_confirmed = |(holder, proof): (&PlacedNode, &CopyProof)| {
            let is_current_store =
                self.get(holder.node).is_some_and(|node| node.generation == holder.generation);
            let proved_length = self
                .key(holder.node)
                .and_then(|key| key.proved_length(chunk, epoch, checksum, proof));
            !is_current_store || proved_length == Some(length)
        };

        holders.len() == proofs.len() && holders.iter().zip(proofs).all(has_confirmed)
    }
}
