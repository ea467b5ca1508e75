//! Uploads the bytes of a source as a blob.
//!
//! A chunker reads the source and splits it into chunks with checksums, as far ahead as memory allows. The metadata
//! leader chooses the storage nodes for each group of up to 16 consecutive chunks; this choice is called a placement.
//! The upload requests each placement before it is needed, and reports durable chunks with the same request. It sends
//! several chunks at once, each to its primary: the storage node that forwards the chunk to the other replicas.
//!
//! The bytes become visible when the [`FileWriter`](crate::FileWriter) commits them. An upload that fails or is dropped leaves nothing visible.
//!
//! [`plan`] decides what to do next and uses no network. This file carries out the decisions.
//!
//! An upload can resume an interrupted one ([`resume_state`]). The cluster stores all the state that this needs; the
//! client stores none.

mod chunk_feed;
mod chunker;
mod plan;
mod reaction;
mod report;
mod request;
mod resume_state;
mod small_file;
mod staged;
mod transfer;

pub use request::{Resume, StageRequest, UploadRequest};
pub use staged::StagedUpload;

use crate::files::context::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject, TransferFailure};
use crate::files::memory::MemoryBudget;
use crate::files::progress::{AlreadyStored, Progress};
use crate::files::source::Source;
use chunk_feed::{ChunkFeed, NextChunk, StoredChecksums};
use chunker::{Chunk, Chunker};
use dfs_core::checksum::Digest;
use dfs_core::erasure::{SHORT_STREAM_BYTES, UNCODED_BYTES_MAX, fitting_chunk_size};
use dfs_core::id::{BlobNumber, ChunkIndex, UploadNonce};
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::chunk::ChunkWritten;
use dfs_core::wire::metadata::{
    AbortUpload, CreateBlob, CreatedBlob, FinishedUpload, FoundUpload, GroupPlacement, ResumeUpload, UploadTarget,
    UploadedBytes,
};
use dfs_transport::world::Stopwatch;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::{FuturesUnordered, StreamExt};
use plan::{ChunkWrite, UploadPlan, UploadStep, UploadTimeouts};
use reaction::Reaction;
use resume_state::{InterruptedUpload, ResumeState};
use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Number of chunks to read ahead, in addition to the chunks that are being sent.
const AHEAD: usize = 2;

/// Makes the bytes of `source` durable. Implements [`Client::stage`](crate::Client::stage).
pub(crate) async fn stage<S: Source>(
    client: &ClientContext,
    source: S,
    request: StageRequest<'_>,
) -> Result<StagedUpload, ClientError> {
    let mut stager = Stager::new(client, source, request);
    let staged = stager.stage().await;
    stager.finish(staged.as_ref().err()).await;
    staged
}

/// Makes the bytes of one source durable. It keeps a small source in memory, and can upload it a second time.
pub(crate) struct Stager<'a, S> {
    client: &'a ClientContext,
    request: StageRequest<'a>,
    /// The size of the source in bytes, if it is known.
    said: Option<u64>,
    /// Absent once an open upload has taken the source.
    chunker: Option<Chunker<S>>,
    /// The only chunk of a source that was staged as a small blob.
    small: Option<Chunk>,
    /// Aborts the open upload, once there is one.
    opened: Option<AbortUpload>,
}

