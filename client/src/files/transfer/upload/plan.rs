//! Decides what an upload does next: when to request storage nodes, which chunk to send where, and
//! how to handle failures.
//!
//! Some terms: a group is up to 16 consecutive chunks that are stored on the same nodes. Its
//! placement is the choice of these nodes. The epoch is the number of the placement and rises with
//! each new one. The primary of a chunk is the node that receives the chunk from the client and
//! forwards it to the others.
//!
//! This is a pure state machine. Its owner reports events (`handle_…`) and calls
//! [`UploadPlan::next_step`] until that returns a wait. The rules:
//! - A group gets a placement once it has a chunk or, if the size of the file is known, before its
//!   first chunk is read.
//! - One placement is requested at a time, so that no report arrives after the epoch of its group
//!   has risen.
//! - Each placement request carries all reports of durable chunks. The number of open groups is
//!   limited so that the reports fit.
//! - If a primary is busy, the chunk is sent again after a short wait. After any other failure, the
//!   group gets a new placement: transfers to the failed nodes are aborted, other transfers finish
//!   first, and durable chunks are reported and kept. Other groups that would use the failed nodes
//!   get a new placement too.
//! - The upload fails if a group has made no progress for too long. Overloaded nodes get more time.

use super::reaction::Reaction;
use super::report::PendingReports;
use super::resume_state::ResumeState;
use crate::files::error::{ClientError, TransferFailure};
use dfs_core::limit::{CHUNKS_PER_GROUP, PEER_BACKOFF, REPORT_GROUPS_MAX};
use dfs_core::types::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, UploadNonce};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ChunkWritten, WriteChunk};
use dfs_core::wire::metadata::{AllocateGroup, ChunkReport, GroupPlacement, GroupReport};
use dfs_transport::world::Entropy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Number of times that a chunk is sent again to a busy storage node before the client asks for
/// other nodes.
const BUSY_TRIES: u32 = 5;
/// Minimum number of new placements that a group tries before the upload can fail.
///
/// A timeout alone is not enough, because one attempt can take minutes on a slow link.
const CHANGES_MIN: u32 = 2;

/// What the owner of an [`UploadPlan`] must do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum UploadStep {
    /// Request storage nodes for a group of chunks, then call [`UploadPlan::handle_placed`].
    Place(AllocateGroup),
    /// Send a chunk, then call [`UploadPlan::handle_written`] or [`UploadPlan::handle_failed`].
    Write(ChunkWrite),
    /// Wait for an event, but at most until the given time, if any.
    Wait(Option<Instant>),
}

/// The transfer of one chunk to its primary: the storage node that forwards the chunk to the other
/// replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ChunkWrite {
    /// The storage node to which the client sends the chunk.
    pub(super) primary: NodeAddress,
    /// The request that starts the transfer, before the bytes of the chunk.
    pub(super) request: WriteChunk,
    /// How long the primary may be silent before the transfer fails.
    pub(super) patience: Duration,
}

/// The timeouts of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UploadTimeouts {
    /// How long a group of chunks may make no progress before the upload fails.
    pub(super) group: Duration,
    /// The same while storage nodes refuse the group's chunks as overloaded.
    pub(super) overload: Duration,
    /// How long a storage node may be silent at first before the client replaces it.
    pub(super) node_first: Duration,
    /// Upper limit for the allowed silence, which doubles each time a group's nodes are replaced.
    pub(super) node_max: Duration,
}

impl UploadTimeouts {
    /// Returns how long a node may be silent after its group has changed placement `changes` times.
    fn node_patience(&self, changes: u32) -> Duration {
        self.node_first.saturating_mul(1 << changes.min(10)).min(self.node_max)
    }
}

/// Decides what one upload does next. The owner reports events and carries out the decisions.
#[derive(Debug)]
pub(super) struct UploadPlan {
    blob: BlobNumber,
    nonce: UploadNonce,
    chunks_total: Option<u64>,
    parallel: usize,
    patience: UploadTimeouts,
    groups: BTreeMap<GroupIndex, OpenGroup>,
    reports: PendingReports,
    /// The chunks that were already stored when the upload began, because it resumes an interrupted
    /// one.
    resume_state: Arc<ResumeState>,
    /// The group that is being read, and how many of its chunks were skipped as already stored.
    ///
    /// The count moves to `groups` once the group has a chunk to send.
    skipped: Option<(GroupIndex, u32)>,
    /// The group whose placement request is in flight.
    placing: Option<GroupIndex>,
    /// When that request was sent.
    placing_since: Option<Instant>,
    writes_in_flight: usize,
    has_source_ended: bool,
}

