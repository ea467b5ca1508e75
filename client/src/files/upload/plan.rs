//! Decides what an upload does next: when to request storage nodes, which chunk to send where, and how to handle
//! failures.
//!
//! Some terms: a group is up to 16 consecutive chunks that are stored on the same nodes. Its placement is the choice of
//! these nodes. The epoch is the number of the placement and rises with each new one. The primary of a chunk is the
//! node that receives the chunk from the client and forwards it to the others.
//!
//! This is a pure state machine. Its owner reports events (`handle_…`) and calls [`UploadPlan::next_step`] until that
//! returns a wait. The rules:
//! - A group gets a placement once it has a chunk or, if the size of the file is known, before its first chunk is read.
//! - One placement is requested at a time, so that no report arrives after the epoch of its group has risen.
//! - Each placement request carries all reports of durable chunks. The number of open groups is limited so that the
//!   reports fit.
//! - If a primary is busy, the chunk is sent again after a short wait. After any other failure, the group gets a new
//!   placement: transfers to the failed nodes are aborted, other transfers finish first, and durable chunks are
//!   reported and kept. Other groups that would use the failed nodes get a new placement too.
//! - The upload fails if a group has made no progress for too long.

use super::reaction::Reaction;
use super::report::PendingReports;
use super::resume_state::ResumeState;
use crate::files::error::{ClientError, TransferFailure};
use dfs_core::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, UploadNonce};
use dfs_core::limit::{CHUNKS_PER_GROUP, PEER_BACKOFF, REPORT_GROUPS_MAX};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{ChunkWritten, WriteChunk};
use dfs_core::wire::metadata::{AllocateGroup, ChunkReport, GroupPlacement, GroupReport};
use dfs_transport::world::Entropy;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Number of times that a chunk is sent again to a busy storage node before the client asks for other nodes.
const BUSY_TRIES: u32 = 5;
/// Number of new placements that a group gets before the upload can fail. On a slow link, one attempt can take minutes.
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

/// The transfer of one chunk to its primary: the storage node that forwards the chunk to the other replicas.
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
    /// How long a storage node may be silent at first before the client replaces it.
    pub(super) node_first: Duration,
    /// Upper limit for the silence of a storage node. The allowed silence doubles up to this limit with each
    /// replacement.
    pub(super) node_max: Duration,
}

impl UploadTimeouts {
    /// Returns how long a storage node may be silent after the client has replaced the nodes of a group of chunks
    /// `changes` times.
    fn with_node(&self, changes: u32) -> Duration {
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
    /// The chunks that were already stored when the upload began, because it resumes an interrupted one.
    resume_state: Arc<ResumeState>,
    /// The group of chunks that is being read, and how many of its chunks so far were already stored. Used until a
    /// chunk of the group must be sent, for which the group gets an entry in `groups`.
    passed: Option<(GroupIndex, u32)>,
    placing: Option<GroupIndex>,
    sending: usize,
    ended: bool,
}

/// A group of up to 16 consecutive chunks, of which some are not durable yet or have not been read yet.
#[derive(Debug)]
struct OpenGroup {
    placement: Option<GroupPlacement>,
    /// Number of times that the storage nodes were replaced since a chunk of the group last became durable.
    changes: u32,
    /// Epoch (number) of the placement to request, or `None` if the current placement can be used.
    wanted: Option<Epoch>,
    not_before: Option<Instant>,
    failing_since: Option<Instant>,
    /// Number of chunks of the group that have been read from the source or were already stored.
    read: u32,
    /// Chunks of the group that have been read but are not durable yet.
    pending: BTreeMap<ChunkIndex, PendingChunk>,
}

/// A chunk that has been read from the source but is not durable yet.
#[derive(Debug)]
struct PendingChunk {
    length: u32,
    sending: bool,
    busy: u32,
    not_before: Option<Instant>,
}

impl OpenGroup {
    fn new(wanted: Epoch, read: u32) -> OpenGroup {
        OpenGroup {
            placement: None,
            changes: 0,
            wanted: Some(wanted),
            not_before: None,
            failing_since: None,
            read,
            pending: BTreeMap::new(),
        }
    }

    fn primary(&self, index: ChunkIndex) -> Option<NodeId> {
        Some(self.placement.as_ref()?.primary_and_replicas(index)?.0.node)
    }

    /// Plans to request other storage nodes if remaining chunks of the group would be sent to a node in `blamed`, the
    /// nodes that just failed. So these chunks do not have to fail first.
    fn avoid(&mut self, blamed: &[NodeId]) {
        let Some(placement) = &self.placement else { return };
        let named = placement.nodes.iter().any(|node| blamed.contains(&node.node));
        let hit = |index: &ChunkIndex| self.primary(*index).is_some_and(|node| blamed.contains(&node));
        if self.wanted.is_none() && named && (self.pending.is_empty() || self.pending.keys().any(hit)) {
            self.wanted = Some(placement.epoch.next());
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
            passed: None,
            placing: None,
            sending: 0,
            ended: false,
        }
    }

