//! Records durable chunks that clients and storage nodes report.
//!
//! A chunk is recorded if it was written in the current epoch of its group and has enough replicas.
//! Later reports of the same chunk and epoch only add replicas. They are accepted even if other
//! storage nodes were assigned to the group since, so that a repeated request has the same result.
//!
//! Replicas in too few failure domains are recorded too, because a host may have joined since they
//! were written. The commit does not accept them.

use super::generation::StoreGenerations;
use crate::record::{BlobRecord, BlobState, GroupRecord, OpenBlob, ShortChunk};
use crate::state::{BLOBS, GROUPS, Transaction};
use crate::table::MetadataError;
use dfs_core::limit::{REPORT_GROUPS_MAX, REPORTS_PER_HEARTBEAT_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChunkReport, GroupReport, LateReport};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::settings::write_quorum;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkIndex, Epoch, Incarnation, NodeId};
use dfs_core::types::mask::ChunkMask;
use dfs_core::types::unit::ChunkSize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Records replicas that the client does not report.
///
/// They became durable after the write was acknowledged, or the client has disappeared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCopies {
    /// The storage node that reports the replicas.
    pub reporter: NodeId,
    /// The incarnation of the reporting node.
    pub incarnation: Incarnation,
    /// Durable replicas that metadata does not know yet, at most
    /// [`REPORTS_PER_HEARTBEAT_MAX`](dfs_core::limit::REPORTS_PER_HEARTBEAT_MAX).
    pub reports: Vec<LateReport>,
}

/// A report that a chunk is durable, from a client or a storage node.
struct ReportedChunk {
    index: ChunkIndex,
    epoch: Epoch,
    length: u32,
    checksum: Digest,
    holders: BTreeSet<NodeId>,
}

impl ReportedChunk {
    fn by_client(epoch: Epoch, chunk: &ChunkReport) -> ReportedChunk {
        let holders = chunk.holders.iter().copied().collect();
        ReportedChunk {
            index: chunk.index,
            epoch,
            length: chunk.length,
            checksum: chunk.checksum,
            holders,
        }
    }

    fn by_primary(report: &LateReport) -> ReportedChunk {
        let holders = report.holders.iter().copied().collect();
        let LateReport { epoch, length, checksum, .. } = *report;
        ReportedChunk { index: report.chunk.index, epoch, length, checksum, holders }
    }

    /// Returns true if the report names enough holders for its placement.
    ///
    /// The quorum is a majority of `replication`, adjusted to the number of nodes that were
    /// assigned.
    ///
    /// The commit checks the cluster's current quorum later.
    fn has_quorum(&self, group: &GroupRecord, replication: u8) -> bool {
        let placement = group.placements().iter().find(|placement| placement.epoch == self.epoch);
        // If the epoch is unknown, require the full quorum.
        let node_count = placement.map_or(usize::MAX, |placement| placement.nodes.len());
        let quorum = WriteQuorum::anywhere(write_quorum(replication)).for_placement(node_count);
        self.holders.len() >= quorum.copies.into()
    }

    /// Returns true if the chunk is already recorded in the epoch of this report.
    fn is_known(&self, group: &GroupRecord) -> bool {
        group.placement_of(self.index.slot()).is_some_and(|placement| placement.epoch == self.epoch)
    }

    /// Returns true if `node` is the chunk's primary, which received it from the client.
    fn is_of_primary(&self, group: &GroupRecord, node: NodeId) -> bool {
        let slot = self.index.slot();
        // Use the placement in which the chunk was recorded, if the report is for that epoch.
        // Otherwise use the group's current placement.
        let recorded_placement =
            group.placement_of(slot).filter(|placement| placement.epoch == self.epoch);
        recorded_placement.unwrap_or(group.current()).primary(slot) == Some(node)
    }

    /// Adds replicas to a chunk that is already recorded in the epoch of this report.
    ///
    /// `length` is the recorded length in bytes. Fails if the report contradicts the record, or
    /// names a node that was not assigned to the group.
    fn merge(&self, group: &mut GroupRecord, length: u32) -> Result<(), Refusal> {
        let slot = self.index.slot();
        let holders = group
            .placement_of(slot)
            .and_then(|placement| placement.select(self.holders.iter().copied()));
        let holders = holders.ok_or(Refusal::BadReport)?;
        if group.checksum(slot) != Some(self.checksum) || self.length != length {
            return Err(Refusal::BadReport);
        }

        group.add_holders(slot, &holders);
        Ok(())
    }

    /// Records a chunk that was written in the current epoch of its group.
    ///
    /// Fails if the epoch is not the current one, or if the report names a node that was not
    /// assigned to the group.
    fn record(
        &self,
        group: &mut GroupRecord,
        open: &mut OpenBlob,
        chunk_size: ChunkSize,
    ) -> Result<(), Refusal> {
        let current = group.current();
        if self.epoch != current.epoch {
            return Err(Refusal::StaleEpoch { current: current.epoch });
        }
        let holders = current.select(self.holders.iter().copied()).ok_or(Refusal::BadReport)?;

        let slot = self.index.slot();
        open.count_chunk(self.index, self.length, chunk_size, !group.known().has(slot))?;
        group.put_chunk(slot, self.checksum);
        group.add_holders(slot, &holders);
        Ok(())
    }
}