/// A group of up to 16 consecutive chunks, of which some are not durable yet or have not been read
/// yet.
#[derive(Debug)]
struct OpenGroup {
    placement: Option<GroupPlacement>,
    /// Number of times that the storage nodes were replaced since a chunk of the group last became
    /// durable.
    changes: u32,
    /// Epoch (number) of the placement to request, or `None` if the current placement can be used.
    epoch_to_request: Option<Epoch>,
    /// The end of the backoff before the next placement request.
    not_before: Option<Instant>,
    /// When the first write failed since a chunk of the group last became durable.
    failing_since: Option<Instant>,
    /// When a primary last refused a chunk of the group as overloaded.
    overloaded_at: Option<Instant>,
    /// Number of chunks of the group that have been read from the source or were already stored.
    chunks_seen: u32,
    /// Chunks of the group that have been read but are not durable yet.
    pending: BTreeMap<ChunkIndex, PendingChunk>,
}

/// A chunk that has been read from the source but is not durable yet.
#[derive(Debug)]
struct PendingChunk {
    length: u32,
    sending: bool,
    /// Number of consecutive retries with the same primary.
    retries: u32,
    /// The end of the backoff before the next retry.
    not_before: Option<Instant>,
}

impl OpenGroup {
    fn new(epoch_to_request: Epoch, chunks_seen: u32) -> OpenGroup {
        OpenGroup {
            placement: None,
            changes: 0,
            epoch_to_request: Some(epoch_to_request),
            not_before: None,
            failing_since: None,
            overloaded_at: None,
            chunks_seen,
            pending: BTreeMap::new(),
        }
    }

    /// Returns the chunk's primary in the current placement.
    fn primary(&self, index: ChunkIndex) -> Option<NodeId> {
        let (primary, _) = self.placement.as_ref()?.primary_and_replicas(index)?;
        Some(primary.node)
    }

    fn has_primary_in(&self, index: ChunkIndex, nodes: &[NodeId]) -> bool {
        self.primary(index).is_some_and(|node| nodes.contains(&node))
    }

    /// Plans a new placement if the group's remaining chunks would go to a node in `blamed`.
    ///
    /// These nodes have just failed, so there is no need to wait until this group's writes fail
    /// too.
    fn avoid(&mut self, blamed: &[NodeId]) {
        let Some(placement) = &self.placement else { return };

        let uses_blamed_node = placement.nodes.iter().any(|node| blamed.contains(&node.node));
        // A group without pending chunks has yet to read some, and any node may be their primary.
        let may_send_to_it = self.pending.is_empty()
            || self.pending.keys().any(|index| self.has_primary_in(*index, blamed));
        // Setting `epoch_to_request` schedules the request for the new placement.
        if self.epoch_to_request.is_none() && uses_blamed_node && may_send_to_it {
            self.epoch_to_request = Some(placement.epoch.next());
            self.not_before = None;
        }
    }

    fn is_sending(&self) -> bool {
        self.pending.values().any(|chunk| chunk.sending)
    }
}

fn is_due(not_before: Option<Instant>, now: Instant) -> bool {
    not_before.is_none_or(|at| at <= now)
}

impl UploadPlan {
    /// Creates the plan of an upload. `chunks_total` is the number of chunks in the file, if known.
    pub(super) fn new(
        blob: BlobNumber,
        nonce: UploadNonce,
        chunks_total: Option<u64>,
        parallel: usize,
        patience: UploadTimeouts,
        resume_state: Arc<ResumeState>,
    ) -> UploadPlan {
        UploadPlan {
            blob,
            nonce,
            chunks_total,
            parallel,
            patience,
            groups: BTreeMap::new(),
            reports: PendingReports::default(),
            resume_state,
            skipped: None,
            placing: None,
            placing_since: None,
            writes_in_flight: 0,
            has_source_ended: false,
        }
    }