    /// Returns what to do next. Requests for storage nodes exclude the nodes in `blamed`.
    pub(super) fn next_step(&mut self, now: Instant, blamed: &[NodeId]) -> UploadStep {
        if let Some(request) = self.next_placement(now, blamed) {
            return UploadStep::Place(request);
        }
        if let Some(send) = self.next_send(now) {
            return UploadStep::Write(send);
        }
        let groups = self.groups.values().filter(|group| group.wanted.is_some()).filter_map(|group| group.not_before);
        let chunks = self.groups.values().flat_map(|group| group.pending.values()).filter_map(|chunk| chunk.not_before);
        UploadStep::Wait(groups.chain(chunks).filter(|at| *at > now).min())
    }

    fn next_placement(&mut self, now: Instant, blamed: &[NodeId]) -> Option<AllocateGroup> {
        if self.placing.is_some() {
            return None;
        }
        // Each placement request carries all reports. They fit because the number of groups with a placement is at most
        // the number of groups that one request may report on.
        let placed = self.groups.values().filter(|group| group.placement.is_some()).count();
        let due = |group: &OpenGroup| {
            let room = group.placement.is_some() || placed < REPORT_GROUPS_MAX;
            group.wanted.is_some() && is_due(group.not_before, now) && !group.is_sending() && room
        };
        let (index, group) = self.groups.iter().find(|(_, group)| due(group))?;
        let (index, epoch) = (*index, group.wanted?);
        self.placing = Some(index);
        Some(AllocateGroup {
            blob: self.blob,
            nonce: self.nonce,
            group: index,
            epoch,
            excluded: blamed.to_vec(),
            reports: self.reports.take(Some(index)),
        })
    }

    fn next_send(&mut self, now: Instant) -> Option<ChunkWrite> {
        if self.sending >= self.parallel {
            return None;
        }
        for group in self.groups.values_mut().filter(|group| group.wanted.is_none()) {
            let Some(placement) = &group.placement else { continue };
            let ready = |chunk: &PendingChunk| !chunk.sending && is_due(chunk.not_before, now);
            let Some((index, chunk)) = group.pending.iter_mut().find(|(_, chunk)| ready(chunk)) else { continue };
            let (primary, _) = placement.primary_and_replicas(*index)?;
            chunk.sending = true;
            self.sending += 1;
            let patience = self.patience.with_node(group.changes);
            let patience_ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
            let request = WriteChunk { placement: placement.clone(), index: *index, length: chunk.length, patience_ms };
            return Some(ChunkWrite { primary, request, patience });
        }
        None
    }

    /// Records that the next chunk has been read and must be sent. `length` is in bytes.
    pub(super) fn handle_missing(&mut self, index: ChunkIndex, length: u32) {
        let wanted = self.resume_state.epoch_wanted(index.group());
        let group = self.open_group(index.group(), wanted);
        group.read += 1;
        let pending = PendingChunk { length, sending: false, busy: 0, not_before: None };
        group.pending.insert(index, pending);
        let following = u64::from(index.group().0) + 1;
        let exists = self.chunks_total.is_some_and(|total| following * u64::from(CHUNKS_PER_GROUP) < total);
        if let (true, Ok(following)) = (exists, u32::try_from(following)) {
            let following = GroupIndex(following);
            if !self.resume_state.is_placed(following) {
                self.open_group(following, Epoch::FIRST);
            }
        }
    }

    /// Records that the next chunk is already stored and need not be sent.
    pub(super) fn handle_stored(&mut self, index: ChunkIndex) {
        match self.groups.get_mut(&index.group()) {
            Some(group) => {
                group.read += 1;
                self.close_if_done(index.group());
            }
            None => {
                let before = self.passed.filter(|(group, _)| *group == index.group()).map_or(0, |(_, count)| count);
                self.passed = Some((index.group(), before + 1));
            }
        }
    }

    /// Records that the next chunk is stored with other bytes. `epoch` is the current epoch of its group. The caller
    /// then calls `handle_missing` for the same chunk.
    pub(super) fn handle_differs(&mut self, index: ChunkIndex, epoch: Epoch) {
        self.open_group(index.group(), epoch.next());
    }

    fn open_group(&mut self, index: GroupIndex, wanted: Epoch) -> &mut OpenGroup {
        let passed = self.passed.filter(|(group, _)| *group == index).map_or(0, |(_, count)| count);
        self.groups.entry(index).or_insert_with(|| OpenGroup::new(wanted, passed))
    }

    /// Removes a group of chunks from the plan once all its chunks are durable.
    fn close_if_done(&mut self, index: GroupIndex) {
        if self.groups.get(&index).is_some_and(|group| group.pending.is_empty() && group.read == CHUNKS_PER_GROUP) {
            self.groups.remove(&index);
        }
    }