impl<'a, S: Source> Stager<'a, S> {
    pub(crate) fn new(client: &'a ClientContext, source: S, request: StageRequest<'a>) -> Stager<'a, S> {
        let (said, budget) = (source.size(), MemoryBudget::new(request.chunk_size(), 1 + AHEAD));
        let budget = budget.within(request.memory.as_ref());
        let chunker = Chunker::new(source, client.world.scope.clone(), request.chunk_size(), budget);
        Stager { client, request, said, chunker: Some(chunker), small: None, opened: None }
    }

    /// Returns true if [`Stager::stage`] can be called once more after it has succeeded.
    pub(crate) fn can_stage_again(&self) -> bool {
        self.small.is_some()
    }

    /// Returns the request that aborts the open upload, once there is one.
    pub(crate) fn opened(&self) -> Option<AbortUpload> {
        self.opened
    }

    /// Uploads the source. A second call uploads a small source like a large one.
    pub(crate) async fn stage(&mut self) -> Result<StagedUpload, ClientError> {
        let mut chunker = self.chunker.take().expect("a large source is staged once");
        if let Some(first) = self.small.take() {
            return Box::pin(self.send(chunker, first)).await;
        }
        if self.request.chunk_size.is_none()
            && let Some(fitting) = self.fit_to_stripes(&mut chunker).await?
        {
            (self.request.chunk_size, chunker.chunk_size) = (Some(fitting), fitting);
        }
        self.request.progress.started(self.said.or(self.request.size_hint));
        // The first chunk is read before the first request. So an unreadable source starts no upload, and the size of a short
        // pipe is known.
        let Some(first) = chunker.next().await? else { return Ok(StagedUpload::default()) };
        if small_file::is_small(&self.request, self.said, &first) {
            if self.said.is_some() {
                // Fails if the source has more bytes than it said.
                chunker.next().await?;
            }
            let patience = self.timeouts().node_first;
            if let Some(staged) = Box::pin(small_file::stage(self.client, &self.request, &first, patience)).await? {
                (self.chunker, self.small) = (Some(chunker), Some(first));
                return Ok(staged);
            }
        }
        Box::pin(self.send(chunker, first)).await
    }

    /// Returns the chunk size with which the source fills its stripes, or `None` if that is the default size or erasure coding is off.
    ///
    /// The size of a short pipe is found by reading it into memory.
    async fn fit_to_stripes(&mut self, chunker: &mut Chunker<S>) -> Result<Option<ChunkSize>, ClientError> {
        let fitting = |size| Some(fitting_chunk_size(Some(size))).filter(|it| *it != ChunkSize::default());
        let leader = &self.client.leader;
        let is_coding = || Box::pin(leader.is_coding());
        Ok(match self.said.or(self.request.size_hint).map(fitting) {
            Some(Some(size)) => is_coding().await?.then_some(size),
            None if chunker.find_size(UNCODED_BYTES_MAX).await?.is_none() && is_coding().await? => {
                chunker.find_size(SHORT_STREAM_BYTES).await?.and_then(fitting)
            }
            Some(None) | None => None,
        })
    }

    /// Ends the work. Without an `error`, reports the progress of a small source, because it is not uploaded again. Otherwise
    /// aborts the upload if it has failed for good.
    pub(crate) async fn finish(self, error: Option<&ClientError>) {
        match (error, &self.small, self.opened) {
            (None, Some(chunk), _) => self.request.progress.advanced(chunk.sums.length.into()),
            (Some(error), _, Some(upload)) if self.fails_for_good(error) => self.client.abort(upload).await,
            _ => {}
        }
    }

    /// Returns true if no later run should resume the upload after this error, and the leader can be told so.
    fn fails_for_good(&self, error: &ClientError) -> bool {
        let (StageRequest { source_time, resume, .. }, chunk_size) = (&self.request, self.request.chunk_size());
        let is_resumable = source_time.is_some() && self.said > Some(chunk_size.bytes().into());
        match error.kind() {
            // The commit may still take effect.
            ErrorKind::Unavailable => false,
            ErrorKind::Quota => true,
            ErrorKind::Changed => !is_resumable || *resume != Resume::AnyTime,
            _ => !is_resumable,
        }
    }

    fn timeouts(&self) -> UploadTimeouts {
        let settings = &self.client.settings;
        UploadTimeouts {
            group: settings.operation_timeout,
            node_first: settings.write_patience.min(settings.stall_timeout),
            node_max: settings.stall_timeout,
        }
    }

    /// Opens an upload, and sends `first` and the other chunks of the source.
    async fn send(&mut self, mut chunker: Chunker<S>, first: Chunk) -> Result<StagedUpload, ClientError> {
        let (client, request, said) = (self.client, &self.request, self.said);
        let size_hint = match said {
            None if first.sums.length < request.chunk_size().bytes() => Some(chunker.given()),
            _ => said.or(request.size_hint).filter(|size| *size > 0),
        };
        let opened = OpenedUpload::new(client, request, (said, Some(first.sums.checksum())), size_hint).await?;
        let OpenedUpload { blob, nonce, first_group, resume_state, interrupted } = opened;
        self.opened = Some(AbortUpload { blob, nonce: Some(nonce) });
        let resume_state = Arc::new(resume_state);

        let chunks_total = said.map(|size| request.chunk_size().chunk_count(size));
        // The round trip to the cluster is known by now.
        let parallel = client.parallel_chunks(request.parallel, request.chunk_size());
        chunker.budget.grow(request.chunk_size(), parallel + AHEAD);
        let mut plan = UploadPlan::new(blob, nonce, chunks_total, parallel, self.timeouts(), Arc::clone(&resume_state));
        let primary = first_group.as_ref().and_then(|group| Some(group.primary_and_replicas(ChunkIndex(0))?.0.node));
        if let Some(placement) = first_group {
            plan.handle_placed(placement)?;
        }
        let failed = client.peer_health.failed();
        if small_file::is_small(request, said, &first) && primary.is_some_and(|primary| failed.contains(&primary)) {
            plan.avoid(&failed);
        }
        let recorded = interrupted.map(|interrupted| StoredChecksums::new(client, interrupted, resume_state.groups()));
        let mut feed = ChunkFeed::new(chunker, resume_state, first, recorded);
        let (sender, fed) = mpsc::channel(1);
        let feeding = async {
            while let Some(next) = feed.next().await? {
                // Sending fails only if the upload has failed, which ends this future too.
                let _ = sender.send(next).await;
            }
            drop(sender);
            Ok::<(), ClientError>(())
        };
        let mut run = RunningUpload::new(client, plan, &request.target, request.progress);
        tokio::try_join!(feeding, run.drive(fed))?;
        let reports = run.plan.take_last_reports();
        Ok(StagedUpload(Some(UploadedBytes::Open(FinishedUpload { blob, nonce, size: feed.given(), reports }))))
    }
}