    /// Returns what to do next. Requests for storage nodes exclude the recently failed nodes in
    /// `blamed`.
    pub(super) fn next_step(&mut self, now: Instant, blamed: &[NodeId]) -> UploadStep {
        if let Some(request) = self.next_placement(now, blamed) {
            return UploadStep::Place(request);
        }
        if let Some(write) = self.next_write(now) {
            return UploadStep::Write(write);
        }

        // Nothing can start now. Wait until the earliest backoff ends.
        let group_backoffs = self
            .groups
            .values()
            .filter(|group| group.epoch_to_request.is_some())
            .filter_map(|group| group.not_before);
        let chunk_backoffs = self
            .groups
            .values()
            .flat_map(|group| group.pending.values())
            .filter_map(|chunk| chunk.not_before);
        UploadStep::Wait(group_backoffs.chain(chunk_backoffs).filter(|at| *at > now).min())
    }

    /// Returns the next placement request that can be sent now, and marks it as in flight.
    fn next_placement(&mut self, now: Instant, blamed: &[NodeId]) -> Option<AllocateGroup> {
        if self.placing.is_some() {
            return None;
        }

        // Limit the number of placed groups, so that the reports of all of them fit into one
        // request.
        let placed_groups = self.groups.values().filter(|group| group.placement.is_some()).count();
        // A group needs a placement if it has an `epoch_to_request`. Its running writes must finish
        // first, because the leader refuses reports from an old epoch.
        let is_ready = |group: &OpenGroup| {
            let is_within_limit = group.placement.is_some() || placed_groups < REPORT_GROUPS_MAX;
            group.epoch_to_request.is_some()
                && is_due(group.not_before, now)
                && !group.is_sending()
                && is_within_limit
        };
        let (index, group) = self.groups.iter().find(|(_, group)| is_ready(group))?;
        let index = *index;
        let epoch = group.epoch_to_request?;

        self.placing = Some(index);
        self.placing_since = Some(now);
        Some(AllocateGroup {
            blob: self.blob,
            nonce: self.nonce,
            group: index,
            epoch,
            excluded: blamed.to_vec(),
            reports: self.reports.take(Some(index)),
        })
    }

    /// Returns the next chunk write that can start now, and marks it as in flight.
    fn next_write(&mut self, now: Instant) -> Option<ChunkWrite> {
        if self.writes_in_flight >= self.parallel {
            return None;
        }

        // Skip the groups that are waiting for a new placement.
        for group in self.groups.values_mut().filter(|group| group.epoch_to_request.is_none()) {
            let Some(placement) = &group.placement else { continue };
            let is_ready = |chunk: &PendingChunk| !chunk.sending && is_due(chunk.not_before, now);
            let Some((index, chunk)) = group.pending.iter_mut().find(|(_, chunk)| is_ready(chunk))
            else {
                continue;
            };
            let (primary, _) = placement.primary_and_replicas(*index)?;

            chunk.sending = true;
            self.writes_in_flight += 1;

            let patience = self.patience.node_patience(group.changes);
            let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
            let request = WriteChunk {
                placement: placement.clone(),
                index: *index,
                length: chunk.length,
                patience_ms,
            };
            return Some(ChunkWrite { primary, request, patience });
        }

        None
    }

    /// Records that the next chunk has been read and must be sent. `length` is in bytes.
    pub(super) fn handle_missing(&mut self, index: ChunkIndex, length: u32) {
        let epoch_to_request = self.resume_state.epoch_wanted(index.group());
        let group = self.open_group(index.group(), epoch_to_request);
        group.chunks_seen += 1;
        let pending = PendingChunk { length, sending: false, retries: 0, not_before: None };
        group.pending.insert(index, pending);

        // If the file is known to have another group, open it now, so that its placement is ready
        // in time.
        let next_group = u64::from(index.group().0) + 1;
        let has_next_group =
            self.chunks_total.is_some_and(|total| next_group * u64::from(CHUNKS_PER_GROUP) < total);
        if has_next_group
            && let Ok(next_group) = u32::try_from(next_group).map(GroupIndex)
            && !self.resume_state.is_placed(next_group)
        {
            self.open_group(next_group, Epoch::FIRST);
        }
    }