    /// Records that the source has no more chunks.
    pub(super) fn handle_end(&mut self) {
        self.ended = true;
    }

    /// Records which storage nodes the metadata leader has chosen for a group of chunks: the requested group, or the
    /// first one when the file was created. Fails if the choice was not requested or has too few nodes.
    pub(super) fn handle_placed(&mut self, placement: GroupPlacement) -> Result<(), ClientError> {
        if self.placing.take().is_some_and(|placing| placing != placement.group) {
            return Err(ClientError::InvalidReply("a placement that was not requested"));
        }
        let group = self.open_group(placement.group, Epoch::FIRST);
        let (nodes, needed) = (placement.nodes.len(), placement.write_quorum.copies);
        if needed == 0 || nodes < usize::from(needed) {
            return Err(ClientError::InvalidReply("a placement has fewer nodes than a write needs"));
        }
        if group.wanted.is_none_or(|wanted| placement.epoch < wanted) {
            return Err(ClientError::InvalidReply("a placement that was not requested"));
        }
        group.wanted = None;
        group.placement = Some(placement);
        Ok(())
    }

    /// Plans to request other storage nodes for groups of chunks that would use these nodes.
    pub(super) fn avoid(&mut self, nodes: &[NodeId]) {
        self.groups.values_mut().for_each(|group| group.avoid(nodes));
    }

    /// Records that a chunk is durable. The caller has checked the acknowledgement `written`.
    pub(super) fn handle_written(&mut self, send: &ChunkWrite, written: ChunkWritten) {
        let index = send.request.index;
        self.sending -= 1;
        if let Some(group) = self.groups.get_mut(&index.group()) {
            group.pending.remove(&index);
            group.failing_since = None;
            group.changes = 0;
            self.close_if_done(index.group());
        }
        let ChunkWritten { checksum, holders, proofs } = written;
        let report = ChunkReport { index, length: send.request.length, checksum, holders, proofs };
        self.reports.add(send.request.placement.epoch, report);
    }

    /// Records that a chunk could not be written. Returns other chunks whose transfers the caller must abort. The plan
    /// sends these chunks again. Fails if writes of the same group of chunks have failed for too long.
    pub(super) fn handle_failed(
        &mut self,
        send: &ChunkWrite,
        failure: TransferFailure,
        reaction: &Reaction,
        now: Instant,
        entropy: &Entropy,
    ) -> Result<Vec<ChunkIndex>, ClientError> {
        let index = send.request.index;
        self.sending -= 1;
        let Some(group) = self.groups.get_mut(&index.group()) else { return Ok(Vec::new()) };
        let first = group.failing_since.is_none();
        let since = *group.failing_since.get_or_insert(now);
        let waited = now.saturating_duration_since(since);
        if waited >= self.patience.group && group.changes >= CHANGES_MIN {
            return Err(ClientError::ChunkUnwritable { chunk: send.request.chunk(), waited, cause: failure });
        }
        if let Some(chunk) = group.pending.get_mut(&index) {
            chunk.sending = false;
            if *reaction == Reaction::Retry && chunk.busy < BUSY_TRIES {
                chunk.busy += 1;
                chunk.not_before = Some(now + PEER_BACKOFF.after(chunk.busy, entropy.number()));
                return Ok(Vec::new());
            }
            chunk.busy = 0;
        }
        if group.wanted.is_none() {
            group.wanted = Some(send.request.placement.epoch.next());
            group.changes += 1;
            // The first new placement is requested at once, further ones after a wait.
            group.not_before = (!first).then(|| now + PEER_BACKOFF.after(group.changes - 1, entropy.number()));
        }
        let Reaction::Replace { blamed } = reaction else { return Ok(Vec::new()) };
        let mut stopped = Vec::new();
        for (other, group) in &mut self.groups {
            if *other != index.group() {
                group.avoid(blamed);
            }
            let hit = |index: ChunkIndex| group.primary(index).is_some_and(|node| blamed.contains(&node));
            let sending = group.pending.iter().filter(|(_, chunk)| chunk.sending).map(|(index, _)| *index);
            stopped.extend(sending.filter(|index| hit(*index)));
        }
        for index in &stopped {
            if let Some(chunk) = self.groups.get_mut(&index.group()).and_then(|group| group.pending.get_mut(index)) {
                chunk.sending = false;
                self.sending -= 1;
            }
        }
        Ok(stopped)
    }

    /// True if the source has ended and every chunk is durable.
    pub(super) fn is_complete(&self) -> bool {
        self.ended && self.placing.is_none() && self.groups.values().all(|group| group.pending.is_empty())
    }

    /// Returns the reports of durable chunks that have not been sent yet. The request that commits the file carries
    /// them.
    pub(super) fn take_last_reports(&mut self) -> Vec<GroupReport> {
        let last = self.reports.take(None);
        assert!(self.reports.take(None).is_empty(), "the reports of all open groups fit one request");
        last
    }
}

#[cfg(test)]
mod tests;