/// An upload that the metadata leader has created or resumed.
struct OpenedUpload<'a> {
    blob: BlobNumber,
    nonce: UploadNonce,
    first_group: Option<GroupPlacement>,
    resume_state: ResumeState,
    /// The interrupted upload, if this upload resumes one.
    interrupted: Option<InterruptedUpload<'a>>,
}

impl<'a> OpenedUpload<'a> {
    /// Resumes an interrupted upload of the same source, or creates a new upload. `said` is the size of the source in
    /// bytes, `first` the checksum of the first chunk.
    async fn new(
        client: &ClientContext,
        request: &'a StageRequest<'a>,
        (said, first): (Option<u64>, Option<Digest>),
        size_hint: Option<u64>,
    ) -> Result<OpenedUpload<'a>, ClientError> {
        // A file of one chunk has nothing to resume.
        let large = said.filter(|size| *size > u64::from(request.chunk_size().bytes()));
        if let Some(size) = large.filter(|_| request.resume != Resume::Never)
            && let Some(source_time) = request.source_time
            && let Some(opened) = OpenedUpload::resume(client, request, (size, first), source_time).await?
        {
            return Ok(opened);
        }
        // This must be a new nonce, because `resume` may have taken over an upload that did not match.
        let nonce = UploadNonce(client.world.entropy.wide_number());
        let create = CreateBlob {
            nonce,
            target: request.target.clone(),
            chunk_size: request.chunk_size(),
            replication: request.replication,
            size_hint,
            source_time: request.source_time,
        };
        let created: CreatedBlob = client.leader.ask(&create, Subject::Upload(&request.target)).await?;
        let CreatedBlob { blob, first_group, .. } = created;
        Ok(OpenedUpload { blob, nonce, first_group, resume_state: ResumeState::default(), interrupted: None })
    }

    /// Resumes an interrupted upload of the same source. Returns `None` if there is none.
    async fn resume(
        client: &ClientContext,
        request: &'a StageRequest<'a>,
        (size, first): (u64, Option<Digest>),
        source_time: FileTime,
    ) -> Result<Option<OpenedUpload<'a>>, ClientError> {
        let nonce = UploadNonce(client.world.entropy.wide_number());
        let (target, chunk_size, replication) = (request.target.clone(), request.chunk_size(), request.replication);
        let compared = request.resume == Resume::AnyTime;
        let resume = ResumeUpload { nonce, target, size, source_time, compared, chunk_size, replication };
        let resumed = match client.leader.ask(&resume, Subject::Upload(&request.target)).await? {
            FoundUpload::Resumed(resumed) => resumed,
            FoundUpload::Other(difference) => {
                request.progress.restarted(difference);
                return Ok(None);
            }
            FoundUpload::Nothing => return Ok(None),
        };
        let blob = resumed.blob;
        let interrupted = InterruptedUpload { target: &request.target, nonce, blob, size, chunk_size };
        let resume_state = ResumeState::collect(client, &interrupted, &resumed).await?;
        // The first chunk has already been read. If it differs from the stored one, the source has changed.
        if !compared && !resume_state.may_start_with(first) {
            request.progress.restarted_for_other_bytes();
            return Ok(None);
        }
        let (chunks, bytes) = resume_state.chunks_and_bytes();
        request.progress.resumed(&AlreadyStored { chunks, chunks_total: chunk_size.chunk_count(size), bytes });
        Ok(Some(OpenedUpload { blob, nonce, first_group: None, resume_state, interrupted: Some(interrupted) }))
    }
}

type Placing<'a> = BoxFuture<'a, Result<GroupPlacement, ClientError>>;
type Transfer<'a> = Abortable<BoxFuture<'a, (ChunkWrite, Result<ChunkWritten, TransferFailure>)>>;

/// The state of an upload that is sending chunks.
struct RunningUpload<'a> {
    client: &'a ClientContext,
    plan: UploadPlan,
    /// The clock of the plan.
    stopwatch: Stopwatch,
    target: &'a UploadTarget,
    progress: &'a dyn Progress,
    /// Chunks that have been read from the source but are not durable yet.
    chunks: BTreeMap<ChunkIndex, Arc<Chunk>>,
    placing: Option<Placing<'a>>,
    transfers: FuturesUnordered<Transfer<'a>>,
    aborts: BTreeMap<ChunkIndex, AbortHandle>,
}