    /// Records that the source's next chunk need not be sent, because an interrupted upload stored
    /// it.
    pub(super) fn handle_stored(&mut self, index: ChunkIndex) {
        match self.groups.get_mut(&index.group()) {
            // The chunk still counts towards the completion of its group.
            Some(group) => {
                group.chunks_seen += 1;
                self.close_if_done(index.group());
            }
            // A group enters `groups` only when it needs storage nodes. Until then, count its
            // stored chunks in `skipped`.
            None => self.skipped = Some((index.group(), self.skipped_chunks(index.group()) + 1)),
        }
    }

    /// Records that the next chunk is stored with different bytes.
    ///
    /// The chunk must be rewritten under a new placement, so this plans the one after its group's
    /// current `epoch`. The caller then calls `handle_missing` for the same chunk.
    pub(super) fn handle_differs(&mut self, index: ChunkIndex, epoch: Epoch) {
        self.open_group(index.group(), epoch.next());
    }

    /// Returns how many stored chunks of a group were skipped before the group was opened.
    fn skipped_chunks(&self, index: GroupIndex) -> u32 {
        match self.skipped {
            Some((group, count)) if group == index => count,
            _ => 0,
        }
    }

    /// Returns a group, and adds it if necessary. A new group requests a placement with `epoch`.
    fn open_group(&mut self, index: GroupIndex, epoch: Epoch) -> &mut OpenGroup {
        let chunks_seen = self.skipped_chunks(index);
        self.groups.entry(index).or_insert_with(|| OpenGroup::new(epoch, chunks_seen))
    }

    /// Removes a group of chunks from the plan once all its chunks are durable.
    fn close_if_done(&mut self, index: GroupIndex) {
        if self
            .groups
            .get(&index)
            .is_some_and(|group| group.pending.is_empty() && group.chunks_seen == CHUNKS_PER_GROUP)
        {
            self.groups.remove(&index);
        }
    }

    /// Records that the source has no more chunks.
    pub(super) fn handle_end(&mut self) {
        self.has_source_ended = true;
    }

    /// Restarts the timeouts of failing groups if the last placement took longer than they allow.
    ///
    /// The leader can delay a placement for many minutes, until deleted files are freed.
    pub(super) fn excuse_slow_placement(&mut self, now: Instant) {
        let wait = self.placing_since.take().map(|since| now.saturating_duration_since(since));
        if wait >= Some(self.patience.group) {
            for group in self.groups.values_mut() {
                group.failing_since = None;
            }
        }
    }

    /// Records a placement from the leader.
    ///
    /// It is either the requested one, or the first group's placement that came with the new
    /// upload.
    ///
    /// # Errors
    /// The placement was not requested, or has too few nodes.
    pub(super) fn handle_placed(&mut self, placement: GroupPlacement) -> Result<(), ClientError> {
        // `placing` is the group whose request is in flight, if any.
        if self.placing.take().is_some_and(|placing| placing != placement.group) {
            return Err(ClientError::InvalidReply("a placement that was not requested"));
        }

        let group = self.open_group(placement.group, Epoch::FIRST);
        let node_count = placement.nodes.len();
        let quorum = placement.write_quorum.copies;
        if quorum == 0 || node_count < usize::from(quorum) {
            return Err(ClientError::InvalidReply(
                "a placement has fewer nodes than a write needs",
            ));
        }
        if group.epoch_to_request.is_none_or(|epoch| placement.epoch < epoch) {
            return Err(ClientError::InvalidReply("a placement that was not requested"));
        }

        group.epoch_to_request = None;
        group.placement = Some(placement);
        Ok(())
    }

    /// Plans new placements for the groups that would send chunks to these nodes.
    pub(super) fn avoid(&mut self, nodes: &[NodeId]) {
        for group in self.groups.values_mut() {
            group.avoid(nodes);
        }
    }

    /// Records that a chunk is durable. The caller has checked the acknowledgement `written`.
    pub(super) fn handle_written(&mut self, write: &ChunkWrite, written: ChunkWritten) {
        let index = write.request.index;
        self.writes_in_flight -= 1;
        // The group made progress, so reset its failure tracking.
        if let Some(group) = self.groups.get_mut(&index.group()) {
            group.pending.remove(&index);
            group.failing_since = None;
            group.changes = 0;
            self.close_if_done(index.group());
        }

        let ChunkWritten { checksum, holders, proofs } = written;
        let report = ChunkReport { index, length: write.request.length, checksum, holders, proofs };
        self.reports.add(write.request.placement.epoch, report);
    }

