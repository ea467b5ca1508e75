//! Checks that storage nodes have confirmed the copies that others report for them.
//!
//! Clients report copies on storage nodes, and storage nodes report copies on each other. So that nobody can invent a copy,
//! the node that has it signs it ([`CopyProof`]). The leader checks the proofs before it writes a report to the log. The log
//! does not contain them: a recovery of the metadata replays it with another secret.

use super::generation::StoreGenerations;
use crate::checksum::Digest;
use crate::id::{BlobNumber, ChunkId, Epoch, NodeId};
use crate::meta::cluster::storage_nodes::StorageNodes;
use crate::meta::record::{BlobState, GroupRecord, PlacedNode};
use crate::meta::state::{BLOBS, GROUPS};
use crate::meta::table::{MetadataError, StateError, StateReader};
use crate::model::{GroupReport, LateReport, OrderMark, OrderOutcome, Receipt};
use crate::refusal::Refusal;
use crate::token::CopyProof;

/// Checks the copies that a client reports for its upload, and removes the proofs.
///
/// # Errors
/// [`Refusal::BadReport`] if a storage node has not confirmed its copy, [`Refusal::StaleEpoch`] if other storage nodes were
/// assigned since. Also fails if `view` is outdated.
pub fn check_reports(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    number: BlobNumber,
    mut reports: Vec<GroupReport>,
) -> Result<Vec<GroupReport>, MetadataError> {
    let open = BLOBS.get(view, number)?.filter(|record| matches!(record.state, BlobState::Open(_)));
    for report in &mut reports {
        if let Some(record) = &open {
            let group = GROUPS.get(view, (number, report.group))?.ok_or(Refusal::BadReport)?;
            let stale = Refusal::StaleEpoch { current: group.current().epoch };
            let placement = group.placements().iter().find(|placement| placement.epoch == report.epoch).ok_or(stale)?;
            for chunk in &report.chunks {
                let id = ChunkId { blob: record.id(number), index: chunk.index };
                let placed = placement.select(chunk.holders.iter().copied()).ok_or(Refusal::BadReport)?;
                if !nodes.have_confirmed(&placed, (id, report.epoch, chunk.checksum, chunk.length), &chunk.proofs) {
                    return Err(Refusal::BadReport.into());
                }
            }
        }
        // Other uploads are refused or answered without a look at the reports.
        report.chunks.iter_mut().for_each(|chunk| chunk.proofs.clear());
    }
    Ok(reports)
}

/// Returns those reports of a primary whose chunks are not recorded yet, but can be. Only they need a log entry.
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
        if group.is_some_and(|group| group.current().epoch == report.epoch && !group.known().has(index.slot())) {
            unrecorded.push((report, proofs));
        }
    }
    Ok(unrecorded)
}

/// Returns those reports of a primary whose copies are all confirmed.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn confirmed_copies(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    reports: Vec<(LateReport, Vec<CopyProof>)>,
) -> Result<Vec<LateReport>, StateError> {
    let mut confirmed = Vec::new();
    for (report, proofs) in reports {
        let LateReport { chunk, epoch, checksum, length, .. } = report;
        let group = GROUPS.get(view, (chunk.blob.number, chunk.index.group()))?;
        let placement = group.iter().flat_map(GroupRecord::placements).find(|placement| placement.epoch == epoch);
        let placed = placement.and_then(|placement| placement.select(report.holders.iter().copied()));
        if let Some(placed) = placed
            && nodes.have_confirmed(&placed, (chunk, epoch, checksum, length), &proofs)
        {
            confirmed.push(report);
        }
    }
    Ok(confirmed)
}

/// Checks the receipts of a storage node. If the receiving node has not confirmed a copy, the receipt reports a failure
/// instead. Reports of missing copies are left out unless the copy is recorded and unverified: any client can ask a node for
/// chunks that it never had, or does not have yet.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn confirmed_receipts(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    reporter: NodeId,
    receipts: Vec<(Receipt, CopyProof)>,
) -> Result<Vec<Receipt>, StateError> {
    let mut confirmed = Vec::new();
    for (mut receipt, proof) in receipts {
        if let (OrderOutcome::Done { read_back }, Some(copy)) = (receipt.outcome, receipt.copy)
            && copy.target != reporter
        {
            let key = nodes.key(copy.target);
            if key.and_then(|key| key.proved_length(receipt.chunk, receipt.epoch, read_back, &proof)).is_none() {
                receipt.outcome = OrderOutcome::TargetFailed;
            }
        }
        let is_claim = receipt.mark == OrderMark::NONE && receipt.outcome == OrderOutcome::SourceMissing;
        if !is_claim || may_be_missing(view, reporter, &receipt)? {
            confirmed.push(receipt);
        }
    }
    Ok(confirmed)
}

/// Returns true if a copy of the storage node is recorded that the node has not read back since its start.
fn may_be_missing(view: &dyn StateReader, reporter: NodeId, receipt: &Receipt) -> Result<bool, StateError> {
    let (number, index, slot) = (receipt.chunk.blob.number, receipt.chunk.index.group(), receipt.chunk.index.slot());
    let Some(group) = GROUPS.get(view, (number, index))? else { return Ok(false) };
    let is_written = group.placement_of(slot).is_some_and(|placement| placement.epoch == receipt.epoch);
    let copy = group.holders().iter().find(|holder| holder.node == reporter && holder.held.has(slot));
    let Some(copy) = copy.filter(|_| is_written) else { return Ok(false) };
    Ok(StoreGenerations::default().verified(view, copy)?.is_some_and(|verified| !verified.has(slot)))
}

impl StorageNodes {
    /// Returns true if all of these nodes have confirmed their copy. Copies in earlier data directories are not checked,
    /// because they do not count.
    fn have_confirmed(
        &self,
        placed: &[PlacedNode],
        (chunk, epoch, checksum, length): (ChunkId, Epoch, Digest, u32),
        proofs: &[CopyProof],
    ) -> bool {
        let has_confirmed = |(placed, proof): (&PlacedNode, &CopyProof)| {
            let counts = self.get(placed.node).is_some_and(|node| node.generation == placed.generation);
            let proved = self.key(placed.node).and_then(|key| key.proved_length(chunk, epoch, checksum, proof));
            !counts || proved == Some(length)
        };
        placed.len() == proofs.len() && placed.iter().zip(proofs).all(has_confirmed)
    }
}