impl OpenBlob {
    /// Updates the upload's totals for a reported chunk. `is_new` is false if it was rewritten.
    ///
    /// Fails if the length is invalid, or if the blob would have two chunks shorter than the chunk
    /// size.
    fn count_chunk(
        &mut self,
        index: ChunkIndex,
        length: u32,
        chunk_size: ChunkSize,
        is_new: bool,
    ) -> Result<(), Refusal> {
        // `short` tracks the one chunk that may be shorter than the chunk size.
        let was_short = self.short.is_some_and(|short| short.index == index);
        if length == 0 || length > chunk_size.bytes() {
            return Err(Refusal::BadReport);
        }

        if length < chunk_size.bytes() {
            if self.short.is_some() && !was_short {
                return Err(Refusal::BadReport);
            }
            self.short = Some(ShortChunk { index, length });
        } else if was_short {
            // The short chunk was rewritten at full length.
            self.short = None;
        }

        if is_new {
            self.reported += 1;
            self.highest = self.highest.max(Some(index));
        }
        Ok(())
    }
}

/// Records the chunks that a client reports. One wrong report fails the whole request.
pub fn take(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    record: &BlobRecord,
    open: &mut OpenBlob,
    reports: &[GroupReport],
) -> Result<(), MetadataError> {
    if reports.len() > REPORT_GROUPS_MAX {
        return Err(Refusal::Malformed.into());
    }

    for report in reports {
        check_shape(report)?;
        let mut group = tx.get(GROUPS, (number, report.group))?.ok_or(Refusal::BadReport)?;

        let mut has_new_chunks = false;
        for chunk in &report.chunks {
            let reported_chunk = ReportedChunk::by_client(report.epoch, chunk);
            reported_chunk.has_quorum(&group, record.copies()).ok_or(Refusal::BadReport)?;
            // A repeated report only adds replicas to the recorded chunk.
            if reported_chunk.is_known(&group) {
                reported_chunk.merge(
                    &mut group,
                    open.chunk_length(reported_chunk.index, record.chunk_size),
                )?;
            } else {
                reported_chunk.record(&mut group, open, record.chunk_size)?;
                has_new_chunks = true;
            }
        }

        if has_new_chunks {
            count_missing_quorum(tx, &group, record.copies())?;
        }
        tx.put_group(number, report.group, &group, record.copies())?;
    }

    if !reports.is_empty() {
        open.progress = tx.counters.time;
    }
    Ok(())
}

/// Increments the cluster's `losses` counter if a chunk of the group lacks a write quorum.
///
/// A commit rechecks its upload's replicas if this counter changed since the upload was opened.
fn count_missing_quorum(
    tx: &mut Transaction<'_>,
    group: &GroupRecord,
    replication: u8,
) -> Result<(), MetadataError> {
    let safe_chunks = StoreGenerations::default().safe(&tx.state, group, replication)?;
    if safe_chunks != group.known() {
        tx.counters.losses += 1;
    }
    Ok(())
}

/// Fails if a report has the same chunk twice, or a chunk of another group.
fn check_shape(report: &GroupReport) -> Result<(), Refusal> {
    let mut seen = ChunkMask::EMPTY;
    for chunk in &report.chunks {
        if chunk.index.group() != report.group || seen.has(chunk.index.slot()) {
            return Err(Refusal::Malformed);
        }
        seen = seen.union(ChunkMask::of(chunk.index.slot()));
    }
    Ok(())
}

/// Records replicas that became durable after the write was acknowledged.
///
/// Only a chunk's primary (the node that received it from the client) can report them. Reports are
/// ignored if the chunk was written again.
pub fn record_copies(
    tx: &mut Transaction<'_>,
    command: &RecordCopies,
) -> Result<(), MetadataError> {
    let RecordCopies { reporter, incarnation, reports } = command;
    if reports.len() > REPORTS_PER_HEARTBEAT_MAX {
        return Err(Refusal::Malformed.into());
    }

    // Refuse reports from an earlier incarnation of the node.
    tx.reporter(*reporter, *incarnation)?;
    for report in reports {
        record_late_report(tx, *reporter, report)?;
    }
    Ok(())
}

/// Records replicas that a storage node reports on its own, instead of through the client.
///
/// The reporter must be the chunk's primary, which received it from the client. An outdated or
/// invalid report is ignored.
fn record_late_report(
    tx: &mut Transaction<'_>,
    reporter: NodeId,
    report: &LateReport,
) -> Result<(), MetadataError> {
    let record = tx.get(BLOBS, report.chunk.blob.number)?;
    let Some(mut record) = record.filter(|record| record.random == report.chunk.blob.random) else {
        return Ok(());
    };
    let Some(mut group) = tx.get(GROUPS, (report.chunk.blob.number, report.chunk.index.group()))?
    else {
        return Ok(());
    };

    let chunk = ReportedChunk::by_primary(report);
    if !chunk.is_of_primary(&group, reporter) {
        return Ok(());
    }

    let length = record.chunk_length(chunk.index);
    let has_quorum = chunk.has_quorum(&group, record.copies());
    let outcome = if chunk.is_known(&group) {
        // A group is closed once replicas were deleted from it. A late report could bring them
        // back.
        if group.is_closed() {
            return Ok(());
        }
        chunk.merge(&mut group, length)
    } else if let BlobState::Open(open) = &mut record.state
        && has_quorum
        && !group.known().has(chunk.index.slot())
    {
        // Record only new chunks. The client may have rewritten a chunk with other content, so only
        // its own report can replace one.
        open.progress = tx.counters.time;
        chunk.record(&mut group, open, record.chunk_size)
    } else {
        return Ok(());
    };

    if outcome.is_ok() {
        tx.put_group(
            report.chunk.blob.number,
            report.chunk.index.group(),
            &group,
            record.copies(),
        )?;
        if let BlobState::Open(_) = &record.state {
            count_missing_quorum(tx, &group, record.copies())?;
            tx.put(BLOBS, report.chunk.blob.number, &record);
        }
    }
    Ok(())
}