    /// Records that a chunk could not be written.
    ///
    /// Returns the other chunks whose transfers the caller must abort. The plan sends these chunks
    /// again.
    ///
    /// # Errors
    /// Writes of the chunk's group have kept failing for too long.
    pub(super) fn handle_failed(
        &mut self,
        write: &ChunkWrite,
        failure: TransferFailure,
        reaction: &Reaction,
        now: Instant,
        entropy: &Entropy,
    ) -> Result<Vec<ChunkIndex>, ClientError> {
        let index = write.request.index;
        self.writes_in_flight -= 1;
        let Some(group) = self.groups.get_mut(&index.group()) else { return Ok(Vec::new()) };

        if failure.is_overload() {
            group.overloaded_at = Some(now);
        }
        let overload_timeout = match group.overloaded_at {
            Some(at) if now < at + self.patience.group => self.patience.overload,
            _ => Duration::ZERO,
        };

        // Fail only after both the timeout and a minimum number of placement changes.
        let is_first_failure = group.failing_since.is_none();
        let failing_since = *group.failing_since.get_or_insert(now);
        let waited = now.saturating_duration_since(failing_since);
        if waited >= self.patience.group.max(overload_timeout) && group.changes >= CHANGES_MIN {
            return Err(ClientError::ChunkUnwritable {
                chunk: write.request.chunk(),
                waited,
                cause: failure,
            });
        }

        // Retry a busy primary a few times before replacing it.
        if let Some(chunk) = group.pending.get_mut(&index) {
            chunk.sending = false;
            if *reaction == Reaction::Retry && chunk.retries < BUSY_TRIES {
                chunk.retries += 1;
                chunk.not_before = Some(now + PEER_BACKOFF.after(chunk.retries, entropy.number()));
                return Ok(Vec::new());
            }
            chunk.retries = 0;
        }

        // Plan a new placement for the group, unless an earlier failure already did.
        if group.epoch_to_request.is_none() {
            group.epoch_to_request = Some(write.request.placement.epoch.next());
            group.changes += 1;
            // Request the first new placement at once, and later ones after a backoff.
            group.not_before = if is_first_failure {
                None
            } else {
                Some(now + PEER_BACKOFF.after(group.changes - 1, entropy.number()))
            };
        }

        // Move the other groups away from the failed nodes too.
        let Reaction::Replace { blamed } = reaction else { return Ok(Vec::new()) };
        for (other_index, other_group) in &mut self.groups {
            if *other_index != index.group() {
                other_group.avoid(blamed);
            }
        }
        Ok(self.cancel_writes_to(blamed))
    }

    /// Marks the chunks that are in flight to these primaries as unsent, and returns them.
    fn cancel_writes_to(&mut self, primaries: &[NodeId]) -> Vec<ChunkIndex> {
        let mut cancelled_chunks = Vec::new();
        for group in self.groups.values() {
            for (index, chunk) in &group.pending {
                if chunk.sending && group.has_primary_in(*index, primaries) {
                    cancelled_chunks.push(*index);
                }
            }
        }

        for index in &cancelled_chunks {
            if let Some(chunk) =
                self.groups.get_mut(&index.group()).and_then(|group| group.pending.get_mut(index))
            {
                chunk.sending = false;
                self.writes_in_flight -= 1;
            }
        }

        cancelled_chunks
    }

    /// Returns true if the source has ended and every chunk is durable.
    pub(super) fn is_complete(&self) -> bool {
        self.has_source_ended
            && self.placing.is_none()
            && self.groups.values().all(|group| group.pending.is_empty())
    }

    /// Returns the remaining reports of durable chunks, which the commit carries to the leader.
    pub(super) fn take_last_reports(&mut self) -> Vec<GroupReport> {
        let reports = self.reports.take(None);
        assert!(
            self.reports.take(None).is_empty(),
            "the reports of all open groups fit one request"
        );
        reports
    }
}

#[cfg(test)]
mod tests;