impl<'a> RunningUpload<'a> {
    fn new(
        client: &'a ClientContext,
        plan: UploadPlan,
        target: &'a UploadTarget,
        progress: &'a dyn Progress,
    ) -> RunningUpload<'a> {
        RunningUpload {
            client,
            plan,
            stopwatch: client.world.scope.stopwatch(),
            target,
            progress,
            chunks: BTreeMap::new(),
            placing: None,
            transfers: FuturesUnordered::new(),
            aborts: BTreeMap::new(),
        }
    }

    /// Runs the upload until every chunk is durable. `fed` delivers the chunks.
    async fn drive(&mut self, mut fed: mpsc::Receiver<NextChunk>) -> Result<(), ClientError> {
        let mut more = true;
        loop {
            let wake = self.perform();
            if self.plan.is_complete() {
                return Ok(());
            }
            tokio::select! {
                biased;
                placed = if_any(&mut self.placing) => {
                    self.placing = None;
                    self.plan.handle_placed(placed?)?;
                }
                Some(outcome) = self.transfers.next() => {
                    // Aborted transfers have no result.
                    if let Ok((send, outcome)) = outcome {
                        self.finish(&send, outcome)?;
                    }
                }
                next = fed.recv(), if more => match next {
                    Some(NextChunk::Missing(chunk)) => self.take(chunk),
                    Some(NextChunk::Stored(index, length)) => {
                        self.plan.handle_stored(index);
                        self.progress.advanced(u64::from(length));
                    }
                    Some(NextChunk::Differs(chunk, epoch)) => {
                        self.progress.differed(chunk.index, chunk.sums.length);
                        self.plan.handle_differs(chunk.index, epoch);
                        self.take(chunk);
                    }
                    None => {
                        more = false;
                        self.plan.handle_end();
                    }
                },
                () = self.stopwatch.sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }
        }
    }

    fn take(&mut self, chunk: Chunk) {
        self.plan.handle_missing(chunk.index, chunk.sums.length);
        self.chunks.insert(chunk.index, Arc::new(chunk));
    }

    /// Starts all requests and transfers that can start now. Returns when to call this function again.
    fn perform(&mut self) -> Option<Instant> {
        let (client, target) = (self.client, self.target);
        loop {
            let now = self.stopwatch.now();
            match self.plan.next_step(now, &client.peer_health.failed()) {
                UploadStep::Wait(until) => return until,
                UploadStep::Place(request) => {
                    let asking = async move { client.leader.ask(&request, Subject::Upload(target)).await };
                    self.placing = Some(Box::pin(asking));
                }
                UploadStep::Write(send) => {
                    let index = send.request.index;
                    let chunk = self.chunks.get(&index).map(Arc::clone).expect("a chunk is kept until it is durable");
                    let sending = async move {
                        let admission = client.sending.admit(send.request.length).await;
                        let written = transfer::write_chunk(client, &send, &chunk, admission).await;
                        (send, written)
                    };
                    let (abort, registration) = AbortHandle::new_pair();
                    self.transfers.push(Abortable::new(Box::pin(sending), registration));
                    self.aborts.insert(index, abort);
                }
            }
        }
    }

    /// Handles the end of the transfer `send`: a durable chunk or a failure.
    fn finish(&mut self, send: &ChunkWrite, outcome: Result<ChunkWritten, TransferFailure>) -> Result<(), ClientError> {
        let (client, now) = (self.client, self.stopwatch.now());
        let index = send.request.index;
        self.aborts.remove(&index);
        match outcome {
            Ok(written) => {
                self.chunks.remove(&index);
                self.plan.handle_written(send, written);
                self.progress.advanced(u64::from(send.request.length));
            }
            Err(failure) => {
                let reaction = Reaction::to(&failure, send.primary.node);
                tracing::info!(
                    chunk = %send.request.chunk(), epoch = %send.request.placement.epoch, primary = %send.primary.node, %failure,
                    "could not write a chunk; retrying"
                );
                if let Reaction::Replace { blamed } = &reaction {
                    blamed.iter().for_each(|node| client.peer_health.record_failure(*node));
                }
                let entropy = &client.world.entropy;
                for stopped in self.plan.handle_failed(send, failure, &reaction, now, entropy)? {
                    if let Some(abort) = self.aborts.remove(&stopped) {
                        abort.abort();
                    }
                }
            }
        }
        Ok(())
    }
}

/// Waits for the future. Without a future, waits forever.
async fn if_any<F: Future + Unpin>(future: &mut Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
